//! Decides which of the machine's addresses a node serves on. Does no I/O.

use std::net::IpAddr;

/// The names that Linux and its modem drivers give to mobile and dial-up interfaces.
const MODEMS: [&str; 5] = ["ww", "ppp", "rmnet", "ccmni", "qmimux"];
/// The names of interfaces that lead only to containers and virtual machines.
const INTERNAL: [&str; 8] = ["docker", "veth", "virbr", "cni", "flannel", "podman", "lxcbr", "lxdbr"];
/// The length of the name of a Docker network's bridge, which is `br-` and an ID.
const DOCKER_BRIDGE_LEN: usize = 15;

/// The name of an interface, and one of its addresses.
pub(super) type Address = (String, IpAddr);

/// The address that the node serves on. It stays on its interface, because the loss of a private network must not open
/// the node's ports to a public one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Home {
    pub(super) ip: IpAddr,
    pub(super) interface: Option<String>,
    /// Set if a modem was chosen for lack of a LAN. The first LAN replaces it.
    pub(super) is_provisional: bool,
    /// The addresses that the interface had beside `ip`, and which therefore do not replace it.
    pub(super) others: Vec<IpAddr>,
}

impl Home {
    pub(super) fn of(ip: IpAddr, addresses: &[Address]) -> Self {
        let interface = interface_of(ip, addresses);
        let others = addresses.iter().filter(|(name, other)| Some(name.as_str()) == interface && *other != ip);
        Self {
            ip,
            interface: interface.map(str::to_owned),
            is_provisional: interface.is_some_and(is_modem),
            others: others.map(|(_, other)| *other).collect(),
        }
    }

    /// Makes the first choice: the address of the route, unless that is a modem's or missing and there is a LAN.
    pub(super) fn first(routed: Option<IpAddr>, addresses: &[Address]) -> Option<Self> {
        let routed = routed.map(|ip| Self::of(ip, addresses));
        let lan = || addresses.iter().find(|address| is_lan(address)).map(|(_, ip)| Self::of(*ip, addresses));
        routed.clone().filter(|routed| !routed.is_provisional).or_else(lan).or(routed)
    }

    /// Returns the home for the machine's present addresses, or `None` if the node must wait for its own.
    pub(super) fn next(&self, routed: Option<IpAddr>, addresses: &[Address]) -> Option<Self> {
        let is_usable = |home: &Self| home.ip.is_ipv4() == self.ip.is_ipv4() && !home.is_provisional;
        let present = Some(Self::of(self.ip, addresses)).filter(|home| home.interface.is_some());
        let next = if self.interface.is_none() {
            present.or_else(|| Self::first(routed, addresses).filter(is_usable))
        } else {
            // An interface may be renamed or bridged, and keep its address.
            let present = present.filter(|home| !home.is_provisional || home.interface == self.interface);
            let next = present.or_else(|| Some(Self::of(self.successor(routed, addresses)?, addresses)));
            next.map(|next| Self { is_provisional: self.is_provisional && next.is_provisional, ..next })
        };
        let is_provisional = next.as_ref().unwrap_or(self).is_provisional;
        Self::first(None, addresses).filter(|lan| is_provisional && is_usable(lan)).or(next)
    }

    /// Returns the new address of the interface that replaces the lost one, preferably that of the route.
    fn successor(&self, routed: Option<IpAddr>, addresses: &[Address]) -> Option<IpAddr> {
        let own = addresses.iter().filter(|(name, _)| Some(name) == self.interface.as_ref()).map(|(_, ip)| *ip);
        own.filter(|ip| ip.is_ipv4() == self.ip.is_ipv4() && !self.others.contains(ip))
            .min_by_key(|ip| Some(*ip) != routed)
    }
}

/// Returns the IPv6 address that goes with `first`: that of the default route if it is on the same interface, or else
/// another one there.
pub(super) fn ipv6_beside(first: IpAddr, routed: IpAddr, addresses: &[Address]) -> Option<IpAddr> {
    // Without a list, as when netlink sockets are denied, the interfaces are unknown.
    if addresses.is_empty() {
        return Some(routed);
    }
    Home::of(first, addresses).others.into_iter().filter(IpAddr::is_ipv6).min_by_key(|ip| *ip != routed)
}

/// Returns the IPv4 address that goes with the IPv6 address `first`.
pub(super) fn ipv4_beside(first: IpAddr, addresses: &[Address]) -> Option<IpAddr> {
    Home::of(first, addresses).others.into_iter().find(IpAddr::is_ipv4)
}

fn interface_of(ip: IpAddr, addresses: &[Address]) -> Option<&str> {
    addresses.iter().find(|(_, own)| *own == ip).map(|(name, _)| name.as_str())
}

pub(super) fn is_modem(name: &str) -> bool {
    MODEMS.iter().any(|prefix| name.starts_with(prefix))
}

fn is_lan((name, ip): &Address) -> bool {
    let is_internal = name == "lo"
        || INTERNAL.iter().any(|prefix| name.starts_with(prefix))
        || (name.starts_with("br-") && name.len() == DOCKER_BRIDGE_LEN);
    matches!(ip, IpAddr::V4(ip) if ip.is_private()) && !is_internal && !is_modem(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn list(text: &str) -> Vec<Address> {
        let pairs = text.split(' ').map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(name, address)| (name.to_owned(), ip(address))).collect()
    }

    #[test]
    fn the_first_choice_prefers_a_lan_to_a_modem() {
        for (addresses, routed, expected) in [
            ("eth0=10.0.0.2 eth1=203.0.113.1", Some("203.0.113.1"), Some("203.0.113.1")),
            ("wwan0=10.9.0.2 docker0=172.17.0.1 br-lan=10.0.0.2", Some("10.9.0.2"), Some("10.0.0.2")),
            ("ppp0=10.9.0.2 br-0123456789ab=172.18.0.1 eth1=203.0.113.1", Some("10.9.0.2"), Some("10.9.0.2")),
            ("lo=127.0.0.1 eth0=10.0.0.2", Some("127.0.0.1"), Some("127.0.0.1")),
            ("lo=127.0.0.1 eth0=10.0.0.2", None, Some("10.0.0.2")),
            ("lo=127.0.0.1 wwan0=10.9.0.2", None, None),
        ] {
            let found = Home::first(routed.map(ip), &list(addresses)).map(|home| home.ip);
            assert_eq!(found, expected.map(ip), "{addresses}");
        }
    }

    #[test]
    fn ports_move_only_within_their_interface_or_from_a_modem_to_a_lan() {
        let lan = Home::of(ip("10.0.0.2"), &list("wan=203.0.113.1 lan=10.0.0.2 lan=203.0.113.2"));
        let modem = Home::of(ip("10.9.0.2"), &list("wwan0=10.9.0.2"));
        let pinned = Home { is_provisional: false, ..modem.clone() };
        let unknown = Home::of(lan.ip, &[]);
        // The machine's addresses, that of the route, and the new one of the ports.
        for (home, addresses, routed, expected) in [
            (&lan, "wan=203.0.113.1", "203.0.113.1", None),
            (&lan, "lan=203.0.113.2 lan=fd00::2", "203.0.113.2", None),
            (&lan, "wan=203.0.113.1 lan=203.0.113.2 lan=10.0.0.3", "203.0.113.1", Some("10.0.0.3")),
            (&lan, "lan=10.0.0.3 lan=10.1.0.4", "10.1.0.4", Some("10.1.0.4")),
            (&lan, "usb0=192.168.8.2", "192.168.8.2", None),
            (&lan, "usb0=192.168.8.2 br0=10.0.0.2", "192.168.8.2", Some("10.0.0.2")),
            (&modem, "wwan0=10.9.0.3 wan=203.0.113.1", "203.0.113.1", Some("10.9.0.3")),
            (&modem, "wwan0=10.9.0.2 lan=10.0.0.2", "10.9.0.2", Some("10.0.0.2")),
            (&modem, "lan=10.0.0.2", "10.0.0.2", Some("10.0.0.2")),
            (&pinned, "wwan0=10.9.0.3 lan=10.0.0.2", "10.0.0.2", Some("10.9.0.3")),
            (&unknown, "wwan0=10.9.0.2", "10.9.0.2", None),
            (&unknown, "wwan0=10.9.0.2 lan=10.0.0.3", "10.9.0.2", Some("10.0.0.3")),
        ] {
            let found = home.next(Some(ip(routed)), &list(addresses)).map(|home| home.ip);
            assert_eq!(found, expected.map(ip), "{home:?} {addresses}");
        }
    }

    #[test]
    fn the_ipv4_address_is_on_the_same_interface() {
        for (addresses, expected) in [
            ("wan=203.0.113.1 lan=fd00::3 lan=fd00::2 lan=10.0.0.2", Some("10.0.0.2")),
            ("wan=203.0.113.1 lan=fd00::2", None),
        ] {
            assert_eq!(ipv4_beside(ip("fd00::2"), &list(addresses)), expected.map(ip), "{addresses}");
        }
    }

    #[test]
    fn the_ipv6_address_is_on_the_same_interface() {
        for (addresses, expected) in [
            ("lan=10.0.0.2 lan=fd00::2 lan=2001:db8::2", Some("2001:db8::2")),
            ("lan=10.0.0.2 lan=fd00::2 wwan0=2001:db8::2", Some("fd00::2")),
            ("lan=10.0.0.2 wwan0=2001:db8::2", None),
            ("wwan0=2001:db8::2", None),
        ] {
            assert_eq!(
                ipv6_beside(ip("10.0.0.2"), ip("2001:db8::2"), &list(addresses)),
                expected.map(ip),
                "{addresses}"
            );
        }
    }
}
