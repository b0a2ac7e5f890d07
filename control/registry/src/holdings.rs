//! Decides which repositories have a blob. All blobs share one directory, but knowing a digest must not be enough to
//! read one: a repository has a blob only if it was uploaded there, or if one of its manifests refers to it.

use crate::disk::{Digest, Disk};
use crate::route::namespace_of;
use crate::sweep::{digest_of, names_in};
use dhow_files::if_found;
use parking_lot::MutexGuard;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::{fs, io};

/// The number of remembered pairs of blob and repository, at most 12 MiB. Beyond it, the namespace with the most
/// loses its oldest; if that has no manifest yet, its push fails and must be repeated.
pub(crate) const RECENT_MAX: usize = 16_384;

/// Blobs that were recently uploaded to a repository or found in its manifests, as pairs of hex digest and repository.
#[derive(Default)]
pub(crate) struct Recent {
    pairs: BTreeSet<(String, String)>,
    /// By namespace, the oldest first.
    order: BTreeMap<String, VecDeque<(String, String)>>,
}

impl Disk {
    /// Whether a repository has a blob, provided that its file exists. Blocks.
    pub(crate) fn holds(&self, name: &str, digest: &Digest) -> io::Result<bool> {
        if self.recent().pairs.contains(&(digest.hex().to_owned(), name.to_owned())) {
            return Ok(true);
        }
        let found = self.blob_path(digest).exists() && self.refers_to(name, digest)?;
        if found {
            self.remember(name, digest);
        }
        Ok(found)
    }

    /// Records that a repository has a blob.
    pub(crate) fn remember(&self, name: &str, digest: &Digest) {
        let pair = (digest.hex().to_owned(), name.to_owned());
        let mut recent = self.recent();
        if recent.pairs.insert(pair.clone()) {
            recent.order.entry(namespace_of(name).to_owned()).or_default().push_back(pair);
        }
        if recent.pairs.len() > RECENT_MAX
            && let Some(oldest) = recent.order.values_mut().max_by_key(|own| own.len()).and_then(VecDeque::pop_front)
        {
            recent.pairs.remove(&oldest);
            recent.order.retain(|_, own| !own.is_empty());
        }
    }

    /// Takes an uploaded blob from a repository. Returns whether another one recently had it too.
    pub(crate) fn forget(&self, name: &str, digest: &Digest) -> bool {
        let pair = (digest.hex().to_owned(), name.to_owned());
        let mut recent = self.recent();
        recent.pairs.remove(&pair);
        recent.order.retain(|_, own| {
            own.retain(|other| *other != pair);
            !own.is_empty()
        });
        recent.pairs.iter().any(|(hex, _)| hex == digest.hex())
    }

    /// Whether a manifest of the repository is the blob or refers to it. The entries of an index do not count, because
    /// an index can list any digest. Blocks.
    pub(crate) fn refers_to(&self, name: &str, digest: &Digest) -> io::Result<bool> {
        let manifests = names_in(&self.manifests_dir(name))?;
        if manifests.contains(digest.hex()) {
            return Ok(true);
        }
        for hex in manifests {
            let bytes = if_found(fs::read(self.root.join("blobs").join(hex)))?.unwrap_or_default();
            let tree: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
            let parts = [&tree["config"]].into_iter().chain(tree["layers"].as_array().into_iter().flatten());
            if parts.filter_map(digest_of).any(|part| part == digest.hex()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock()
    }
}
