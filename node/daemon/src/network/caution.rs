//! Tells the fabric when this node must expect to be cut off from others, and when to close idle links.

use std::time::Duration;

use dhow_api::site::Profile;
use dhow_quic::Fabric;
use dhow_tasks::Stop;
use tokio::sync::watch;

use crate::cluster::site;

/// Heartbeats after which an unused link across the uplink closes. At the limit, its keep-alives have cost about as much
/// as a new handshake.
const IDLE_HEARTBEATS: u32 = 5;
const IDLE_MAX: Duration = Duration::from_secs(300);

/// Keeps the fabric cautious while no control node is linked. A node of a site always is, because its rare heartbeats
/// reveal a lost uplink late.
pub(crate) async fn run(
    fabric: Fabric,
    mut control_links: watch::Receiver<usize>,
    mut site: watch::Receiver<Option<Profile>>,
    stop: Stop,
) {
    loop {
        let is_offline = *control_links.borrow_and_update() == 0;
        let heartbeat = site.borrow_and_update().as_ref().map(site::heartbeat);
        fabric.set_cautious(is_offline || heartbeat.is_some());
        fabric.set_idle_timeout(heartbeat.map(|heartbeat| (heartbeat * IDLE_HEARTBEATS).min(IDLE_MAX)));
        tokio::select! {
            () = stop.stopped() => return,
            Ok(()) = control_links.changed() => {}
            Ok(()) = site.changed() => {}
        }
    }
}
