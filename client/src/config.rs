//! The API server's address and the client's credentials, read from a kubeconfig or assembled by a node.

use dhow_pki::Identity;

/// The extension of a kubeconfig's cluster that lists the addresses of all its API servers.
pub const SERVERS_EXTENSION: &str = "dhow.dev/servers";

/// Whom to call and as whom.
#[derive(Clone, Debug)]
pub struct Config {
    /// `https://host:port`.
    pub server: String,
    /// Further addresses of the same API, for when that one cannot be reached.
    pub others: Vec<String>,
    /// The CA that the server's certificate must come from.
    pub ca_pem: Option<String>,
    /// The client certificate to show.
    pub identity: Option<Identity>,
    /// The bearer token to send.
    pub token: Option<String>,
    /// The namespace that commands mean when none is named.
    pub namespace: String,
}
