//! Creates a data directory from a backup (`dhow restore`).

pub(crate) mod awaited;
mod objects;

use crate::backup::file::{Backup, DamagedFiles, VolumeName};
use crate::backup::verify::{self, Contents};
use crate::clock::now;
use crate::error::ServerError;
use crate::membership::member::FOUNDER;
use crate::membership::ranges::Ranges;
use crate::pki::StoreKeys;
use awaited::VolumeCopy;
use dhow_api::meta;
use dhow_controllers::VolumeData;
use dhow_registry::Registry;
use dhow_state::Key;
use dhow_store::{Encryption, ImageError, SnapshotError, Verified};
use dhow_types::{Chain, Revision};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

const STORE: &str = "store";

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
    /// The volumes that were saved with damaged files.
    pub damaged_volumes: Vec<(VolumeName, DamagedFiles)>,
    /// The damaged parts that were left out.
    pub damage: Vec<String>,
    /// Lines that say who has access, which revocations may be undone, and what devices keep.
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
    Staged::read(&mut file, backup, data_dir, key_file)?.commit(Vec::new())
}

/// Returns the ID of a backup's cluster and its revision, without reading its images and volumes. Blocks.
pub fn identify(input: &mut dyn Read, key_file: Option<&Path>) -> Result<(String, Revision), ServerError> {
    // A restore creates a key file that does not exist.
    let keys = key_file.filter(|file| file.exists()).map(|file| StoreKeys::existing(Path::new(""), Some(file)));
    let keys = keys.transpose()?.flatten();
    let read = || match Backup::open(input).map_err(SnapshotError::Read)? {
        Backup::Snapshot(snapshot) => Verified::read(snapshot, keys),
        Backup::Parts(mut parts) => {
            Verified::read(parts.next().map_err(SnapshotError::Read)?.ok_or(ImageError::Short)?.1, keys)
        }
    };
    let state = read().map_err(ServerError::Verify)?;
    let key = Key::new("namespaces", "", "kube-system");
    let system = state.objects.iter().find(|object| object.key == key);
    Ok((system.map(|system| system.index.uid.chars().take(8).collect()).unwrap_or_default(), state.revision))
}

/// Describes the fault if it lies in the backup's bytes. Any other, such as a missing key, is no reason for an older backup.
pub fn damage_in(error: &ServerError) -> Option<String> {
    let (ServerError::Restore { source, .. } | ServerError::Verify(source)) = error else { return None };
    match source {
        SnapshotError::Read(error) if error.kind() == io::ErrorKind::InvalidData => Some(Chain(error).to_string()),
        SnapshotError::Image(error @ (ImageError::Foreign | ImageError::Short | ImageError::Damaged(_))) => {
            Some(error.to_string())
        }
        _ => None,
    }
}

/// A backup that has been read. Unless it is committed, it leaves nothing behind. All calls block.
pub struct Staged {
    backup: PathBuf,
    state: Verified,
    contents: Contents,
    encryption: Encryption,
    scaffold: Scaffold,
}

impl Staged {
    /// Verifies a backup and unpacks its images. The arguments are those of [`restore_from`].
    pub fn read(
        input: &mut dyn Read,
        backup: &Path,
        data_dir: &Path,
        key_file: Option<&Path>,
    ) -> Result<Self, ServerError> {
        let (scaffold, encryption) = Scaffold::create(data_dir, key_file)?;
        let read = verify::read(input, Some(encryption.clone()), Some(&scaffold.dir.join("registry")));
        let (state, contents) = read.map_err(|source| ServerError::Restore { backup: backup.to_owned(), source })?;
        Ok(Self { backup: backup.to_owned(), state, contents, encryption, scaffold })
    }

    /// The damaged parts, which a restore would leave out.
    pub fn damage(&self) -> &[String] {
        &self.contents.damage
    }

    /// Returns the cluster's volumes that may have had data, whether or not the backup has it.
    pub fn volumes_with_data(&self) -> Vec<VolumeName> {
        let listed = &self.contents.volumes;
        let saved = listed.restorable.iter().chain(listed.lacking.iter().map(|(name, _)| name));
        let saved: BTreeSet<&str> = saved.map(|name| &*name.volume).collect();
        let volumes = self.state.objects.iter().filter(|object| &*object.key.resource == "persistentvolumes");
        let names = volumes.filter_map(|volume| {
            let name = &*volume.key.name;
            let is_bound = volume.part("status.phase") == "Bound";
            let is_used = !VolumeData::of(volume)?.source.is_unused && is_bound;
            let reference = if is_bound { volume.part("spec.claimRef") } else { Default::default() };
            let [namespace, claim] = ["namespace", "name"].map(|field| meta::text(&reference, field).to_owned());
            (is_used || saved.contains(name)).then(|| VolumeName { volume: name.to_owned(), namespace, claim })
        });
        names.filter(|name| !listed.deleted.iter().any(|deleted| deleted.volume == name.volume)).collect()
    }

    /// Writes the data directory. Its control node restores the `copies` as their nodes return.
    pub fn commit(self, copies: Vec<VolumeCopy>) -> Result<Restored, ServerError> {
        let backup = self.backup.clone();
        self.write(copies).map_err(|source| ServerError::Restore { backup, source })
    }

    fn write(self, copies: Vec<VolumeCopy>) -> Result<Restored, SnapshotError> {
        let Self { mut state, contents, encryption, scaffold, .. } = self;
        let Contents { images, mut missing_images, volumes, damage, .. } = contents;
        if !damage.is_empty() {
            let archive = Registry::open(scaffold.dir.join("registry")).and_then(|it| it.archive(&BTreeSet::new()));
            missing_images.extend(archive.map_err(SnapshotError::Read)?.broken.iter().map(ToString::to_string));
        }
        let skipped: Vec<_> = volumes.lacking.into_iter().map(|(name, _)| name).chain(volumes.deleted).collect();
        objects::correct(&mut state.objects, &skipped, &copies, now());
        awaited::save(&scaffold.dir, copies, &state.objects).map_err(|error| {
            let why = format!("copying the volumes to `{}`: {error}", scaffold.dir.display());
            SnapshotError::Read(io::Error::other(why))
        })?;
        let ranges = Ranges::among(&state.objects);
        let mut access = super::admitted::describe(&state.objects);
        access.extend(objects::describe_devices(&state.objects));
        let maps =
            state.objects.iter().filter(|it| &*it.key.resource == "configmaps" && &*it.key.namespace == "kube-system");
        let options = maps.filter_map(|it| {
            let name = it.key.name.strip_prefix(crate::membership::member::OPTIONS_PREFIX)?;
            Some((name.to_owned(), it.part("data")["config.yaml"].as_str()?.to_owned()))
        });
        let options = options.collect();
        let dhow_store::Restored { objects, snapshot, revision } =
            state.restore(&scaffold.dir.join(STORE), FOUNDER, Some(encryption))?;
        scaffold.put_in_place().map_err(SnapshotError::Read)?;
        Ok(Restored {
            objects,
            snapshot,
            revision,
            images,
            missing_images,
            volumes: volumes.restorable.len(),
            skipped_volumes: skipped,
            damaged_volumes: volumes.damaged,
            damage,
            access,
            options,
            ranges,
        })
    }
}

/// A data directory beside its place: a half of it would start, and lack images. Dropping it removes all that was made.
struct Scaffold {
    dir: PathBuf,
    data_dir: PathBuf,
    /// The directories up to the first that existed.
    missing: Vec<PathBuf>,
    /// `None` once the directory is in place.
    keys: Option<StoreKeys>,
}

impl Scaffold {
    fn create(data_dir: &Path, key_file: Option<&Path>) -> Result<(Self, Encryption), ServerError> {
        let occupied = fs::read_dir(data_dir).is_ok_and(|mut entries| entries.next().is_some());
        if occupied {
            let why = "is not empty: specify a new directory, or move its contents away".to_owned();
            return Err(ServerError::Place { dir: data_dir.to_owned(), why });
        }
        let missing = data_dir.ancestors().take_while(|dir| !dir.exists()).map(Path::to_owned).collect();
        let dir = unfinished(data_dir);
        if dir.exists() {
            fs::remove_dir_all(&dir).map_err(|source| ServerError::Io { path: dir.clone(), source })?;
        }
        let keys = StoreKeys::open(&dir, key_file)?;
        let encryption = keys.encryption.clone();
        Ok((Self { dir, data_dir: data_dir.to_owned(), missing, keys: Some(keys) }, encryption))
    }

    fn put_in_place(mut self) -> io::Result<()> {
        let parent = self.data_dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        sync_all(&self.dir)?;
        fs::rename(&self.dir, &self.data_dir)?;
        self.keys = None;
        File::open(parent)?.sync_all()
    }
}

impl Drop for Scaffold {
    fn drop(&mut self) {
        let Some(keys) = self.keys.take() else { return };
        if keys.is_new {
            keys.discard();
        }
        // A directory that holds something else is not removed.
        let _ = fs::remove_dir_all(&self.dir);
        self.missing.iter().take_while(|dir| !dir.exists() || fs::remove_dir(dir).is_ok()).for_each(drop);
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_backup_is_refused_and_nothing_is_changed() {
        let dir = tempfile::tempdir().unwrap();
        let backup = dir.path().join("backup");
        let data = dir.path().join("a/b");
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
