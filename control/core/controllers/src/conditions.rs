//! Entries of `status.conditions`.

pub(crate) use dhow_api::meta::condition;
use dhow_api::{Tree, meta};

/// Replaces or adds the condition with the same `type`.
pub(crate) fn set_condition(tree: &mut Tree, condition: Tree) {
    let kind = meta::text(&condition, "type").to_owned();
    if meta::at(tree, "status.conditions").is_none_or(|list| !list.is_array()) {
        meta::set(tree, "status.conditions", Vec::<Tree>::new());
    }
    let Some(list) = meta::at_mut(tree, "status.conditions").and_then(Tree::as_array_mut) else { return };
    match list.iter_mut().find(|entry| meta::text(entry, "type") == kind) {
        Some(entry) => *entry = condition,
        None => list.push(condition),
    }
}

/// Removes the condition with this `type`.
pub(crate) fn remove_condition(tree: &mut Tree, kind: &str) {
    if let Some(list) = meta::at_mut(tree, "status.conditions").and_then(Tree::as_array_mut) {
        list.retain(|condition| meta::text(condition, "type") != kind);
    }
}
