//! Finds the nodes whose addresses Ingresses and Gateways publish.

use crate::cache::{Cache, Seen};
use crate::views::{Entry, Node, resource};
use dhow_net_types::{INGRESS_RESTRICTED_LABEL, INGRESS_RESTRICTED_NAMESPACE};
use dhow_state::Key;

/// The ready nodes that may serve. Any node can report open ports, so the report alone does not count.
pub(super) fn serving(cache: &Cache) -> impl Iterator<Item = Entry<'_>> {
    let namespace = cache.object(&Key::new(resource::NAMESPACES, "", INGRESS_RESTRICTED_NAMESPACE));
    let is_restricted = namespace.is_some_and(|namespace| namespace.index.label(INGRESS_RESTRICTED_LABEL).is_some());
    cache.all::<Node>("").filter_map(|node| node.entry()).filter(move |node| node.is_selected || !is_restricted)
}

/// Whether a change may have turned the restriction on or off.
pub(super) fn may_change_restriction(seen: &Seen) -> bool {
    seen.is(resource::NAMESPACES) && *seen.key.name == *INGRESS_RESTRICTED_NAMESPACE
}
