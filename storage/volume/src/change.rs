//! The changes of a volume, as plain data.

use std::ffi::OsString;
use std::time::SystemTime;

use bytes::Bytes;

/// The most bytes in one [`Change::Write`]. A larger write becomes several changes.
pub const WRITE_BYTES_MAX: usize = 256 << 10;

/// The number of a change. Zero is the state in which the volume was opened; changes follow without gaps.
pub type Seq = u64;

/// The inode number of a file, directory or symbolic link on the primary. A removed file's number may be used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u64);

/// A name in a directory.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry {
    pub dir: FileId,
    /// One path component, never empty, `.` or `..`.
    pub name: OsString,
}

/// The type of a new object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    File,
    Directory,
    Symlink { target: OsString },
}

/// An operation that has succeeded. Changes to files that have no name left are not recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Creates an empty object with these permission bits, even if `file` was in use before.
    Create { entry: Entry, file: FileId, kind: Kind, mode: u32 },
    /// Gives a file or a symbolic link another name.
    Link { entry: Entry, file: FileId },
    /// Removes a name, or an empty directory.
    Remove { entry: Entry, file: FileId },
    /// Moves a name, and replaces the different file that `to` may name.
    Rename { from: Entry, to: Entry, file: FileId },
    /// Writes 1 to [`WRITE_BYTES_MAX`] bytes. The offset is absolute, also for an append.
    Write { file: FileId, offset: u64, bytes: Bytes },
    /// Truncates a file, or extends it with a hole.
    SetLen { file: FileId, len: u64 },
    /// Sets the modification time to that of the record.
    Touch { file: FileId },
}

/// A change with its place in the volume's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub seq: Seq,
    /// The new modification time of the file that was created or changed, and of the directories of the entries.
    pub modified: SystemTime,
    pub change: Change,
}
