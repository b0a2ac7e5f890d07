//! Registers the Node object. The submodules keep its status and its Lease up to date.

mod heartbeat;
mod lease;
mod status;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use dhow_agent::eviction::Pressure;
use dhow_agent::heartbeat::StoredNodeState;
use dhow_api::Tree;
use dhow_client::{Client, ClientError, Event, PatchType, jitter, resource_path};
use dhow_image::Store;
use dhow_net_types::{EXTRA_POD_RANGES, extra_ranges};
use dhow_pki::{KEY_ANNOTATION, KeyId};
use dhow_tasks::now;
use dhow_types::{Backoff, Chain, NodeName};
use serde_json::json;
use tokio::sync::watch;

use crate::accounting::host;
use crate::cluster::capacity::{Capacity, first_pods};
use crate::cluster::disconnection::LastDisconnection;
use crate::cluster::site::Site;
use crate::status::counters::Counters;
use crate::status::faults::Faults;
use crate::volumes::features;

/// Asks for a response without the status that was just sent.
pub(crate) const ONLY_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
/// The query that asks for a response without a body. Earlier releases ignore it.
const NO_BODY: &str = "?view=none";
const REGISTER_RETRY: Backoff = Backoff::from_ms(100, 5_000);

/// The operating system that every node reports, so that charts which select `kubernetes.io/os: linux` are scheduled.
/// The label `dhow.dev/runtime` says that containers are Wasm.
const OS: &str = "linux";

/// The host's processor, in the words of Kubernetes, which are Go's.
fn arch(rust: &str) -> &str {
    match rust {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

/// Warns of every refusal, but only once of an outage: it may last for weeks, and the log may be on flash memory.
fn log_failure(is_retry: bool, err: &ClientError, what: &str) {
    if !is_retry || err.status().is_some() {
        tracing::warn!(err = %Chain(err), "{what} failed, retrying");
    } else {
        tracing::debug!(err = %Chain(err), "{what} failed again");
    }
}

/// This node.
#[derive(Clone)]
pub(crate) struct Registration {
    pub(crate) client: Client,
    pub(crate) node: NodeName,
    pub(crate) key: KeyId,
    /// Labels beside those that every node has.
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) volume_features: String,
    pub(crate) volumes: dhow_volume::Volumes,
    pub(crate) announced_new_formats: bool,
    /// The report on updates, unless the updater writes it.
    pub(crate) fixed_report: Option<String>,
    /// The value of the annotation that says whether it has a compiler.
    pub(crate) compile: &'static str,
    /// The settings of the code that it takes from control nodes, if any.
    pub(crate) code_settings: String,
    /// Where its QUIC endpoint answers, on the node's own address.
    pub(crate) quic: watch::Receiver<SocketAddr>,
    pub(crate) capacity: Capacity,
    pub(crate) allocatable_pods: watch::Receiver<Option<u64>>,
    /// Set by the registration, and used until `allocatable_pods` has a value.
    pub(crate) first_pods: u64,
    pub(crate) images: Store,
    pub(crate) counters: Arc<Counters>,
    pub(crate) standing: watch::Receiver<StoredNodeState>,
    /// What the node is short of.
    pub(crate) pressure: watch::Receiver<Pressure>,
    /// How many control nodes have a link to this node.
    pub(crate) links: watch::Receiver<usize>,
    /// The annotations that say by which ports the world comes in.
    pub(crate) host_ports: watch::Receiver<BTreeMap<&'static str, String>>,
    /// Whether the API has been told that the node is ready.
    pub(crate) ready: watch::Sender<bool>,
    /// Whether the API refuses to know this node.
    pub(crate) refused: watch::Sender<bool>,
    /// Whether the last heartbeat has succeeded.
    pub(crate) heard: watch::Sender<bool>,
    pub(crate) site: Site,
    pub(crate) disconnection: LastDisconnection,
    pub(crate) faults: Faults,
}

impl Registration {
    /// Tells whether the API knows this node by its certificate.
    fn note(&self, result: Result<(), &ClientError>) {
        self.heard.send_replace(result.is_ok());
        let refused = result.is_err_and(|err| err.is(401) || err.is(403));
        self.refused.send_if_modified(|known| std::mem::replace(known, refused) != refused);
    }

    fn path(&self) -> String {
        resource_path("", "v1", "nodes", None, Some(self.node.as_str()))
    }

    /// Makes the Node object and waits until it has ranges of pod addresses, which are given joined by commas; `cidrs` are those
    /// that it has, if it has any. Tries for as long as it takes.
    pub(crate) async fn register(&mut self, cidrs: Option<&str>) -> String {
        let mut backoff = REGISTER_RETRY;
        let node = loop {
            let err = match self.put_object(cidrs).await {
                Ok(node) => break node,
                Err(err) => err,
            };
            self.note(Err(&err));
            log_failure(backoff.last_delay_ms() != 0, &err, "registering the node");
            tokio::time::sleep(jitter(backoff.next_delay())).await;
        };
        self.first_pods = first_pods(&node, self.capacity.pods);
        self.note(Ok(()));
        let path = format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}", self.node);
        let mut nodes = self.client.watch(&path);
        loop {
            let found = match nodes.next().await {
                Event::Restarted(list) => list.iter().find_map(pod_cidrs),
                Event::Applied(tree) => pod_cidrs(&tree),
                Event::Deleted(_) => None,
            };
            if let Some(cidrs) = found {
                return cidrs;
            }
        }
    }

    /// The name, labels and annotations that this node sets on its Node.
    fn metadata(&self) -> Tree {
        let mut labels = self.labels.clone();
        let own = [
            ("kubernetes.io/hostname", self.node.as_str()),
            ("kubernetes.io/os", OS),
            ("kubernetes.io/arch", arch(std::env::consts::ARCH)),
            ("dhow.dev/runtime", "wasm"),
        ];
        labels.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let mut annotations =
            json!({"dhow.dev/quic-address": self.quic.borrow().to_string(), KEY_ANNOTATION: self.key});
        annotations[features::FEATURES_ANNOTATION] = match self.volumes.allows_new_formats() {
            true => json!(format!("{},{}", self.volume_features, features::FORMATS_FEATURE)),
            false => json!(self.volume_features),
        };
        annotations[dhow_runtime_contract::code::COMPILE_ANNOTATION] = self.compile.into();
        annotations[dhow_runtime_contract::code::SETTINGS_ANNOTATION] = self.code_settings.as_str().into();
        annotations["dhow.dev/build"] = dhow_metrics::process::build().into();
        if let Some(report) = &self.fixed_report {
            annotations[dhow_fleet::REPORT_ANNOTATION] = json!(report);
        }
        for (name, ports) in &*self.host_ports.borrow() {
            annotations[*name] = json!(ports);
        }
        json!({"name": self.node.as_str(), "labels": labels, "annotations": annotations})
    }

    async fn patch_metadata(&self) -> Result<Tree, ClientError> {
        let mut metadata = self.metadata();
        // Left by an earlier program, the label would keep Dhow's own updates from this node.
        if !self.labels.contains_key(dhow_fleet::FIRMWARE_LABEL) {
            metadata["labels"][dhow_fleet::FIRMWARE_LABEL] = Tree::Null;
        }
        self.client.patch(&self.path(), PatchType::Merge, &json!({"metadata": metadata})).await
    }

    /// Records a restart if an earlier agent has written the Node's status.
    fn note_restart(&self, node: &Tree) {
        let former_boot = dhow_api::meta::text(node, "status.nodeInfo.bootID");
        if !former_boot.is_empty() {
            self.disconnection.restarted(now(), former_boot, &host::boot_id());
        }
    }

    /// Makes the object, or renews what this node says of itself in it. One that is made again keeps its range, since
    /// its pods have addresses from it, unless another node has that range by now.
    async fn put_object(&self, cidrs: Option<&str>) -> Result<Tree, ClientError> {
        let meta = self.metadata();
        let all = cidrs.into_iter().flat_map(|cidrs| cidrs.split(',')).enumerate();
        // Extra ranges are the allocator's to give.
        let ranges: Vec<&str> =
            all.filter(|(at, range)| *at == 0 || range.contains(':')).map(|(_, range)| range).collect();
        let spec = ranges.first().map_or(json!({}), |first| json!({"podCIDR": first, "podCIDRs": ranges}));
        let object = json!({"apiVersion": "v1", "kind": "Node", "metadata": meta, "spec": spec});
        match self.client.create(&resource_path("", "v1", "nodes", None, None), &object).await {
            Err(err) if err.is(409) => self.patch_metadata().await.inspect(|node| self.note_restart(node)),
            Err(err) if err.is(422) && cidrs.is_some() => {
                tracing::warn!(err = %Chain(&err), "the node's former Pod range was refused; asking for a new one");
                Box::pin(self.put_object(None)).await
            }
            result => result,
        }
    }
}

/// The ranges of a node's Pods, joined by commas: those in its spec, then its extra IPv4 ranges.
pub(crate) fn pod_cidrs(node: &Tree) -> Option<String> {
    let first = node.pointer("/spec/podCIDR")?.as_str()?;
    let all = node.pointer("/spec/podCIDRs").and_then(Tree::as_array).into_iter().flatten().filter_map(Tree::as_str);
    let extra = extra_ranges(node["metadata"]["annotations"][EXTRA_POD_RANGES].as_str());
    let others = all.filter(|range| *range != first).chain(extra.filter(|range| !range.contains(':')));
    (!first.is_empty()).then(|| [first].into_iter().chain(others).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_processor_has_the_name_that_charts_select_by() {
        for (rust, go) in [("x86_64", "amd64"), ("aarch64", "arm64"), ("riscv64", "riscv64"), ("s390x", "s390x")] {
            assert_eq!(arch(rust), go);
        }
    }
}
