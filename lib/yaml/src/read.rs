//! Reads whole texts.

use crate::load::{Dialect, Document, Loader, VALUES_MAX};
use crate::scalar::number;
use serde::de::DeserializeOwned;
use serde_json::Value as Tree;
use std::borrow::Cow;

/// A text that is not YAML, exceeds a limit, or does not fit the wanted type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct YamlError {
    /// The document's number, from 1.
    pub document: usize,
    /// The line in the whole text, from 1.
    pub line: usize,
    /// The fault.
    pub what: String,
}

impl YamlError {
    pub(crate) fn new(line: usize, what: impl Into<String>) -> Self {
        Self { document: 1, line, what: what.into() }
    }
}

/// Reads manifests as `kubectl` does: YAML documents, or a sequence of JSON objects. An empty document is `Null`.
pub fn read(text: &str) -> Result<Vec<Tree>, YamlError> {
    read_as(text, Dialect::Kubernetes)
}

/// Reads all documents of a text in a dialect.
pub fn read_as(text: &str, dialect: Dialect) -> Result<Vec<Tree>, YamlError> {
    if let Some(trees) = json(text.trim_start_matches('\u{feff}')) {
        return Ok(trees);
    }
    let tree = |document: Document| match dialect {
        Dialect::Kubernetes => Ok(document.root.to_tree()),
        Dialect::Compose => Ok(document.without_duplicates()?.to_tree()),
    };
    // `kubectl` ends every line of a file, so a block of text at the very end keeps its line break.
    let ended = if text.ends_with(['\n', '\r']) { Cow::Borrowed(text) } else { Cow::Owned(format!("{text}\n")) };
    documents(&ended, dialect).map(|document| tree(document?)).collect()
}

/// Reads a text with one document into a type. A repeated key is an error. Where the type has a string, a number or a
/// boolean is taken as it was written.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, YamlError> {
    document(text)?.without_duplicates()?.to_type()
}

/// Reads a text that has at most one document besides empty ones.
pub fn document(text: &str) -> Result<Document, YamlError> {
    let mut found = Document::default();
    for document in load(text, Dialect::Kubernetes, VALUES_MAX) {
        let document = document?;
        if found.root.is_null() {
            found = document;
        } else if !document.root.is_null() {
            return Err(document.error(document.line, "a second document starts here, but only one is allowed"));
        }
    }
    Ok(found)
}

/// Yields the documents of a file, up to the first error. A document can be a `List` of any number of objects, so its
/// limit of values grows with the text.
pub fn documents(text: &str, dialect: Dialect) -> impl Iterator<Item = Result<Document, YamlError>> {
    load(text, dialect, VALUES_MAX.max(text.len()))
}

fn load(text: &str, dialect: Dialect, values_max: usize) -> impl Iterator<Item = Result<Document, YamlError>> {
    let mut loader = Some(Loader::new(text.trim_start_matches('\u{feff}'), dialect, values_max));
    std::iter::from_fn(move || {
        let next = loader.as_mut()?.next_document().transpose();
        if !matches!(next, Some(Ok(_))) {
            loader = None;
        }
        next
    })
}

/// Reads a text that is valid JSON. YAML has neither escaped surrogate pairs nor objects that simply follow each other.
fn json(text: &str) -> Option<Vec<Tree>> {
    if !text.trim_start().starts_with('{') {
        return None;
    }
    let mut trees: Vec<Tree> = serde_json::Deserializer::from_str(text).into_iter().collect::<Result<_, _>>().ok()?;
    trees.iter_mut().for_each(normalize_numbers);
    Some(trees)
}

/// Gives numbers the form that they get in YAML, where `2.0` and `1e3` are integers.
fn normalize_numbers(tree: &mut Tree) {
    match tree {
        Tree::Number(found) => *found = number(&found.to_string()).unwrap_or_else(|| found.clone()),
        Tree::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Tree::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Tree::Null | Tree::Bool(_) | Tree::String(_) => {}
    }
}
