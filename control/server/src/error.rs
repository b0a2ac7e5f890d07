//! Errors from starting and running a control node.

mod rebuild;

pub use rebuild::Rebuild;

use dhow_api::status::ApiError;
use dhow_pki::PkiError;
use dhow_quic::QuicError;
use dhow_store::OpenError;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Why a control node did not start, or could not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// A range of addresses is none.
    #[error(
        "invalid Service CIDR `{0}`: expected an IPv4 range such as `10.43.0.0/16` (prefix length 8 to 28), \
         optionally followed by an IPv6 range: `10.43.0.0/16,fd00:1::/112`"
    )]
    ServiceCidr(String),
    /// The same for pods.
    #[error("invalid Pod CIDR `{text}`: {why}")]
    ClusterCidr { text: String, why: String },
    /// A further name of the API server is none.
    #[error("`{0}` is neither a DNS name nor an IP address, so it cannot be added to the API server's certificate")]
    TlsSan(String),
    /// A file cannot be read or written.
    #[error("file `{}`", path.display())]
    Io { path: PathBuf, source: std::io::Error },
    /// The address is taken or not ours.
    #[error("listening on {address}")]
    Bind { address: SocketAddr, source: std::io::Error },
    /// The address is taken or not ours, for QUIC.
    #[error("listening on UDP {address}")]
    Quic { address: SocketAddr, source: QuicError },
    /// The cluster did not take this control node in; nothing was changed.
    #[error("joining through `{server}` failed: {why}")]
    Join {
        server: String,
        /// What it said, and what to do.
        why: String,
        /// Another attempt with the same token would fail too.
        is_permanent: bool,
    },
    /// The data directory is another member's, another cluster's, or holds something else already.
    #[error("data directory `{}` {why}", dir.display())]
    Place {
        dir: PathBuf,
        /// What it is instead, and what to do.
        why: String,
    },
    /// The data of a member is damaged or gone. With [`Config::join`] it joins anew instead.
    #[error("the data of {} in `{}` is {}: {why}", of(rebuild), dir.display(), state(rebuild))]
    Lost {
        dir: PathBuf,
        /// What is wrong with it.
        why: String,
        rebuild: Rebuild,
    },
    /// The store of a control node that runs cannot go on.
    #[error("the store of this control node failed: {0}")]
    Failed(String),
    /// What a data directory says of its member cannot be understood.
    #[error("`{}` is damaged: {why}", path.display())]
    Member {
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A file that the settings name cannot be understood.
    #[error("`{}` cannot be used: {why}", path.display())]
    Setting {
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// Written by a newer version.
    #[error("`{}` has format {found}, but this version reads format {known}: run a newer dhow", path.display())]
    Newer {
        path: PathBuf,
        found: u64,
        /// The newest one that we read.
        known: u32,
    },
    /// A backup cannot be restored; nothing was changed.
    #[error("restoring the backup `{}`", backup.display())]
    Restore { backup: PathBuf, source: dhow_store::SnapshotError },
    /// A backup would not be restored.
    #[error("the backup cannot be restored")]
    Verify(#[source] dhow_store::SnapshotError),
    /// The store does not open.
    #[error("opening the store")]
    Store(#[from] OpenError),
    /// Certificates cannot be made or read.
    #[error("loading the cluster's certificates")]
    Pki(#[from] PkiError),
    /// The administrator's certificate that a witness keeps is revoked.
    #[error("{}", dhow_gate::keys::REVOKED_ADMINISTRATOR)]
    Revoked,
    /// The API refused what the server itself needs.
    #[error("{0}")]
    Refused(String),
}

impl ServerError {
    pub(crate) fn place(dir: &Path, why: String) -> Self {
        Self::Place { dir: dir.to_owned(), why }
    }

    /// Whether every restart with the same settings and data would end with this error too.
    pub fn is_permanent(&self) -> bool {
        matches!(self, ServerError::Place { .. } | ServerError::Join { is_permanent: true, .. })
    }

    /// Whether another process holds the address or the data directory: one that was killed a moment ago may still
    /// be on its way out.
    pub fn is_in_use(&self) -> bool {
        match self {
            ServerError::Bind { source, .. } => source.kind() == std::io::ErrorKind::AddrInUse,
            ServerError::Store(error) => matches!(error, OpenError::InUse { .. }),
            _ => false,
        }
    }
}

impl From<ApiError> for ServerError {
    fn from(error: ApiError) -> ServerError {
        ServerError::Refused(error.message)
    }
}

fn state(rebuild: &Rebuild) -> &'static str {
    if rebuild.can_salvage { "damaged" } else { "lost" }
}

fn of(rebuild: &Rebuild) -> String {
    rebuild.name.as_ref().map_or("a control node".to_owned(), |name| format!("control node `{name}`"))
}
