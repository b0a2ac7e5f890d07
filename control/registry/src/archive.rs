//! Exports and imports a registry's images as files, for backups.

use crate::disk::{Digest, Disk};
use crate::route::{self, Reference};
use crate::{PIECE_BYTES, Registry};
use dhow_files::{Access, NewFile};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The files that hold the images. They stay for as long as this value lives.
pub struct Archive {
    disk: Arc<Disk>,
    files: Vec<String>,
}

impl Registry {
    /// All images that a tag names, and the manifests with a digest in `used`. Blocks.
    pub fn archive(&self, used: &BTreeSet<String>) -> io::Result<Archive> {
        *self.disk.lock() += 1;
        let mut archive = Archive { disk: self.disk.clone(), files: Vec::new() };
        let mut blobs = BTreeSet::new();
        for name in self.disk.repositories()? {
            let needed = self.disk.needed(&name, used, None)?;
            let tags = crate::sweep::names_in(&self.disk.tags_dir(&name))?;
            archive.files.extend(tags.iter().map(|tag| format!("repositories/{name}/_tags/{tag}")));
            archive.files.extend(needed.manifests.iter().map(|hex| format!("repositories/{name}/_manifests/{hex}")));
            blobs.extend(needed.blobs);
        }
        archive.files.extend(blobs.iter().map(|hex| format!("blobs/{hex}")));
        // A manifest of an index may never have been pushed.
        archive.files.retain(|file| self.disk.root.join(file).exists());
        Ok(archive)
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
    let (mut file, mut hash, mut piece) = (create()?, Sha256::new(), vec![0; PIECE_BYTES]);
    loop {
        let read = content.read(&mut piece)?;
        if read == 0 {
            break;
        }
        hash.update(&piece[..read]);
        file.write_all(&piece[..read])?;
    }
    if blob.is_some_and(|digest| digest != Digest::from_hash(hash)) {
        return Err(invalid(format!("`{name}` is damaged: use another copy of the backup")));
    }
    Ok(file)
}
