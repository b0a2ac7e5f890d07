//! Remembers the address and names of a control node whose cluster has safe defaults, so that a start without the
//! options does not strand its agents.

use super::duties::Admin;
use crate::hardening;
use anyhow::Context as _;
use dhow_client::{Client, Event};
use dhow_files::Access;
use dhow_server::{Config, HARDENED_NAMESPACE, Server};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Beside the state and not in it, because a restore on the same machine replaces that.
pub(crate) const FILE: &str = "address.json";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Address {
    format: u32,
    pub(super) bind: SocketAddr,
    pub(super) tls_sans: Vec<String>,
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}

impl Address {
    pub(crate) fn of(config: &Config) -> Self {
        Self { format: FORMAT, bind: config.bind, tls_sans: config.tls_sans.clone() }
    }

    pub(crate) fn load(data_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = path(data_dir);
        let why = || format!("reading `{}`; delete it, and pass --bind", path.display());
        match std::fs::read(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            bytes => {
                let address: Self = serde_json::from_slice(&bytes.with_context(why)?).with_context(why)?;
                (address.format == FORMAT).then_some(Some(address)).with_context(why)
            }
        }
    }

    /// Saves the address once a running cluster adopts the safe defaults, so that its next start already has it.
    pub(super) async fn save_when_adopted(self, server: &Server, data_dir: &Path) -> anyhow::Result<()> {
        let mut credentials = server.kubeconfigs();
        loop {
            let client = Admin::of(server)?.client;
            tokio::select! {
                () = until_adopted(&client) => return Self::save(Some(self), data_dir),
                Ok(()) = credentials.changed() => {}
            }
        }
    }

    /// Saves the address, or with `None` forgets it.
    pub(super) fn save(address: Option<Self>, data_dir: &Path) -> anyhow::Result<()> {
        let path = path(data_dir);
        let saved = match address {
            Some(address) => dhow_files::write(&path, &serde_json::to_vec(&address)?, Access::Private),
            None if path.exists() => std::fs::remove_file(&path),
            None => Ok(()),
        };
        saved.with_context(|| format!("writing `{}`", path.display()))
    }
}

async fn until_adopted(client: &Client) {
    let mut watcher =
        client.watch(&format!("/api/v1/namespaces?fieldSelector=metadata.name%3D{HARDENED_NAMESPACE}")).quiet();
    loop {
        let namespaces = match watcher.next().await {
            Event::Restarted(all) => all,
            Event::Applied(one) => vec![one],
            Event::Deleted(_) => Vec::new(),
        };
        if namespaces.iter().any(|system| hardening::defaults_of(system).is_some()) {
            return;
        }
    }
}
