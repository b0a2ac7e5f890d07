//! The memory that a node holds for the variables, ConfigMaps and Secrets of its Pods, with a share for each namespace.
//!
//! Each Pod is limited too, but replicas and containers multiply that.

use std::path::Path;

use dhow_files::Access;
use dhow_tasks::{Share, Shares};
use dhow_types::Time;

/// Amounts up to this are part of the fixed cost of a Pod.
const FREE_BYTES: usize = 16 << 10;
const POOL_BYTES_MIN: u64 = 32 << 20;

/// The pool, in KiB.
#[derive(Clone)]
pub(crate) struct SetUpMemory(Shares);

/// Bytes of the pool. It is boxed because most Pods hold none.
#[derive(Debug, Default)]
pub(crate) struct Reserved(Option<Box<(usize, Share)>>);

impl Reserved {
    /// Zero for an amount that is too small to count.
    pub(crate) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |reserved| reserved.0)
    }
}

impl SetUpMemory {
    /// A pool of a quarter of the node's allocatable memory.
    pub(crate) fn new(allocatable: u64) -> Self {
        Self(Shares::new(usize::try_from((allocatable / 4).max(POOL_BYTES_MIN) >> 10).unwrap_or(usize::MAX)))
    }

    /// The error is for the Pod's status. The agent retries its set-up later.
    pub(crate) fn reserve(&self, namespace: &str, bytes: usize) -> Result<Reserved, String> {
        if bytes <= FREE_BYTES {
            return Ok(Reserved::default());
        }
        let share = self.0.take_many(namespace, bytes >> 10).ok_or_else(|| {
            let refusal = self.0.refusal(namespace, "KiB of variables, ConfigMaps and Secrets on this node");
            format!("{refusal}; use fewer or smaller ones, or set `enableServiceLinks: false`")
        })?;
        Ok(Reserved(Some(Box::new((bytes, share)))))
    }
}

/// Returns the time from which the node has limited each Pod's variables and files. The first call records it.
pub(crate) fn limits_since(data_dir: &Path, now: Time) -> Time {
    let path = data_dir.join("limits-since");
    match dhow_files::mirrored::read_text(&path).map(|text| Time::parse(&text)) {
        Ok(Ok(since)) => return since,
        Ok(Err(error)) => tracing::warn!(%error, path = %path.display(), "replacing a damaged file"),
        Err(_) => {}
    }
    if let Err(error) = dhow_files::mirrored::write(&path, now.to_rfc3339().as_bytes(), Access::Private) {
        tracing::warn!(%error, path = %path.display(), "writing a file failed");
    }
    now
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_start_is_remembered_unless_its_file_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let since = |seconds| limits_since(dir.path(), Time::from_secs(seconds)).as_ms();
        assert_eq!([1, 2].map(since), [1000; 2]);
        std::fs::write(dir.path().join("limits-since"), "1970-").unwrap();
        assert_eq!(since(3), 1000, "the copy stands in");
        std::fs::write(dir.path().join("limits-since"), "1970-").unwrap();
        std::fs::remove_file(dir.path().join("limits-since.copy")).unwrap();
        assert_eq!([3, 4].map(since), [3000; 2]);
    }

    #[test]
    fn a_namespace_leaves_memory_for_others_and_for_its_own_small_pods() {
        let memory = SetUpMemory::new(256 << 20);
        let held: Vec<_> = (0..64).map_while(|_| memory.reserve("a", 1 << 20).ok()).collect();
        assert_eq!(held.len(), 48);
        assert!(memory.reserve("a", FREE_BYTES).is_ok() && memory.reserve("b", 8 << 20).is_ok());
        drop(held);
        assert!(memory.reserve("a", 40 << 20).is_ok());
    }
}
