//! Parses JSON into a tree, and records duplicate keys.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number};

use super::Read;
use crate::Tree;
use crate::field::Path;

/// The key under which `serde_json` hands out numbers whose text it keeps.
const NUMBER_KEY: &str = "$serde_json::private::Number";

pub(super) fn read(body: &[u8]) -> Result<Read, String> {
    let mut duplicates = Vec::new();
    let mut reader = serde_json::Deserializer::from_slice(body);
    let tree = Value { path: None, duplicates: &mut duplicates }
        .deserialize(&mut reader)
        .and_then(|tree| reader.end().map(|()| tree))
        .map_err(|error| format!("couldn't get version/kind; json parse error: {error}"))?;
    Ok(Read { tree, duplicates, first_duplicate: None })
}

/// Reads one value that stands at `path`.
struct Value<'a> {
    path: Option<&'a Path<'a>>,
    duplicates: &'a mut Vec<String>,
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

    fn visit_str<E>(self, value: &str) -> Result<Tree, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut reader: A) -> Result<Tree, A::Error> {
        let mut entries = Vec::new();
        loop {
            let path = self.path.map(|path| path.index(entries.len()));
            match reader.next_element_seed(Value { path: path.as_ref(), duplicates: &mut *self.duplicates })? {
                Some(entry) => entries.push(entry),
                None => return Ok(Tree::Array(entries)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut reader: A) -> Result<Tree, A::Error> {
        let mut map = Map::new();
        while let Some(key) = reader.next_key::<String>()? {
            if key == NUMBER_KEY && map.is_empty() {
                let text: String = reader.next_value()?;
                let number: Number = text.parse().map_err(|_| A::Error::custom("number out of range"))?;
                return Ok(Tree::Number(number));
            }
            let path = match self.path {
                Some(path) => path.field(&key),
                None => Path::root(&key),
            };
            let value = reader.next_value_seed(Value { path: Some(&path), duplicates: &mut *self.duplicates })?;
            if map.contains_key(&key) {
                let path = path.to_string();
                if !self.duplicates.contains(&path) && self.duplicates.len() <= super::NAMED_FIELDS_MAX {
                    self.duplicates.push(path);
                }
            }
            map.insert(key, value);
        }
        Ok(Tree::Object(map))
    }
}
