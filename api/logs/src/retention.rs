//! The limits on the logs of deleted Pods.

use std::time::Duration;

use dhow_types::Time;

/// The unit in which file systems allocate space.
const BLOCK_BYTES: u64 = 4096;
/// Maximum memory for the metadata of retained Pods. Beyond it, logs are removed as if the size limit were reached.
const METADATA_BYTES_MAX: u64 = 10_000 * POD_METADATA_BYTES_MIN;
/// The least that a Pod's metadata counts as, which limits a node to 10,000 retained Pods.
const POD_METADATA_BYTES_MIN: u64 = 2048;
/// One Pod keeps at most this fraction of the size limit, so that it does not displace all others.
const POD_FRACTION: u64 = 4;

/// The limits on the logs of a node's deleted Pods. By default, none are retained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// The time from a Pod's deletion until its logs are removed.
    pub time: Duration,
    /// Maximum disk space of all retained logs.
    pub bytes_max: u64,
}

impl Retention {
    /// Checks whether any logs are retained.
    pub fn is_enabled(&self) -> bool {
        !self.time.is_zero() && self.bytes_max > 0
    }

    /// Checks whether the logs of a deleted Pod have expired.
    pub fn has_expired(&self, deleted: Time, now: Time) -> bool {
        u128::from(now.ms_since(deleted)) >= self.time.as_millis()
    }

    /// Returns how many bytes to keep from the end of each file of a Pod. The most important file comes first.
    pub fn plan_files(&self, sizes: impl Iterator<Item = u64>) -> Vec<u64> {
        // One block is for the metadata.
        plan_tails((self.bytes_max / POD_FRACTION).saturating_sub(BLOCK_BYTES), sizes)
    }

    /// Returns the disk space of files with these sizes.
    pub fn disk_bytes(sizes: impl Iterator<Item = u64>) -> u64 {
        sizes.map(|size| size.next_multiple_of(BLOCK_BYTES)).sum()
    }

    /// Returns a Pod's cost against `bytes_max`: its share of the disk space or of the memory, whichever is larger.
    pub fn cost(&self, disk_bytes: u64, metadata_bytes: u64) -> u64 {
        let memory = self.bytes_max.saturating_mul(metadata_bytes.max(POD_METADATA_BYTES_MIN));
        disk_bytes.max(memory.div_ceil(METADATA_BYTES_MAX))
    }
}

/// Returns how many bytes of each file fit into some disk space. The most important file comes first.
pub fn plan_tails(disk_bytes: u64, sizes: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut blocks = disk_bytes / BLOCK_BYTES;
    let keep = |size: u64| {
        let kept = size.min(blocks * BLOCK_BYTES);
        blocks -= kept.div_ceil(BLOCK_BYTES);
        kept
    };
    sizes.map(keep).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_keeps_a_quarter_of_the_space() {
        let retention = Retention { time: Duration::from_secs(1), bytes_max: 16 * BLOCK_BYTES };
        assert_eq!(retention.plan_files([10, 0, 1 << 20, 10].into_iter()), [10, 0, 2 * BLOCK_BYTES, 0]);
    }

    #[test]
    fn many_small_logs_and_large_labels_count_by_their_memory() {
        let retention = Retention { time: Duration::from_secs(1), bytes_max: 10_000 << 20 };
        let pods = |disk, metadata| retention.bytes_max / retention.cost(disk, metadata);
        assert_eq!([pods(8192, 300), pods(8192, 204_800), pods(100 << 20, 300)], [10_000, 100, 100]);
    }
}
