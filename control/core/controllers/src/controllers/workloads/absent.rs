//! Classifies a set's Pods on nodes that are lost or have just returned.
//!
//! Such Pods are replaced immediately, but remain until they are evicted. If the node returns before that, the original
//! Pods are kept.

use crate::cache::{Absence, Cache, Seen};
use crate::plan::Ctx;
use crate::views::{Node, Pod, ReplicaSet, has_lost_pods, stays_on_lost_node, template_tolerations};
use dhow_state::Key;
use dhow_types::NodeName;

/// How a pod counts for the set that controls it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    /// As any pod.
    Usual,
    /// Its node is lost: another pod has to run for it.
    Lost,
    /// Its node has come back, and it may be ready in a moment. Until then it neither calls for other pods nor replaces
    /// them.
    Returning,
    /// It is ready again on a node that has come back: those that took its place are to go.
    Back,
}

/// The pods of one set on such nodes.
pub(super) struct Absent<'a> {
    ctx: &'a Ctx<'a>,
    /// Whether other pods may take the place of lost ones.
    replaces: bool,
}

impl<'a> Absent<'a> {
    pub(super) fn of(ctx: &'a Ctx<'a>, set: &ReplicaSet) -> Self {
        Self { ctx, replaces: ctx.cache.has_absences() && !stays_on_lost_node(&template_tolerations(&set.object)) }
    }

    pub(super) fn standing(&self, pod: &Pod) -> Presence {
        let node = pod.node.as_ref().filter(|_| self.replaces).map(NodeName::as_str);
        match node.and_then(|node| self.ctx.cache.absence(self.ctx.now, node)) {
            // One that was made since then was sent there all the same, and so would be the next.
            Some(Absence::Lost(since)) if pod.created < since && can_move(pod) => Presence::Lost,
            Some(Absence::Back(_)) if !pod.ready() => Presence::Returning,
            Some(Absence::Back(at)) if pod.created < at => Presence::Back,
            _ => Presence::Usual,
        }
    }
}

/// Tells whether a pod can run elsewhere: a claim's files stay on their node, or follow only once the pod is deleted.
fn can_move(pod: &Pod) -> bool {
    pod.claims.len() == pod.ephemeral_claims.len()
}

/// Wakes the controllers of a node's pods, if they are of a resource, when the node is lost, and when it is back or
/// gone for good.
pub(super) fn wake_owners(cache: &Cache, seen: &Seen, resource: &str, wake: &mut dyn FnMut(Key)) {
    let (old, new) = seen.views::<Node>();
    if old.is_some_and(|node| has_lost_pods(node)) == new.is_some_and(|node| has_lost_pods(node)) {
        return;
    }
    let owners = cache.pods_on(&seen.key.name).filter_map(|pod| cache.by_uid(pod.controller.as_ref()?));
    owners.filter(|owner| *owner.key.resource == *resource).for_each(|owner| wake(owner.key.clone()));
}
