//! Weighs writes by the size of their objects, so that limits on their number also limit their memory.

use crate::cache::Cache;
use crate::io::Write;
use dhow_api::Tree;
use dhow_state::{Key, VALUE_BYTES, parsed_bytes};

/// A write of up to this size, which includes those of ordinary objects, has a weight of 1.
const UNIT_BYTES: usize = 16 << 10;
/// The weight of the Pods that one plan creates, unless a single one has more or each has a weight of 1.
const PLAN_MAX: usize = 500;

/// Returns the weight of a write to the object `key`, from its stored or its new size.
pub(crate) fn of_write(cache: &Cache, key: Option<&Key>, write: &Write) -> usize {
    let stored = key.and_then(|key| cache.object(key)).map_or(0, |object| parsed_bytes(object.json()));
    let new = match write {
        Write::Create { tree } | Write::Update { tree } => tree_bytes(tree),
        Write::CreateLike { series, .. } => tree_bytes(&series.tree),
        _ => 0,
    };
    stored.max(new).div_ceil(UNIT_BYTES).max(1)
}

/// Returns how many Pods one plan may create from a template.
pub(crate) fn pods_max(template: &Tree) -> usize {
    match tree_bytes(template).div_ceil(UNIT_BYTES) {
        0 | 1 => usize::MAX,
        weight => (PLAN_MAX / weight).max(1),
    }
}

fn tree_bytes(tree: &Tree) -> usize {
    VALUE_BYTES
        + match tree {
            Tree::String(text) => text.len(),
            Tree::Array(items) => items.iter().map(tree_bytes).sum(),
            Tree::Object(fields) => fields.iter().map(|(name, value)| name.len() + tree_bytes(value)).sum(),
            _ => 0,
        }
}
