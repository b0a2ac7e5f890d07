//! The files of persistent volumes: the layer that all writes pass, and the copies that follow it.
//!
//! A node has one [`Volume`] for each claim's directory, in its [`Volumes`]. Guests and the agent change files through
//! it. A [`Subscription`] receives each [`Change`] as a numbered [`Record`].
//!
//! Invariants:
//! * While a volume is replicated or has a subscriber, a change is applied and recorded under one lock. The records
//!   therefore have the order in which the file system saw them, also if their callers have stopped waiting.
//! * Records name files by number, because descriptors outlive `rename` and `unlink`.
//! * Guests' reads take no lock. A volume without subscribers makes no system call for the record.
//! * Each page has a checksum or none, never a wrong one (`checksums`). Every read for a copy, a snapshot or a backup is
//!   verified, and all damage enters one record (`damage`).
//! * A replicated volume reports no successful `sync` after a failed one, or after an I/O error in a change.
//! * A replicated volume accepts no tree that its copies would refuse. Holes count toward no size.
//! * A volume has one measure of size: the pages that hold data, with each file counted once (`size`).
//! * A copy follows no symbolic link.
//! * Nothing here knows about nodes, epochs or the network.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod change;
mod checksums;
#[cfg(feature = "copy")]
mod copy;
mod crossing;
mod damage;
mod health;
mod hold;
mod paths;
mod reading;
mod registry;
mod scrub;
mod shape;
mod size;
mod sqlite_locks;
mod subscription;
mod volume;
mod writes;

pub use change::{Change, Entry, FileId, Kind, Record, Seq, WRITE_BYTES_MAX};
#[cfg(feature = "copy")]
pub use copy::{
    CopyError, FRAME_BYTES_MAX, Frame, Limits, MANIFEST_BYTES_MAX, Position, Replica, Scrub, SpoolFile, catch_up,
    catch_up_checked, clone_dir, export, manifest_of, position_of, read_archive, snapshot, verify_archive, verify_dir,
    write_archive,
};
pub use crossing::{Crossing, Mounted};
pub use damage::{Comparison, Damage};
pub use registry::{Volumes, remove_records};
pub use scrub::{Pace, Repair, pages_of_file};
pub use size::{NAME_BYTES, PAGE_BYTES, Usage, pages_of};
pub use sqlite_locks::remove_sqlite_locks;
pub use subscription::{Ended, QUEUE_BYTES_MAX, Subscription};
pub use volume::{Flush, Paused, Replicated, Volume, WAIT_MAX};
pub use writes::{Offset, Times, append};
