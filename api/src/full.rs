//! The operations that `serde_json` has only with the feature `full`, each with its equivalent without it.

use serde_json::{Map, Number};

use crate::Tree;

/// Removes a key, keeping the order of the others.
pub(crate) fn remove(map: &mut Map<String, Tree>, key: &str) -> Option<Tree> {
    cfg_select! {
        feature = "full" => map.shift_remove(key),
        _ => map.remove(key),
    }
}

/// Inserts a key before all others.
pub(crate) fn insert_first(map: &mut Map<String, Tree>, key: &str, value: Tree) {
    cfg_select! {
        feature = "full" => map.shift_insert(0, key.to_owned(), value),
        _ => map.insert(key.to_owned(), value),
    };
}

/// Returns the length of a number's text.
pub(crate) fn text_bytes(number: &Number) -> usize {
    cfg_select! {
        feature = "full" => number.as_str().len(),
        _ => number.to_string().len(),
    }
}
