//! Limits concurrent API requests for guests, and runs them on the agent's threads.

use dhow_tasks::Shares;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinSet};

/// Limits the number of concurrent requests; further ones wait. One namespace gets at most three quarters of them.
pub(crate) struct RequestLimit {
    places: Shares,
    /// The agent's threads. Those of guests may be busy, and the connection is not theirs.
    agent: Handle,
}

impl RequestLimit {
    /// Works in the runtime that it is made in.
    pub(crate) fn new(requests_max: usize) -> Self {
        Self { places: Shares::new(requests_max), agent: Handle::current() }
    }

    pub(crate) fn agent(&self) -> &Handle {
        &self.agent
    }

    /// Does `work` in its turn. It ends when nobody waits for its answer any more.
    pub(crate) fn take<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        namespace: &str,
        work: F,
    ) -> impl Future<Output = Result<T, JoinError>> + Send + use<T, F> {
        let namespace = namespace.to_owned();
        let places = self.places.clone();
        let mut task = JoinSet::new();
        let in_turn = async move {
            let _place = places.wait(&namespace).await;
            work.await
        };
        task.spawn_on(in_turn, &self.agent);
        async move { task.join_next().await.expect("there is one task") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn slow_requests_of_one_namespace_do_not_block_another() {
        let limit = RequestLimit::new(4);
        let _slow: Vec<_> = (0..8).map(|_| limit.take("a", std::future::pending::<()>())).collect();
        let other = tokio::time::timeout(Duration::from_secs(60), limit.take("b", async { 7 }));
        assert_eq!(other.await.unwrap().unwrap(), 7);
    }
}
