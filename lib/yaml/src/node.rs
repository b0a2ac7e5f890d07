//! The tree of a document, with aliases and merge keys resolved.

use crate::scalar::{Meaning, Scalar};
use serde_json::Value as Tree;
use std::rc::Rc;

/// A value and its position. A clone shares the content, so an alias costs no memory.
#[derive(Clone, Debug)]
pub struct Node {
    /// The start of a scalar, or of a collection's content. An alias has the position of the node that it names.
    pub at: Position,
    /// The content.
    pub value: Value,
}

/// A place in the text.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// The line, from 1.
    pub line: usize,
    /// The number of characters before it on its line.
    pub column: usize,
}

/// The content of a node.
#[derive(Clone, Debug)]
pub enum Value {
    /// A string, a number, a boolean or null.
    Scalar(Rc<Scalar>),
    /// A list.
    List(Rc<[Node]>),
    /// A map, in the order of the text. Each key has one entry.
    Map(Rc<[Entry]>),
}

/// A key of a map, with its value.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The key.
    pub key: Rc<Scalar>,
    /// The line of the key.
    pub line: usize,
    /// The value.
    pub value: Node,
}

impl Node {
    /// Returns the scalar, unless this is a list or a map.
    pub fn as_scalar(&self) -> Option<&Scalar> {
        match &self.value {
            Value::Scalar(scalar) => Some(scalar),
            Value::List(_) | Value::Map(_) => None,
        }
    }

    /// Returns whether the value is null or missing.
    pub fn is_null(&self) -> bool {
        self.as_scalar().is_some_and(|scalar| matches!(scalar.meaning, Meaning::Null))
    }

    /// Returns the value of a map's key, or a list's item by its decimal index.
    pub fn get(&self, name: &str) -> Option<&Node> {
        match &self.value {
            Value::Scalar(_) => None,
            Value::List(items) => items.get(name.parse::<usize>().ok()?),
            Value::Map(entries) => entries.iter().find(|entry| entry.key.name() == name).map(|entry| &entry.value),
        }
    }

    /// Converts the node to JSON as Kubernetes does.
    pub fn to_tree(&self) -> Tree {
        self.to_tree_with(&|_, child| child.to_tree())
    }

    /// Converts the node to JSON, and its children with `convert`, which gets the key of each value in a map.
    pub fn to_tree_with(&self, convert: &dyn Fn(Option<&str>, &Node) -> Tree) -> Tree {
        let field = |entry: &Entry| {
            let name = entry.key.name().into_owned();
            let value = convert(Some(&name), &entry.value);
            (name, value)
        };
        match &self.value {
            Value::Scalar(scalar) => scalar.to_tree(),
            Value::List(items) => Tree::Array(items.iter().map(|item| convert(None, item)).collect()),
            Value::Map(entries) => Tree::Object(entries.iter().map(field).collect()),
        }
    }
}

impl Default for Node {
    /// Returns the content of an empty text.
    fn default() -> Self {
        let null = Scalar { text: String::new(), meaning: Meaning::Null };
        Self { at: Position { line: 1, column: 0 }, value: Value::Scalar(Rc::new(null)) }
    }
}
