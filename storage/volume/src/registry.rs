//! The open volumes of a node, by directory.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::sqlite_locks::remove_sqlite_locks;
use crate::volume::{Replicated, Volume};

/// The volumes that are in use on a node. A volume stays here while a Pod or a subscription holds it.
#[derive(Clone, Debug, Default)]
pub struct Volumes(Arc<Mutex<HashMap<PathBuf, Weak<Volume>>>>);

impl Volumes {
    /// Returns the volume in `dir`, which is a local one unless it is open already. Does not touch the disk.
    pub fn open(&self, dir: &Path) -> Arc<Volume> {
        let mut all = self.0.lock();
        // A closed replicated volume stays, so that a container that restarts cannot write to it unconfirmed.
        let usable = |volume: &Arc<Volume>| volume.is_replicated() || !volume.is_closed();
        all.get(dir).and_then(Weak::upgrade).filter(usable).unwrap_or_else(|| insert(&mut all, dir, None))
    }

    /// Opens `dir` as the primary of a replicated volume, and closes the volume that was open there. Blocks.
    pub fn open_replicated(&self, dir: &Path, options: Replicated) -> io::Result<Arc<Volume>> {
        let (old, new) = {
            let mut all = self.0.lock();
            let old = all.get(dir).and_then(Weak::upgrade);
            let new = insert(&mut all, dir, Some(options));
            new.fence();
            (old, new)
        };
        if let Some(old) = old {
            old.close();
        }
        // No program can write now, so every lock is stale.
        remove_sqlite_locks(dir)?;
        new.unfence();
        Ok(new)
    }

    /// Returns the volume that was opened with this path.
    pub fn find(&self, dir: &Path) -> Option<Arc<Volume>> {
        self.0.lock().get(dir).and_then(Weak::upgrade)
    }
}

fn insert(all: &mut HashMap<PathBuf, Weak<Volume>>, dir: &Path, replicated: Option<Replicated>) -> Arc<Volume> {
    if all.len() == all.capacity() {
        all.retain(|_, volume| volume.strong_count() > 0);
    }
    let volume = Volume::new(dir.to_owned(), replicated);
    all.insert(dir.to_owned(), Arc::downgrade(&volume));
    volume
}
