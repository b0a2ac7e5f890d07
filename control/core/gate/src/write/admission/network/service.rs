//! Allocates unique addresses and ports to Services. The kind's own file defines which of them an update keeps.
//!
//! Two Services that are planned concurrently may choose the same address. Each claims its allocations
//! ([`crate::write::claims`]), so the state accepts only one of them.

use super::ranges::AddressRange;
use crate::write::admission::Attributes;
use crate::write::{Context, ServiceRanges, claims};
use dhow_api::Tree;
use dhow_api::field::{Fault, Faults};
use dhow_api::kinds::Kind;
use dhow_api::kinds::{needs_health_port, needs_node_ports};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_net_types::{Proto, TrafficPolicy};
use dhow_state::Op;
use dhow_types::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Where load balancers ask a node whether it has endpoints of the Service, and how.
const HEALTH_PORT: &str = "spec.healthCheckNodePort";
const HEALTH_PROTOCOL: &str = "TCP";

/// Whether the table of claims has nothing on a port, so that it can be drawn as a node port.
type IsFree<'a> = &'a dyn Fn(Proto, u16) -> bool;

/// Gives a Service the addresses and ports that it needs and has not, and claims them; refuses what it asks for and cannot
/// have.
pub(crate) fn claim(
    attributes: &Attributes<'_>,
    tree: &mut Tree,
    rng: &mut Rng,
    is_free: IsFree<'_>,
) -> Result<Vec<Op>, ApiError> {
    allocate(attributes, tree, rng, is_free)?;
    Ok(claims::changes(attributes.ctx, attributes.old.map(needs).unwrap_or_default(), needs(tree), meta::uid(tree)))
}

/// Returns warnings for traffic annotations that nodes will not understand.
pub(crate) fn annotation_warnings(_: &Attributes<'_>, tree: &Tree) -> Result<Vec<String>, ApiError> {
    Ok(TrafficPolicy::read(tree).1)
}

/// Gives them back.
pub(crate) fn release(ctx: &Context<'_>, _: &Kind, last: &Tree) -> Vec<Op> {
    claims::changes(ctx, needs(last), BTreeSet::new(), meta::uid(last))
}

fn allocate(attributes: &Attributes<'_>, tree: &mut Tree, rng: &mut Rng, is_free: IsFree<'_>) -> Result<(), ApiError> {
    let Attributes { ctx, kind, old, .. } = attributes;
    let mut faults = Faults::new();
    settle_families(ctx, tree, *old, &mut faults);
    check_unallocated(&ctx.services, tree, *old, &mut faults);
    if faults.is_empty() && needs_look(tree, *old) {
        let uid = meta::uid(tree).to_owned();
        let is_taken = |claim: &str| claims::is_taken(ctx, claim, &uid);
        if wants_address(tree) {
            allocate_addresses(attributes, tree, is_taken, rng, &mut faults);
        }
        allocate_node_ports(&ctx.services, tree, is_taken, is_free, rng, &mut faults);
    }
    if faults.is_empty() { Ok(()) } else { Err(ApiError::invalid(&kind.qualified(), meta::name(tree), &faults)) }
}

/// Checks the node ports that a Service adds without having them allocated. Nodes serve them all the same.
fn check_unallocated(ranges: &ServiceRanges, tree: &Tree, old: Option<&Tree>, faults: &mut Faults) {
    let had: BTreeSet<i64> = old.into_iter().flat_map(|old| meta::list(old, "spec.ports")).map(node_port).collect();
    let range = i64::from(ranges.node_port_min)..=i64::from(ranges.node_port_max);
    for (at, number) in meta::list(tree, "spec.ports").iter().map(node_port).enumerate() {
        if number != 0 && !range.contains(&number) && !had.contains(&number) && !needs_node_ports(tree) {
            faults.push(out_of_range(ranges, format!("spec.ports[{at}].nodePort"), number));
        }
    }
}

fn out_of_range(ranges: &ServiceRanges, path: String, number: i64) -> Fault {
    let low = ranges.node_port_min;
    let high = ranges.node_port_max;
    Fault::invalid(
        path,
        number,
        format!("provided port is not in the valid range. The range of valid ports is {low}-{high}"),
    )
}

/// Refuses families that the cluster has not, and adds the second one to a Service that wants both. One that changes nothing
/// about them keeps what it has got, whatever the cluster has got since.
fn settle_families(ctx: &Context<'_>, tree: &mut Tree, old: Option<&Tree>, faults: &mut Faults) {
    let policy = meta::text(tree, "spec.ipFamilyPolicy");
    let families: Vec<&str> = meta::strings(tree, "spec.ipFamilies").collect();
    let is_plain = policy == "SingleStack" && families == ["IPv4"];
    // Whose endpoints somebody else writes.
    let is_open = is_headless(tree) && meta::map(tree, "spec.selector").is_none_or(|selector| selector.is_empty());
    let is_kept = old.is_some_and(|old| {
        let fields = ["spec.type", "spec.clusterIPs", "spec.ipFamilies", "spec.ipFamilyPolicy"];
        fields.iter().all(|field| meta::at(old, field) == meta::at(tree, field))
    });
    if service_type(tree) == "ExternalName" || is_plain || is_open || is_kept {
        return;
    }
    let has = |family: &str| ctx.services.of_family(family, ctx.view).is_some();
    if policy == "RequireDualStack" && !has("IPv6") {
        let why = "this cluster is not configured for dual-stack services";
        faults.push(Fault::invalid("spec.ipFamilyPolicy", policy, why));
    }
    for (at, family) in families.iter().enumerate().filter(|(_, family)| !has(family)) {
        faults.push(Fault::invalid(format!("spec.ipFamilies[{at}]"), *family, "not configured on this cluster"));
    }
    if policy != "SingleStack" && families.len() == 1 {
        let second = ["IPv4", "IPv6"].into_iter().find(|family| !families.contains(family) && has(family));
        let both: Vec<String> = families.into_iter().chain(second).map(str::to_owned).collect();
        meta::set(tree, "spec.ipFamilies", both);
    }
}

/// Whether anything has to be given out or checked: not when addresses and ports are those of before.
fn needs_look(tree: &Tree, old: Option<&Tree>) -> bool {
    let Some(old) = old else { return wants_address(tree) || needs_node_ports(tree) };
    let ports = |tree: &Tree| meta::list(tree, "spec.ports").iter().map(node_port).collect::<Vec<_>>();
    let ips = |tree: &Tree| meta::strings(tree, "spec.clusterIPs").map(str::to_owned).collect::<Vec<_>>();
    (wants_address(tree) && (ips(tree).len() < meta::strings(tree, "spec.ipFamilies").count() || ips(tree) != ips(old)))
        || (needs_node_ports(tree) && (ports(tree).contains(&0) || ports(tree) != ports(old)))
        || (needs_health_port(tree) && (health_port(tree) == 0 || health_port(tree) != health_port(old)))
}

/// What of a Service no other may have, as names of claims.
fn needs(tree: &Tree) -> BTreeSet<String> {
    let mut needs = BTreeSet::new();
    if wants_address(tree) {
        needs.extend(addresses(tree).map(address_claim));
    }
    if needs_node_ports(tree) {
        let ports = meta::list(tree, "spec.ports").iter().filter(|port| node_port(port) != 0);
        needs.extend(ports.map(|port| port_claim(protocol(port), node_port(port))));
    }
    if needs_health_port(tree) && health_port(tree) != 0 {
        needs.insert(port_claim(HEALTH_PROTOCOL, health_port(tree)));
    }
    needs
}

fn address_claim(ip: IpAddr) -> String {
    format!("service-ip-{ip}")
}

fn port_claim(protocol: &str, number: i64) -> String {
    format!("node-port-{}-{number}", protocol.to_ascii_lowercase())
}

/// The addresses that a Service has.
fn addresses(tree: &Tree) -> impl Iterator<Item = IpAddr> {
    meta::strings(tree, "spec.clusterIPs").chain([meta::text(tree, "spec.clusterIP")]).filter_map(|ip| ip.parse().ok())
}

fn service_type(tree: &Tree) -> &str {
    meta::text(tree, "spec.type")
}

fn is_headless(tree: &Tree) -> bool {
    meta::text(tree, "spec.clusterIP") == "None"
}

fn wants_address(tree: &Tree) -> bool {
    service_type(tree) != "ExternalName" && !is_headless(tree)
}

fn health_port(tree: &Tree) -> i64 {
    meta::int(tree, HEALTH_PORT).unwrap_or(0)
}

fn node_port(port: &Tree) -> i64 {
    meta::int(port, "nodePort").unwrap_or(0)
}

fn protocol(port: &Tree) -> &str {
    match meta::text(port, "protocol") {
        "" => "TCP",
        protocol => protocol,
    }
}

/// Gives a Service the addresses that its families lack, and checks those that it asks for.
fn allocate_addresses(
    attributes: &Attributes<'_>,
    tree: &mut Tree,
    is_taken: impl Fn(&str) -> bool,
    rng: &mut Rng,
    faults: &mut Faults,
) {
    let Attributes { ctx, old, .. } = *attributes;
    let api = ctx.services.api_address();
    let dns = ctx.services.dns_address();
    let is_taken = |ip: IpAddr| is_taken(&address_claim(ip));
    let is_reserved = |ip: IpAddr| {
        let name = (meta::namespace(tree), meta::name(tree));
        (ip == api && name != ("default", "kubernetes")) || (ip == dns && name.0 != "kube-system")
    };
    let mut ips: Vec<String> = meta::strings(tree, "spec.clusterIPs").map(str::to_owned).collect();
    for (at, family) in meta::strings(tree, "spec.ipFamilies").enumerate() {
        let ranges = ctx.services.allocatable(family, ctx.view);
        if ranges.is_empty() {
            continue;
        }
        let had = |asked: &str| old.is_some_and(|old| meta::strings(old, "spec.clusterIPs").any(|had| had == asked));
        let given = match ips.get(at).filter(|ip| !ip.is_empty()) {
            // Its range may be terminating.
            Some(asked) if had(asked) => Ok(asked.clone()),
            Some(asked) => check_address(&ranges, is_taken, is_reserved, asked).map(|()| asked.clone()),
            None => ranges
                .iter()
                .find_map(|range| free_address(*range, |ip| ip == api || ip == dns || is_taken(ip), rng))
                .map(|ip| ip.to_string())
                .ok_or_else(|| "failed to allocate a serviceIP: range is full".to_owned()),
        };
        match given {
            Ok(ip) if at < ips.len() => ips[at] = ip,
            Ok(ip) => ips.push(ip),
            Err(why) => return faults.push(Fault::invalid("spec.clusterIPs", ips, why)),
        }
    }
    meta::set(tree, "spec.clusterIP", ips.first().map_or("", String::as_str));
    meta::set(tree, "spec.clusterIPs", ips);
}

/// Says why a Service cannot have the address that it asks for.
fn check_address(
    ranges: &[AddressRange],
    is_taken: impl Fn(IpAddr) -> bool,
    is_reserved: impl Fn(IpAddr) -> bool,
    asked: &str,
) -> Result<(), String> {
    let ip = asked.parse::<IpAddr>().ok().filter(|ip| ranges.iter().any(|range| range.has(*ip)));
    let why = match ip {
        None => {
            let ranges: Vec<String> = ranges.iter().map(|range| range.cidr().to_string()).collect();
            format!(
                "the provided IP ({asked}) is not in the valid range. The range of valid IPs is {}",
                ranges.join(", ")
            )
        }
        Some(ip) if is_taken(ip) => "provided IP is already allocated".to_owned(),
        Some(ip) if is_reserved(ip) => {
            "provided IP is reserved: the range's first address is for the API server, and its \
                                        tenth for a DNS Service in kube-system"
                .to_owned()
        }
        Some(_) => return Ok(()),
    };
    Err(format!("failed to allocate IP {asked}: {why}"))
}

/// The first free address from a random place on. The first 256 addresses are left to those who ask by name, in
/// ranges that have more.
fn free_address(range: AddressRange, is_taken: impl Fn(IpAddr) -> bool, rng: &mut Rng) -> Option<IpAddr> {
    let low = if range.size() > 512 { 256 } else { 1 };
    let count = range.size() - 1 - low;
    let start = u128::from(rng.below(u64::try_from(count).unwrap_or(u64::MAX)));
    (0..count).map(|step| range.at(low + (start + step) % count)).find(|ip| !is_taken(*ip))
}

/// Gives a Service the ports of nodes that it lacks, and checks those that it asks for.
fn allocate_node_ports(
    ranges: &ServiceRanges,
    tree: &mut Tree,
    is_taken: impl Fn(&str) -> bool,
    is_free: IsFree<'_>,
    rng: &mut Rng,
    faults: &mut Faults,
) {
    let wants_ports = needs_node_ports(tree);
    let wants_health = needs_health_port(tree);
    let health = health_port(tree);
    if !wants_ports && !wants_health {
        return;
    }
    // What this Service has got already, for two of its ports may ask for one.
    let mut own: BTreeSet<String> = BTreeSet::new();
    // Takes a number for all of the protocols or for none.
    let mut take = |protocols: &[&str], number: i64| {
        let claims: Vec<String> = protocols.iter().map(|protocol| port_claim(protocol, number)).collect();
        let is_free = claims.iter().all(|claim| !is_taken(claim) && !own.contains(claim));
        if is_free {
            own.extend(claims);
        }
        is_free
    };
    let low = i64::from(ranges.node_port_min);
    let high = i64::from(ranges.node_port_max);
    let mut none = Vec::new();
    let ports = meta::at_mut(tree, "spec.ports").and_then(Tree::as_array_mut).filter(|_| wants_ports);
    let ports = ports.unwrap_or(&mut none);
    // Ports that are asked for go first, so that none of them is given away to a port before it.
    let asked = ports.iter().enumerate().filter(|(_, port)| node_port(port) != 0);
    let mut asked: Vec<(String, &str, i64)> =
        asked.map(|(at, port)| (format!("spec.ports[{at}].nodePort"), protocol(port), node_port(port))).collect();
    if wants_health && health != 0 {
        asked.push((HEALTH_PORT.to_owned(), HEALTH_PROTOCOL, health));
    }
    for (path, protocol, number) in asked {
        if !(low..=high).contains(&number) {
            faults.push(out_of_range(ranges, path, number));
        } else if !take(&[protocol], number) {
            faults.push(Fault::invalid(path, number, "provided port is already allocated"));
        }
    }
    let mut draw = |path: String, protocols: &[&str], preferred: Option<i64>| -> i64 {
        let count = high - low + 1;
        let start = i64::try_from(rng.below(count.unsigned_abs())).unwrap_or(0);
        let is_unclaimed = |number: &i64| {
            let mut served = protocols.iter().filter_map(|protocol| Proto::parse(protocol));
            u16::try_from(*number).is_ok_and(|number| served.all(|proto| is_free(proto, number)))
        };
        if !faults.is_empty() {
            return 0;
        }
        let numbers = preferred.into_iter().chain((0..count).map(|step| low + (start + step) % count));
        numbers.filter(is_unclaimed).find(|number| take(protocols, *number)).unwrap_or_else(|| {
            faults.push(Fault::invalid(path, 0, "failed to allocate a nodePort: range is full"));
            0
        })
    };
    // The entries of one port share a node port, so that a client can change between TCP and UDP.
    let mut by_port: BTreeMap<Option<i64>, Vec<usize>> = BTreeMap::new();
    for (at, port) in ports.iter().enumerate() {
        by_port.entry(meta::int(port, "port")).or_default().push(at);
    }
    for entries in by_port.into_values() {
        let (lacking, given): (Vec<usize>, Vec<usize>) =
            entries.into_iter().partition(|at| node_port(&ports[*at]) == 0);
        let Some(first) = lacking.first() else { continue };
        let protocols: Vec<&str> = lacking.iter().map(|at| protocol(&ports[*at])).collect();
        let preferred = given.first().map(|at| node_port(&ports[*at]));
        let number = draw(format!("spec.ports[{first}].nodePort"), &protocols, preferred);
        lacking.into_iter().for_each(|at| meta::set(&mut ports[at], "nodePort", number));
    }
    if wants_health && health == 0 {
        meta::set(tree, HEALTH_PORT, draw(HEALTH_PORT.to_owned(), &[HEALTH_PROTOCOL], None));
    }
}
