//! Handles changes of the machine's address, as when a device moves to another network.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use dhow_quic::Endpoint;
use dhow_tasks::Stop;
use dhow_types::Chain;
use tokio::sync::watch;

use crate::config::address_towards;

/// How often it is looked whether the machine still has the address.
const LOOK: Duration = Duration::from_secs(3);

/// Takes the links along to the address by which the machine reaches `server` now, when it has lost the one that they are
/// on, and tells `published`.
pub(crate) async fn follow_address(
    endpoint: Endpoint,
    server: String,
    published: watch::Sender<SocketAddr>,
    stop: Stop,
) {
    while stop.or(tokio::time::sleep(LOOK)).await.is_some() {
        let before = endpoint.local_addr().ip();
        if is_here(before) {
            continue;
        }
        let Some(now) = stop.or(address_towards(&server)).await else { return };
        // It may have come back, and a link cannot change from IPv4 to IPv6.
        if now == before || now.is_ipv4() != before.is_ipv4() {
            continue;
        }
        match endpoint.move_to(now) {
            Ok(address) => {
                tracing::info!(%before, %address, "this machine's address changed");
                published.send_replace(address);
            }
            Err(err) => tracing::warn!(%before, %now, err = %Chain(&err), "moving the links to the new address failed"),
        }
    }
}

/// Whether the machine has an address.
fn is_here(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}
