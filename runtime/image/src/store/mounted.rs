//! Unpacked layers that images share. Like a program, such a layer stays when the last image that has it is removed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Store, Unpacked};
use crate::pull::PullError;

/// A layer that provides one directory of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountedLayer {
    /// The digest that it is kept under.
    pub(crate) digest: String,
    pub(crate) size: u64,
    /// The absolute path of the directory.
    pub directory: String,
    /// The digests of the programs in `/bin`, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) commands: BTreeMap<String, String>,
}

impl Store {
    /// Returns the root of a layer's files, which have their full paths below it.
    pub fn layer(&self, layer: &MountedLayer) -> PathBuf {
        self.files_at(&layer.digest)
    }

    /// Returns a layer if it is here with all its programs.
    pub(crate) async fn known_layer(&self, digest: &str) -> Result<Option<MountedLayer>, PullError> {
        self.touch(digest);
        let known = self.inner.state.lock().layers.get(digest).cloned();
        let Some(layer) = known.filter(|layer| self.layer(layer).exists()) else { return Ok(None) };
        for program in layer.commands.values() {
            if self.whole(program).await?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(layer))
    }

    /// Keeps a layer.
    pub(crate) async fn adopt_layer(&self, layer: &MountedLayer, unpacked: Unpacked) -> Result<(), PullError> {
        self.touch(&layer.digest);
        // First, so that it is collected even if the pull is canceled.
        self.inner.state.lock().layers.insert(layer.digest.clone(), layer.clone());
        self.adopt_files(&layer.digest, unpacked).await
    }
}
