//! Test support shared by all crates: skipping a test visibly, and waiting with a deadline.
//!
//! **Invariants.** This crate is only ever a dev-dependency, and it depends on nothing but `std`.

mod deadline;
mod skip;

pub use deadline::{ChildExt, CommandExt, Deadline, wait_until};
pub use skip::{Capability, skip, skip_unsupported};
