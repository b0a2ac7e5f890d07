//! Finds the best copy of each volume among several backups: the first without damaged files, or else the first.

use super::backup_place::{self, Object};
use super::restore_folder::Source;
use crate::output;
use dhow_server::{BackupSummary, Located, VolumeIndex, VolumeName};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio::task::block_in_place;

/// A volume's archive in a backup.
pub(super) struct Found {
    pub(super) name: VolumeName,
    pub(super) place: PathBuf,
    pub(super) located: Located,
}

/// A search in progress. Its maps are by PersistentVolume.
pub(super) struct Search {
    /// The volumes without a complete copy so far.
    wanted: BTreeMap<String, VolumeName>,
    complete: Vec<Found>,
    damaged: BTreeMap<String, Found>,
}

impl Search {
    pub(super) fn new(wanted: impl IntoIterator<Item = VolumeName>) -> Self {
        let wanted = wanted.into_iter().map(|name| (name.volume.clone(), name)).collect();
        Self { wanted, complete: Vec::new(), damaged: BTreeMap::new() }
    }

    /// Takes the copies of a backup that has been read.
    pub(super) fn add(&mut self, place: &Path, index: &VolumeIndex) {
        self.wanted.retain(|volume, name| {
            let Some(located) = index.find(name) else { return true };
            let found = Found { name: name.clone(), place: place.to_owned(), located: located.clone() };
            if located.damaged.is_some() {
                self.damaged.entry(volume.clone()).or_insert(found);
            } else {
                self.complete.push(found);
            }
            located.damaged.is_some()
        });
    }

    /// Reads the sources that may have a wanted volume, in their order.
    pub(super) async fn read(&mut self, sources: &[Source]) -> anyhow::Result<()> {
        for source in sources {
            if self.may_gain_from(source).await? {
                // Only damage leads to an older copy. A failure of the store must not.
                let (mut input, _) = backup_place::open(&source.place).await?;
                let index = block_in_place(|| VolumeIndex::read(&mut input, source.time))?;
                index.damage.iter().for_each(|it| output::note(format!("warning: `{}`: {it}", source.place.display())));
                self.add(&source.place, &index);
            }
        }
        Ok(())
    }

    async fn may_gain_from(&self, source: &Source) -> anyhow::Result<bool> {
        if self.wanted.is_empty() || source.volume.is_some() {
            return Ok(source.volume.as_ref().is_some_and(|volume| self.wanted.contains_key(volume)));
        }
        let Some(Object { bucket, key }) = Object::at(&source.place)? else { return Ok(true) };
        // A summary only saves a download.
        let Ok(Some(summary)) = BackupSummary::read(&bucket, &key).await else { return Ok(true) };
        let lacking = summary.lacking.iter().filter(|(name, _)| self.wanted.contains_key(&name.volume));
        Ok(summary.volumes > 0 && lacking.count() < self.wanted.len())
    }

    /// Returns the copies, and the volumes that have none. Warns of all damaged files.
    pub(super) fn finish(mut self) -> (Vec<Found>, Vec<VolumeName>) {
        for (volume, found) in self.damaged {
            let Found { name, place, located } = &found;
            let files = located.damaged.as_ref().map(ToString::to_string).unwrap_or_default();
            if self.wanted.remove(&volume).is_some() {
                output::note(format!("warning: {name}: no copy is complete, and the newest has {files}"));
                self.complete.push(found);
            } else {
                let place = place.display();
                output::note(format!(
                    "warning: {name}: passed over its copy of {}, which has {files}; to use that copy, run `dhow restore \
                     {place} --volumes --claim {}/{} --replace`",
                    located.time.to_rfc3339(),
                    name.namespace,
                    name.claim
                ));
            }
        }
        (self.complete, self.wanted.into_values().collect())
    }
}
