//! Updates of the tables, read from Services, EndpointSlices, Nodes, Namespaces and NetworkPolicies.

use crate::policy::PolicySpec;
use dhow_net_types::claims::{Claim, service_claims};
use dhow_net_types::{
    Cidr, HostPorts, INGRESS_PORTS, LOAD_BALANCER_CLASS, OUTER_SERVICES, OuterServices, OuterServicesError,
    PROXY_NAME_LABEL, Proto, ServiceId, TrafficPolicy,
};
use dhow_types::{ColdSort as _, NodeName};
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::slice;
use std::sync::Arc;

/// One entry of a service's `spec.ports`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServicePort {
    /// The name by which slices refer to the port; empty for the only port of a service.
    pub name: String,
    /// The protocol.
    pub proto: Proto,
    /// The port on the service's addresses.
    pub port: u16,
    /// What is spoken there, if the service says so.
    pub app_protocol: Option<String>,
}

/// What the network needs to know of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceSpec {
    pub id: ServiceId,
    /// Its cluster addresses; empty for a headless service.
    pub addresses: Box<[IpAddr]>,
    /// Where the name points to, for a service of type `ExternalName`.
    pub external_name: Option<String>,
    pub ports: Box<[ServicePort]>,
    /// Whether nodes serve its addresses and ports. If not, a label has handed it to another proxy.
    pub is_proxied: bool,
    /// For `sessionAffinity: ClientIP`: how long a silent client keeps its endpoint.
    pub affinity_secs: Option<u32>,
    /// `internalTrafficPolicy: Local`.
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local`.
    pub external_local: bool,
    /// The ports that it claims outside the cluster's ranges.
    pub claims: Box<[Claim]>,
    /// For `type: LoadBalancer`, if the nodes themselves are to be its load balancer.
    pub load_balancer: Option<Box<LoadBalancer>>,
    /// What it asks of its callers, if anything.
    pub traffic: Option<Arc<TrafficPolicy>>,
}

/// What a service asks of nodes that stand in for a load balancer: they open its own ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadBalancer {
    /// The clients that may come; all if empty.
    pub sources: Vec<Cidr>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SliceEndpoint {
    /// Its addresses; all reach the same pod.
    pub addresses: Addresses,
    /// `conditions.ready`.
    pub ready: bool,
    /// `conditions.serving`: answers, even while it terminates.
    pub serving: bool,
    /// `conditions.terminating`.
    pub terminating: bool,
    /// The node it runs on. In a box, for the tables keep it only for those of their own node.
    pub node: Option<Box<NodeName>>,
    /// The name under which a headless service answers for it alone.
    pub hostname: Option<Box<str>>,
    /// Whose clients are to prefer it. In a box, for most have none, and a node knows a hundred thousand endpoints.
    pub hints: Option<Box<Hints>>,
}

/// The addresses of an endpoint, as a slice. Nearly all have a single one, which needs no place of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Addresses {
    One(IpAddr),
    /// Or none.
    Several(Box<[IpAddr]>),
}

impl Deref for Addresses {
    type Target = [IpAddr];

    fn deref(&self) -> &[IpAddr] {
        match self {
            Self::One(ip) => slice::from_ref(ip),
            Self::Several(all) => all,
        }
    }
}

impl FromIterator<IpAddr> for Addresses {
    fn from_iter<I: IntoIterator<Item = IpAddr>>(all: I) -> Self {
        let all: Box<[IpAddr]> = all.into_iter().collect();
        if let [ip] = *all { Self::One(ip) } else { Self::Several(all) }
    }
}

/// The clients that are to prefer an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hints {
    /// Those of these nodes (`forNodes`).
    pub nodes: Vec<NodeName>,
    /// Those of these zones (`forZones`).
    pub zones: Vec<String>,
}

/// What the network needs to know of an EndpointSlice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SliceSpec {
    /// The service it belongs to.
    pub service: ServiceId,
    /// The slice's own name.
    pub name: Arc<str>,
    /// Port name, protocol and number.
    pub ports: Box<[(String, Proto, u16)]>,
    pub endpoints: Box<[SliceEndpoint]>,
    /// Whether a connection that finds no endpoint may wait for one: it has the service's first pod made.
    pub wakes: bool,
    /// Whether a label keeps its endpoints from the Service's cluster addresses.
    pub is_headless: bool,
}

/// What the network needs to know of a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSpec {
    pub name: NodeName,
    /// The ranges of its pods' addresses.
    pub pod_cidrs: Vec<Cidr>,
    /// The ports that its proxy listens on.
    pub proxy_ports: Box<[(Proto, u16)]>,
    /// Its own addresses.
    pub addresses: Vec<IpAddr>,
    /// The zone that it is in, if it says so.
    pub zone: Option<String>,
    /// Where its QUIC endpoint answers.
    pub quic_addr: Option<SocketAddr>,
    /// Whether an administrator has selected it to serve Ingresses and Gateways.
    pub is_ingress: bool,
}

/// One change of the world that the tables take in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// A service is there or has changed.
    Service(ServiceSpec),
    ServiceGone(ServiceId),
    /// A slice is there or has changed.
    Slice(SliceSpec),
    /// A slice is gone. The fields are its namespace and its name.
    SliceGone(Arc<str>, Arc<str>),
    /// A node is there or has changed.
    Node(NodeSpec),
    NodeGone(NodeName),
    /// A network policy is there or has changed.
    Policy(PolicySpec),
    /// A network policy is gone. The fields are its namespace and its name.
    PolicyGone(Arc<str>, Arc<str>),
    /// A namespace is there or has changed. The fields are its name and its labels.
    Namespace(Arc<str>, Vec<(String, String)>),
    /// A namespace is gone.
    NamespaceGone(Arc<str>),
    /// The cluster's address ranges. All other addresses are outside.
    Ranges {
        pods: Vec<Cidr>,
        services: Vec<Cidr>,
    },
    /// The Services whose names belong to the outer cluster.
    OuterServices(OuterServices),
}

/// An object that the network cannot use.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeshError {
    /// A field is missing or has a wrong form.
    #[error("`{object}`: field `{field}` is missing or malformed")]
    Field {
        /// Kind, namespace and name of the object.
        object: String,
        /// Path of the field.
        field: &'static str,
    },
}

/// The annotation in which an agent publishes the address of its QUIC endpoint.
const QUIC_ADDRESS: &str = "dhow.dev/quic-address";
/// The label by which a slice names its service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The label of slices that a Service proxy ignores.
const HEADLESS: &str = "service.kubernetes.io/headless";
/// The annotation of the slices of a service whose pods come with the first connection.
const WAKES: &str = "dhow.dev/wakes";
/// The label by which a node says where it is.
const ZONE: &str = "topology.kubernetes.io/zone";
/// The API's default for `timeoutSeconds` of `sessionAffinity: ClientIP`: three hours.
const AFFINITY_SECS: u32 = 10_800;

impl Update {
    /// From the tree of a Service.
    pub fn service(tree: &Value) -> Result<Update, MeshError> {
        let object = Object::new("service", tree);
        let spec = object.tree.get("spec").unwrap_or(&Value::Null);
        let mut addresses = Vec::new();
        for text in texts(spec, "clusterIPs").filter(|text| !text.is_empty() && *text != "None") {
            addresses.push(text.parse().map_err(|_| object.fault("spec.clusterIPs"))?);
        }
        match text(spec, "clusterIP") {
            "" | "None" => {}
            ip => addresses.push(ip.parse().map_err(|_| object.fault("spec.clusterIP"))?),
        }
        addresses.cold_sort();
        addresses.dedup();
        let ports = array(spec, "ports").filter_map(|port| service_port(&object, port)).collect::<Result<_, _>>()?;
        let traffic = TrafficPolicy::read(tree).0;
        let external_name = (text(spec, "type") == "ExternalName").then(|| text(spec, "externalName").to_owned());
        let is_proxied = tree["metadata"]["labels"].get(PROXY_NAME_LABEL).is_none();
        Ok(Update::Service(ServiceSpec {
            is_proxied,
            id: object.id()?,
            addresses: addresses.into(),
            external_name: external_name.filter(|name| !name.is_empty()),
            ports,
            affinity_secs: (text(spec, "sessionAffinity") == "ClientIP").then(|| affinity_secs(spec)),
            internal_local: text(spec, "internalTrafficPolicy") == "Local",
            external_local: text(spec, "externalTrafficPolicy") == "Local",
            claims: service_claims(tree).into(),
            load_balancer: load_balancer(spec).map(Box::new),
            traffic: (!traffic.is_empty()).then(|| traffic.into()),
        }))
    }

    /// The service of that namespace and name is gone.
    pub fn service_gone(namespace: &str, name: &str) -> Update {
        Update::ServiceGone(ServiceId::new(namespace, name))
    }

    /// From the tree of an EndpointSlice. A slice that belongs to no service counts as gone.
    pub fn slice(tree: &Value) -> Result<Update, MeshError> {
        let object = Object::new("endpointslice", tree);
        let id = object.id()?;
        let service = tree.pointer("/metadata/labels").map_or("", |labels| text(labels, SERVICE_NAME));
        if service.is_empty() || text(tree, "addressType") == "FQDN" {
            return Ok(Update::SliceGone(id.namespace, id.name));
        }
        let mut ports = Vec::new();
        for port in array(tree, "ports") {
            // A port without number means "all ports": no service port can be mapped onto it.
            if let (Some(number), Some(proto)) = (number(port, "port"), proto(port)) {
                ports.push((text(port, "name").to_owned(), proto, number));
            }
        }
        let endpoints = array(tree, "endpoints").map(|e| slice_endpoint(&object, e)).collect::<Result<_, _>>()?;
        let service = ServiceId { namespace: id.namespace, name: service.into() };
        let wakes = tree.pointer("/metadata/annotations").is_some_and(|all| text(all, WAKES) == "true");
        let is_headless = tree["metadata"]["labels"].get(HEADLESS).is_some();
        Ok(Update::Slice(SliceSpec { service, name: id.name, ports: ports.into(), endpoints, wakes, is_headless }))
    }

    /// The slice of that namespace and name is gone.
    pub fn slice_gone(namespace: &str, name: &str) -> Update {
        Update::SliceGone(namespace.into(), name.into())
    }

    /// From the tree of a Node: `spec.podCIDRs` (or `podCIDR`), `status.addresses`, and the annotations
    /// `dhow.dev/quic-address` and `dhow.dev/extra-pod-cidrs`.
    pub fn node(tree: &Value) -> Result<Update, MeshError> {
        let object = Object::new("node", tree);
        let spec = tree.get("spec").unwrap_or(&Value::Null);
        let mut pod_cidrs: Vec<Cidr> = Vec::new();
        for range in texts(spec, "podCIDRs").chain([text(spec, "podCIDR")]).filter(|range| !range.is_empty()) {
            pod_cidrs.push(range.parse().map_err(|_| object.fault("spec.podCIDR"))?);
        }
        let extra = tree.pointer("/metadata/annotations").map(|all| text(all, dhow_net_types::EXTRA_POD_RANGES));
        pod_cidrs.extend(dhow_net_types::extra_ranges(extra).filter_map(|range| range.parse::<Cidr>().ok()));
        pod_cidrs.cold_sort();
        pod_cidrs.dedup();
        let published = tree.pointer("/metadata/annotations").map_or("", |all| text(all, QUIC_ADDRESS));
        let quic_addr = match published {
            "" => None,
            addr => Some(addr.parse().map_err(|_| object.fault("metadata.annotations[dhow.dev/quic-address]"))?),
        };
        let proxy = HostPorts::parse(text(&tree["metadata"]["annotations"], INGRESS_PORTS)).0.into_iter();
        let proxy_ports = proxy.filter(|(at, _)| at.address.is_none()).map(|(at, real)| (at.proto, real)).collect();
        // Host names are among a node's addresses too; only numbers matter here.
        let addresses = tree
            .get("status")
            .into_iter()
            .flat_map(|status| array(status, "addresses"))
            .filter_map(|address| text(address, "address").parse().ok())
            .collect();
        let name = object.id()?.name;
        let zone = tree.pointer("/metadata/labels").map_or("", |labels| text(labels, ZONE)).to_owned();
        let zone = Some(zone).filter(|zone| !zone.is_empty());
        let selection = tree["metadata"]["labels"][dhow_net_types::INGRESS_NODE_LABEL].as_str();
        let is_ingress = dhow_net_types::is_ingress_node(selection);
        Ok(Update::Node(NodeSpec {
            name: NodeName::new(name),
            pod_cidrs,
            proxy_ports,
            addresses,
            zone,
            quic_addr,
            is_ingress,
        }))
    }

    /// Reads the ranges that the control nodes publish on `kube-system`. `None` if any is missing or malformed.
    pub fn ranges(namespace: &Value) -> Option<Update> {
        let [pods, services] = dhow_net_types::CLUSTER_RANGES.map(|name| {
            let ranges = text(&namespace["metadata"]["annotations"], name).split(',');
            ranges.map(|range| range.trim().parse().ok()).collect::<Option<Vec<Cidr>>>()
        });
        Some(Update::Ranges { pods: pods?, services: services? })
    }

    /// Reads the list of outer Services from `kube-system`.
    pub fn outer_services(namespace: &Value) -> Result<Update, OuterServicesError> {
        text(&namespace["metadata"]["annotations"], OUTER_SERVICES).parse().map(Update::OuterServices)
    }

    /// The node of that name is gone.
    pub fn node_gone(name: &str) -> Update {
        Update::NodeGone(NodeName::new(name))
    }

    /// Whether it may change what the policies decide, and nothing else.
    pub fn is_policy(&self) -> bool {
        matches!(self, Update::Policy(_) | Update::PolicyGone(..) | Update::Namespace(..) | Update::NamespaceGone(_))
    }

    /// From the tree of a NetworkPolicy.
    pub fn policy(tree: &Value) -> Result<Update, MeshError> {
        PolicySpec::of(tree).map(Update::Policy)
    }

    /// The policy of that namespace and name is gone.
    pub fn policy_gone(namespace: &str, name: &str) -> Update {
        Update::PolicyGone(namespace.into(), name.into())
    }

    /// From the tree of a Namespace.
    pub fn namespace(tree: &Value) -> Result<Update, MeshError> {
        let labels = tree.pointer("/metadata/labels").and_then(Value::as_object).into_iter().flatten();
        let labels = labels.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())).collect();
        Ok(Update::Namespace(Object::new("namespace", tree).id()?.name, labels))
    }

    /// The namespace of that name is gone.
    pub fn namespace_gone(name: &str) -> Update {
        Update::NamespaceGone(name.into())
    }
}

fn load_balancer(spec: &Value) -> Option<LoadBalancer> {
    let is_ours =
        text(spec, "type") == "LoadBalancer" && matches!(text(spec, "loadBalancerClass"), "" | LOAD_BALANCER_CLASS);
    is_ours.then(|| LoadBalancer {
        sources: texts(spec, "loadBalancerSourceRanges").filter_map(|range| range.trim().parse().ok()).collect(),
    })
}

fn affinity_secs(spec: &Value) -> u32 {
    let given = spec.pointer("/sessionAffinityConfig/clientIP/timeoutSeconds").and_then(Value::as_u64);
    given.and_then(|secs| u32::try_from(secs).ok()).unwrap_or(AFFINITY_SECS)
}

/// `None` if no guest can speak its protocol: the others of its service are there all the same.
fn service_port(object: &Object<'_>, tree: &Value) -> Option<Result<ServicePort, MeshError>> {
    let proto = proto(tree)?;
    let port = number(tree, "port").ok_or_else(|| object.fault("spec.ports.port"));
    Some(port.map(|port| ServicePort {
        name: text(tree, "name").to_owned(),
        proto,
        port,
        app_protocol: Some(text(tree, "appProtocol").to_owned()).filter(|name| !name.is_empty()),
    }))
}

fn slice_endpoint(object: &Object<'_>, tree: &Value) -> Result<SliceEndpoint, MeshError> {
    let condition = |name: &str| tree.get("conditions").and_then(|c| c.get(name)).and_then(Value::as_bool);
    // The API's words: an absent `ready` means true, an absent `serving` follows `ready`.
    let ready = condition("ready").unwrap_or(true);
    let addresses = texts(tree, "addresses")
        .map(|text| text.parse().map_err(|_| object.fault("endpoints.addresses")))
        .collect::<Result<_, _>>()?;
    let optional = |name: &str| Some(text(tree, name)).filter(|text| !text.is_empty());
    let hints = tree.get("hints").unwrap_or(&Value::Null);
    let hints = Hints {
        nodes: array(hints, "forNodes").map(|one| NodeName::new(text(one, "name"))).collect(),
        zones: array(hints, "forZones").map(|one| text(one, "name").to_owned()).collect(),
    };
    Ok(SliceEndpoint {
        addresses,
        ready,
        serving: condition("serving").unwrap_or(ready),
        terminating: condition("terminating").unwrap_or(false),
        node: optional("nodeName").map(|name| Box::new(NodeName::new(name))),
        hostname: optional("hostname").map(Box::from),
        hints: (hints != Hints::default()).then(|| Box::new(hints)),
    })
}

/// A tree and how to name it in an error.
pub(crate) struct Object<'a> {
    kind: &'static str,
    tree: &'a Value,
}

impl<'a> Object<'a> {
    pub(crate) fn new(kind: &'static str, tree: &'a Value) -> Self {
        Self { kind, tree }
    }

    fn meta(&self, field: &str) -> &str {
        self.tree.get("metadata").map_or("", |meta| text(meta, field))
    }

    pub(crate) fn id(&self) -> Result<ServiceId, MeshError> {
        match self.meta("name") {
            "" => Err(self.fault("metadata.name")),
            name => Ok(ServiceId::new(self.meta("namespace"), name)),
        }
    }

    pub(crate) fn fault(&self, field: &'static str) -> MeshError {
        let object = match (self.meta("namespace"), self.meta("name")) {
            ("", name) => format!("{}/{name}", self.kind),
            (namespace, name) => format!("{}/{namespace}/{name}", self.kind),
        };
        MeshError::Field { object, field }
    }
}

pub(crate) fn text<'a>(tree: &'a Value, field: &str) -> &'a str {
    tree.get(field).and_then(Value::as_str).unwrap_or("")
}

pub(crate) fn array<'a>(tree: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    tree.get(field).and_then(Value::as_array).into_iter().flatten()
}

pub(crate) fn texts<'a>(tree: &'a Value, field: &str) -> impl Iterator<Item = &'a str> {
    array(tree, field).filter_map(Value::as_str)
}

pub(crate) fn number(tree: &Value, field: &str) -> Option<u16> {
    tree.get(field).and_then(Value::as_u64).and_then(|number| u16::try_from(number).ok())
}

/// `None` for a protocol that no guest can speak (SCTP).
pub(crate) fn proto(tree: &Value) -> Option<Proto> {
    Proto::parse(text(tree, "protocol"))
}
