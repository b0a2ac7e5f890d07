//! JSON patches, merge patches, strategic merge patches, and the patch of a client-side apply.
//!
//! The input is two JSON values: an object and a patch. An array is a JSON patch; an object is applied in the other ways.

use std::collections::BTreeSet;

use dhow_api::Tree;
use dhow_api::patch::{self, Versions};
use serde_json::json;

use crate::Outcome;

/// The type whose merge keys a strategic merge patch uses.
const POD: &str = "io.k8s.api.core.v1.Pod";
/// The most bytes that a JSON patch may add by copying.
const COPIED_BYTES_MAX: usize = 3 << 20;
/// A bound below the depth at which a merge patch replaces instead of merging.
const OBJECTS_MAX: usize = 100;

/// Checks the size limit of JSON patches, and that the other kinds of patch agree where their rules are the same.
pub fn run(input: &[u8]) -> Outcome {
    let mut values = serde_json::Deserializer::from_slice(input).into_iter::<Tree>();
    let (Some(Ok(old @ Tree::Object(_))), Some(Ok(patch))) = (values.next(), values.next()) else {
        return Outcome::Rejected;
    };
    let is_applied = if patch.is_object() { merge(&old, &patch) } else { json_patch(&old, &patch) };
    if is_applied { Outcome::Parsed } else { Outcome::Rejected }
}

fn json_patch(old: &Tree, operations: &Tree) -> bool {
    let Ok(new) = patch::json(old, operations) else { return false };
    let added = text_bytes(&new).saturating_sub(text_bytes(old) + text_bytes(operations));
    assert!(added <= COPIED_BYTES_MAX, "the patch copied {added} bytes");
    true
}

fn merge(old: &Tree, patch: &Tree) -> bool {
    let merged = patch::merge(old, patch);
    assert_eq!(patch::merge(&merged, patch), merged, "a merge patch is not idempotent");

    let text = format!("{old}{patch}");
    let has_directives = text.contains('$') || text.contains("null");
    if !has_directives && text.matches('{').count() < OBJECTS_MAX {
        assert_eq!(patch::strategic(old, patch, "").ok(), Some(merged), "a patch without a schema is a merge patch");
        let applied =
            patch::merge(old, &patch::three_way(Versions { original: old, wanted: patch, current: old }, None));
        let left = patch::three_way(Versions { original: old, wanted: patch, current: &applied }, None);
        assert_eq!(left, json!({}), "a second apply has changes");
    }

    let apply = patch::three_way(Versions { original: old, wanted: patch, current: old }, Some(POD));
    if let Ok(applied) = patch::strategic(old, &apply, POD)
        && !has_directives
    {
        let fields = |tree: &Tree| tree.as_object().map(|map| map.keys().cloned().collect::<BTreeSet<_>>());
        assert_eq!(fields(&applied), fields(patch), "an apply left other fields than the manifest has");
    }
    patch::strategic(old, patch, POD).is_ok()
}

/// Sums the lengths of all keys, strings and numbers.
fn text_bytes(tree: &Tree) -> usize {
    match tree {
        Tree::Null | Tree::Bool(_) => 0,
        Tree::Number(number) => number.as_str().len(),
        Tree::String(text) => text.len(),
        Tree::Array(list) => list.iter().map(text_bytes).sum(),
        Tree::Object(map) => map.iter().map(|(key, value)| key.len() + text_bytes(value)).sum(),
    }
}
