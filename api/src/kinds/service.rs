//! Service: one name and one address for many Pods.
//!
//! This module defaults, preserves and validates addresses and node ports. Allocating them needs cluster state and
//! happens elsewhere.

mod addresses;

use std::collections::BTreeSet;

use serde_json::{Map, json};

use super::common::{entries, set_text};
use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// How long `ClientIP` affinity lasts when nobody says.
const AFFINITY_SECONDS: i64 = 10_800;
/// The longest that it may last: a day.
const AFFINITY_SECONDS_MAX: i64 = 86_400;
/// Where load balancers ask whether a node has endpoints.
const HEALTH_PORT: &str = "spec.healthCheckNodePort";
const TYPES: &[&str] = &["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];

/// Service.
pub(super) static SERVICE: Kind = Kind::BuiltIn(&Rules {
    kind: "Service",
    plural: "services",
    short_names: &["svc"],
    categories: &["all"],
    schema: "io.k8s.api.core.v1.Service",
    subresources: &[Subresource::Proxy, Subresource::Status],
    allow_create_on_update: true,
    returns_deleted: true,
    name_faults: validate::dns1123_label,
    default,
    prepare_create: |tree| {
        addresses::settle(tree, None);
        meta::set(tree, "status", json!({"loadBalancer": {}}));
    },
    prepare_update: |new, old| {
        common::restore(new, old, "status");
        keep_allocated(new, old);
        addresses::settle(new, Some(old));
    },
    validate: validate_spec,
    validate_update,
    columns: &[
        Column::name(),
        Column::new("Type", "The type of the Service."),
        Column::new("Cluster-IP", "The cluster IP address."),
        Column::new("External-IP", "The external IP address."),
        Column::new("Port(s)", "The ports, each followed by its node port after a colon."),
        Column::age(),
        Column::new("Selector", "The label selector for the Pods.").wide(),
    ],
    cells: |tree, now| {
        vec![
            meta::name(tree).into(),
            service_type(tree).into(),
            shown_ip(tree).into(),
            shown_external(tree).into(),
            shown_ports(tree).into(),
            crate::table::age(tree, now),
            shown_selector(tree).into(),
        ]
    },
    field_labels: &["spec.clusterIP", "spec.type"],
    fields: |tree| {
        ["spec.clusterIP", "spec.type"].into_iter().map(|path| (path, meta::text(tree, path).to_owned())).collect()
    },
    ..plain()
});

fn service_type(tree: &Tree) -> &str {
    meta::text(tree, "spec.type")
}

fn default(tree: &mut Tree) {
    let spec = meta::map_of(tree).entry("spec").or_insert(Tree::Null);
    for port in entries(spec, "ports") {
        set_text(port, "protocol", "TCP");
        let target = port.get("targetPort");
        if target.is_none_or(|target| target.is_null() || target == "" || target.as_i64() == Some(0)) {
            let number = port.get("port").cloned().unwrap_or(Tree::Null);
            meta::set(port, "targetPort", number);
        }
    }
    set_text(spec, "sessionAffinity", "None");
    if meta::text(spec, "sessionAffinity") == "ClientIP" {
        meta::set_default(spec, "sessionAffinityConfig.clientIP.timeoutSeconds", AFFINITY_SECONDS);
    } else {
        meta::remove(spec, "sessionAffinityConfig");
    }
    set_text(spec, "type", "ClusterIP");
    let ty = meta::text(spec, "type").to_owned();
    let outside = ty == "NodePort" || ty == "LoadBalancer";
    if outside {
        set_text(spec, "externalTrafficPolicy", "Cluster");
    }
    if outside || ty == "ClusterIP" {
        set_text(spec, "internalTrafficPolicy", "Cluster");
    }
    if ty == "LoadBalancer" {
        meta::set_default(spec, "allocateLoadBalancerNodePorts", true);
    }
}

/// A manifest that is applied again does not know what was drawn for it: that stays.
fn keep_allocated(new: &mut Tree, old: &Tree) {
    let has_ip = |tree: &Tree| service_type(tree) != "ExternalName";
    if has_ip(new) && has_ip(old) {
        addresses::keep(new, old);
    } else if has_ip(old) {
        let unchanged = |field| meta::at(new, field) == meta::at(old, field);
        if unchanged("spec.clusterIP") {
            meta::remove(new, "spec.clusterIP");
            meta::remove(new, "spec.clusterIPs");
        }
        for field in ["spec.ipFamilies", "spec.ipFamilyPolicy", "spec.internalTrafficPolicy"] {
            meta::remove(new, field);
        }
    }
    if needs_node_ports(new) && needs_node_ports(old) {
        keep_node_ports(new, old);
    } else if needs_node_ports(old) {
        drop_node_ports(new, old);
    }
    let was = meta::int(old, HEALTH_PORT).unwrap_or(0);
    let is = meta::int(new, HEALTH_PORT).unwrap_or(0);
    match (needs_health_port(old), needs_health_port(new)) {
        (true, true) if is == 0 && was != 0 => meta::set(new, HEALTH_PORT, was),
        (true, false) if is == was => drop(meta::remove(new, HEALTH_PORT)),
        _ => {}
    }
}

fn keep_node_ports(new: &mut Tree, old: &Tree) {
    let known = |port: &Tree| -> Option<i64> {
        let same = |other: &&Tree| ["port", "protocol"].iter().all(|field| other.get(field) == port.get(field));
        meta::list(old, "spec.ports").iter().find(same).and_then(|other| meta::int(other, "nodePort"))
    };
    // One number may serve one port a protocol, as DNS has it.
    let id = |port: &Tree, number: i64| (meta::text(port, "protocol").to_owned(), number);
    let mut used: BTreeSet<(String, i64)> = meta::list(new, "spec.ports")
        .iter()
        .filter_map(|port| meta::int(port, "nodePort").map(|number| id(port, number)))
        .collect();
    for port in entries(new, "spec.ports") {
        if meta::int(port, "nodePort").unwrap_or(0) == 0
            && let Some(number) = known(port).filter(|number| used.insert(id(port, *number)))
        {
            meta::set(port, "nodePort", number);
        }
    }
}

/// A service that turns inward gives back the ports that it does not ask for by other numbers.
fn drop_node_ports(new: &mut Tree, old: &Tree) {
    let old: BTreeSet<i64> =
        meta::list(old, "spec.ports").iter().filter_map(|port| meta::int(port, "nodePort")).collect();
    for port in entries(new, "spec.ports") {
        if meta::int(port, "nodePort").is_some_and(|number| old.contains(&number)) {
            meta::remove(port, "nodePort");
        }
    }
    meta::remove(new, "spec.externalTrafficPolicy");
    meta::remove(new, "spec.allocateLoadBalancerNodePorts");
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let ty = service_type(tree);
    let empty = Tree::Object(Map::new());
    let spec = tree.get("spec").unwrap_or(&empty);
    let ports = meta::list(spec, "ports");
    let headless = meta::text(spec, "clusterIP") == "None";
    if ports.is_empty() && !headless && ty != "ExternalName" {
        faults.push(Fault::required(path.field("ports"), ""));
    }
    match ty {
        "LoadBalancer" | "NodePort" if headless => {
            let words = match ty {
                "LoadBalancer" => "may not be set to 'None' for LoadBalancer services",
                _ => "may not be set to 'None' for NodePort services",
            };
            faults.push(Fault::invalid(path.field("clusterIPs[0]"), "None", words));
        }
        "ExternalName" => external_name(&path, spec, faults),
        _ => {}
    }
    check_ports(&path.field("ports"), ports, ty, faults);
    validate::labels(&path.field("selector"), spec.get("selector"), faults);
    affinity(&path, spec, faults);
    validate::required_one_of(&path.field("type"), ty, TYPES, faults);
    if ty != "ExternalName" {
        addresses::check(&path, spec, faults);
    }
    for (i, ip) in meta::strings(spec, "externalIPs").enumerate() {
        validate::push_all(&path.field("externalIPs").index(i), ip, validate::ip(ip), faults);
    }
    let outside = ty == "NodePort" || ty == "LoadBalancer";
    let external = meta::text(spec, "externalTrafficPolicy");
    if !outside && !external.is_empty() {
        let words = "may only be set for externally-accessible services";
        faults.push(Fault::invalid(path.field("externalTrafficPolicy"), external, words));
    } else {
        validate::one_of(&path.field("externalTrafficPolicy"), external, &["Cluster", "Local"], faults);
    }
    check_health_port(&path.field("healthCheckNodePort"), tree, faults);
    let internal = meta::text(spec, "internalTrafficPolicy");
    validate::one_of(&path.field("internalTrafficPolicy"), internal, &["Cluster", "Local"], faults);
}

fn check_health_port(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    let Some(port) = meta::int(tree, HEALTH_PORT).filter(|port| *port != 0) else { return };
    if needs_health_port(tree) {
        validate::push_all(path, port, validate::port(port), faults);
    } else {
        let words = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        faults.push(Fault::invalid(path, port, words));
    }
}

fn external_name(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    for fields in [&["clusterIPs", "clusterIP"][..], &["ipFamilies"], &["ipFamilyPolicy"]] {
        if fields.iter().any(|field| !meta::text(spec, field).is_empty() || !meta::list(spec, field).is_empty()) {
            faults.push(Fault::forbidden(path.field(fields[0]), "may not be set for ExternalName services"));
        }
    }
    validate::required_name(
        &path.field("externalName"),
        meta::text(spec, "externalName").trim_end_matches('.'),
        validate::dns1123_subdomain,
        faults,
    );
}

fn check_ports(path: &Path<'_>, ports: &[Tree], ty: &str, faults: &mut Faults) {
    let mut names = BTreeSet::new();
    let mut numbers = BTreeSet::new();
    let mut node_ports = BTreeSet::new();
    for (i, port) in ports.iter().enumerate() {
        let path = path.index(i);
        let before = faults.len();
        match meta::text(port, "name") {
            "" if ports.len() > 1 => faults.push(Fault::required(path.field("name"), "")),
            "" => {}
            name => {
                validate::push_all(&path.field("name"), name, validate::dns1123_label(name), faults);
                if faults.len() == before && !names.insert(name) {
                    faults.push(Fault::duplicate(path.field("name"), name));
                }
            }
        }
        let number = meta::int(port, "port").unwrap_or(0);
        validate::push_all(&path.field("port"), number, validate::port(number), faults);
        let protocol = meta::text(port, "protocol");
        validate::required_one_of(&path.field("protocol"), protocol, &["SCTP", "TCP", "UDP"], faults);
        if port.get("targetPort").is_some_and(|target| !target.is_null()) || ty != "ExternalName" {
            super::pod::port_or_name(&path.field("targetPort"), port.get("targetPort"), faults);
        }
        if !numbers.insert((protocol, number)) {
            faults.push(Fault::duplicate(path, json!({"port": number, "protocol": protocol})));
        }
        let node_port = meta::int(port, "nodePort").unwrap_or(0);
        if node_port != 0 && (ty == "ClusterIP" || ty == "ExternalName") {
            let words = format!("may not be used when `type` is '{ty}'");
            faults.push(Fault::forbidden(path.field("nodePort"), words));
        } else if node_port != 0 {
            validate::push_all(&path.field("nodePort"), node_port, validate::port(node_port), faults);
            if !node_ports.insert((protocol, node_port)) {
                faults.push(Fault::duplicate(path.field("nodePort"), node_port));
            }
        }
    }
}

fn affinity(path: &Path<'_>, spec: &Tree, faults: &mut Faults) {
    validate::required_one_of(
        &path.field("sessionAffinity"),
        meta::text(spec, "sessionAffinity"),
        &["ClientIP", "None"],
        faults,
    );
    let at = "sessionAffinityConfig.clientIP.timeoutSeconds";
    if let Some(seconds) = meta::int(spec, at).filter(|seconds| !(1..=AFFINITY_SECONDS_MAX).contains(seconds)) {
        let words = format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}");
        faults.push(Fault::invalid(path.field(at), seconds, words));
    }
}

fn validate_update(new: &Tree, old: &Tree, faults: &mut Faults) {
    addresses::check_update(new, old, faults);
    let was = meta::int(old, HEALTH_PORT).unwrap_or(0);
    let is = meta::int(new, HEALTH_PORT);
    if needs_health_port(old) && needs_health_port(new) && was != 0 && is != Some(was) {
        faults.push(Fault::forbidden(HEALTH_PORT, "field is immutable"));
    }
}

fn shown_ip(tree: &Tree) -> &str {
    let first = meta::list(tree, "spec.clusterIPs").first().and_then(Tree::as_str);
    let ip = first.unwrap_or_else(|| meta::text(tree, "spec.clusterIP"));
    if ip.is_empty() { "<none>" } else { ip }
}

fn shown_external(tree: &Tree) -> String {
    let given: Vec<&str> = meta::strings(tree, "spec.externalIPs").collect();
    let given = given.join(",");
    match service_type(tree) {
        "ClusterIP" | "NodePort" if given.is_empty() => "<none>".to_owned(),
        "ClusterIP" | "NodePort" => given,
        "LoadBalancer" => {
            let ingress = meta::list(tree, "status.loadBalancer.ingress").iter().map(|entry| {
                let ip = meta::text(entry, "ip");
                if ip.is_empty() { meta::text(entry, "hostname") } else { ip }
            });
            let ingress: Vec<&str> = ingress.filter(|text| !text.is_empty()).collect();
            match (ingress.join(","), given) {
                (ingress, given) if ingress.is_empty() && given.is_empty() => "<pending>".to_owned(),
                (ingress, given) if given.is_empty() => ingress,
                (ingress, given) if ingress.is_empty() => given,
                (ingress, given) => format!("{ingress},{given}"),
            }
        }
        "ExternalName" => meta::text(tree, "spec.externalName").to_owned(),
        _ => "<unknown>".to_owned(),
    }
}

fn shown_ports(tree: &Tree) -> String {
    let port = |port: &Tree| {
        let number = meta::int(port, "port").unwrap_or(0);
        let protocol = meta::text(port, "protocol");
        match meta::int(port, "nodePort").unwrap_or(0) {
            0 => format!("{number}/{protocol}"),
            node_port => format!("{number}:{node_port}/{protocol}"),
        }
    };
    let ports: Vec<String> = meta::list(tree, "spec.ports").iter().map(port).collect();
    if ports.is_empty() { "<none>".to_owned() } else { ports.join(",") }
}

fn shown_selector(tree: &Tree) -> String {
    let mut labels: Vec<String> =
        meta::texts(tree, "spec.selector").map(|(key, value)| format!("{key}={value}")).collect();
    labels.sort_unstable();
    if labels.is_empty() { "<none>".to_owned() } else { labels.join(",") }
}

/// Whether the ports of the service are opened on nodes.
pub fn needs_node_ports(tree: &Tree) -> bool {
    match service_type(tree) {
        "NodePort" => true,
        "LoadBalancer" => meta::at(tree, "spec.allocateLoadBalancerNodePorts") != Some(&Tree::Bool(false)),
        _ => false,
    }
}

/// Whether load balancers are to ask each node if it has endpoints.
pub fn needs_health_port(tree: &Tree) -> bool {
    service_type(tree) == "LoadBalancer" && meta::text(tree, "spec.externalTrafficPolicy") == "Local"
}
