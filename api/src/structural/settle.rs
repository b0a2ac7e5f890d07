//! Prunes unknown fields and applies a schema's defaults.

use crate::Tree;
use crate::decode;
use crate::field::Path;
use crate::schema::{META, table};

use super::{Additional, FieldSchema, Node, Structural};

impl Structural {
    /// Takes away what the schema does not know, and what is null without leave; puts metadata into normal form. Adds the
    /// paths of unknown fields, except for those of the metadata.
    pub(crate) fn settle(&self, tree: &mut Tree, unknown: &mut Vec<String>) {
        if !tree.is_object() {
            return;
        }
        let from = unknown.len();
        Pruner { unknown, is_root: true }.prune(tree, Some(&self.root), false, None);
        unknown[from..].sort_unstable();
        drop_nulls(tree, Some(&self.root));
        settle_metadata(tree);
        if self.root.holds.embedded {
            settle_embedded(tree, &self.root);
        }
    }

    /// Fills what is missing and has a default.
    pub(crate) fn fill(&self, tree: &mut Tree) {
        fill(tree, &self.root);
    }
}

/// Takes what a schema does not know out of a value that stands alone.
pub(crate) fn prune_value(value: &mut Tree, node: &Node) {
    Pruner { unknown: &mut Vec::new(), is_root: false }.prune(value, Some(node), false, None);
}

fn is_meta(name: &str) -> bool {
    matches!(name, "apiVersion" | "kind" | "metadata")
}

struct Pruner<'a> {
    unknown: &'a mut Vec<String>,
    /// Whether the value is a whole object, whose metadata need not be in the schema.
    is_root: bool,
}

impl Pruner<'_> {
    /// Removes the unknown fields from the metadata of the embedded object at `path`.
    fn prune_metadata(&mut self, metadata: Option<&mut Tree>, path: &Path<'_>) {
        let (Some(Tree::Object(metadata)), Some(of)) = (metadata, table().get(&format!("{META}.ObjectMeta"))) else {
            return;
        };
        metadata.retain(|name, _| {
            let is_known = of.field(name).is_some();
            self.unknown.extend((!is_known).then(|| path.field("metadata").field(name).to_string()));
            is_known
        });
    }

    /// Without a node nothing is known. `keeps` is for the entries of a list whose unknown fields stay.
    fn prune(&mut self, value: &mut Tree, node: Option<&Node>, keeps: bool, path: Option<&Path<'_>>) {
        let keeps = keeps || node.is_some_and(|node| node.preserves_unknown);
        if keeps && node.is_none() {
            return;
        }
        match value {
            Tree::Object(map) => {
                let is_object = node.is_some_and(|node| node.is_embedded) || (self.is_root && path.is_none());
                if let Some(path) = path.filter(|_| is_object) {
                    self.prune_metadata(map.get_mut("metadata"), path);
                }
                map.retain(|name, value| {
                    if is_object && is_meta(name) {
                        return true;
                    }
                    let path = path.map_or_else(|| Path::root(name), |path| path.field(name));
                    match node.map_or(FieldSchema::No, |node| node.known(name)) {
                        FieldSchema::As(node) => self.prune(value, Some(node), false, Some(&path)),
                        FieldSchema::Any => self.prune(value, None, false, Some(&path)),
                        FieldSchema::No if keeps => {}
                        FieldSchema::No => {
                            self.unknown.push(path.to_string());
                            return false;
                        }
                    }
                    true
                });
            }
            Tree::Array(list) => {
                let items = node.and_then(|node| node.items.as_deref());
                for (index, value) in list.iter_mut().enumerate() {
                    let path = path.map(|path| path.index(index));
                    self.prune(value, items, keeps, path.as_ref());
                }
            }
            _ => {}
        }
    }
}

/// Takes away each null that may not be one and has no default.
fn drop_nulls(value: &mut Tree, node: Option<&Node>) {
    match value {
        Tree::Object(map) => map.retain(|name, value| {
            let node = node.and_then(|node| node.inner(name));
            if value.is_null() && node.is_some_and(|node| !node.nullable && node.default_value().is_none()) {
                return false;
            }
            drop_nulls(value, node);
            true
        }),
        Tree::Array(list) => {
            let items = node.and_then(|node| node.items.as_deref());
            list.iter_mut().for_each(|value| drop_nulls(value, items));
        }
        _ => {}
    }
}

/// Puts the metadata of an object into the form that all objects have.
fn settle_metadata(object: &mut Tree) {
    let of = table().get(&format!("{META}.ObjectMeta"));
    if let (Some(metadata @ Tree::Object(_)), Some(of)) = (object.get_mut("metadata"), of) {
        decode::normalize_part(metadata, of);
    }
}

fn settle_embedded(value: &mut Tree, node: &Node) {
    if !node.holds.embedded {
        return;
    }
    if node.is_embedded {
        settle_metadata(value);
    }
    match value {
        Tree::Object(map) => {
            for (name, value) in map.iter_mut() {
                if let Some(node) = node.inner(name) {
                    settle_embedded(value, node);
                }
            }
        }
        Tree::Array(list) => {
            if let Some(items) = node.items.as_deref() {
                list.iter_mut().for_each(|value| settle_embedded(value, items));
            }
        }
        _ => {}
    }
}

fn fill(value: &mut Tree, node: &Node) {
    if !node.holds.defaults {
        return;
    }
    match value {
        Tree::Object(map) => {
            for (name, field) in node.fields() {
                let Some(default) = field.default_value() else { continue };
                let is_missing = map.get(name).is_none_or(|value| value.is_null() && !field.nullable);
                if is_missing {
                    map.insert(name.to_owned(), default.clone());
                }
            }
            for (name, value) in map.iter_mut() {
                if node.field(name).is_none()
                    && let Additional::Of(node) = &node.additional
                {
                    fill_null(value, node);
                }
                if let Some(node) = node.inner(name) {
                    fill(value, node);
                }
            }
        }
        Tree::Array(list) => {
            if let Some(items) = node.items.as_deref() {
                for value in list {
                    fill_null(value, items);
                    fill(value, items);
                }
            }
        }
        _ => {}
    }
}

fn fill_null(value: &mut Tree, node: &Node) {
    if let Some(default) = node.default_value().filter(|_| value.is_null() && !node.nullable) {
        *value = default.clone();
    }
}
