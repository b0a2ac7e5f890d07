//! The open volumes of a node, by directory.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use dhow_files::Entries;
use parking_lot::Mutex;
use rustix::fs::FileType;

use crate::damage::Damage;
use crate::shape::Names;
use crate::sqlite_locks::remove_if_lock;
use crate::volume::{Replicated, Volume};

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
    pub(crate) damage_dir: OnceLock<PathBuf>,
    /// It outlives a volume, because a program may exit at its first failed write.
    pub(crate) out_of_space: Mutex<BTreeSet<PathBuf>>,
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

    /// Stores the records of damage in `dir`, under the names of their volumes. Only the first call has an effect.
    pub fn keep_damage_in(&self, dir: PathBuf) {
        self.node.damage_dir.get_or_init(|| dir);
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
    let (mut entries, mut names) = (Entries::new(dir), Names::NONE);
    while let Some(entry) = entries.next_entry().transpose()? {
        if !remove_if_lock(&entry) {
            let name = OsStr::from_bytes(entry.name().to_bytes());
            let link = if entry.kind == FileType::Symlink { entry.stat()? } else { None };
            names = names.plus(link.map_or(Names::one(name.len()), |stat| Names::of(name, &stat)));
        }
    }
    Ok(names)
}
