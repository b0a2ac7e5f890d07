//! `fd_readdir`. A cookie is an index into a listing that is taken when reading starts, so that a program can remove
//! entries while it reads without missing others.

use wasmtime::component::Resource;
use wasmtime_wasi::p1::types::{Errno, Error, Fd};
use wasmtime_wasi::p2::bindings::filesystem::types::{
    DescriptorType, DirectoryEntry, HostDescriptor, HostDirectoryEntryStream,
};
use wiggle::{GuestMemory, GuestPtr};

use super::metadata::filetype;
use super::{Result, write_truncated};
use crate::descriptors::{Directory, Entry};
use crate::guest::Guest;

/// Entries that an instance keeps in the listings of other directories than the one it starts to read: at most 20 MB.
/// Beyond that, those listings are dropped and taken again when they are needed.
const LISTED_ENTRIES_MAX: usize = 65_536;
/// The entries that every listing starts with.
const DOTS: [&str; 2] = [".", ".."];

impl Guest {
    /// Fills the buffer with entries from `cookie` on. The last one may be cut off; a buffer that is not full marks the
    /// end of the directory.
    pub(super) async fn read_directory(
        &mut self,
        memory: &mut GuestMemory<'_>,
        fd: Fd,
        buffer: GuestPtr<[u8]>,
        cookie: u64,
    ) -> Result<u32> {
        if cookie == 0 || self.directory(fd)?.listing.is_none() {
            let mut listing = self.list(fd).await?;
            listing.extend(self.serial_entries(fd));
            self.limit_listings();
            self.directory(fd)?.listing = Some(listing);
        }
        let mut next = usize::try_from(cookie).unwrap_or(usize::MAX);
        let mut used = 0;
        while used < buffer.len() {
            let Directory { handle, listing, .. } = self.directory(fd)?;
            let Some(entry) = listing.as_ref().and_then(|listing| listing.get(next)).cloned() else { break };
            next += 1;
            let directory = handle.borrow();
            // The parent of an opened directory is out of reach, so both dots have the directory's own inode. So do
            // serial ports, which have no file in it.
            let hash = if next <= DOTS.len() || self.serial_at(fd, &entry.name)?.is_some() {
                self.guarded_files().metadata_hash(directory).await
            } else {
                self.guarded_files().entry_hash(&directory, entry.name.clone()).await
            };
            let inode = match hash.map_err(Error::from) {
                Ok(hash) => hash.lower,
                Err(error) if is_removed(&error) => continue,
                // A mount that fails must not keep its parent from being listed.
                Err(error) if error.downcast_ref() == Some(&Errno::Io) => u64::MAX,
                Err(error) => return Err(error),
            };
            let rest = buffer.as_ptr().add(used)?.as_array(buffer.len() - used);
            used += write_truncated(memory, rest, &dirent(&entry, inode, next)?)?;
        }
        Ok(used)
    }

    async fn list(&mut self, fd: Fd) -> Result<Vec<DirectoryEntry>> {
        let directory = self.base(fd)?;
        let mut files = self.guarded_files();
        let stream = files.read_directory(directory).await?;
        let mut listing =
            DOTS.map(|name| DirectoryEntry { type_: DescriptorType::Directory, name: name.into() }).to_vec();
        let outcome = loop {
            match files.read_directory_entry(Resource::new_borrow(stream.rep())).await.map_err(Error::from) {
                Ok(Some(entry)) => listing.push(entry),
                Ok(None) => break Ok(listing),
                Err(error) if is_removed(&error) => {}
                Err(error) => break Err(error),
            }
        };
        HostDirectoryEntryStream::drop(&mut files, stream).map_err(Error::trap)?;
        outcome
    }

    fn limit_listings(&mut self) {
        let listings = self.descriptors.entries.iter_mut().filter_map(|entry| match entry {
            Some(Entry::Directory(directory)) => Some(&mut directory.listing),
            _ => None,
        });
        let mut kept = 0;
        for listing in listings {
            match listing.as_ref().map_or(0, Vec::len) {
                len if kept + len > LISTED_ENTRIES_MAX => *listing = None,
                len => kept += len,
            }
        }
    }
}

/// Whether an entry was removed after the directory was read.
fn is_removed(error: &Error) -> bool {
    error.downcast_ref() == Some(&Errno::Noent)
}

/// An entry as the guest reads it: a 24-byte header, then the name.
fn dirent(entry: &DirectoryEntry, inode: u64, next: usize) -> Result<Vec<u8>> {
    let name_len = u32::try_from(entry.name.len())?;
    let kind = [filetype(entry.type_) as u8, 0, 0, 0];
    let name = entry.name.as_bytes();
    Ok([&(next as u64).to_le_bytes()[..], &inode.to_le_bytes(), &name_len.to_le_bytes(), &kind, name].concat())
}
