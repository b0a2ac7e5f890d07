//! Finds the address that the node serves on, and follows its changes, such as a new DHCP lease.
//!
//! Links do not depend on it: their socket is bound to all addresses, so they follow the machine's routes.

mod home;
mod routes;
mod saved;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_quic::{Endpoint, QuicError, Tls};
use dhow_switch::Switch;
use dhow_tasks::Stop;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::status::faults::{ADDRESS_PROBLEM, Faults, Raised};
use home::Home;
pub use routes::address_towards;
pub(crate) use routes::{address_of_route, addresses_of, authority, both_addresses, own_address, resolve};
use routes::{address_to_server, attached_networks, host_addresses, unspecified};

/// The interval at which the node checks that the machine still has its address.
const CHECK: Duration = Duration::from_secs(1);
/// The checks between two lists of the machine's networks, which cost more.
const LIST_CHECKS: u64 = 5;
/// Maximum wait at the start for the saved address, or for a route to the server.
const NETWORK_WAIT: Duration = Duration::from_secs(10);

/// Chooses the address that the node serves on, and saves it with its network interface in `data_dir`.
///
/// At the first start, this is [`address_towards`], or a LAN's address if that route uses a modem or does not exist.
/// Later starts stay on the interface, and take at most ten seconds. A device can therefore start without a network.
pub async fn address_of_node(server: &str, data_dir: &Path) -> IpAddr {
    // A loopback address was that of the server, which may have moved.
    let home = match saved::home(data_dir).filter(|home| !home.ip.is_loopback()) {
        Some(home) => find_again(home).await,
        None => {
            let mut routed = timeout(NETWORK_WAIT, address_towards(server)).await.ok();
            loop {
                if let Some(home) = Home::first(routed, &host_addresses()) {
                    break home;
                }
                sleep(CHECK).await;
                routed = address_to_server(server).await;
            }
        }
    };
    saved::save_home(data_dir, &home);
    home.ip
}

/// Like [`address_of_node`], on a given network interface. The first start waits until that has an address.
pub async fn address_of_interface(name: &str, data_dir: &Path) -> IpAddr {
    let mut home = saved::home(data_dir).filter(|home| home.interface.as_deref() == Some(name));
    let mut has_warned = false;
    loop {
        let addresses = host_addresses();
        let own = addresses.iter().filter(|(interface, _)| interface == name).min_by_key(|(_, ip)| ip.is_ipv6());
        if let Some(home) = home.take().or_else(|| own.map(|(_, ip)| Home::of(*ip, &addresses))) {
            let home = find_again(Home { is_provisional: false, ..home }).await;
            saved::save_home(data_dir, &home);
            return home.ip;
        }
        if !std::mem::replace(&mut has_warned, true) {
            tracing::warn!(name, ?addresses, "waiting for the network interface to get an address");
        }
        sleep(CHECK).await;
    }
}

/// Waits a while for a saved address or its successor. Needs neither DNS nor a route to the server.
async fn find_again(home: Home) -> Home {
    let search = async {
        loop {
            if let Some(found) = next_home(&home) {
                return found;
            }
            sleep(CHECK).await;
        }
    };
    let found = timeout(NETWORK_WAIT, search).await;
    found.unwrap_or(home)
}

fn next_home(home: &Home) -> Option<Home> {
    let addresses = host_addresses();
    if addresses.is_empty() && is_here(home.ip) {
        return Some(home.clone());
    }
    home.next(route_near(home.ip), &addresses)
}

/// Returns the local address of the route to a former address, which is that of its subnet or the default route.
fn route_near(ip: IpAddr) -> Option<IpAddr> {
    address_of_route((ip, 9).into()).ok()
}

/// Opens the QUIC endpoint, on its last port if that is free. Peers that cannot ask a control node know only that one.
pub(crate) fn bind(configured: IpAddr, ip: IpAddr, tls: &Tls, data_dir: &Path) -> Result<Endpoint, QuicError> {
    // A cluster on one machine opens nothing to the network.
    let bind_to = |ip: IpAddr, port| Endpoint::bind(SocketAddr::new(ip, port), tls);
    let bind = |port| match configured.is_loopback() {
        true => bind_to(ip, port),
        // The uplink may have another family than the node's address. The kernel may lack IPv6.
        false => bind_to(Ipv6Addr::UNSPECIFIED.into(), port).or_else(|_| bind_to(unspecified(ip), port)),
    };
    let endpoint = bind(saved::port(data_dir).unwrap_or(0)).or_else(|_| bind(0))?;
    endpoint.set_address(ip);
    saved::save_port(data_dir, endpoint.local_addr().port());
    Ok(endpoint)
}

/// Where the node's ports are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ports {
    /// On the node's address, and they move with it.
    Moving,
    /// On the address that the operator has chosen.
    Fixed,
    /// On all addresses, so the node's address is the best that the machine has.
    Everywhere,
    /// Closed, or on another address than the node's.
    Elsewhere,
}

/// The parts of a node that follow its address.
pub(crate) struct Follower {
    pub(crate) endpoint: Endpoint,
    pub(crate) switch: Switch,
    /// The address that the Node's status shows.
    pub(crate) published: watch::Sender<SocketAddr>,
    pub(crate) data_dir: PathBuf,
    pub(crate) ports: Ports,
    pub(crate) faults: Faults,
}

impl Follower {
    pub(crate) async fn run(self, stop: Stop) {
        let ip = self.endpoint.local_addr().ip();
        let configured = both_addresses(ip);
        let mut home = Home::of(ip, &host_addresses());
        if let Some(saved) = saved::home(&self.data_dir).filter(|saved| self.ports == Ports::Moving && saved.ip == ip) {
            home = Home { others: home.others, ..saved };
        }
        let mut last: Option<(IpAddr, bool)> = None;
        let mut _fault: Option<Raised> = None;
        let mut networks = Vec::new();
        let mut current = configured;
        for check in 0_u64.. {
            if check.is_multiple_of(LIST_CHECKS) && std::mem::replace(&mut networks, attached_networks()) != networks {
                self.switch.set_attached_networks(networks.clone());
            }
            let was_present = last.is_none_or(|(_, was_present)| was_present);
            if !was_present || !is_here(home.ip) || home.is_provisional || home.ip.is_loopback() {
                home = self.choose(home);
            }
            let is_present = is_here(home.ip);
            // Links are authenticated, so any interface will do for them until the address returns.
            self.publish(if is_present { Some(home.ip) } else { route_near(home.ip) });
            let before = last.replace((home.ip, is_present));
            if before != last {
                _fault = self.fault(&home, is_present);
            }
            // DHCP can be slower than IPv6, so the IPv4 address beside the node's may come later.
            let follows_ipv4 = self.ports == Ports::Moving && home.ip.is_ipv6() && check.is_multiple_of(LIST_CHECKS);
            let has_new_ipv4 = follows_ipv4 && both_addresses(home.ip) != current;
            if is_present && (has_new_ipv4 || before.unwrap_or((ip, true)) != (home.ip, true)) {
                if self.ports == Ports::Moving {
                    tracing::info!(ip = %home.ip, "opening the node's ports on its present address");
                    saved::save_home(&self.data_dir, &home);
                    current = both_addresses(home.ip);
                }
                self.switch.move_ports(configured, current);
            }
            if stop.or(sleep(CHECK)).await.is_none() {
                return;
            }
        }
    }

    fn choose(&self, home: Home) -> Home {
        match self.ports {
            // Without a list, as when netlink sockets are denied, the interface is unknown.
            Ports::Moving if !home.ip.is_loopback() && !host_addresses().is_empty() => next_home(&home).unwrap_or(home),
            Ports::Everywhere => Home::of(own_address(unspecified(home.ip)), &host_addresses()),
            _ => home,
        }
    }

    fn publish(&self, ip: Option<IpAddr>) {
        let before = self.endpoint.local_addr().ip();
        if let Some(ip) = ip.filter(|ip| *ip != before) {
            tracing::info!(%before, %ip, "this machine's address changed");
            self.endpoint.set_address(ip);
            self.switch.set_node_ip(ip);
            self.published.send_replace(self.endpoint.local_addr());
        }
    }

    fn fault(&self, home: &Home, is_present: bool) -> Option<Raised> {
        let ip = home.ip;
        let name = home.interface.as_deref().unwrap_or("its interface");
        let (reason, message) = match (self.ports, is_present) {
            (Ports::Fixed, false) => (
                "AddressMissing",
                format!(
                    "the node's ports are closed, because the machine lacks {ip}: check its network, or `--node-ip`"
                ),
            ),
            (Ports::Moving, false) => (
                "AddressMissing",
                format!(
                    "the node's ports are closed, because {name} has lost {ip}: check its cable and DHCP, or choose \
                     another interface with `--node-interface`"
                ),
            ),
            (Ports::Moving, true) if home.is_provisional => (
                "ServingOnModem",
                format!(
                    "the node's ports are open on the modem {name}, because the machine has no LAN: connect one, or \
                     confirm the modem with `--node-interface {name}`"
                ),
            ),
            _ => return None,
        };
        Some(self.faults.raise(ADDRESS_PROBLEM, reason, message))
    }
}

/// Returns false if the machine lacks an address. Other errors, such as a lack of file descriptors, say nothing about it.
fn is_here(ip: IpAddr) -> bool {
    !dhow_outbound::udp_socket(ip).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}
