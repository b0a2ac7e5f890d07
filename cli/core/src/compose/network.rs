//! Converts ports, host names and networks.
//!
//! Each name of a service is a headless Service, so that every port is reachable without being declared. Published
//! ports are a second Service, of type LoadBalancer, which the nodes open. A name that several services share selects
//! their Pods by a label.

use super::container::environment;
use super::convert::{Context, Service};
use super::image::EXTERNAL_KEY;
use super::mounts::declared;
use super::node::Node;
use super::normalize::port_range;
use super::select::Selected;
use super::{PROJECT_LABEL, SERVICE_LABEL, object_name};
use crate::project::host_ports::{self, HOST_NAME, HostPort};
use serde_json::{Value as Tree, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The port on which the node receives messages for a subscriber. A handler must not serve HTTP on it.
const MESSAGING_PORT: u16 = 4223;

/// The address of [`HOST_NAME`].
const HOST_IP: &str = "169.254.68.1";

/// The prefix of the label of the Pods that share a name.
const NAME_LABEL_PREFIX: &str = "compose-name.dhow.dev/";

/// A port that is opened outside the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublishedPort {
    /// The port of the nodes, unless the cluster chooses it.
    pub published: Option<u16>,
    /// The only address to open it on.
    pub host_ip: Option<IpAddr>,
    /// The container's port.
    pub target: u16,
    /// `TCP` or `UDP`.
    pub protocol: &'static str,
}

/// The network side of one service.
#[derive(Default)]
pub(super) struct Network {
    pub(super) published: Vec<PublishedPort>,
    /// `ports` of the container.
    pub(super) container_ports: Vec<Tree>,
    /// Its Services.
    pub(super) objects: Vec<Tree>,
    /// The keys of the labels for the names that it shares.
    pub(super) labels: Vec<String>,
}

impl Network {
    pub(super) fn of(context: &Context<'_>, service: &Selected<'_>) -> Self {
        let Selected { name, node, .. } = service;
        let published = published_ports(node);
        let declared = declared_ports(node);
        let mut network =
            Self { container_ports: container_ports(&declared, &published), published, ..Self::default() };
        let mut hosts = host_names(context, service);
        for alias in aliases(service).keys() {
            let host = object_name(alias);
            if let Some(object) = shared_name(context, service, alias) {
                network.objects.push(object);
                network.labels.push(format!("{NAME_LABEL_PREFIX}{host}"));
                // Two services whose own names have the same DNS label must still collide.
                if alias == name || host != object_name(name) {
                    hosts.remove(&host);
                }
            }
        }
        let selector = json!({PROJECT_LABEL: context.project.name, SERVICE_LABEL: name});
        let mut add = |object_name: &str, mut spec: Tree| {
            spec["selector"] = selector.clone();
            // Compose routes to a container whatever its health is.
            spec["publishNotReadyAddresses"] = json!(true);
            let mut object = context.object("Service", object_name, Some(name));
            object["spec"] = spec;
            network.objects.push(object);
        };
        let ports: Tree = declared.iter().map(|(port, protocol)| service_port(*port, *port, protocol)).collect();
        for host in hosts {
            add(&host, json!({"clusterIP": "None", "ports": ports}));
        }
        for (suffix, kind, is_fixed) in [("published", "LoadBalancer", true), ("node-ports", "NodePort", false)] {
            let own = network.published.iter().filter(|it| it.host_ip.is_none() && it.published.is_some() == is_fixed);
            let ports: Vec<_> =
                own.map(|it| service_port(it.published.unwrap_or(it.target), it.target, it.protocol)).collect();
            if !ports.is_empty() {
                // By default, a load balancer also opens a node port for each of its ports.
                let allocates = is_fixed.then_some(false);
                let spec = json!({"type": kind, "ports": ports, "allocateLoadBalancerNodePorts": allocates});
                add(&object_name(&format!("{name}-{suffix}")), spec);
            }
        }
        check_networks(context, node);
        network
    }
}

/// Returns the Service for a name that several services have. Those of inactive profiles count, as they may be running.
fn shared_name(context: &Context<'_>, service: &Selected<'_>, alias: &str) -> Option<Tree> {
    let inside = context.defined.iter().filter(|other| other.node.raw()[EXTERNAL_KEY].is_null());
    let peers: Vec<_> = inside.filter_map(|other| Some((other, aliases(other).remove(alias)?))).collect();
    let [(_, first), _, ..] = &peers[..] else { return None };
    if peers.iter().any(|(_, networks)| networks != first) {
        service.node.warn(format!("`{alias}` names services on different networks, but resolves to all of them"));
    }
    let ports: BTreeSet<_> = peers.iter().flat_map(|(peer, _)| declared_ports(&peer.node)).collect();
    let ports: Tree = ports.iter().map(|(port, protocol)| service_port(*port, *port, protocol)).collect();
    let host = object_name(alias);
    let mut object = context.object("Service", &host, None);
    let selector = json!({PROJECT_LABEL: context.project.name, format!("{NAME_LABEL_PREFIX}{host}"): "true"});
    object["spec"] =
        json!({"clusterIP": "None", "ports": ports, "selector": selector, "publishNotReadyAddresses": true});
    Some(object)
}

/// Returns the names that a service can share, each with its networks. A `container_name` is unique, and a link's
/// alias means one service to the service that declares it.
fn aliases<'a>(service: &Selected<'a>) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
    let mut aliases = BTreeMap::<_, BTreeSet<_>>::new();
    let tree = service.node.raw();
    for network in networks(tree) {
        let given = tree["networks"][network]["aliases"].as_array().into_iter().flatten().chain([&tree["hostname"]]);
        for alias in given.filter_map(Tree::as_str).chain([service.name]) {
            aliases.entry(alias).or_default().insert(network);
        }
    }
    aliases
}

fn networks(service: &Tree) -> BTreeSet<&str> {
    let own: BTreeSet<_> = service["networks"].as_object().into_iter().flatten().map(|(name, _)| &**name).collect();
    if own.is_empty() { ["default"].into() } else { own }
}

/// Returns whether a Service is for a shared name that none of these workloads has.
pub fn is_unused_shared_name(service: &Tree, workloads: &[Tree]) -> bool {
    let label = format!("{NAME_LABEL_PREFIX}{}", dhow_api::meta::name(service));
    service["spec"]["selector"][&label].is_string()
        && workloads.iter().all(|it| it["spec"]["template"]["metadata"]["labels"][&label].is_null())
}

/// Returns the container ports in `ports` and `expose`.
fn declared_ports(service: &Node<'_>) -> BTreeSet<(u16, &'static str)> {
    let published = published_ports(service).into_iter().map(|port| (port.target, port.protocol));
    published.chain(service.get("expose").items().iter().filter_map(exposed_ports).flatten()).collect()
}

/// Returns the Services that point the names of a service at a host, or the entries of the Pods' hosts files for an
/// address.
pub(super) fn external(context: &Context<'_>, service: &Selected<'_>, key: &Node<'_>) -> (Vec<Tree>, Vec<Tree>) {
    let is_host = |text: &str| {
        text.split('.').all(|label| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))
    };
    let parse = |text: &str| (text.parse::<IpAddr>().is_ok() || is_host(text)).then(|| text.to_lowercase());
    let expected = "a host name or an IP address, without a port";
    let Some(target) = key.parse(expected, parse) else { return Default::default() };
    let ip = target.parse::<IpAddr>().ok();
    let is_local = is_on_this_machine(service);
    let ports = external_ports(service);
    for other in local_service_ports(context).iter().filter(|other| is_local && !ports.contains(other)) {
        if let Some(own) = ports.iter().find(|own| (own.alias, own.called) == (other.alias, other.called)) {
            key.error(format!(
                "ports {} and {} would share an address: publish another one",
                own.machine, other.machine
            ));
        }
    }
    let target = match (is_local, ports.first().map(|port| port.alias)) {
        (true, None) => {
            key.warn("no port of this machine is opened for it: list the server's port in `ports`");
            HOST_NAME.to_owned()
        }
        (true, Some(1)) => HOST_NAME.to_owned(),
        (true, Some(alias)) => format!("{alias}.{HOST_NAME}"),
        (false, _) => {
            for HostPort { called, machine, .. } in ports.iter().filter(|port| port.called != port.machine) {
                key.warn(format!("ports are translated only for `localhost`: use port {machine} instead of {called}"));
            }
            target
        }
    };
    let names = host_names(context, service);
    if ip.is_some() && !is_local {
        if service.name.contains('_') {
            key.error("a service with `_` in its name needs a host name here, not an address");
        }
        return (Vec::new(), vec![json!({"ip": target, "hostnames": names})]);
    }
    let alias = |name: &String| {
        let mut object = context.object("Service", name, Some(service.name));
        object["spec"] = json!({"type": "ExternalName", "externalName": target});
        object
    };
    (names.iter().map(alias).collect(), Vec::new())
}

fn is_on_this_machine(service: &Selected<'_>) -> bool {
    let target = service.node.raw()[EXTERNAL_KEY].as_str().unwrap_or_default().to_lowercase();
    target == "localhost" || target == HOST_NAME || target.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns the TCP ports of an external service. If any is translated, the service gets an alias.
fn external_ports(service: &Selected<'_>) -> Vec<HostPort> {
    let published = published_ports(&service.node).into_iter().filter(|port| port.protocol == "TCP");
    let pairs: Vec<(u16, u16)> = published.filter_map(|port| Some((port.target, port.published?))).collect();
    // Programs may use the published number too, unless it is also a container port.
    let ports: BTreeMap<u16, u16> = pairs.iter().map(|(_, port)| (*port, *port)).chain(pairs.iter().copied()).collect();
    // Running Pods and unselected Services keep an alias, so it must not depend on the other services.
    let translated = ports.iter().find(|(called, machine)| called != machine);
    let alias = translated.and_then(|(_, machine)| u8::try_from(2 + *machine % 254).ok()).unwrap_or(1);
    ports.into_iter().map(|(called, machine)| HostPort { alias, called, machine }).collect()
}

/// Returns the ports of the external services on this machine, and those that a service's variables name.
pub(super) fn all_host_ports(context: &Context<'_>) -> BTreeSet<HostPort> {
    let mut ports = local_service_ports(context);
    for value in context.enabled.iter().flat_map(|service| environment(context, &service.node).into_values()) {
        ports.extend(host_ports::in_text(&value));
    }
    ports
}

fn local_service_ports(context: &Context<'_>) -> BTreeSet<HostPort> {
    context.enabled.iter().filter(|service| is_on_this_machine(service)).flat_map(external_ports).collect()
}

/// Converts `extra_hosts` to `hostAliases`.
pub(super) fn extra_hosts(service: &Node<'_>) -> Vec<Tree> {
    let parse = |text: &str| {
        let (host, ip) = text.split_once('=').or_else(|| text.split_once(':'))?;
        let ip = if ip == "host-gateway" { HOST_IP } else { ip.trim_matches(['[', ']']) };
        Some(json!({"ip": ip.parse::<IpAddr>().ok()?.to_string(), "hostnames": [host.to_lowercase()]}))
    };
    service.get("extra_hosts").items().iter().filter_map(|entry| entry.parse("HOST=IP", parse)).collect()
}

/// Returns the names of the Services through which other services reach a service.
fn host_names(context: &Context<'_>, service: &Selected<'_>) -> BTreeSet<String> {
    let mut names = vec![service.name.to_owned()];
    names.extend(["container_name", "hostname"].iter().filter_map(|key| service.node.get(key).text()));
    names.extend(service.node.get("networks").entries().iter().flat_map(|(_, entry)| entry.get("aliases").texts()));
    let links = context.enabled.iter().flat_map(|other| other.node.get("links").texts());
    names.extend(links.filter_map(|link| Some(link.strip_prefix(service.name)?.strip_prefix(':')?.to_owned())));
    let label = |name: &String| {
        let label = object_name(name);
        // Nodes ignore case, and take `_` for `-`.
        if label != name.to_lowercase().replace('_', "-") {
            service.node.warn(format!("no Service can be named `{name}`: other services must use `{label}`"));
        }
        label
    };
    names.iter().map(label).collect()
}

/// Reports each port of the nodes that has two uses.
pub(super) fn check_published(context: &Context<'_>, services: &[Service]) {
    let mut taken: BTreeMap<_, Vec<(Option<IpAddr>, &str)>> = BTreeMap::new();
    for Service { name, published, .. } in services {
        for PublishedPort { published, host_ip, protocol, .. } in published {
            let Some(port) = published else { continue };
            let users = taken.entry((port, protocol)).or_default();
            match users.iter().find(|(ip, _)| ip.is_none() || host_ip.is_none() || ip == host_ip) {
                None => users.push((*host_ip, name.as_str())),
                Some((_, other)) => {
                    let message = format!("port {port} is already published by `{other}`: change or remove one entry");
                    context.root.get("services").get(name).get("ports").error(message);
                }
            }
        }
    }
}

/// Returns the entries of `ports`, without repetitions.
fn published_ports(service: &Node<'_>) -> Vec<PublishedPort> {
    let mut ports = Vec::new();
    for port in service.get("ports").items().iter().filter_map(published_port) {
        if !ports.contains(&port) {
            ports.push(port);
        }
    }
    ports
}

fn published_port(entry: &Node<'_>) -> Option<PublishedPort> {
    let mode = entry.get("mode");
    mode.parse("ingress or host", |text| ["ingress", "host"].contains(&text).then_some(()));
    for key in ["name", "app_protocol"] {
        entry.get(key).ignore("it only documents the port");
    }
    let host_ip = entry.get("host_ip").parse("an IP address", |text| text.parse::<IpAddr>().ok());
    let host_ip = host_ip.filter(|ip| !ip.is_unspecified());
    let any = |text: &str| if text.is_empty() || text == "0" { Some(Vec::new()) } else { port_range(text).ok() };
    let range = entry.get("published").parse("a port from 1 to 65535, or a range", any).unwrap_or_default();
    if let [first, _, ..] = range[..] {
        entry.warn(format!("only the first port of the range is used: {first}"));
    }
    if host_ip.is_some() && range.is_empty() {
        entry.error("a port with a host address needs a published port");
    }
    let protocol = entry.get("protocol").parse("tcp or udp", protocol);
    let target = entry.get("target");
    target.required_text();
    let target = target.parse("a port from 1 to 65535", |text| text.parse().ok().filter(|port| *port > 0))?;
    let protocol = protocol.unwrap_or("TCP");
    if host_ip.is_some() && (target, protocol) == (MESSAGING_PORT, "TCP") {
        entry.error(format!("port {MESSAGING_PORT} is for messages and cannot have a host address: use `expose`"));
    }
    Some(PublishedPort { published: range.first().copied(), host_ip, target, protocol })
}

fn exposed_ports(entry: &Node<'_>) -> Option<Vec<(u16, &'static str)>> {
    entry.parse("PORT[-PORT][/PROTOCOL]", |text| {
        let (range, name) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = protocol(name)?;
        Some(port_range(range).ok()?.into_iter().map(|port| (port, protocol)).collect())
    })
}

fn protocol(name: &str) -> Option<&'static str> {
    ["TCP", "UDP"].into_iter().find(|known| known.eq_ignore_ascii_case(name))
}

fn service_port(port: u16, target: u16, protocol: &str) -> Tree {
    let name = format!("{}-{port}", protocol.to_lowercase());
    json!({"name": name, "port": port, "targetPort": target, "protocol": protocol})
}

/// Returns the container's ports. A Service cannot be limited to one address, so such ports are host ports.
fn container_ports(declared: &BTreeSet<(u16, &str)>, published: &[PublishedPort]) -> Vec<Tree> {
    let mut ports = Vec::new();
    for (target, protocol) in declared.iter().filter(|port| **port != (MESSAGING_PORT, "TCP")) {
        let plain = json!({"containerPort": target, "protocol": protocol});
        let before = ports.len();
        for port in published.iter().filter(|port| (port.target, port.protocol) == (*target, protocol)) {
            if let Some(ip) = port.host_ip {
                let mut bound = plain.clone();
                (bound["hostIP"], bound["hostPort"]) = (json!(ip.to_string()), json!(port.published));
                ports.push(bound);
            }
        }
        if ports.len() == before {
            ports.push(plain);
        }
    }
    ports
}

fn check_networks(context: &Context<'_>, service: &Node<'_>) {
    let mut used = service.get("networks").entries();
    used.retain(|(name, _)| *name != "default");
    if context.root.get("networks").raw().get("default").is_some() {
        used.push(("default", service.clone()));
    }
    for definition in used.iter().filter_map(|(name, user)| declared(context, "networks", name, user)) {
        definition.get("name").ignore("a network belongs to one project");
    }
}

/// Returns a policy that admits only services with a common network, and whether any service has none with this one.
pub(super) fn policy(context: &Context<'_>, service: &Selected<'_>) -> (Tree, bool) {
    let own = networks(service.node.raw());
    // Services that are not enabled count too, because they can be started later.
    let peers = context.defined.iter().filter(|other| !networks(other.node.raw()).is_disjoint(&own));
    let peers: BTreeSet<_> = peers.map(|other| other.name).collect();
    let mut rules = vec![json!({"from": [{"podSelector": {
        "matchLabels": {PROJECT_LABEL: context.project.name},
        "matchExpressions": [{"key": SERVICE_LABEL, "operator": "In", "values": peers}],
    }}]})];
    let mut published = published_ports(&service.node);
    // This rule admits every client. Those on the node's loopback need none.
    published.retain(|port| !port.host_ip.is_some_and(|ip| ip.to_canonical().is_loopback()));
    if !published.is_empty() {
        let ports: Tree =
            published.iter().map(|port| json!({"port": port.target, "protocol": port.protocol})).collect();
        rules.push(json!({"ports": ports}));
    }
    let mut object = context.object("NetworkPolicy", &object_name(service.name), Some(service.name));
    object["spec"] = json!({
        "podSelector": {"matchLabels": object["metadata"]["labels"]}, "policyTypes": ["Ingress"], "ingress": rules,
    });
    (object, peers.len() < context.defined.len())
}
