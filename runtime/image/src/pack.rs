//! Packs a directory as an image: a program with the files that it reads.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use tar::{Builder, HeaderMode};

use crate::IMAGE_BYTES_MAX;
use crate::push::{Layer, Upload};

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
pub fn pack(dir: &Path) -> Result<Upload, PackError> {
    let is_program = |path: &PathBuf| path.extension().is_some_and(|end| end == "wasm") && path.is_file();
    let programs: Vec<PathBuf> = entries(dir)?.into_iter().filter(is_program).collect();
    let [program] = programs.as_slice() else {
        return Err(PackError::Programs { dir: dir.to_owned(), found: programs.len() });
    };
    let mut archive = Builder::new(Vec::new());
    archive.mode(HeaderMode::Deterministic);
    archive.follow_symlinks(false);
    add(&mut archive, dir, dir)?;
    let archive = archive.into_inner().map_err(|source| PackError::Io { path: dir.to_owned(), source })?;
    let entrypoint = format!("/{}", program.file_name().unwrap_or_default().to_string_lossy());
    let program = fs::read(program).map_err(|source| PackError::Io { path: program.clone(), source })?;
    Ok(Upload { program: program.into(), files: Some(Layer { archive: Bytes::from(archive), entrypoint }) })
}

/// The paths of what is in a directory, in the order of their names.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, PackError> {
    let failed = |source| PackError::Io { path: dir.to_owned(), source };
    let found = fs::read_dir(dir).map_err(failed)?.map(|entry| entry.map(|entry| entry.path()));
    let mut found: Vec<PathBuf> = found.collect::<Result<_, _>>().map_err(failed)?;
    found.sort();
    Ok(found)
}

fn add(archive: &mut Builder<Vec<u8>>, root: &Path, dir: &Path) -> Result<(), PackError> {
    for path in entries(dir)? {
        let failed = |source| PackError::Io { path: path.clone(), source };
        let name = path.strip_prefix(root).unwrap_or(&path);
        let meta = fs::symlink_metadata(&path).map_err(failed)?;
        if meta.is_file() && archive.get_ref().len() as u64 + meta.len() > IMAGE_BYTES_MAX {
            return Err(PackError::TooLarge { dir: root.to_owned() });
        }
        archive.append_path_with_name(&path, name).map_err(failed)?;
        if meta.is_dir() {
            add(archive, root, &path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!((&*layer.entrypoint, &*image.program), ("/web.wasm", &b"x"[..]));
        let mut archive = tar::Archive::new(&*layer.archive);
        let names = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
        let wanted = ["READ.me", "README", "assets", "assets/img", "assets/img/a.png", "assets/other.wasm", "web.wasm"];
        assert_eq!(names.map(|name| name.trim_end_matches('/').to_owned()).collect::<Vec<_>>(), wanted);
        assert_eq!(pack(dir.path()).unwrap().files.unwrap().archive, layer.archive);
        write("second.wasm");
        assert!(matches!(pack(dir.path()), Err(PackError::Programs { found: 2, .. })));
    }
}
