//! Pod address ranges: allocates a part of the cluster's range to each node.
//!
//! With a second, IPv6 range, a node gets the part whose addresses end in its IPv4 addresses, so one allocation gives a
//! Pod an address of each family. Existing nodes keep their ranges.
//!
//! All nodes share one key, so that a range is never allocated twice while a write is in flight.

use crate::cache::{Cache, Seen};
use crate::events::Note;
use crate::io::Write;
use crate::plan::{Controller, Ctx, Plan};
use crate::views::{Node, resource};
use dhow_api::{Tree, meta};
use dhow_net_types::Cidr;
use dhow_state::Key;
use ipnet::Ipv4Net;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};

/// Between two complaints that no range is left.
const COMPLAIN_MS: u64 = 60_000;

pub(crate) const CONTROLLER: Controller = Controller { name: "cidrAllocator", wakes, reconcile };

fn wakes(_: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    let lacks = seen.new.as_ref().and_then(|side| side.get::<Node>()).is_some_and(|node| node.pod_cidr.is_none());
    let came_or_went = seen.is(resource::NODES) && (seen.old.is_none() || seen.new.is_none());
    if lacks || came_or_went {
        wake(Key::new(resource::NODES, "", ""));
    }
}

fn reconcile(ctx: &Ctx<'_>, _: &Key) -> Plan {
    let mut plan = Plan::default();
    let (cluster, second) = both(&ctx.config.cluster_cidr);
    let taken = taken_ranges(ctx.cache, &mut plan);
    let is_free = |text: &str| {
        let Ok(range) = text.parse::<Cidr>() else { return false };
        !taken.contains(&range) && taken.iter().all(|other| !other.overlaps(range))
    };
    let mut free = ranges(cluster, ctx.config.node_mask).filter(|range| {
        is_free(range) && second.and_then(|second| second_range(second, range)).is_none_or(|range| is_free(&range))
    });
    for node in ctx.cache.all::<Node>("").filter(|node| node.pod_cidr.is_none() && !node.object.index.deleting) {
        let Some(range) = free.next() else {
            let message = format!("Node {} status is now: CIDRNotAvailable", node.object.key.name);
            plan.notes.push(Note::normal(&node.object, "CIDRNotAvailable", message));
            plan.again_in(COMPLAIN_MS);
            break;
        };
        let mut tree = node.object.tree();
        if let Some(address) = address_among_pods(&tree, cluster) {
            let message = format!(
                "the node's address {address} is inside the Pod range {cluster}, so Pods cannot reach it: \
                 start its agent with another --node-ip"
            );
            plan.notes.push(Note::warning(&node.object, "AddressInPodRange", message));
        }
        meta::set(&mut tree, "spec.podCIDR", range.as_str());
        let second = second.and_then(|second| second_range(second, &range));
        meta::set(&mut tree, "spec.podCIDRs", [range].into_iter().chain(second).collect::<Vec<_>>());
        plan.write(Write::Update { tree });
    }
    plan
}

/// The ranges that Nodes have. Earlier releases admitted overlapping ones; their Nodes get a warning.
fn taken_ranges(cache: &Cache, plan: &mut Plan) -> BTreeSet<Cidr> {
    let mut taken: Vec<(Cidr, &Node)> = Vec::new();
    for node in cache.all::<Node>("") {
        taken.extend(node.pod_ranges.iter().map(|range| (*range, &**node)));
    }
    taken.sort_by_key(|(range, _)| *range);
    for ((range, other), (next, node)) in taken.iter().zip(taken.iter().skip(1)) {
        if range.overlaps(*next) {
            let message = format!(
                "the Pod range {next} overlaps {range} of node {}: delete the newer Node and restart its agent",
                other.object.key.name
            );
            plan.notes.push(Note::warning(&node.object, "PodRangeOverlaps", message));
        }
    }
    taken.into_iter().map(|(range, _)| range).collect()
}

/// The range of IPv4, and behind a comma that of IPv6.
fn both(ranges: &str) -> (&str, Option<&str>) {
    ranges.split_once(',').map_or((ranges.trim(), None), |(first, second)| (first.trim(), Some(second.trim())))
}

/// Whether a text is a range for pods, or one of each family.
pub fn is_cluster_cidr(text: &str) -> bool {
    let (first, second) = both(text);
    first.parse::<Ipv4Net>().is_ok() && second.is_none_or(|second| second_range(second, first).is_some())
}

/// The part of a range of IPv6 that belongs to a range of IPv4.
fn second_range(cluster: &str, range: &str) -> Option<String> {
    Some(cluster.parse::<Cidr>().ok()?.part_ending_in(range.parse().ok()?)?.to_string())
}

/// The address that a new node has given, if Pods may have the same one.
fn address_among_pods(node: &Tree, cluster: &str) -> Option<Ipv4Addr> {
    let address: SocketAddrV4 = meta::annotation(node, "dhow.dev/quic-address")?.parse().ok()?;
    cluster.parse::<Ipv4Net>().ok()?.contains(address.ip()).then_some(*address.ip())
}

/// The parts of `mask` bits that a range is cut into; none if the range or the mask makes no sense.
fn ranges(cluster: &str, mask: u8) -> impl Iterator<Item = String> {
    let cluster = cluster.parse::<Ipv4Net>().ok().filter(|_| mask <= 30);
    let parts = cluster.and_then(|cluster| cluster.trunc().subnets(mask).ok());
    parts.into_iter().flatten().map(|part| part.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_range_is_cut_into_equal_parts() {
        let parts: Vec<String> = ranges("10.64.0.0/10", 18).collect();
        assert_eq!(parts.len(), 256);
        assert_eq!((parts[0].as_str(), parts[255].as_str()), ("10.64.0.0/18", "10.127.192.0/18"));
        for (cluster, mask, count) in
            [("10.0.0.0/24", 24, 1), ("10.0.0.0/24", 16, 0), ("nonsense", 24, 0), ("0.0.0.0/0", 1, 2)]
        {
            assert_eq!(ranges(cluster, mask).count(), count, "{cluster} in parts of {mask}");
        }
    }

    #[test]
    fn a_range_of_ipv6_ends_in_the_one_of_ipv4() {
        for (cluster, range, expected) in [
            ("fd00:1::/96", "10.64.64.0/18", Some("fd00:1::a40:4000/114")),
            ("fd00:1::/48", "10.64.0.0/18", Some("fd00:1::a40:0/114")),
            ("fd00:1::/112", "10.64.0.0/18", None),
            ("10.0.0.0/8", "10.64.0.0/18", None),
        ] {
            assert_eq!(second_range(cluster, range).as_deref(), expected, "{cluster}");
        }
        for (text, is_good) in [
            ("10.64.0.0/10", true),
            ("10.64.0.0/10, fd00::/64", true),
            ("fd00::/64", false),
            ("10.64.0.0/10,10.0.0.0/10", false),
            ("10.64.0.0/10,fd00::/112", false),
        ] {
            assert_eq!(is_cluster_cidr(text), is_good, "{text}");
        }
    }

    #[test]
    fn an_address_in_the_pods_range_is_noticed() {
        for (address, found) in [("10.64.0.9:7000", true), ("10.128.0.9:7000", false), ("[fd00::1]:7000", false)] {
            let node = json!({"metadata": {"annotations": {"dhow.dev/quic-address": address}}});
            assert_eq!(address_among_pods(&node, "10.64.0.0/10").is_some(), found, "{address}");
        }
    }
}
