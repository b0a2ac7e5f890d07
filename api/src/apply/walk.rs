//! Schema-guided traversals: list an object's fields, compare or merge two objects, and remove fields. Upstream's
//! `structured-merge-diff` library defines which values are atomic.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::Map;

use super::set::{Node, Set, shown};
use crate::Tree;
use crate::schema::{Field, FieldType, ListType, META, Schema, Type, table};
use crate::structural::{self, Additional, FieldSchema, ValueType};

/// How the parts of a value are told apart. Those with a [`Node`] are of custom kinds.
#[derive(Clone, Copy)]
pub(super) enum Shape<'a> {
    /// By their names, which the type knows.
    Object(&'static Type),
    /// By any keys.
    Map(&'static FieldType),
    /// By some fields of each entry.
    Keyed(&'static Type, &'static [&'static str]),
    /// By their names, which the schema knows or not.
    Fields(&'a structural::Node, ValueContext),
    /// By some fields of each entry of this list.
    Entries(&'a structural::Node, &'a [Arc<str>], ValueContext),
    /// By any keys, as far down as there are objects.
    Free,
    /// Each entry is itself the key.
    Values,
    /// The value is one whole.
    Whole,
}

/// What the place of a value of a custom kind says about it.
#[derive(Clone, Copy, Default)]
pub(super) struct ValueContext {
    /// It is a whole object, with metadata.
    is_object: bool,
    /// Something above it keeps unknown fields.
    keeps_unknown: bool,
}

impl<'a> Shape<'a> {
    fn of_field(field: &'static Field) -> Shape<'a> {
        match (&field.ty, &field.list_type) {
            (_, ListType::Atomic) => Shape::Whole,
            (FieldType::List(_), ListType::Set) => Shape::Values,
            (FieldType::List(entry), ListType::Map(keys)) => match &**entry {
                FieldType::Object(name) => table().get(name).map_or(Shape::Whole, |of| Shape::Keyed(of, keys)),
                _ => Shape::Whole,
            },
            (ty, _) => Shape::of_entry(ty),
        }
    }

    /// Of a value about which its field says nothing.
    fn of_entry(ty: &'static FieldType) -> Shape<'a> {
        match ty {
            FieldType::Object(name) => Shape::of_type(table().get(name)),
            FieldType::Map(entry) => Shape::Map(entry),
            _ => Shape::Whole,
        }
    }

    fn of_type(of: Option<&'static Type>) -> Shape<'a> {
        of.filter(|of| !of.atomic).map_or(Shape::Whole, Shape::Object)
    }

    /// Of a whole object.
    pub(super) fn of(schema: Schema<'a>) -> Shape<'a> {
        match schema {
            Schema::Type(of) => Shape::of_type(Some(of)),
            Schema::Custom(of) => Shape::Fields(of.root(), ValueContext { is_object: true, keeps_unknown: false }),
            Schema::Unknown => Shape::Whole,
        }
    }

    fn of_node(node: &'a structural::Node, keeps_unknown: bool) -> Shape<'a> {
        let around =
            ValueContext { is_object: node.is_embedded, keeps_unknown: keeps_unknown || node.preserves_unknown };
        match (node.ty, &node.list_type) {
            (Some(ValueType::Array), structural::ListType::Set) => Shape::Values,
            (Some(ValueType::Array), structural::ListType::Map(keys)) => Shape::Entries(node, keys, around),
            (Some(ValueType::Object) | None, _) if !node.is_atomic && !node.is_int_or_string => {
                Shape::Fields(node, around)
            }
            _ => Shape::Whole,
        }
    }

    /// Of what lies at a step, and whether that is a field that the type knows.
    fn at(self, step: &str) -> (Shape<'a>, bool) {
        match (self, step.strip_prefix("f:")) {
            (Shape::Object(of), Some(name)) => match of.field(name) {
                Some(field) => (Shape::of_field(field), true),
                None => (Shape::Whole, false),
            },
            (Shape::Map(entry), Some(_)) => (Shape::of_entry(entry), false),
            (Shape::Keyed(of, _), _) => (Shape::of_type(Some(of)), false),
            (Shape::Fields(_, ValueContext { is_object: true, .. }), Some("metadata")) => {
                (Shape::of_type(table().get(&format!("{META}.ObjectMeta"))), true)
            }
            (Shape::Fields(_, ValueContext { is_object: true, .. }), Some("apiVersion" | "kind")) => {
                (Shape::Whole, true)
            }
            (Shape::Fields(node, around), Some(name)) => match node.known(name) {
                FieldSchema::As(inner) => (Shape::of_node(inner, around.keeps_unknown), node.field(name).is_some()),
                FieldSchema::Any => (Shape::Free, false),
                FieldSchema::No if node.fields().len() == 0 || around.keeps_unknown => (Shape::Free, false),
                FieldSchema::No => (Shape::Whole, false),
            },
            (Shape::Entries(node, _, around), _) => {
                (node.items.as_deref().map_or(Shape::Whole, |node| Shape::of_node(node, around.keeps_unknown)), false)
            }
            (Shape::Free, Some(_)) => (Shape::Free, false),
            _ => (Shape::Whole, false),
        }
    }

    /// The schema of a custom kind's value at a step, and whether something above it keeps unknown fields.
    fn schema_at(self, step: &str) -> Option<(&'a structural::Node, bool)> {
        match (self, step.strip_prefix("f:")) {
            (Shape::Fields(_, ValueContext { is_object: true, .. }), Some("metadata")) => None,
            (Shape::Fields(node, around), Some(name)) => match node.known(name) {
                FieldSchema::As(inner) => Some((inner, around.keeps_unknown)),
                _ => None,
            },
            (Shape::Entries(node, _, around), _) => Some((node.items.as_deref()?, around.keeps_unknown)),
            _ => None,
        }
    }

    /// Whether there may be a part at a step.
    fn allows(self, step: &str) -> bool {
        match self {
            Shape::Object(_) => self.at(step).1,
            Shape::Fields(..) => matches!(self.at(step), (Shape::Free, _) | (_, true)) || self.has_additional(),
            _ => true,
        }
    }

    fn has_additional(self) -> bool {
        matches!(self, Shape::Fields(node, _) if node.additional != Additional::Unspecified)
    }

    /// Whether the parts are those of a list.
    fn is_list(self) -> bool {
        matches!(self, Shape::Keyed(..) | Shape::Entries(..) | Shape::Values)
    }
}

/// The parts of a value with their steps, in their order; nothing for a value that is one whole, or has none.
fn parts<'b>(value: Option<&'b Tree>, shape: Shape<'_>) -> Vec<(String, &'b Tree)> {
    match (shape, value) {
        (Shape::Object(_) | Shape::Map(_) | Shape::Fields(..) | Shape::Free, Some(Tree::Object(map))) => {
            map.iter().map(|(key, value)| (format!("f:{key}"), value)).collect()
        }
        (Shape::Keyed(of, keys), Some(Tree::Array(list))) => {
            let default = |key: &str| of.field(key).and_then(|field| field.default.as_ref());
            list.iter().map(|entry| (key_of(entry, keys.to_vec(), default), entry)).collect()
        }
        (Shape::Entries(node, keys, _), Some(Tree::Array(list))) => {
            let default = |key: &str| node.items.as_deref()?.field(key)?.default_value();
            let keys: Vec<&str> = keys.iter().map(|key| &**key).collect();
            list.iter().map(|entry| (key_of(entry, keys.clone(), default), entry)).collect()
        }
        (Shape::Values, Some(Tree::Array(list))) => list.iter().map(|entry| (format!("v:{entry}"), entry)).collect(),
        _ => Vec::new(),
    }
}

/// The step of a list's entry. A key that is left out counts with its default.
fn key_of<'b>(entry: &Tree, mut keys: Vec<&str>, default: impl Fn(&str) -> Option<&'b Tree>) -> String {
    keys.sort_unstable();
    let mut found = Map::new();
    for key in keys {
        if let Some(value) = entry.get(key).filter(|value| !value.is_null()).or_else(|| default(key)) {
            found.insert(key.to_owned(), value.clone());
        }
    }
    format!("k:{}", Tree::Object(found))
}

fn find<'a>(parts: &[(String, &'a Tree)], step: &str) -> Option<&'a Tree> {
    parts.iter().find(|(other, _)| other == step).map(|(_, value)| *value)
}

/// Above so many parts a list is looked into by its steps instead of being walked through each time.
const WALKED_MAX: usize = 64;

/// The parts by their steps.
enum Lookup<'a, 'b> {
    Few(&'b [(String, &'a Tree)]),
    Many(HashMap<&'b str, &'a Tree>),
}

impl<'a, 'b> Lookup<'a, 'b> {
    fn new(parts: &'b [(String, &'a Tree)]) -> Self {
        if parts.len() <= WALKED_MAX {
            return Lookup::Few(parts);
        }
        Lookup::Many(parts.iter().rev().map(|(step, value)| (step.as_str(), *value)).collect())
    }

    fn get(&self, step: &str) -> Option<&'a Tree> {
        match self {
            Lookup::Few(parts) => find(parts, step),
            Lookup::Many(map) => map.get(step).copied(),
        }
    }
}

// ------------------------------------------------------------------------------------------------------ what is there

/// The fields that an applied configuration names. Gives what it may not have: unknown fields, entries that stand twice.
pub(super) fn fields(tree: &Tree, shape: Shape<'_>) -> Result<Set, String> {
    node(tree, shape, "").map(|node| node.below)
}

fn node(value: &Tree, shape: Shape<'_>, parent: &str) -> Result<Node, String> {
    if matches!(shape, Shape::Whole) {
        return Ok(Node::member());
    }
    let mut found = Node::default();
    for (step, part) in parts(Some(value), shape) {
        let (inner, is_known) = shape.at(&step);
        let path = format!("{parent}{}", shown(&step));
        if !shape.allows(&step) {
            return Err(format!("{path}: field not declared in schema"));
        }
        if shape.is_list() && found.below.get(&step).is_some() {
            return Err(format!("{parent}: duplicate entries for key {}", shown(&step)));
        }
        if step == "k:{}" {
            return Err(format!("{path}: associative list with keys has an element that omits all key fields"));
        }
        if let (Shape::Whole, Some((schema, keeps_unknown))) = (inner, shape.schema_at(&step)) {
            check_declared(part, schema, keeps_unknown, &path)?;
        }
        let mut below = node(part, inner, &path)?;
        let is_empty = part.is_null() || part.as_object().is_some_and(Map::is_empty);
        below.is_member |= !is_known || is_empty;
        found.below.put(step, below);
    }
    Ok(found)
}

/// Refuses unknown fields within an atomic value of a custom kind. Pruning them would hide a misspelling.
fn check_declared(value: &Tree, schema: &structural::Node, keeps_unknown: bool, path: &str) -> Result<(), String> {
    let keeps_unknown = keeps_unknown || schema.preserves_unknown;
    if let (Tree::Array(list), Some(items)) = (value, schema.items.as_deref()) {
        let check = |(at, item)| check_declared(item, items, keeps_unknown, &format!("{path}[{at}]"));
        return list.iter().enumerate().try_for_each(check);
    }
    let shape = Shape::Fields(schema, ValueContext { is_object: schema.is_embedded, keeps_unknown });
    for (step, part) in parts(Some(value), shape) {
        let path = format!("{path}{}", shown(&step));
        if !shape.allows(&step) {
            return Err(format!("{path}: field not declared in schema"));
        }
        if let Some((inner, keeps_unknown)) = shape.schema_at(&step) {
            check_declared(part, inner, keeps_unknown, &path)?;
        }
    }
    Ok(())
}

/// Finds the lists and objects that can only be replaced as a whole.
pub(super) fn find_atomic(value: &Tree, shape: Shape<'_>, path: &str, found: &mut Vec<String>) {
    if matches!(shape, Shape::Whole) && (value.is_array() || value.is_object()) {
        found.push(path.to_owned());
    }
    for (step, part) in parts(Some(value), shape) {
        find_atomic(part, shape.at(&step).0, &format!("{path}{}", shown(&step)), found);
    }
}

/// The fields that an object has.
pub(super) fn fields_of(tree: &Tree, shape: Shape<'_>) -> Set {
    let mut all = Difference::default();
    compare(None, Some(tree), shape, &mut all);
    all.added.below
}

// --------------------------------------------------------------------------------------------------- where two differ

/// Where two objects differ.
#[derive(Debug, Default)]
pub(super) struct Difference {
    pub(super) added: Node,
    pub(super) modified: Node,
    pub(super) removed: Node,
}

/// Adds to `found` where `new` differs from `old`.
pub(super) fn compare(old: Option<&Tree>, new: Option<&Tree>, shape: Shape<'_>, found: &mut Difference) {
    let old_parts = parts(old, shape);
    let new_parts = parts(new, shape);
    if old_parts.is_empty() && new_parts.is_empty() {
        match (old, new) {
            (None, Some(_)) => found.added.is_member = true,
            (Some(_), None) => found.removed.is_member = true,
            (old, new) => found.modified.is_member |= old != new,
        }
        return;
    }
    let olds = Lookup::new(&old_parts);
    let news = Lookup::new(&new_parts);
    let gone = old_parts.iter().filter(|(step, _)| news.get(step).is_none());
    for (step, _) in new_parts.iter().chain(gone) {
        let old = olds.get(step);
        let new = news.get(step);
        if old == new {
            continue;
        }
        let mut inner = Difference::default();
        compare(old, new, shape.at(step).0, &mut inner);
        found.added.below.put(step, inner.added);
        found.modified.below.put(step, inner.modified);
        found.removed.below.put(step, inner.removed);
    }
    found.added.is_member |= old.is_none();
    found.removed.is_member |= new.is_none();
}

// ------------------------------------------------------------------------------------------------ what becomes of two

/// The live value with what is applied put over it. Entries of lists stand in the order in which they are applied, those
/// of others where they were.
pub(super) fn merge(live: Option<&Tree>, applied: &Tree, shape: Shape<'_>) -> Tree {
    let live_parts = parts(live, shape);
    let applied_parts = parts(Some(applied), shape);
    let Some(live) = live.filter(|_| !(live_parts.is_empty() && applied_parts.is_empty())) else {
        return applied.clone();
    };
    match live {
        Tree::Object(live) => {
            let mut merged = live.clone();
            for (step, value) in applied_parts {
                let (inner, _) = shape.at(&step);
                let key = &step[2..];
                let value = merge(live.get(key), value, inner);
                merged.insert(key.to_owned(), value);
            }
            Tree::Object(merged)
        }
        Tree::Array(_) => Tree::Array(merge_lists(&live_parts, &applied_parts, shape)),
        _ => applied.clone(),
    }
}

/// Puts the entries of two lists in order: what both have as it is applied, what only one has after what it follows there.
fn merge_lists(live: &[(String, &Tree)], applied: &[(String, &Tree)], shape: Shape<'_>) -> Vec<Tree> {
    let lives = Lookup::new(live);
    let applieds = Lookup::new(applied);
    let merged = |(step, value): &(String, &Tree)| merge(lives.get(step), value, shape.at(step).0);
    let mut shared = applied.iter().map(|(step, _)| step).filter(|step| lives.get(step).is_some()).peekable();
    let mut out = Vec::with_capacity(live.len().max(applied.len()));
    let mut old = live.iter().peekable();
    let mut new = applied.iter().peekable();
    let mut done = BTreeSet::new();
    loop {
        match (old.peek().copied(), new.peek().copied()) {
            (None, None) => return out,
            // It has its turn later, or had it.
            (Some((step, _)), _) if done.contains(step) => {
                old.next();
            }
            (Some((step, _)), Some((next, _)))
                if step != next && applieds.get(step).is_some() && shared.peek().is_some_and(|next| *next != step) =>
            {
                old.next();
            }
            (Some((step, value)), _) if applieds.get(step).is_none() => {
                out.push(Tree::clone(value));
                old.next();
            }
            (_, Some(next)) => {
                out.push(merged(next));
                done.insert(&next.0);
                shared.next_if(|step| **step == next.0);
                new.next();
            }
            (Some(_), None) => {
                old.next();
            }
        }
    }
}

// --------------------------------------------------------------------------------------------------------- what is left

/// The value without the fields of a set. What loses all of its parts becomes null.
pub(super) fn without(value: &Tree, set: &Set, shape: Shape<'_>) -> Tree {
    let kept = parts(Some(value), shape).into_iter().filter_map(|(step, part)| match set.get(&step) {
        Some(node) if node.is_member => None,
        Some(node) if matches!(shape.at(&step).0, Shape::Whole) && !node.below.is_empty() => Some((step, Tree::Null)),
        Some(node) => {
            let part = without(part, &node.below, shape.at(&step).0);
            Some((step, part))
        }
        None => Some((step, part.clone())),
    });
    match value {
        Tree::Object(_) if !shape.is_list() && !matches!(shape, Shape::Whole) => {
            let map: Map<String, Tree> = kept.map(|(step, part)| (step[2..].to_owned(), part)).collect();
            if map.is_empty() { Tree::Null } else { Tree::Object(map) }
        }
        Tree::Array(_) if shape.is_list() => {
            let list: Vec<Tree> = kept.map(|(_, part)| part).collect();
            if list.is_empty() { Tree::Null } else { Tree::Array(list) }
        }
        other => other.clone(),
    }
}

/// The set with each known field that something below it belongs to.
pub(super) fn with_parents(set: &Set, shape: Shape<'_>) -> Set {
    let mut whole = Set::new();
    for (step, node) in set.iter() {
        let (inner, is_known) = shape.at(step);
        let is_member = node.is_member || (is_known && !node.below.is_empty());
        whole.put(step.to_owned(), Node { is_member, below: with_parents(&node.below, inner) });
    }
    whole
}
