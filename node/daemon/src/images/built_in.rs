//! Images whose program is part of the binary.

use std::io;
use std::path::{Path, PathBuf};

use dhow_agent::PulledImage;
use dhow_files::Access;
use dhow_image::{Defaults, Image};
use dhow_toolbox::static_server;
use tokio::sync::OnceCell;

use crate::parts::BUILT;

/// One such image. Its program is written to the disk on first use, because the engine loads programs from files.
pub(crate) struct BuiltIn {
    name: &'static str,
    /// `None` for the toolbox in a build without it.
    wasm: Option<fn() -> Vec<u8>>,
    digest: fn() -> String,
    file: PathBuf,
    image: OnceCell<Image>,
}

impl BuiltIn {
    /// The toolbox, to be kept in this directory.
    pub(crate) fn toolbox(dir: &Path) -> Self {
        let file = dir.join("toolbox.wasm");
        let image = OnceCell::new();
        let wasm = if BUILT.toolbox { Some(dhow_toolbox::wasm as _) } else { None };
        Self { name: dhow_toolbox::IMAGE, wasm, digest: dhow_toolbox::digest, file, image }
    }

    /// The static file server, to be kept in this directory.
    pub(crate) fn static_server(dir: &Path) -> Self {
        let file = dir.join("static.wasm");
        let image = OnceCell::new();
        Self { name: static_server::IMAGE, wasm: Some(static_server::wasm), digest: static_server::digest, file, image }
    }

    pub(crate) async fn image(&self) -> io::Result<Image> {
        let wasm = self.wasm.ok_or_else(|| {
            io::Error::new(io::ErrorKind::Unsupported, "this node's agent was built without the feature `toolbox`")
        })?;
        let image = self.image.get_or_try_init(|| async {
            let file = self.file.clone();
            let write = move || {
                let wasm = wasm();
                dhow_files::write(&file, &wasm, Access::Public)?;
                Ok::<_, io::Error>(wasm.len() as u64)
            };
            let size = dhow_tasks::spawn_blocking(write).await.map_err(io::Error::other)??;
            let digest = (self.digest)();
            Ok::<_, io::Error>(Image {
                reference: self.name.to_owned(),
                manifest: digest.clone(),
                digest,
                path: self.file.clone(),
                files: None,
                size,
                already_present: true,
                defaults: Defaults::default(),
                others: Vec::new(),
                commands: Default::default(),
                layers: Vec::new(),
            })
        });
        image.await.cloned()
    }

    /// Returns the digest of its program, if this agent has used it.
    pub(crate) fn used_digest(&self) -> Option<String> {
        self.image.get().map(|image| image.digest.clone())
    }

    /// The image, as the result of a pull.
    pub(crate) async fn pulled(&self) -> io::Result<(Image, PulledImage)> {
        let image = self.image().await?;
        let image_id = format!("{}@{}", self.name.trim_end_matches(":latest"), image.digest);
        let pulled = PulledImage { image_id, size: image.size, already_present: true, took_ms: 0 };
        Ok((image, pulled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pulling_a_missing_toolbox_names_the_feature() {
        let dir = tempfile::tempdir().unwrap();
        let error = BuiltIn { wasm: None, ..BuiltIn::toolbox(dir.path()) }.pulled().await.err().unwrap();
        assert!(error.to_string().contains("feature `toolbox`"), "{error}");
    }
}
