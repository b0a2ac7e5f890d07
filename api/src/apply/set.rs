//! Field sets as in `managedFields`: the fields, list entries and values that a manager owns.

use std::collections::BTreeMap;

use serde_json::Map;

use crate::Tree;

/// The key under which a set says that the field above it belongs to it as well.
const ITSELF: &str = ".";

/// How deep a set may reach; the deepest path of the built-in types has about 20 steps.
const DEPTH_MAX: usize = 64;

/// A set of paths. A step is written as in `managedFields`: `f:spec` is a field, `k:{"name":"a"}` the entry of a list by
/// its keys, `v:"x"` a value in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Set(BTreeMap<String, Node>);

/// What a set has at one step.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Node {
    /// Whether the path that ends here is in the set.
    pub(super) is_member: bool,
    /// The paths that go on.
    pub(super) below: Set,
}

impl Node {
    /// A path that ends here.
    pub(super) const fn member() -> Node {
        Node { is_member: true, below: Set::new() }
    }

    fn is_empty(&self) -> bool {
        !self.is_member && self.below.is_empty()
    }

    fn into_tree(self) -> Tree {
        let Node { is_member, below: Set(below) } = self;
        let itself = (is_member && !below.is_empty()).then(|| (ITSELF.to_owned(), Tree::Object(Map::new())));
        let below = below.into_iter().map(|(step, node)| (step, node.into_tree()));
        Tree::Object(itself.into_iter().chain(below).collect())
    }
}

impl Set {
    /// A set without paths.
    pub(super) const fn new() -> Set {
        Set(BTreeMap::new())
    }

    /// Whether nothing is in it.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What it has at a step.
    pub(super) fn get(&self, step: &str) -> Option<&Node> {
        self.0.get(step)
    }

    /// The steps with what lies there.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &Node)> {
        self.0.iter().map(|(step, node)| (step.as_str(), node))
    }

    /// Adds what lies at a step; an empty node adds nothing.
    pub(super) fn put(&mut self, step: impl Into<String>, node: Node) {
        if node.is_empty() {
            return;
        }
        let found = self.0.entry(step.into()).or_default();
        found.is_member |= node.is_member;
        found.below.unite(node.below);
    }

    /// Adds all of another set.
    pub(super) fn unite(&mut self, other: Set) {
        if self.is_empty() {
            *self = other;
            return;
        }
        for (step, node) in other.0 {
            self.put(step, node);
        }
    }

    /// What both have.
    pub(super) fn intersection(&self, other: &Set) -> Set {
        let mut both = Set::new();
        for (step, node) in &self.0 {
            if let Some(theirs) = other.get(step) {
                let is_member = node.is_member && theirs.is_member;
                both.put(step.clone(), Node { is_member, below: node.below.intersection(&theirs.below) });
            }
        }
        both
    }

    /// What the other set does not have.
    pub(super) fn difference(&self, other: &Set) -> Set {
        let mut rest = Set::new();
        for (step, node) in &self.0 {
            let left = match other.get(step) {
                None => node.clone(),
                Some(theirs) => {
                    Node { is_member: node.is_member && !theirs.is_member, below: node.below.difference(&theirs.below) }
                }
            };
            rest.put(step.clone(), left);
        }
        rest
    }

    /// The set without top-level fields of these names and all below them.
    pub(super) fn without_fields(mut self, names: &[&str]) -> Set {
        self.0.retain(|step, _| !step.strip_prefix("f:").is_some_and(|name| names.contains(&name)));
        self
    }

    /// The paths as messages show them: `.spec.containers[name="a"].image`.
    pub(super) fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        self.collect("", &mut paths);
        paths
    }

    /// Fields that are in the set come before those below others, as upstream lists them.
    fn collect(&self, parent: &str, paths: &mut Vec<String>) {
        let path = |step| format!("{parent}{}", shown(step));
        paths.extend(self.0.iter().filter(|(_, node)| node.is_member).map(|(step, _)| path(step)));
        for (step, node) in &self.0 {
            node.below.collect(&path(step), paths);
        }
    }

    /// The `fieldsV1` of an entry.
    pub(super) fn into_tree(self) -> Tree {
        Node { is_member: false, below: self }.into_tree()
    }

    /// Reads a `fieldsV1`; nothing if it is none.
    pub(super) fn from_tree(tree: &Tree) -> Option<Set> {
        read(tree, 0).map(|node| node.below)
    }
}

fn read(tree: &Tree, depth: usize) -> Option<Node> {
    let map = tree.as_object().filter(|_| depth <= DEPTH_MAX)?;
    let mut node = Node { is_member: map.is_empty(), below: Set::new() };
    for (step, below) in map {
        if step == ITSELF {
            node.is_member = true;
        } else if step.get(1..2) == Some(":") {
            node.below.put(step.clone(), read(below, depth + 1)?);
        } else {
            return None;
        }
    }
    Some(node)
}

/// A step in messages: `.spec`, `[name="a"]`, `[="x"]`.
pub(super) fn shown(step: &str) -> String {
    match step.split_once(':') {
        Some(("f", name)) => format!(".{name}"),
        Some(("k", keys)) => {
            let keys: Map<String, Tree> = serde_json::from_str(keys).unwrap_or_default();
            let keys: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        Some(("v", value)) => format!("[={value}]"),
        _ => format!("[{}]", step.trim_start_matches("i:")),
    }
}
