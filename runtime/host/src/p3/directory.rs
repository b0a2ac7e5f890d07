//! Lists directories for WASI 0.3, with a timeout.

use std::fs::File;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustix::fs::FileType;
use tokio::time::timeout;
use wasmtime::StoreContextMut;
use wasmtime::component::{Destination, StreamProducer, StreamResult, VecBuffer};
use wasmtime_wasi::p3::bindings::filesystem::types::{DescriptorType, DirectoryEntry, ErrorCode};

use super::filesystem::{Ended, report_end};
use crate::accounts::background::spawn_file_work;
use crate::files::api_access::AccessDir;
use crate::files::listing;
use crate::files::view::OPERATION_MAX;
use crate::guest::Guest;

/// The directory that is listed.
pub(super) enum Listed {
    Open(Arc<File>),
    /// Its files are made now.
    Access(Arc<AccessDir>),
}

/// What lies in a directory, up to the first thing that went wrong.
type Entries = (Vec<DirectoryEntry>, Result<(), ErrorCode>);

/// The stream of a directory's entries.
pub(super) struct Listing {
    /// Nothing once it has come to its end.
    work: Option<Pin<Box<dyn Future<Output = Entries> + Send>>>,
    ended: Option<Ended>,
}

impl Listing {
    pub(super) fn new(dir: Listed, ended: Ended) -> Self {
        let work = async move {
            let dir = match dir {
                Listed::Open(dir) => dir,
                Listed::Access(access) => match access.open().await {
                    Ok((dir, _)) => dir.dir,
                    Err(error) => return (Vec::new(), Err(ErrorCode::from(&error))),
                },
            };
            let listed = timeout(OPERATION_MAX, spawn_file_work(move || list(&dir))).await;
            let failed = || (Vec::new(), Err(ErrorCode::Io));
            listed.map_or_else(|_| failed(), |listed| listed.unwrap_or_else(|_| failed()))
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

fn list(dir: &File) -> Entries {
    let mut entries = Vec::new();
    let how = add(dir, &mut entries);
    (entries, how)
}

fn add(dir: &File, entries: &mut Vec<DirectoryEntry>) -> Result<(), ErrorCode> {
    let failed = |errno| ErrorCode::from(&io::Error::from(errno));
    for entry in listing::read(dir).map_err(failed)? {
        let (name, kind) = entry.map_err(failed)?;
        entries.push(DirectoryEntry { type_: type_of(kind), name });
    }
    Ok(())
}

fn type_of(kind: FileType) -> DescriptorType {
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

#[cfg(test)]
mod tests {
    use rustix::fs::{Mode, OFlags};

    use super::*;

    #[test]
    fn a_preopened_directory_can_be_listed() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("f"), "").unwrap();
        let preopened = rustix::fs::open(dir.path(), OFlags::PATH | OFlags::DIRECTORY, Mode::empty()).unwrap();
        let (entries, outcome) = list(&preopened.into());
        assert!(outcome.is_ok() && entries.iter().map(|entry| &entry.name).eq(["f"]), "{entries:?} {outcome:?}");
    }
}
