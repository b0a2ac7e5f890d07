//! Limits concurrent API requests for guests, and runs them on the agent's threads.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};

/// Limits the number of concurrent requests; further ones wait.
pub(crate) struct RequestLimit {
    places: Arc<Semaphore>,
    /// The agent's threads. Those of guests may be busy, and the connection is not theirs.
    agent: Handle,
}

impl RequestLimit {
    /// Works in the runtime that it is made in.
    pub(crate) fn new(requests_max: usize) -> Self {
        Self { places: Arc::new(Semaphore::new(requests_max)), agent: Handle::current() }
    }

    pub(crate) fn agent(&self) -> &Handle {
        &self.agent
    }

    /// Does `work` in its turn. It ends when nobody waits for its answer any more.
    pub(crate) fn take<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = Result<T, JoinError>> + Send + 'static {
        let (places, mut task) = (self.places.clone(), JoinSet::new());
        let in_turn = async move {
            let _place = places.acquire().await.expect("the semaphore is never closed");
            work.await
        };
        task.spawn_on(in_turn, &self.agent);
        async move { task.join_next().await.expect("there is one task") }
    }
}
