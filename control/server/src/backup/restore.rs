//! Creates a data directory from a backup (`dhow restore`).

use crate::backup::file::VolumeName;
use crate::backup::verify::{self, Contents};
use crate::backup::volumes::volume_kind;
use crate::clock::now;
use crate::error::ServerError;
use crate::membership::member::FOUNDER;
use crate::membership::ranges::Ranges;
use crate::pki::StoreKeys;
use dhow_controllers::VolumeData;
use dhow_registry::Registry;
use dhow_state::Object;
use dhow_store::{Encryption, SnapshotError};
use dhow_types::Revision;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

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
    /// The damaged parts that were left out.
    pub damage: Vec<String>,
    /// Lines that say who has access, and which revocations may be undone.
    pub access: Vec<String>,
    /// The name of each control node that had a configuration file, and its keys without secrets.
    pub options: Vec<(String, String)>,
    ranges: Ranges,
}

impl Restored {
    /// Fails if these address ranges do not include those of the restored cluster.
    pub fn check_ranges(&self, services: Option<&str>, pods: Option<&str>) -> Result<(), ServerError> {
        let Ranges { service_cidr, cluster_cidr } = &self.ranges;
        let wanted = Ranges {
            service_cidr: services.unwrap_or(service_cidr).to_owned(),
            cluster_cidr: pods.unwrap_or(cluster_cidr).to_owned(),
        };
        wanted.check_covers(&self.ranges).map_err(|_| {
            ServerError::Refused(format!(
                "the backup needs the Service range {service_cidr} and the Pod ranges {cluster_cidr}"
            ))
        })
    }
}

/// Writes the data directory of a control node that begins with what the backup holds, as a cluster of its own: its
/// CA, so that nodes and users go on trusting it, its objects and its images. The directory may be there if it is
/// empty. If the backup's state is damaged, nothing is left of it. `key_file` names the keys if they are kept apart, from the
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
        let restored = unpack(file, making, encryption)?;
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

fn unpack(backup: &mut dyn Read, data_dir: &Path, encryption: Encryption) -> Result<Restored, SnapshotError> {
    let (mut state, Contents { images, mut missing_images, volumes, damage, .. }) =
        verify::read(backup, Some(encryption.clone()), Some(&data_dir.join("registry")))?;
    if !damage.is_empty() {
        let archive = Registry::open(data_dir.join("registry")).and_then(|it| it.archive(&BTreeSet::new()));
        missing_images.extend(archive.map_err(SnapshotError::Read)?.broken.iter().map(ToString::to_string));
    }
    let skipped_volumes: Vec<_> = volumes.lacking.into_iter().map(|(name, _)| name).chain(volumes.deleted).collect();
    let resource = volume_kind().resource();
    for volume in state.objects.iter_mut().filter(|object| *object.key.resource == *resource) {
        if skipped_volumes.iter().any(|name| *name.volume == *volume.key.name) {
            assume_data(volume);
        }
    }
    let (ranges, access) = (Ranges::among(&state.objects), super::admitted::describe(&state.objects));
    let maps =
        state.objects.iter().filter(|it| &*it.key.resource == "configmaps" && &*it.key.namespace == "kube-system");
    let options = maps.filter_map(|it| {
        let name = it.key.name.strip_prefix(crate::membership::member::OPTIONS_PREFIX)?;
        Some((name.to_owned(), it.part("data")["config.yaml"].as_str()?.to_owned()))
    });
    let options = options.collect();
    let dhow_store::Restored { objects, snapshot, revision } =
        state.restore(&data_dir.join(STORE), FOUNDER, Some(encryption))?;
    let volumes = volumes.restorable.len();
    Ok(Restored {
        objects,
        snapshot,
        revision,
        images,
        missing_images,
        volumes,
        skipped_volumes,
        damage,
        access,
        options,
        ranges,
    })
}

/// Keeps nodes from creating an empty directory for a skipped volume, whose node may have failed before it reported its
/// first use. A replicated volume confirms no write before its record says that it has data.
fn assume_data(volume: &mut Arc<Object>) {
    if VolumeData::of(volume).is_some_and(|data| data.source.is_unused && !data.has_record) {
        let mut tree = volume.tree();
        VolumeData::mark_created(&mut tree, now());
        let marked = Object::restore(volume.key.clone(), volume.revision, tree.to_string().into());
        *volume = Arc::new(marked.expect("an annotation keeps an object well-formed"));
    }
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
