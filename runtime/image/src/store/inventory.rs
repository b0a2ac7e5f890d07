//! Lists and removes stored images.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;
use std::time::SystemTime;

use dhow_files::Access;
use dhow_files::if_found;
use dhow_tasks::BoxFuture;

use super::{BLOBS, NAMES, Record, Store, blocking, hex, io_at};
use crate::pull::PullError;
use crate::{DEVELOPMENT_REPOSITORIES, Reference};

/// A program in the store, or the other files of an image, for those who decide what stays. Images may share a program, an
/// interpreter say, and have files of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The digest that it is kept under.
    pub digest: String,
    /// How many bytes it has.
    pub size: u64,
    /// When it was last asked for.
    pub used: SystemTime,
}

/// A stored image with its names, for reporting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedImage {
    /// The names that stand for it, by tag and by digest.
    pub names: BTreeSet<String>,
    /// How many bytes it has.
    pub size: u64,
}

/// Returns whether `dhow dev` has pushed an image, possibly below the name of a namespace.
fn is_of_development(name: &str) -> bool {
    let below = name.split_once('/').filter(|(first, _)| !first.contains(['.', ':'])).map_or("", |(_, rest)| rest);
    name.starts_with(DEVELOPMENT_REPOSITORIES) || below.starts_with(DEVELOPMENT_REPOSITORIES)
}

impl Store {
    /// All images that have a name.
    pub fn images(&self) -> Vec<NamedImage> {
        let state = self.inner.state.lock();
        let mut images = BTreeMap::new();
        for (name, Record { manifest, parts, .. }) in &state.names {
            let image = images.entry(parts.kept());
            let image = image.or_insert_with(|| NamedImage { names: BTreeSet::new(), size: parts.all_bytes() });
            image.names.extend([format!("{}@{manifest}", without_tag(name)), name.clone()]);
        }
        images.into_values().collect()
    }

    /// Returns the digests of the programs and files that are stored for an image's name.
    pub fn digests_of(&self, reference: &str) -> Vec<String> {
        let record = Reference::parse(reference).ok().and_then(|parsed| self.record(&parsed.to_string()));
        record.iter().flat_map(|record| record.parts.kept().into_keys()).map(str::to_owned).collect()
    }

    /// Returns whether a name last stood for the image with this digest.
    pub fn is_name_of(&self, reference: &str, digest: &str) -> bool {
        let record = Reference::parse(reference).ok().and_then(|parsed| self.record(&parsed.to_string()));
        record.is_some_and(|record| record.manifest == digest)
    }

    /// The programs and files that only images of `dhow dev` refer to. A shared runtime is left for the next session.
    pub fn development_only(&self) -> BTreeSet<String> {
        let state = self.inner.state.lock();
        let of = |is_development: bool| -> BTreeSet<&str> {
            let names = state.names.iter().filter(|(name, _)| is_of_development(name) == is_development);
            names.flat_map(|(_, record)| record.parts.kept().into_keys()).collect()
        };
        let runtimes = state.layers.values().filter(|layer| layer.directory == "/");
        let mut kept = of(false);
        kept.extend(runtimes.flat_map(|layer| layer.commands.values().chain([&layer.digest])).map(String::as_str));
        of(true).difference(&kept).map(|digest| (*digest).to_owned()).collect()
    }

    /// All programs that are here, and all files of images.
    pub fn list(&self) -> io::Result<Vec<Kept>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(self.inner.dir.join(BLOBS))? {
            let entry = entry?;
            let name = entry.file_name();
            // What is being written begins with a dot.
            let Some(hex) =
                name.to_str().and_then(|name| name.strip_suffix(".wasm")).filter(|hex| !hex.starts_with('.'))
            else {
                continue;
            };
            // The entry may have been removed meanwhile.
            let Some(meta) = if_found(entry.metadata())? else { continue };
            found.push((format!("sha256:{hex}"), meta.len(), meta.modified().unwrap_or(SystemTime::UNIX_EPOCH)));
        }
        let state = self.inner.state.lock();
        let files = state.names.values().flat_map(|record| record.parts.all_files());
        let layers = state.layers.values().map(|layer| (&layer.digest, layer.size));
        let files: BTreeMap<_, _> = files.map(|files| (&files.digest, files.size)).chain(layers).collect();
        for (digest, size) in files {
            if let Ok(modified) = fs::metadata(self.files_at(digest)).and_then(|meta| meta.modified()) {
                found.push((digest.clone(), size, modified));
            }
        }
        let kept = found.into_iter().map(|(digest, size, modified)| {
            let used = state.used.get(&digest).copied().unwrap_or(modified);
            Kept { digest, size, used }
        });
        Ok(kept.collect())
    }

    /// Takes a program or the files of an image away, with all names that lead there, unless it was asked for after `used`.
    /// Says whether it is gone. Files whose last name goes with their program go as well.
    pub fn remove<'a>(&'a self, digest: &'a str, used: SystemTime) -> BoxFuture<'a, Result<bool, PullError>> {
        Box::pin(async move {
            let path = self.path(digest);
            let names = self.inner.dir.join(NAMES);
            let store = self.clone();
            let digest = digest.to_owned();
            let target = path.clone();
            let removed = blocking(move || {
                // Emptied last, when others have the lock again.
                let unnamed = store.scratch()?;
                let mut state = store.inner.state.lock();
                if state.used.get(&digest).is_some_and(|later| *later > used) {
                    return Ok(false);
                }
                if_found(fs::remove_file(&target))?;
                let mut before = files_of(&state.names);
                before.extend(state.layers.remove(&digest).map(|layer| layer.digest));
                state.names.retain(|_, record| !record.parts.kept().contains_key(digest.as_str()));
                // Each in one step, so that none is ever there in part.
                for files in before.difference(&files_of(&state.names)) {
                    if_found(fs::rename(store.files_at(files), unnamed.path().join(hex(files))))?;
                    if_found(fs::remove_file(store.checksums_at(files)))?;
                    state.used.remove(files);
                    state.damaged.remove(files);
                }
                state.files.retain(|_, seen| seen.digest != digest);
                state.checked.remove(&digest);
                state.damaged.remove(&digest);
                state.used.remove(&digest);
                dhow_files::mirrored::write(&names, &serde_json::to_vec_pretty(&state.names)?, Access::Public)?;
                Ok(true)
            });
            let removed = removed.await.map_err(io_at(&path))?;
            self.changed();
            Ok(removed)
        })
    }
}

/// The digests of the files that images have.
fn files_of(names: &BTreeMap<String, Record>) -> BTreeSet<String> {
    names.values().flat_map(|record| record.parts.all_files()).map(|files| files.digest.clone()).collect()
}

/// Removes files or checksums that no name refers to, which remain if the node stopped before naming them.
pub(super) fn remove_unreferenced(dir: &Path, names: &BTreeMap<String, Record>) -> io::Result<()> {
    let mut named = files_of(names);
    named.extend(names.values().flat_map(|record| &record.parts.layers).map(|layer| layer.digest.clone()));
    for entry in if_found(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        if !named.iter().any(|digest| entry.file_name() == hex(digest)) {
            if entry.file_type()?.is_dir() { fs::remove_dir_all(entry.path()) } else { fs::remove_file(entry.path()) }?;
        }
    }
    Ok(())
}

/// The name without its tag and its digest.
pub(super) fn without_tag(name: &str) -> &str {
    let name = name.split('@').next().unwrap_or_default();
    let tag_at = name.rfind(':').filter(|at| *at > name.rfind('/').unwrap_or(0));
    &name[..tag_at.unwrap_or(name.len())]
}
