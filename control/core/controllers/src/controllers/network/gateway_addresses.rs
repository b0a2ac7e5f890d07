//! Assigns addresses from a pool to Gateways.

use super::address_pool::Pool;
use dhow_api::{Tree, meta};
use dhow_routes::gateway::Addresses;
use dhow_types::ColdSort;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The addresses of a Gateway, with the reason and the message if it lacks one that it has asked for.
pub(super) type Assignment = (Addresses, Option<(&'static str, String)>);

/// Returns the assignment of each Gateway. A Gateway keeps the addresses that it has, unless it asks for others.
pub(super) fn assign(ranges: &[String], gateways: &[&Tree], is_strict: impl Fn(&str) -> bool) -> Vec<Assignment> {
    let Some(mut pool) = Pool::new(ranges, std::iter::empty()) else {
        let words = "the Gateway is served on the nodes' addresses; others need the flag `--gateway-address-pool`";
        let asks = |gateway: &Tree| Addresses::requested(gateway).any(|value| !value.is_empty());
        return gateways
            .iter()
            .map(|one| (Addresses::Nodes, asks(one).then(|| ("AddressNotUsable", words.to_owned()))))
            .collect();
    };
    // All addresses in use are reserved first. One that is given up becomes free after the status says so.
    let mut reserve = |gateway: &&Tree| match Addresses::of(gateway) {
        Addresses::Dedicated(current) => current.into_iter().filter(|ip| pool.take(*ip)).collect(),
        _ => Vec::new(),
    };
    let held: Vec<Vec<IpAddr>> = gateways.iter().map(&mut reserve).collect();
    let mut all: Vec<Request<'_>> =
        gateways.iter().zip(held).map(|(gateway, held)| Request::new(gateway, held)).collect();
    for request in all.iter().filter(|request| is_strict(meta::namespace(request.gateway))) {
        pool.limit(meta::namespace(request.gateway), request.held.iter().copied());
    }
    let mut oldest_first: Vec<&mut Request<'_>> = all.iter_mut().collect();
    oldest_first.cold_sort_by_key(|request| meta::creation_timestamp(request.gateway));
    // Named addresses come first, and every Gateway gets one address before any gets several.
    oldest_first.iter_mut().for_each(|request| request.grant_named(&mut pool));
    oldest_first
        .iter_mut()
        .filter(|request| request.granted.is_empty())
        .for_each(|request| request.grant_any(&mut pool, 1));
    oldest_first.iter_mut().for_each(|request| request.grant_any(&mut pool, usize::MAX));
    all.into_iter()
        .map(|request| (Addresses::Dedicated(request.granted.into_iter().collect()), request.fault))
        .collect()
}

/// The allocation for one Gateway.
struct Request<'a> {
    gateway: &'a Tree,
    held: Vec<IpAddr>,
    /// The number of addresses without a value that it still needs.
    unnamed: usize,
    granted: BTreeSet<IpAddr>,
    fault: Option<(&'static str, String)>,
}

impl<'a> Request<'a> {
    fn new(gateway: &'a Tree, held: Vec<IpAddr>) -> Self {
        let unnamed = Addresses::requested(gateway).filter(|value| value.is_empty()).count();
        let unnamed = if Addresses::requested(gateway).next().is_none() { 1 } else { unnamed };
        Self { gateway, held, unnamed, granted: BTreeSet::new(), fault: None }
    }

    fn grant_named(&mut self, pool: &mut Pool) {
        let pool = pool.for_namespace(meta::namespace(self.gateway));
        for value in Addresses::requested(self.gateway).filter(|value| !value.is_empty()) {
            match value.parse().ok().filter(|ip| self.held.contains(ip) || self.granted.contains(ip) || pool.take(*ip))
            {
                Some(ip) => drop(self.granted.insert(ip)),
                None => {
                    self.fault = Some((
                        "AddressNotUsable",
                        format!(
                            "address `{value}` is not in the pool, or is already in use or beyond the namespace's share"
                        ),
                    ))
                }
            }
        }
    }

    fn grant_any(&mut self, pool: &mut Pool, count_max: usize) {
        let pool = pool.for_namespace(meta::namespace(self.gateway));
        for _ in 0..self.unnamed.min(count_max) {
            self.unnamed -= 1;
            match self.held.iter().copied().find(|ip| !self.granted.contains(ip)).or_else(|| pool.take_any()) {
                Some(ip) => drop(self.granted.insert(ip)),
                None => {
                    self.fault =
                        Some(("AddressNotAssigned", "the pool has no free address for this namespace".to_owned()))
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Each Gateway is `requested/current`, as lists of last bytes. An `x` asks for any address.
    fn outcome(pool: &[&str], gateways: &[&str]) -> String {
        let gateway = |text: &&str| {
            let (asked, current) = text.split_once('/').unwrap();
            let address =
                |last: char| if last == 'x' { json!({}) } else { json!({"value": format!("192.0.2.{last}")}) };
            let list = |text: &str| text.chars().map(address).collect::<Tree>();
            json!({"spec": {"addresses": list(asked)}, "status": {"addresses": list(current),
                "conditions": [{"type": "dhow.dev/DedicatedAddresses", "status": "True"}]}})
        };
        let trees: Vec<Tree> = gateways.iter().map(gateway).collect();
        let pool: Vec<String> = pool.iter().map(|range| (*range).to_owned()).collect();
        let shown = |(addresses, fault): Assignment| match addresses {
            Addresses::Dedicated(all) => all.iter().map(|ip| ip.to_string().replace("192.0.2.", "")).collect(),
            other => format!("{other:?}"),
        } + fault.map_or("", |(reason, _)| reason);
        assign(&pool, &trees.iter().collect::<Vec<_>>(), |_| false).into_iter().map(shown).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_gateway_gets_addresses_of_its_own() {
        for (gateways, expected) in [
            (&["/", "x/"][..], "1 2"),
            (&["/", "/1"], "2 1"),
            (&["/", "1/"], "2 1"),
            (&["1/", "/1"], "AddressNotUsable 1"),
            (&["2/1", "/"], "2 3"),
            (&["/1", "/1"], "1 2"),
            (&["/9"], "1"),
            (&["93/"], "3AddressNotUsable"),
            (&["xx2/", "/"], "23AddressNotAssigned 1"),
            (&["xx2/123", "/"], "123 AddressNotAssigned"),
        ] {
            assert_eq!(outcome(&["192.0.2.1-192.0.2.3"], gateways), expected, "{gateways:?}");
        }
        assert_eq!(outcome(&[], &["/1", "x/", "1/"]), "Nodes Nodes NodesAddressNotUsable");
    }
}
