//! Exports and imports a registry's images as files, for backups.

use crate::disk::{Digest, Disk};
use crate::route::{self, Reference};
use crate::sweep::{digest_of, names_in};
use crate::{PIECE_BYTES, Registry};
use dhow_files::if_found;
use dhow_files::{Access, NewFile};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

/// The files that hold the images. They stay for as long as this value lives.
pub struct Archive {
    disk: Arc<Disk>,
    files: Vec<String>,
    /// The images that it leaves out because a blob of theirs is damaged or missing.
    pub broken: Vec<BrokenImage>,
}

pub struct BrokenImage {
    pub repository: String,
    /// A tag, or a digest if no tag names the manifest.
    pub reference: String,
}

impl fmt::Display for BrokenImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.repository, if self.reference.contains(':') { '@' } else { ':' }, self.reference)
    }
}

impl Registry {
    /// All intact images that a tag names, and the manifests with a digest in `used`. Reads every blob. Blocks.
    pub fn archive(&self, used: &BTreeSet<String>) -> io::Result<Archive> {
        *self.disk.lock() += 1;
        let mut archive = Archive { disk: self.disk.clone(), files: Vec::new(), broken: Vec::new() };
        let mut intact = BTreeSet::new();
        for name in self.disk.repositories()? {
            let needed = self.disk.needed(&name, used, None)?;
            for hex in needed.blobs {
                if !intact.contains(&hex) && self.disk.is_intact(&hex)? {
                    intact.insert(hex);
                }
            }
            // A manifest of an index may never have been pushed.
            let mut manifests = needed.manifests;
            manifests.retain(|hex| self.disk.manifests_dir(&name).join(hex).exists());
            let mut broken = self.disk.broken_manifests(&manifests, &intact)?;
            let mut named = BTreeSet::new();
            for tag in names_in(&self.disk.tags_dir(&name))? {
                // It may have been removed meanwhile.
                let Some(digest) = if_found(fs::read(self.disk.tags_dir(&name).join(&tag)))? else { continue };
                let hex = String::from_utf8_lossy(&digest).replace("sha256:", "");
                if manifests.contains(&hex) && !broken.contains(&hex) {
                    archive.files.push(format!("repositories/{name}/_tags/{tag}"));
                } else {
                    archive.broken.push(BrokenImage { repository: name.clone(), reference: tag });
                    named.insert(hex);
                }
            }
            archive
                .files
                .extend(manifests.difference(&broken).map(|hex| format!("repositories/{name}/_manifests/{hex}")));
            broken.retain(|hex| !named.contains(hex));
            let by_digest = |hex| BrokenImage { repository: name.clone(), reference: format!("sha256:{hex}") };
            archive.broken.extend(broken.iter().map(by_digest));
        }
        archive.files.extend(intact.iter().map(|hex| format!("blobs/{hex}")));
        Ok(archive)
    }
}

impl Disk {
    /// A blob that cannot be read because of a bad sector is not intact either.
    fn is_intact(&self, hex: &str) -> io::Result<bool> {
        let Ok(digest) = format!("sha256:{hex}").parse::<Digest>() else { return Ok(false) };
        let Some(file) = if_found(fs::File::open(self.blob_path(&digest)))? else { return Ok(false) };
        Ok(verify(&format!("blobs/{hex}"), file).is_ok())
    }

    /// Returns those of the manifests that lack a blob, and the indexes that list such a manifest.
    fn broken_manifests(
        &self,
        manifests: &BTreeSet<String>,
        intact: &BTreeSet<String>,
    ) -> io::Result<BTreeSet<String>> {
        let mut broken = BTreeSet::new();
        let mut entries = Vec::new();
        for hex in manifests {
            let bytes = if intact.contains(hex) { fs::read(self.root.join("blobs").join(hex))? } else { Vec::new() };
            let tree: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
            let list = |name: &str| tree[name].as_array().into_iter().flatten();
            if bytes.is_empty()
                || list("layers").chain([&tree["config"]]).filter_map(digest_of).any(|it| !intact.contains(&it))
            {
                broken.insert(hex.clone());
            }
            entries.extend(list("manifests").filter_map(digest_of).map(|entry| (hex, entry)));
        }
        while let Some(at) = entries.iter().position(|(_, entry)| broken.contains(entry)) {
            broken.insert(entries.swap_remove(at).0.clone());
        }
        Ok(broken)
    }
}

impl Archive {
    /// The name of each file, as [`unpack`] takes it, and where it lies.
    pub fn files(&self) -> impl Iterator<Item = (&str, PathBuf)> {
        self.files.iter().map(|name| (name.as_str(), self.disk.root.join(name)))
    }
}

impl Drop for Archive {
    fn drop(&mut self) {
        *self.disk.lock() -= 1;
    }
}

/// Writes a file of an archive below the directory of a registry that nobody uses yet. A blob must have the content that
/// its name tells. Blocks.
pub fn unpack(registry: &Path, name: &str, content: impl Read) -> io::Result<()> {
    let create = || {
        let path = registry.join(name);
        fs::create_dir_all(path.parent().unwrap_or(registry))?;
        NewFile::create(&path, Access::Public)
    };
    copy_checked(name, content, create)?.commit()
}

/// Makes the checks of [`unpack`], and writes nothing. Blocks.
pub fn verify(name: &str, content: impl Read) -> io::Result<()> {
    copy_checked(name, content, || Ok(io::sink())).map(drop)
}

/// Calls `create` only for a valid name.
fn copy_checked<W: Write>(name: &str, mut content: impl Read, create: impl FnOnce() -> io::Result<W>) -> io::Result<W> {
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
    let parts: Vec<&str> = name.split('/').collect();
    let blob = match parts[..] {
        ["blobs", hex] => Some(format!("sha256:{hex}").parse::<Digest>().map_err(|refusal| invalid(refusal.message))?),
        ["repositories", ref repository @ .., kind @ ("_tags" | "_manifests"), file] => {
            route::repository(repository).map_err(|refusal| invalid(refusal.message))?;
            let reference = if kind == "_tags" { file.to_owned() } else { format!("sha256:{file}") };
            let reference = route::reference(&reference).map_err(|refusal| invalid(refusal.message))?;
            if matches!(reference, Reference::Tag(_)) != (kind == "_tags") {
                return Err(invalid(format!("`{name}` is not a registry file")));
            }
            None
        }
        _ => return Err(invalid(format!("`{name}` is not a registry file"))),
    };
    let mut file = create()?;
    let mut hash = Sha256::new();
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let read = content.read(&mut piece)?;
        if read == 0 {
            break;
        }
        hash.update(&piece[..read]);
        file.write_all(&piece[..read])?;
    }
    if blob.is_some_and(|digest| digest != Digest::from_hash(hash)) {
        return Err(invalid(format!("`{name}` is damaged")));
    }
    Ok(file)
}
