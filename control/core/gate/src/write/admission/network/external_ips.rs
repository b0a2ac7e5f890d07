//! Admission of a Service's `externalIPs`, which divert the traffic of all Pods to that Service.
//!
//! Only what a write adds is checked, so that a Service from an earlier release can still be updated. Nodes ignore such
//! a Service's invalid addresses.

use crate::view::PortIndex;
use crate::write::admission::Attributes;
use dhow_api::field::{Fault, Faults};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_net_types::claims::{Claim, HolderKind, Usage};
use dhow_net_types::{EXTERNAL_PORTS_MAX, Frontend, ISOLATION_LABEL, ISOLATION_STRICT, Proto, external_ip_fault};
use dhow_state::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const FIELD: &str = "spec.externalIPs";
const DEPRECATED: &str = "spec.externalIPs is deprecated and may no longer be implemented in some clusters";

/// Refuses addresses that belong to the host or the cluster, and warns about the others.
pub(crate) fn admit(attributes: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    let Attributes { ctx, kind, old, .. } = *attributes;
    if meta::list(tree, FIELD).is_empty() {
        return Ok(Vec::new());
    }
    let mut warnings = vec![DEPRECATED.to_owned()];
    let mut faults = Faults::new();
    let had: BTreeSet<IpAddr> = old.into_iter().flat_map(external_ips).map(|(_, ip)| ip).collect();
    if combinations(tree) > EXTERNAL_PORTS_MAX.max(old.map_or(0, combinations)) {
        let why = format!("the number of addresses times the number of ports may not exceed {EXTERNAL_PORTS_MAX}");
        return Err(ApiError::invalid(&kind.qualified(), meta::name(tree), &[Fault::forbidden(FIELD, why)]));
    }
    let ranges = ctx.services.cluster_ranges(ctx.view);
    for (at, ip) in external_ips(tree) {
        let inside = ranges.iter().find(|range| range.contains(ip));
        let inside = inside.map(|range| format!("may not be in the cluster's own range {range}"));
        match (external_ip_fault(ip).map(str::to_owned).or(inside), had.contains(&ip)) {
            (Some(why), true) => warnings.push(format!("{FIELD}[{at}]: {ip} is ignored: it {why}")),
            (Some(why), false) => faults.push(Fault::invalid(format!("{FIELD}[{at}]"), ip.to_string(), why)),
            (None, _) => {}
        }
    }
    kind.verdict(tree, &faults).map(|()| warnings)
}

/// Refuses the added addresses that a Service of another namespace has on the same port, or on any port if that namespace
/// is isolated. The reasons do not name that Service, which the user may have no permission to see.
pub(super) fn check_owners(
    attributes: &Attributes<'_>,
    tree: &Tree,
    added: &[&Claim],
    index: &PortIndex,
) -> Result<(), ApiError> {
    let view = attributes.ctx.view;
    let own = meta::namespace(tree);
    let added: BTreeSet<Frontend> =
        added.iter().filter(|claim| claim.usage == Usage::ExternalIp).map(|claim| claim.at).collect();
    let ips: BTreeSet<IpAddr> = added.iter().filter_map(|at| at.address).collect();
    if ips.is_empty() {
        return Ok(());
    }
    let foreign =
        index.table.all().filter(|claim| claim.holder.kind == HolderKind::Service && *claim.holder.namespace != *own);
    let foreign: Vec<&Claim> = foreign.filter(|claim| claim.at.address.is_some_and(|ip| ips.contains(&ip))).collect();
    let mut reasons = BTreeMap::new();
    for claim in &foreign {
        let namespace = view.get(&Key::new("namespaces", "", claim.holder.namespace.clone()));
        if namespace.is_some_and(|it| it.index.label(ISOLATION_LABEL) == Some(ISOLATION_STRICT)) {
            let why = format!("is in use by a namespace with the label {ISOLATION_LABEL}={ISOLATION_STRICT}");
            reasons.insert(claim.at.address, why);
        }
    }
    for at in foreign.iter().map(|claim| claim.at).chain(published(index, own, &ips)).filter(|at| added.contains(at)) {
        reasons.insert(at.address, format!("a Service in another namespace uses its port {}/{}", at.port, at.proto));
    }
    let fault = |(at, ip): (usize, IpAddr)| {
        Some(Fault::invalid(format!("{FIELD}[{at}]"), ip.to_string(), reasons.remove(&Some(ip))?))
    };
    attributes.kind.verdict(tree, &external_ips(tree).filter_map(fault).collect::<Faults>())
}

/// The ports that the load balancers of other namespaces publish on some addresses, which may be fallback ports.
fn published(index: &PortIndex, own: &str, ips: &BTreeSet<IpAddr>) -> Vec<Frontend> {
    let mut found = Vec::new();
    for other in index.balancers.values().filter(|other| *other.key.namespace != *own) {
        for point in other.part("status.loadBalancer.ingress").as_array().into_iter().flatten() {
            let Some(ip) = meta::text(point, "ip").parse().ok().filter(|ip| ips.contains(ip)) else { continue };
            let spec = other.part("spec");
            found.extend(meta::list(&spec, "ports").iter().chain(meta::list(point, "ports")).filter_map(|entry| {
                let port = u16::try_from(meta::int(entry, "port")?).ok()?;
                Some(Frontend { address: Some(ip), port, proto: Proto::parse(meta::text(entry, "protocol"))? })
            }));
        }
    }
    found
}

fn external_ips(tree: &Tree) -> impl Iterator<Item = (usize, IpAddr)> {
    let all = meta::list(tree, FIELD).iter().enumerate();
    all.filter_map(|(at, text)| Some((at, text.as_str()?.parse::<IpAddr>().ok()?.to_canonical())))
}

fn combinations(tree: &Tree) -> usize {
    meta::list(tree, FIELD).len().saturating_mul(meta::list(tree, "spec.ports").len().max(1))
}
