//! Copies of a volume: their files, the frames that feed them, and catching up.
//!
//! A [`Replica`] is a directory with a `checkpoint` (names and block checksums), `files/<number>` (contents) and a `log`
//! of the changes since the checkpoint. A change is confirmed by one `fdatasync` of the log. Names change only in memory,
//! and contents by writes at absolute offsets, so the log can be replayed any number of times. [`catch_up`] is the
//! primary's end of a new connection. Snapshots, clones and archives are a catch-up with an empty copy.
//!
//! Invariants:
//! - After a power cut, a copy holds a prefix of the primary's history that includes everything that it confirmed.
//! - A catch-up replaces the old state in one rename, at its `Commit`.
//! - A copy checks all its blocks before it becomes a plain directory or is lent.
//! - Damage that a catch-up finds in the primary's directory overwrites no block of a copy.
//! - Names and links from a primary reach the file system only then, and no link is ever followed.
//! - A failed write or sync is never retried: the `Replica` refuses all calls until it is opened again.
//! - All calls block. Transport, epochs and authentication are the caller's.

mod catch_up;
mod checkpoint;
mod clone;
mod codec;
mod compat;
mod disk;
mod export;
mod files;
mod frame;
mod log;
mod pages;
mod plain;
mod replica;
mod source;
mod survey;
#[cfg(test)]
mod tests;
mod tree;

pub use catch_up::{catch_up, catch_up_checked, position_of};
pub use checkpoint::MANIFEST_BYTES_MAX;
pub use clone::{clone_dir, read_archive, snapshot, verify_archive, verify_dir, write_archive};
pub use compat::manifest_of;
pub use export::{SpoolFile, export};
pub use frame::{FRAME_BYTES_MAX, Frame};
pub use replica::{Replica, Scrub};

use crate::Seq;
use crate::shape::NAMES_MAX;

/// Version of the checkpoint, the log, manifests, frames and archives.
const FORMAT: u8 = 1;

/// Bounds on the state that a primary can make a copy store. Beyond them, frames fail with [`CopyError::TooLarge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Sum of the lengths of all files, without their holes.
    pub bytes: u64,
    /// Number of directory entries.
    pub names: u64,
}

impl Limits {
    /// For state that was checked when it was first accepted.
    const NONE: Self = Self { bytes: u64::MAX, names: u64::MAX };

    /// Allows `bytes` in up to a million names.
    pub const fn new(bytes: u64) -> Self {
        Self { bytes, names: NAMES_MAX }
    }
}

/// A point in a volume's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Epoch of the primary that made the change.
    pub epoch: u64,
    /// Number of the change.
    pub seq: Seq,
}

/// Failure of an operation on a copy.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The disk or the caller's transport failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// Stored data does not match its checksum.
    #[error("{0} is damaged")]
    Damaged(&'static str),
    /// A plain directory lacks a file that it should have, or has other content.
    #[error("{0} was damaged, or changed by a program outside Dhow")]
    Differs(String),
    /// A frame or manifest is malformed, or does not fit the copy's state.
    #[error("invalid volume data: {0}")]
    Refused(&'static str),
    /// A limit would be exceeded.
    #[error("the volume exceeds the limit of {limit} {unit}")]
    TooLarge {
        /// The limit's value.
        limit: u64,
        /// The quantity that is limited.
        unit: &'static str,
    },
    /// The copy has never completed a catch-up.
    #[error("the copy is incomplete")]
    Incomplete,
    /// The data is from a newer release.
    #[error("volume format `{0}` is not supported, this release reads format {FORMAT}")]
    Version(u8),
}

type Result<T, E = CopyError> = std::result::Result<T, E>;

fn check_limit(value: u64, limit: u64, unit: &'static str) -> Result<()> {
    if value > limit { Err(CopyError::TooLarge { limit, unit }) } else { Ok(()) }
}
