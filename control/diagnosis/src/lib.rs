//! Reads a cluster or a namespace through the API, and has `dhow-diagnosis-core` explain what is wrong with it.
//! [`fleet`] reads the view of Sites and rollouts in the same way.
//!
//! Invariants: uses the caller's own rights, and only [`fleet::operate`] writes. An examination never fails and never
//! hangs: what cannot be read in time is named in the report.
//! Keeps no state between two examinations.

pub mod fleet;
mod gather;

pub use dhow_diagnosis_core::{
    Problem, Ref, Report, Severity, StartReason, Verdict, container_failure, control_problems, creation_failure,
};
pub use gather::{CONTROL_STATUS, examine, examine_with};
