//! Lists directories for WASI 0.3, with a timeout.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use rustix::fs::FileType;
use tokio::time::timeout;
use wasmtime::StoreContextMut;
use wasmtime::component::{Destination, StreamProducer, StreamResult, VecBuffer};
use wasmtime_wasi::p3::bindings::filesystem::types::{DescriptorType, DirectoryEntry, ErrorCode};

use super::filesystem::{Ended, report_end};
use crate::accounts::background::{GENERAL, in_turn, sponsored};
use crate::files::calls::Call;
use crate::files::view::OPERATION_MAX;
use crate::guest::Guest;

/// What lies in a directory, up to the first thing that went wrong.
type Entries = (Vec<DirectoryEntry>, Result<(), ErrorCode>);

/// The stream of a directory's entries.
pub(super) struct Listing {
    /// Nothing once it has come to its end.
    work: Option<Pin<Box<dyn Future<Output = Entries> + Send>>>,
    ended: Option<Ended>,
}

impl Listing {
    pub(super) fn new(dir: Call, ended: Ended) -> Self {
        let work = async move {
            // A task of its own, because a stream that its guest stops polling must not keep a turn on the file threads.
            let task = wasmtime_wasi::runtime::spawn(sponsored(timeout(OPERATION_MAX, in_turn(&GENERAL, dir.list()))));
            let mut entries = Vec::new();
            let how = add(task.await.unwrap_or_else(|elapsed| Err(elapsed.into())), &mut entries);
            (entries, how.map_err(|error| ErrorCode::from(&error)))
        };
        Self { work: Some(Box::pin(work)), ended: Some(ended) }
    }
}

impl StreamProducer<Guest> for Listing {
    type Item = DirectoryEntry;
    type Buffer = VecBuffer<DirectoryEntry>;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut store: StoreContextMut<'a, Guest>,
        mut destination: Destination<'a, DirectoryEntry, VecBuffer<DirectoryEntry>>,
        finish: bool,
    ) -> Poll<wasmtime::Result<StreamResult>> {
        // Who reads nothing asks whether there is something: that is seen when it reads.
        if destination.remaining(&mut store) == Some(0) {
            return Poll::Ready(Ok(StreamResult::Completed));
        }
        let Some(work) = &mut self.work else { return Poll::Ready(Ok(StreamResult::Dropped)) };
        let (entries, how) = match work.as_mut().poll(cx) {
            Poll::Ready(listed) => listed,
            Poll::Pending if finish => return Poll::Ready(Ok(StreamResult::Cancelled)),
            Poll::Pending => return Poll::Pending,
        };
        self.work = None;
        report_end(&mut self.ended, how);
        destination.set_buffer(entries.into());
        Poll::Ready(Ok(StreamResult::Dropped))
    }
}

impl Drop for Listing {
    fn drop(&mut self) {
        report_end(&mut self.ended, Ok(()));
    }
}

fn add(listed: io::Result<Vec<dhow_tree::Entry>>, entries: &mut Vec<DirectoryEntry>) -> io::Result<()> {
    for entry in listed? {
        let (name, kind) = entry?;
        entries.push(DirectoryEntry { type_: type_of(kind), name });
    }
    Ok(())
}

pub(super) fn type_of(kind: FileType) -> DescriptorType {
    match kind {
        FileType::RegularFile => DescriptorType::RegularFile,
        FileType::Directory => DescriptorType::Directory,
        FileType::Symlink => DescriptorType::SymbolicLink,
        FileType::Fifo => DescriptorType::Fifo,
        FileType::Socket => DescriptorType::Socket,
        FileType::CharacterDevice => DescriptorType::CharacterDevice,
        FileType::BlockDevice => DescriptorType::BlockDevice,
        FileType::Unknown => DescriptorType::Other(None),
    }
}
