//! Pulls Spin applications. One layer maps routes to programs and programs to files. The files are separate layers, or
//! are stored in archives.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use tar::{Builder, EntryType, Header};

use super::lock::{Component, ContentPath, LockedApp};
use super::{Pull, PullError};
use crate::archive::{Archive, ArchiveError, FILES_MAX, LIMITS};
use crate::manifest::{Defaults, Descriptor, SPIN_ARCHIVE, clean};
use crate::store::{Files, Parts};

impl Pull<'_> {
    /// Has the programs of a Spin application in the store, and their files if there are any.
    pub(super) async fn application(
        &mut self,
        programs: &[Descriptor],
        application: Descriptor,
        layers: Vec<Descriptor>,
    ) -> Result<Parts, PullError> {
        let locked: LockedApp = self.configuration(&application).await?;
        let name = self.name.to_owned();
        let refused = |why| PullError::Unusable { name: name.clone(), why };
        let bytes = programs.iter().fold(0_u64, |bytes, program| bytes.saturating_add(program.size));
        if bytes > LIMITS.unpacked_bytes {
            let max = LIMITS.unpacked_bytes;
            return Err(refused(format!(
                "the programs of its Spin application total {bytes} bytes; the limit is {max}"
            )));
        }
        let mut all = Vec::new();
        let mut files = Vec::new();
        let mut directories = Vec::new();
        for (component, spin) in locked.describe().map_err(refused)? {
            let mut parts = self.bare(program_of(&component, programs).map_err(refused)?).await?;
            let env = component.env.into_iter().collect();
            let routes = spin.routes.clone();
            parts.defaults = Defaults { env, routes, spin: Some(Arc::new(spin)), ..Defaults::default() };
            all.push(parts);
            files.push(component.files);
            directories.push(component.directories);
        }
        let with_files: Vec<usize> =
            (0..files.len()).filter(|number| !files[*number].is_empty() || !directories[*number].is_empty()).collect();
        if !with_files.is_empty() {
            let (scratch, paths) = self.fetched(&layers).await?;
            let fetched: Vec<_> = layers.iter().cloned().zip(paths).collect();
            let packed = self.unpack(scratch, move |dir| {
                let own = dir.join("own");
                pack(&files, &directories, contents(fetched, dir)?, &own)?;
                Archive::open(vec![own], LIMITS)
            });
            let (archive, scratch) = packed.await?;
            let program = self.store.path(&all[0].program);
            let unpacked = self.files(scratch, archive, &[layers, vec![application]].concat(), program).await?;
            for number in with_files {
                all[number].files = Some(Files { below: Some(number.to_string()), ..unpacked.clone() });
            }
        }
        let mut all = all.into_iter();
        let first = all.next().expect("an application without a component was rejected earlier");
        Ok(Parts { others: all.collect(), ..first })
    }
}

/// The layer of a component. Components may share one.
fn program_of(component: &Component, programs: &[Descriptor]) -> Result<Descriptor, String> {
    let found = match programs {
        [only] => Some(only),
        _ => programs.iter().find(|layer| component.source.digest.as_ref() == Some(&layer.digest)),
    };
    found.cloned().ok_or_else(|| format!("the program of its component `{}` is not among its layers", component.id))
}

/// What is in a file, or in several.
struct Content {
    at: PathBuf,
    /// The first of these files, if there is one yet.
    seen: Option<String>,
}

/// What lies in layers, by digest: each is a file or an archive of files.
fn contents(layers: Vec<(Descriptor, PathBuf)>, dir: &Path) -> Result<BTreeMap<String, Content>, ArchiveError> {
    let mut found = BTreeMap::new();
    let mut limits = LIMITS;
    let mut files = FILES_MAX;
    for (number, (layer, at)) in layers.into_iter().enumerate() {
        if layer.media_type == SPIN_ARCHIVE {
            let unpacked = dir.join(format!("unpacked-{number}"));
            let size = Archive::open(vec![at], limits)?.unpack(Path::new(""), &unpacked)?;
            limits.unpacked_bytes = limits.unpacked_bytes.saturating_sub(size);
            find(&unpacked, &mut found, &mut files)?;
        } else {
            found.insert(layer.digest, Content { at, seen: None });
        }
    }
    Ok(found)
}

/// Adds the files in a directory. Archives may have so many more of them together, directories included.
fn find(dir: &Path, found: &mut BTreeMap<String, Content>, more: &mut usize) -> Result<(), ArchiveError> {
    for entry in fs::read_dir(dir)? {
        let (at, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
        let too_many = || ArchiveError::Image(format!("its archives have more than {FILES_MAX} files"));
        *more = more.checked_sub(1).ok_or_else(too_many)?;
        if kind.is_dir() {
            find(&at, found, more)?;
        } else if kind.is_file() {
            let digest = format!("sha256:{}", dhow_files::sha256(&at)?);
            found.insert(digest, Content { at, seen: None });
        }
    }
    Ok(())
}

/// Makes one archive of the files of all components, so that they are unpacked with the same care as others: those of each in
/// a directory that is its number.
fn pack(
    components: &[Vec<ContentPath>],
    directories: &[Vec<String>],
    mut contents: BTreeMap<String, Content>,
    at: &Path,
) -> Result<(), ArchiveError> {
    let mut archive = Builder::new(File::create(at)?);
    // A file with holes would get a form that is not read.
    archive.sparse(false);
    for (number, paths) in directories.iter().enumerate() {
        for path in paths {
            if path.contains('\0') {
                return Err(ArchiveError::Image(format!(
                    "its directory `{}` has an invalid name",
                    path.escape_debug()
                )));
            }
            let mut header = Header::new_gnu();
            header.set_entry_type(EntryType::Directory);
            header.set_size(0);
            archive.append_data(&mut header, format!("{number}/{}", clean(path)), io::empty())?;
        }
    }
    let inlined = at.with_extension("inline");
    let files = components.iter().enumerate().flat_map(|(number, files)| files.iter().map(move |file| (number, file)));
    for (number, ContentPath { path, inline, digest }) in files {
        let refused = |why: &str| ArchiveError::Image(format!("its file `{}` {why}", path.escape_debug()));
        let path = clean(path);
        if path.is_empty() || path.contains('\0') {
            return Err(refused("has an invalid name"));
        }
        let path = format!("{number}/{path}");
        if let Some(text) = inline {
            fs::write(&inlined, STANDARD_NO_PAD.decode(text).map_err(|_| refused("is not valid base64"))?)?;
            archive.append_file(path, &mut File::open(&inlined)?)?;
        } else if let Some(content) = digest.as_ref().and_then(|digest| contents.get_mut(digest)) {
            // One layer may be many files, which are not to take more of the disk.
            if let Some(first) = &content.seen {
                let mut header = Header::new_gnu();
                header.set_entry_type(EntryType::Link);
                header.set_size(0);
                archive.append_link(&mut header, path, first)?;
            } else {
                archive.append_file(&path, &mut File::open(&content.at)?)?;
                content.seen = Some(path);
            }
        } else {
            return Err(refused("is not among its layers"));
        }
    }
    archive.into_inner()?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_have_so_many_files_together() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("a")).unwrap();
        for name in ["a/b", "c"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        let mut found = BTreeMap::new();
        let mut more = 5;
        find(dir.path(), &mut found, &mut more).unwrap();
        assert_eq!((found.len(), more), (2, 2));
        assert!(find(dir.path(), &mut found, &mut more).is_err());
    }
}
