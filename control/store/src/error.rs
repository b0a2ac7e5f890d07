//! The store's errors, with one variant for each way that a caller can react.

use crate::encryption::DataKeyId;
use dhow_consensus::{ChangeError, Refusal};
use dhow_state::Rejected;
use std::io;
use std::path::PathBuf;

/// Why a data directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it.
    #[error("data directory `{}` is in use by process {owner}; stop that process or choose another directory", dir.display())]
    InUse {
        dir: PathBuf,
        /// The other's process id, as it wrote it.
        owner: String,
    },
    #[error("{doing} `{}`", path.display())]
    Io {
        /// `reading`, `creating`…
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// Bytes that we wrote are not what we wrote.
    #[error("`{}` is damaged: {what}; this member's data cannot be trusted", path.display())]
    Damaged { path: PathBuf, what: String },
    /// Written by an older version, whose files the present object database cannot read.
    #[error(
        "`{}` was written by an older version of dhow in an incompatible format: make a backup with that \
         version (`dhow backup FILE`), and restore it with this one (`dhow restore FILE`)",
        path.display()
    )]
    Older { path: PathBuf },
    /// Written by a newer version.
    #[error("`{}` has format {found}, but this version reads {known}: run a newer dhow", path.display())]
    Newer {
        path: PathBuf,
        found: u32,
        /// The newest one that we read.
        known: u32,
    },
    /// The data may be good.
    #[error("`{}` was encrypted with the key {key}, which is not available: specify its file with --encryption-key-file", path.display())]
    NoKey { path: PathBuf, key: DataKeyId },
    /// The directory belongs to another member.
    #[error("data directory `{}` belongs to member {found}, not to member {wanted}", dir.display())]
    OtherMember { dir: PathBuf, found: u64, wanted: u64 },
}

/// Why a running store cannot go on: it answers reads and does nothing else. Its process should end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct Failure {
    /// What happened, and what to do if the data is still good.
    pub why: String,
    /// The data cannot be trusted any more, and every later start says so, too.
    pub is_loss: bool,
}

/// Why a snapshot was not taken in, or a backup not restored.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The stream cannot be read.
    #[error("the snapshot cannot be read")]
    Read(#[source] io::Error),
    /// The bytes are not a whole snapshot; nothing was changed.
    #[error("the snapshot cannot be used")]
    Image(#[from] crate::image::ImageError),
    /// The message ahead of it is larger than any of ours.
    #[error("the message that precedes the snapshot is too large: {0} bytes")]
    Message(usize),
    /// The message ahead of it names a sender other than the authenticated peer.
    #[error("the snapshot from member {0} names another sender")]
    Sender(u64),
    #[error("the store is closed")]
    Closed,
    /// The directory to restore into is not empty; nothing was changed.
    #[error("`{}` is not empty: specify a new directory, or move its contents elsewhere", dir.display())]
    Occupied { dir: PathBuf },
    /// The directory cannot be written.
    #[error("writing a data directory")]
    Write(#[from] OpenError),
}

/// Why a write was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The state does not allow it; nothing was changed.
    #[error("the write was rejected")]
    Rejected(#[from] Rejected),
    /// Nobody led who could have taken it; nothing was changed. It can be tried again.
    #[error("there is no leader; try again when a majority of the members is up")]
    NoLeader,
    /// It was on its way when the leader changed or fell silent: it may have happened, or may still happen.
    #[error("the leader changed while the write was in flight: it may have been applied, so check before retrying")]
    Lost,
    /// The members cannot be changed so; nothing was changed.
    #[error("the members cannot be changed: {0}")]
    Change(ChangeError),
    /// The store does not take writes now. If it was on its way already, it may still have happened.
    #[error("the store is not accepting writes: {0}")]
    Unavailable(String),
    /// Too many writes wait; nothing was changed. It can be tried again.
    #[error("too many writes are pending; nothing was changed")]
    Overloaded,
    /// An object is larger than 1.5 MiB, or the transaction larger than 8 MiB.
    #[error("objects are limited to 1.5 MiB and transactions to 8 MiB")]
    TooLarge,
    /// An object could not be parsed again after it was stored.
    #[error(transparent)]
    Unreadable(dhow_state::Unreadable),
}

impl From<Refusal> for WriteError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoLeader => Self::NoLeader,
            Refusal::Change(why) => Self::Change(why),
            Refusal::Overloaded => Self::Overloaded,
            Refusal::Removed => Self::Unavailable(refusal.to_string()),
        }
    }
}
