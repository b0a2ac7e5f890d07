//! The view of a node.

use super::resources::{Resources, whole};
use super::taints::blocking_taints;
use crate::conditions::condition;
use dhow_api::{Tree, meta};
use dhow_fleet::{REQUEST_ANNOTATION, Report, Request, waves};
use dhow_health::start::AGENT_STOPPED;
use dhow_net_types::{Cidr, INGRESS_NODE_LABEL, is_ingress_node};
use dhow_replication::{aside, damaged_snapshots};
use dhow_routes::{HostPorts, INGRESS_PORTS, SERVICE_PORTS};
use dhow_state::Object;
use dhow_types::{NodeName, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A taint of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Taint {
    pub(crate) key: String,
    pub(crate) value: String,
    pub(crate) effect: String,
    pub(crate) added: Option<Time>,
}

/// The status of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConditionStatus {
    True,
    False,
    Unknown,
}

impl ConditionStatus {
    pub(crate) fn parse(text: &str) -> Self {
        match text {
            "True" => Self::True,
            "False" => Self::False,
            _ => Self::Unknown,
        }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

/// A node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) object: Arc<Object>,
    pub(crate) allocatable: Resources,
    pub(crate) pods_max: i64,
    /// `status.capacity.pods`. A node can report fewer as allocatable until it has addresses for them.
    pub(crate) pods_capacity: i64,
    pub(crate) taints: Vec<Taint>,
    /// Those that keep pods off which do not tolerate them, with what its condition asks for. Whether it is cordoned stands
    /// in `unschedulable`.
    pub(crate) blocking_taints: Vec<Taint>,
    pub(crate) unschedulable: bool,
    /// The condition `Ready`, if the node ever said so.
    pub(crate) ready: Option<ConditionStatus>,
    /// Since when that condition has its status.
    pub(crate) ready_changed: Time,
    /// Whether its agent has stopped in order, and none has reported since.
    pub(crate) has_stopped: bool,
    /// Whether it says that it is short of memory, and of disk.
    pub(crate) memory_pressure: bool,
    pub(crate) disk_pressure: bool,
    /// The damage of each damaged snapshot, by its name on the node.
    pub(crate) damaged_snapshots: BTreeMap<String, String>,
    pub(crate) pod_cidr: Option<String>,
    /// Its valid Pod ranges of both families, including the extra ones.
    pub(crate) pod_ranges: BTreeSet<Cidr>,
    /// The `/24` around its agent's IPv4 address, which stands for its LAN.
    pub(crate) lan: Option<Cidr>,
    /// Whether its agent is of a release that cannot use extra ranges. Those publish an address, but no key.
    pub(crate) has_one_range: bool,
    /// The address by which others reach it: an external one if it has any.
    pub(crate) address: Option<String>,
    /// The one of the other family and the same sort, if it has any.
    pub(crate) second_address: Option<String>,
    /// The ports by which the world comes in to Ingresses, and to Services; `None` if it does not.
    pub(crate) host_ports: Option<[HostPorts; 2]>,
    /// The names of the images that it has.
    pub(crate) images: BTreeSet<String>,
    /// The value of [`VOLUME_FEATURES`].
    pub(crate) volume_features: String,
    pub(crate) set_aside: Vec<aside::SetAside>,
    /// Whether it has a report of MQTT sessions that has yet to be moved to its record.
    pub(crate) has_mqtt_report: bool,
    pub(crate) agent: Agent,
}

/// The annotations about the version of a node's agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Agent {
    /// The AgentUpdate that wrote the request.
    pub(crate) owner: Option<String>,
    pub(crate) request: Option<Request>,
    pub(crate) report: Option<Report>,
}

impl Agent {
    fn of(node: &Tree) -> Self {
        Self {
            owner: meta::annotation(node, waves::OWNER).map(str::to_owned),
            request: meta::annotation(node, REQUEST_ANNOTATION).and_then(|json| serde_json::from_str(json).ok()),
            report: Report::of(node),
        }
    }
}

/// Where the world can come in by a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    /// The node's address, and that of the other family if it has one. Both have the same ports.
    pub(crate) addresses: (&'a str, Option<&'a str>),
    /// Whether an administrator has selected the node to serve Ingresses and Gateways.
    pub(crate) is_selected: bool,
    /// Those that Ingresses and Gateways have.
    pub(crate) ingress_ports: &'a HostPorts,
    /// Those that Services of type LoadBalancer have.
    pub(crate) service_ports: &'a HostPorts,
}

impl<'a> Entry<'a> {
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        [self.addresses.0].into_iter().chain(self.addresses.1)
    }
}

/// The label of a node's zone.
const ZONE: &str = "topology.kubernetes.io/zone";
/// The label of a node that the world is not to be sent to.
const NO_ENTRY: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The annotation in which an agent lists its optional volume features, separated by commas.
pub(crate) const VOLUME_FEATURES: &str = "dhow.dev/volume-features";

/// Returns the volume features of a Node's agent. An agent of an earlier release leaves the annotation of a later one in
/// place, but reports a runtime version without this suffix.
pub(crate) fn volume_features(node: &Tree) -> &str {
    let runtime = meta::text(node, "status.nodeInfo.containerRuntimeVersion");
    meta::annotation(node, VOLUME_FEATURES)
        .filter(|_| runtime.is_empty() || runtime.ends_with("+volumes"))
        .unwrap_or_default()
}

impl Node {
    pub(crate) fn name(&self) -> NodeName {
        NodeName::new(Arc::clone(&self.object.key.name))
    }

    /// Returns whether its agent has a volume feature. Small agents and those of earlier releases have none.
    pub(crate) fn supports(&self, feature: &str) -> bool {
        self.volume_features.split(',').any(|listed| listed == feature)
    }

    /// Returns the name of the Site that its label names. That Site may not exist.
    pub(crate) fn site(&self) -> Option<&str> {
        self.object.index.label(dhow_api::site::LABEL).filter(|site| !site.is_empty())
    }

    /// The zone that the node is in, if it has one.
    pub(crate) fn zone(&self) -> Option<&str> {
        self.object.index.label(ZONE).filter(|zone| !zone.is_empty())
    }

    /// Where the world can come in now; `None` if it cannot.
    pub(crate) fn entry(&self) -> Option<Entry<'_>> {
        let is_open = self.ready == Some(ConditionStatus::True) && self.object.index.label(NO_ENTRY).is_none();
        let [ingress_ports, service_ports] = self.host_ports.as_ref().filter(|_| is_open)?;
        let addresses = (self.address.as_deref()?, self.second_address.as_deref());
        let is_selected = is_ingress_node(self.object.index.label(INGRESS_NODE_LABEL));
        Some(Entry { addresses, is_selected, ingress_ports, service_ports })
    }

    pub(super) fn read(object: &Arc<Object>) -> Self {
        let tree = object.tree();
        let taint = |taint: &Tree| Taint {
            key: meta::text(taint, "key").to_owned(),
            value: meta::text(taint, "value").to_owned(),
            effect: meta::text(taint, "effect").to_owned(),
            added: meta::time(taint, "timeAdded"),
        };
        let amounts: BTreeMap<String, Tree> = meta::map(&tree, "status.allocatable")
            .or_else(|| meta::map(&tree, "status.capacity"))
            .into_iter()
            .flatten()
            .map(|(name, amount)| (name.clone(), amount.clone()))
            .collect();
        let cidr = meta::text(&tree, "spec.podCIDR");
        let ranges = meta::list(&tree, "spec.podCIDRs").iter().filter_map(Tree::as_str).chain([cidr]);
        let ranges =
            ranges.chain(dhow_net_types::extra_ranges(meta::annotation(&tree, dhow_net_types::EXTRA_POD_RANGES)));
        let all = meta::list(&tree, "status.addresses");
        let of = |kind: &str| -> Vec<String> {
            let found = all.iter().filter(|address| meta::text(address, "type") == kind);
            // Earlier releases stored any text, which must not reach the status of Services and Ingresses.
            let found = found.map(|address| meta::text(address, "address"));
            found.filter(|text| text.parse::<std::net::IpAddr>().is_ok()).map(str::to_owned).collect()
        };
        let addresses = ["ExternalIP", "InternalIP"].map(of).into_iter().find(|found| !found.is_empty());
        let addresses = addresses.unwrap_or_default();
        let says = |name: &str| -> Option<ConditionStatus> {
            Some(ConditionStatus::parse(meta::text(condition(&tree, name)?, "status")))
        };
        let mut node = Node {
            object: Arc::clone(object),
            blocking_taints: Vec::new(),
            allocatable: Resources::parse(&amounts),
            pods_max: amounts.get("pods").map_or(0, whole),
            pods_capacity: meta::at(&tree, "status.capacity.pods").map_or(0, whole),
            taints: meta::list(&tree, "spec.taints").iter().map(taint).collect(),
            unschedulable: meta::truth(&tree, "spec.unschedulable"),
            ready: says("Ready"),
            ready_changed: condition(&tree, "Ready")
                .and_then(|ready| meta::time(ready, "lastTransitionTime"))
                .unwrap_or_default(),
            has_stopped: condition(&tree, "Ready").is_some_and(|ready| ready["reason"] == AGENT_STOPPED),
            memory_pressure: says("MemoryPressure") == Some(ConditionStatus::True),
            disk_pressure: says("DiskPressure") == Some(ConditionStatus::True),
            second_address: addresses.iter().find(|ip| ip.contains(':') != addresses[0].contains(':')).cloned(),
            address: addresses.into_iter().next(),
            host_ports: meta::annotation(&tree, INGRESS_PORTS).map(|ingress| {
                [ingress, meta::annotation(&tree, SERVICE_PORTS).unwrap_or_default()].map(HostPorts::parse)
            }),
            images: meta::list(&tree, "status.images")
                .iter()
                .flat_map(|image| meta::list(image, "names"))
                .filter_map(|name| name.as_str().map(str::to_owned))
                .collect(),
            volume_features: volume_features(&tree).to_owned(),
            set_aside: aside::parse(meta::annotation(&tree, aside::ANNOTATION)),
            damaged_snapshots: damaged_snapshots::parse(meta::annotation(&tree, damaged_snapshots::ANNOTATION)),
            has_mqtt_report: meta::annotation(&tree, dhow_health::mqtt::SESSIONS).is_some(),
            agent: Agent::of(&tree),
            pod_cidr: (!cidr.is_empty()).then(|| cidr.to_owned()),
            lan: meta::annotation(&tree, "dhow.dev/quic-address")
                .and_then(|text| Cidr::new((*text.parse::<std::net::SocketAddrV4>().ok()?.ip()).into(), 24)),
            has_one_range: meta::annotation(&tree, "dhow.dev/quic-address").is_some()
                && meta::annotation(&tree, "dhow.dev/key-id").is_none(),
            pod_ranges: ranges.filter_map(|text| text.parse().ok()).collect(),
        };
        node.blocking_taints = blocking_taints(&node);
        node
    }
}
