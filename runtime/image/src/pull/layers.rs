//! Pulls images whose program is a file in their layers.

use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;

use super::{Pull, PullError, mounted};
use crate::IMAGE_BYTES_MAX;
use crate::archive::{Archive, ArchiveError, LIMITS};
use crate::manifest::{Descriptor, ImageConfig, MANIFEST_BYTES_MAX, digest_of};
use crate::store::{Files, Parts, Scratch, Unpacked, blocking, io_at};

impl Pull<'_> {
    /// Has the program of these layers in the store, and the other files if there are any.
    pub(super) async fn unpacked(&mut self, config: &Descriptor, layers: &[Descriptor]) -> Result<Parts, PullError> {
        let config = self.configuration::<ImageConfig>(config).await?;
        config.check(layers.len()).map_err(|why| self.corrupt(why))?;
        let (program, defaults) = config.start();
        if let Some(command) = mounted::command_of(program.as_deref(), layers) {
            return self.mounted(command, defaults, layers).await;
        }
        let (scratch, paths) = self.fetched(layers).await?;
        let looked = self.unpack(scratch, move |dir| {
            let mut archive = Archive::open(paths, LIMITS)?;
            let taken = archive.extract(program.as_deref(), dir)?;
            Ok((archive, taken))
        });
        let ((archive, taken), scratch) = looked.await?;
        // The files get a link to the stored program, and their checksums from it.
        self.store.distrust(&taken.digest);
        if self.store.lacks(&taken.digest).await? {
            self.store.adopt(&taken.digest, taken.path).await?;
        }
        let program = Parts { defaults, ..Parts::bare(taken.digest, taken.size) };
        if !archive.has_more() {
            return Ok(program);
        }
        let files = self.files(scratch, archive, layers, self.store.path(&program.program)).await?;
        let commands = self.store.adopt_commands(self.store.files(&files)).await?;
        Ok(Parts { commands, files: Some(files), ..program })
    }

    /// What a part of the image says about the others.
    pub(super) async fn configuration<T: DeserializeOwned + Send + 'static>(
        &mut self,
        config: &Descriptor,
    ) -> Result<T, PullError> {
        self.check(config)?;
        let bytes = self.bytes(&format!("blobs/{}", config.digest), "*/*", MANIFEST_BYTES_MAX).await?;
        if digest_of(&bytes) != config.digest {
            return Err(self.corrupt("its configuration does not match its digest"));
        }
        super::parse(&bytes).await.map_err(|err| self.corrupt(format!("its configuration: {err}")))
    }

    /// Fetches layers into files, in their order, which lie in a directory for the time of the pull.
    pub(super) async fn fetched(&mut self, layers: &[Descriptor]) -> Result<(Scratch, Vec<PathBuf>), PullError> {
        let scratch = self.store.scratch().map_err(io_at(&self.store.path("")))?;
        let mut paths = Vec::new();
        let mut total = 0_u64;
        for (number, layer) in layers.iter().enumerate() {
            self.check(layer)?;
            total = total.saturating_add(layer.size);
            if total > IMAGE_BYTES_MAX {
                return Err(PullError::TooLarge { name: self.name.to_owned(), size: total });
            }
            let path = scratch.path().join(number.to_string());
            // The download stays until the whole image is here.
            std::fs::hard_link(self.download(layer).await?.path(), &path).map_err(io_at(&path))?;
            paths.push(path);
        }
        Ok((scratch, paths))
    }

    /// Has all files of these layers in the store; the program lies there already.
    pub(super) async fn files(
        &self,
        scratch: Scratch,
        archive: Archive,
        layers: &[Descriptor],
        program: PathBuf,
    ) -> Result<Files, PullError> {
        let layers: Vec<_> = layers.iter().map(|layer| layer.digest.as_str()).collect();
        let digest = digest_of(layers.join("\n").as_bytes());
        // Also if the store has them: programs are taken from these files, which must not be damaged.
        let unpacked = self.unpack(scratch, move |dir| {
            let all = dir.join("all");
            let size = archive.unpack(&program, &all)?;
            Ok((Unpacked::seal(all)?, size))
        });
        let ((all, size), _scratch) = unpacked.await?;
        self.store.adopt_files(&digest, all).await?;
        Ok(Files { digest, size, below: None })
    }

    /// Works on the layers that lie in `scratch`.
    pub(super) async fn unpack<T: Send + 'static>(
        &self,
        scratch: Scratch,
        work: impl FnOnce(&Path) -> Result<T, ArchiveError> + Send + 'static,
    ) -> Result<(T, Scratch), PullError> {
        let path = scratch.path().to_owned();
        work_in(scratch, work).await.map_err(io_at(&path))?.map_err(|error| match error {
            ArchiveError::Image(why) => PullError::Unusable { name: self.name.to_owned(), why },
            ArchiveError::NoProgram(found) => PullError::NotWasm { name: self.name.to_owned(), found },
            ArchiveError::Io(source) => PullError::Io { path, source },
        })
    }
}

/// Works in a directory on a thread that may block. If that fails, or if nobody waits for it any more, the directory goes when
/// it ends: what is written later would stay.
async fn work_in<T: Send + 'static>(
    scratch: Scratch,
    work: impl FnOnce(&Path) -> Result<T, ArchiveError> + Send + 'static,
) -> io::Result<Result<(T, Scratch), ArchiveError>> {
    blocking(move || Ok(work(scratch.path()).map(|done| (done, scratch)))).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Store;
    use std::fs;
    use std::sync::mpsc;
    use tokio::sync::oneshot;

    /// Its pod was deleted while its image was unpacked.
    #[test]
    fn a_pull_that_is_given_up_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (go_on, waits) = mpsc::channel();
        let scratch = store.scratch().unwrap();
        let unpacking = scratch.path().parent().unwrap().to_owned();
        runtime.block_on(async {
            let (begins, began) = oneshot::channel();
            let work = work_in(scratch, move |dir| {
                begins.send(()).unwrap();
                waits.recv().unwrap();
                Ok(fs::create_dir_all(dir.join("all"))?)
            });
            tokio::select! {
                _ = work => panic!("it has not gone on"),
                heard = began => heard.unwrap(),
            }
        });
        go_on.send(()).unwrap();
        // Waits for its threads.
        drop(runtime);
        assert_eq!(fs::read_dir(unpacking).unwrap().count(), 0);
    }
}
