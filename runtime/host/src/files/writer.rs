//! The output stream of a file. A write goes on in the background. In a claim, it is recorded when it reaches the file.

use std::fs::File;
use std::io;
use std::mem;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use dhow_volume::{Flush, Offset, Seq, Volume};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamError, StreamResult};

use crate::accounts::background::{FileWork, spawn_file_work};
use crate::files::claims::locks::Locks;

/// The bytes that a guest is offered to write at a time.
pub(super) const PERMIT_BYTES: usize = 64 << 10;

pub(super) struct FileWriter {
    volume: Option<Arc<Volume>>,
    file: Arc<File>,
    /// The place of the next write.
    at: Offset,
    step: Step,
    locks: Option<Arc<Locks>>,
    sync: Option<Flush>,
}

/// `Idle → Writing → (Confirming →) Idle`, and from each to `Failed → Closed`.
enum Step {
    Idle,
    Writing(FileWork<io::Result<Option<Seq>>>),
    /// A synchronous write waits for the copies of its claim.
    Confirming(Seq),
    Failed(io::Error),
    Closed,
}

impl FileWriter {
    pub(super) fn new(volume: Option<Arc<Volume>>, file: Arc<File>, at: Offset) -> Self {
        Self { volume, file, at, step: Step::Idle, locks: None, sync: None }
    }

    /// Makes each write durable before it counts as done.
    pub(super) fn syncing(self, sync: Option<Flush>) -> Self {
        Self { sync, ..self }
    }

    /// Keeps an instance's locks until each write is done.
    pub(super) fn holding(self, locks: Arc<Locks>) -> Self {
        Self { locks: Some(locks), ..self }
    }

    /// Reports a failure once, and then that the stream is closed.
    fn check(&mut self) -> StreamResult<()> {
        match mem::replace(&mut self.step, Step::Closed) {
            Step::Failed(error) => Err(StreamError::LastOperationFailed(error.into())),
            Step::Closed => Err(StreamError::Closed),
            step => {
                self.step = step;
                Ok(())
            }
        }
    }

    /// Waits for the write in progress.
    async fn finish(&mut self) {
        if let Step::Writing(writing) = &mut self.step {
            let written = writing.await.map_err(io::Error::other).flatten();
            self.step = written.map_or_else(Step::Failed, |seq| seq.map_or(Step::Idle, Step::Confirming));
        }
        if let (&Step::Confirming(seq), Some(volume)) = (&self.step, &self.volume) {
            self.step = volume.confirmed(seq).await.map_or_else(Step::Failed, |()| Step::Idle);
        }
    }
}

#[async_trait::async_trait]
impl Pollable for FileWriter {
    async fn ready(&mut self) {
        self.finish().await;
        if matches!(self.step, Step::Idle)
            && let Some(volume) = &self.volume
            && let Err(error) = volume.room().await
        {
            self.step = Step::Failed(error);
        }
    }
}

#[async_trait::async_trait]
impl OutputStream for FileWriter {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.check()?;
        if !matches!(self.step, Step::Idle) {
            return Err(StreamError::trap("write not permitted: check_write not called first"));
        }
        let volume = self.volume.clone();
        let file = self.file.clone();
        let at = self.at;
        let locks = self.locks.clone();
        if let Offset::At(offset) = &mut self.at {
            *offset = offset.saturating_add(bytes.len() as u64);
        }
        let sync = self.sync;
        self.step = Step::Writing(spawn_file_work(move || {
            let _held = locks;
            match &volume {
                Some(volume) => volume.write(&file, at, &bytes)?,
                None => write_all(&file, at, &bytes)?,
            }
            sync.map_or(Ok(None), |flush| sync_local(volume.as_deref(), &file, flush))
        }));
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.check()
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.check()?;
        Ok(if matches!(self.step, Step::Idle) && self.volume.as_ref().is_none_or(|volume| volume.has_room()) {
            PERMIT_BYTES
        } else {
            0
        })
    }

    async fn blocking_write_and_flush(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.ready().await;
        self.write(bytes)?;
        self.finish().await;
        self.check()
    }

    async fn cancel(&mut self) {
        self.finish().await;
    }
}

/// Returns the change that the copies of a claim have yet to confirm.
fn sync_local(volume: Option<&Volume>, file: &File, flush: Flush) -> io::Result<Option<Seq>> {
    let seq = volume.map(Volume::request_sync);
    match (volume, flush) {
        (Some(volume), _) => volume.sync_local(file, flush)?,
        (None, Flush::Data) => file.sync_data()?,
        (None, Flush::All) => file.sync_all()?,
    }
    Ok(seq)
}

fn write_all(file: &File, at: Offset, mut bytes: &[u8]) -> io::Result<()> {
    if let Offset::At(offset) = at {
        return file.write_all_at(bytes, offset);
    }
    while !bytes.is_empty() {
        match rustix::io::retry_on_intr(|| dhow_volume::append(file.as_fd(), bytes))? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => bytes = &bytes[written..],
        }
    }
    Ok(())
}
