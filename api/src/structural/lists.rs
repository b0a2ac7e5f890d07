//! Lists with unique entries: `x-kubernetes-list-type: set` and `map`.

use std::collections::HashMap;

use serde_json::Map;

use super::{ListType, Node};
use crate::Tree;
use crate::field::{Fault, Faults, Path};

/// Adds a fault for each entry that is there twice. `path` is nothing for the object itself.
pub(super) fn check(value: &Tree, node: &Node, path: Option<&Path<'_>>, faults: &mut Faults) {
    if !node.holds.keyed_lists {
        return;
    }
    match value {
        Tree::Object(map) => {
            for (name, value) in map {
                let Some(inner) = node.inner(name) else { continue };
                let path = match path {
                    None => Path::root(name),
                    Some(path) if node.field(name).is_some() => path.field(name),
                    Some(path) => path.key(name),
                };
                check(value, inner, Some(&path), faults);
            }
        }
        Tree::Array(list) => {
            let Some(path) = path else { return };
            match &node.list_type {
                ListType::Atomic => {}
                ListType::Set => repeated(list.iter().cloned(), path, faults),
                ListType::Map(keys) => {
                    if let Some(index) = list.iter().position(|entry| !entry.is_object() && !entry.is_null()) {
                        let words = "must be an object for an array of list-type map";
                        return faults.push(Fault::invalid(path.index(index), list[index].clone(), words));
                    }
                    let keys_of = |entry: &Tree| {
                        let found = keys.iter().filter_map(|key| Some((key.to_string(), entry.get(&**key)?.clone())));
                        Tree::Object(found.collect::<Map<_, _>>())
                    };
                    repeated(list.iter().map(keys_of), path, faults);
                }
            }
            if let Some(items) = node.items.as_deref() {
                for (index, value) in list.iter().enumerate() {
                    check(value, items, Some(&path.index(index)), faults);
                }
            }
        }
        _ => {}
    }
}

/// Names the second appearance of each value.
fn repeated(values: impl Iterator<Item = Tree>, path: &Path<'_>, faults: &mut Faults) {
    let values: Vec<Tree> = values.collect();
    let mut seen: HashMap<&Tree, usize> = HashMap::with_capacity(values.len());
    for (index, value) in values.iter().enumerate() {
        let times = seen.entry(value).or_default();
        *times += 1;
        if *times == 2 {
            faults.push(Fault::duplicate(path.index(index), value.clone()));
        }
    }
}
