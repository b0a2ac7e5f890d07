//! Tells the fabric when this node must expect to be cut off from others.

use dhow_api::site::Profile;
use dhow_quic::Fabric;
use dhow_tasks::Stop;
use tokio::sync::watch;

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
        let is_in_site = site.borrow_and_update().is_some();
        fabric.set_cautious(is_offline || is_in_site);
        tokio::select! {
            () = stop.stopped() => return,
            Ok(()) = control_links.changed() => {}
            Ok(()) = site.changed() => {}
        }
    }
}
