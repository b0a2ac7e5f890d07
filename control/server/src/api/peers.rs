//! Serves `/api/v1/nodes?view=peers`, with which an agent gets its own Node in full and only the network settings of the
//! others. Their status reports then cause no traffic. Earlier releases ignore the parameter.

use crate::admission::Admission;
use crate::protocol::request::Call;
use crate::store::Store;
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
        let new = match &shown {
            Shown::Stored(node) if *node.key.name != *self.own => self.store.trimmed_nodes.get(node),
            _ => return Some(shown),
        };
        let old = change.old.as_ref().filter(|_| ty == EventType::Modified);
        let is_same = old.is_some_and(|old| self.store.trimmed_nodes.get(old).json_at(new.revision) == *new.json());
        (!is_same).then_some(Shown::Stored(new))
    }
}
