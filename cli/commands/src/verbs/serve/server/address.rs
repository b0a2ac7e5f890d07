//! Remembers the address and names of a control node whose cluster has safe defaults, so that a start without the
//! options does not strand its agents.

use anyhow::Context as _;
use dhow_files::Access;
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
    pub(super) fn new(bind: SocketAddr, tls_sans: Vec<String>) -> Self {
        Self { format: FORMAT, bind, tls_sans }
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
