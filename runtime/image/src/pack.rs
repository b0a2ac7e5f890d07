//! Packs a directory as an image: a program with the files that it reads.

mod interpreted;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use dhow_types::ColdSort as _;
use tar::{Builder, Header, HeaderMode};

use crate::IMAGE_BYTES_MAX;
use crate::archive::Totals;
use crate::push::{Layers, Upload};

/// Why a directory is no image.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// It is not clear what is to run.
    #[error("`{}` has {found} top-level `*.wasm` files; an image needs exactly one program", dir.display())]
    Programs {
        /// The directory.
        dir: PathBuf,
        /// How many there are.
        found: usize,
    },
    /// Nodes would refuse it.
    #[error("the files in `{}` total more than {} MiB", dir.display(), IMAGE_BYTES_MAX >> 20)]
    TooLarge {
        /// The directory.
        dir: PathBuf,
    },
    /// Nodes would refuse the sum of its layers.
    #[error("the image has {found} {what}, mostly in `{largest}`; the limit is {limit}")]
    Exceeds {
        /// The unit of both numbers.
        what: &'static str,
        found: u64,
        limit: u64,
        /// The directory of the largest layer.
        largest: String,
    },
    /// Nodes would refuse the number or the names of its files.
    #[error("no node would accept an image of `{}`: {why}", dir.display())]
    Unusable {
        /// The directory.
        dir: PathBuf,
        /// The limit.
        why: String,
    },
    /// The disk said no.
    #[error("reading `{}` failed", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What the disk said.
        #[source]
        source: io::Error,
    },
}

/// Packs all that is in a directory. The one `.wasm` file at its top is the program. The same files make the same image.
///
/// A directory with a `dhow-image.json` is an interpreted application instead, whose program is that of its runtime.
pub fn pack(dir: &Path) -> Result<Upload, PackError> {
    if dir.join(interpreted::DESCRIPTION).is_file() {
        return interpreted::pack(dir);
    }
    let is_program = |path: &PathBuf| path.extension().is_some_and(|end| end == "wasm") && path.is_file();
    let programs: Vec<PathBuf> = entries(dir)?.into_iter().filter(is_program).collect();
    let [program] = programs.as_slice() else {
        return Err(PackError::Programs { dir: dir.to_owned(), found: programs.len() });
    };
    let mut archive = new_archive();
    add(&mut archive, dir, dir, &|name| Some(name.to_owned()))?;
    let archive = finish(archive, dir)?;
    let entrypoint = format!("/{}", program.file_name().unwrap_or_default().to_string_lossy());
    let program = fs::read(program).map_err(|source| PackError::Io { path: program.clone(), source })?;
    Ok(Upload { program: program.into(), files: Some(Layers::single(archive, &entrypoint)) })
}

/// Returns the folder in an image's directory that has the project's own files.
pub fn own_files(dir: &Path) -> PathBuf {
    if dir.join(interpreted::DESCRIPTION).is_file() { dir.join(interpreted::APP) } else { dir.to_owned() }
}

/// Packs a static site as `/www`, with `server` as the program. Dot files such as `.git` and `.env` are left out, except
/// for `.well-known`.
pub fn pack_site(dir: &Path, server: Vec<u8>) -> Result<Upload, PackError> {
    const SERVER: &str = "static.wasm";
    let failed = |source| PackError::Io { path: dir.to_owned(), source };
    let mut archive = new_archive();
    let mut header = Header::new_gnu();
    header.set_size(server.len() as u64);
    header.set_mode(0o644);
    archive.append_data(&mut header, SERVER, &server[..]).map_err(failed)?;
    let place = |name: &Path| {
        let is_hidden = name.file_name().is_some_and(|last| last.as_encoded_bytes().starts_with(b"."));
        (!is_hidden || name == Path::new(".well-known")).then(|| Path::new("www").join(name))
    };
    add(&mut archive, dir, dir, &place)?;
    let layer = Layers::single(finish(archive, dir)?, &format!("/{SERVER}"));
    Ok(Upload { program: server.into(), files: Some(layer) })
}

fn new_archive() -> Builder<Vec<u8>> {
    let mut archive = Builder::new(Vec::new());
    archive.mode(HeaderMode::Deterministic);
    archive.follow_symlinks(false);
    // Nodes refuse sparse entries.
    archive.sparse(false);
    archive
}

/// Returns the bytes of an archive of `dir`, unless nodes would refuse its entries.
fn finish(archive: Builder<Vec<u8>>, dir: &Path) -> Result<Vec<u8>, PackError> {
    let failed = |source| PackError::Io { path: dir.to_owned(), source };
    let bytes = archive.into_inner().map_err(failed)?;
    let mut totals = Totals::default();
    for entry in tar::Archive::new(&bytes[..]).entries().map_err(failed)? {
        totals.add(&entry.map_err(failed)?).map_err(|why| PackError::Unusable { dir: dir.to_owned(), why })?;
    }
    Ok(bytes)
}

/// The paths of what is in a directory, in the order of their names.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, PackError> {
    let failed = |source| PackError::Io { path: dir.to_owned(), source };
    let found = fs::read_dir(dir).map_err(failed)?.map(|entry| entry.map(|entry| entry.path()));
    let mut found: Vec<PathBuf> = found.collect::<Result<_, _>>().map_err(failed)?;
    found.cold_sort();
    Ok(found)
}

/// `place` maps a path below `root` to its path in the archive, or leaves it out.
fn add(
    archive: &mut Builder<Vec<u8>>,
    root: &Path,
    dir: &Path,
    place: &dyn Fn(&Path) -> Option<PathBuf>,
) -> Result<(), PackError> {
    for path in entries(dir)? {
        let failed = |source| PackError::Io { path: path.clone(), source };
        let Some(name) = place(path.strip_prefix(root).unwrap_or(&path)) else { continue };
        let meta = fs::symlink_metadata(&path).map_err(failed)?;
        if meta.is_file() && archive.get_ref().len() as u64 + meta.len() > IMAGE_BYTES_MAX {
            return Err(PackError::TooLarge { dir: root.to_owned() });
        }
        archive.append_path_with_name(&path, name).map_err(failed)?;
        if meta.is_dir() {
            add(archive, root, &path, place)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_packed_without_its_dot_files() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["index.html", ".env", ".git/config", ".well-known/id", "a/.secret"] {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, "x")).unwrap();
        }
        let layer = pack_site(dir.path(), b"server".to_vec()).unwrap().files.unwrap();
        let mut archive = tar::Archive::new(&*layer.layers[0].archive);
        let files =
            archive.entries().unwrap().map(Result::unwrap).filter(|entry| entry.header().entry_type().is_file());
        let names: Vec<String> = files.map(|entry| entry.path().unwrap().display().to_string()).collect();
        assert_eq!(names, ["static.wasm", "www/.well-known/id", "www/index.html"]);
    }

    #[test]
    fn files_that_nodes_would_refuse_are_not_packed() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("web.wasm"), "x").unwrap();
        fs::create_dir_all(dir.path().join("d/".repeat(130))).unwrap();
        for packed in [pack(dir.path()), pack_site(dir.path(), Vec::new())] {
            assert!(packed.err().unwrap().to_string().contains("nested more than 128 directories"));
        }
        let mut header = Header::new_gnu();
        header.set_size(0);
        let mut many = new_archive();
        for number in 0..=crate::archive::FILES_MAX {
            many.append_data(&mut header, number.to_string(), io::empty()).unwrap();
        }
        assert!(finish(many, dir.path()).unwrap_err().to_string().contains("more than 100000 files"));
    }

    #[test]
    fn a_directory_with_one_program_is_an_image() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str| fs::write(dir.path().join(name), "x").unwrap();
        fs::create_dir_all(dir.path().join("assets/img")).unwrap();
        assert!(matches!(pack(dir.path()), Err(PackError::Programs { found: 0, .. })));
        ["web.wasm", "assets/other.wasm", "assets/img/a.png", "READ.me"].iter().for_each(|name| write(name));
        std::os::unix::fs::symlink("READ.me", dir.path().join("README")).unwrap();
        let image = pack(dir.path()).unwrap();
        let layer = image.files.unwrap();
        assert_eq!((layer.start["Entrypoint"][0].as_str().unwrap(), &*image.program), ("/web.wasm", &b"x"[..]));
        let mut archive = tar::Archive::new(&*layer.layers[0].archive);
        let names = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
        let wanted = ["READ.me", "README", "assets", "assets/img", "assets/img/a.png", "assets/other.wasm", "web.wasm"];
        assert_eq!(names.map(|name| name.trim_end_matches('/').to_owned()).collect::<Vec<_>>(), wanted);
        assert_eq!(pack(dir.path()).unwrap().files.unwrap().layers[0].archive, layer.layers[0].archive);
        write("second.wasm");
        assert!(matches!(pack(dir.path()), Err(PackError::Programs { found: 2, .. })));
    }
}
