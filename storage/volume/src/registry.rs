//! The open volumes of a node, by directory.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use dhow_files::Entries;
use parking_lot::Mutex;
use rustix::fs::FileType;

use crate::shape::Names;
use crate::sqlite_locks::remove_if_lock;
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
        let names = take_over(dir)?;
        new.state.lock().names = names;
        new.unfence();
        Ok(new)
    }

    /// Returns the volume that was opened with this path.
    pub fn find(&self, dir: &Path) -> Option<Arc<Volume>> {
        self.0.lock().get(dir).and_then(Weak::upgrade)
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

fn insert(all: &mut HashMap<PathBuf, Weak<Volume>>, dir: &Path, replicated: Option<Replicated>) -> Arc<Volume> {
    if all.len() == all.capacity() {
        all.retain(|_, volume| volume.strong_count() > 0);
    }
    let volume = Volume::new(dir.to_owned(), replicated);
    all.insert(dir.to_owned(), Arc::downgrade(&volume));
    volume
}
