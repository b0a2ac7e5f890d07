//! File operations whose errors name the path.

use crate::Result;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub fn canonical(path: &Path) -> Result<PathBuf> {
    path.canonicalize().map_err(at(path))
}

pub fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(at(path))
}

pub fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result {
    fs::create_dir_all(path.parent().unwrap_or(path)).and_then(|()| fs::write(path, contents)).map_err(at(path))
}

/// The copy is writable, even if the original is not.
pub fn copy(from: &Path, to: &Path) -> Result {
    write(to, fs::read(from).map_err(at(from))?)
}

/// Removes a folder, if it exists.
pub fn remove(path: &Path) -> Result {
    if path.exists() { fs::remove_dir_all(path).map_err(at(path)) } else { Ok(()) }
}

/// Waits for an exclusive lock, which lasts until the result is dropped.
pub fn lock(path: &Path) -> Result<fs::File> {
    write(path, "")?;
    fs::File::create(path).and_then(|file| file.lock().map(|()| file)).map_err(at(path))
}

/// Lists all files below a folder, or else the file itself.
pub fn below(path: &Path) -> Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(Vec::from_iter(path.exists().then(|| path.to_owned())));
    }
    let mut found = Vec::new();
    for entry in path.read_dir().map_err(at(path))? {
        found.extend(below(&entry.map_err(at(path))?.path())?);
    }
    Ok(found)
}

fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |err| format!("`{}`: {err}", path.display())
}
