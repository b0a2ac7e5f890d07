//! Decides how replicated volumes confirm writes and change their primary.
//!
//! The cluster keeps a [`Record`] for each volume, and changes it only by compare-and-set. Each node that holds the
//! volume runs a [`Member`], which acts as the primary or as a copy, as the record says.
//!
//! Invariants:
//!
//! - A change is confirmed only when every node that is in sync, or that a pending request could put in sync, has it.
//! - Only the primary adds nodes to those in sync, and only one of them becomes the next primary. So the old primary
//!   needs an acknowledgement of the new one, which stores its epoch and closes the old stream before it leads.
//! - A node whose data is missing or damaged never leads, so it never overwrites another copy.
//! - A primary without usable data may borrow that of a copy in sync. Its epoch stays, so no control plane is needed.
//! - A node replaces or removes its data only if the primary's [`Lineage`] covers it. Otherwise it sets it aside.
//! - Each copy carries its lineage and position (`lineage`). Data that the primary does not cover is destroyed only by
//!   a person, as when the claim is deleted.
//! - A node stores a record before it acts on it. A copy holds a prefix of its primary's history.
//! - Drains, node removal and the autoscaler share one test for the last current copy (`last_copy`).
//! - Clocks decide when to give up on a node, never what is safe.
//!
//! Nothing here sees the data: the driver carries it, and reports how far each copy has got.

mod annotations;
pub mod aside;
mod borrower;
pub mod damaged_snapshots;
mod io;
mod last_copy;
mod lineage;
mod member;
mod parameters;
mod primary;
mod record;
mod report;
pub mod steps;
#[cfg(test)]
mod tests;
pub mod transfer;

pub use annotations::{
    DISK_FULL, DIVERGED, MOVE_ANNOTATION, PROMOTE_ANNOTATION, PromotionError, REPORTS_ANNOTATION, RESTORED_ANNOTATION,
    Reports,
};
pub use io::{Content, In, LinkId, Out, Seq, Stored, StreamId};
pub use last_copy::LastCopy;
pub use lineage::{Lineage, Point, RUNS_MAX};
pub use member::{Member, RETRY_MS};
pub use parameters::{ParameterError, Parameters, REPLICATED_DRIVER};
pub use primary::{FENCE_MS, HEARTBEAT_MS, SILENCE_MS};
pub use record::{MEMBERS_MAX, RECORD_ANNOTATION, Record, Refusal, Request, Restore};
pub use report::{Answer, Call, Progress, ROUTE, Report};
