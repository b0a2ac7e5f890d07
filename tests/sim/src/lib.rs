//! Deterministic simulation of a whole control plane in one thread: members with their disks and clocks, the network,
//! clients, watchers, and an operator that adds and removes members.
//!
//! A [`World`] draws its faults and events from a seeded generator. A run starts with a fault phase: messages are lost,
//! delayed, duplicated and reordered; links are cut, sometimes in one direction; processes pause, or crash and lose
//! unsynced data; disks are slow, fail or are lost permanently; clocks drift; members join and leave, and may be
//! witnesses. Then the faults stop and the cluster must converge. The same seed always gives the same trace.
//!
//! Checked after every step: there is one leader per term; entries, membership and the state hash are equal at equal
//! indexes, on every member and across restarts; no write is applied twice or after it was rejected; revisions and
//! reads are never older than an earlier response; a watcher gets every change once and in order. Checked at the end:
//! all acknowledged writes exist, no request is pending, all states and watchers agree, and the history of each key is
//! linearizable.
//!
//! [`Bug`]s can be planted in the driver to prove that the checks detect them.
//!
//! The tests run 200 seeds. To run more, or to print the steps of one seed:
//!
//! ```text
//! cargo run --release -p dhow-sim-tests -- --seeds 100000
//! cargo run --release -p dhow-sim-tests -- --replay 17
//! ```
//!
//! Only the driver is specific to the simulation: consensus and state are the production code. The production driver's
//! use of threads, files and sockets is tested in its own crate.

mod bug;
mod clients;
mod disk;
mod faults;
mod linear;
mod network;
mod node;
mod operator;
mod oracle;
mod trace;
mod watchers;
mod world;

pub use bug::Bug;
pub use world::{Report, Violation, World};
