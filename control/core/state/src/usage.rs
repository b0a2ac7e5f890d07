//! The memory that stored objects take, as a pool with a share for each namespace and node.
//!
//! The counts are part of the state. The limit is not: each member checks a write against its own before it proposes
//! the write, so concurrent writes can exceed a share by their size.

use crate::{Key, Object, Op, Prepared, State, json};
use dhow_api::index::Index;
use dhow_api::kinds::Kinds;
use dhow_types::is_within_share;
use std::collections::BTreeMap;

/// The values of `reportingComponent` in the Events of agents, whose `reportingInstance` is the node's name.
pub const AGENT_COMPONENTS: [&str; 2] = ["kubelet", "dhow-ingress"];

/// The overhead of an object and of each label, besides their text.
const OBJECT_BYTES: usize = 400;
const LABEL_BYTES: usize = 50;
/// The overhead of a value in the controllers' parsed copies. Without it, a long list of short values would use ten
/// times its counted size.
pub const VALUE_BYTES: usize = 16;
/// The most that a small change adds, such as a binding, a label or a new number of replicas.
const SMALL_BYTES: usize = 4 << 10;
/// A node gets at most this fraction of the pool.
const NODE_DIVISOR: usize = 16;
/// This fraction of the pool is added for small changes and for the cluster's own objects.
const RESERVE_DIVISOR: usize = 8;

/// The owner of the share that an object counts toward.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
enum Owner {
    /// Objects without a namespace, and those of the system's namespaces.
    #[error("the cluster")]
    Cluster,
    /// The objects in a namespace.
    #[error("namespace `{0}`")]
    Namespace(std::sync::Arc<str>),
    /// The Events of a node, or the certificate signing requests of a user.
    #[error("`{0}`")]
    Writer(String),
}

/// A write does not fit into its owner's share.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the store has no room for {owner}, which has {} MiB while others have {} MiB of the {} MiB that this control \
     node allows: delete objects, give the control nodes more memory, or raise their `--store-limit`",
    .held >> 20, .others >> 20, .limit >> 20
)]
pub struct NoRoom {
    owner: Owner,
    held: usize,
    others: usize,
    limit: usize,
}

/// The bytes of all objects, and of each owner that has any.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    total: usize,
    held: BTreeMap<Owner, usize>,
}

impl Usage {
    pub(crate) fn add(&mut self, object: &Object) {
        let (owner, bytes) = cost(&object.key, object.json(), &object.index);
        self.total += bytes;
        *self.held.entry(owner).or_default() += bytes;
    }

    pub(crate) fn remove(&mut self, object: &Object) {
        let (owner, bytes) = cost(&object.key, object.json(), &object.index);
        self.total -= bytes;
        if let Some(held) = self.held.get_mut(&owner) {
            *held -= bytes;
            if *held == 0 {
                self.held.remove(&owner);
            }
        }
    }

    fn fits(&self, owner: &Owner, held: usize, bytes: usize, limit: usize) -> bool {
        // Statuses or an earlier release can take a namespace beyond the largest share. That must not stop the others.
        let excess = || -> usize {
            let others = self.held.iter().filter(|(other, _)| matches!(other, Owner::Namespace(_)) && *other != owner);
            others.map(|(_, held)| held.saturating_sub(limit / 4 * 3)).sum()
        };
        let total = if self.total > limit / 4 * 3 { self.total - excess() } else { self.total };
        let Some(free) = limit.checked_sub(total + bytes) else { return false };
        match owner {
            Owner::Cluster => true,
            Owner::Namespace(_) => is_within_share(held + bytes, free),
            Owner::Writer(_) => is_within_share(held + bytes, free) && held + bytes <= limit / NODE_DIVISOR,
        }
    }
}

impl State {
    /// The bytes that count toward the limit of [`State::check_room`].
    pub fn bytes(&self) -> usize {
        self.usage.total
    }

    /// Names the owner that holds the most, and its bytes.
    pub fn largest_owner(&self) -> Option<(String, usize)> {
        self.usage.held.iter().max_by_key(|(_, held)| **held).map(|(owner, held)| (owner.to_string(), *held))
    }

    /// Whether a namespace has used up its share of a pool of `limit` bytes.
    pub fn is_full(&self, namespace: &std::sync::Arc<str>, limit: usize) -> bool {
        let owner = Owner::Namespace(namespace.clone());
        self.usage.held.get(&owner).is_some_and(|held| !self.usage.fits(&owner, *held, 0, limit))
    }

    /// Checks that a transaction fits into a pool of `limit` bytes. Deletions, writes that do not grow an object, and
    /// statuses of built-in kinds always fit, so that a full cluster keeps running and can be cleaned up.
    pub fn check_room(&self, prepared: &Prepared, limit: usize) -> Result<(), NoRoom> {
        let mut added: BTreeMap<Owner, usize> = BTreeMap::new();
        for (op, parsed) in prepared.txn.ops.iter().zip(&prepared.parsed) {
            let (Op::Put { key, value, .. }, Some(parsed)) = (op, parsed) else { continue };
            let (owner, bytes) = cost(key, value, &parsed.index);
            let old = self.get(key);
            let before = old.map(|old| cost(key, old.json(), &old.index)).filter(|(was, _)| *was == owner);
            let growth = bytes.saturating_sub(before.map_or(0, |(_, bytes)| bytes));
            let held = self.usage.held.get(&owner).copied().unwrap_or(0);
            let sum = added.entry(owner.clone()).or_default();
            *sum += growth;
            if growth == 0 || self.usage.fits(&owner, held, *sum, limit) {
                continue;
            }
            let is_exempt = old.is_some_and(|old| {
                (parsed.index.deleting && !old.index.deleting) || is_status_write(old, value, growth)
            });
            let is_small = growth <= SMALL_BYTES;
            let with_reserve = || self.usage.fits(&owner, held, *sum, limit + limit / RESERVE_DIVISOR);
            let fits = match owner {
                Owner::Cluster => is_small || with_reserve(),
                // A controller reports a refused write in an Event.
                Owner::Namespace(_) => is_small && (old.is_some() || &*key.resource == "events") && with_reserve(),
                // A node must be able to renew its certificate.
                Owner::Writer(_) => is_small && held <= 4 * SMALL_BYTES,
            };
            if !(fits || is_exempt) {
                return Err(NoRoom { owner, held, others: self.usage.total - held, limit });
            }
        }
        Ok(())
    }
}

/// Tenants cannot write the status of a built-in kind, and admission bounds what a node writes there.
fn is_status_write(old: &Object, new: &[u8], growth: usize) -> bool {
    let before = old.text("status").unwrap_or_default();
    let after = text(new, "status");
    before != after
        && growth <= parsed_bytes(after).saturating_sub(parsed_bytes(before)) + SMALL_BYTES
        && Kinds::built_in().by_group_resource(&old.key.resource).is_some()
}

fn cost(key: &Key, json: &[u8], index: &Index) -> (Owner, usize) {
    let name = |path| String::from_utf8_lossy(text(json, path)).trim_matches('"').to_owned();
    let owner = match (&*key.resource, &*key.namespace) {
        ("events", _) if index.field("reportingComponent").is_some_and(|it| AGENT_COMPONENTS.contains(&it)) => {
            Owner::Writer(format!("node {}", name("reportingInstance")))
        }
        ("podcertificaterequests.certificates.k8s.io", _) => Owner::Writer(format!("node {}", name("spec.nodeName"))),
        ("certificatesigningrequests.certificates.k8s.io", _) => Owner::Writer(name("spec.username")),
        (_, "" | "kube-system" | "kube-node-lease") => Owner::Cluster,
        _ => Owner::Namespace(key.namespace.clone()),
    };
    let labels: usize = index.labels.iter().map(|(name, value)| LABEL_BYTES + name.len() + value.len()).sum();
    // Nothing keeps a parsed copy of the files of these two.
    let is_plain = matches!(&*key.resource, "configmaps" | "secrets");
    (owner, OBJECT_BYTES + labels + if is_plain { json.len() } else { parsed_bytes(json) })
}

/// Estimates the memory of a JSON text with its parsed values.
pub fn parsed_bytes(json: &[u8]) -> usize {
    // Commas in strings count too, because finding the strings would cost more.
    let values: usize = json.chunks(128).map(|chunk| usize::from(chunk.iter().map(starts_value).sum::<u8>())).sum();
    json.len() + values * VALUE_BYTES
}

fn starts_value(byte: &u8) -> u8 {
    u8::from(matches!(byte, b',' | b'{'))
}

fn text<'a>(json: &'a [u8], path: &str) -> &'a [u8] {
    match json::place(json, path) {
        Some(json::ValueSlot::Value(at)) => &json[at],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Expect, HistoryMax, Txn};
    use serde_json::{Value, json};

    const LIMIT: usize = 16 << 20;

    fn put(path: &str, kib: usize, mut object: Value) -> Txn {
        let [resource, namespace, name] = path.split('/').collect::<Vec<_>>().try_into().unwrap();
        (object["metadata"]["name"], object["padding"]) = (name.into(), "x".repeat(kib << 10).into());
        let key = Key::new(resource, namespace, name);
        let value = object.to_string().into();
        Txn::one(Op::Put { key, value, expect: Expect::Any, expires: None })
    }

    fn fits(state: &State, txn: &Txn) -> bool {
        state.check_room(&txn.clone().prepare().unwrap(), LIMIT).is_ok()
    }

    /// Creates objects of 64 KiB until one is refused, and returns their number.
    fn fill(state: &mut State, prefix: &str, object: &Value) -> usize {
        let mut writes = (0..1000).map(|n| put(&format!("{prefix}{n}"), 64, object.clone()));
        writes.position(|txn| !fits(state, &txn) || state.apply(state.index() + 1, &txn).is_err()).unwrap()
    }

    #[test]
    fn each_node_and_namespace_has_a_share() {
        let mut state = State::new(HistoryMax::default());
        let event = |node| json!({"reportingComponent": "kubelet", "reportingInstance": node});
        let request = json!({"spec": {"username": "system:node:n1"}});
        for (prefix, object, expected) in [
            ("events/a/n1-", event("n1"), 15),
            ("events/b/n1-", event("n1"), 0),
            ("certificatesigningrequests.certificates.k8s.io//r", request, 15),
            ("events/a/n2-", event("n2"), 15),
            ("configmaps/a/c", json!({}), 156),
            ("secrets/a/s", json!({}), 0),
            ("configmaps/b/c", json!({}), 39),
            ("configmaps/kube-system/c", json!({}), 44),
        ] {
            let stored = fill(&mut state, prefix, &object);
            assert!(stored.abs_diff(expected) <= expected / 30, "{prefix}: {stored}");
        }
        let all = state.iter().map(|object| Op::Delete { key: object.key.clone(), expect: Expect::Any, last: None });
        let all = Txn { ops: all.collect() };
        assert!(fits(&state, &all));
        state.apply(state.index() + 1, &all).unwrap();
        assert_eq!((state.bytes(), state.usage.held.len()), (0, 0));
    }

    #[test]
    fn data_above_a_share_can_shrink_be_deleted_and_get_a_status() {
        let status = json!({"status": {"message": "x".repeat(20_000)}});
        let deleting = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
        // An earlier release may have stored far more than the share.
        for (stored_kib, has_reserve) in [((LIMIT >> 12) * 3, true), (LIMIT >> 9, false)] {
            let mut state = State::new(HistoryMax::default());
            for (path, kib) in [("configmaps/a/large", stored_kib), ("pods/a/p", 1), ("things.example.com/a/t", 1)] {
                state.apply(state.index() + 1, &put(path, kib, json!({}))).unwrap();
            }
            for (path, kib, object, expected) in [
                ("pods/a/new", 0, json!({}), false),
                ("pods/a/p", 0, json!({}), true),
                ("pods/a/p", 2, json!({}), has_reserve),
                ("pods/a/p", 9, json!({}), false),
                ("pods/a/p", 1, deleting.clone(), true),
                ("pods/a/p", 1, status.clone(), true),
                ("pods/a/p", 1, json!({"status": {"containerStatuses": vec![0; 1000]}}), true),
                ("pods/a/p", 9, status.clone(), false),
                ("things.example.com/a/t", 1, status.clone(), false),
                ("events/a/e", 1, json!({}), has_reserve),
                ("pods/b/new", 1, json!({}), true),
                ("pods/b/dense", 0, json!({"values": vec![0; 300_000]}), false),
                ("certificatesigningrequests.certificates.k8s.io//r", 1, json!({}), true),
                ("nodes//new", 1, json!({}), true),
            ] {
                assert_eq!(fits(&state, &put(path, kib, object)), expected, "{path} of {kib} KiB beside {stored_kib}");
            }
        }
    }
}
