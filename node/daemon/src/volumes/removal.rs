//! Removes the directory of a volume.

use std::path::{Path, PathBuf};

/// Removes a directory without following links. It is renamed first, so that a partly removed volume is never used.
pub(crate) fn remove_dir(dir: &Path) -> std::io::Result<()> {
    let going = while_removed(dir);
    // What an interrupted removal left.
    if_there(dhow_files::remove_dir_all(&going))?;
    if_there(std::fs::rename(dir, &going))?;
    if_there(dhow_files::remove_dir_all(&going))
}

/// The path of a directory during its removal.
pub(crate) fn while_removed(dir: &Path) -> PathBuf {
    PathBuf::from(format!("{}.deleted", dir.display()))
}

pub(crate) fn if_there(result: std::io::Result<()>) -> std::io::Result<()> {
    match result {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_links_lead_to_stays_and_half_a_removal_is_done_again() {
        let root = tempfile::tempdir().unwrap();
        let volume = root.path().join("v");
        let other = root.path().join("other");
        for dir in [&volume, &other, &root.path().join("v.deleted")] {
            std::fs::create_dir(dir).unwrap();
            std::fs::write(dir.join("file"), "x").unwrap();
        }
        std::os::unix::fs::symlink(&other, volume.join("link")).unwrap();
        remove_dir(&volume).unwrap();
        assert!(!volume.exists() && !root.path().join("v.deleted").exists());
        assert!(other.join("file").exists());
        std::fs::create_dir(root.path().join("v.deleted")).unwrap();
        remove_dir(&volume).unwrap();
        assert!(!root.path().join("v.deleted").exists());
        remove_dir(&volume).unwrap();
    }
}
