//! Test support shared by all crates: skipping a test visibly, deadlines, real servers and compiled guests.
//!
//! **Invariants.** This crate is only a dev-dependency or one of the benchmarks, and it depends on nothing but `std`.

mod deadline;
mod servers;
mod shared_code;
mod skip;

pub use deadline::{ChildExt, CommandExt, Deadline, wait_until};
pub use servers::{Server, ServerKind, ServerOptions};
pub use shared_code::SharedCode;
pub use skip::{Capability, skip, skip_unsupported};
