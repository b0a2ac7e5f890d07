//! Queues for the writers of contended objects.
//!
//! Writes are optimistic, and each round of a race has one winner. A writer that has lost on a key queues for it, and
//! while that queue exists, all writers of the key on this member join it. Keys without contention have no queue.
//! The queues order writers; they guarantee nothing, which is the job of compare-and-set.

use dhow_state::{Key, Txn};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

/// A queue that stays busy pauses this often. The leader sees each result first, so its writers would otherwise beat those
/// of other members every time.
const PAUSE_EVERY: Duration = Duration::from_millis(200);
/// The length of the pause: enough for another member to learn the result and propose its own write.
const PAUSE: Duration = Duration::from_millis(20);

/// The queues by key. Their length is bounded by the requests and controller writes in flight.
#[derive(Default)]
pub(super) struct Turns(Mutex<BTreeMap<Key, Queue>>);

struct Queue {
    /// The writers that hold the lock or wait for it. The queue is removed with the last one.
    writers: usize,
    /// A fair lock around the time of the next pause.
    lock: Arc<tokio::sync::Mutex<Instant>>,
    /// Whether the holder has lost a write. No writer may pass it again, or its webhook calls would never be current.
    is_reserved: bool,
}

/// The place of one write in the queues.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    keys: BTreeSet<Key>,
    held: Vec<OwnedMutexGuard<Instant>>,
    has_reserved: bool,
    /// After waiting this long, the write is tried out of turn.
    pub(super) wait_max: Option<Duration>,
}

impl Turns {
    /// Starts a write that is in no queue.
    pub(super) fn begin(&self) -> Turn<'_> {
        Turn { turns: self, keys: BTreeSet::new(), held: Vec::new(), has_reserved: false, wait_max: None }
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<Key, Queue>> {
        self.0.lock()
    }
}

impl Turn<'_> {
    /// Whether other writers may be waiting for this one.
    pub(super) fn is_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Returns a key of the transaction that has a queue which this write has not joined.
    pub(super) fn contended(&self, txn: &Txn) -> Option<Key> {
        let queues = self.turns.queues();
        txn.ops.iter().map(|op| op.key()).find(|key| queues.contains_key(key) && !self.keys.contains(key)).cloned()
    }

    /// Joins the queue of a key, and waits until this write is first in all of its queues, or for `wait_max`.
    pub(super) async fn wait_for(&mut self, key: Key) {
        let turns = self.turns;
        if self.keys.contains(&key) && self.held.len() == self.keys.len() {
            self.has_reserved = true;
            turns.queues().entry(key).and_modify(|queue| queue.is_reserved = true);
            return;
        }
        let Some(limit) = self.wait_max else { return self.lock(key).await };
        let mut locked = pin!(self.lock(key.clone()));
        while tokio::time::timeout(limit, &mut locked).await.is_err() {
            if turns.queues().get(&key).is_none_or(|queue| !queue.is_reserved) {
                return;
            }
        }
    }

    async fn lock(&mut self, key: Key) {
        let is_new = self.keys.insert(key.clone());
        // All writers lock in the order of the keys, so they cannot deadlock.
        self.held.clear();
        let locks: Vec<_> = {
            let mut queues = self.turns.queues();
            let new =
                || Queue { writers: 0, lock: Arc::new((Instant::now() + PAUSE_EVERY).into()), is_reserved: false };
            queues.entry(key).or_insert_with(new).writers += usize::from(is_new);
            self.keys.iter().filter_map(|key| Some(queues.get(key)?.lock.clone())).collect()
        };
        for lock in locks {
            let mut next_pause = lock.lock_owned().await;
            if Instant::now() >= *next_pause {
                tokio::time::sleep(PAUSE).await;
                *next_pause = Instant::now() + PAUSE_EVERY;
            }
            self.held.push(next_pause);
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        for key in &self.keys {
            let mut queues = self.turns.queues();
            let Some(queue) = queues.get_mut(key) else { continue };
            queue.writers -= 1;
            queue.is_reserved &= !self.has_reserved;
            if queue.writers == 0 {
                queues.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_state::{Expect, Op};
    use futures_util::FutureExt;

    #[tokio::test]
    async fn writers_take_turns_and_leave_no_queue_behind() {
        let turns = Turns::default();
        let [a, b] = ["a", "b"].map(|name| Key::new("configmaps", "default", name));
        let txn = Txn::one(Op::Delete { key: a.clone(), expect: Expect::Any, last: None });
        let mut first = turns.begin();
        let mut second = turns.begin();
        assert_eq!(second.contended(&txn), None);
        first.wait_for(a.clone()).await;
        second.wait_for(b.clone()).await;
        assert_eq!((first.contended(&txn), second.contended(&txn)), (None, Some(a.clone())));
        // Each now wants the key that the other holds.
        let mut waiting = Box::pin(second.wait_for(a));
        assert!(waiting.as_mut().now_or_never().is_none());
        tokio::join!(waiting, async move {
            assert!(first.wait_for(b).now_or_never().is_none(), "the second writer goes first");
        });
        assert!(second.is_held());
        drop(second);
        assert!(turns.queues().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_with_a_wait_limit_passes_a_slow_one_once() {
        let turns = Turns::default();
        let key = Key::new("pods", "default", "a");
        let mut slow = turns.begin();
        let mut fast = turns.begin();
        slow.wait_for(key.clone()).await;
        fast.wait_max = Some(Duration::from_secs(1));
        fast.wait_for(key.clone()).await;
        assert!(!fast.is_held());
        // The slow writer has lost, and asks for its turn again.
        slow.wait_for(key.clone()).await;
        assert!(tokio::time::timeout(Duration::from_secs(60), fast.wait_for(key.clone())).await.is_err());
        drop(slow);
        fast.wait_for(key).await;
        assert!(fast.is_held());
        drop(fast);
        assert!(turns.queues().is_empty());
    }
}
