//! EndpointSlice: a subset of a Service's backends.

use std::net::IpAddr;

use super::common::{self, entries, set_text, with_rest};
use super::{Column, Kind, Rules, plain};
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// Most endpoints in one slice.
const ENDPOINTS_MAX: usize = 1000;
/// Most ports in one slice.
const PORTS_MAX: usize = 20_000;
/// Most addresses of one endpoint.
const ADDRESSES_MAX: usize = 100;

/// EndpointSlice.
pub static ENDPOINT_SLICE: Kind = Kind::BuiltIn(&Rules {
    group: "discovery.k8s.io",
    kind: "EndpointSlice",
    plural: "endpointslices",
    schema: "io.k8s.api.discovery.v1.EndpointSlice",
    has_generation: true,
    default: |tree| {
        for port in entries(tree, "ports") {
            meta::set_default(port, "name", "");
            set_text(port, "protocol", "TCP");
        }
    },
    prepare_create: |tree| meta::set_generation(tree, 1),
    prepare_update: |new, old| {
        let content = |tree: &Tree| ["endpoints", "ports", "addressType"].map(|field| tree.get(field).cloned());
        let bump = i64::from(content(new) != content(old));
        meta::set_generation(new, meta::generation(old) + bump);
    },
    validate: validate_slice,
    validate_update: |new, old, faults| {
        let path = Path::root("addressType");
        validate::immutable(&path, new.get("addressType"), old.get("addressType"), faults);
    },
    columns: &[
        Column::name(),
        Column::new("AddressType", "Whether addresses are IPv4, IPv6 or names."),
        Column::new("Ports", "The ports of each endpoint."),
        Column::new("Endpoints", "The addresses."),
        Column::age(),
    ],
    cells: |tree, now| {
        let addresses: Vec<String> = meta::list(tree, "endpoints")
            .iter()
            .flat_map(|endpoint| meta::list(endpoint, "addresses"))
            .filter_map(Tree::as_str)
            .map(str::to_owned)
            .collect();
        let ports: Vec<String> = meta::list(tree, "ports").iter().map(port_text).collect();
        vec![
            meta::name(tree).into(),
            meta::text(tree, "addressType").into(),
            with_rest(&ports, "<unset>").into(),
            with_rest(&addresses, "<unset>").into(),
            crate::table::age(tree, now),
        ]
    },
    ..plain()
});

fn port_text(port: &Tree) -> String {
    match (meta::int(port, "port"), meta::at(port, "name").and_then(Tree::as_str)) {
        (Some(number), _) => number.to_string(),
        (None, Some(name)) => name.to_owned(),
        (None, None) => "*".to_owned(),
    }
}

fn validate_slice(tree: &Tree, faults: &mut Faults) {
    let address_type = meta::text(tree, "addressType");
    validate::required_one_of(&Path::root("addressType"), address_type, &["FQDN", "IPv4", "IPv6"], faults);
    let endpoints = meta::list(tree, "endpoints");
    let path = Path::root("endpoints");
    if endpoints.len() > ENDPOINTS_MAX {
        faults.push(Fault::too_many(path, endpoints.len(), ENDPOINTS_MAX));
        return;
    }
    for (i, endpoint) in endpoints.iter().enumerate() {
        let path = path.index(i);
        let path = path.field("addresses");
        let addresses = meta::list(endpoint, "addresses");
        if addresses.is_empty() {
            faults.push(Fault::required(path, "must contain at least 1 address"));
        } else if addresses.len() > ADDRESSES_MAX {
            faults.push(Fault::too_many(path, addresses.len(), ADDRESSES_MAX));
        }
        for (j, address) in addresses.iter().filter_map(Tree::as_str).enumerate() {
            let path = path.index(j);
            match address_type {
                "FQDN" => validate::push_all(&path, address, validate::dns1123_subdomain(address), faults),
                "IPv4" | "IPv6" => {
                    let is_v6 = address.parse::<IpAddr>().ok().map(|address| address.is_ipv6());
                    if is_v6.is_some_and(|is_v6| is_v6 != (address_type == "IPv6")) {
                        faults.push(Fault::invalid(path, address, format!("must be an {address_type} address")));
                    }
                    common::endpoint_address(&path, tree, address, faults);
                }
                // A type that nobody knows has its fault already.
                _ => {}
            }
        }
    }
    ports(&Path::root("ports"), meta::list(tree, "ports"), faults);
}

fn ports(path: &Path<'_>, ports: &[Tree], faults: &mut Faults) {
    if ports.len() > PORTS_MAX {
        faults.push(Fault::too_many(path, ports.len(), PORTS_MAX));
        return;
    }
    let mut names = std::collections::BTreeSet::new();
    for (i, port) in ports.iter().enumerate() {
        let path = path.index(i);
        let name = meta::text(port, "name");
        if !name.is_empty() {
            validate::push_all(&path.field("name"), name, validate::dns1123_label(name), faults);
        }
        if !names.insert(name) {
            faults.push(Fault::duplicate(path.field("name"), name));
        }
        if let Some(number) = meta::int(port, "port") {
            validate::push_all(&path.field("port"), number, validate::port(number), faults);
        }
        validate::required_one_of(
            &path.field("protocol"),
            meta::text(port, "protocol"),
            &["SCTP", "TCP", "UDP"],
            faults,
        );
    }
}
