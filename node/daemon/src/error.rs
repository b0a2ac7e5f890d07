//! The errors that keep a node from starting, or end it.

use std::net::SocketAddr;
use std::path::PathBuf;

use dhow_client::ClientError;
use dhow_engine::EngineError;
use dhow_image::PullError;
use dhow_quic::QuicError;

use crate::cluster::join::JoinError;

/// An error that prevents a node from starting, or from running on.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The data directory could not be used.
    #[error("cannot use the data directory `{}`", path.display())]
    DataDir {
        /// The data directory.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// Another agent is using the data directory.
    #[error("another agent (process {owner}) is using the data directory `{}`: stop it, or choose another directory", path.display())]
    InUse {
        /// The data directory.
        path: PathBuf,
        /// The other agent's process ID.
        owner: String,
    },
    /// The API client could not be created.
    #[error("cannot create the API client")]
    Client(#[from] ClientError),
    /// The container runtime could not be created.
    #[error("cannot create the container runtime")]
    Engine(#[from] EngineError),
    /// The image store could not be opened.
    #[error("cannot open the image store")]
    Images(#[source] PullError),
    /// The metrics address could not be bound.
    #[error("cannot serve metrics on {address}: free the port, or set a different --metrics-bind-address")]
    Metrics {
        /// The configured address.
        address: SocketAddr,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The address for readiness probes could not be bound.
    #[error("cannot listen on {address}: free the port, or set a different --ready-port")]
    ReadyPort {
        /// The configured address.
        address: SocketAddr,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The proxy address could not be bound.
    #[error("cannot serve the proxy on {address}: free the port, or set a different --proxy-bind-address")]
    Proxy {
        /// The configured address.
        address: SocketAddr,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The proxy address is not a loopback address, so other machines could enter the cluster through it.
    #[error("the proxy does not authenticate clients: {0} is not a loopback address such as 127.0.0.1:1080")]
    ProxyOpen(SocketAddr),
    /// The resource of an interface or serial port is invalid.
    #[error("{0}")]
    Hardware(String),
    /// The key for the Secrets on disk could not be read, written or removed.
    #[error("cannot use `{}` as the key file for kept Secrets", path.display())]
    SecretsKey {
        /// The key file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The QUIC endpoint could not be created.
    #[error("cannot create the QUIC endpoint")]
    Quic(#[from] QuicError),
    /// A setting needs a part that the feature `minimal` left out.
    #[error("{setting} needs an agent that was built with the feature `{feature}`")]
    MissingFeature {
        /// A description of the setting.
        setting: &'static str,
        /// The Cargo feature that provides it.
        feature: &'static str,
    },
    /// A setting of the builder is invalid.
    #[error("{0}")]
    Setting(String),
    /// The file with the join token could not be read.
    #[error("cannot read the join token from `{}`", path.display())]
    TokenFile {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The node could not join the cluster, and another attempt would not help.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The cluster refuses this node for good, with this explanation. Restarting the program does not help.
    #[error("{0}")]
    Revoked(String),
}
