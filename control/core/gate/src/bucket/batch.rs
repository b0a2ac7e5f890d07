//! Combines the plans of several writes into one transaction.

use crate::view::View;
use crate::view::roles::Policy;
use dhow_api::kinds::Kinds;
use dhow_state::{Expect, Key, Object, Op, Txn};
use dhow_types::Revision;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The operations planned so far. As a view, it includes them in the lists of a namespace, which is how admission reads
/// quotas and counts objects. Each write is therefore charged on top of the previous ones.
pub(super) struct Batch<'a> {
    stored: &'a dyn View,
    planned: BTreeMap<Key, Planned>,
}

struct Planned {
    op: Op,
    /// Parsed on demand, because most namespaces have no quota.
    object: OnceCell<Option<Arc<Object>>>,
}

impl<'a> Batch<'a> {
    pub(super) fn new(stored: &'a dyn View) -> Self {
        Self { stored, planned: BTreeMap::new() }
    }

    /// Adds a write that was planned on this view. It replaces earlier operations on the same objects.
    pub(super) fn add(&mut self, txn: Txn) {
        self.planned.extend(txn.ops.into_iter().map(|op| (op.key().clone(), Planned { op, object: OnceCell::new() })));
    }

    pub(super) fn into_txn(self) -> Option<Txn> {
        let ops: Vec<Op> = self.planned.into_values().map(|planned| planned.op).collect();
        (!ops.is_empty()).then_some(Txn { ops })
    }
}

impl Planned {
    /// The result of the operation. It keeps the stored revision, so that a later operation has the same precondition.
    fn object(&self) -> Option<Arc<Object>> {
        let Op::Put { key, value, expect, .. } = &self.op else { return None };
        let revision = if let Expect::At(revision) = expect { *revision } else { Revision(0) };
        self.object.get_or_init(|| Object::restore(key.clone(), revision, value.clone()).ok().map(Arc::new)).clone()
    }
}

impl View for Batch<'_> {
    fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.stored.get(key)
    }

    fn list(&self, resource: &str) -> Vec<Arc<Object>> {
        self.stored.list(resource)
    }

    fn list_in(&self, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
        let mut objects = self.stored.list_in(resource, namespace);
        objects.retain(|object| !self.planned.contains_key(&object.key));
        let planned = self.planned.range(Key::new(resource, namespace, "")..);
        let planned = planned.take_while(|(key, _)| *key.resource == *resource && *key.namespace == *namespace);
        objects.extend(planned.filter_map(|(_, planned)| planned.object()));
        objects
    }

    fn policy(&self) -> Arc<Policy> {
        self.stored.policy()
    }

    fn kinds(&self) -> Kinds {
        self.stored.kinds()
    }
}
