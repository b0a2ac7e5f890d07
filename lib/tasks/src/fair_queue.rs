//! A bounded queue whose owners have a share of its capacity, and are served in turn.

use crate::{Share, Shares};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use tokio::sync::Notify;

/// The queue, for one consumer. The items of one owner keep their order.
pub struct FairQueue<T> {
    capacity: Shares,
    state: Mutex<State<T>>,
    pushed: Notify,
}

struct State<T> {
    /// No list is empty.
    items: BTreeMap<String, VecDeque<(T, Share)>>,
    /// The keys of `items`, the next to be served first.
    turns: VecDeque<String>,
}

impl<T> FairQueue<T> {
    /// A queue for so many items.
    pub fn new(capacity: usize) -> Self {
        let state = Mutex::new(State { items: BTreeMap::new(), turns: VecDeque::new() });
        Self { capacity: Shares::new(capacity), state, pushed: Notify::new() }
    }

    /// Adds an item, or returns it if its owner has used up its share.
    pub fn push(&self, owner: &str, item: T) -> Result<(), T> {
        let Some(share) = self.capacity.take(owner) else { return Err(item) };
        let mut state = self.state.lock();
        if !state.items.contains_key(owner) {
            state.turns.push_back(owner.to_owned());
        }
        state.items.entry(owner.to_owned()).or_default().push_back((item, share));
        drop(state);
        self.pushed.notify_one();
        Ok(())
    }

    /// Waits for the oldest item of the next owner. Dropping the future loses no item.
    pub async fn pop(&self) -> T {
        loop {
            if let Some(item) = self.try_pop() {
                return item;
            }
            self.pushed.notified().await;
        }
    }

    fn try_pop(&self) -> Option<T> {
        let State { items, turns } = &mut *self.state.lock();
        let owner = turns.pop_front()?;
        let own = items.get_mut(&owner)?;
        let (item, _share) = own.pop_front()?;
        if own.is_empty() {
            items.remove(&owner);
        } else {
            turns.push_back(owner);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_neither_displaces_nor_delays_others() {
        let queue = FairQueue::new(8);
        assert_eq!((0..8).try_for_each(|item| queue.push("a", item)), Err(6));
        queue.push("b", 10).unwrap();
        assert_eq!(std::iter::from_fn(|| queue.try_pop()).collect::<Vec<_>>(), [0, 10, 1, 2, 3, 4, 5]);
        assert_eq!((queue.capacity.held("a"), queue.state.lock().items.len()), (0, 0));
    }
}
