//! Remembers what each object counts toward a quota, so that a recount parses only those that have changed.

use crate::cache::Cache;
use crate::plan::parse_cost_us;
use crate::views::Quota;
use dhow_api::quantity::Quantity;
use dhow_api::quota::{self, Usage};
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use dhow_types::{Revision, Time};
use std::sync::Arc;

/// The time that one run may spend on parsing. All other controllers wait meanwhile.
const PARSE_US_MAX: u64 = 5_000;

/// The objects that a quota limits, in the order of their keys.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    spec: Tree,
    entries: Vec<Entry>,
    /// Whether some objects were left to the next run.
    pub(super) is_partial: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    key: Key,
    revision: Revision,
    /// The end of a Pod's grace period, after which it counts for less.
    valid_until: Option<Time>,
    /// Shared by neighbours with equal amounts, such as the Pods of one template.
    usage: Arc<Usage>,
}

impl Tally {
    /// Returns the tally of the current objects. `tree` is the parsed quota.
    pub(super) fn updated(&self, cache: &Cache, quota: &Quota, tree: &Tree, now: Time) -> Self {
        let mut new = Self { spec: tree["spec"].clone(), ..Self::default() };
        let known: &[Entry] = if self.spec == new.spec { &self.entries } else { &[] };
        let mut known = known.iter().peekable();
        let mut spent_us = 0;
        for object in quota.resources.iter().flat_map(|resource| cache.all_of(resource, &quota.object.key.namespace)) {
            while known.next_if(|entry| entry.key < object.key).is_some() {}
            if let Some(entry) = known.next_if(|entry| entry.is_valid(object, now)) {
                new.entries.push(entry.clone());
            } else if spent_us < PARSE_US_MAX {
                spent_us += parse_cost_us(object);
                let entry = Entry::read(tree, object, new.entries.last(), now);
                new.entries.push(entry);
            } else {
                new.is_partial = true;
            }
        }
        new
    }

    /// The usage of everything that the quota limits.
    pub(super) fn used(&self) -> Usage {
        let sum = |name: &String| {
            let amounts = self.entries.iter().filter_map(|entry| entry.usage.get(name));
            amounts.fold(Quantity::from_milli(0), |sum, amount| sum + *amount)
        };
        meta::map(&self.spec, "hard").into_iter().flatten().map(|(name, _)| (name.clone(), sum(name))).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }
}

impl Entry {
    fn read(quota: &Tree, object: &Object, previous: Option<&Self>, now: Time) -> Self {
        let resource = &*object.key.resource;
        let tree = object.tree();
        let usage =
            if quota::counts(quota, resource, &tree) { quota::usage(resource, &tree, now) } else { Usage::new() };
        let same = previous.filter(|previous| *previous.usage == usage);
        Self {
            key: object.key.clone(),
            revision: object.revision,
            valid_until: meta::deletion_timestamp(&tree).filter(|end| *end >= now),
            usage: same.map_or_else(|| Arc::new(usage), |previous| previous.usage.clone()),
        }
    }

    fn is_valid(&self, object: &Object, now: Time) -> bool {
        self.revision == object.revision && self.key == object.key && self.valid_until.is_none_or(|end| end >= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_state::Change;
    use serde_json::json;

    fn put(cache: &mut Cache, resource: &str, name: &str, revision: u64, tree: &Tree) -> Key {
        let key = Key::new(resource, "n", name);
        let revision = Revision(revision);
        let last = Arc::new(Object::restore(key.clone(), revision, tree.to_string().into()).unwrap());
        cache.apply(Time::default(), &Change { revision, key: key.clone(), old: None, new: Some(last.clone()), last });
        key
    }

    #[test]
    fn a_count_takes_several_runs_and_a_recount_one() {
        let mut cache = Cache::default();
        let tree = json!({"metadata": {}, "spec": {"hard": {"pods": "9"}}});
        let key = put(&mut cache, "resourcequotas", "q", 1, &tree);
        let mut pod = json!({"metadata": {"annotations": {"a": "x".repeat(250_000)}}, "spec": {}});
        for name in ["a", "b", "c", "d", "e"] {
            put(&mut cache, "pods", name, 2, &pod);
        }
        let mut tally = Tally::default();
        let mut run = |cache: &Cache, now_s| {
            tally = tally.updated(cache, cache.get::<Quota>(&key).unwrap(), &tree, Time::from_secs(now_s));
            if tally.is_partial { String::new() } else { tally.used()["pods"].to_canonical() }
        };
        assert_eq!([0; 3].map(|now_s| run(&cache, now_s)), ["", "", "5"]);
        pod["metadata"]["deletionTimestamp"] = Time::from_secs(30).to_rfc3339().into();
        put(&mut cache, "pods", "b", 3, &pod);
        assert_eq!([30, 31].map(|now_s| run(&cache, now_s)), ["5", "4"]);
    }
}
