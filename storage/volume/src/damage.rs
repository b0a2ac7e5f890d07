//! The damaged files that a node has seen in a volume, and the hold on changes while they are repaired or compared.
//!
//! The record is outside the volume, because it describes one node's disk. An entry counts only while its evidence
//! exists: the very file that was damaged, or the log that was kept. Damage that no copy can repair is also listed in the
//! volume, so that it stays known wherever the data goes.

mod record;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};

use dhow_files::{Access, Found};
use parking_lot::{MappedMutexGuard, MutexGuard};
use rustix::fs::OFlags;

use crate::health::is_disk_fault;
use crate::paths::path_of;
use crate::registry::DAMAGE;
use crate::scrub::{BAD_PAGES_MAX, BadPage};
use crate::{Offset, Volume};
pub(crate) use record::DamageRecord;
use record::{Entry, Fault, identity};

/// Maximum entries of a volume. Further damage is not recorded until one of them ends.
const ENTRIES_MAX: usize = 16;
/// The list in the volume. It has the format of the record, but no identities, and programs can change it.
const LIST: &str = ".dhow/damaged";
/// The path under which unreadable directories and inodes are recorded.
const ROOT: &str = ".";
/// The part of the list that is read: enough for all entries with the longest paths.
const LIST_BYTES_MAX: u64 = 80 << 10;
/// The endings that a database's name gets for a damaged log.
const KEPT_LOGS: [&str; 2] = ["-wal.damaged", "-journal.damaged"];

/// A kind of damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// SQLite has found a database corrupt.
    Database,
    /// The log of a database was damaged or orphaned, so commits are lost.
    Log,
    /// A part of a file cannot be read, or does not match its checksum.
    File,
}

/// The state of the comparison that follows damage to a replicated volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Grows with each new report. A link that began in an earlier round says nothing about that damage.
    pub round: u64,
    /// True while changes wait, so that a copy can reach the directory's position.
    pub holds_changes: bool,
}

impl Volume {
    /// Records damage to the file `name` in `dir`. If a copy is in sync, further changes wait until it has been used for a
    /// repair, or compared. Blocks.
    pub fn report_damage(&self, dir: impl AsFd, name: &OsStr, damage: Damage) {
        let Some(entry) = self.entry(dir.as_fd(), name, damage) else { return };
        let record = self.damage_record();
        if damage == Damage::Log || !record.entries.iter().any(|known| known.is_like(&entry)) {
            self.add(record, entry);
        }
    }

    /// Records a failed read of one of the volume's files, if the disk is its cause. Blocks.
    pub fn report_read_error(&self, file: impl AsFd, error: &io::Error) {
        // A fenced volume fails its reads with the same error.
        if is_disk_fault(error) && self.check().is_ok() {
            self.record_bad_pages(file, Vec::new());
        }
    }

    /// Records the bad pages of a file, or without any that a read has failed. Only news starts a comparison.
    pub(crate) fn record_bad_pages(&self, file: impl AsFd, pages: Vec<BadPage>) {
        let Some(entry) = self.entry_of(file.as_fd(), Fault::Pages(pages.clone())) else { return };
        let mut record = self.damage_record();
        let known = record.entries.iter_mut().find(|known| known.is_like(&entry));
        match known.map(|known| &mut known.fault) {
            Some(Fault::Pages(known)) if pages.is_empty() || *known == pages => {}
            Some(Fault::Pages(known)) if covers(known, &pages) => {
                *known = pages;
                self.save(&record);
            }
            _ => self.add(record, entry),
        }
    }

    /// Tells whether all these pages are on record.
    #[cfg(feature = "copy")]
    pub(crate) fn knows_bad_pages(&self, file: &File, pages: &[BadPage]) -> bool {
        let Some(entry) = self.entry_of(file.as_fd(), Fault::Pages(Vec::new())) else { return false };
        let record = self.damage_record();
        record
            .entries
            .iter()
            .any(|it| it.is_like(&entry) && matches!(&it.fault, Fault::Pages(known) if covers(known, pages)))
    }

    /// Takes a file's bad pages off the record, because all its pages have passed.
    pub(crate) fn record_intact(&self, file: &File) {
        if self.damage_record().entries.iter().any(|entry| matches!(entry.fault, Fault::Pages(_)))
            && let Some(entry) = self.entry_of(file.as_fd(), Fault::Pages(Vec::new()))
        {
            // A page also passes if it has lost its checksum.
            let is_left =
                |fault: &Fault| matches!(fault, Fault::Pages(pages) if pages.iter().any(|it| it.is_unchanged_in(file)));
            self.remove_entries(|known| known.is_like(&entry) && !is_left(&known.fault));
        }
    }

    /// Takes a database off the record, because its bad pages have been replaced.
    pub(crate) fn record_repaired(&self, path: &Path) {
        self.remove_entries(|known| known.path == path && known.fault == Fault::Database);
    }

    /// Returns the files that a repair could help, each with whether SQLite has found its damage.
    pub(crate) fn suspects(&self) -> BTreeMap<PathBuf, bool> {
        let mut suspects = BTreeMap::new();
        for entry in &self.damage_record().entries {
            if matches!(entry.fault, Fault::Database | Fault::Pages(_)) && self.evidence(entry).is_some() {
                *suspects.entry(entry.path.clone()).or_default() |= entry.fault == Fault::Database;
            }
        }
        suspects
    }

    /// Tells whether a read of a file has failed or a damaged file has moved, and no scrub has followed.
    pub(crate) fn has_unverified_damage(&self) -> bool {
        let is_unverified = |entry: &Entry| match &entry.fault {
            Fault::Pages(pages) => {
                (pages.is_empty() && entry.path != Path::new(ROOT)) || self.evidence(entry).is_none()
            }
            _ => false,
        };
        self.damage_record().entries.iter().any(is_unverified)
    }

    /// Takes the bad pages off the record that are no longer at their paths. A scrub finds those that have moved.
    pub(crate) fn forget_moved_damage(&self) {
        self.remove_entries(|entry| matches!(entry.fault, Fault::Pages(_)) && self.evidence(entry).is_none());
    }

    /// Lets changes go on if nothing is left that a copy could repair. Blocks.
    pub fn end_repair(&self) {
        let record = self.damage_record();
        // A damaged log is kept only after the hold, so it has no evidence yet.
        let is_open =
            |it: &Entry| it.fault == Fault::Log || (it.fault != Fault::Inherited && self.evidence(it).is_some());
        if !record.entries.iter().any(is_open) {
            self.release_changes(record);
        }
    }

    fn add(&self, mut record: MappedMutexGuard<'_, DamageRecord>, entry: Entry) {
        let is_log = entry.fault == Fault::Log;
        record.entries.retain(|known| !known.is_like(&entry));
        if record.entries.len() >= ENTRIES_MAX {
            record.entries.retain(|entry| self.evidence(entry).is_some());
        }
        if record.entries.len() < ENTRIES_MAX {
            let damage = entry.fault.damage();
            tracing::warn!(dir = %self.dir().display(), path = ?entry.path, ?damage, "a file of a volume is damaged");
            record.entries.push(entry);
        } else if !is_log {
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

    fn remove_entries(&self, has_ended: impl Fn(&Entry) -> bool) {
        let mut record = self.damage_record();
        if record.entries.iter().any(&has_ended) {
            record.entries.retain(|entry| !has_ended(entry));
            self.save(&record);
            self.update_list(&record);
        }
    }

    /// Tells whether the database is on record as corrupt. Blocks.
    pub fn is_damaged(&self, dir: impl AsFd, name: &OsStr) -> bool {
        let record = self.damage_record();
        !record.entries.is_empty()
            && self.entry(dir.as_fd(), name, Damage::Database).is_some_and(|entry| record.entries.contains(&entry))
    }

    /// Takes a database off the record, because it has passed an integrity check. Blocks.
    pub fn report_intact(&self, dir: impl AsFd, name: &OsStr) {
        let entry = self.entry(dir.as_fd(), name, Damage::Database);
        self.remove_entries(|known| Some(known) == entry.as_ref());
    }

    /// Returns the paths of the damaged files and the kept logs in the volume, and updates its list. Blocks.
    pub fn damage(&self) -> Vec<(PathBuf, Damage)> {
        self.update_list(&self.damage_record());
        self.damaged_files()
    }

    pub(crate) fn damaged_files(&self) -> Vec<(PathBuf, Damage)> {
        let mut files: Vec<(PathBuf, Damage)> = Vec::new();
        for (path, damage) in self.damage_record().entries.iter().filter_map(|entry| self.evidence(entry)) {
            match files.iter_mut().find(|(known, _)| *known == path) {
                Some((_, known)) if damage == Damage::Database => *known = damage,
                Some(_) => {}
                None => files.push((path, damage)),
            }
        }
        files
    }

    /// Sets whether another copy is in sync. Without one, changes do not wait for a comparison.
    pub fn set_has_copies(&self, has_copies: bool) {
        let mut state = self.state.lock();
        let has_copies = has_copies && self.is_replicated();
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
        let record = self.damage_record();
        if self.comparison().round == round {
            self.release_changes(record);
        }
    }

    fn release_changes(&self, mut record: MappedMutexGuard<'_, DamageRecord>) {
        if std::mem::take(&mut record.is_uncompared) {
            self.state.lock().comparison.holds_changes = false;
            self.writers.wake();
            self.save(&record);
            self.update_list(&record);
        }
    }

    /// Returns the path of an open file or directory in the volume. `None` if it is outside, and so on the unmanaged one.
    pub(crate) fn path_in(&self, file: BorrowedFd<'_>) -> Option<PathBuf> {
        let root = self.dir().canonicalize().ok()?;
        Some(path_of(file).read_link().ok()?.strip_prefix(&root).ok()?.to_owned())
    }

    fn entry(&self, dir: BorrowedFd<'_>, name: &OsStr, damage: Damage) -> Option<Entry> {
        let fault = match damage {
            Damage::Database => Fault::Database,
            Damage::Log => Fault::Log,
            Damage::File => Fault::Pages(Vec::new()),
        };
        Entry::new(self.dir(), self.path_in(dir)?.join(name), fault)
    }

    fn entry_of(&self, file: BorrowedFd<'_>, fault: Fault) -> Option<Entry> {
        let path = self.path_in(file)?;
        Entry::new(self.dir(), if path == Path::new("") { ROOT.into() } else { path }, fault)
    }

    fn evidence(&self, Entry { path, file, fault }: &Entry) -> Option<(PathBuf, Damage)> {
        if *fault == Fault::Log {
            let logs = KEPT_LOGS.map(|ending| PathBuf::from([path.as_os_str(), ending.as_ref()].join(OsStr::new(""))));
            return logs.into_iter().find(|log| Found::open(self.dir(), log).is_ok()).map(|log| (log, Damage::Log));
        }
        let found = Found::open(self.dir(), path).ok().filter(|found| identity(found).as_ref() == Some(file))?;
        // Each page is looked at, so that all get their checksums back.
        let is_rewritten = match fault {
            Fault::Pages(pages) if !pages.is_empty() => {
                pages.iter().filter(|page| !self.is_rewritten(&found, **page)).count() == 0
            }
            _ => false,
        };
        (!is_rewritten).then(|| (path.clone(), fault.damage()))
    }

    fn damage_file(&self) -> Option<PathBuf> {
        self.node.path_for(DAMAGE, self.dir())
    }

    fn damage_record(&self) -> MappedMutexGuard<'_, DamageRecord> {
        let read = || {
            let file = self.damage_file()?;
            let unsaved = self.node.unsaved_damage.lock().get(&file).cloned();
            DamageRecord::decode(&unsaved.or_else(|| std::fs::read(file).ok())?)
        };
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
        let adopt = |entry: Entry| Entry::new(self.dir(), entry.path.clone(), entry.for_list().fault);
        let record = DamageRecord { entries: listed.filter_map(adopt).collect(), is_uncompared: false };
        self.save(&record);
        Some(record)
    }

    /// Does nothing while changes are held, so the list never reaches a good copy. A later call makes up for that.
    fn update_list(&self, record: &DamageRecord) {
        if self.damage_file().is_none() || !self.has_room() {
            return;
        }
        // Elsewhere, the names that cannot be read here do not exist.
        let travels = |entry: &&Entry| entry.path != Path::new(ROOT) && self.evidence(entry).is_some();
        let entries = record.entries.iter().filter(travels).map(Entry::for_list);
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
            file.ancestors().skip(2).take(2).try_for_each(dhow_files::sync_directory)
        };
        match write() {
            Ok(()) => _ = self.node.unsaved_damage.lock().remove(&file),
            Err(error) => {
                tracing::warn!(path = %file.display(), %error, "storing the record of a volume's damage failed");
                self.node.unsaved_damage.lock().insert(file, record.encode());
            }
        }
    }
}

/// Tells whether bad pages are no news. The checksum of one changes when a program writes to a part of it.
fn covers(known: &[BadPage], pages: &[BadPage]) -> bool {
    known.len() >= BAD_PAGES_MAX || pages.iter().all(|page| known.iter().any(|known| known.number == page.number))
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
        volumes.keep_records_in(root.to_owned(), 0);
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
            let root = files();
            let name = OsStr::new("db");
            let (volume, dir) = open(root.path());
            for volume in [&volume, &volume, &Volume::unmanaged()] {
                volume.report_damage(&dir, name, damage);
            }
            let (volume, dir) = open(root.path());
            assert_eq!((volume.damage(), Volume::unmanaged().damage()), (vec![(path.into(), damage)], vec![]));
            assert!(volume.has_uncompared_damage() && volume.is_damaged(&dir, name) == (damage == Damage::Database));
            // Another node has only the data.
            fs::remove_dir_all(root.path().join(".replication/damage")).unwrap();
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
        let stored =
            ["1", "1", "a.db", "7 8 9", "b.db", "", "c", "inherited:1 2 3", "d", "pages:1 2 3:4/5/6,7/8/9", ""]
                .join("\0")
                .into_bytes();
        assert_eq!(DamageRecord::decode(&stored).unwrap().encode(), stored);
        assert!(DamageRecord::decode(&[b"2", &stored[1..]].concat()).is_none());
    }
}
