//! A node's name and credentials, and the token with which it gets them.

use std::path::{Path, PathBuf};

use dhow_pki::Identity;
use dhow_types::NodeName;

use crate::address::authority;
use crate::cluster::join::{JoinedIdentity, assigned_name, join_with_retry, joined_name};
use crate::error::NodeError;

/// A node that has joined a cluster. The fields of `Config` describe these.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) name: NodeName,
    pub(crate) client: dhow_client::Config,
    pub(crate) identity: Identity,
    pub(crate) ca_pem: String,
    pub(crate) control_quic: String,
}

impl Member {
    /// Takes the name under which the node has asked to join. If an approval has given it another, that applies.
    pub(crate) fn new(name: &str, joined: JoinedIdentity, data_dir: &Path) -> Self {
        let JoinedIdentity { server, ca_pem, identity } = joined;
        Self {
            name: NodeName::new(assigned_name(name, data_dir)),
            control_quic: authority(&server),
            client: dhow_client::Config {
                server,
                others: Vec::new(),
                ca_pem: Some(ca_pem.clone()),
                identity: Some(identity.clone()),
                token: None,
                namespace: "default".to_owned(),
            },
            identity,
            ca_pem,
        }
    }

    /// Joins the cluster if necessary, however long the server is out of reach or the approval takes.
    pub(crate) async fn join(
        server: &str,
        token: &TokenSource,
        name: &str,
        data_dir: &Path,
    ) -> Result<Self, NodeError> {
        // The file may be deleted once the node has joined.
        let current_token = || token.read().or_else(|error| joined_name(data_dir).map(|_| None).ok_or(error));
        let joined = join_with_retry(server, current_token, name, data_dir).await?;
        Ok(Self::new(name, joined, data_dir))
    }
}

/// The source of a join token.
#[derive(Clone)]
pub(crate) enum TokenSource {
    None,
    Text(String),
    File(PathBuf),
}

impl TokenSource {
    /// Returns the current token. A file may change while the node waits.
    pub(crate) fn read(&self) -> Result<Option<String>, NodeError> {
        match self {
            Self::None => Ok(None),
            Self::Text(token) => Ok(Some(token.clone())),
            Self::File(path) => match dhow_files::read_user_text(path) {
                Ok(token) => Ok(Some(token)),
                Err(source) => Err(NodeError::TokenFile { path: path.clone(), source }),
            },
        }
    }
}
