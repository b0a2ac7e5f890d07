//! Tracks whether this node serves Ingresses and Gateways.

use dhow_api::{Tree, meta};
use dhow_net_types::{INGRESS_NODE_LABEL, INGRESS_RESTRICTED_LABEL, INGRESS_RESTRICTED_NAMESPACE, is_ingress_node};

/// The two labels that decide it; `None` until the object has been seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    is_restricted: Option<bool>,
    is_selected: Option<bool>,
}

impl Selection {
    /// Takes in any Namespace. Returns whether something changed.
    pub(crate) fn handle_namespace(&mut self, namespace: &Tree) -> bool {
        let now = Some(meta::label(namespace, INGRESS_RESTRICTED_LABEL).is_some());
        meta::name(namespace) == INGRESS_RESTRICTED_NAMESPACE && std::mem::replace(&mut self.is_restricted, now) != now
    }

    /// Takes in this node's own Node. Returns whether something changed.
    pub(crate) fn handle_node(&mut self, node: &Tree) -> bool {
        let now = Some(is_ingress_node(meta::label(node, INGRESS_NODE_LABEL)));
        std::mem::replace(&mut self.is_selected, now) != now
    }

    /// Whether the node serves; `None` while that is not known.
    pub(super) fn serves(self) -> Option<bool> {
        if self.is_restricted? { self.is_selected } else { Some(true) }
    }
}
