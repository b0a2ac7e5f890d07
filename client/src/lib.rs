//! The API client for agents and the CLI: requests, patches and list-watches over one HTTP/2 connection.
//!
//! A [`Client`] is built from a user's [`Kubeconfig`], or from a [`Config`] with a node's identity. [`Client::watch`] is
//! the usual endless list-then-watch loop: it resumes, backs off, and relists when its resource version has expired.
//! [`Client::session`] runs a command in a container or attaches to it; [`Client::forward`] connects to a Pod's port.
//! [`Client::for_bearer`] sends requests with another user's token.
//!
//! Invariants: knows no kinds; JSON trees go in and come out. Uses one connection at a time and reconnects when it
//! breaks, to another server if there is one; its watches follow. Never retries a write.
//! After it has seen a generation of the cluster, it refuses servers with a lower one (`failover`).

#![warn(missing_docs)]

mod config;
mod conn;
mod dial;
mod error;
mod failover;
mod forward;
mod frames;
mod kubeconfig;
mod path;
mod preset;
mod profile;
mod session;
mod target;
mod tunnel;
mod verbs;
mod watch;
mod watch_lines;
mod websocket;

pub use config::{Config, SERVERS_EXTENSION};
pub use conn::{Body, Client, Response};
pub use dhow_outbound::prefer;
pub use dial::{KeepAlive, bootstrap_get, jitter, unverified_time};
pub use error::{CertificateProblem, ClientError, Status, refusal};
pub use failover::GENERATION_HEADER;
pub use frames::Frames;
pub use http::Method;
pub use kubeconfig::{ConfigError, Kubeconfig, Overrides};
pub use path::{escape, resource_path};
pub use preset::pin_preset;
pub use session::{SessionEvent, SessionInput, SessionOutput};
pub use verbs::PatchType;
pub use watch::{Event, Watcher};
pub use watch_lines::WatchLines;
