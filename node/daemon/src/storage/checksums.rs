//! Stores the checksums of the node's volumes, and voids them once an earlier release has run.
//!
//! An earlier agent writes to volumes without their checksums. But every release rewrites the data directory's `lock` when
//! it starts. So `checksums-generation` has the generation of the checksums, and the state in which this agent left `lock`.

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use dhow_files::Access;
use dhow_tasks::Stop;
use dhow_volume::Volumes;

/// The interval of looks for checksums that are due to be stored.
const TICK: Duration = Duration::from_secs(5);

/// Identifies the last process that has locked the data directory.
pub(crate) fn last_owner(data_dir: &Path) -> String {
    let lock = data_dir.join("lock");
    let modified = lock.metadata().map(|it| format!("{}.{}", it.mtime(), it.mtime_nsec()));
    format!("{} {}", modified.unwrap_or_default(), fs::read_to_string(lock).unwrap_or_default().trim())
}

/// Returns the stored generation if `predecessor` has stored it, and otherwise a new one. The directory must be locked.
pub(crate) fn generation(data_dir: &Path, predecessor: &str) -> u64 {
    let file = data_dir.join("checksums-generation");
    let stored = fs::read_to_string(&file).unwrap_or_default();
    let known =
        stored.split_once(' ').filter(|(_, owner)| *owner == predecessor).and_then(|(number, _)| number.parse().ok());
    let generation = known.unwrap_or_else(|| RandomState::new().hash_one(predecessor));
    let store = || {
        fs::File::open(data_dir.join("lock"))?.sync_all()?;
        dhow_files::write(&file, format!("{generation} {}", last_owner(data_dir)).as_bytes(), Access::Private)
    };
    if let Err(error) = store() {
        tracing::debug!(%error, "the checksums of volumes will be computed again after the next start");
    }
    generation
}

/// Stores checksums until told to stop, and then once more.
pub(crate) async fn keep(volumes: Volumes, stop: Stop) {
    while stop.or(tokio::time::sleep(TICK)).await.is_some() {
        let volumes = volumes.clone();
        stop.or(dhow_tasks::spawn_blocking(move || volumes.save_due_checksums())).await;
    }
    let _cancelled = dhow_tasks::spawn_blocking(move || volumes.save_checksums()).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_generation_lasts_until_an_earlier_release_has_locked_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let start = || {
            let predecessor = last_owner(dir.path());
            let _lock = dhow_files::Lock::take(dir.path()).unwrap();
            generation(dir.path(), &predecessor)
        };
        let first = start();
        assert_eq!([start(), start()], [first; 2]);
        fs::write(dir.path().join("lock"), "1\n").unwrap();
        assert_ne!(start(), first);
    }
}
