//! The machines through which an agent updates itself.
//!
//! The [`starter`] is the installed binary. It runs the agent as its child, owns the stored [`Record`], and ends a
//! trial that is not committed in time. The [`updater`] is part of the agent: it follows the Node's annotations,
//! prepares a release, and judges its own trial. They exchange [`Message`]s and [`Status`]es. In an embedded node, the
//! [`installer`] takes the starter's place.
//!
//! Invariants: the stored record names only committed versions, so going back needs no write. All machines run on a
//! monotonic clock.

pub mod installer;
pub mod keys;
mod protocol;
pub mod starter;
#[cfg(test)]
mod tests;
pub mod updater;

pub use protocol::{
    Binary, Description, KEEPS_SOCKETS_SINCE, Message, PROTOCOL, Problem, RECORD_FORMAT, Record, Status, Trial,
};

/// The exit status of an agent or control node that no restart can help: `EX_CONFIG` of `sysexits.h`.
pub const EXIT_REFUSED: u8 = 78;

/// Tries of one request that may fail for a cause outside the release, such as a power cut. The last failure is final.
pub const TRIES_MAX: u32 = 3;
