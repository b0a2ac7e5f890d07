//! Fetches single files of an OCI artifact in the cluster's registry.

use dhow_client::Client;

use super::{Pull, PullError, Source};
use crate::manifest::Descriptor;
use crate::{Download, Reference, Store};

/// The annotation with a layer's file name.
pub(crate) const TITLE: &str = "org.opencontainers.image.title";

pub(crate) struct Artifact<'a> {
    pull: Pull<'a>,
    layers: Vec<Descriptor>,
}

impl<'a> Artifact<'a> {
    /// Fetches the manifest. `name` is the reference as text.
    pub(crate) async fn open(
        store: &'a Store,
        client: &'a Client,
        reference: &'a Reference,
        name: &'a str,
    ) -> Result<Self, PullError> {
        let from = Source::Cluster(client);
        let mut pull = Pull { store, name, reference, repository: &reference.repository, keys: None, from };
        let (_, manifest) = pull.manifest().await?;
        Ok(Self { pull, layers: manifest.layers })
    }

    pub(crate) fn files(&self) -> Vec<String> {
        self.layers.iter().filter_map(|layer| layer.annotations.get(TITLE).cloned()).collect()
    }

    /// Returns the size of a file, or 0 without it.
    pub(crate) fn size(&self, file: &str) -> u64 {
        self.layer(file).map_or(0, |layer| layer.size)
    }

    fn layer(&self, file: &str) -> Option<&Descriptor> {
        self.layers.iter().find(|layer| layer.annotations.get(TITLE).is_some_and(|title| title == file))
    }

    /// Reads a small file by its name. The caller must verify the content.
    pub(crate) async fn read(&mut self, file: &str, bytes_max: usize) -> Result<Vec<u8>, PullError> {
        let layer = self.layer(file).filter(|layer| layer.size <= bytes_max as u64).cloned();
        let layer = layer.ok_or_else(|| self.pull.corrupt(format!("it has no `{file}` of up to {bytes_max} bytes")))?;
        self.pull.check(&layer)?;
        self.pull.bytes(&format!("blobs/{}", layer.digest), "*/*", bytes_max).await
    }

    /// Downloads and verifies the file with this digest, if the artifact has one.
    pub(crate) async fn download(&mut self, digest: &str) -> Result<Option<Download>, PullError> {
        let Some(layer) = self.layers.iter().find(|layer| layer.digest == digest) else { return Ok(None) };
        self.pull.check(layer)?;
        self.pull.download(layer).await.map(Some)
    }
}
