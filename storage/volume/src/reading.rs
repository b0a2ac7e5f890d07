//! Reads files on a disk that may have bad sectors.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt as _;

use rustix::fs::{self as sys, Advice, Mode, OFlags, SeekFrom};
use rustix::io::Errno;

use crate::PAGE_BYTES;
use crate::health::is_disk_fault;
use crate::paths::path_of;

pub(crate) const PAGE: usize = PAGE_BYTES as usize;
/// The largest part of a file that Linux caches as one unit.
pub(crate) const CACHE_UNIT_BYTES: u64 = 2 << 20;

/// The result of [`read_pages`].
#[derive(Debug)]
pub(crate) struct Salvage {
    /// The bytes that were filled.
    pub(crate) len: usize,
    /// The numbers of the pages that were filled with zeros.
    pub(crate) unreadable: Vec<u64>,
}

/// A buffer that `O_DIRECT` accepts.
#[repr(align(4096))]
struct Aligned([u8; PAGE]);

/// Opens a name without following a link. Reads leave its access time, which would cost a write for each file.
pub(crate) fn open_beneath(dir: impl AsFd, name: &OsStr, flags: OFlags) -> rustix::io::Result<File> {
    // `NONBLOCK`, in case the name has become a FIFO.
    let open = |more| {
        sys::openat(&dir, name, flags | more | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())
    };
    match open(OFlags::NOATIME) {
        // Another user owns the file.
        Err(Errno::PERM) => open(OFlags::empty()),
        opened => opened,
    }
    .map(File::from)
}

/// Reads whole pages until `buffer` is full or the file ends. A bad sector costs only its own page.
pub(crate) fn read_pages(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<Salvage> {
    match read_at(file, buffer, offset) {
        Err(error) if is_disk_fault(&error) => {}
        read => return read.map(|bytes| Salvage { len: bytes.len(), unreadable: Vec::new() }),
    }
    // A unit of the cache fails as a whole.
    let direct =
        match sys::open(path_of(file.as_fd()), OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()) {
            Err(Errno::INVAL) => file.try_clone()?,
            opened => File::from(opened?),
        };
    let len = file.metadata()?.len().saturating_sub(offset).min(buffer.len() as u64) as usize;
    let mut unreadable = Vec::new();
    for (page, part) in (offset / PAGE_BYTES..).zip(buffer[..len].chunks_mut(PAGE)) {
        let mut read = Aligned([0; PAGE]);
        match direct.read_at(&mut read.0, page * PAGE_BYTES) {
            Ok(_) => part.copy_from_slice(&read.0[..part.len()]),
            Err(error) if is_disk_fault(&error) => {
                part.fill(0);
                unreadable.push(page);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Salvage { len, unreadable })
}

/// Reads one page, also through a descriptor that is open only for writing. Leaves the part beyond the file's end.
pub(crate) fn read_page(file: BorrowedFd<'_>, page: &mut [u8; PAGE], offset: u64) -> io::Result<()> {
    if rustix::io::pread(file, &mut page[..], offset).is_ok() {
        return Ok(());
    }
    let read = read_pages(&File::open(path_of(file))?, page, offset)?;
    if read.unreadable.is_empty() { Ok(()) } else { Err(Errno::IO.into()) }
}

/// Reads until `buffer` is full or the file ends, and returns the part that was read.
pub(crate) fn read_at<'a>(file: &File, buffer: &'a mut [u8], offset: u64) -> io::Result<&'a [u8]> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(&buffer[..filled])
}

/// Drops a file's clean pages from the cache, so that the next read shows what the disk holds. A `len` of 0 reaches to
/// the end. Linux keeps a cached unit that the range covers only in part, so the range is widened to the largest unit.
pub(crate) fn uncache(file: &File, offset: u64, len: u64) {
    let start = offset - offset % CACHE_UNIT_BYTES;
    let len = if len == 0 { 0 } else { (offset + len).next_multiple_of(CACHE_UNIT_BYTES) - start };
    // Without it, reads are still correct.
    let _advised = sys::fadvise(file, start, len.try_into().ok(), Advice::DontNeed);
}

/// Returns the first offset from `offset` on that is not in a hole, or `None` if there is none.
pub(crate) fn next_data(file: &File, offset: u64) -> Option<u64> {
    match sys::seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => None,
        // If the file system cannot tell, the read will.
        found => Some(found.unwrap_or(offset)),
    }
}
