//! Finds out why the cluster refuses this node's key, and lets that decide whether the saved state may be used.

use std::sync::Arc;
use std::time::Duration;

use dhow_agent::heartbeat::StoredNodeState;
use dhow_api::enrollment::refusal::Refusal;
use dhow_client::Client;
use dhow_tasks::Tasks;
use dhow_types::Chain;
use tokio::sync::watch;

use crate::cluster::register::Registration;
use crate::last_known::LastKnown;
use crate::last_known::contact::refusal_of;

/// The pause between two checks, and the timeout of each.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// The control node's explanation, once it has refused this node for good.
#[derive(Clone)]
pub(super) struct Revocation(watch::Receiver<Option<String>>);

struct Checker {
    client: Client,
    refused: watch::Receiver<bool>,
    standing: watch::Receiver<StoredNodeState>,
    last_known: Arc<LastKnown>,
}

impl Revocation {
    /// Starts the task that checks. It sends nothing while the node is healthy or offline.
    pub(super) fn start(node: &Registration, last_known: Arc<LastKnown>, tasks: &Tasks) -> Self {
        let client = node.client.clone();
        let checker =
            Checker { client, refused: node.refused.subscribe(), standing: node.standing.clone(), last_known };
        let (sender, explanation) = watch::channel(None);
        let stop = tasks.stop_token();
        tasks.spawn("revocation", async move {
            sender.send_replace(stop.or(checker.run()).await);
        });
        Self(explanation)
    }

    pub(super) async fn wait(mut self) -> String {
        let explanation = self.0.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        let Some(explanation) = explanation else { return std::future::pending().await };
        explanation
    }
}

impl Checker {
    async fn run(mut self) -> String {
        loop {
            if !*self.refused.borrow() {
                self.last_known.set_unknown(false);
            }
            tokio::select! {
                true = async { self.refused.wait_for(|refused| *refused).await.is_ok() } => {}
                // A node whose object was deleted sends no heartbeats that could be refused.
                true = async { self.standing.wait_for(|now| *now == StoredNodeState::Unknown).await.is_ok() } => {}
                else => std::future::pending().await,
            }
            self.refused.mark_unchanged();
            if let Ok(Err(err)) = tokio::time::timeout(CHECK_EVERY, self.client.get("/api")).await {
                let refusal = refusal_of(&err);
                if refusal.is_some_and(Refusal::is_final) {
                    self.forget().await;
                    return err.to_string();
                }
                self.last_known.set_unknown(refusal.is_some());
            }
            tokio::select! {
                Ok(()) = self.refused.changed() => {}
                () = tokio::time::sleep(CHECK_EVERY) => {}
            }
        }
    }

    async fn forget(&self) {
        let last_known = self.last_known.clone();
        if let Ok(Err(err)) = dhow_tasks::spawn_blocking(move || last_known.revoke()).await {
            tracing::error!(err = %Chain(&err), "saving the revocation failed, so an offline start may run the Pods");
        }
    }
}
