//! A queue whose budget namespaces share.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

/// A queue for each namespace. When the total is too large, the namespace that holds the most loses its oldest item. So
/// a namespace that holds no more than an equal share loses nothing, and one that is alone can use the whole budget.
#[derive(Debug)]
pub struct FairQueue<T> {
    queues: BTreeMap<String, Queue<T>>,
    by_cost: BTreeSet<(u64, String)>,
    cost: u64,
    /// The namespace that was last served.
    turn: String,
}

#[derive(Debug)]
struct Queue<T> {
    cost: u64,
    items: VecDeque<(u64, T)>,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), by_cost: BTreeSet::new(), cost: 0, turn: String::new() }
    }
}

impl<T> FairQueue<T> {
    /// Appends an item to a namespace's queue.
    pub fn push(&mut self, namespace: &str, cost: u64, item: T) {
        let queue = self.queues.entry(namespace.to_owned()).or_insert(Queue { cost: 0, items: VecDeque::new() });
        self.by_cost.remove(&(queue.cost, namespace.to_owned()));
        queue.items.push_back((cost, item));
        queue.cost += cost;
        self.cost += cost;
        self.by_cost.insert((queue.cost, namespace.to_owned()));
    }

    /// Removes and returns items until the rest fits into a budget.
    pub fn shrink_to(&mut self, budget: u64) -> Vec<T> {
        let mut removed = Vec::new();
        while self.cost > budget
            && let Some((_, largest)) = self.by_cost.last().cloned()
        {
            removed.extend(self.pop_from(&largest));
        }
        removed
    }

    /// Removes and returns the oldest items of each namespace, for as long as they have expired.
    pub fn expire(&mut self, has_expired: impl Fn(&T) -> bool) -> Vec<T> {
        let mut removed = Vec::new();
        for namespace in self.queues.keys().cloned().collect::<Vec<_>>() {
            while self.queues.get(&namespace).and_then(|queue| queue.items.front()).is_some_and(|at| has_expired(&at.1))
            {
                removed.extend(self.pop_from(&namespace));
            }
        }
        removed
    }

    /// Removes and returns the matching items, wherever they are.
    pub fn extract(&mut self, matches: impl Fn(&T) -> bool) -> Vec<T> {
        let mut removed = Vec::new();
        if self.iter().any(&matches) {
            (self.cost, self.by_cost) = (0, BTreeSet::new());
            for (namespace, queue) in std::mem::take(&mut self.queues) {
                for (cost, item) in queue.items {
                    if matches(&item) { removed.push(item) } else { self.push(&namespace, cost, item) }
                }
            }
        }
        removed
    }

    /// Removes the oldest item of the next namespace in turn.
    pub fn pop(&mut self) -> Option<T> {
        let later = self.queues.range::<str, _>((Bound::Excluded(self.turn.as_str()), Bound::Unbounded));
        self.turn = later.chain(&self.queues).next()?.0.clone();
        self.pop_from(&self.turn.clone())
    }

    /// Iterates over all items.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.queues.values().flat_map(|queue| queue.items.iter().map(|(_, item)| item))
    }

    /// Returns the total cost of the items.
    pub fn cost(&self) -> u64 {
        self.cost
    }

    fn pop_from(&mut self, namespace: &str) -> Option<T> {
        let queue = self.queues.get_mut(namespace)?;
        let (cost, item) = queue.items.pop_front()?;
        self.by_cost.remove(&(queue.cost, namespace.to_owned()));
        queue.cost -= cost;
        self.cost -= cost;
        if queue.items.is_empty() {
            self.queues.remove(namespace);
        } else {
            self.by_cost.insert((queue.cost, namespace.to_owned()));
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_displaces_only_its_own_items() {
        let mut queue = FairQueue::default();
        (0..3).for_each(|item| queue.push("quiet", 10, item));
        for item in 100..1000 {
            queue.push("loud", 20, item);
            queue.shrink_to(100);
        }
        assert_eq!(queue.cost(), 90);
        assert_eq!(queue.expire(|item| *item < 1), [0]);
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<Vec<_>>(), [997, 1, 998, 2, 999]);
        assert!(queue.cost() == 0 && queue.by_cost.is_empty() && queue.queues.is_empty());
    }
}
