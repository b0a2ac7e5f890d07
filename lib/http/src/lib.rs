//! The HTTP/1.1 client for one-off requests, with the system's CA roots and proxy settings.
//!
//! [`fetch`] dials a URL. [`exchange`] sends a request over a stream that the caller opened. [`handshake`] is for
//! responses that outlive the call: streams, upgrades and reused connections. Code that does its own handshake, and
//! drives the connection in another task, needs [`Guarded`].
//!
//! Every client of an outside server gets its TLS settings from [`Tls`], and its secrets from a [`CredentialFile`].
//!
//! Invariants: spawns no task, so dropping a future closes its connection. Has no pool, no timeouts, no retries and no
//! redirects; those are the caller's policy.

mod credential;
mod error;
mod exchange;
mod fetch;
mod guarded;
mod headers;
mod roots;
mod tls;

pub use credential::{CredentialError, CredentialFile};
pub use error::Error;
pub use exchange::{Connection, Sender, exchange, exchange_with, handshake, to_origin_form};
pub use fetch::{Transport, fetch, fetch_with};
pub use guarded::Guarded;
pub use headers::HOP_BY_HOP;
pub use roots::{system_bundle, system_roots};
pub use tls::{Roots, RootsError, Tls};
