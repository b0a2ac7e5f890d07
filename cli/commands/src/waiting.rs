//! The `--timeout` flag of commands that wait.

use anyhow::anyhow;
use std::time::Duration;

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
