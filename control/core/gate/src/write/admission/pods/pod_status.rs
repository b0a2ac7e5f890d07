//! Validates the addresses in a Pod's status. Services send traffic to them, so a node may report only its own.

use crate::access::user::User;
use crate::write::Context;
use crate::write::admission::network::pod_ranges;
use dhow_api::field::{Fault, Faults};
use dhow_api::kinds::{Kind, POD};
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta, validate};
use dhow_state::{Key, Object};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Checks the addresses that a status write adds, if the object is a Pod. Those that are stored already stay valid.
pub(crate) fn check(ctx: &Context<'_>, kind: &Kind, pod: &Object, new: &Tree, old: &Tree) -> Result<(), ApiError> {
    if *kind != POD {
        return Ok(());
    }
    let mut faults = Faults::new();
    added(new, old, ["status.hostIP", "status.hostIPs"], &mut faults);
    let pod_ips = added(new, old, ["status.podIP", "status.podIPs"], &mut faults);
    if !pod_ips.is_empty() {
        let listed = meta::list(new, "status.podIPs");
        let ipv6 = listed.iter().filter(|entry| meta::text(entry, "ip").contains(':')).count();
        if ipv6 > 1 || listed.len() - ipv6 > 1 {
            faults.push(Fault::invalid("status.podIPs", listed, "may have only one address of each IP family"));
        }
        if let Some(node) = ctx.user.and_then(User::node) {
            let ranges = ctx.view.get(&Key::new("nodes", "", node)).map(|node| pod_ranges::of_node(&node));
            let ranges = ranges.unwrap_or_default();
            for (path, ip) in pod_ips.into_iter().filter(|(_, ip)| !ranges.iter().any(|range| range.contains(*ip))) {
                faults.push(Fault::invalid(
                    path,
                    ip.to_string(),
                    format!("must lie within a Pod range of node {node}"),
                ));
            }
        }
    }
    if faults.is_empty() { Ok(()) } else { Err(ApiError::invalid(&kind.qualified(), &pod.key.name, &faults)) }
}

/// The new addresses in a field and in its list form, each with its field. Text that is no address is a fault.
fn added<'a>(new: &Tree, old: &Tree, [one, list]: [&'a str; 2], faults: &mut Faults) -> Vec<(&'a str, IpAddr)> {
    let single = Some(meta::text(new, one)).filter(|text| !text.is_empty() && *text != meta::text(old, one));
    let before: BTreeSet<&str> = meta::list(old, list).iter().map(|entry| meta::text(entry, "ip")).collect();
    let listed = meta::list(new, list).iter().map(|entry| (list, meta::text(entry, "ip")));
    let listed = listed.filter(|(_, text)| !before.contains(text));
    let mut found = Vec::new();
    for (path, text) in single.map(|text| (one, text)).into_iter().chain(listed) {
        match text.parse() {
            Ok(ip) => found.push((path, ip)),
            Err(_) => faults.extend(validate::ip(text).into_iter().map(|why| Fault::invalid(path, text, why))),
        }
    }
    found
}
