//! The operations on maps that `serde_json` has only when it keeps the order of keys; see the feature `full`.

use serde_json::Map;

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
