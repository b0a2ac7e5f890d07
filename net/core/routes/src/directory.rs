//! An index of routing objects by host and namespace, so that judging one does not take a pass over all others.

use crate::{Cost, Host, HostSet, ObjectName};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The hosts and costs of the objects of one kind.
#[derive(Debug, Default)]
pub struct Directory {
    objects: BTreeMap<ObjectName, (HostSet, Cost)>,
    /// By the host's key written backwards, so that the names below a wildcard follow it.
    by_host: BTreeSet<(String, ObjectName)>,
    /// The patterns and bytes of each namespace. A cost can be saturated, so the sums are wider.
    totals: BTreeMap<Arc<str>, [u128; 2]>,
}

impl Directory {
    /// Adds or replaces an object.
    pub fn put(&mut self, name: ObjectName, hosts: HostSet, cost: Cost) {
        self.remove(&name);
        self.by_host.extend(hosts.iter().map(|host| (reversed(host.key()), name.clone())));
        if cost != Cost::default() {
            let total = self.totals.entry(name.namespace.clone()).or_default();
            *total = [total[0] + cost.patterns as u128, total[1] + cost.bytes as u128];
        }
        self.objects.insert(name, (hosts, cost));
    }

    /// Removes an object.
    pub fn remove(&mut self, name: &ObjectName) {
        match self.total_without(name) {
            [0, 0] => self.totals.remove(&name.namespace),
            rest => self.totals.insert(name.namespace.clone(), rest),
        };
        for host in self.objects.remove(name).unwrap_or_default().0.iter() {
            self.by_host.remove(&(reversed(host.key()), name.clone()));
        }
    }

    /// The objects whose hosts [overlap](HostSet::overlaps) with these.
    pub fn overlapping(&self, hosts: &HostSet) -> BTreeSet<ObjectName> {
        let own = hosts.iter().map(|host| (host.key(), host.key().starts_with('.')));
        let wider = hosts.iter().flat_map(|host| Host::wider_keys(host.key())).map(|key| (key, false));
        let mut found = BTreeSet::new();
        for (key, with_names_below) in own.chain(wider).collect::<BTreeSet<_>>() {
            let key = reversed(key);
            let later = self.by_host.range((key.clone(), ObjectName::new("", ""))..);
            let same = later.take_while(|(host, _)| *host == key || (with_names_below && host.starts_with(&key)));
            found.extend(same.map(|(_, name)| name.clone()));
        }
        found
    }

    /// The cost of the other objects in an object's namespace.
    pub fn cost_beside(&self, name: &ObjectName) -> Cost {
        let [patterns, bytes] = self.total_without(name).map(|sum| usize::try_from(sum).unwrap_or(usize::MAX));
        Cost { patterns, bytes }
    }

    fn total_without(&self, name: &ObjectName) -> [u128; 2] {
        let [patterns, bytes] = self.totals.get(&name.namespace).copied().unwrap_or_default();
        let own = self.objects.get(name).map(|(_, cost)| *cost).unwrap_or_default();
        [patterns - own.patterns as u128, bytes - own.bytes as u128]
    }
}

fn reversed(key: &str) -> String {
    key.chars().rev().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_agrees_with_a_pass_over_all_objects() {
        let hosts = ["", "c", "*.c", "b.c", "ab.c", "*.b.c", "*.ab.c", "a.b.c", "x.a.b.c"];
        let set = |host: &str| HostSet::from_iter([Host::parse(host)]);
        let name = |host: &str| ObjectName::new("n", host);
        let mut directory = Directory::default();
        for host in hosts {
            directory.put(name(host), set("old.c"), Cost { patterns: 7, bytes: usize::MAX });
            directory.put(name(host), set(host), Cost { patterns: 1, bytes: 2 });
        }
        for host in hosts {
            let expected = hosts.into_iter().filter(|other| set(other).overlaps(&set(host))).map(name);
            assert_eq!(directory.overlapping(&set(host)), expected.collect::<BTreeSet<_>>(), "{host}");
            assert_eq!(directory.cost_beside(&name(host)), Cost { patterns: 8, bytes: 16 });
        }
        for host in hosts {
            directory.remove(&name(host));
        }
        assert!(directory.by_host.is_empty() && directory.totals.is_empty());
    }
}
