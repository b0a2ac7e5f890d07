//! Finds damage in stored images, and has them pulled again.
//!
//! Containers go on using a damaged image, because an offline node has no other. A pull reuses no damaged part.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use dhow_files::{Access, Origin, Pace, has_digest, if_found, is_damage};
use dhow_tasks::BoxFuture;

use super::checksums::{Checksums, Fault};
use super::{CHECKSUMS, Parts, State, Store, hex};
use crate::Reference;
use crate::pull::{self, PullError, Sources};

/// A named image with a damaged part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedImage {
    /// The image's full name.
    pub name: String,
    /// The digest that the part is kept under.
    pub digest: String,
    /// The path in the image of the first damaged file. `None` for a program.
    pub file: Option<PathBuf>,
}

impl Store {
    /// Returns the digests of the programs and directories that the store has, or that its images lack. Blocks.
    pub fn digests(&self) -> io::Result<BTreeSet<String>> {
        let mut digests: BTreeSet<String> = self.list()?.into_iter().map(|kept| kept.digest).collect();
        let state = self.inner.state.lock();
        digests.extend(state.names.values().flat_map(|record| record.parts.kept().into_keys()).map(str::to_owned));
        Ok(digests)
    }

    /// Reads a program or a directory from the disk, and records whether it is damaged. A directory without checksums gets
    /// them. Blocks.
    pub fn verify(&self, digest: &str, pace: Pace<'_>) -> io::Result<()> {
        let is_directory = self.inner.state.lock().has_directory(digest);
        let path = if is_directory { self.files_at(digest) } else { self.path(digest) };
        // While it is open, nothing else can get its number.
        let opened = File::open(&path);
        let number = opened.as_ref().ok().and_then(|file| file.metadata().ok()).map(|found| found.ino());
        let mut new_sums = None;
        let verdict = match is_directory {
            true => self.verify_directory(digest, pace).map(|sums| new_sums = sums),
            false => match if_found(has_digest(&path, hex(digest), pace))? {
                Some(true) => Ok(()),
                Some(false) | None => Err(Fault::Damaged(PathBuf::new())),
            },
        };
        let mut state = self.inner.state.lock();
        // It was removed or replaced meanwhile. A removal holds the lock.
        if fs::metadata(&path).ok().map(|found| found.ino()) != number {
            return Ok(());
        }
        match verdict {
            Ok(()) => drop(state.damaged.remove(digest)),
            Err(Fault::Io(error)) => return Err(error),
            Err(Fault::Damaged(file)) => self.record_damage(&mut state, digest, is_directory.then_some(file)),
        }
        drop(state);
        let Some(sums) = new_sums else { return Ok(()) };
        fs::create_dir_all(self.inner.dir.join(CHECKSUMS))?;
        dhow_files::write(&self.checksums_at(digest), &sums.encode(), Access::Public)
    }

    /// Returns new checksums if the directory has no valid ones.
    fn verify_directory(&self, digest: &str, pace: Pace<'_>) -> Result<Option<Checksums>, Fault> {
        let root = self.files_at(digest);
        let stored = match fs::read(self.checksums_at(digest)) {
            Ok(bytes) => Checksums::decode(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_damage(&error) => None,
            Err(error) => return Err(Fault::Io(error)),
        };
        match stored {
            Some(sums) => sums.verify(&root, pace).map(|()| None),
            None => Checksums::of(&root, Origin::Disk, pace).map(Some),
        }
    }

    fn record_damage(&self, state: &mut State, digest: &str, file: Option<PathBuf>) {
        if state.names_with(digest).next().is_none() && !state.layers.contains_key(digest) {
            // Nothing can be pulled for it. Its next use finds the damage, and copies the node's file again.
            state.checked.remove(digest);
        } else if state.damaged.insert(digest.to_owned(), file.clone()).is_none() {
            tracing::warn!(digest, ?file, "a stored image is damaged");
            self.inner.damage_found.notify_one();
        }
    }

    /// Has a program verified before its next use.
    pub fn distrust(&self, digest: &str) {
        self.inner.state.lock().checked.remove(digest);
    }

    /// Waits until damage is found, or has been since the last call.
    pub async fn damage_found(&self) {
        self.inner.damage_found.notified().await;
    }

    /// Returns the damaged parts of named images, once for each name.
    pub fn damaged(&self) -> Vec<DamagedImage> {
        let state = self.inner.state.lock();
        let mut images = Vec::new();
        for (digest, file) in &state.damaged {
            let file = file.as_ref().map(|file| Path::new("/").join(file));
            let image = |name: &String| DamagedImage { name: name.clone(), digest: digest.clone(), file: file.clone() };
            images.extend(state.names_with(digest).map(image));
        }
        images
    }

    /// Returns the names of the images that have this program or directory.
    pub fn names_with(&self, digest: &str) -> Vec<String> {
        self.inner.state.lock().names_with(digest).cloned().collect()
    }

    /// Tells whether a program or directory is known to be damaged.
    pub fn is_damaged(&self, digest: &str) -> bool {
        self.inner.state.lock().damaged.contains_key(digest)
    }

    pub(crate) fn has_damage(&self, parts: &Parts) -> bool {
        parts.kept().into_keys().any(|digest| self.is_damaged(digest))
    }

    /// Pulls the damaged parts of an image again. It asks by digest, because the tag may have moved.
    pub fn repair<'a>(&'a self, name: &'a str, sources: Sources<'a>) -> BoxFuture<'a, Result<(), PullError>> {
        Box::pin(self.in_turn(name, async move {
            let Some(record) = self.record(name).filter(|record| self.has_damage(&record.parts)) else { return Ok(()) };
            let pinned = Reference { digest: Some(record.manifest), ..Reference::parse(name)? };
            pull::fetch(self, sources, &pinned, name.to_owned()).await.map(drop)
        }))
    }

    pub(super) fn checksums_at(&self, digest: &str) -> PathBuf {
        self.inner.dir.join(CHECKSUMS).join(hex(digest))
    }
}

impl State {
    fn has_directory(&self, digest: &str) -> bool {
        let mut merged = self.names.values().flat_map(|record| record.parts.all_files());
        let mut mounted = self.names.values().flat_map(|record| &record.parts.layers).chain(self.layers.values());
        merged.any(|files| files.digest == digest) || mounted.any(|layer| layer.digest == digest)
    }

    fn names_with<'a>(&'a self, digest: &'a str) -> impl Iterator<Item = &'a String> {
        self.names.iter().filter(move |(_, record)| record.parts.kept().contains_key(digest)).map(|(name, _)| name)
    }
}
