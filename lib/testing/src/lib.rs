//! The test kit of tests, trials and benchmarks: it starts the binary and other processes, builds networks and disks,
//! and shares compiled guests.
//!
//! [`Dhow`] is the only launcher of the binary, [`Namespace`] the only builder of networks, and [`SharedCode`] the only
//! cache of compiled guests. [`Server`] runs real databases, brokers and proxies, and [`Systemd`] a real supervisor.
//!
//! **Invariants.** No product crate depends on this one except for its tests, and it depends on none of them. A child
//! process ends with the value that started it, and a network or mount exists only in namespaces that were created here.

pub mod cargo;
mod deadline;
mod disk;
mod launcher;
mod lines;
mod namespace;
mod network;
mod open_files;
mod ports;
mod process;
mod process_tree;
mod seaweed;
mod servers;
mod shared_code;
mod skip;
mod systemd;
mod tools;

pub use deadline::{ChildExt, CommandExt, Deadline, wait_until};
pub use disk::{Disk, FileSystem, SectorFault, Space};
pub use launcher::{Dhow, Launch, Node, ON_FULL_DISKS};
pub use lines::Lines;
pub use namespace::{Namespace, in_new_network};
pub use open_files::{fit_open_files, require_open_files};
pub use ports::reserve_address;
pub use process::{Process, output};
pub use process_tree::ProcessTree;
pub use seaweed::Seaweed;
pub use servers::{Server, ServerKind, ServerOptions};
pub use shared_code::SharedCode;
pub use skip::{Capability, Missing, SKIP_LOG, require_programs, skip, skip_unsupported};
pub use systemd::{Systemd, SystemdFiles};
pub use tools::{find_faketime, require_prometheus_discovery, tool, tools};
