//! Writes a set of files without overwriting any.

use anyhow::{Context as _, bail};
use dhow_languages::templates::File;
use std::io::{self, Write as _};
use std::path::Path;

/// Writes the files that `directory` lacks, and returns their number. Writes nothing if one of the files exists with
/// other contents.
pub(crate) fn write(directory: &Path, files: &[File]) -> anyhow::Result<usize> {
    let mut missing = Vec::new();
    let mut conflicts = Vec::new();
    for file in files {
        let path = directory.join(file.path);
        match path.symlink_metadata() {
            Ok(found) if found.is_file() && has_text(&path, found.len(), &file.text) => {}
            Ok(_) => conflicts.push(file.path),
            Err(error) if error.kind() == io::ErrorKind::NotFound => missing.push((path, &file.text)),
            Err(error) => return Err(error).with_context(|| format!("cannot create {}", path.display())),
        }
    }
    if !conflicts.is_empty() {
        bail!(
            "{} already has {} with other contents, so nothing was written; use another directory",
            directory.display(),
            conflicts.join(", ")
        );
    }
    for (path, text) in &missing {
        create(path, text).with_context(|| format!("cannot create {}", path.display()))?;
    }
    Ok(missing.len())
}

fn has_text(path: &Path, size: u64, text: &str) -> bool {
    size == text.len() as u64 && std::fs::read(path).is_ok_and(|bytes| bytes == text.as_bytes())
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    std::fs::File::create_new(path)?.write_all(text.as_bytes())
}
