//! Objects embedded in other objects: `x-kubernetes-embedded-resource`.

use super::Node;
use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta, validate};

/// Finds the faults of the metadata of embedded objects. That of the object itself is checked with all objects'.
pub(super) fn check(value: &Tree, node: &Node, path: Option<&Path<'_>>, is_root: bool, faults: &mut Faults) {
    if !node.holds.embedded {
        return;
    }
    match (value, path) {
        (Tree::Object(map), _) => {
            if let Some(path) = path.filter(|_| node.is_embedded && !is_root) {
                check_object(value, path, faults);
            }
            for (name, value) in map {
                let Some(inner) = node.inner(name) else { continue };
                let path = path.map_or_else(|| Path::root(name), |path| path.field(name));
                check(value, inner, Some(&path), false, faults);
            }
        }
        (Tree::Array(list), Some(path)) => {
            let Some(items) = node.items.as_deref() else { return };
            for (index, value) in list.iter().enumerate() {
                check(value, items, Some(&path.index(index)), false, faults);
            }
        }
        _ => {}
    }
}

fn check_object(object: &Tree, path: &Path<'_>, faults: &mut Faults) {
    for field in ["apiVersion", "kind"] {
        let path = path.field(field);
        match object.get(field) {
            None => faults.push(Fault::required(path, "")),
            Some(Tree::String(text)) if text.is_empty() => faults.push(Fault::invalid(path, "", "must not be empty")),
            Some(Tree::String(text)) if field == "kind" => {
                let words = validate::dns1035_label(&text.to_ascii_lowercase());
                if !words.is_empty() {
                    let words = format!("may have mixed case, but should otherwise match: {}", words.join(","));
                    faults.push(Fault::invalid(path, text.as_str(), words));
                }
            }
            Some(Tree::String(text)) if text.matches('/').count() > 1 => {
                faults.push(Fault::invalid(path, text.as_str(), format!("unexpected GroupVersion string: {text}")));
            }
            Some(Tree::String(_)) => {}
            Some(other) => faults.push(Fault::invalid(path, other.clone(), "must be a string")),
        }
    }
    let metadata = path.field("metadata");
    validate::labels(&metadata.field("labels"), meta::at(object, "metadata.labels"), faults);
    validate::annotations(&metadata.field("annotations"), meta::at(object, "metadata.annotations"), faults);
}
