//! Maintains the PersistentVolumes on this node's disk: reclaims, replicates, scrubs and transfers them.

pub(crate) mod checksums;
pub(crate) mod reclaim;
#[cfg(feature = "replication")]
pub(crate) mod replication;
pub(crate) mod scrub;
#[cfg(feature = "snapshots")]
pub(crate) mod transfer;
pub(crate) mod usage;

use std::sync::Arc;

use dhow_client::Client;
use dhow_engine::Engine;
use dhow_types::NodeName;

use crate::cluster::feed::Feed;
use crate::layout::Layout;
use crate::sandbox::Sandboxes;
use crate::volumes::VolumeSizes;
use crate::volumes::shares::Shares;

/// The state of the node's PersistentVolumes.
pub(crate) struct Storage {
    pub(crate) duties: dhow_tasks::Duties,
    #[cfg(feature = "replication")]
    pub(crate) replication: Arc<replication::Statuses>,
    #[cfg(feature = "replication")]
    pub(crate) gates: Arc<crate::volumes::gates::Gates>,
    /// A copy must not cause evictions.
    #[cfg(feature = "replication")]
    pub(crate) thresholds: dhow_agent::eviction::Thresholds,
    #[cfg(feature = "replication")]
    pub(crate) allocatable_storage: i64,
    /// The snapshots that a copy has failed to read, which the scrub verifies next.
    #[cfg(feature = "snapshots")]
    pub(crate) suspect_snapshots: parking_lot::Mutex<std::collections::BTreeSet<String>>,
    pub(crate) volume_sizes: VolumeSizes,
    pub(crate) reported: usage::Reported,
    pub(crate) shares: Shares,
    pub(crate) node: NodeName,
    pub(crate) client: Client,
    pub(crate) feed: Feed,
    pub(crate) layout: Layout,
    pub(crate) last_known: Arc<crate::last_known::LastKnown>,
    pub(crate) engine: Engine,
    pub(crate) sandboxes: Arc<Sandboxes>,
}
