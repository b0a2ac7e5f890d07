//! The open volumes of a node, by directory.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use dhow_files::Entries;
use parking_lot::Mutex;
use rustix::fs::FileType;

use crate::checksums::Checksums;
use crate::damage::Damage;
use crate::health::is_disk_fault;
use crate::scrub::Pace;
use crate::shape::Names;
use crate::sqlite_locks::remove_if_lock;
use crate::volume::{Replicated, Volume};

pub(crate) const DAMAGE: &str = "damage";
const CHECKSUMS: &str = "checksums";

/// The volumes that are in use on a node. A volume stays here while a Pod or a subscription holds it.
#[derive(Clone, Debug, Default)]
pub struct Volumes {
    open: Arc<Mutex<HashMap<PathBuf, Weak<Volume>>>>,
    node: Arc<NodeSettings>,
}

/// The settings and records that all volumes of a node share.
#[derive(Debug, Default)]
pub(crate) struct NodeSettings {
    pub(crate) keeps_old_formats: AtomicBool,
    records: OnceLock<Records>,
    checksums: Mutex<BTreeMap<PathBuf, Arc<Checksums>>>,
    /// The records of damage for which the disk has had no room, by their files.
    pub(crate) unsaved_damage: Mutex<BTreeMap<PathBuf, Vec<u8>>>,
    /// It outlives a volume, because a program may exit at its first failed write.
    pub(crate) out_of_space: Mutex<BTreeSet<PathBuf>>,
}

#[derive(Debug)]
struct Records {
    volumes: PathBuf,
    generation: u64,
}

impl NodeSettings {
    /// Returns the place of one kind of record about the volume in `dir`.
    pub(crate) fn path_for(&self, kind: &str, dir: &Path) -> Option<PathBuf> {
        Some(record_path(&self.records.get()?.volumes, kind, dir.file_name()?))
    }

    /// Returns `None` for other directories, such as those of a file server, which other nodes change too.
    pub(crate) fn checksums_of(&self, dir: &Path) -> Option<Arc<Checksums>> {
        let generation = self.records.get().filter(|records| dir.parent() == Some(&records.volumes))?.generation;
        let file = self.path_for(CHECKSUMS, dir)?;
        let new = || Arc::new(Checksums::new(dir.to_owned(), file, generation));
        Some(self.checksums.lock().entry(dir.to_owned()).or_insert_with(new).clone())
    }
}

/// Removes the checksums and the record of damage of a directory that is removed or replaced. Blocks.
pub fn remove_records(dir: &Path) -> io::Result<()> {
    let Some((volumes, name)) = dir.parent().zip(dir.file_name()) else { return Ok(()) };
    let remove = |kind| dhow_files::if_found(std::fs::remove_file(record_path(volumes, kind, name))).map(drop);
    [DAMAGE, CHECKSUMS].into_iter().try_for_each(remove)
}

/// `.replication` is the only directory that earlier releases do not report as an orphaned volume.
fn record_path(volumes: &Path, kind: &str, name: &OsStr) -> PathBuf {
    volumes.join(".replication").join(kind).join(name)
}

impl Volumes {
    /// Returns the volume in `dir`, which is a local one unless it is open already. Does not touch the disk.
    pub fn open(&self, dir: &Path) -> Arc<Volume> {
        let mut all = self.open.lock();
        // A closed replicated volume stays, so that a container that restarts cannot write to it unconfirmed.
        let usable = |volume: &Arc<Volume>| volume.is_replicated() || !volume.is_closed();
        all.get(dir).and_then(Weak::upgrade).filter(usable).unwrap_or_else(|| self.insert(&mut all, dir, None))
    }

    /// Opens `dir` as the primary of a replicated volume, and closes the volume that was open there. Blocks.
    pub fn open_replicated(&self, dir: &Path, options: Replicated) -> io::Result<Arc<Volume>> {
        let (old, new) = {
            let mut all = self.open.lock();
            let old = all.get(dir).and_then(Weak::upgrade);
            let new = self.insert(&mut all, dir, Some(options));
            new.fence();
            (old, new)
        };
        if let Some(old) = old {
            old.close();
        }
        let names = take_over(dir)?;
        new.state.lock().names = names;
        new.unfence();
        Ok(new)
    }

    /// Returns the volume that was opened with this path.
    pub fn find(&self, dir: &Path) -> Option<Arc<Volume>> {
        self.open.lock().get(dir).and_then(Weak::upgrade)
    }

    /// Tells whether the agent may write formats that earlier releases cannot read, because its update is final.
    pub fn allows_new_formats(&self) -> bool {
        !self.node.keeps_old_formats.load(Ordering::Relaxed)
    }

    /// Sets [`allows_new_formats`](Self::allows_new_formats), which is true at first.
    pub fn set_allows_new_formats(&self, allows: bool) {
        self.node.keeps_old_formats.store(!allows, Ordering::Relaxed);
    }

    /// Keeps checksums and records of damage for the directories in `volumes`. Stored checksums count only if they have
    /// this `generation`, which must change whenever the volumes may have been written to without them. Only the first
    /// call has an effect. Blocks.
    pub fn keep_records_in(&self, volumes: PathBuf, generation: u64) {
        // Leftovers only take space.
        let _removed = dhow_files::remove_unfinished(&record_path(&volumes, CHECKSUMS, "".as_ref()));
        self.node.records.get_or_init(|| Records { volumes, generation });
    }

    /// Verifies the volume in `dir`, gives checksums to the pages that have none, and records its damage. Blocks.
    pub fn scrub(&self, dir: &Path, pace: Pace<'_>) -> io::Result<()> {
        self.open(dir).scrub(pace)
    }

    /// Tells whether the volume in `dir` has not been scrubbed on this node, or not since a read has failed. Blocks.
    pub fn needs_checksums(&self, dir: &Path) -> bool {
        let volume = self.find(dir).unwrap_or_else(|| Volume::on_node(dir.to_owned(), None, self.node.clone()));
        let is_incomplete = |checksums: &Arc<Checksums>| {
            checksums.is_current();
            !checksums.table().is_complete
        };
        volume.checksums.as_ref().is_some_and(is_incomplete) || volume.has_unverified_damage()
    }

    /// Stores the checksums that have waited long enough. Call it every few seconds. Blocks.
    pub fn save_due_checksums(&self) {
        self.save_checksums_if(Checksums::is_save_due);
    }

    /// Stores all checksums. Without this, those of the latest changes are computed again after a restart. Blocks.
    pub fn save_checksums(&self) {
        self.save_checksums_if(|_| true);
    }

    fn save_checksums_if(&self, is_due: impl Fn(&Checksums) -> bool) {
        let all = self.node.checksums.lock().clone();
        for (dir, checksums) in all {
            if is_due(&checksums)
                && let Err(error) = checksums.save()
            {
                tracing::debug!(dir = %dir.display(), %error, "storing the checksums of a volume failed");
            }
            drop(checksums);
            if !dir.exists() {
                self.node.checksums.lock().retain(|other, it| *other != dir || Arc::strong_count(it) > 1);
            }
        }
    }

    /// Returns the [damage](Volume::damage) of the volume in `dir`, which need not be open. Blocks.
    pub fn damage(&self, dir: &Path) -> Vec<(PathBuf, Damage)> {
        let on_disk = || Volume::on_node(dir.to_owned(), None, self.node.clone()).damaged_files();
        self.find(dir).map_or_else(on_disk, |volume| volume.damage())
    }

    /// Returns the directories of the volumes for which the disk has had no room since the last call.
    pub fn take_out_of_space(&self) -> BTreeSet<PathBuf> {
        std::mem::take(&mut self.node.out_of_space.lock())
    }

    fn insert(
        &self,
        all: &mut HashMap<PathBuf, Weak<Volume>>,
        dir: &Path,
        replicated: Option<Replicated>,
    ) -> Arc<Volume> {
        if all.len() == all.capacity() {
            all.retain(|_, volume| volume.strong_count() > 0);
        }
        let volume = Volume::on_node(dir.to_owned(), replicated, self.node.clone());
        all.insert(dir.to_owned(), Arc::downgrade(&volume));
        volume
    }
}

/// Removes the SQLite locks of a directory that no program can write to, and counts its other names. A failover waits for
/// this, so it is one pass that looks only at directories and links.
fn take_over(dir: &Path) -> io::Result<Names> {
    // A walk takes a missing directory for an empty one.
    dir.metadata()?;
    let mut entries = Entries::new(dir);
    let mut names = Names::NONE;
    while let Some(entry) = entries.next_entry() {
        // The rest of a volume with a bad sector stays usable, and the scrub reports it.
        let entry = match entry {
            Err(error) if is_disk_fault(&error) => continue,
            entry => entry?,
        };
        if !remove_if_lock(&entry) {
            let name = OsStr::from_bytes(entry.name().to_bytes());
            let link = if entry.kind == FileType::Symlink { entry.stat()? } else { None };
            names = names.plus(link.map_or(Names::one(name.len()), |stat| Names::of(name, &stat)));
        }
    }
    Ok(names)
}
