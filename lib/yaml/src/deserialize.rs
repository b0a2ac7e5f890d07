//! Converts a node to a Rust type.

use crate::YamlError;
use crate::node::{Entry, Node, Value};
use crate::scalar::Meaning;
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Expected, MapAccess, SeqAccess, Unexpected, Visitor};
use std::fmt;

impl Node {
    /// Converts the node to a type. Where the type has a string, any scalar is taken as it was written. Null is an empty
    /// list or map.
    pub fn to_type<T: DeserializeOwned>(&self) -> Result<T, YamlError> {
        T::deserialize(Reader(self)).map_err(|fault| YamlError::new(fault.line.unwrap_or(self.at.line), fault.what))
    }
}

/// An error that gets its line from the innermost node that it passes.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
struct Fault {
    line: Option<usize>,
    what: String,
}

impl Fault {
    fn at(self, line: usize) -> Self {
        Self { line: self.line.or(Some(line)), ..self }
    }

    fn in_value_of(self, entry: &Entry) -> Self {
        match self.line {
            Some(_) => self,
            None => Self { line: Some(entry.value.at.line), what: format!("`{}`: {}", entry.key.text, self.what) },
        }
    }
}

impl de::Error for Fault {
    fn custom<T: fmt::Display>(what: T) -> Self {
        Self { line: None, what: what.to_string() }
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format_args!("invalid type: {}, expected {expected}", without_text(found)))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format_args!("invalid value: {}, expected {expected}", without_text(found)))
    }
}

/// Hides a string, because it may be a key or a token.
fn without_text(found: Unexpected<'_>) -> Unexpected<'_> {
    if matches!(found, Unexpected::Str(_)) { Unexpected::Other("string") } else { found }
}

struct Reader<'a>(&'a Node);

impl<'de> de::Deserializer<'de> for Reader<'_> {
    type Error = Fault;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        let scalar = match &self.0.value {
            Value::List(items) => return visitor.visit_seq(Items(items.iter())),
            Value::Map(entries) => return visitor.visit_map(Entries(entries)),
            Value::Scalar(scalar) => scalar,
        };
        match &scalar.meaning {
            Meaning::Null => visitor.visit_unit(),
            Meaning::Bool(value) => visitor.visit_bool(*value),
            Meaning::String => visitor.visit_str(&scalar.text),
            Meaning::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(unsigned), _) => visitor.visit_u64(unsigned),
                (_, Some(signed)) => visitor.visit_i64(signed),
                _ => visitor.visit_f64(number.as_f64().expect("a scalar's number is finite")),
            },
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.0.as_scalar() {
            Some(scalar) => visitor.visit_str(&scalar.text),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        if self.0.is_null() { visitor.visit_seq(Items([].iter())) } else { self.deserialize_any(visitor) }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match self.0.value {
            _ if self.0.is_null() => visitor.visit_map(Entries(&[])),
            // A struct would take the items as its fields.
            Value::List(_) => Err(de::Error::invalid_type(Unexpected::Seq, &visitor)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_map(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Fault> {
        match self.0.as_scalar() {
            Some(scalar) => visitor.visit_enum(StrDeserializer::new(&scalar.text)),
            None => self.deserialize_any(visitor),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier
        ignored_any
    }
}

struct Items<'a>(std::slice::Iter<'a, Node>);

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Fault;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Fault> {
        let Some(item) = self.0.next() else { return Ok(None) };
        seed.deserialize(Reader(item)).map(Some).map_err(|fault| fault.at(item.at.line))
    }
}

/// The entries whose values have not been read.
struct Entries<'a>(&'a [Entry]);

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Fault;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Fault> {
        let Some(entry) = self.0.first() else { return Ok(None) };
        seed.deserialize(StrDeserializer::new(&entry.key.text)).map(Some).map_err(|fault: Fault| fault.at(entry.line))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Fault> {
        let entry = self.0.split_off_first().expect("a value is read after its key");
        seed.deserialize(Reader(&entry.value)).map_err(|fault| fault.in_value_of(entry))
    }
}
