//! Finds the node's address and QUIC port, and follows changes of the address, such as a new DHCP lease.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_files::Access;
use dhow_quic::{Endpoint, QuicError, Tls};
use dhow_switch::Switch;
use dhow_tasks::Stop;
use dhow_types::Chain;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::config::{address_of_route, address_to_server, both_addresses, save_address, saved_address};

/// How often the node checks that the machine still has its address.
const CHECK: Duration = Duration::from_secs(1);
/// How long a node that still has its last address waits for the server's name to resolve.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(300);
/// The file in the data directory that holds the QUIC port.
const PORT_FILE: &str = "quic-port";

/// Opens the QUIC endpoint, on its last port if that is free. Peers that cannot ask a control node know only that one.
pub(crate) fn bind(ip: IpAddr, tls: &Tls, data_dir: &Path) -> Result<Endpoint, QuicError> {
    let bind = |port| match Endpoint::bind(SocketAddr::new(ip, port), tls) {
        // The network is not up yet.
        Err(_) if saved_address(data_dir) == Some(ip) => Endpoint::bind_ahead(SocketAddr::new(ip, port), tls),
        bound => bound,
    };
    let file = data_dir.join(PORT_FILE);
    let saved = std::fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let endpoint = bind(saved).or_else(|_| bind(0))?;
    let port = endpoint.local_addr().port();
    if port != saved
        && let Err(error) = dhow_files::write(&file, format!("{port}\n").as_bytes(), Access::Public)
    {
        tracing::debug!(%error, "saving the QUIC port failed");
    }
    Ok(endpoint)
}

/// Waits until a machine that had the address `before` has a usable one. It needs neither DNS nor a route to `server`.
pub(crate) async fn next_address(server: &str, before: IpAddr) -> IpAddr {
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
}

impl Follower {
    /// Moves the links and all ports whenever the machine has lost the address that they are on.
    pub(crate) async fn run(self, stop: Stop) {
        let initial = both_addresses(self.endpoint.local_addr().ip());
        loop {
            let before = self.endpoint.local_addr().ip();
            if !is_here(before) {
                let Some(now) = stop.or(next_address(&self.server, before)).await else { return };
                // The address may have come back, and a link cannot change from IPv4 to IPv6.
                if now == before || (now.is_ipv4() == before.is_ipv4() && self.move_links(before, now)) {
                    self.switch.move_to(initial, both_addresses(now));
                }
            }
            if stop.or(sleep(CHECK)).await.is_none() {
                return;
            }
        }
    }

    fn move_links(&self, before: IpAddr, now: IpAddr) -> bool {
        match self.endpoint.move_to(now) {
            Ok(address) => {
                tracing::info!(%before, %address, "this machine's address changed");
                self.published.send_replace(address);
                save_address(&self.data_dir, now);
                true
            }
            Err(err) => {
                tracing::warn!(%before, %now, err = %Chain(&err), "moving the links to the new address failed");
                false
            }
        }
    }
}

/// Whether the machine has an address.
fn is_here(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}
