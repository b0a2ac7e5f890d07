//! Test support shared by all crates: skipping a test visibly, waiting with a deadline, and real servers.
//!
//! **Invariants.** This crate is only a dev-dependency or one of the benchmarks, and it depends on nothing but `std`.

mod deadline;
mod servers;
mod skip;

pub use deadline::{ChildExt, CommandExt, Deadline, wait_until};
pub use servers::{Server, ServerKind, ServerOptions};
pub use skip::{Capability, skip, skip_unsupported};
