//! Reads YAML as `kubectl` does, following YAML 1.1: an unquoted `yes` is true, `0644` is octal, `<<` merges a map, and
//! keys are always strings.
//!
//! `cases.jsonl` records the output of `sigs.k8s.io/yaml`, the parser that `kubectl` uses, for the same inputs.
//!
//! `serde_yaml`, which the server uses, cannot replace this parser. It does not report whether a scalar was quoted, and
//! it refuses documents that the CLI accepts, such as `{key:}`, `[::1]` and anchors with dots.

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Tag};
use serde_json::{Map, Number, Value as Tree};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// How deep values may be nested. API servers refuse far less.
const DEPTH_MAX: usize = 1_000;

/// How many values aliases may add to a document, so that a small text cannot fill the memory.
const ALIASED_VALUES_MAX: usize = 1_000_000;

/// The prefix of YAML's own tags, which is also written `!!`.
const TAG_PREFIX: &str = "tag:yaml.org,2002:";

/// Tags that control how Compose files are merged.
pub(crate) const MERGE_TAGS: [&str; 2] = ["!reset", "!override"];

/// A text that is not YAML, or holds what JSON cannot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct YamlError {
    /// The document's number, from 1.
    pub document: usize,
    /// The line in the whole text, from 1.
    pub line: usize,
    /// What is wrong.
    pub what: String,
}

/// Reads all documents of a text, which may also be a sequence of JSON objects. An empty document is `Null`.
pub fn read(text: &str) -> Result<Vec<Tree>, YamlError> {
    read_as(text, Dialect::Kubectl)
}

/// The rules of the program that a text was written for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    #[default]
    Kubectl,
    /// Only `true` and `false` are booleans, `<<` replaces no key, and a repeated key is an error. A value with one of
    /// [`MERGE_TAGS`] becomes a map from the tag to the value.
    Compose,
}

/// Reads all documents of a text in a dialect.
pub(crate) fn read_as(text: &str, dialect: Dialect) -> Result<Vec<Tree>, YamlError> {
    // Editors on Windows write it; it says nothing about the content.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if let Some(documents) = json(text) {
        return Ok(documents);
    }
    let mut parser = Parser::new_from_str(text);
    let mut documents = Vec::new();
    let mut loader = Loader::default();
    while let Some(next) = parser.next_event() {
        let document = documents.len() + 1;
        let scan = |err: ScanError| YamlError { document, line: err.marker().line(), what: err.info().to_owned() };
        let (event, span) = next.map_err(scan)?;
        match event {
            Event::DocumentStart(_) => loader = Loader { dialect, ..Loader::default() },
            Event::DocumentEnd => documents.push(loader.root.take().unwrap_or_default()),
            event => {
                loader.take(event).map_err(|what| YamlError { document, line: span.start.line(), what })?;
            }
        }
    }
    Ok(documents)
}

/// Reads a text that is valid JSON. YAML has neither escaped surrogate pairs nor objects that simply follow each other.
fn json(text: &str) -> Option<Vec<Tree>> {
    if !text.trim_start().starts_with('{') {
        return None;
    }
    let mut documents: Vec<Tree> =
        serde_json::Deserializer::from_str(text).into_iter().collect::<Result<_, _>>().ok()?;
    documents.iter_mut().for_each(normalize_numbers);
    Some(documents)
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

/// Puts one document together.
#[derive(Default)]
struct Loader {
    dialect: Dialect,
    /// The maps and lists that are not complete, the outermost first.
    open: Vec<Open>,
    anchors: BTreeMap<usize, Tree>,
    /// How many values came by aliases.
    aliased: usize,
    root: Option<Tree>,
}

/// A map or list that is not complete.
struct Open {
    anchor: usize,
    kind: Kind,
    merge_tag: Option<String>,
    /// The keys that the map itself has, in the Compose dialect.
    own_keys: BTreeSet<String>,
}

enum Kind {
    List(Vec<Tree>),
    Map { fields: Map<String, Tree>, key: Option<Key> },
}

/// What the next value of a map belongs to.
enum Key {
    Text(String),
    /// `<<`: the next value is a map whose fields are taken over.
    Merge,
}

impl Loader {
    fn take(&mut self, event: Event<'_>) -> Result<(), String> {
        let (value, anchor) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                if self.expects_key() {
                    let key = key(text.clone(), self.style(&text, style), tag.as_deref())?;
                    if anchor > 0 {
                        self.anchors.insert(anchor, Tree::String(text.into_owned()));
                    }
                    return self.set_key(key);
                }
                let style = self.style(&text, style);
                let merge_tag = self.merge_tag(tag.as_deref());
                let value = scalar(text, style, tag.as_deref().filter(|_| merge_tag.is_none()))?;
                (tagged(value, merge_tag), anchor)
            }
            Event::Alias(anchor) => {
                let value = self.anchors.get(&anchor).ok_or("an alias refers to a node that contains it")?.clone();
                self.aliased += values(&value);
                if self.aliased > ALIASED_VALUES_MAX {
                    return Err(format!("aliases expand to more than {ALIASED_VALUES_MAX} values"));
                }
                if self.expects_key() {
                    let Tree::String(text) = value else { return Err("a key is not a string".to_owned()) };
                    return self.set_key(Key::Text(text));
                }
                (value, 0)
            }
            Event::SequenceStart(anchor, tag) => return self.open(anchor, tag.as_deref(), Kind::List(Vec::new())),
            Event::MappingStart(anchor, tag) => {
                return self.open(anchor, tag.as_deref(), Kind::Map { fields: Map::new(), key: None });
            }
            Event::SequenceEnd | Event::MappingEnd => match self.open.pop() {
                Some(Open { anchor, kind: Kind::List(list), merge_tag, .. }) => {
                    (tagged(Tree::Array(list), merge_tag), anchor)
                }
                Some(Open { anchor, kind: Kind::Map { fields, .. }, merge_tag, .. }) => {
                    (tagged(Tree::Object(fields), merge_tag), anchor)
                }
                None => return Ok(()),
            },
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentStart(_) | Event::DocumentEnd => {
                return Ok(());
            }
        };
        if anchor > 0 {
            self.anchors.insert(anchor, value.clone());
        }
        self.add(value)
    }

    /// Returns a quoted style for the words that are booleans only in YAML 1.1.
    fn style(&self, text: &str, style: ScalarStyle) -> ScalarStyle {
        let is_word = || ["y", "yes", "on", "n", "no", "off"].iter().any(|word| text.eq_ignore_ascii_case(word));
        if self.dialect == Dialect::Compose && is_word() { ScalarStyle::SingleQuoted } else { style }
    }

    fn merge_tag(&self, tag: Option<&Tag>) -> Option<String> {
        let tag = tag.filter(|_| self.dialect == Dialect::Compose)?;
        Some(format!("{}{}", tag.handle, tag.suffix)).filter(|tag| MERGE_TAGS.contains(&tag.as_str()))
    }

    fn open(&mut self, anchor: usize, tag: Option<&Tag>, kind: Kind) -> Result<(), String> {
        if self.expects_key() {
            return Err("a key is a map or a list".to_owned());
        }
        if self.open.len() == DEPTH_MAX {
            return Err(format!("the document is nested more than {DEPTH_MAX} levels deep"));
        }
        self.open.push(Open { anchor, kind, merge_tag: self.merge_tag(tag), own_keys: BTreeSet::new() });
        Ok(())
    }

    fn expects_key(&self) -> bool {
        matches!(self.open.last(), Some(Open { kind: Kind::Map { key: None, .. }, .. }))
    }

    fn set_key(&mut self, new: Key) -> Result<(), String> {
        if let Some(Open { kind: Kind::Map { key, .. }, own_keys, .. }) = self.open.last_mut() {
            if let (Dialect::Compose, Key::Text(text)) = (self.dialect, &new)
                && !own_keys.insert(text.clone())
            {
                return Err(format!("the key `{text}` is already defined"));
            }
            *key = Some(new);
        }
        Ok(())
    }

    fn add(&mut self, value: Tree) -> Result<(), String> {
        match self.open.last_mut().map(|open| &mut open.kind) {
            None => self.root = Some(value),
            Some(Kind::List(list)) => list.push(value),
            Some(Kind::Map { fields, key }) => match key.take() {
                // The last of several equal keys counts.
                Some(Key::Text(key)) => drop(fields.insert(key, value)),
                Some(Key::Merge) if self.dialect == Dialect::Compose => {
                    let own = std::mem::take(fields);
                    merge(fields, value)?;
                    fields.extend(own);
                }
                Some(Key::Merge) => merge(fields, value)?,
                None => {}
            },
        }
        Ok(())
    }
}

/// Takes over the fields of a map, or of a list of maps, of which the earlier ones count more. As in Go, they replace the
/// fields that stand before the `<<`.
fn merge(fields: &mut Map<String, Tree>, value: Tree) -> Result<(), String> {
    let maps = match value {
        Tree::Array(list) => list,
        value => vec![value],
    };
    for map in maps.into_iter().rev() {
        let Tree::Object(map) = map else { return Err("`<<` takes a map or a list of maps".to_owned()) };
        fields.extend(map);
    }
    Ok(())
}

fn tagged(value: Tree, merge_tag: Option<String>) -> Tree {
    match merge_tag {
        Some(tag) => Tree::Object(Map::from_iter([(tag, value)])),
        None => value,
    }
}

fn values(tree: &Tree) -> usize {
    match tree {
        Tree::Array(list) => 1 + list.iter().map(values).sum::<usize>(),
        Tree::Object(map) => 1 + map.values().map(values).sum::<usize>(),
        _ => 1,
    }
}

fn key(text: Cow<'_, str>, style: ScalarStyle, tag: Option<&Tag>) -> Result<Key, String> {
    if text == "<<" && style == ScalarStyle::Plain && tag.is_none() {
        return Ok(Key::Merge);
    }
    match scalar(text, style, tag)? {
        Tree::String(text) => Ok(Key::Text(text)),
        Tree::Null => Err("a key is empty".to_owned()),
        other => Ok(Key::Text(other.to_string())),
    }
}

/// The value of a text, by its tag, or by how it looks if it has neither tag nor quotes.
fn scalar(text: Cow<'_, str>, style: ScalarStyle, tag: Option<&Tag>) -> Result<Tree, String> {
    let tag = tag.map(|tag| format!("{}{}", tag.handle, tag.suffix));
    let own = tag.as_deref().map(|tag| tag.strip_prefix(TAG_PREFIX).or_else(|| tag.strip_prefix("!!")));
    let wanted = match own {
        None if style == ScalarStyle::Plain => return plain(&text),
        // A tag of somebody's own, and no tag, leave a text as it is.
        None | Some(None | Some("str" | "timestamp")) => return Ok(Tree::String(text.into_owned())),
        Some(Some("binary")) => return binary(&text),
        Some(Some(own)) => own,
    };
    let value = plain(&text)?;
    let fits = match wanted {
        "bool" => value.is_boolean(),
        "null" => value.is_null(),
        "float" => value.is_number(),
        "int" => value.as_number().is_some_and(|number| !number.to_string().contains(['.', 'e'])),
        _ => return Ok(Tree::String(text.into_owned())),
    };
    if fits { Ok(value) } else { Err(format!("`{text}` is not of type `!!{wanted}`")) }
}

fn binary(text: &str) -> Result<Tree, String> {
    use base64::Engine as _;
    let compact: String = text.split_ascii_whitespace().collect();
    let bytes =
        base64::engine::general_purpose::STANDARD.decode(compact).map_err(|err| format!("`!!binary`: {err}"))?;
    Ok(Tree::String(String::from_utf8_lossy(&bytes).into_owned()))
}

/// The value of a text without quotes.
fn plain(text: &str) -> Result<Tree, String> {
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Tree::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => Tree::Bool(true),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => Tree::Bool(false),
        ".nan" | ".NaN" | ".NAN" => return Err(format!("the number `{text}` cannot be represented in JSON")),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" | "-.inf" | "-.Inf" | "-.INF" => {
            return Err(format!("the number `{text}` cannot be represented in JSON"));
        }
        text => number(text).map_or_else(|| Tree::String(text.to_owned()), Tree::Number),
    })
}

fn number(text: &str) -> Option<Number> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) {
        return None;
    }
    // Digits may be parted, but Go does not look for it in what begins with a dot.
    let digits = if text.starts_with('.') { text.to_owned() } else { text.replace('_', "") };
    integer(&digits).or_else(|| float(&digits))
}

/// A whole number: decimal, or with the prefix of another base, of which `0` alone is the octal one.
fn integer(text: &str) -> Option<Number> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let lower = unsigned.to_ascii_lowercase();
    let (digits, radix) = match lower.get(..2) {
        Some("0x") => (&lower[2..], 16),
        Some("0b") => (&lower[2..], 2),
        Some("0o") => (&lower[2..], 8),
        Some(two) if two.starts_with('0') => (&lower[1..], 8),
        _ => (lower.as_str(), 10),
    };
    if !digits.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None;
    }
    let value = u64::from_str_radix(digits, radix).ok()?;
    match text.as_bytes().first() {
        Some(b'-') => Some(0i64.checked_sub_unsigned(value)?.into()),
        Some(b'+') => Some(i64::try_from(value).ok()?.into()),
        _ => Some(value.into()),
    }
}

/// A number with a fraction or an exponent, in the form that Go's JSON gives it.
fn float(text: &str) -> Option<Number> {
    // What else Rust would read: `inf`, `nan`.
    if !text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte)) {
        return None;
    }
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let is_short = value == 0.0 || (1e-6..1e21).contains(&value.abs());
    let written =
        if is_short { value.to_string() } else { format!("{value:e}").replace('e', "e+").replace("e+-", "e-") };
    written.parse().ok()
}
