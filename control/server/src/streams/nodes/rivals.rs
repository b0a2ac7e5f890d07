//! Checks a node's link whenever the node gets another one, here or at another control node.
//!
//! After a reboot or a move behind a load balancer, the old link is dead but has not timed out. If it is alive and belongs
//! to another agent, two machines have one key.

use super::{Link, Nodes};
use dhow_quic::StreamHeader;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;
use tracing::{debug, warn};

/// A link that does not answer within this time is stale until it does.
const ANSWER: Duration = Duration::from_secs(3);
/// The time in which the other link is found stale, if its agent has only restarted.
const CONFIRM_AFTER: Duration = Duration::from_secs(6);
/// The pause between reports of a duplicate. Agents forget one after a minute.
const REPEAT_AFTER: Duration = Duration::from_secs(15);

impl Nodes {
    /// Never returns.
    pub(super) async fn watch_rivals(&self, node: &str, link: &Link) {
        loop {
            link.contested.notified().await;
            let mut sightings = 0_u64;
            while self.lock().agents(node).len() > 1 {
                self.probe(node, link).await;
                let rival = self.lock().agents(node).into_iter().find(|other| other.id != link.agent().id);
                let Some(rival) = rival else { break };
                sightings += 1;
                if sightings == 2 {
                    warn!(node, one = %link.agent().from, other = %rival.from, "two running agents have this node's key");
                }
                if sightings >= 2
                    && let Ok(mut stream) = link.connection.open(&StreamHeader::Duplicate { from: rival.from }).await
                    && let Err(error) = stream.shutdown().await
                {
                    debug!(node, %error, "reporting a duplicate agent failed");
                }
                sleep(if sightings == 1 { CONFIRM_AFTER } else { REPEAT_AFTER }).await;
            }
        }
    }

    /// Returns when the link has answered.
    async fn probe(&self, node: &str, link: &Link) {
        let before = link.connection.received();
        if link.connection.answers(ANSWER).await {
            return;
        }
        link.is_stale.store(true, Ordering::Relaxed);
        self.own_links_changed(node);
        while link.connection.received() == before {
            sleep(ANSWER / 3).await;
        }
        link.is_stale.store(false, Ordering::Relaxed);
        self.own_links_changed(node);
    }
}
