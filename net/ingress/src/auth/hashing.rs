//! Runs slow password hashes off the threads that serve requests, and shares their capacity between namespaces.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;

/// Hashes that a node computes at a time. A namespace has at most one of them.
const RUNNING_MAX: usize = 2;
/// Requests of one namespace that wait for a hash. Further ones get status 429.
const WAITING_MAX: usize = 256;

/// The password checks of one proxy.
#[derive(Debug)]
pub(crate) struct Hashing {
    running: Arc<Semaphore>,
    /// The turn of each namespace. Every request that waits for it holds a strong reference.
    turns: Mutex<BTreeMap<Arc<str>, Weak<Semaphore>>>,
}

/// Too many requests of the namespace are waiting.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Busy;

impl Default for Hashing {
    fn default() -> Self {
        Self { running: Arc::new(Semaphore::new(RUNNING_MAX)), turns: Mutex::default() }
    }
}

impl Hashing {
    /// Runs a check when it is the namespace's turn.
    pub(crate) async fn run(
        &self,
        namespace: &Arc<str>,
        check: impl FnOnce() -> bool + Send + 'static,
    ) -> Result<bool, Busy> {
        let turn = self.turn(namespace)?.acquire_owned().await.map_err(|_| Busy)?;
        let place = self.running.clone().acquire_owned().await.map_err(|_| Busy)?;
        // The permits move to the thread, which goes on if the client leaves.
        let checked = dhow_tasks::spawn_blocking(move || {
            let _permits = (turn, place);
            check()
        });
        Ok(checked.await.unwrap_or(false))
    }

    fn turn(&self, namespace: &Arc<str>) -> Result<Arc<Semaphore>, Busy> {
        let mut turns = self.turns.lock();
        if let Some(turn) = turns.get(namespace).and_then(Weak::upgrade) {
            return if Arc::strong_count(&turn) > WAITING_MAX { Err(Busy) } else { Ok(turn) };
        }
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = Arc::new(Semaphore::new(1));
        turns.insert(namespace.clone(), Arc::downgrade(&turn));
        Ok(turn)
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
        let (hashing, slow, other) = (Hashing::default(), Arc::from("slow"), Arc::from("other"));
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
