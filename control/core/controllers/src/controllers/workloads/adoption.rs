//! Adopts and releases objects by selector: a matching object without a controller is adopted, one that is owned and
//! no longer matches is released.

use crate::cache::{Cache, Seen};
use crate::io::Write;
use crate::plan::Ctx;
use crate::views::{Pod, Viewed, controller_ref};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_state::{Key, Object};
use std::sync::Arc;

/// Writes of one round.
const BURST_MAX: usize = 500;

/// A kind whose objects control the pods that they select.
pub(super) trait Controls: Viewed {
    fn object(&self) -> &Arc<Object>;
    fn selector(&self) -> Option<&LabelSelector>;
    /// Whether a pod that it selects can be one of its own.
    fn is_member(&self, _pod: &Pod) -> bool {
        true
    }

    /// Returns whether a Pod that it controls stays its own without matching the selector.
    fn keeps(&self, _pod: &Pod) -> bool {
        false
    }
}

/// Whether a pod belongs to an owner by its labels and its name.
pub(super) fn selects<T: Controls>(owner: &T, pod: &Pod) -> bool {
    owner.selector().is_some_and(|selector| selector.matches_labels(&pod.object.index.labels)) && owner.is_member(pod)
}

/// The pods of an owner, and the writes that have to be made before anything else is decided.
pub(super) struct Claimed<'a> {
    pub(super) pods: Vec<&'a Arc<Pod>>,
    pub(super) writes: Vec<Write>,
}

/// The pods that `owner` controls. Adopts and releases nothing while the owner is being deleted.
pub(super) fn claim_pods<'a, T: Controls>(ctx: &Ctx<'a>, owner: &T) -> Claimed<'a> {
    let object = owner.object();
    let uid = &object.index.uid;
    let namespace = &object.key.namespace;
    let pods: Vec<&Arc<Pod>> = ctx.cache.pods_of(uid).filter(|pod| pod.object.key.namespace == *namespace).collect();
    let mut writes = Vec::new();
    if !object.index.deleting {
        let orphans = ctx.cache.orphans(namespace).filter(|pod| pod.active() && selects(owner, pod));
        writes.extend(orphans.map(|pod| Write::Update { tree: adopted(&pod.object, object) }));
        let strays = pods.iter().filter(|pod| !pod.deleting() && !selects(owner, pod) && !owner.keeps(pod));
        writes.extend(strays.map(|pod| Write::Update { tree: released(&pod.object, uid) }));
        writes.truncate(BURST_MAX);
    }
    Claimed { pods, writes }
}

/// Wakes the owners that a change of a pod, or of themselves, matters to.
pub(super) fn wake_owners<T: Controls>(cache: &Cache, seen: &Seen, wake: &mut dyn FnMut(Key)) {
    if seen.is(T::RESOURCE) {
        wake(seen.key.clone());
        return;
    }
    let (old, new) = seen.views::<Pod>();
    for pod in [old, new].into_iter().flatten() {
        match &pod.controller {
            Some(uid) => {
                let owner = cache.by_uid(uid).filter(|owner| &*owner.key.resource == T::RESOURCE);
                owner.into_iter().for_each(|owner| wake(owner.key.clone()));
            }
            None if pod.active() => {
                let owners = cache.all::<T>(&seen.key.namespace).filter(|owner| selects::<T>(owner, pod));
                owners.for_each(|owner| wake(owner.object().key.clone()));
            }
            None => {}
        }
    }
}

/// The object with `owner` as its controller.
pub(super) fn adopted(object: &Object, owner: &Object) -> Tree {
    let mut tree = object.tree();
    let mut owners = meta::list(&tree, "metadata.ownerReferences").to_vec();
    owners.retain(|entry| meta::text(entry, "uid") != owner.index.uid);
    owners.push(controller_ref(owner));
    meta::set(&mut tree, "metadata.ownerReferences", owners);
    tree
}

/// The object without any reference to the owner with this UID.
pub(crate) fn released(object: &Object, owner_uid: &str) -> Tree {
    let mut tree = object.tree();
    let mut owners = meta::list(&tree, "metadata.ownerReferences").to_vec();
    owners.retain(|entry| meta::text(entry, "uid") != owner_uid);
    meta::set_or_remove(&mut tree, "metadata.ownerReferences", (!owners.is_empty()).then_some(owners));
    tree
}
