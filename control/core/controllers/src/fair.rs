//! Shares the controllers among namespaces.

use crate::views::resource;
use dhow_state::Key;
use dhow_types::is_within_share;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

/// Writes of one owner that wait for their result: enough to fill many group commits. At the limit, its keys wait. One
/// key can exceed it by the size of its plan. A write counts with its [weight](crate::weight).
pub(crate) const OWNER_WRITES_MAX: usize = 1024;
/// The same for all owners together.
const WRITES_MAX: usize = 16 * OWNER_WRITES_MAX;

/// Returns the namespace that the work on a key counts toward. It is empty for the cluster's own objects.
pub(crate) fn owner_of(key: &Key) -> &Arc<str> {
    if *key.resource == *resource::NAMESPACES { &key.name } else { &key.namespace }
}

/// A queue that serves owners in turn, and the items of each owner in order.
#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    /// None of them is empty.
    queues: BTreeMap<Arc<str>, VecDeque<T>>,
    served_last: Arc<str>,
    len: usize,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), served_last: Arc::default(), len: 0 }
    }
}

impl<T> FairQueue<T> {
    pub(crate) fn push(&mut self, owner: Arc<str>, item: T) {
        self.queues.entry(owner).or_default().push_back(item);
        self.len += 1;
    }

    /// Whether an owner is within its share of a queue that is limited to `len_max` items.
    pub(crate) fn has_room(&self, owner: &str, len_max: usize) -> bool {
        is_within_share(self.queues.get(owner).map_or(0, VecDeque::len), len_max.saturating_sub(self.len))
    }

    /// Returns the owner and the item that [`Self::pop`] would take.
    pub(crate) fn peek(&self, may_run: impl Fn(&str) -> bool) -> Option<(&Arc<str>, &T)> {
        let later = self.queues.range::<str, _>((Bound::Excluded(&*self.served_last), Bound::Unbounded));
        let (owner, queue) = later.chain(&self.queues).find(|(owner, _)| may_run(owner))?;
        Some((owner, queue.front()?))
    }

    /// Takes the first item of the next owner that may run.
    pub(crate) fn pop(&mut self, may_run: impl Fn(&str) -> bool) -> Option<T> {
        self.served_last = self.peek(may_run)?.0.clone();
        let queue = self.queues.get_mut(&self.served_last)?;
        let item = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&self.served_last);
        }
        self.len -= 1;
        item
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }
}

/// Counts each owner's writes that wait for their result.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    by_owner: BTreeMap<Arc<str>, usize>,
    /// An owner adds at most its own limit, so that one huge plan does not stop the others.
    total: usize,
}

impl Writes {
    pub(crate) fn begin(&mut self, owner: &Arc<str>, count: usize) {
        let held = self.by_owner.entry(owner.clone()).or_default();
        self.total += count.min(OWNER_WRITES_MAX.saturating_sub(*held));
        *held += count;
    }

    pub(crate) fn end(&mut self, owner: &str, weight: usize) {
        let Some(count) = self.by_owner.get_mut(owner) else { return };
        self.total -= (*count).min(OWNER_WRITES_MAX) - (*count - weight).min(OWNER_WRITES_MAX);
        *count -= weight;
        if *count == 0 {
            self.by_owner.remove(owner);
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.total >= WRITES_MAX
    }

    pub(crate) fn has_room(&self, owner: &str) -> bool {
        let held = self.by_owner.get(owner).copied().unwrap_or(0);
        held < OWNER_WRITES_MAX && is_within_share(held, WRITES_MAX.saturating_sub(self.total))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_plan_stops_only_its_own_namespace() {
        let mut writes = Writes::default();
        writes.begin(&"a".into(), WRITES_MAX);
        assert!(!writes.has_room("a") && writes.has_room("b"));
        (0..WRITES_MAX / 2048).for_each(|_| [1, 2047].into_iter().for_each(|weight| writes.end("a", weight)));
        assert_eq!((writes.total, writes.by_owner.len()), (0, 0));
    }
}
