//! The order in which Pods are placed: by priority, then namespaces in turn, then by age.

use super::pending::Rank;
use dhow_state::Key;
use dhow_types::Time;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// A priority and a namespace.
type Group = (Reverse<i64>, Arc<str>);

/// The Pods that are due to be placed.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// None of them is empty.
    groups: BTreeMap<Group, BTreeSet<(Time, Key)>>,
    /// The namespace that was served last, for each priority. Pods of other priorities must not reset the turn.
    served_last: BTreeMap<Reverse<i64>, Arc<str>>,
}

impl Line {
    pub(super) fn insert(&mut self, (priority, created, key): Rank) {
        self.groups.entry((priority, key.namespace.clone())).or_default().insert((created, key));
    }

    pub(super) fn remove(&mut self, (priority, created, key): &Rank) {
        let group = (*priority, key.namespace.clone());
        if self.groups.get_mut(&group).is_some_and(|pods| pods.remove(&(*created, key.clone())) && pods.is_empty()) {
            self.groups.remove(&group);
        }
        if self.groups.is_empty() {
            self.served_last.clear();
        }
    }

    /// Takes the next Pod. A round of turns begins with the oldest one.
    pub(super) fn pop(&mut self) -> Option<Key> {
        let priority = self.groups.keys().next()?.0;
        let highest = self.groups.iter().take_while(|(group, _)| group.0 == priority);
        let (_, pods) = match self.served_last.get(&priority) {
            Some(last) => {
                let after = (Bound::Excluded((priority, last.clone())), Bound::Unbounded);
                self.groups
                    .range::<Group, _>(after)
                    .take_while(|(group, _)| group.0 == priority)
                    .chain(highest)
                    .next()?
            }
            None => highest.min_by_key(|&(_, pods)| pods.first())?,
        };
        let (created, key) = pods.first()?.clone();
        self.served_last.insert(priority, key.namespace.clone());
        self.remove(&(priority, created, key.clone()));
        Some(key)
    }

    pub(super) fn len(&self) -> usize {
        self.groups.values().map(BTreeSet::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespaces_take_turns_within_a_priority() {
        let mut line = Line::default();
        let pods = [(0, "b1"), (0, "b2"), (0, "b3"), (0, "a1"), (0, "c1"), (9, "c2"), (-1, "a2")];
        for (created, (priority, name)) in (0..).zip(pods) {
            line.insert((Reverse(priority), Time::from_ms(created), Key::new("pods", &name[..1], name)));
        }
        let order: Vec<String> = std::iter::from_fn(|| line.pop()).map(|key| key.name.to_string()).collect();
        assert_eq!(order, ["c2", "b1", "c1", "a1", "b2", "b3", "a2"]);
    }
}
