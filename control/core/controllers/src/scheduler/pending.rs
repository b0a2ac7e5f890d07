//! The Pods that wait for a node. An unschedulable Pod leaves the line until a relevant change or a timeout.

use super::Scheduler;
use crate::views::Pod;
use dhow_state::Key;
use dhow_types::{Backoff, Time};
use std::cmp::Reverse;
use std::sync::Arc;

/// Delay after a failed attempt. A change that may make the Pod schedulable does not shorten it.
pub(super) const BACKOFF: Backoff = Backoff::from_ms(1_000, 10_000);
/// A pod that fits nowhere is tried again after this time even if nothing seems to have changed.
pub(super) const RETRY_MS: u64 = 300_000;

/// Higher priority first, then who came first.
pub(super) type Rank = (Reverse<i64>, Time, Key);

/// A pod that waits for a place.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) rank: Rank,
    attempts: u32,
    tried: Time,
    /// When it is tried again; `None` while it stands in the line.
    due: Option<Time>,
}

impl Scheduler {
    pub(super) fn queue(&mut self, now: Time, key: &Key, pod: Option<Arc<Pod>>) {
        let placeable = pod.filter(|pod| pod.node.is_none() && pod.active() && pod.ours_to_schedule);
        let Some(pod) = placeable else {
            self.forget_assumed(key);
            self.leave(key);
            return;
        };
        if self.assumed.get(key).is_some_and(|(_, assumed)| assumed.uid() == pod.uid()) {
            return;
        }
        self.forget_assumed(key);
        let rank = (Reverse(pod.priority), pod.created, key.clone());
        match self.waiting.get(key) {
            // Our own note about it, or anything else that does not change its place in the line.
            Some(waiting) if waiting.rank == rank => {}
            _ => {
                self.leave(key);
                // A former leader has begun to make room for it.
                if let Some(node) = &pod.nominated {
                    self.nominated.insert(key.clone(), (node.clone(), Arc::clone(&pod)));
                }
                self.line.insert(rank.clone());
                self.waiting.insert(key.clone(), Waiting { rank, attempts: 0, tried: now, due: None });
            }
        }
    }

    pub(super) fn leave(&mut self, key: &Key) {
        self.nominated.remove(key);
        if let Some(waiting) = self.waiting.remove(key) {
            self.line.remove(&waiting.rank);
            if let Some(due) = waiting.due {
                self.due.remove(&(due, key.clone()));
                self.stuck.remove(key);
            }
        }
    }

    pub(super) fn requeue(&mut self, now: Time) {
        if std::mem::take(&mut self.eased) {
            for key in std::mem::take(&mut self.stuck) {
                let Some(waiting) = self.waiting.get_mut(&key) else { continue };
                let Some(at) = waiting.due else { continue };
                let earliest = at.min(waiting.tried + backoff_ms(waiting.attempts));
                waiting.due = Some(earliest);
                self.due.remove(&(at, key.clone()));
                self.due.insert((earliest, key));
            }
        }
        while self.due.first().is_some_and(|(at, _)| *at <= now) {
            if let Some((_, key)) = self.due.pop_first()
                && let Some(waiting) = self.waiting.get_mut(&key)
            {
                waiting.due = None;
                self.stuck.remove(&key);
                self.line.insert(waiting.rank.clone());
            }
        }
    }

    /// Lets a pod wait; how often it has been tried.
    pub(super) fn back_off(&mut self, now: Time, key: &Key, ms: u64) -> u32 {
        let Some(waiting) = self.waiting.get_mut(key) else { return 0 };
        waiting.attempts = waiting.attempts.saturating_add(1);
        waiting.tried = now;
        let at = now + ms;
        self.line.remove(&waiting.rank);
        if let Some(due) = waiting.due.replace(at) {
            self.due.remove(&(due, key.clone()));
        }
        let attempts = waiting.attempts;
        self.due.insert((at, key.clone()));
        self.stuck.insert(key.clone());
        attempts
    }
}

fn backoff_ms(attempts: u32) -> u64 {
    BACKOFF.delay_ms(attempts.saturating_sub(1))
}
