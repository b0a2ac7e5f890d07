//! Serves `/api/v1/nodes?view=peers`, with which an agent gets its own Node in full and only the network settings of the
//! others. Their status reports then cause no traffic, and its own come back only if they say something new. Earlier
//! releases ignore the parameter.

use crate::admission::Admission;
use crate::protocol::request::Call;
use crate::store::Store;
use dhow_api::{Tree, meta};
use dhow_gate::watch::{EventType, Shown};
use dhow_state::{Change, Object};
use std::sync::Arc;

/// The Nodes as one agent sees them.
pub(super) struct PeerView {
    store: Arc<Store>,
    own: String,
}

impl PeerView {
    /// Returns the view if an agent asks for it.
    pub(super) fn of(call: &Call<'_, Admission>) -> Option<Self> {
        if call.query.get("view") != Some("peers") || call.kind.resource() != "nodes" {
            return None;
        }
        Some(Self { store: call.state.store.clone(), own: call.user.node()?.to_owned() })
    }

    pub(super) fn trim(&self, nodes: &mut [Arc<Object>]) {
        for node in nodes.iter_mut().filter(|node| *node.key.name != *self.own) {
            *node = self.store.trimmed_nodes.get(node);
        }
    }

    /// Trims the object of an event. Returns `None` if nothing has changed that the agent sees.
    pub(super) fn show(&self, change: &Change, ty: EventType, shown: Shown) -> Option<Shown> {
        let Shown::Stored(node) = &shown else { return Some(shown) };
        let old = change.old.as_ref().filter(|_| ty == EventType::Modified);
        if *node.key.name == *self.own {
            let is_same = old.is_some_and(|old| without_heartbeat(old.tree()) == without_heartbeat(node.tree()));
            return (!is_same).then_some(shown);
        }
        let new = self.store.trimmed_nodes.get(node);
        let is_same = old.is_some_and(|old| self.store.trimmed_nodes.get(old).json_at(new.revision) == *new.json());
        (!is_same).then_some(Shown::Stored(new))
    }
}

/// Removes the fields of a Node that every status report changes.
fn without_heartbeat(mut node: Tree) -> Tree {
    meta::remove(&mut node, "metadata.resourceVersion");
    let conditions = meta::at_mut(&mut node, "status.conditions").and_then(Tree::as_array_mut);
    for condition in conditions.into_iter().flatten() {
        meta::remove(condition, "lastHeartbeatTime");
    }
    node
}
