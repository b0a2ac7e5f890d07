//! Ingress: routes hosts and paths to Services.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::json;

use super::{Column, Kind, Rules, Subresource, common, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// Where a class was named before it had a field.
const OLD_CLASS: &str = "kubernetes.io/ingress.class";
const PATH_TYPES: &[&str] = &["Exact", "ImplementationSpecific", "Prefix"];
/// How many hosts a cell names before it only counts.
const HOSTS_SHOWN: usize = 3;

/// Ingress.
pub(super) static INGRESS: Kind = Kind::BuiltIn(&Rules {
    group: "networking.k8s.io",
    kind: "Ingress",
    plural: "ingresses",
    short_names: &["ing"],
    schema: "io.k8s.api.networking.v1.Ingress",
    subresources: &[Subresource::Status],
    has_generation: true,
    prepare_create: |tree| {
        common::begin(tree);
        meta::set(tree, "status", json!({"loadBalancer": {}}));
    },
    prepare_update: common::keep_status,
    validate: validate_spec,
    validate_create: |tree, faults| {
        let class = meta::at(tree, "spec.ingressClassName").and_then(Tree::as_str);
        if let (Some(old), Some(class)) = (meta::annotation(tree, OLD_CLASS), class)
            && old != class
        {
            let words = "must match `ingressClassName` when both are specified";
            faults.push(Fault::invalid(format!("annotations.{OLD_CLASS}"), old, words));
        }
    },
    warnings: |tree| {
        let words = format!("annotation {OLD_CLASS:?} is deprecated, please use 'spec.ingressClassName' instead");
        let unnamed = meta::at(tree, "spec.ingressClassName").is_none();
        meta::annotation(tree, OLD_CLASS).filter(|_| unnamed).map(|_| words).into_iter().collect()
    },
    columns: &[
        Column::name(),
        Column::new("Class", "The class whose controller serves it."),
        Column::new("Hosts", "The hosts of its rules."),
        Column::new("Address", "The addresses of the Ingress."),
        Column::new("Ports", "The ports of the Ingress."),
        Column::age(),
    ],
    cells: |tree, now| {
        let class = meta::text(tree, "spec.ingressClassName");
        let ports = if meta::list(tree, "spec.tls").is_empty() { "80" } else { "80, 443" };
        vec![
            meta::name(tree).into(),
            if class.is_empty() { "<none>" } else { class }.into(),
            hosts(tree).into(),
            addresses(tree).into(),
            ports.into(),
            crate::table::age(tree, now),
        ]
    },
    ..plain()
});

fn hosts(tree: &Tree) -> String {
    let rules = meta::list(tree, "spec.rules");
    let hosts: Vec<&str> = rules.iter().map(|rule| meta::text(rule, "host")).filter(|host| !host.is_empty()).collect();
    match hosts.len() {
        0 => "*".to_owned(),
        count if count <= HOSTS_SHOWN => hosts.join(","),
        _ => format!("{} + {} more...", hosts[..HOSTS_SHOWN].join(","), rules.len() - HOSTS_SHOWN),
    }
}

fn addresses(tree: &Tree) -> String {
    let points = meta::list(tree, "status.loadBalancer.ingress").iter();
    let addresses = points.map(|point| match meta::text(point, "ip") {
        "" => meta::text(point, "hostname"),
        ip => ip,
    });
    let addresses: BTreeSet<&str> = addresses.filter(|address| !address.is_empty()).collect();
    Vec::from_iter(addresses).join(",")
}

fn validate_spec(tree: &Tree, faults: &mut Faults) {
    let path = Path::root("spec");
    let rules = meta::list(tree, "spec.rules");
    match meta::at(tree, "spec.defaultBackend") {
        Some(one) => backend(&path.field("defaultBackend"), one, faults),
        None if rules.is_empty() => {
            let words = "either `defaultBackend` or `rules` must be specified";
            faults.push(Fault::invalid(path, json!([]), words));
        }
        None => {}
    }
    let at = path.field("rules");
    for (i, rule) in rules.iter().enumerate() {
        let path = at.index(i);
        host(&path.field("host"), meta::text(rule, "host"), faults);
        if let Some(http) = meta::at(rule, "http") {
            paths(&path.field("http.paths"), meta::list(http, "paths"), faults);
        }
    }
    let at = path.field("tls");
    for (i, tls) in meta::list(tree, "spec.tls").iter().enumerate() {
        let path = at.index(i);
        let hosts = path.field("hosts");
        for (j, name) in meta::strings(tls, "hosts").enumerate() {
            dns_name(&hosts.index(j), name, faults);
        }
        let secret = meta::text(tls, "secretName");
        if !secret.is_empty() {
            validate::push_all(&path.field("secretName"), secret, validate::dns1123_subdomain(secret), faults);
        }
    }
    if let Some(class) = meta::at(tree, "spec.ingressClassName").and_then(Tree::as_str) {
        validate::push_all(&path.field("ingressClassName"), class, validate::dns1123_subdomain(class), faults);
    }
}

fn host(path: &Path<'_>, name: &str, faults: &mut Faults) {
    if name.is_empty() {
        return;
    }
    if name.parse::<IpAddr>().is_ok() {
        faults.push(Fault::invalid(path, name, "must be a DNS name, not an IP address"));
    }
    dns_name(path, name, faults);
}

/// A DNS name whose first part may be a star.
fn dns_name(path: &Path<'_>, name: &str, faults: &mut Faults) {
    let is_wildcard = name.strip_prefix("*.").is_some_and(|rest| validate::dns1123_subdomain(rest).is_empty());
    if !name.contains('*') {
        validate::push_all(path, name, validate::dns1123_subdomain(name), faults);
    } else if !is_wildcard {
        let words = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must \
                     consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character";
        faults.push(Fault::invalid(path, name, words));
    }
}

fn paths(path: &Path<'_>, paths: &[Tree], faults: &mut Faults) {
    if paths.is_empty() {
        faults.push(Fault::required(path, ""));
    }
    for (i, one) in paths.iter().enumerate() {
        let path = path.index(i);
        let ty = meta::text(one, "pathType");
        let text = meta::text(one, "path");
        let at = path.field("path");
        if ty.is_empty() {
            faults.push(Fault::required(path.field("pathType"), "pathType must be specified"));
            continue;
        }
        validate::one_of(&path.field("pathType"), ty, PATH_TYPES, faults);
        let is_free = ty == "ImplementationSpecific";
        let is_absent = is_free && text.is_empty();
        if !text.starts_with('/') && !is_absent {
            faults.push(Fault::invalid(at, text, "must be an absolute path"));
        }
        if !is_free {
            for part in ["//", "/./", "/../", "%2f", "%2F"].into_iter().filter(|part| text.contains(part)) {
                faults.push(Fault::invalid(at, text, format!("must not contain '{part}'")));
            }
            for end in ["/..", "/."].into_iter().filter(|end| text.ends_with(end)) {
                faults.push(Fault::invalid(at, text, format!("cannot end with '{end}'")));
            }
        }
        backend(&path.field("backend"), one.get("backend").unwrap_or(&Tree::Null), faults);
    }
}

fn backend(path: &Path<'_>, backend: &Tree, faults: &mut Faults) {
    let service = match (meta::at(backend, "resource"), meta::at(backend, "service")) {
        (Some(_), Some(_)) => {
            faults.push(Fault::invalid(path, "", "cannot set both resource and service backends"));
            return;
        }
        (Some(resource), None) => return common::reference(&path.field("resource"), resource, faults),
        (None, Some(service)) => service,
        (None, None) => {
            faults.push(Fault::invalid(path, "", "resource or service backend is required"));
            return;
        }
    };
    validate::required_name(&path.field("service.name"), meta::text(service, "name"), validate::dns1123_label, faults);
    match (meta::text(service, "port.name"), meta::int(service, "port.number").unwrap_or(0)) {
        ("", 0) => faults.push(Fault::required(path, "port name or number is required")),
        ("", number) => {
            validate::push_all(&path.field("service.port.number"), number, validate::port(number), faults);
        }
        (name, 0) => validate::push_all(&path.field("service.port.name"), name, validate::port_name(name), faults),
        _ => faults.push(Fault::invalid(path, "", "cannot set both port name & port number")),
    }
}
