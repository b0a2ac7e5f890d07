//! Creates a data directory from a backup (`dhow restore`).

use crate::backup::file::{Backup, REGISTRY, SKIPPED, STATE, VOLUMES, VolumeName};
use crate::error::ServerError;
use crate::images::{self, IMAGES};
use crate::membership::member::FOUNDER;
use crate::pki::StoreKeys;
use dhow_store::{Encryption, SnapshotError};
use dhow_types::Revision;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

/// What a backup has brought back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    pub objects: usize,
    /// The revision that the backup shows.
    pub snapshot: Revision,
    /// The revision at which the restored cluster goes on.
    pub revision: Revision,
    /// How many tags of the cluster's registry.
    pub images: usize,
    /// The images, as `NAME:TAG`, that the cluster had and the backup does not: push them again.
    pub missing_images: Vec<String>,
    /// The number of volumes in the backup. They are verified, but only a running cluster can take them.
    pub volumes: usize,
    /// The volumes that could not be read when the backup was made.
    pub skipped_volumes: Vec<VolumeName>,
}

/// Writes the data directory of a control node that begins with what the backup holds, as a cluster of its own: its
/// CA, so that nodes and users go on trusting it, its objects and its images. The directory may be there if it is
/// empty. If the backup is not whole, nothing is left of it. `key_file` names the keys if they are kept apart, from the
/// backup and from now on. Blocks.
pub fn restore(backup: &Path, data_dir: &Path, key_file: Option<&Path>) -> Result<Restored, ServerError> {
    let failed = |source| ServerError::Io { path: backup.to_owned(), source };
    restore_from(BufReader::new(File::open(backup).map_err(failed)?), backup, data_dir, key_file)
}

/// Restores as [`restore`] does, from a stream that errors call `backup`.
pub fn restore_from(
    mut file: impl Read,
    backup: &Path,
    data_dir: &Path,
    key_file: Option<&Path>,
) -> Result<Restored, ServerError> {
    restore_erased(&mut file, backup, data_dir, key_file)
}

fn restore_erased(
    file: &mut dyn Read,
    backup: &Path,
    data_dir: &Path,
    key_file: Option<&Path>,
) -> Result<Restored, ServerError> {
    let occupied = fs::read_dir(data_dir).is_ok_and(|mut entries| entries.next().is_some());
    if occupied {
        let why = "is not empty: specify a new directory, or move its contents away".to_owned();
        return Err(ServerError::Place { dir: data_dir.to_owned(), why });
    }
    let missing: Vec<&Path> = data_dir.ancestors().take_while(|dir| !dir.exists()).collect();
    // Beside its place until it is whole: a half of it would start, and lack images.
    let making = unfinished(data_dir);
    if making.exists() {
        fs::remove_dir_all(&making).map_err(|source| ServerError::Io { path: making.clone(), source })?;
    }
    let keys = StoreKeys::open(&making, key_file)?;
    let encryption = keys.encryption.clone();
    let made = |making: &Path| {
        let restored = unpack(Backup::open(file).map_err(SnapshotError::Read)?, making, encryption)?;
        let parent = data_dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let in_place = || {
            sync_all(making)?;
            fs::rename(making, data_dir)?;
            File::open(parent)?.sync_all()
        };
        in_place().map_err(SnapshotError::Read)?;
        Ok(restored)
    };
    let restored = made(&making);
    if restored.is_err() {
        // Nothing is changed: what was made goes again. A directory that holds something else is not removed.
        if keys.is_new {
            keys.discard();
        }
        let _ = fs::remove_dir_all(&making);
        missing.iter().take_while(|dir| !dir.exists() || fs::remove_dir(dir).is_ok()).for_each(drop);
    }
    restored.map_err(|source| ServerError::Restore { backup: backup.to_owned(), source })
}

/// Where a data directory is made. It is there only while that is done, or if that was cut short.
pub fn unfinished(data_dir: &Path) -> PathBuf {
    let mut name = data_dir.file_name().unwrap_or_default().to_owned();
    name.push(".restoring");
    data_dir.with_file_name(name)
}

fn sync_all(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { sync_all(&path)? } else { File::open(&path)?.sync_all()? }
    }
    File::open(dir)?.sync_all()
}

const STORE: &str = "store";

fn unpack(backup: Backup<impl Read>, data_dir: &Path, encryption: Encryption) -> Result<Restored, SnapshotError> {
    let mut records = Vec::new();
    let mut restore_state = |snapshot: &mut dyn Read| {
        dhow_store::restore_and_inspect(
            snapshot,
            &data_dir.join(STORE),
            (FOUNDER, Some(encryption.clone())),
            |object| {
                if &*object.key.resource == IMAGES {
                    records.push(object.tree());
                }
            },
        )
    };
    let registry = data_dir.join("registry");
    let (mut volumes, mut skipped_volumes) = (0, Vec::new());
    let (state, images) = match backup {
        Backup::Snapshot(mut snapshot) => (Some(restore_state(&mut snapshot)?), 0),
        Backup::Parts(mut parts) => {
            let (mut state, mut images) = (None, 0);
            while let Some((name, mut part)) = parts.next().map_err(SnapshotError::Read)? {
                match name.strip_prefix(REGISTRY) {
                    Some(file) => {
                        dhow_registry::unpack(&registry, file, &mut part).map_err(SnapshotError::Read)?;
                        images += usize::from(file.contains("/_tags/"));
                    }
                    None if name == STATE && state.is_none() => state = Some(restore_state(&mut part)?),
                    None if VolumeName::of_part(&name, VOLUMES).is_some() => volumes += 1,
                    None => {
                        let skipped = VolumeName::of_part(&name, SKIPPED);
                        skipped_volumes.push(skipped.ok_or_else(|| SnapshotError::Read(unknown(&name)))?);
                    }
                }
            }
            (state, images)
        }
    };
    let state = state.ok_or_else(|| SnapshotError::Read(io::Error::other("the backup has no state")))?;
    Ok(Restored {
        objects: state.objects,
        snapshot: state.snapshot,
        revision: state.revision,
        images,
        volumes,
        skipped_volumes,
        missing_images: images::missing_in(&registry, &records),
    })
}

fn unknown(part: &str) -> io::Error {
    io::Error::other(format!("the backup has a part `{part}` that this version does not support: run a newer dhow"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_backup_is_refused_and_nothing_is_changed() {
        let dir = tempfile::tempdir().unwrap();
        let (backup, data) = (dir.path().join("backup"), dir.path().join("a/b"));
        for (bytes, want) in [(None, "file `"), (Some("no backup"), "restoring the backup")] {
            if let Some(bytes) = bytes {
                std::fs::write(&backup, bytes).unwrap();
            }
            let error = restore(&backup, &data, None).unwrap_err().to_string();
            assert!(error.contains(want), "{error}");
            assert!(!dir.path().join("a").exists());
        }
        // What an attempt has left that was cut short is no obstacle.
        std::fs::create_dir_all(unfinished(&data).join("store")).unwrap();
        assert!(restore(&backup, &data, None).is_err() && !unfinished(&data).exists());
        std::fs::create_dir_all(data.join("store")).unwrap();
        let error = restore(&backup, &data, None).unwrap_err().to_string();
        assert!(error.contains("is not empty: specify a new directory"), "{error}");
    }
}
