//! Parses JSON and YAML into trees, and records duplicate keys.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number};

use crate::Tree;
use crate::field::Path;

/// The key under which `serde_json` hands out numbers whose text it keeps.
const NUMBER_KEY: &str = "$serde_json::private::Number";

/// Maximum growth of a text while it is read, beyond its own length. JSON never grows; YAML's aliases may
/// repeat what they name, and the YAML reader bounds their number but not what they add up to. This is the size of
/// the largest stored object.
const GROWTH_MAX: usize = 3 << 19;

/// A text that was read.
pub(super) struct Read {
    pub(super) tree: Tree,
    /// The paths of keys that were there more than once; the last value stands.
    pub(super) duplicates: Vec<String>,
}

pub(super) fn json(body: &[u8]) -> Result<Read, String> {
    let mut notes = Notes::new(body);
    let mut reader = serde_json::Deserializer::from_slice(body);
    let tree = Value { path: None, yaml_1_1: None, notes: &mut notes }
        .deserialize(&mut reader)
        .and_then(|tree| reader.end().map(|()| tree))
        .map_err(|error| format!("couldn't get version/kind; json parse error: {error}"))?;
    Ok(Read { tree, duplicates: notes.duplicates })
}

pub(super) fn yaml(body: &[u8]) -> Result<Read, String> {
    super::yaml_limits::check(body).map_err(|why| format!("yaml: {why}"))?;
    let mut notes = Notes::new(body);
    let tree = Value { path: None, yaml_1_1: None, notes: &mut notes }
        .deserialize(serde_yaml::Deserializer::from_slice(body))
        .map_err(|error| format!("yaml: {error}"))?;
    Ok(Read { tree, duplicates: notes.duplicates })
}

/// Reads YAML with every unquoted `yes`, `off` and the like as a boolean.
pub(super) fn yaml_with_booleans(body: &[u8]) -> Option<Tree> {
    let root = Value { path: None, yaml_1_1: Some(body), notes: &mut Notes::new(body) };
    root.deserialize(serde_yaml::Deserializer::from_slice(body)).ok()
}

/// Whether a scalar that borrows from `body` has neither quotes nor the tag `!!str`. The YAML reader reports neither.
fn is_unquoted(scalar: &str, body: &[u8]) -> bool {
    let offset = scalar.as_ptr().addr().wrapping_sub(body.as_ptr().addr());
    let Some(before) = body.get(..offset) else { return false };
    !matches!(before.last(), Some(b'"' | b'\'')) && !before.trim_ascii_end().ends_with(b"!!str")
}

/// Where a key of YAML stands for the second time, in upstream's words.
pub(super) fn repeated_key(body: &[u8]) -> Option<String> {
    let mut notes = Notes { stops_at_repeated: true, ..Notes::new(body) };
    let read =
        Value { path: None, yaml_1_1: None, notes: &mut notes }.deserialize(serde_yaml::Deserializer::from_slice(body));
    let line = read.err()?.location()?.line();
    Some(format!("line {line}: key {} already set in map", super::quote(&notes.repeated?)))
}

/// What is kept while a text is read.
struct Notes {
    duplicates: Vec<String>,
    /// Whether the first key that stands twice in one object ends the reading, so that the reader tells its place.
    stops_at_repeated: bool,
    repeated: Option<String>,
    /// How many bytes of values may still come.
    budget: usize,
}

impl Notes {
    fn new(body: &[u8]) -> Notes {
        Notes {
            duplicates: Vec::new(),
            stops_at_repeated: false,
            repeated: None,
            budget: body.len().saturating_add(GROWTH_MAX),
        }
    }

    /// Takes a value's size from the budget.
    fn spend<E: Error>(&mut self, bytes: usize) -> Result<(), E> {
        self.budget =
            self.budget.checked_sub(bytes + 1).ok_or_else(|| E::custom("document contains excessive aliasing"))?;
        Ok(())
    }
}

/// Reads one value that stands at `path`.
struct Value<'a> {
    path: Option<&'a Path<'a>>,
    /// The whole body, if its unquoted YAML 1.1 booleans are to be converted.
    yaml_1_1: Option<&'a [u8]>,
    notes: &'a mut Notes,
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = Tree;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<Tree, D::Error> {
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = Tree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Tree, E> {
        Ok(Tree::Null)
    }

    fn visit_none<E>(self) -> Result<Tree, E> {
        Ok(Tree::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, reader: D) -> Result<Tree, D::Error> {
        self.deserialize(reader)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Tree, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Tree, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Tree, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Tree, E> {
        /// The numbers below are whole in a double without loss.
        const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;
        if value.fract() == 0.0 && value.abs() < WHOLE_MAX {
            return Ok((value as i64).into());
        }
        Number::from_f64(value).map(Tree::Number).ok_or_else(|| E::custom(format!("unsupported number {value}")))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Tree, E> {
        self.notes.spend(value.len())?;
        Ok(value.into())
    }

    fn visit_borrowed_str<E: Error>(self, value: &'de str) -> Result<Tree, E> {
        match self.yaml_1_1.filter(|body| is_unquoted(value, body)).and_then(|_| super::yaml::boolean(value)) {
            Some(boolean) => Ok(boolean.into()),
            None => self.visit_str(value),
        }
    }

    fn visit_string<E: Error>(self, value: String) -> Result<Tree, E> {
        self.notes.spend(value.len())?;
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut reader: A) -> Result<Tree, A::Error> {
        let mut entries = Vec::new();
        loop {
            self.notes.spend(0)?;
            let path = self.path.map(|path| path.index(entries.len()));
            match reader.next_element_seed(Value {
                path: path.as_ref(),
                yaml_1_1: self.yaml_1_1,
                notes: &mut *self.notes,
            })? {
                Some(entry) => entries.push(entry),
                None => return Ok(Tree::Array(entries)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut reader: A) -> Result<Tree, A::Error> {
        let mut map = Map::new();
        loop {
            let known = self.notes.stops_at_repeated.then_some(&map);
            let Some(key) = reader.next_key_seed(Key { known, repeated: &mut self.notes.repeated })? else { break };
            if key == NUMBER_KEY && map.is_empty() {
                let text: String = reader.next_value()?;
                let number: Number = text.parse().map_err(|_| A::Error::custom("number out of range"))?;
                return Ok(Tree::Number(number));
            }
            self.notes.spend(key.len())?;
            let path = match self.path {
                Some(path) => path.field(&key),
                None => Path::root(&key),
            };
            let value = reader.next_value_seed(Value {
                path: Some(&path),
                yaml_1_1: self.yaml_1_1,
                notes: &mut *self.notes,
            })?;
            if map.contains_key(&key) {
                let path = path.to_string();
                if !self.notes.duplicates.contains(&path) && self.notes.duplicates.len() <= super::NAMED_FIELDS_MAX {
                    self.notes.duplicates.push(path);
                }
            }
            map.insert(key, value);
        }
        Ok(Tree::Object(map))
    }
}

/// Reads a key; YAML's numbers and booleans become text, as in upstream's conversion to JSON.
struct Key<'a> {
    /// The keys that must not come again.
    known: Option<&'a Map<String, Tree>>,
    repeated: &'a mut Option<String>,
}

impl Key<'_> {
    fn take<E: Error>(self, key: String) -> Result<String, E> {
        if self.known.is_some_and(|known| known.contains_key(&key)) {
            *self.repeated = Some(key);
            return Err(E::custom("already set in map"));
        }
        Ok(key)
    }
}

impl<'de> DeserializeSeed<'de> for Key<'_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<String, D::Error> {
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Key<'_> {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string key")
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<String, E> {
        self.take(value.to_owned())
    }

    fn visit_string<E: Error>(self, value: String) -> Result<String, E> {
        self.take(value)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<String, E> {
        self.take(value.to_string())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<String, E> {
        self.take(value.to_string())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<String, E> {
        self.take(value.to_string())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<String, E> {
        self.take(value.to_string())
    }
}
