//! The memory that a node holds for the variables, ConfigMaps and Secrets of its Pods, with a share for each namespace.
//!
//! Each Pod is limited too, but replicas and containers multiply that.

use dhow_tasks::{Share, Shares};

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

#[cfg(test)]
mod tests {
    use super::*;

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
