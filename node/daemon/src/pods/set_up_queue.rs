//! Paces the set-up of new Pods. A start in progress takes several times the memory of a dormant Pod, and an agent that
//! restarts gets all its Pods at once.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter;
use std::time::{Duration, Instant};

/// Tasks of the Pod loop at which further Pods wait.
const TASKS_MAX: usize = 512;
/// If the tasks make no room within this time and the loop is idle, they wait for something else, such as a pull. As many
/// Pods again may then begin.
const SLOW_AFTER: Duration = Duration::from_millis(100);

/// The Pods that wait for their set-up, each at most once.
pub(crate) struct SetUpQueue<T> {
    /// By priority, then by arrival.
    waiting: BTreeMap<(Reverse<i32>, u64), T>,
    arrivals: u64,
    /// The time from which the tasks count as slow, while Pods wait.
    due: Option<Instant>,
}

impl<T> Default for SetUpQueue<T> {
    fn default() -> Self {
        Self { waiting: BTreeMap::new(), arrivals: 0, due: None }
    }
}

impl<T> SetUpQueue<T> {
    pub(crate) fn push(&mut self, priority: i32, pod: T) {
        self.arrivals += 1;
        self.waiting.insert((Reverse(priority), self.arrivals), pod);
    }

    /// Removes the Pods that may begin while the loop has this many tasks.
    pub(crate) fn take(&mut self, tasks: usize, is_idle: bool, now: Instant) -> Vec<T> {
        let are_slow = is_idle && self.due.is_some_and(|due| due <= now);
        let room = if are_slow { TASKS_MAX } else { TASKS_MAX.saturating_sub(tasks) };
        let taken: Vec<T> = iter::from_fn(|| self.waiting.pop_first()).take(room).map(|(_, pod)| pod).collect();
        if self.waiting.is_empty() {
            self.due = None;
        } else if !taken.is_empty() || self.due.is_none() {
            self.due = Some(now + SLOW_AFTER);
        }
        taken
    }

    /// Returns the time until [`Self::take`] is due even if no task has ended.
    pub(crate) fn due_in(&self, now: Instant) -> Option<Duration> {
        self.due.map(|due| due.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_wait_for_room_but_not_for_slow_tasks() {
        let mut queue = SetUpQueue::default();
        let now = Instant::now();
        (0..2 * TASKS_MAX + 10).for_each(|pod| queue.push(0, pod));
        assert_eq!(queue.take(0, true, now).len(), TASKS_MAX);
        assert!(queue.take(TASKS_MAX, true, now).is_empty());
        assert_eq!(queue.take(TASKS_MAX - 1, false, now), [TASKS_MAX]);
        queue.push(1, 0);
        assert_eq!(queue.take(TASKS_MAX - 1, false, now), [0], "a higher priority goes first");
        assert_eq!(queue.due_in(now), Some(SLOW_AFTER));
        let later = now + SLOW_AFTER;
        assert!(queue.take(TASKS_MAX, false, later).is_empty(), "the loop itself is behind");
        assert_eq!(queue.take(TASKS_MAX, true, later).len(), TASKS_MAX);
        assert!(queue.take(2 * TASKS_MAX - 1, true, later).is_empty(), "the limit has not risen");
        assert_eq!((queue.take(0, true, later).len(), queue.due_in(later)), (9, None));
    }
}
