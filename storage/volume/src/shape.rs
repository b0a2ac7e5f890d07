//! The limits on the shape of a volume. Copies need them, so the write layer refuses a change that would exceed one.

use std::ffi::OsStr;
use std::io;

use rustix::fs::{FileType, Stat};
use rustix::io::Errno;

/// Limit on names. A copy keeps about 300 bytes of memory for each.
pub(crate) const NAMES_MAX: u64 = 1_000_000;
/// Limit on all names and link targets together, which a copy keeps in memory and rewrites with each checkpoint.
pub(crate) const TEXT_BYTES_MAX: u64 = 64 << 20;
/// Limit on one file: half of ext4's. A confirmed write that the file system refuses would make a copy unusable.
pub(crate) const FILE_BYTES_MAX: u64 = 8 << 40;
/// Limit on the names of one file. ext4 allows 65,000, and the promotion of a copy needs one more than the file has.
pub(crate) const HARD_LINKS_MAX: u64 = 64_000;

/// A number of names, and their length. The target of a symbolic link counts with each of its names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    pub(crate) count: u64,
    pub(crate) text_bytes: u64,
}

impl Names {
    pub(crate) const NONE: Self = Self { count: 0, text_bytes: 0 };

    pub(crate) fn one(text_bytes: usize) -> Self {
        Self { count: 1, text_bytes: text_bytes as u64 }
    }

    /// Measures a name of an existing object.
    pub(crate) fn of(name: &OsStr, stat: &Stat) -> Self {
        let is_link = FileType::from_raw_mode(stat.st_mode) == FileType::Symlink;
        Self { count: 1, text_bytes: name.len() as u64 + if is_link { stat.st_size.unsigned_abs() } else { 0 } }
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { count: self.count + other.count, text_bytes: self.text_bytes + other.text_bytes }
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        Self {
            count: self.count.saturating_sub(other.count),
            text_bytes: self.text_bytes.saturating_sub(other.text_bytes),
        }
    }

    /// Tells whether `more` fit. A volume that is beyond a limit already can still shrink.
    pub(crate) fn has_room_for(self, more: Self) -> bool {
        let all = self.plus(more);
        all.count <= NAMES_MAX.max(self.count) && all.text_bytes <= TEXT_BYTES_MAX.max(self.text_bytes)
    }
}

/// Fails with `EFBIG` if a file may not have this length. The kernel refuses those that are negative to it.
pub(crate) fn check_len(len: u64) -> io::Result<()> {
    if len > FILE_BYTES_MAX && i64::try_from(len).is_ok() { Err(Errno::FBIG.into()) } else { Ok(()) }
}

/// Fails with `EMLINK` if a file may not get another name.
#[allow(clippy::unnecessary_cast, reason = "the type of `st_nlink` differs between architectures")]
pub(crate) fn check_links(stat: &Stat) -> io::Result<()> {
    if stat.st_nlink as u64 >= HARD_LINKS_MAX { Err(Errno::MLINK.into()) } else { Ok(()) }
}

/// The refusal of a new name. The caller sees `ENOSPC`, but it must not be taken for a full disk.
#[derive(Debug, thiserror::Error)]
#[error("the volume has too many names")]
pub(crate) struct TooManyNames;
