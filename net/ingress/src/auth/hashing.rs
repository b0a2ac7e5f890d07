//! Runs slow password hashes off the threads that serve requests, and shares their capacity between namespaces.

use dhow_tasks::Shares;
use std::sync::Arc;

/// Hashes that a node computes at a time. A namespace has at most one of them.
const RUNNING_MAX: usize = 2;
/// Requests of one namespace that wait for a hash. Further ones get status 429.
const WAITING_MAX: usize = 256;

/// The password checks of one proxy.
#[derive(Debug)]
pub(crate) struct Hashing {
    running: Shares,
    /// Only each namespace's part is limited.
    waiting: Shares,
}

/// Too many requests of the namespace are waiting.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Busy;

impl Default for Hashing {
    fn default() -> Self {
        Self { running: Shares::capped(RUNNING_MAX, 1), waiting: Shares::capped(usize::MAX / 2, WAITING_MAX) }
    }
}

impl Hashing {
    /// Runs a check when it is the namespace's turn.
    pub(crate) async fn run(
        &self,
        namespace: &Arc<str>,
        check: impl FnOnce() -> bool + Send + 'static,
    ) -> Result<bool, Busy> {
        let turn = self.waiting.take(namespace).ok_or(Busy)?;
        let place = self.running.wait(namespace).await;
        // The permits move to the thread, which goes on if the client leaves.
        let checked = dhow_tasks::spawn_blocking(move || {
            let _permits = (turn, place);
            check()
        });
        Ok(checked.await.unwrap_or(false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;

    /// The runtime has one thread, which a check that ran on it would block.
    #[tokio::test]
    async fn a_namespace_with_slow_hashes_delays_only_itself() {
        let hashing = Hashing::default();
        let slow = Arc::from("slow");
        let other = Arc::from("other");
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let mut first = Box::pin(hashing.run(&slow, move || finished.recv().is_err()));
        assert!((&mut first).now_or_never().is_none());
        let mut waiting: Vec<_> = (1..WAITING_MAX).map(|_| Box::pin(hashing.run(&slow, || true))).collect();
        assert!(waiting.iter_mut().all(|check| check.now_or_never().is_none()));
        assert_eq!(hashing.run(&slow, || true).await, Err(Busy));
        assert_eq!(hashing.run(&other, || true).await, Ok(true));
        drop(finish);
        assert_eq!(first.await, Ok(true));
        assert!(join_all(waiting).await.iter().all(|result| *result == Ok(true)));
    }
}
