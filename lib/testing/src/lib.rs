//! The test kit of tests, chaos runs and benchmarks: it starts the binary and other processes, builds networks and
//! shares compiled guests.
//!
//! [`Dhow`] is the only launcher of the binary, [`Namespace`] the only builder of networks, and [`SharedCode`] the only
//! cache of compiled guests. [`Server`] runs real databases and brokers.
//!
//! **Invariants.** No product crate depends on this one except for its tests, and it depends on none of them. A child
//! process ends with the value that started it, and a network exists only in namespaces that were created here.

mod deadline;
mod launcher;
mod lines;
mod namespace;
mod network;
mod process;
mod servers;
mod shared_code;
mod skip;

pub use deadline::{ChildExt, CommandExt, Deadline, wait_until};
pub use launcher::{Dhow, Launch, Node, ON_FULL_DISKS};
pub use lines::Lines;
pub use namespace::{Namespace, in_new_network};
pub use process::{Process, output};
pub use servers::{Server, ServerKind, ServerOptions};
pub use shared_code::SharedCode;
pub use skip::{Capability, Missing, require_programs, skip, skip_unsupported};
