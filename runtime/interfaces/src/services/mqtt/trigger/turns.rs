//! Locks by which the Pods of one workload on this node take turns.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

pub(super) type Turn = tokio::sync::Mutex<()>;

/// Returns the lock with this name in a directory of the workload. It exists while a container holds it or waits for it.
pub(super) fn of(dir: &Path, name: &str) -> Arc<Turn> {
    static TURNS: parking_lot::Mutex<BTreeMap<(PathBuf, String), Weak<Turn>>> =
        parking_lot::Mutex::new(BTreeMap::new());
    let mut turns = TURNS.lock();
    let key = (dir.to_owned(), name.to_owned());
    turns.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
        let turn = Arc::default();
        turns.retain(|_, turn| turn.strong_count() > 0);
        turns.insert(key, Arc::downgrade(&turn));
        turn
    })
}
