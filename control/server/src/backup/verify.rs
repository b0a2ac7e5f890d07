//! Reads and checks a whole backup. Restores and verifications share this code, so a verified backup restores whole.

use crate::backup::file::{Backup, DamagedFiles, REGISTRY, STATE, Skip, VolumeName, VolumePart, VolumeReader};
use crate::backup::omitted;
use crate::error::ServerError;
use crate::images::{self, IMAGES};
use crate::pki::StoreKeys;
use dhow_store::{Encryption, SnapshotError, Verified};
use dhow_types::{Revision, Time};
use dhow_volume::CopyError;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;

/// The contents that a backup can restore.
#[derive(Debug)]
pub struct Contents {
    pub objects: usize,
    pub revision: Revision,
    /// The number of tags in the cluster's registry.
    pub images: usize,
    /// The images, as `NAME:TAG`, that the cluster had and the backup does not.
    pub missing_images: Vec<String>,
    pub volumes: VolumeList,
    /// For a backup without volumes, warnings that name its claims.
    pub omissions: Vec<String>,
    /// The parts that a restore has left out, each with its damage.
    pub(super) damage: Vec<String>,
}

/// The volumes of a backup.
#[derive(Debug, Default)]
pub struct VolumeList {
    pub restorable: Vec<VolumeName>,
    /// Those of them whose data was kept from an earlier backup, each with the time of that and the reason.
    pub kept: Vec<(VolumeName, Time, String)>,
    /// Those of them that were saved with damaged files.
    pub damaged: Vec<(VolumeName, DamagedFiles)>,
    /// Those without usable data, each with the reason.
    pub lacking: Vec<(VolumeName, String)>,
    /// Those without data because their users had deleted them.
    pub deleted: Vec<VolumeName>,
}

/// Makes the checks of a restore, and writes nothing. `key_file` names the keys if they are kept apart. Blocks.
pub fn verify(input: &mut dyn Read, key_file: Option<&Path>) -> Result<Contents, ServerError> {
    let encryption = key_file.map(|file| StoreKeys::existing(Path::new(""), Some(file))).transpose()?;
    verify_with(input, encryption.flatten())
}

pub(super) fn verify_with(input: &mut dyn Read, encryption: Option<Encryption>) -> Result<Contents, ServerError> {
    read(input, encryption, None).map(|(_, contents)| contents).map_err(ServerError::Verify)
}

/// Checks a backup and returns its state. If `registry` names a directory, it unpacks the images there, and
/// damage after the state costs only the parts that it has hit.
pub(super) fn read(
    input: &mut dyn Read,
    encryption: Option<Encryption>,
    registry: Option<&Path>,
) -> Result<(Verified, Contents), SnapshotError> {
    let mut state = None;
    let mut tags = BTreeSet::new();
    let mut volumes = VolumeList::default();
    let mut damage = Vec::new();
    let mut salvage = |has_state: bool, what: &str, error: io::Error| {
        if !has_state || registry.is_none() || error.kind() != io::ErrorKind::InvalidData {
            return Err(SnapshotError::Read(error));
        }
        damage.push(format!("{what}: {error}"));
        Ok(())
    };
    match Backup::open(input).map_err(SnapshotError::Read)? {
        Backup::Snapshot(snapshot) => state = Some(Verified::read(snapshot, encryption)?),
        Backup::Parts(mut parts) => {
            let mut last = STATE.to_owned();
            loop {
                let (name, part) = match parts.next() {
                    Ok(Some(next)) => next,
                    Ok(None) => break,
                    Err(error) => {
                        salvage(state.is_some(), &parts.lost(&last), error)?;
                        if parts.can_go_on() { continue } else { break }
                    }
                };
                last.clone_from(&name);
                if name == STATE && state.is_none() {
                    state = Some(Verified::read(part, encryption.clone())?);
                    continue;
                }
                let file = name.strip_prefix(REGISTRY);
                let checked = match (file, registry) {
                    (Some(file), Some(registry)) => dhow_registry::unpack(registry, file, part),
                    (Some(file), None) => dhow_registry::verify(file, part),
                    (None, _) => VolumePart::of(&name, part).and_then(|(name, part)| volumes.add(name, part)),
                };
                match checked {
                    Ok(()) => tags.extend(file.filter(|file| file.contains("/_tags/")).map(str::to_owned)),
                    Err(error) => salvage(state.is_some(), &format!("`{name}`"), error)?,
                }
            }
        }
    }
    let stateless = "the backup has no state; only `dhow restore --volumes` takes the late copy of a volume";
    let state = state.ok_or_else(|| SnapshotError::Read(io::Error::other(stateless)))?;
    let records: Vec<_> = state.objects.iter().filter(|it| &*it.key.resource == IMAGES).map(|it| it.tree()).collect();
    let missing_images = images::missing_in(|file| tags.contains(file), &records);
    let objects = state.objects.len();
    let revision = state.revision;
    let has_volumes = volumes.restorable.len() + volumes.lacking.len() + volumes.deleted.len() > 0;
    let omissions = if has_volumes { Vec::new() } else { omitted::among(state.objects.iter()) };
    Ok((state, Contents { objects, revision, images: tags.len(), missing_images, volumes, omissions, damage }))
}

impl VolumeList {
    /// Checks the volumes of a backup, which needs no key. Stops after `faults_max` skipped or damaged ones. Blocks.
    pub fn read(input: &mut dyn Read, faults_max: usize) -> io::Result<Self> {
        let mut list = Self::default();
        let mut faults = 0;
        let Some(mut reader) = VolumeReader::open(input)? else { return Ok(list) };
        while faults < faults_max {
            let Some((name, part)) = reader.next_volume()? else { break };
            faults += usize::from(matches!(part, VolumePart::Skipped(_) | VolumePart::Damaged(_)));
            list.add(name, part)?;
        }
        Ok(list)
    }

    /// Returns true if every volume has its current data, without damaged files.
    pub fn is_complete(&self) -> bool {
        self.lacking.is_empty() && self.kept.is_empty() && self.damaged.is_empty()
    }

    /// Returns true if the current data of a volume was left out only to protect its earlier backup.
    pub fn has_withheld(&self) -> bool {
        let mut reasons = self.lacking.iter().map(|(_, why)| why).chain(self.kept.iter().map(|(_, _, why)| why));
        reasons.any(|why| matches!(Skip::from_entry(why), Skip::CommitsWithheld | Skip::DamageWithheld))
    }

    pub(super) fn add(&mut self, name: VolumeName, part: VolumePart<impl Read>) -> io::Result<()> {
        // The entry of a volume that failed midway replaces its archive.
        if !matches!(part, VolumePart::Damaged(_)) {
            self.restorable.pop_if(|last| *last == name);
            self.lacking.pop_if(|(last, _)| *last == name);
        }
        match part {
            VolumePart::Damaged(files) if self.restorable.last() == Some(&name) => self.damaged.push((name, files)),
            // Its archive is unusable, and has been reported.
            VolumePart::Damaged(_) => {}
            VolumePart::Skipped(why) => self.lacking.push((name, why)),
            VolumePart::Kept(time, why) => self.kept.push((name, time, why)),
            VolumePart::Deleted => self.deleted.push(name),
            VolumePart::Archive(mut archive) => match dhow_volume::verify_archive(&mut archive) {
                Err(CopyError::Io(error)) => return Err(error),
                // If the backup itself is damaged, the checksum at the end of the part fails.
                Err(error) => self.lacking.push((name, error.to_string())),
                Ok(()) if archive.read(&mut [0])? == 0 => self.restorable.push(name),
                Ok(()) => self.lacking.push((name, "data follows the archive".to_owned())),
            },
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::file::{self, Pieces, Volumes};
    use bytes::Bytes;
    use dhow_store::{Alone, Config, Replica};
    use std::sync::Arc;

    #[tokio::test]
    async fn a_bad_volume_costs_only_itself() {
        let [store, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let config = Config::new(store.path().join("store"));
        let replica = tokio::task::spawn_blocking(|| Replica::open(config, Arc::new(Alone))).await.unwrap().unwrap();
        std::fs::write(files.path().join("file"), [1; 1000]).unwrap();
        let mut archive = Vec::new();
        dhow_volume::write_archive(files.path(), &mut archive, dhow_volume::Limits::new(u64::MAX)).unwrap();
        let half = || Ok(Bytes::copy_from_slice(&archive[..500]));
        let whole = || Ok(Bytes::from(archive.clone()));
        let failed = |why: &str| Err(Skip::Failed(why.to_owned()));
        let name = |volume: &str| VolumeName { volume: volume.into(), namespace: String::new(), claim: String::new() };
        for (pieces, want) in [
            (vec![failed("down")], Some("down")),
            (vec![half(), failed("down")], Some("down")),
            (vec![whole(), failed("down")], Some("down")),
            (vec![half()], Some("the volume's archive is damaged")),
            (vec![whole(), half()], Some("data follows the archive")),
            (vec![Err(Skip::Deleted)], None),
            (vec![half(), Err(Skip::Deleted)], None),
        ] {
            let archives = [("a", vec![whole()]), ("bad", pieces), ("z", vec![whole()])];
            let archives = archives.map(|(volume, pieces)| (name(volume), Box::new(pieces.into_iter()) as Pieces));
            let mut backup = Vec::new();
            let volumes = Volumes { archives: archives.into(), may_skip: want.is_some() };
            file::write(&mut backup, replica.snapshot().await, None, volumes).unwrap();
            let found = verify(&mut &backup[..], None).unwrap().volumes;
            assert_eq!(found.restorable, [name("a"), name("z")]);
            assert_eq!(found.lacking, Vec::from_iter(want.map(|why| (name("bad"), why.to_owned()))));
            assert_eq!(found.deleted.is_empty(), want.is_some());
            // Zeros never pass for the end of the backup, not even for a reader that skips damaged parts.
            for at in backup.len() - 2 * archive.len()..backup.len() - 64 {
                let mut zeroed = backup.clone();
                zeroed[at..at + 32].fill(0);
                let mut reader = VolumeReader::open(&zeroed[..]).unwrap().unwrap();
                let mut last = None;
                let has_ended = loop {
                    match reader.next_volume().map(|next| next.map(|(name, _)| name)) {
                        Ok(None) => break true,
                        Ok(name) => last = name,
                        Err(_) if reader.can_go_on() => {}
                        Err(_) => break false,
                    }
                };
                assert!(!has_ended || last == Some(name("z")), "zeros at {at}");
            }
            // The header and the names have no checksum but that of the names.
            let names = backup
                .windows(10)
                .enumerate()
                .filter(|(_, name)| name.starts_with(b"volumes/") || name.starts_with(b"skipped/"));
            for at in names.flat_map(|(at, _)| at..at + 11).chain(8..16) {
                let mut flipped = backup.clone();
                flipped[at] ^= 1;
                assert!(verify(&mut &flipped[..], None).is_err(), "a flipped bit at {at}");
                if at >= 12 {
                    let (_, salvaged) = read(&mut &flipped[..], None, Some(files.path())).unwrap();
                    assert!(!salvaged.damage.is_empty() && !salvaged.volumes.restorable.is_empty(), "at {at}");
                }
            }
            *backup.iter_mut().nth_back(500).unwrap() ^= 1;
            verify(&mut &backup[..], None).unwrap_err();
        }
        replica.close().await;
    }
}
