//! Decides how a fleet changes: what a node is asked and reports, and how its agent updates itself.
//!
//! Invariants: nothing here does I/O. The small agent links this crate, so it has few dependencies. Readers ignore
//! fields that they do not know, because agents, starters and control nodes of different releases share these types.
//!
//! * A rollback needs no write, because the starter stores a trial as already failed. Only a commit changes the version,
//!   and only an administrator allows newer formats (`update/starter.rs`).
//! * A revision leaves the first wave only after it has run there. A node updates only after its permission is
//!   stored, and until then a DaemonSet gives it the stable template (`waves/`).

mod compat;
pub mod restore;
pub mod update;
mod version;
pub mod waves;
mod wire;

pub use compat::predates_reports;
pub use version::{InvalidVersion, Version};
pub use wire::{
    FIRMWARE_LABEL, Failure, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, Phase, Progress, REPORT_ANNOTATION, REQUEST_ANNOTATION,
    RESTART_ANNOTATION, Reason, Report, Request, Unable,
};
