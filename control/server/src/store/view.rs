//! The replica as the gate's read-only `View`, with the cached RBAC policy, the indexes of admission and the hints for node authorization.

use dhow_api::kinds::Kinds;
use dhow_gate::rbac::Policy;
use dhow_gate::view::{HostIndex, Index, Indexed, Locked, PortIndex, View};
use dhow_state::{Key, Object};
use dhow_store::Replica;
use dhow_types::Revision;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// What roles allow, and the revision up to which nothing has changed that.
#[derive(Default)]
pub(crate) struct CachedPolicy(Mutex<Option<(Revision, Arc<Policy>)>>);

/// Reading all roles anew costs less than to look through more changes than this for one of a role.
const CHANGES_MAX: u64 = 10_000;

/// An index and the revision that it has reached. The plan that needs it updates it, so other writes pay nothing.
type CachedIndex<T> = Mutex<(Option<Revision>, Indexed<T>)>;

/// The indexes of admission.
#[derive(Default)]
pub(crate) struct Indexes {
    ports: CachedIndex<PortIndex>,
    hosts: CachedIndex<HostIndex>,
}

/// The Pods that last answered questions about the access of nodes, by the hash of the question.
#[derive(Default)]
pub(crate) struct PodHints(Mutex<HashMap<u64, Key>>);

/// Maximum hints, of about 100 bytes each. One more discards them all, which costs one search for each question.
const HINTS_MAX: usize = 16_384;

/// The replica as the gate looks at it: the lock is held for one look-up at a time.
pub(crate) struct ReplicaView<'a> {
    pub(super) replica: &'a Replica,
    pub(super) policy: &'a CachedPolicy,
    pub(super) hints: &'a PodHints,
    pub(super) indexes: &'a Indexes,
}

impl ReplicaView<'_> {
    /// Returns the current revision, and the keys of some resources that have changed since `seen`, if they are known.
    fn changes(&self, seen: Option<Revision>, matters: impl Fn(&str) -> bool) -> (Revision, Option<BTreeSet<Key>>) {
        let state = self.replica.state();
        let revision = state.revision();
        let seen = seen.filter(|seen| revision.0.checked_sub(seen.0).is_some_and(|changes| changes <= CHANGES_MAX));
        let changed = seen.and_then(|seen| state.since(seen).ok()).map(|changes| {
            changes.filter(|change| matters(&change.key.resource)).map(|change| change.key.clone()).collect()
        });
        (revision, changed)
    }

    fn current<'i, T: Index>(&self, cached: &'i CachedIndex<T>) -> Locked<'i, T> {
        let resources = T::resources();
        let mut known = cached.lock();
        let (revision, changed) = self.changes(known.0, |resource| resources.iter().any(|own| own == resource));
        known.1.update(self, changed);
        known.0 = Some(revision);
        let index = MutexGuard::map(known, |known| &mut known.1.index);
        Box::new(index)
    }
}

impl View for ReplicaView<'_> {
    fn get(&self, key: &Key) -> Option<Arc<Object>> {
        self.replica.state().get(key).cloned()
    }

    fn list(&self, resource: &str) -> Vec<Arc<Object>> {
        self.replica.state().list(resource, None).cloned().collect()
    }

    fn list_in(&self, resource: &str, namespace: &str) -> Vec<Arc<Object>> {
        self.replica.state().list(resource, Some(namespace)).cloned().collect()
    }

    fn policy(&self) -> Arc<Policy> {
        let mut known = self.policy.0.lock();
        let (revision, changed) = self.changes(known.as_ref().map(|(seen, _)| *seen), Policy::depends_on);
        // What changes while it is read is among the changes since that revision.
        let policy = match known.take().zip(changed) {
            Some(((_, policy), changed)) if changed.is_empty() => policy,
            Some(((_, mut policy), changed)) => {
                Arc::make_mut(&mut policy).update(self, &changed);
                policy
            }
            None => Arc::new(Policy::read(self)),
        };
        *known = Some((revision, policy.clone()));
        policy
    }

    fn kinds(&self) -> Kinds {
        self.replica.state().kinds().clone()
    }

    fn ports(&self) -> Locked<'_, PortIndex> {
        self.current(&self.indexes.ports)
    }

    fn hosts(&self) -> Locked<'_, HostIndex> {
        self.current(&self.indexes.hosts)
    }

    fn pod_hint(&self, question: u64) -> Option<Key> {
        self.hints.0.lock().get(&question).cloned()
    }

    fn set_pod_hint(&self, question: u64, pod: &Key) {
        let mut hints = self.hints.0.lock();
        if hints.len() >= HINTS_MAX {
            hints.clear();
        }
        hints.insert(question, pod.clone());
    }
}
