//! Keeps the agent on a healthy control node of the current cluster, and spreads agents over the control nodes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use dhow_client::Client;
use dhow_files::Access;
use dhow_tasks::{Duties, Stop};
use dhow_types::NodeName;

use crate::cluster::control_nodes::ControlNodes;
use crate::cluster::site::{self, Site};

/// Interval between attempts to move to the preferred control node.
const REBALANCE_EVERY: Duration = Duration::from_secs(30);
/// The same in heartbeats for a node of a Site: an attempt may cost a DNS query and a TLS handshake.
const REBALANCE_HEARTBEATS: u32 = 144;

/// Checks the current server on request, and returns to the preferred one when it is ready.
pub(crate) async fn run(client: Client, control: ControlNodes, site: Site, node: NodeName, stop: Stop) {
    let checks = async {
        loop {
            control.check_requested().await;
            client.check_server().await;
        }
    };
    let moves = async {
        loop {
            let in_site =
                site.profile().borrow().as_ref().map(|profile| site::heartbeat(profile) * REBALANCE_HEARTBEATS);
            tokio::time::sleep(in_site.unwrap_or(REBALANCE_EVERY)).await;
            if let Some(preferred) = control.preferred(&node).await {
                client.move_to(&preferred).await;
            }
        }
    };
    stop.or(async { tokio::join!(checks, moves) }).await;
}

/// The generation that an earlier agent saved, or 0.
pub(crate) fn saved_generation(file: &Path) -> u64 {
    // Operators delete the file to undo a restore, so its copy must not bring it back.
    if !file.exists() {
        return 0;
    }
    dhow_files::mirrored::read_text(file).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
}

/// Saves every newer generation, so that the node refuses the replaced cluster after a restart too.
pub(crate) async fn save_generation(client: Client, file: PathBuf, duties: Duties, stop: Stop) {
    let mut generations = client.generation();
    let saving = format!("saving the cluster's generation in `{}`", file.display());
    loop {
        let generation = *generations.borrow_and_update();
        if generation > saved_generation(&file) || duties.has_failed(&saving) {
            let saved = dhow_files::mirrored::write(&file, format!("{generation}\n").as_bytes(), Access::Public);
            duties.report(&saving, saved);
        }
        tokio::select! {
            Some(Ok(())) = stop.or(generations.changed()) => {}
            Some(()) = stop.or(duties.until_retry(&saving)) => {}
            else => return,
        }
    }
}
