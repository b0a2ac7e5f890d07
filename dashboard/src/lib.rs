//! The server of the web dashboard, which `dhow ui` runs on the user's machine.
//!
//! It serves the page (`assets`), passes the page's requests to the API (`api`), and carries all watches and logs on one
//! WebSocket (`streams`). It also derives what the API does not store: usage over time (`usage`, `history`), the traffic
//! map, a Pod's programs and the scheduler's reasons. Problems come from `dhow-diagnosis` (`diagnosis`).
//! `web/src/protocol.ts` defines the routes and messages.
//!
//! Invariants: it has no rights but those of the caller's kubeconfig. Every request passes `guard` first. No response
//! of the cluster reaches the browser as anything but JSON or plain text. Nothing is written to disk.

#![warn(missing_docs)]

mod api;
mod assets;
mod diagnosis;
mod exec;
mod fleet;
mod guard;
mod history;
mod lines;
mod logs;
mod nodes;
mod outbox;
mod pod_cache;
mod pod_row;
mod programs;
mod response;
mod scheduling;
mod scopes;
mod server;
mod socket;
mod streams;
mod traffic;
mod usage;
mod watch;

pub use programs::Images;
pub use server::{Access, Config, Dashboard};
