//! Saves the objects that routes are built from, for a start without a control node.

use std::collections::BTreeSet;

use dhow_api::{Tree, meta};
use dhow_client::Event;
use dhow_routes::Kind;

use crate::last_known::LastKnown;

/// The key that says whether this node serves Ingresses and Gateways.
const SERVES: &str = "route/serves";

/// Returns the prefix of a kind's objects.
fn prefix(kind: Kind) -> String {
    format!("route/{}/", kind.stored())
}

/// Returns the key that marks a kind's list as complete. Without it, an empty list could hide a guard.
fn mark(kind: Kind) -> String {
    format!("route/{}", kind.stored())
}

/// Removes the kinds that the node does not watch, because they would become stale.
pub(super) fn keep_only(saved: &LastKnown, kinds: &[Kind]) {
    for kind in Kind::ALL.into_iter().filter(|kind| !kinds.contains(kind)) {
        saved.remove(&mark(kind));
        saved.retain(&prefix(kind), |_| false);
    }
}

/// Saves a change.
pub(super) fn save(saved: &LastKnown, kind: Kind, event: &Event) {
    let key = |object: &Tree| format!("{}{}/{}", prefix(kind), meta::namespace(object), meta::name(object));
    match event {
        Event::Restarted(list) => {
            saved.remove(&mark(kind));
            let present: BTreeSet<String> = list.iter().map(key).collect();
            saved.retain(&prefix(kind), |key| present.contains(key));
            list.iter().for_each(|object| saved.put_object(key(object), &stable(kind, object)));
            saved.put_object(mark(kind), &Tree::Bool(true));
        }
        Event::Applied(object) => saved.put_object(key(object), &stable(kind, object)),
        Event::Deleted(object) => saved.remove(&key(object)),
    }
}

/// Returns the saved objects of a kind, if all of them were saved.
pub(super) fn list(saved: &LastKnown, kind: Kind) -> Option<Vec<Tree>> {
    saved.object::<bool>(&mark(kind))?;
    saved.all(&prefix(kind))
}

/// Saves whether the node serves, or returns the saved answer if that is not known and the node no longer waits.
pub(super) fn selection(saved: &LastKnown, serves: Option<bool>) -> Option<bool> {
    if let Some(serves) = serves {
        saved.put_object(SERVES.to_owned(), &Tree::Bool(serves));
    }
    serves.or_else(|| saved.object(SERVES).filter(|_| saved.has_waited()))
}

/// Drops the fields that change without changing a route, such as the addresses in an Ingress's status.
fn stable(kind: Kind, object: &Tree) -> Tree {
    let mut object = object.clone();
    if let Some(metadata) = object.get_mut("metadata").and_then(Tree::as_object_mut) {
        metadata.retain(|field, _| !matches!(field.as_str(), "resourceVersion" | "managedFields"));
    }
    if let Some(fields) = object.as_object_mut().filter(|_| kind != Kind::Gateway) {
        fields.remove("status");
    }
    object
}
