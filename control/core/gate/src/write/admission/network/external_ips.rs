//! Admission of a Service's `externalIPs`, which divert the traffic of all Pods to that Service.
//!
//! Only what a write adds is checked, so that a Service from an earlier release can still be updated. Nodes ignore such
//! a Service's invalid addresses.

use crate::write::Context;
use crate::write::admission::Attributes;
use dhow_api::field::{Fault, Faults};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_net_types::{EXTERNAL_PORTS_MAX, ISOLATION_LABEL, ISOLATION_STRICT, external_ip_fault};
use dhow_state::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const FIELD: &str = "spec.externalIPs";
const DEPRECATED: &str = "spec.externalIPs is deprecated and may no longer be implemented in some clusters";

/// Refuses addresses that belong to the host, the cluster or another namespace, and warns about the others.
pub(crate) fn admit(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let Attributes { ctx, kind, old, .. } = *attributes;
    if meta::list(tree, FIELD).is_empty() {
        return Ok(Vec::new());
    }
    let (mut warnings, mut faults) = (vec![DEPRECATED.to_owned()], Faults::new());
    let had: BTreeSet<IpAddr> = old.into_iter().flat_map(external_ips).map(|(_, ip)| ip).collect();
    let (ports, had_ports) = (ports_of(tree), old.map(ports_of).unwrap_or_default());
    if combinations(tree) > EXTERNAL_PORTS_MAX.max(old.map_or(0, combinations)) {
        let why = format!("the number of addresses times the number of ports may not exceed {EXTERNAL_PORTS_MAX}");
        return Err(ApiError::invalid(&kind.qualified(), meta::name(tree), &[Fault::forbidden(FIELD, why)]));
    }
    let ranges = ctx.services.cluster_ranges(ctx.view);
    let mut claimed = BTreeMap::new();
    for (at, ip) in external_ips(tree) {
        let inside = ranges.iter().find(|range| range.contains(ip));
        let inside = inside.map(|range| format!("may not be in the cluster's own range {range}"));
        match (external_ip_fault(ip).map(str::to_owned).or(inside), had.contains(&ip)) {
            (Some(why), true) => warnings.push(format!("{FIELD}[{at}]: {ip} is ignored: it {why}")),
            (Some(why), false) => faults.push(Fault::invalid(format!("{FIELD}[{at}]"), ip.to_string(), why)),
            (None, true) if ports.is_subset(&had_ports) => {}
            (None, _) => drop(claimed.insert(ip, at)),
        }
    }
    for (ip, why) in conflicts(ctx, tree, &claimed) {
        faults.push(Fault::invalid(format!("{FIELD}[{}]", claimed[&ip]), ip.to_string(), why));
    }
    kind.verdict(tree, &faults).map(|()| warnings)
}

/// Finds the addresses of `claimed` that a Service of another namespace has on one of the same ports, or on any port if
/// that namespace is isolated. The reasons do not name that Service, which the user may have no permission to see.
fn conflicts(ctx: &Context<'_>, tree: &Tree, claimed: &BTreeMap<IpAddr, usize>) -> BTreeMap<IpAddr, String> {
    let mut conflicts = BTreeMap::new();
    if claimed.is_empty() {
        return conflicts;
    }
    let ports = ports_of(tree);
    for other in ctx.view.list("services") {
        // Most Services have no external address, and are not parsed.
        let text = String::from_utf8_lossy(other.json());
        if *other.key.namespace == *meta::namespace(tree) || !(text.contains("externalIPs") || text.contains("ipMode"))
        {
            continue;
        }
        let namespace = ctx.view.get(&Key::new("namespaces", "", other.key.namespace.clone()));
        let other = other.tree();
        let points = meta::list(&other, "status.loadBalancer.ingress");
        // Nodes may have opened a load balancer's ports under other numbers.
        let opened = points.iter().flat_map(|point| meta::list(point, "ports")).map(port_of);
        let shared = ports_of(&other).into_iter().chain(opened).find(|port| ports.contains(port));
        let why = match shared {
            Some((number, protocol)) => format!("a Service in another namespace uses its port {number}/{protocol}"),
            None if namespace.is_some_and(|it| it.index.label(ISOLATION_LABEL) == Some(ISOLATION_STRICT)) => {
                format!("is in use by a namespace with the label {ISOLATION_LABEL}={ISOLATION_STRICT}")
            }
            None => continue,
        };
        // On a node's address, a load balancer owns only its ports.
        let balanced = points.iter().filter(|point| shared.is_some() || meta::text(point, "ipMode") == "VIP");
        let balanced = balanced.filter_map(|point| meta::text(point, "ip").parse().ok());
        let held = external_ips(&other).map(|(_, ip)| ip).chain(balanced);
        conflicts.extend(held.filter(|ip| claimed.contains_key(ip)).map(|ip| (ip, why.clone())));
    }
    conflicts
}

fn external_ips(tree: &Tree) -> impl Iterator<Item = (usize, IpAddr)> {
    let all = meta::list(tree, FIELD).iter().enumerate();
    all.filter_map(|(at, text)| Some((at, text.as_str()?.parse::<IpAddr>().ok()?.to_canonical())))
}

fn ports_of(tree: &Tree) -> BTreeSet<(i64, &str)> {
    meta::list(tree, "spec.ports").iter().map(port_of).collect()
}

fn port_of(port: &Tree) -> (i64, &str) {
    (meta::int(port, "port").unwrap_or(0), meta::text(port, "protocol"))
}

fn combinations(tree: &Tree) -> usize {
    meta::list(tree, FIELD).len().saturating_mul(meta::list(tree, "spec.ports").len().max(1))
}
