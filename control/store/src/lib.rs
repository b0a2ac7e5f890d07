//! The durable store of one control node: the disks and threads behind the replicated state.
//!
//! [`Replica`] is the public interface. Behind it, one thread drives consensus (`driver`). Pending writes are proposed
//! together; the write-ahead log (`log`, `wal`) persists them with one `fdatasync` while they are sent to the other
//! members ([`Peers`]); the state applies them in memory; then writers and watchers (`watch`) are notified. A third
//! thread (`flusher`) periodically updates the object database (`objects`, sled), after which old log segments are
//! removed. On startup, `recover` loads the database's last epoch and replays the rest of the log. A member that lags
//! too far behind receives a snapshot of the state (`image`), which is also the backup format (`restore`).
//!
//! If the caller supplies a key, data on disk and in backups is encrypted (`encryption`): the entire log, and the
//! objects that the caller marks as confidential. It is decrypted once, on startup.
//!
//! # Invariants
//!
//! * Nothing is acknowledged before it is durable in the logs of a majority; nothing is dropped from the log that the
//!   object database has not durably flushed.
//! * sled is never the only copy. It is flushed with its applied index, and compared at startup with a checksum in the
//!   log. A member whose checksum does not match stops and explains how to rebuild it.
//! * A control node encrypts its data in one place (`encryption`): the log as a whole, and the Secrets and the
//!   cluster's own records in the object database and in backups.
//! * Reads are served from memory. No read touches a disk, and an idle single-member store writes nothing.
//! * Heartbeats never wait for a disk: the replica's thread waits for neither a disk nor another member, so a slow disk
//!   does not cause an election. A single member writes small entries itself if the disk is fast.
//! * The thread of the object database has a lower priority. Writes are held back only when it is 256 MiB behind.
//! * A write that cannot be persisted is rejected with the reason. A member that can no longer write stops sending, so
//!   that the others continue without it, and notifies its owner ([`Replica::failed`]).
//! * Damage prevents startup unless it provably cost no entry and no vote. Only [`Stopped`] reads past a gap, and its
//!   state never continues as the same member.
//! * This is the only crate that uses sled.
//!
//! Deliberately absent: the meaning of objects, authorization, HTTP, and the transport between members.
//!
//! | thread | on failure | exits |
//! |---|---|---|
//! | `dhow-replica` | the store closes, and [`Replica::failed`] reports it | on `close` or when the last handle is dropped, and then only with the last [`ThreadHandle`] |
//! | `dhow-log` | the replica rejects writes and stops sending until the process restarts; reads and watches continue | with `dhow-replica` |
//! | `dhow-objects-load` | startup fails, or rebuilds the database | when the database is loaded |
//! | `dhow-objects` | same as `dhow-log` | with `dhow-replica` |
//! | `dhow-wal-spare` | the next segment is created on demand | when its file is filled with zeros |

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod driver;
mod encryption;
mod error;
mod flusher;
mod image;
mod lock;
mod log;
mod objects;
mod reading;
mod recover;
mod replica;
mod restore;
mod stopped;
mod thread;
mod wal;
mod watch;

pub use dhow_consensus::{ChangeError, MemberChange, Members, Position, Progress, Role, witness_may_send};
pub use encryption::{DataKey, DataKeyId, Encryption};
pub use error::{Failure, OpenError, SnapshotError, WriteError};
pub use image::{ImageError, Snapshot};
pub use lock::take as lock;
pub use reading::Reading;
pub use replica::{Alone, Config, DiskStatus, Peers, Replica, RoleStatus, Start, Status};
pub use restore::{Restored, Verified, restore};
pub use stopped::{Gap, Salvage, Stopped};
pub use thread::{Thread, ThreadHandle};
pub use watch::{AllWatch, Filter, From, Watch, WatchItem};
