//! Links between nodes: QUIC with mutual TLS under the cluster's CA.
//!
//! An [`Endpoint`] dials and accepts on one UDP port. A [`Connection`] exposes the name in its peer's certificate. A
//! [`BiStream`] starts with a [`StreamHeader`] that identifies its content. [`Fabric`] connects a node's switch to its
//! peers: one persistent connection per peer, one stream per TCP connection between Pods, and datagrams for UDP. If two
//! nodes cannot reach each other, a [`Relay`] on a control node forwards their packets. The [`Roster`] ends the
//! links to nodes that have left the cluster. Where UDP does not pass, a [`Tunnel`] carries a connection over TCP.
//!
//! Invariants: both sides always require a certificate from the cluster's CA. No quinn or rustls type leaves this
//! crate. A stalled reader blocks only its own stream. Reading a stream header is bounded in bytes and in time. A Pod
//! address is trusted only from the node that owns it, and kubelet streams are accepted only on connections that this
//! side dialed to the control node.
//!
//! The nodes of a Site recognize each other by key, whatever their clocks say (`site_peers`).

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

pub mod channels;
mod connection;
mod driver;
mod endpoint;
mod error;
mod fabric;
mod header;
mod heartbeat;
mod host_socket;
mod monitor;
mod reach;
mod relay;
mod roster;
mod runtime;
mod site_peers;
mod tls;
mod tunnel;
mod unread;

pub use connection::{BiStream, Connection, Opened};
pub use endpoint::{Endpoint, Timing};
pub use error::QuicError;
pub use fabric::volumes::VolumeStream;
pub use fabric::{Fabric, KubeletStream, Path};
pub use header::StreamHeader;
pub use heartbeat::Heartbeat;
pub use relay::trunk::Trunk;
pub use relay::{Relay, RelayFigures};
pub use roster::Roster;
pub use site_peers::{SiteMember, SitePeers};
pub use tls::Tls;
pub use tunnel::{TUNNEL_PROTOCOL, Tunnel};

/// What a node's certificate is called before its name.
const NODE_PREFIX: &str = "system:node:";
