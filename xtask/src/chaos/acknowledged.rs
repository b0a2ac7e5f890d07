//! The writes that the cluster has acknowledged, and so must keep.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

/// A list that the writers share with the checks.
#[derive(Clone, Default)]
pub(super) struct Acknowledged<T>(Arc<Mutex<History<T>>>);

#[derive(Default)]
struct History<T> {
    writes: Vec<Write<T>>,
    /// The time of the last deliberate loss, which also covers the writes that were then in flight.
    given_up: Option<Instant>,
}

struct Write<T> {
    value: T,
    started: Instant,
    ended: Instant,
}

impl<T: Clone> Acknowledged<T> {
    /// Makes a write, and records it if it succeeds.
    pub(super) fn attempt(&self, write: impl FnOnce() -> anyhow::Result<T>) {
        let started = Instant::now();
        let Ok(value) = write() else { return };
        let mut history = self.lock();
        if history.given_up.is_none_or(|time| time <= started) {
            history.writes.push(Write { value, started, ended: Instant::now() });
        }
    }

    /// Forgets the writes that the operator has chosen to lose: those acknowledged since a time, or else all so far.
    pub(super) fn give_up(&self, since: Option<Instant>) {
        let mut history = self.lock();
        history.writes.retain(|write| since.is_some_and(|since| write.ended < since));
        history.given_up = Some(Instant::now());
    }

    /// Returns true if a write that started after this time has been acknowledged.
    pub(super) fn has_any_since(&self, time: Instant) -> bool {
        self.lock().writes.iter().rev().any(|write| write.started > time)
    }

    pub(super) fn values(&self) -> Vec<T> {
        self.lock().writes.iter().map(|write| write.value.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, History<T>> {
        self.0.lock().expect("no holder of the lock panics")
    }
}
