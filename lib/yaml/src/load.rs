//! Builds documents from the parser's events: resolves aliases and merge keys, and enforces the limits.

use crate::YamlError;
use crate::events::{Event, Parser, Properties};
use crate::node::{Entry, Node, Position, Value};
use crate::scalar::{Meaning, Scalar};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Maximum nesting of lists and maps, as in JSON. Each token costs the parser time in proportion to the depth.
const DEPTH_MAX: usize = 128;
/// Maximum number of keys and values in a document with one object. The largest stored one has less than half as many.
pub(crate) const VALUES_MAX: usize = 500_000;
/// Maximum size that aliases add to a document, which is that of the largest stored object.
const ALIASED_BYTES_MAX: usize = 3 << 19;
/// Maximum number of repeated keys that a document records. It is more than any message names.
const DUPLICATES_MAX: usize = 64;

const COLLECTION_KEY: &str = "a key is a map or a list";

/// Tags that control how Compose files are merged.
pub const MERGE_TAGS: [&str; 2] = ["!reset", "!override"];

/// The rules of the program that a text was written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The rules of `kubectl` and the API server.
    Kubernetes,
    /// Only `true` and `false` are booleans, `<<` replaces no key, and a repeated key is an error. A value with one of
    /// [`MERGE_TAGS`] becomes a map from the tag to the value.
    Compose,
}

/// One document of a text.
#[derive(Debug, Default)]
pub struct Document {
    /// The content. Of a repeated key, it has the last value.
    pub root: Node,
    /// The first repeated keys.
    pub duplicates: Vec<Duplicate>,
    pub(crate) number: usize,
    pub(crate) line: usize,
}

/// A key that a map sets twice. A key that came from `<<` may be set again.
#[derive(Debug)]
pub struct Duplicate {
    /// The key.
    pub key: String,
    /// The key's path, such as `spec.containers[0].name`.
    pub path: String,
    /// The line of the first occurrence.
    pub first_line: usize,
    /// The line of the second occurrence.
    pub line: usize,
}

impl Document {
    /// Returns the content, or an error about the first repeated key.
    pub fn without_duplicates(self) -> Result<Node, YamlError> {
        match self.duplicates.first() {
            None => Ok(self.root),
            Some(Duplicate { key, first_line, line, .. }) => {
                Err(self.error(*line, format!("`{key}` is already set in line {first_line}")))
            }
        }
    }

    pub(crate) fn error(&self, line: usize, what: impl Into<String>) -> YamlError {
        YamlError { document: self.number, line, what: what.into() }
    }
}

pub(crate) struct Loader<'a> {
    parser: Parser<'a>,
    dialect: Dialect,
    values_max: usize,
    documents: usize,
    state: State,
}

/// The state of the current document.
#[derive(Default)]
struct State {
    anchors: BTreeMap<String, Loaded>,
    /// The steps from the root to the current value.
    path: Vec<Step>,
    duplicates: Vec<Duplicate>,
    values: usize,
    aliased_bytes: usize,
}

enum Step {
    Key(Rc<Scalar>),
    Index(usize),
}

/// A node, and the cost of an alias of it.
#[derive(Clone)]
struct Loaded {
    node: Node,
    size: Size,
}

#[derive(Clone, Copy)]
struct Size {
    /// The length of all scalars, and one more for each node.
    bytes: usize,
    /// The levels of lists and maps.
    depth: usize,
}

impl Size {
    const EMPTY_COLLECTION: Self = Self { bytes: 1, depth: 1 };

    fn add(&mut self, child: Self) {
        self.bytes += child.bytes;
        self.depth = self.depth.max(child.depth + 1);
    }
}

impl<'a> Loader<'a> {
    pub(crate) fn new(text: &'a str, dialect: Dialect, values_max: usize) -> Self {
        Self { parser: Parser::new(text), dialect, values_max, documents: 0, state: State::default() }
    }

    pub(crate) fn next_document(&mut self) -> Result<Option<Document>, YamlError> {
        self.documents += 1;
        self.state = State::default();
        self.document().map_err(|error| YamlError { document: self.documents, ..error })
    }

    fn document(&mut self) -> Result<Option<Document>, YamlError> {
        let mut document = Document { number: self.documents, ..Document::default() };
        loop {
            match self.parser.next_event()? {
                (Event::StreamStart, _) => {}
                (Event::StreamEnd, _) => return Ok(None),
                (Event::DocumentStart, at) => document.line = at.line,
                (Event::DocumentEnd, _) => break,
                (event, at) => document.root = self.node(event, at)?.node,
            }
        }
        document.duplicates = std::mem::take(&mut self.state.duplicates);
        Ok(Some(document))
    }

    /// Reads the node that starts with `event`.
    fn node(&mut self, event: Event, at: Position) -> Result<Loaded, YamlError> {
        self.count_values(1, at)?;
        let (properties, (value, size)) = match event {
            Event::Alias(anchor) => return self.alias(&anchor, at),
            Event::ListStart(properties) => (properties, self.list(at)?),
            Event::MapStart(properties) => (properties, self.map(at)?),
            Event::Scalar { properties, text, is_plain } => {
                let size = Size { bytes: text.len() + 1, depth: 0 };
                let scalar = match properties.tag.as_deref().filter(|tag| !self.is_merge_tag(tag)) {
                    Some(tag) => Scalar::tagged(text, tag),
                    None if is_plain => self.plain(text),
                    None => Ok(Scalar::string(text)),
                };
                let scalar = scalar.map_err(|what| YamlError::new(at.line, what))?;
                (properties, (Value::Scalar(Rc::new(scalar)), size))
            }
            _ => return Err(YamlError::new(at.line, "a value is missing")),
        };
        let mut loaded = Loaded { node: Node { at, value }, size };
        if let Some(tag) = properties.tag.filter(|tag| self.is_merge_tag(tag)) {
            let entry = Entry { key: Rc::new(Scalar::string(tag)), line: at.line, value: loaded.node };
            loaded.node = Node { at, value: Value::Map(Rc::new([entry])) };
        }
        if let Some(anchor) = properties.anchor {
            self.state.anchors.insert(anchor, loaded.clone());
        }
        Ok(loaded)
    }

    fn plain(&self, text: String) -> Result<Scalar, String> {
        let scalar = Scalar::plain(text)?;
        let is_string = self.dialect == Dialect::Compose && scalar.is_boolean_word();
        Ok(if is_string { Scalar::string(scalar.text) } else { scalar })
    }

    fn is_merge_tag(&self, tag: &str) -> bool {
        self.dialect == Dialect::Compose && MERGE_TAGS.contains(&tag)
    }

    fn alias(&mut self, anchor: &str, at: Position) -> Result<Loaded, YamlError> {
        let unknown = || YamlError::new(at.line, "unknown anchor: define it before the alias, or quote the `*`");
        let loaded = self.state.anchors.get(anchor).ok_or_else(unknown)?.clone();
        self.check_depth(loaded.size, at)?;
        self.state.aliased_bytes += loaded.size.bytes;
        if self.state.aliased_bytes > ALIASED_BYTES_MAX {
            let what = format!("document contains excessive aliasing: aliases may add {ALIASED_BYTES_MAX} bytes");
            return Err(YamlError::new(at.line, what));
        }
        Ok(loaded)
    }

    fn list(&mut self, start: Position) -> Result<(Value, Size), YamlError> {
        let mut size = Size::EMPTY_COLLECTION;
        self.check_depth(size, start)?;
        let mut items = Vec::new();
        loop {
            let (event, at) = self.parser.next_event()?;
            if matches!(event, Event::End) {
                return Ok((Value::List(items.into()), size));
            }
            let item = self.child(Step::Index(items.len()), event, at)?;
            size.add(item.size);
            items.push(item.node);
        }
    }

    fn map(&mut self, start: Position) -> Result<(Value, Size), YamlError> {
        let mut size = Size::EMPTY_COLLECTION;
        self.check_depth(size, start)?;
        let mut map = OpenMap::default();
        loop {
            let (event, key_at) = self.parser.next_event()?;
            let is_merge = match &event {
                Event::End => return Ok((Value::Map(map.entries.into()), size)),
                Event::ListStart(_) | Event::MapStart(_) => return Err(YamlError::new(key_at.line, COLLECTION_KEY)),
                Event::Scalar { properties: Properties { tag: None, .. }, text, is_plain: true } => text == "<<",
                _ => false,
            };
            let key = self.node(event, key_at)?;
            size.add(key.size);
            let key = as_key(key.node).map_err(|what| YamlError::new(key_at.line, what))?;
            let (event, at) = self.parser.next_event()?;
            let value = self.child(Step::Key(key.clone()), event, at)?;
            size.add(value.size);
            if is_merge {
                self.merge(&mut map, &value.node, key_at)?;
            } else if let Some(first_line) = map.set(Entry { key: key.clone(), line: key_at.line, value: value.node }) {
                self.state.record_duplicate(&key, first_line, key_at);
            }
        }
    }

    fn child(&mut self, step: Step, event: Event, at: Position) -> Result<Loaded, YamlError> {
        self.state.path.push(step);
        let child = self.node(event, at);
        self.state.path.pop();
        child
    }

    /// Copies the entries of a map, or of a list of maps, in which the earlier ones win.
    fn merge(&mut self, into: &mut OpenMap, value: &Node, at: Position) -> Result<(), YamlError> {
        let maps = match &value.value {
            Value::List(items) => items,
            _ => std::slice::from_ref(value),
        };
        for map in maps.iter().rev() {
            let Value::Map(entries) = &map.value else {
                return Err(YamlError::new(at.line, "`<<` takes a map or a list of maps"));
            };
            // Nested merges copy the same entries at each level.
            self.count_values(entries.len(), at)?;
            entries.iter().for_each(|entry| into.inherit(entry, self.dialect));
        }
        Ok(())
    }

    fn count_values(&mut self, more: usize, at: Position) -> Result<(), YamlError> {
        self.state.values += more;
        let most = self.values_max;
        if self.state.values > most {
            let what = format!("the document has more than {most} keys and values; make it smaller, or use JSON");
            return Err(YamlError::new(at.line, what));
        }
        Ok(())
    }

    fn check_depth(&self, size: Size, at: Position) -> Result<(), YamlError> {
        if self.state.path.len() + size.depth > DEPTH_MAX {
            return Err(YamlError::new(at.line, format!("the document is nested more than {DEPTH_MAX} levels deep")));
        }
        Ok(())
    }
}

impl State {
    fn record_duplicate(&mut self, key: &Scalar, first_line: usize, at: Position) {
        if self.duplicates.len() == DUPLICATES_MAX {
            return;
        }
        let step = |step: &Step| match step {
            Step::Key(key) => format!(".{}", key.name()),
            Step::Index(index) => format!("[{index}]"),
        };
        let key = key.name().into_owned();
        let path: String = self.path.iter().map(step).chain([format!(".{key}")]).collect();
        let path = path.strip_prefix('.').unwrap_or(&path).to_owned();
        self.duplicates.push(Duplicate { key, path, first_line, line: at.line });
    }
}

/// A map that is being read.
#[derive(Default)]
struct OpenMap {
    entries: Vec<Entry>,
    /// The index of each key's entry, and the origin of the key.
    keys: BTreeMap<String, (usize, Origin)>,
}

#[derive(Clone, Copy, PartialEq)]
enum Origin {
    Merged,
    Own { line: usize },
    Repeated,
}

impl OpenMap {
    /// Sets one of the map's own keys. At its second occurrence, returns the line of the first.
    fn set(&mut self, entry: Entry) -> Option<usize> {
        let line = entry.line;
        let (origin, slot) = self.slot(&entry);
        *slot = entry;
        let before = *origin;
        *origin = if before == Origin::Merged { Origin::Own { line } } else { Origin::Repeated };
        if let Origin::Own { line } = before { Some(line) } else { None }
    }

    /// Sets a key from `<<`. In Kubernetes, it also replaces a key that stands before the `<<`.
    fn inherit(&mut self, entry: &Entry, dialect: Dialect) {
        let (origin, slot) = self.slot(entry);
        if dialect == Dialect::Kubernetes || *origin == Origin::Merged {
            slot.clone_from(entry);
        }
    }

    /// Returns the entry with the same key, after adding `entry` if there is none.
    fn slot(&mut self, entry: &Entry) -> (&mut Origin, &mut Entry) {
        let (index, origin) = self.keys.entry(entry.key.name().into_owned()).or_insert_with(|| {
            self.entries.push(entry.clone());
            (self.entries.len() - 1, Origin::Merged)
        });
        (origin, &mut self.entries[*index])
    }
}

fn as_key(node: Node) -> Result<Rc<Scalar>, &'static str> {
    match node.value {
        Value::Scalar(scalar) if matches!(scalar.meaning, Meaning::Null) => Err("a key is empty"),
        Value::Scalar(scalar) => Ok(scalar),
        Value::List(_) | Value::Map(_) => Err(COLLECTION_KEY),
    }
}
