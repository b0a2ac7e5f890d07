//! TLS settings of routes: the verification of clients and of backends.

use crate::ObjectName;
use std::fmt;
use std::sync::Arc;

/// The kind of an object that holds keys or certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SourceKind {
    /// A Secret.
    Secret,
    /// A ConfigMap.
    ConfigMap,
}

impl SourceKind {
    /// The `kind` of such objects.
    pub fn name(self) -> &'static str {
        match self {
            Self::Secret => "Secret",
            Self::ConfigMap => "ConfigMap",
        }
    }

    /// The name of their resource.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Secret => "secrets",
            Self::ConfigMap => "configmaps",
        }
    }
}

/// An object that holds keys or certificates. CA certificates are in its key `ca.crt`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Source {
    /// Its kind.
    pub kind: SourceKind,
    /// Its namespace and name.
    pub name: ObjectName,
}

impl Source {
    /// A Secret.
    pub fn secret(name: ObjectName) -> Self {
        Self { kind: SourceKind::Secret, name }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} `{}`", self.kind.name(), self.name)
    }
}

/// The verification of client certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCheck {
    /// The trusted CAs. Without any, no certificate is valid.
    pub authorities: Vec<Source>,
    /// The clients that are admitted.
    pub mode: ClientMode,
    /// Maximum intermediate certificates between the client's and a CA.
    pub depth_max: usize,
    /// Whether backends get the whole certificate besides its names.
    pub passes_certificate: bool,
}

/// The clients that a [`ClientCheck`] admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientMode {
    /// Those with a valid certificate.
    Required,
    /// Also those without a certificate.
    Optional,
    /// All. The backend is told the result of the verification.
    Insecure,
}

/// The verification of a backend's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerCheck {
    /// The server name that is sent, and that the certificate must have unless there are `alt_names`.
    pub name: String,
    /// The trusted CAs. Without any, no certificate is valid.
    pub authorities: Vec<Source>,
    /// Whether the node's system CAs are trusted.
    pub trusts_system: bool,
    /// The certificate must have one of these names.
    pub alt_names: Vec<AltName>,
}

/// A subject alternative name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AltName {
    /// A DNS name.
    Dns(String),
    /// A URI, such as a SPIFFE ID.
    Uri(String),
}

/// The TLS settings for the connections to a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UpstreamTls {
    /// The checks by port name, and the one for all other ports under the empty name. A check turns TLS on.
    pub checks: Arc<[(String, Arc<ServerCheck>)]>,
    /// The Secret with the certificate that the proxy presents.
    pub client_key: Option<ObjectName>,
}

impl UpstreamTls {
    /// The check for a port of the Service.
    pub fn check(&self, port_name: &str) -> Option<&Arc<ServerCheck>> {
        let find = |name: &str| self.checks.iter().find(|(port, _)| port == name);
        find(port_name).or_else(|| find("")).map(|(_, check)| check)
    }
}
