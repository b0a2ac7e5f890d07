//! The directory that a catch-up reads, and its reaction to damage.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use super::{CopyError, Result};
use crate::reading::{CACHE_UNIT_BYTES, read_pages, uncache};
use crate::{PAGE_BYTES, Pace, Volume};

/// Damaged files that a backup names. It saves all of them.
const NAMED_MAX: usize = 100;

pub(super) enum Source<'a> {
    /// A directory that nothing writes to, and that has no checksums of its own.
    Plain(&'a Path),
    /// The same, read from the disk instead of the cache.
    Scrubbed(&'a Path, Pace<'a>),
    /// Damage that is on record is sent as it is.
    Primary(&'a Volume),
    /// Damage that no copy repairs fails.
    Snapshot(&'a Volume),
    /// Damage that no copy repairs is sent as it is, and added to the set.
    Backup(&'a Volume, &'a mut BTreeSet<PathBuf>),
}

/// A part of a file.
#[derive(Clone, Copy)]
pub(super) struct Block<'a> {
    pub(super) file: &'a File,
    pub(super) name: &'a OsStr,
    pub(super) start: u64,
    /// True if the receiver has an intact version of it.
    pub(super) replaces: bool,
}

impl Source<'_> {
    pub(super) fn dir(&self) -> &Path {
        match self {
            Self::Plain(dir) | Self::Scrubbed(dir, _) => dir,
            Self::Primary(volume) | Self::Snapshot(volume) | Self::Backup(volume, _) => volume.dir(),
        }
    }

    /// Fills `buffer` up to the end of the file, and returns the length.
    pub(super) fn read(&mut self, block: Block<'_>, buffer: &mut [u8]) -> Result<usize> {
        let Block { file, name, start, replaces } = block;
        let volume = match self {
            Self::Plain(_) => return read_plain(block, buffer),
            Self::Scrubbed(_, pace) => {
                if start.is_multiple_of(CACHE_UNIT_BYTES) {
                    uncache(file, start, buffer.len() as u64);
                }
                let len = read_plain(block, buffer)?;
                return Ok(pace(PAGE_BYTES.max(len as u64)).map(|()| len)?);
            }
            Self::Primary(volume) | Self::Snapshot(volume) | Self::Backup(volume, _) => *volume,
        };
        let mut read = volume.read_verified(file, buffer, start)?;
        if !read.bad.is_empty() && !volume.knows_bad_pages(file, &read.bad) {
            let comparison = volume.comparison();
            volume.verify_file(file, &mut |_| Ok(()))?;
            read = volume.read_verified(file, buffer, start)?;
            if !read.bad.is_empty() && matches!(self, Self::Primary(_)) {
                return match volume.comparison() == comparison {
                    true if replaces => Err(differs(name)),
                    true => Ok(read.len),
                    // The next link begins with a repair.
                    false => Err(io::Error::other(format!("the file {name:?} is being repaired")).into()),
                };
            }
        }
        if !read.bad.is_empty() && !matches!(self, Self::Primary(_)) {
            volume.wait_blocking(|state| !state.comparison.holds_changes)?;
            read = volume.read_verified(file, buffer, start)?;
        }
        match self {
            Self::Snapshot(_) if !read.bad.is_empty() => return Err(differs(name)),
            Self::Backup(..) if !read.bad.is_empty() => {
                self.name(volume.path_in(file.as_fd()).unwrap_or_else(|| name.into()))
            }
            _ => {}
        }
        Ok(read.len)
    }

    /// Handles a name whose inode or directory the disk cannot read.
    pub(super) fn lose(&mut self, dir: &File, name: &OsStr, error: io::Error) -> io::Result<()> {
        match self {
            Self::Backup(volume, _) => {
                let path = volume.path_in(dir.as_fd()).unwrap_or_default().join(name);
                self.name(if path == Path::new("") { ".".into() } else { path });
            }
            // A copy in sync takes over.
            Self::Primary(volume) => {
                let has_copies = volume.state.lock().has_copies;
                if has_copies {
                    volume.fail(&error);
                }
                return Err(error);
            }
            _ => return Err(error),
        }
        Ok(())
    }

    fn name(&mut self, path: PathBuf) {
        if let Self::Backup(_, damaged) = self
            && damaged.len() < NAMED_MAX
        {
            damaged.insert(path);
        }
    }
}

fn read_plain(block: Block<'_>, buffer: &mut [u8]) -> Result<usize> {
    let read = read_pages(block.file, buffer, block.start)?;
    if read.unreadable.is_empty() { Ok(read.len) } else { Err(differs(block.name)) }
}

pub(super) fn differs(name: &OsStr) -> CopyError {
    CopyError::Differs(format!("the file {name:?}"))
}
