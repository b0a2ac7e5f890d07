//! The damaged databases that a node has seen in a volume, and the hold on changes while a copy is compared.
//!
//! The record is outside the volume, because it describes one node's disk. An entry counts only while its evidence
//! exists: the very file that was corrupt, or the log that was kept. Damage that no copy can repair is also listed in the
//! volume, so that it stays known wherever the data goes.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use dhow_files::{Access, Found};
use parking_lot::{MappedMutexGuard, MutexGuard};
use rustix::fs::{AtFlags, OFlags, StatxFlags, fstat, statx};

use crate::paths::path_of;
use crate::{Offset, Volume};

/// The version of the stored record, whose fields each end with a zero byte.
const FORMAT: &str = "1";
/// Maximum entries of a volume. Further damage is not recorded until one of them ends.
const ENTRIES_MAX: usize = 16;
/// The list in the volume. It has the format of the record, but no identities, and programs can change it.
const LIST: &str = ".dhow/damaged";
/// The part of the list that is read: enough for all entries with the longest paths.
const LIST_BYTES_MAX: u64 = 80 << 10;
/// The endings that a database's name gets for a damaged log.
const KEPT_LOGS: [&str; 2] = ["-wal.damaged", "-journal.damaged"];

/// The damaged part of a SQLite database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The database is corrupt.
    Database,
    /// Its log was damaged or orphaned, so commits are lost.
    Log,
}

/// The state of the comparison that follows damage to a replicated volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Grows with each new report. A link that began in an earlier round says nothing about that damage.
    pub round: u64,
    /// True while changes wait, so that a copy can reach the directory's position.
    pub holds_changes: bool,
}

#[derive(Debug, Default)]
pub(crate) struct DamageRecord {
    entries: Vec<Entry>,
    /// True if a copy may still have the data without the damage.
    is_uncompared: bool,
}

#[derive(Debug, PartialEq, Eq)]
struct Entry {
    /// The path of the database in the volume.
    path: PathBuf,
    /// The [`identity`] of a corrupt database. `None` for a damaged log.
    file: Option<String>,
}

impl Volume {
    /// Records damage to the database `name` in `dir`. If a copy is in sync, further changes wait until it has been
    /// compared. Blocks.
    pub fn report_damage(&self, dir: impl AsFd, name: &OsStr, damage: Damage) {
        let Some(entry) = self.entry(dir.as_fd(), name, damage) else { return };
        let mut record = self.damage_record();
        if record.entries.len() >= ENTRIES_MAX {
            record.entries.retain(|entry| entry.evidence(self.dir()).is_some());
        }
        if !record.entries.contains(&entry) && record.entries.len() < ENTRIES_MAX {
            tracing::warn!(dir = %self.dir().display(), path = ?entry.path, ?damage, "a database is damaged");
            record.entries.push(entry);
        } else if damage == Damage::Database {
            return;
        }
        record.is_uncompared = self.is_replicated();
        {
            let _paused = self.pause();
            let mut state = self.state.lock();
            if !state.comparison.holds_changes {
                state.comparison = Comparison { round: state.comparison.round + 1, holds_changes: state.has_copies };
            }
        }
        self.save(&record);
        self.update_list(&record);
    }

    /// Tells whether the database is on record as corrupt. Blocks.
    pub fn is_damaged(&self, dir: impl AsFd, name: &OsStr) -> bool {
        let record = self.damage_record();
        !record.entries.is_empty()
            && self.entry(dir.as_fd(), name, Damage::Database).is_some_and(|entry| record.entries.contains(&entry))
    }

    /// Takes a database off the record, because it has passed an integrity check. Blocks.
    pub fn report_intact(&self, dir: impl AsFd, name: &OsStr) {
        let (entry, mut record) = (self.entry(dir.as_fd(), name, Damage::Database), self.damage_record());
        if let Some(index) = record.entries.iter().position(|known| Some(known) == entry.as_ref()) {
            record.entries.remove(index);
            self.save(&record);
        }
    }

    /// Returns the paths of the corrupt databases and the kept logs in the volume, and updates its list. Blocks.
    pub fn damage(&self) -> Vec<(PathBuf, Damage)> {
        self.update_list(&self.damage_record());
        self.damaged_files()
    }

    pub(crate) fn damaged_files(&self) -> Vec<(PathBuf, Damage)> {
        self.damage_record().entries.iter().filter_map(|entry| entry.evidence(self.dir())).collect()
    }

    /// Sets whether another copy is in sync. Without one, changes do not wait for a comparison.
    pub fn set_has_copies(&self, has_copies: bool) {
        let (mut state, has_copies) = (self.state.lock(), has_copies && self.is_replicated());
        if std::mem::replace(&mut state.has_copies, has_copies) && !has_copies {
            state.comparison.holds_changes = false;
            self.writers.wake();
        }
    }

    /// Returns the state of the comparison. Never blocks.
    pub fn comparison(&self) -> Comparison {
        self.state.lock().comparison
    }

    /// Tells whether a catch-up could overwrite good data with known damage. Blocks.
    pub fn has_uncompared_damage(&self) -> bool {
        let is_uncompared = self.damage_record().is_uncompared;
        // A damaged log is kept only after the hold.
        is_uncompared && (self.comparison().holds_changes || !self.damaged_files().is_empty())
    }

    /// Declares that no copy needs protection from the damage up to `round`, and lets changes go on. Blocks.
    pub fn end_comparison(&self, round: u64) {
        let mut record = self.damage_record();
        if self.comparison().round == round && std::mem::take(&mut record.is_uncompared) {
            self.state.lock().comparison.holds_changes = false;
            self.writers.wake();
            self.save(&record);
            self.update_list(&record);
        }
    }

    /// Returns `None` for a database outside the volume, and so for any on the unmanaged one.
    fn entry(&self, dir: BorrowedFd<'_>, name: &OsStr, damage: Damage) -> Option<Entry> {
        let root = self.dir().canonicalize().ok()?;
        let path = path_of(dir).read_link().ok()?.strip_prefix(&root).ok()?.join(name);
        let file = if damage == Damage::Database { Some(identity(&root, &path)?) } else { None };
        Some(Entry { path, file })
    }

    fn damage_file(&self) -> Option<PathBuf> {
        Some(self.node.damage_dir.get()?.join(self.dir().file_name()?))
    }

    fn damage_record(&self) -> MappedMutexGuard<'_, DamageRecord> {
        let read = || DamageRecord::decode(&std::fs::read(self.damage_file()?).ok()?);
        MutexGuard::map(self.damage.lock(), |record| {
            record.get_or_insert_with(|| read().or_else(|| self.adopt_list()).unwrap_or_default())
        })
    }

    fn read_list(&self) -> Option<Vec<u8>> {
        self.damage_file()?;
        let found = Found::open(self.dir(), LIST.as_ref()).ok().filter(|found| found.is_file().unwrap_or(false))?;
        let mut bytes = Vec::new();
        File::open(found.path()).ok()?.take(LIST_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Some(bytes)
    }

    /// Starts the record of data that has come from another node.
    fn adopt_list(&self) -> Option<DamageRecord> {
        let listed = DamageRecord::decode(&self.read_list()?)?.entries.into_iter().take(ENTRIES_MAX);
        let adopt = |Entry { path, file }| {
            let file = if file.is_some() { Some(identity(self.dir(), &path)?) } else { None };
            Some(Entry { path, file })
        };
        let record = DamageRecord { entries: listed.filter_map(adopt).collect(), is_uncompared: false };
        self.save(&record);
        Some(record)
    }

    /// Does nothing while changes are held, so the list never reaches a good copy. A later call makes up for that.
    fn update_list(&self, record: &DamageRecord) {
        if self.damage_file().is_none() || !self.has_room() {
            return;
        }
        let present = record.entries.iter().filter(|entry| entry.evidence(self.dir()).is_some());
        let entries = present.map(|it| Entry { path: it.path.clone(), file: it.file.as_ref().map(|_| "-".to_owned()) });
        let list = DamageRecord { entries: entries.collect(), is_uncompared: false };
        let bytes = (!list.entries.is_empty()).then(|| list.encode());
        let write = || -> io::Result<()> {
            let root = File::open(self.dir())?;
            dhow_files::if_found(self.remove_file(&root, LIST))?;
            let Some(bytes) = &bytes else { return Ok(()) };
            self.create_dirs(&root, ".dhow")?;
            self.write(self.open(&root, LIST, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?, Offset::At(0), bytes)
        };
        if bytes != self.read_list()
            && let Err(error) = write()
        {
            tracing::debug!(dir = %self.dir().display(), %error, "listing a volume's damage in it failed");
        }
    }

    fn save(&self, record: &DamageRecord) {
        let Some(file) = self.damage_file() else { return };
        let write = || -> io::Result<()> {
            file.parent().map(std::fs::create_dir_all).transpose()?;
            dhow_files::write(&file, &record.encode(), Access::Private)?;
            file.ancestors().skip(2).take(1).try_for_each(dhow_files::sync_directory)
        };
        if let Err(error) = write() {
            tracing::warn!(path = %file.display(), %error, "storing the record of a volume's damage failed");
        }
    }
}

impl Entry {
    fn evidence(&self, root: &Path) -> Option<(PathBuf, Damage)> {
        if self.file.is_some() {
            return (identity(root, &self.path) == self.file).then(|| (self.path.clone(), Damage::Database));
        }
        let logs = KEPT_LOGS.map(|ending| PathBuf::from([self.path.as_os_str(), ending.as_ref()].join(OsStr::new(""))));
        logs.into_iter().find(|log| Found::open(root, log).is_ok()).map(|log| (log, Damage::Log))
    }
}

/// Identifies a file by its number and, because numbers are used again, by its creation time if it has one.
fn identity(root: &Path, path: &Path) -> Option<String> {
    let file = Found::open(root, path).ok()?;
    let created = statx(&file, "", AtFlags::EMPTY_PATH, StatxFlags::BTIME);
    let (seconds, nanoseconds) = created.map_or((0, 0), |stat| (stat.stx_btime.tv_sec, stat.stx_btime.tv_nsec));
    Some(format!("{} {seconds} {nanoseconds}", fstat(&file).ok()?.st_ino))
}

impl DamageRecord {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = format!("{FORMAT}\0{}\0", u8::from(self.is_uncompared)).into_bytes();
        for Entry { path, file } in &self.entries {
            for field in [path.as_os_str().as_bytes(), file.as_deref().unwrap_or_default().as_bytes()] {
                bytes.extend(field);
                bytes.push(0);
            }
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.split(|byte| *byte == 0);
        fields.next().filter(|format| *format == FORMAT.as_bytes())?;
        let mut record = Self { is_uncompared: fields.next()? == b"1", entries: Vec::new() };
        while let (Some(path), Some(file)) = (fields.next(), fields.next()) {
            let file = (!file.is_empty()).then(|| String::from_utf8_lossy(file).into_owned());
            record.entries.push(Entry { path: OsStr::from_bytes(path).into(), file });
        }
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::sync::Arc;

    use super::*;
    use crate::{Replicated, Volumes};

    /// Opens the volume as a newly started agent does.
    fn open(root: &Path) -> (Arc<Volume>, File) {
        let volumes = Volumes::default();
        volumes.keep_damage_in(root.join("damage"));
        (
            volumes.open_replicated(&root.join("v"), Replicated::default()).unwrap(),
            File::open(root.join("v/d")).unwrap(),
        )
    }

    fn files() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("v/d")).unwrap();
        for name in ["db", "db-wal.damaged", "new"] {
            fs::write(root.path().join("v/d").join(name), "").unwrap();
        }
        root
    }

    #[test]
    fn damage_survives_a_restart_and_a_move_and_ends_with_its_evidence() {
        for (damage, path, end) in [
            (Damage::Database, "d/db", "check"),
            (Damage::Database, "d/db", "replace"),
            (Damage::Database, "d/db", "remove"),
            (Damage::Log, "d/db-wal.damaged", "remove"),
        ] {
            let (root, name) = (files(), OsStr::new("db"));
            let (volume, dir) = open(root.path());
            for volume in [&volume, &volume, &Volume::unmanaged()] {
                volume.report_damage(&dir, name, damage);
            }
            let (volume, dir) = open(root.path());
            assert_eq!((volume.damage(), Volume::unmanaged().damage()), (vec![(path.into(), damage)], vec![]));
            assert!(volume.has_uncompared_damage() && volume.is_damaged(&dir, name) == (damage == Damage::Database));
            // Another node has only the data.
            fs::remove_dir_all(root.path().join("damage")).unwrap();
            let (volume, dir) = open(root.path());
            assert!(volume.damage() == [(path.into(), damage)] && !volume.has_uncompared_damage());
            match end {
                "check" => volume.report_intact(&dir, name),
                "replace" => fs::rename(volume.dir().join("d/new"), volume.dir().join(path)).unwrap(),
                _ => fs::remove_file(volume.dir().join(path)).unwrap(),
            }
            let (volume, _) = open(root.path());
            assert!(volume.damage().is_empty() && volume.read_list().is_none(), "{damage:?} {end}");
        }
    }

    #[test]
    fn changes_wait_for_one_comparison_or_the_loss_of_the_copy() {
        for is_compared in [true, false] {
            let root = files();
            let (volume, dir) = open(root.path());
            volume.set_has_copies(true);
            volume.report_damage(&dir, "db".as_ref(), Damage::Database);
            volume.end_comparison(0);
            assert!(!volume.has_room() && volume.damage().len() == 1 && volume.read_list().is_none());
            std::thread::scope(|scope| {
                scope.spawn(|| assert!(!volume.change(|_| Ok(volume.comparison().holds_changes)).unwrap()));
                if is_compared { volume.end_comparison(1) } else { volume.set_has_copies(false) }
            });
            volume.report_damage(&dir, "db".as_ref(), Damage::Database);
            assert!(volume.has_room() && open(root.path()).0.has_uncompared_damage() != is_compared);
        }
    }

    #[test]
    fn the_stored_format_stays_readable() {
        let stored = ["1", "1", "a.db", "7 8 9", "b.db", "", ""].join("\0").into_bytes();
        assert_eq!(DamageRecord::decode(&stored).unwrap().encode(), stored);
        assert!(DamageRecord::decode(&[b"2", &stored[1..]].concat()).is_none());
    }
}
