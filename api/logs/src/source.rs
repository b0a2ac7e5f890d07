//! The Pod that wrote a log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The built-in kinds of workloads. Each has an attribute `k8s.<kind>.name` in OpenTelemetry's conventions.
pub const WORKLOAD_KINDS: [&str; 7] =
    ["CronJob", "DaemonSet", "Deployment", "Job", "ReplicaSet", "ReplicationController", "StatefulSet"];

/// The memory of a source and of each label, apart from their text.
const OVERHEAD_BYTES: usize = 256;
const LABEL_OVERHEAD_BYTES: usize = 64;

/// The part of a Pod's metadata that outlives the Pod. Nodes store it beside retained logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// The name of the Pod's namespace.
    pub namespace: String,
    /// Distinguishes namespaces that had the same name. `None` if the node could not establish it.
    pub namespace_uid: Option<String>,
    /// The Pod's name.
    pub name: String,
    /// The Pod's UID.
    pub uid: String,
    /// The Pod's labels.
    pub labels: BTreeMap<String, String>,
    /// The Pod's controller, and then that controller's own.
    pub owners: Vec<Owner>,
}

/// A workload that controls a Pod, directly or through another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// For example `Deployment`.
    pub kind: String,
    /// The workload's name.
    pub name: String,
}

impl Source {
    /// Estimates its size in memory.
    pub fn bytes(&self) -> u64 {
        let labels = self.labels.iter().map(|(key, value)| key.len() + value.len() + LABEL_OVERHEAD_BYTES);
        let owners = self.owners.iter().map(|owner| owner.kind.len() + owner.name.len());
        (OVERHEAD_BYTES + self.namespace.len() + self.name.len() + labels.chain(owners).sum::<usize>()) as u64
    }

    /// Checks whether the Pod belongs to `KIND/NAME`. A bare name matches a workload of any kind, and the Pod itself.
    pub(crate) fn belongs_to(&self, workload: &str) -> bool {
        match workload.split_once('/') {
            Some((kind, name)) => self.owners.iter().any(|one| one.name == name && one.kind.eq_ignore_ascii_case(kind)),
            None => self.name == workload || self.owners.iter().any(|owner| owner.name == workload),
        }
    }
}
