//! Reports control nodes that are lost or back, and has the agents check the one that they use.
//!
//! An agent cannot tell a silent server from a quiet cluster until its next heartbeat. The leader knows within a second.

use crate::clock::now;
use crate::leader::{Leader, bootstrap};
use crate::membership::member::Member;
use crate::streams::kubelet;
use futures_util::StreamExt;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Notify;
use tracing::{debug, warn};

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Consecutive looks without a sign of a member before it is reported, so that an election raises no alarm.
const SILENT_LOOKS: u32 = 3;

/// Maximum agents that are called at a time.
const CALLS_MAX: usize = 256;

/// Runs for as long as this member leads.
pub(super) async fn run(leader: &Leader) {
    let suspicion = Notify::new();
    let calls = async {
        loop {
            suspicion.notified().await;
            have_agents_check(leader).await;
        }
    };
    tokio::join!(watch_members(leader, &suspicion), calls);
}

async fn watch_members(leader: &Leader, suspicion: &Notify) {
    let mut members = leader.membership.members.subscribe();
    let mut silent: BTreeMap<u64, u32> = BTreeMap::new();
    loop {
        if members.wait_for(|all| all.len() > 1).await.is_err() {
            return;
        }
        let progress = leader.store.replica.status().await.map(|status| status.progress).unwrap_or_default();
        for member in leader.membership.others() {
            let Some(progress) = progress.iter().find(|progress| progress.member == member.id && progress.voter) else {
                continue;
            };
            if progress.active {
                if silent.remove(&member.id).is_some_and(|looks| looks >= SILENT_LOOKS) {
                    // Nodes of a Site then dial it, which they would otherwise put off for up to an hour.
                    suspicion.notify_one();
                    report(leader, &member, ("Normal", "ControlNodeRecovered"), "is replicating again").await;
                }
                continue;
            }
            let looks = silent.entry(member.id).or_default();
            *looks = looks.saturating_add(1);
            if [1, SILENT_LOOKS].contains(looks) {
                suspicion.notify_one();
            }
            if *looks == SILENT_LOOKS {
                report(leader, &member, ("Warning", "ControlNodeLost"), "has stopped replicating: run `dhow status`")
                    .await;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn have_agents_check(leader: &Leader) {
    let call = async |node: String| {
        if let Err(error) = kubelet::get(&leader.streams, &node, "/checkServer", None).await {
            debug!(node, error = error.message, "asking a node to check its server failed");
        }
    };
    futures_util::stream::iter(leader.streams.nodes.names()).for_each_concurrent(CALLS_MAX, call).await;
}

/// Logs a change, and records it as an event of the API's Endpoints.
async fn report(leader: &Leader, member: &Member, (kind, reason): (&str, &str), what: &str) {
    let message = format!("control node {} at {} {what}", member.name, member.address);
    let at = now();
    warn!("{message}");
    let event = json!({
        "apiVersion": "v1", "kind": "Event",
        "metadata": {"name": format!("kubernetes.{:x}.{}", at.as_ms(), member.id), "namespace": "default"},
        "involvedObject": {"apiVersion": "v1", "kind": "Endpoints", "name": "kubernetes", "namespace": "default"},
        "type": kind, "reason": reason, "message": message, "count": 1,
        "firstTimestamp": at.to_rfc3339(), "lastTimestamp": at.to_rfc3339(),
        "source": {"component": "dhow-server", "host": leader.membership.member.name},
    });
    if let Err(error) = bootstrap::create_missing(leader, event).await {
        debug!(error = error.message, "writing an event failed");
    }
}
