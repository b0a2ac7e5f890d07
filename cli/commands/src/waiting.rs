//! The `--timeout` flag of commands that wait, and the explanation of a slow rollout.

use crate::kube::{Session, escape, items};
use crate::output;
use anyhow::anyhow;
use dhow_cli_core::project::rollout::code_wait;
use dhow_cli_core::selector;
use dhow_client::resource_path;
use serde_json::Value as Tree;
use std::time::Duration;

/// The interval at which a rollout's pending Pods are listed. Most rollouts end before the first time.
const EXPLAIN_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, clap::Args)]
pub(crate) struct Timeout {
    /// Fail if the wait takes longer, such as 90s or 5m [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<Duration>,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    dhow_types::duration_ms(text).map(Duration::from_millis).ok_or("expected a duration such as 90s or 5m")
}

impl Timeout {
    pub(crate) async fn limit(self, what: &str, wait: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let Some(limit) = self.timeout.filter(|limit| !limit.is_zero()) else { return wait.await };
        let waited = tokio::time::timeout(limit, wait).await;
        waited.map_err(|_| {
            anyhow!("timed out after {limit:?} waiting for {what}\nhint: `dhow status` may name the cause")
        })?
    }
}

/// Awaits the rollout of a workload, and says once if one of its Pods waits for optimized code.
pub(crate) async fn explaining<T>(
    session: &Session,
    namespace: &str,
    workload: &Tree,
    rollout: impl Future<Output = T>,
) -> T {
    let explain = async {
        let labels = escape(&selector::of_pods(workload)?.to_string());
        let pods = resource_path("", "v1", "pods", Some(namespace), None);
        let pending = format!("{pods}?labelSelector={labels}&fieldSelector=status.phase%3DPending&limit=100");
        loop {
            tokio::time::sleep(EXPLAIN_EVERY).await;
            // A user who may not list Pods can still follow the rollout.
            if let Some(why) = items(&session.client.get(&pending).await.ok()?).iter().find_map(code_wait) {
                return Some(why);
            }
        }
    };
    let mut rollout = std::pin::pin!(rollout);
    tokio::select! {
        done = &mut rollout => return done,
        Some(why) = explain => output::note(why),
    }
    rollout.await
}
