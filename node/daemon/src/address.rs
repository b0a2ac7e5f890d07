//! Finds the node's address and QUIC port, and follows changes of the address, such as a new DHCP lease.

mod routes;

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_files::Access;
use dhow_quic::{Endpoint, QuicError, Tls};
use dhow_switch::Switch;
use dhow_tasks::Stop;
use dhow_types::Chain;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub use routes::address_towards;
use routes::{address_of_route, address_to_server};
pub(crate) use routes::{addresses_of, authority, both_addresses, own_address};

/// The interval at which the node checks that the machine still has its address.
const CHECK: Duration = Duration::from_secs(1);
/// The time for which a node that still has its last address waits for the server's name to resolve.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(300);
/// Maximum wait for a route if the node has a saved address.
const ROUTE_MAX: Duration = Duration::from_secs(10);
/// The file in the data directory that holds the saved address.
const ADDRESS_FILE: &str = "address";
/// The file in the data directory that holds the QUIC port.
const PORT_FILE: &str = "quic-port";

/// Chooses the node's address, and saves it in `data_dir`.
///
/// At the first start, this is [`address_towards`]. Later starts need no route to the server: they fall back to the
/// saved address, or the one that replaced it, within ten seconds. A device can therefore start without a network.
pub async fn address_of_node(server: &str, data_dir: &Path) -> IpAddr {
    let before = saved_address(data_dir);
    let found = match before {
        Some(before) => tokio::time::timeout(ROUTE_MAX, next_address(server, before)).await.unwrap_or(before),
        None => address_towards(server).await,
    };
    if before != Some(found) {
        save_address(data_dir, found);
    }
    found
}

fn save_address(data_dir: &Path, ip: IpAddr) {
    if let Err(error) = dhow_files::write(&data_dir.join(ADDRESS_FILE), format!("{ip}\n").as_bytes(), Access::Public) {
        tracing::debug!(%error, "saving the node's address failed");
    }
}

/// Returns the node's address at its last start.
fn saved_address(data_dir: &Path) -> Option<IpAddr> {
    std::fs::read_to_string(data_dir.join(ADDRESS_FILE)).ok()?.trim().parse().ok()
}

/// Opens the QUIC endpoint, on its last port if that is free. Peers that cannot ask a control node know only that one.
pub(crate) fn bind(ip: IpAddr, tls: &Tls, data_dir: &Path) -> Result<Endpoint, QuicError> {
    let bind = |port| match Endpoint::bind(SocketAddr::new(ip, port), tls) {
        // The network is not up yet.
        Err(_) if saved_address(data_dir) == Some(ip) => Endpoint::bind_ahead(SocketAddr::new(ip, port), tls),
        bound => bound,
    };
    let endpoint = bind(saved_port(data_dir).unwrap_or(0)).or_else(|_| bind(0))?;
    save_port(data_dir, endpoint.local_addr().port());
    Ok(endpoint)
}

fn saved_port(data_dir: &Path) -> Option<u16> {
    std::fs::read_to_string(data_dir.join(PORT_FILE)).ok()?.trim().parse().ok()
}

fn save_port(data_dir: &Path, port: u16) {
    if saved_port(data_dir) != Some(port)
        && let Err(error) = dhow_files::write(&data_dir.join(PORT_FILE), format!("{port}\n").as_bytes(), Access::Public)
    {
        tracing::debug!(%error, "saving the QUIC port failed");
    }
}

/// Waits until a machine that had the address `before` has a usable one. It needs neither DNS nor a route to `server`.
async fn next_address(server: &str, before: IpAddr) -> IpAddr {
    loop {
        let found = if is_here(before) {
            timeout(LOOKUP_PATIENCE, address_to_server(server)).await.ok().flatten().or(Some(before))
        } else {
            // The route to the old address is that of its subnet, or the default route.
            address_to_server(server).await.or_else(|| address_of_route((before, 9).into()).ok())
        };
        if let Some(ip) = found {
            return ip;
        }
        sleep(CHECK).await;
    }
}

/// The parts of a node that follow its address.
pub(crate) struct Follower {
    pub(crate) endpoint: Endpoint,
    pub(crate) switch: Switch,
    /// The address that the Node's status shows.
    pub(crate) published: watch::Sender<SocketAddr>,
    pub(crate) server: String,
    pub(crate) data_dir: PathBuf,
    /// False if the operator has chosen the address of the ports.
    pub(crate) move_ports: bool,
}

impl Follower {
    pub(crate) async fn run(self, stop: Stop) {
        let of_ports = Mutex::new(self.endpoint.local_addr().ip());
        stop.or(async { tokio::join!(self.follow_with_links(&of_ports), self.follow_with_ports(&of_ports)) }).await;
    }

    /// Moves the links whenever the machine has lost the address that they are on. They are authenticated, so any
    /// interface will do until they can return to the address of the ports.
    async fn follow_with_links(&self, of_ports: &Mutex<IpAddr>) {
        // The route to the server is checked ever more rarely, because a DNS query may cost metered traffic.
        let mut checks_apart = 0u32;
        loop {
            let (before, home) = (self.endpoint.local_addr().ip(), *of_ports.lock());
            checks_apart = if home != before && is_here(home) { checks_apart.wrapping_add(1) } else { 0 };
            if !is_here(before) {
                let now = next_address(&self.server, before).await;
                // The address may have come back, and a link cannot change from IPv4 to IPv6.
                if now != before && now.is_ipv4() == before.is_ipv4() {
                    self.move_links(before, now);
                }
            } else if checks_apart.is_power_of_two()
                && (!self.move_ports || address_to_server(&self.server).await == Some(home))
            {
                self.move_links(before, home);
            }
            sleep(CHECK).await;
        }
    }

    fn move_links(&self, before: IpAddr, now: IpAddr) {
        match self.endpoint.move_to(now) {
            Ok(address) => {
                tracing::info!(%before, %address, "this machine's address changed");
                self.switch.set_node_ip(now);
                save_port(&self.data_dir, address.port());
                self.published.send_replace(address);
            }
            Err(err) => tracing::warn!(%before, %now, err = %Chain(&err), "moving the links to the new address failed"),
        }
    }

    /// Moves the ports to the address that replaces theirs. They never change the interface, because the loss of a private
    /// network must not open them to a public one.
    async fn follow_with_ports(&self, of_ports: &Mutex<IpAddr>) {
        let mut ip = *of_ports.lock();
        let (configured, mut home) = (both_addresses(ip), Home::of(ip, &host_addresses()));
        loop {
            while is_here(ip) {
                sleep(CHECK).await;
            }
            tracing::warn!(%ip, "this machine lacks the address of the node's ports");
            let before = ip;
            while !is_here(ip) {
                let (linked, addresses) = (self.endpoint.local_addr().ip(), host_addresses());
                let next = match &home {
                    // Without a list, as when netlink sockets are denied, the interface is unknown.
                    _ if !self.move_ports || addresses.is_empty() => None,
                    Some(home) => home.successor(ip, linked, &addresses),
                    // The agent has started without a network.
                    None => Some(linked),
                };
                match next.filter(|next| is_here(*next)) {
                    Some(next) => ip = next,
                    None => sleep(CHECK).await,
                }
            }
            if ip != before {
                tracing::info!(%before, %ip, "moving the node's ports to the new address");
                save_address(&self.data_dir, ip);
                *of_ports.lock() = ip;
            }
            let addresses = host_addresses();
            home = Home::of(ip, &addresses).or(home);
            let mut current = if self.move_ports { both_addresses(ip) } else { configured };
            // The IPv6 address is that of the default route, which may now use another interface.
            let is_at_home = |ip| home.as_ref().is_some_and(|home| addresses.contains(&(home.interface.clone(), ip)));
            current.second = current.second.filter(|second| configured.second == Some(*second) || is_at_home(*second));
            self.switch.move_ports(configured, current);
        }
    }
}

/// The network interface that the node's ports are on.
struct Home {
    interface: String,
    /// The addresses that it had beside that of the ports, and which therefore do not replace it.
    others: Vec<IpAddr>,
}

impl Home {
    fn of(ip: IpAddr, addresses: &[(String, IpAddr)]) -> Option<Self> {
        let (interface, _) = addresses.iter().find(|(_, own)| *own == ip)?;
        let others = addresses.iter().filter(|(name, other)| name == interface && *other != ip);
        Some(Self { interface: interface.clone(), others: others.map(|(_, other)| *other).collect() })
    }

    /// Returns the new address of the interface that replaces `lost`, preferably the one of the links.
    fn successor(&self, lost: IpAddr, linked: IpAddr, addresses: &[(String, IpAddr)]) -> Option<IpAddr> {
        let own = addresses.iter().filter(|(name, _)| *name == self.interface).map(|(_, ip)| *ip);
        own.filter(|ip| ip.is_ipv4() == lost.is_ipv4() && !self.others.contains(ip)).min_by_key(|ip| *ip != linked)
    }
}

/// Lists the machine's addresses with the names of their interfaces. A link-local one only stands in for a missing lease.
fn host_addresses() -> Vec<(String, IpAddr)> {
    let all = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
    all.filter(|own| !own.is_link_local()).map(|own| (own.name, own.addr.ip())).collect()
}

/// Returns false if the machine lacks an address. Other errors, such as a lack of file descriptors, say nothing about it.
fn is_here(ip: IpAddr) -> bool {
    !UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_move_only_to_a_new_address_of_their_interface() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let list = |text: &str| -> Vec<_> {
            let pairs = text.split(' ').map(|pair| pair.split_once('=').unwrap());
            pairs.map(|(name, address)| (name.to_owned(), ip(address))).collect()
        };
        let home = Home::of(ip("10.0.0.2"), &list("wan=203.0.113.1 lan=10.0.0.2 lan=203.0.113.2")).unwrap();
        // The machine's addresses, that of the links, and the new one of the ports.
        for (addresses, linked, expected) in [
            ("wan=203.0.113.1", "203.0.113.1", None),
            ("lan=203.0.113.2 lan=fd00::2", "203.0.113.2", None),
            ("wan=203.0.113.1 lan=203.0.113.2 lan=10.0.0.3", "203.0.113.1", Some("10.0.0.3")),
            ("lan=10.0.0.3 lan=10.1.0.4", "10.1.0.4", Some("10.1.0.4")),
        ] {
            assert_eq!(home.successor(ip("10.0.0.2"), ip(linked), &list(addresses)), expected.map(ip), "{addresses}");
        }
    }
}
