//! The one definition of "healthy", by whether work succeeds. Nodes judge with it; the diagnosis reads their verdicts.
//!
//! * [`work`]: whether the recent requests, messages and connections of a Pod succeeded.
//! * [`claim`]: how full a claim is, and whether it refuses writes.
//! * [`clients`]: whether a Pod listens, is measured, and answers before its clients leave.
//! * [`code`]: whether a server waits for optimized code, or runs without it.
//! * [`damage`]: whether a claim has a damaged file.
//! * [`mqtt`]: which MQTT sessions a node has, and what becomes of them when their Pod goes.
//! * [`phrase`]: the fixed parts of messages, where an object has no field for a cause.
//! * [`proxy`]: the errors that the proxy produces itself.
//! * [`pull`]: why an image cannot be pulled.
//! * [`restore`]: what a restored cluster has yet to confirm or to get back.
//! * [`start`]: how long a Pod may take to become ready.
//! * [`start_reason`]: why a container cannot start.
//! * [`stuck`]: whether a program that computes without calling the host is stuck.
//!
//! Invariants: no clock or I/O. A node reports a verdict when it changes, never the counts behind it.

pub mod claim;
pub mod clients;
pub mod code;
mod compat;
pub mod damage;
pub mod mqtt;
pub mod phrase;
pub mod proxy;
pub mod pull;
pub mod restore;
pub mod start;
pub mod start_reason;
pub mod stuck;
pub mod work;

/// The verdict on some work. A worse one is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    #[default]
    Good,
    /// It mostly works, or is about to fail.
    Degraded,
    Failing,
}
