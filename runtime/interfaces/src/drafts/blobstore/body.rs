//! An object that is being written: an unnamed file, with at most one write in progress.

use std::fs::File;
use std::future::poll_fn;
use std::io::{self, Write};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use dhow_host::{FilePermit, FileWork, spawn_file_work};
use parking_lot::Mutex;
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

use super::backend::Container;
use super::container::Error;
use crate::stores::Stores;

/// The largest object that can be written. It is on the node's disk twice until it is finished.
pub(super) const OBJECT_BYTES_MAX: u64 = 4 << 30;
/// Maximum bytes that a guest may write before it waits for the disk.
pub(super) const WRITE_BYTES_MAX: usize = 64 * 1024;

#[derive(Clone)]
pub(super) struct Body {
    spool: Arc<Mutex<Spool>>,
    stores: Arc<Stores>,
    /// Counts its file toward the container's limit, unless the writer does.
    pub(super) permit: Option<Arc<FilePermit>>,
}

enum Spool {
    /// The file and its length, once something has been written.
    Idle(Option<(File, u64)>),
    Writing(FileWork<io::Result<(File, u64)>>),
    Failed(String),
    Finished,
}

impl Body {
    pub(super) fn new(stores: Arc<Stores>) -> Self {
        Self { spool: Arc::new(Mutex::new(Spool::Idle(None))), stores, permit: None }
    }

    /// Ready when no write is in progress.
    pub(super) fn poll_settled(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut spool = self.spool.lock();
        if let Spool::Writing(write) = &mut *spool {
            *spool = match std::task::ready!(std::pin::Pin::new(write).poll(cx)) {
                Ok(Ok(written)) => Spool::Idle(Some(written)),
                Ok(Err(error)) => Spool::Failed(error.to_string()),
                Err(error) => Spool::Failed(error.to_string()),
            };
        }
        Poll::Ready(())
    }

    /// Starts a write. Returns `false` if one is in progress or has failed, or if the body is finished.
    pub(super) fn append(&self, bytes: Bytes) -> bool {
        let mut spool = self.spool.lock();
        let Spool::Idle(spooled) = &mut *spool else { return false };
        let spooled = spooled.take();
        let stores = self.stores.clone();
        *spool = Spool::Writing(spawn_file_work(move || append(spooled, &stores, &bytes)));
        true
    }

    /// Stores everything that has been written under each of these names.
    pub(super) async fn finish(self, to: Vec<(Container, String)>) -> Result<(), Error> {
        poll_fn(|cx| self.poll_settled(cx)).await;
        let file = match std::mem::replace(&mut *self.spool.lock(), Spool::Finished) {
            Spool::Idle(spooled) => spooled.map(|(file, _)| Arc::new(file)),
            Spool::Failed(why) => return Err(io::Error::other(why).into()),
            Spool::Writing(_) | Spool::Finished => return Err(io::Error::other("it is still being written").into()),
        };
        for (container, name) in to {
            container.write(name, file.clone()).await?;
        }
        Ok(())
    }
}

fn append(spooled: Option<(File, u64)>, stores: &Stores, bytes: &[u8]) -> io::Result<(File, u64)> {
    let (mut file, len) = match spooled {
        Some(spooled) => spooled,
        None => (stores.anonymous_file()?, 0),
    };
    let len = len + bytes.len() as u64;
    if len > OBJECT_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {OBJECT_BYTES_MAX} bytes")));
    }
    file.write_all(bytes)?;
    Ok((file, len))
}

impl OutputStream for Body {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if self.append(bytes) {
            return Ok(());
        }
        self.check_write()?;
        Err(StreamError::trap("write exceeds the size permitted by `check-write`"))
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        if self.poll_settled(&mut Context::from_waker(Waker::noop())).is_pending() {
            return Ok(0);
        }
        match &*self.spool.lock() {
            Spool::Failed(why) => Err(StreamError::LastOperationFailed(wasmtime::Error::msg(why.clone()))),
            Spool::Finished => Err(StreamError::Closed),
            Spool::Idle(_) | Spool::Writing(_) => Ok(WRITE_BYTES_MAX),
        }
    }
}

#[async_trait::async_trait]
impl Pollable for Body {
    async fn ready(&mut self) {
        poll_fn(|cx| self.poll_settled(cx)).await;
    }
}
