//! The built-in storage drivers. A StorageClass selects one by its `provisioner`; each is a row of [`DRIVERS`].

pub(crate) mod local;
pub(crate) mod replicated;
pub(crate) mod shared;

use crate::cache::Cache;
use crate::views::{Claim, Class, Node, Volume};
use dhow_api::Tree;
use std::collections::BTreeMap;

/// Keeps a volume until the agents have removed its data from their disks.
pub(crate) const DATA_FINALIZER: &str = "dhow.dev/local-volume";
/// The access modes of a volume that one node mounts at a time.
const ONE_NODE: &[&str] = &["ReadWriteOnce", "ReadWriteOncePod"];

static DRIVERS: &[&Driver] = &[&local::DRIVER, &replicated::DRIVER, &shared::DRIVER];

/// A built-in storage driver.
#[derive(Debug)]
pub(crate) struct Driver {
    /// The provisioner of its classes, and the CSI driver of its volumes. Agents recognise their volumes by it.
    pub(crate) name: &'static str,
    /// The access modes that it supports.
    pub(crate) modes: &'static [&'static str],
    /// The feature that a node must announce to mount its volumes; see [`Node::supports`].
    pub(crate) feature: Option<&'static str>,
    /// True if a volume's size counts against the disk of the node that it is provisioned for.
    pub(crate) on_node_disk: bool,
    /// Describes a new volume, or explains why there can be none.
    pub(crate) provision: fn(&Cache, &Request<'_>) -> Result<Provisioned, String>,
}

/// A request for a new volume.
pub(crate) struct Request<'a> {
    pub(crate) claim: &'a Claim,
    pub(crate) class: &'a Class,
    /// The node of the first consumer. A driver with [`Driver::on_node_disk`] always gets a node, which has room.
    pub(crate) node: Option<&'a Node>,
}

/// The parts of a new PersistentVolume that depend on its driver.
#[derive(Debug, Default)]
pub(crate) struct Provisioned {
    /// `spec.csi.volumeAttributes`.
    pub(crate) attributes: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    /// `spec.nodeAffinity`.
    pub(crate) affinity: Option<Tree>,
    pub(crate) finalizer: Option<&'static str>,
}

impl Driver {
    /// Returns the built-in driver with this name.
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        DRIVERS.iter().copied().find(|driver| driver.name == name)
    }

    /// Returns whether the node's agent can mount the driver's volumes.
    pub(crate) fn runs_on(&self, node: &Node) -> bool {
        self.feature.is_none_or(|feature| node.supports(feature))
    }
}

/// The bytes of the nodes' disks that are promised to volumes.
pub(crate) struct Disks<'a>(BTreeMap<&'a str, i64>);

impl<'a> Disks<'a> {
    pub(crate) fn of(cache: &'a Cache) -> Self {
        let mut promised = BTreeMap::new();
        for volume in cache.all::<Volume>("") {
            for node in volume.holders() {
                let bytes: &mut i64 = promised.entry(node).or_default();
                *bytes = bytes.saturating_add(volume.offered.bytes);
            }
        }
        Self(promised)
    }

    /// Returns the bytes of a node's disk that are not promised; unlimited if the node does not report its size.
    pub(crate) fn free_bytes(&self, node: &Node) -> i64 {
        match node.allocatable.ephemeral {
            0 => i64::MAX,
            size => size.saturating_sub(self.0.get(&*node.object.key.name).copied().unwrap_or(0)),
        }
    }
}
