//! Turns objects, events and request counts into problems, each with its cause, its evidence and the next step.
//!
//! The caller lists the [`KINDS`] into a [`Snapshot`], and [`diagnose`] runs the `rules` over it. Requests, readiness,
//! endpoints and routes are read with the code of the scheduler and the controllers. [`fleet`] builds the view of
//! Sites and rollouts from a snapshot of fewer kinds.
//!
//! Invariants:
//! * A report is healthy only if all that the rules needed could be read. What was not read is never taken as absent.
//! * This is the only diagnosis: `dhow status`, `dhow dev` and the dashboard all use it.
//! * `dhow-health` defines whether work succeeds, and that sets the severity. Expected states are notes.
//! * The current state decides whether there is a problem, and events only explain it, so a repair ends it. A recent
//!   Warning that no rule covers is a problem of its own.
//! * A fault is reported on the object to repair. Objects that fail because of it are listed as affected.
//! * No clock or I/O. Healthy Pods are never parsed into trees.

mod compat;
mod findings;
pub mod fleet;
mod kinds;
mod page;
mod report;
mod rules;
mod snapshot;
mod text;

#[cfg(test)]
mod tests;

pub use dhow_health::start_reason::StartReason;
pub use kinds::{KINDS, Kind};
pub use page::Page;
pub use report::{Output, Problem, Ref, Report, Severity, Tally, Totals, Unchecked, Verdict, View};
pub use rules::{container_failure, control_problems, creation_failure, diagnose};
pub use snapshot::{Gap, Snapshot};
