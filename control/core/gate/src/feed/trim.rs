//! Reduces objects to the fields that agents read, so that other changes cause no traffic.

use std::collections::{BTreeMap, BTreeSet};

use dhow_api::feed::{Line, SHARES};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_fleet::restore::{DISCARD, KEPT};
use dhow_fleet::{REPORT_ANNOTATION, REQUEST_ANNOTATION, RESTART_ANNOTATION};
use dhow_net_types::claims::PORTS_SINCE;
use dhow_net_types::{EXTRA_POD_RANGES, INGRESS_NODE_LABEL};
use dhow_replication::{RECORD_ANNOTATION, Record};
use dhow_routes::gateway::{ATTACHED_SINCE, Addresses};
use dhow_routes::{HOSTS_SINCE, HostPorts, INGRESS_PORTS, Kind};
use serde_json::{Map, json};

/// The label by which an EndpointSlice names its Service.
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";
const WAKES: &str = "dhow.dev/wakes";
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";
/// Prefixes of annotations that only tools read. Unknown annotations stay, because one may be a guard.
const TOOL_ANNOTATIONS: [&str; 4] =
    ["kubectl.kubernetes.io/", "meta.helm.sh/", "argocd.argoproj.io/", "endpoints.kubernetes.io/"];
/// The annotations that decide which hosts and ports an object claims, since when, and for which namespaces.
const CLAIM_ANNOTATIONS: [&str; 7] = [
    HOSTS_SINCE,
    PORTS_SINCE,
    ATTACHED_SINCE,
    "dhow.dev/share-hosts-with",
    "kubernetes.io/ingress.class",
    "nginx.ingress.kubernetes.io/canary",
    "nginx.ingress.kubernetes.io/server-alias",
];

/// Copies the values at these paths.
fn pick(tree: &Tree, paths: &[&str]) -> Tree {
    let mut picked = Tree::Object(Map::new());
    for path in paths {
        if let Some(value) = meta::at(tree, path) {
            meta::set(&mut picked, path, value.clone());
        }
    }
    picked
}

/// Copies the wanted entries of the labels or annotations.
fn copy_entries(from: &Tree, to: &mut Tree, path: &str, is_wanted: impl Fn(&str) -> bool) {
    let entries = meta::texts(from, path).filter(|(key, _)| is_wanted(key));
    let entries: Map<String, Tree> = entries.map(|(key, value)| (key.to_owned(), value.into())).collect();
    if !entries.is_empty() {
        meta::set(to, path, entries);
    }
}

/// Creates the line of an object whose key is its namespace and name.
pub(super) fn line(plural: &str, object: &Tree) -> Line {
    Line::new(plural, &format!("{}/{}", meta::namespace(object), meta::name(object)), object)
}

/// Trims a Namespace, Service, NetworkPolicy, routing object, or slice of the API's own Service.
pub(super) fn object(plural: &str, tree: &Tree) -> Tree {
    let fields: &[&str] = match plural {
        // Retained logs are assigned to a namespace by its UID and revision.
        "namespaces" => &["metadata.labels", "metadata.uid", "metadata.resourceVersion"],
        "services" => &["metadata.creationTimestamp", "spec"],
        "networkpolicies" => &["spec"],
        "endpointslices" => &["metadata.labels", "addressType", "ports", "endpoints"],
        _ => &["metadata.labels", "metadata.uid", "metadata.creationTimestamp", "apiVersion", "kind", "spec"],
    };
    let mut kept = pick(tree, &[&["metadata.name", "metadata.namespace"], fields].concat());
    copy_entries(tree, &mut kept, "metadata.annotations", |key| {
        !TOOL_ANNOTATIONS.iter().any(|prefix| key.starts_with(prefix))
    });
    if plural == "services" {
        meta::remove(&mut kept, "spec.selector");
        copy_entries(tree, &mut kept, "metadata.labels", |key| key == "service.kubernetes.io/service-proxy-name");
        // The other entries are the addresses of nodes, in all sites.
        let points = meta::list(tree, "status.loadBalancer.ingress").iter().filter(|point| point["ipMode"] == "VIP");
        let points: Vec<Tree> = points.cloned().collect();
        if !points.is_empty() {
            meta::set(&mut kept, "status.loadBalancer.ingress", points);
        }
    }
    if plural == "gateways" && !matches!(Addresses::of(tree), Addresses::Nodes) {
        let conditions = meta::list(tree, "status.conditions").iter().map(|one| pick(one, &["type", "status"]));
        meta::set(&mut kept, "status.conditions", conditions.collect::<Vec<_>>());
        meta::set(&mut kept, "status.addresses", meta::list(tree, "status.addresses"));
    }
    kept
}

/// Reduces a trimmed routing object to its claim to hosts, without backends or certificates.
pub(super) fn claim(kind: Kind, tree: &Tree) -> Line {
    let mut kept = tree.clone();
    meta::remove(&mut kept, "metadata.labels");
    meta::remove(&mut kept, "metadata.annotations");
    copy_entries(tree, &mut kept, "metadata.annotations", |key| CLAIM_ANNOTATIONS.contains(&key));
    match kind {
        Kind::Ingress => {
            meta::remove(&mut kept, "spec.defaultBackend");
            for (path, field) in [("spec.rules", "host"), ("spec.tls", "hosts")] {
                let hosts: Vec<Tree> = meta::list(tree, path).iter().map(|one| pick(one, &[field])).collect();
                meta::set(&mut kept, path, hosts);
            }
        }
        Kind::Route(_) => {
            // A route without matches would take all requests for its hosts, also those for the site's own routes.
            let rules: Vec<Tree> = meta::list(tree, "spec.rules").iter().map(|one| pick(one, &["matches"])).collect();
            meta::set(&mut kept, "spec.rules", rules);
        }
        _ => {
            let listeners = meta::at_mut(&mut kept, "spec.listeners").and_then(Tree::as_array_mut);
            listeners.into_iter().flatten().for_each(|listener| _ = meta::remove(listener, "tls.certificateRefs"));
        }
    }
    line(kind.resource().1, &kept)
}

/// Returns a Service's Pod selector, or a NetworkPolicy's namespace selectors that need more than a namespace's name.
pub(super) fn selectors(plural: &str, tree: &Tree) -> Vec<LabelSelector> {
    let trees: Vec<Tree> = match plural {
        "services" => {
            let labels = meta::map(tree, "spec.selector").filter(|labels| !labels.is_empty());
            labels.map(|labels| json!({"matchLabels": labels})).into_iter().collect()
        }
        "networkpolicies" => {
            let rules = meta::list(tree, "spec.ingress").iter().chain(meta::list(tree, "spec.egress"));
            let peers = rules.flat_map(|rule| meta::list(rule, "from").iter().chain(meta::list(rule, "to")));
            let needs_labels = |selector: &&Tree| {
                let of_expressions = meta::list(selector, "matchExpressions").iter().map(|one| meta::text(one, "key"));
                let mut keys = meta::texts(selector, "matchLabels").map(|(key, _)| key).chain(of_expressions);
                keys.any(|key| key != NAMESPACE_NAME)
            };
            peers.filter_map(|peer| peer.get("namespaceSelector")).filter(needs_labels).cloned().collect()
        }
        _ => Vec::new(),
    };
    trees.iter().filter_map(|tree| LabelSelector::from_tree(tree).ok()).collect()
}

/// Limits what peers learn of a Node: far more addresses than a machine reports, each as long as a host name.
const PEER_ADDRESSES_MAX: usize = 32;
const PEER_TEXT_BYTES_MAX: usize = 253;

/// Keeps the fields of a Node that all its peers read.
fn peer(tree: &Tree) -> Tree {
    let mut kept = pick(tree, &["metadata.name", "spec.podCIDR", "spec.podCIDRs"]);
    // Earlier releases stored any text, which would go to every node.
    let is_plausible = |value: &Tree| value.as_str().is_some_and(|text| text.len() <= PEER_TEXT_BYTES_MAX);
    let addresses = meta::list(tree, "status.addresses").iter().take(PEER_ADDRESSES_MAX);
    let addresses: Vec<Tree> =
        addresses.filter(|one| is_plausible(&one["type"]) && is_plausible(&one["address"])).cloned().collect();
    if !addresses.is_empty() {
        meta::set(&mut kept, "status.addresses", addresses);
    }
    let is_reported = |key: &str| ["dhow.dev/quic-address", "dhow.dev/key-id"].contains(&key);
    copy_entries(tree, &mut kept, "metadata.annotations", |key| {
        key == EXTRA_POD_RANGES || (is_reported(key) && is_plausible(&tree["metadata"]["annotations"][key]))
    });
    copy_entries(tree, &mut kept, "metadata.labels", |key| [INGRESS_NODE_LABEL, dhow_api::site::LABEL].contains(&key));
    kept
}

/// Trims a Node for the other nodes outside sites, which watch Nodes instead of a feed. It has no revision.
pub fn watched_peer(tree: &Tree) -> Tree {
    let mut kept = peer(tree);
    meta::set(&mut kept, "apiVersion", "v1");
    meta::set(&mut kept, "kind", "Node");
    if let Some(ports) = meta::annotation(tree, INGRESS_PORTS) {
        meta::set_annotation(&mut kept, INGRESS_PORTS, ports);
    }
    kept
}

/// Trims a Node, first for its peers and then for its own agent.
pub(super) fn node(tree: &Tree) -> (Line, Line) {
    let mut kept = peer(tree);
    // The ports of Gateways are left out, because any namespace could change them for all sites.
    let web = HostPorts::parse(meta::annotation(tree, INGRESS_PORTS).unwrap_or("")).web();
    if !web.0.is_empty() {
        meta::set_annotation(&mut kept, INGRESS_PORTS, &web.to_string());
    }
    let peer = line("nodes", &kept);
    copy_entries(tree, &mut kept, "metadata.labels", |_| true);
    for key in [REQUEST_ANNOTATION, RESTART_ANNOTATION, REPORT_ANNOTATION, KEPT, DISCARD] {
        if let Some(value) = meta::annotation(tree, key) {
            meta::set_annotation(&mut kept, key, value);
        }
    }
    let ready = meta::list(tree, "status.conditions").iter().filter(|one| one["type"] == "Ready");
    meta::set(&mut kept, "status.conditions", ready.map(|one| pick(one, &["type", "status"])).collect::<Vec<_>>());
    (peer, line("nodes", &kept))
}

/// Trims a Pod. Also returns the namespaces that may own its images, whose isolation the agent checks.
pub(super) fn pod(mut tree: Tree) -> (Line, BTreeSet<String>) {
    for path in ["metadata.managedFields", "spec.affinity", "spec.topologySpreadConstraints"] {
        meta::remove(&mut tree, path);
    }
    let lists = ["spec.initContainers", "spec.containers", "spec.ephemeralContainers"];
    let containers = lists.into_iter().flat_map(|path| meta::list(&tree, path));
    let volumes = meta::list(&tree, "spec.volumes").iter().map(|one| meta::text(one, "image.reference"));
    let images = containers.map(|one| meta::text(one, "image")).chain(volumes);
    let owners = images.filter_map(|image| Some(image.split_once('/')?.0.to_owned())).collect();
    (Line::new("pods", meta::uid(&tree), &tree), owners)
}

/// An EndpointSlice, split so that the endpoints of some nodes can be put together again.
#[derive(Default)]
pub(super) struct Slice {
    /// The slice without its name and endpoints, as JSON.
    pub(super) shape: String,
    pub(super) wakes: bool,
    /// The endpoints as JSON, by node. Those without a node are under the empty name.
    pub(super) endpoints: BTreeMap<String, Vec<String>>,
}

pub(super) fn slice(tree: &Tree) -> Slice {
    let mut shape = pick(tree, &["metadata.namespace", "addressType", "ports"]);
    let labels = [SERVICE_NAME, "service.kubernetes.io/headless"];
    copy_entries(tree, &mut shape, "metadata.labels", |key| labels.contains(&key));
    let mut endpoints: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for endpoint in meta::list(tree, "endpoints") {
        let kept = pick(endpoint, &["addresses", "conditions", "hints", "hostname", "nodeName"]);
        endpoints.entry(meta::text(endpoint, "nodeName").to_owned()).or_default().push(kept.to_string());
    }
    Slice { shape: shape.to_string(), wakes: meta::annotation(tree, WAKES) == Some("true"), endpoints }
}

/// Merges the endpoints that a Service has on some nodes into one slice for each shape. The result does not depend on how
/// the endpoints of other nodes are packed.
pub(super) fn merged<'a>(
    (namespace, service): (&str, &str),
    slices: impl Iterator<Item = &'a Slice>,
    nodes: &[&str],
) -> Vec<Line> {
    let mut groups = BTreeMap::<&str, BTreeSet<&str>>::new();
    let mut wakes = false;
    for slice in slices {
        wakes |= slice.wakes;
        for endpoint in nodes.iter().filter_map(|node| slice.endpoints.get(*node)).flatten() {
            groups.entry(&slice.shape).or_default().insert(endpoint);
        }
    }
    let parse = |json: &str| serde_json::from_str::<Tree>(json).unwrap_or_default();
    let group = |(shape, endpoints): (&str, BTreeSet<&str>)| {
        let mut tree = parse(shape);
        meta::set_name(&mut tree, &format!("{service}.{:x}", dhow_api::feed::hash(shape.as_bytes())));
        meta::set(&mut tree, "endpoints", endpoints.into_iter().map(parse).collect::<Vec<_>>());
        tree
    };
    let waking = wakes.then(|| {
        let name = format!("{service}.wakes");
        let labels = json!({SERVICE_NAME: service});
        json!({"metadata": {"namespace": namespace, "name": name, "labels": labels, "annotations": {WAKES: "true"}}})
    });
    groups.into_iter().map(group).chain(waking).map(|tree| line("endpointslices", &tree)).collect()
}

/// A PersistentVolume that nodes may have to act on.
pub(super) struct Volume {
    pub(super) line: Line,
    /// The name of its directory, or [`SHARES`] for a deleted volume in a share.
    pub(super) handle: String,
    /// The nodes that hold it, or should.
    pub(super) nodes: BTreeSet<String>,
}

pub(super) fn volume(tree: &Tree) -> Option<Volume> {
    let (handle, terms) = match meta::text(tree, "spec.csi.driver") {
        "dhow.dev/local" => (
            meta::text(tree, "spec.csi.volumeHandle"),
            meta::list(tree, "spec.nodeAffinity.required.nodeSelectorTerms"),
        ),
        dhow_replication::REPLICATED_DRIVER => (meta::text(tree, "spec.csi.volumeHandle"), &[][..]),
        "dhow.dev/shared" if meta::is_deleting(tree) => (SHARES, &[][..]),
        _ => return None,
    };
    let values = terms.iter().flat_map(|term| meta::list(term, "matchExpressions"));
    let values = values.flat_map(|one| meta::list(one, "values")).filter_map(Tree::as_str);
    let mut nodes: BTreeSet<String> = values.map(str::to_owned).collect();
    if let Some(record) = meta::annotation(tree, RECORD_ANNOTATION).and_then(|json| Record::parse(json).ok()) {
        let awaited = record.restore.iter().flat_map(|restore| &restore.awaited);
        nodes.extend(record.members.iter().chain(awaited).map(|node| node.as_str().to_owned()));
    }
    let mut kept = pick(tree, &["metadata", "spec"]);
    meta::remove(&mut kept, "metadata.managedFields");
    Some(Volume { line: Line::new("persistentvolumes", meta::uid(tree), &kept), handle: handle.to_owned(), nodes })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_agent_learns_the_updates_of_a_node() {
        for key in [REQUEST_ANNOTATION, RESTART_ANNOTATION, REPORT_ANNOTATION] {
            let (peer, own) =
                node(&json!({"metadata": {"name": "n", "annotations": {key: "x", "dhow.dev/key-id": "k"}}}));
            let peer = format!("{peer:?}");
            let own = format!("{own:?}");
            assert!(!peer.contains(key) && own.contains(key) && own.contains("key-id"), "{peer} {own}");
        }
    }

    #[test]
    fn a_site_learns_the_web_ports_of_a_peer_beside_its_other_annotations() {
        let annotations = json!({INGRESS_PORTS: "80=8080,9000=9000", "dhow.dev/key-id": "k"});
        let text = format!("{:?}", node(&json!({"metadata": {"name": "n", "annotations": annotations}})).0);
        assert!(text.contains("80=8080") && !text.contains("9000=") && text.contains("key-id"), "{text}");
    }
}
