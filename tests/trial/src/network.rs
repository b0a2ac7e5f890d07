//! The network: the cloud on one bridge, and each shop behind a router and a modem from which only the load balancer is
//! reachable.

use dhow_testing::Namespace;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::event::{Direction, Peers, UplinkFault};
use super::host::{HUB, Host, ROUTER, SERVERS, Shop};
use super::machine::Machine;

pub(super) struct Network {
    pub(super) hub: Arc<Namespace>,
    /// The router of each shop, and then its modem.
    gateways: BTreeMap<Shop, Vec<Arc<Namespace>>>,
    cloud: BTreeMap<Host, Arc<Namespace>>,
}

/// The tables of the firewall that belong to one fault.
#[derive(Default)]
pub(super) struct Rules(Vec<(Arc<Namespace>, String)>);

impl Network {
    pub(super) fn create(machines: &BTreeMap<Host, Machine>, shops: &[Shop]) -> anyhow::Result<Self> {
        let hub = Arc::new(Namespace::with_bridge(HUB)?);
        let cloud: BTreeMap<_, _> = Host::cloud().map(|host| (host, machines[&host].namespace.clone())).collect();
        cloud.iter().try_for_each(|(host, namespace)| hub.plug(&host.to_string(), namespace, ("eth0", &host.ip())))?;
        let mut gateways: BTreeMap<Shop, Vec<_>> = BTreeMap::new();
        for (number, &shop) in shops.iter().enumerate() {
            let uplinks = [("eth0", "192.168.1"), ("wwan0", "10.200.0")];
            for (metric, (interface, net)) in uplinks.into_iter().enumerate().take(if shop.has_proxy() { 1 } else { 2 })
            {
                let addresses = (format!("198.51.100.{}{number}", 3 + metric), format!("{net}.1"));
                let gateway = hub.add_router(&format!("{shop}-{interface}"), (&addresses.0, &addresses.1))?;
                gateway.filter(&firewall(shop, net))?;
                for device in shop.devices() {
                    let (namespace, address) = (&machines[&device].namespace, device.ip().replace("192.168.1", net));
                    gateway.plug(&device.to_string(), namespace, (interface, &address))?;
                    namespace.run(&format!("ip route add default via {net}.1 metric {metric}"))?;
                }
                gateways.entry(shop).or_default().push(Arc::new(gateway));
            }
        }
        Ok(Self { hub, gateways, cloud })
    }

    pub(super) fn router(&self, shop: Shop) -> &Arc<Namespace> {
        &self.gateways[&shop][0]
    }

    /// Drops the packets that `filter` matches at their receivers, because a rule at the sender would fail its calls.
    pub(super) fn partition(
        &self,
        host: Host,
        peers: Peers,
        direction: Direction,
        filter: &str,
    ) -> anyhow::Result<Rules> {
        let is_peer = |other: &Host| *other != host && (peers == Peers::Everybody || other.is_server());
        let mut rules = Rules::default();
        let drop = |sources: &str| {
            format!("chain in {{ type filter hook prerouting priority raw; {sources} {filter} drop; }}")
        };
        if direction != Direction::Outbound {
            let servers = format!("ip saddr {{ {} }}", SERVERS.map(Host::ip).join(", "));
            let sources = format!("iifname eth0 {}", if peers == Peers::Servers { &servers } else { "" });
            rules.add(&self.cloud[&host], &drop(&sources))?;
        }
        if direction != Direction::Inbound {
            let outside = self.gateways.values().flatten().chain([&self.hub]).filter(|_| peers == Peers::Everybody);
            for receiver in self.cloud.iter().filter(|(other, _)| is_peer(other)).map(|(_, it)| it).chain(outside) {
                rules.add(receiver, &drop(&format!("ip saddr {}", host.ip())))?;
            }
        }
        Ok(rules)
    }

    /// Impairs a shop's uplinks. For [`UplinkFault::Flapping`], this is the slow link between two outages.
    pub(super) fn impair(&self, shop: Shop, fault: UplinkFault) -> anyhow::Result<Rules> {
        let rule = match fault {
            UplinkFault::Down | UplinkFault::Portal | UplinkFault::Modem => "drop",
            UplinkFault::Lossy => "numgen random mod 5 == 0 drop",
            UplinkFault::Slow | UplinkFault::Flapping => "limit rate over 250 kbytes/second drop",
            UplinkFault::NoUdp => "ip protocol udp drop",
        };
        let mut chains = format!(
            "chain in {{ type filter hook prerouting priority raw; iifname wan {rule}; }}
             chain out {{ type filter hook postrouting priority filter; oifname wan {rule}; }}\n"
        );
        if fault == UplinkFault::Portal {
            chains += &format!(
                "chain portal {{ type nat hook prerouting priority dstnat - 1; tcp dport 6443 dnat to {ROUTER}:1883; }}
                 chain own {{ type nat hook output priority -100; tcp dport 6443 dnat to {ROUTER}:1883; }}
                 chain through {{ type filter hook forward priority filter; oifname wan ip protocol tcp reject with tcp reset; }}"
            );
        }
        let mut rules = Rules::default();
        let count = if fault == UplinkFault::Modem { 1 } else { 2 };
        self.gateways[&shop].iter().take(count).try_for_each(|gateway| rules.add(gateway, &chains)).map(|()| rules)
    }
}

impl Rules {
    fn add(&mut self, namespace: &Arc<Namespace>, chains: &str) -> anyhow::Result<()> {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let table = format!("table ip fault{}", NEXT.fetch_add(1, Ordering::Relaxed));
        namespace.filter(&format!("{table} {{\n{chains}\n}}\n"))?;
        self.0.push((namespace.clone(), table));
        Ok(())
    }

    pub(super) fn delete(self) -> anyhow::Result<()> {
        Ok(self.0.iter().try_for_each(|(namespace, table)| namespace.run(&format!("nft delete {table}")))?)
    }
}

/// HAProxy forwards only TCP, so the NAT itself sends each new UDP flow to the next control node.
fn firewall(shop: Shop, net: &str) -> String {
    let [first, second, third] = SERVERS.map(Host::ip);
    let allowed = if shop.has_proxy() { String::new() } else { format!("ct original ip daddr {HUB} accept") };
    format!(
        "table ip shop {{
            chain balance {{ type nat hook prerouting priority dstnat
                ip daddr {HUB} udp dport 6443 dnat to numgen inc mod 3 map {{ 0 : {first}, 1 : {second}, 2 : {third} }}
            }}
            chain through {{ type filter hook forward priority filter; policy drop
                iifname lan oifname lan accept
                iifname lan ip saddr != {net}.0/24 drop
                {allowed}
            }}
            chain out {{ type nat hook postrouting priority srcnat; oifname wan masquerade; }}
        }}\n"
    )
}
