//! Merges one normalized Compose document into another.

use dhow_yaml::MERGE_TAGS;
use serde_json::Value as Tree;

/// The keys that lead from the root of a document to a value.
pub(super) type KeyPath = Vec<String>;

/// Removes `!reset` values and `!override` tags, and returns the keys that had either.
pub(super) fn take_tags(tree: &mut Tree) -> Vec<KeyPath> {
    let [reset, replace] = MERGE_TAGS;
    let mut paths = Vec::new();
    if let Tree::Object(fields) = tree {
        fields.retain(|key, value| {
            let is_reset = value.get(reset).is_some();
            if let Some(inner) = value.get_mut(replace).map(Tree::take) {
                *value = inner;
                paths.push(vec![key.clone()]);
            }
            paths.extend(is_reset.then(|| vec![key.clone()]));
            paths.extend(take_tags(value).into_iter().map(|path| [vec![key.clone()], path].concat()));
            !is_reset
        });
    }
    paths
}

/// Merges `other` into `base`, after removing the `replaced` keys from `base`.
pub(super) fn merge(base: &mut Tree, other: Tree, replaced: &[KeyPath]) {
    for (last, parents) in replaced.iter().filter_map(|path| path.split_last()) {
        if let Some(Tree::Object(fields)) = parents.iter().try_fold(&mut *base, |tree, key| tree.get_mut(key)) {
            fields.shift_remove(last);
        }
    }
    merge_at(&[], base, other);
}

fn merge_at(path: &[&str], base: &mut Tree, other: Tree) {
    let in_service = if let ["services", _, rest @ ..] = path { rest } else { &[] };
    if matches!(in_service, ["command" | "entrypoint"] | ["healthcheck", "test"] | ["environment", _]) {
        *base = other;
        return;
    }
    match (base, other) {
        (_, Tree::Null) => {}
        (Tree::Object(fields), Tree::Object(others)) => {
            for (key, value) in others {
                merge_at(&[path, &[&key]].concat(), fields.entry(&key).or_insert(Tree::Null), value);
            }
        }
        (Tree::Array(items), Tree::Array(others)) => {
            for item in others {
                match items.iter_mut().find(|known| is_same_entry(in_service, known, &item)) {
                    Some(known) => *known = item,
                    None => items.push(item),
                }
            }
        }
        // A first value takes the same path as later ones, which removes its own duplicates.
        (base, other @ (Tree::Object(_) | Tree::Array(_))) => {
            *base = if other.is_array() { Tree::Array(Vec::new()) } else { Tree::Object(serde_json::Map::new()) };
            merge_at(path, base, other);
        }
        (base, other) => *base = other,
    }
}

fn is_same_entry(in_service: &[&str], a: &Tree, b: &Tree) -> bool {
    match in_service {
        ["volumes" | "secrets" | "configs"] => a["target"] == b["target"],
        ["ports"] => ["host_ip", "target", "published", "protocol"].iter().all(|key| a[key] == b[key]),
        ["env_file"] => a["path"] == b["path"],
        [_] => a == b,
        _ => false,
    }
}
