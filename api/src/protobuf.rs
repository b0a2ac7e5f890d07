//! Converts between trees and Kubernetes' protobuf encoding, driven by the schema table.
//!
//! A body is the four bytes `k8s\0` and a `runtime.Unknown` message with `apiVersion`, `kind` and the object's own
//! message. Go clients send every non-pointer scalar even when it is empty; such values mean "absent" and are dropped,
//! while an empty pointer value (`replicas: 0`, `emptyDir: {}`) is kept.
//!
//! Invariants: unknown fields have no field number and are not encoded, so this format is for the wire and never for
//! storage. Nesting is limited to [`DEPTH_MAX`], and no length prefix is trusted beyond the bytes received.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use dhow_types::Time;
use serde_json::{Map, Number};

use crate::decode::{is_empty, is_former_version};
use crate::schema::{Alternative, Field, FieldType, META, Type, table};
use crate::{Tree, full};

mod write;
pub(crate) use write::Writer;

/// What each body begins with.
pub const MAGIC: &[u8] = b"k8s\0";

/// How deep messages may lie in each other; the deepest path of the built-in types has about 20 levels.
const DEPTH_MAX: usize = 64;

/// Bytes that are no message, or a tree that has none.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The body does not begin with [`MAGIC`].
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    Magic,
    /// The bytes end in the middle of a field.
    #[error("unexpected EOF")]
    Truncated,
    /// A field has another wire type than its type has.
    #[error("proto: wrong wireType = {wire_type} for field {field}")]
    WireType {
        /// The field's JSON name.
        field: String,
        /// What was found.
        wire_type: u8,
    },
    /// A text that is not UTF-8, a time out of range, JSON that cannot be read.
    #[error("proto: field {field}: {why}")]
    Value {
        /// The field's JSON name.
        field: String,
        /// What is wrong.
        why: String,
    },
    /// Messages lie too deep in each other.
    #[error("proto: nesting deeper than {DEPTH_MAX} levels")]
    TooDeep,
    /// The table has no such kind.
    #[error("no kind `{kind}` is registered for version `{api_version}`")]
    UnknownKind {
        /// The `apiVersion` that was named.
        api_version: String,
        /// The `kind` that was named.
        kind: String,
    },
}

/// Decodes a body; its own `apiVersion` and `kind` say which type it is.
pub fn to_tree(bytes: &[u8]) -> Result<Tree, WireError> {
    to_tree_as(bytes, None)
}

/// Decodes a body whose type is expected to be `expected` if it names none.
pub(crate) fn to_tree_as(bytes: &[u8], expected: Option<&Type>) -> Result<Tree, WireError> {
    envelope(bytes, expected, 0)
}

/// Encodes an object by its `apiVersion` and `kind`.
pub fn from_tree(tree: &Tree) -> Result<Vec<u8>, WireError> {
    let text = |key: &str| tree.get(key).and_then(Tree::as_str).unwrap_or("");
    let api_version = text("apiVersion");
    let kind = text("kind");
    let unknown = || WireError::UnknownKind { api_version: api_version.to_owned(), kind: kind.to_owned() };
    let mut body = Writer::default();
    put_type(&mut body, api_version, kind);
    body.try_message(2, |object| match (api_version, kind) {
        ("meta.k8s.io/v1", "PartialObjectMetadata") => put_metadata(object, tree, "ObjectMeta"),
        ("meta.k8s.io/v1", "PartialObjectMetadataList") => {
            put_metadata(object, tree, "ListMeta")?;
            let mut items = crate::meta::list(tree, "items").iter();
            items.try_for_each(|item| object.try_message(2, |entry| put_metadata(entry, item, "ObjectMeta")))
        }
        _ => {
            write::message(object, tree.to_string().as_bytes(), table().by_kind(api_version, kind).ok_or_else(unknown)?)
        }
    })?;
    Ok(body.0)
}

/// Appends the `metadata` of a tree as the first field of a message. The schema table has no metadata-only kinds.
fn put_metadata(out: &mut Writer, tree: &Tree, type_name: &str) -> Result<(), WireError> {
    let of = table().get(&format!("{META}.{type_name}")).expect("the schema table has the metadata types");
    out.try_message(1, |metadata| write::stored(metadata, tree["metadata"].to_string().as_bytes(), of))
}

/// Appends the body of a stored object of this type, whose JSON is `text`.
pub fn put_object(out: &mut Vec<u8>, of: &Type, text: &[u8]) -> Result<(), WireError> {
    let mut body = Writer(std::mem::take(out));
    let (api_version, kind) = of.kind.unwrap_or(("", of.short_name()));
    put_type(&mut body, api_version, kind);
    let written = body.try_message(2, |object| write::stored(object, text, of));
    *out = body.0;
    written
}

/// Appends a stored object as an entry of a list, whose JSON is `text`: what follows [`list_head`].
pub fn put_item(out: &mut Vec<u8>, of: &Type, text: &[u8]) -> Result<(), WireError> {
    let mut items = Writer(std::mem::take(out));
    let written = items.try_message(2, |object| write::stored(object, text, of));
    *out = items.0;
    written
}

/// What stands before the entries of a list of this type, which together have `items_len` bytes.
pub fn list_head(of: &Type, metadata: &Tree, items_len: usize) -> Result<Vec<u8>, WireError> {
    let mut meta = Writer::default();
    let text = metadata.to_string();
    if let Some(list_meta) = of.field("metadata").and_then(|field| table().get(field.ty.object()?)) {
        meta.try_message(1, |meta| write::message(meta, text.as_bytes(), list_meta))?;
    }
    let mut head = Writer::default();
    let (api_version, kind) = of.kind.unwrap_or(("", of.short_name()));
    put_type(&mut head, api_version, kind);
    head.length(2, meta.0.len() + items_len);
    head.0.extend_from_slice(&meta.0);
    Ok(head.0)
}

/// Appends an event of a watch: its length in four bytes, its type, and the body of its object.
pub fn put_event(out: &mut Vec<u8>, event_type: &str, body: &[u8]) {
    let mut event = Writer::default();
    event.bytes(1, event_type.as_bytes());
    event.message(2, |object| object.bytes(1, body));
    // An event holds one object, whose size is limited far below.
    out.extend_from_slice(&u32::try_from(event.0.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(&event.0);
}

/// The beginning of a body: which type it is of.
fn put_type(out: &mut Writer, api_version: &str, kind: &str) {
    out.0.extend_from_slice(MAGIC);
    out.message(1, |meta| {
        meta.bytes(1, api_version.as_bytes());
        meta.bytes(2, kind.as_bytes());
    });
}

// ----------------------------------------------------------------------------------------------------------- decoding

fn envelope(bytes: &[u8], expected: Option<&Type>, depth: usize) -> Result<Tree, WireError> {
    let mut unknown = Reader(bytes.strip_prefix(MAGIC).ok_or(WireError::Magic)?);
    let mut api_version = String::new();
    let mut kind = String::new();
    let mut raw = &[][..];
    while let Some((number, value)) = unknown.next()? {
        match (number, value) {
            (1, Value::Bytes(meta)) => {
                let mut meta = Reader(meta);
                while let Some((number, value)) = meta.next()? {
                    match number {
                        1 => api_version = value.text("apiVersion")?,
                        2 => kind = value.text("kind")?,
                        _ => {}
                    }
                }
            }
            (2, Value::Bytes(object)) => raw = object,
            _ => {}
        }
    }
    let found = match expected {
        Some(expected) if kind.is_empty() => expected,
        // A type that belongs to every group (`DeleteOptions`) has no kind of its own to compare with.
        Some(expected) if expected.kind.is_none() && expected.short_name() == kind => expected,
        Some(expected) if is_former_version(expected, &api_version) && expected.short_name() == kind => expected,
        _ => table()
            .by_kind(&api_version, &kind)
            .ok_or_else(|| WireError::UnknownKind { api_version: api_version.clone(), kind: kind.clone() })?,
    };
    let mut map = read_message(raw, found, depth)?;
    for (key, text) in [("kind", kind), ("apiVersion", api_version)] {
        if !text.is_empty() {
            full::insert_first(&mut map, key, text.into());
        }
    }
    Ok(Tree::Object(map))
}

fn read_message(bytes: &[u8], of: &Type, depth: usize) -> Result<Map<String, Tree>, WireError> {
    let mut slots: Vec<Option<Tree>> = vec![None; of.fields.len()];
    read_fields(bytes, of, &mut Vec::new(), &mut slots, depth)?;
    let filled = of.fields.iter().zip(slots);
    Ok(filled
        .filter_map(|(field, slot)| Some((field.json.to_owned(), slot?)))
        .filter(|(key, value)| of.field(key).is_none_or(|field| field.pointer || field.required || !is_empty(value)))
        .collect())
}

/// Reads the fields of a message into `slots`, one a field of the type. `prefix` is the path of the embedded message
/// that is being read.
fn read_fields(
    bytes: &[u8],
    of: &Type,
    prefix: &mut Vec<u32>,
    slots: &mut [Option<Tree>],
    depth: usize,
) -> Result<(), WireError> {
    if depth > DEPTH_MAX {
        return Err(WireError::TooDeep);
    }
    let mut reader = Reader(bytes);
    while let Some((number, value)) = reader.next()? {
        prefix.push(number);
        if let Some(index) = of.fields.iter().position(|field| field.numbers == *prefix) {
            read_field(value, &of.fields[index], &mut slots[index], depth)?;
        } else if of.fields.iter().any(|field| field.numbers.starts_with(prefix))
            && let Value::Bytes(embedded) = value
        {
            read_fields(embedded, of, prefix, slots, depth + 1)?;
        }
        prefix.pop();
    }
    Ok(())
}

fn read_field(value: Value<'_>, field: &Field, slot: &mut Option<Tree>, depth: usize) -> Result<(), WireError> {
    match &field.ty {
        FieldType::List(entry) => {
            let list = slot.get_or_insert_with(|| Tree::Array(Vec::new()));
            let Tree::Array(list) = list else { return Ok(()) };
            read_entries(value, entry, field, list, depth)?;
        }
        FieldType::Map(entry) => {
            let (key, value) = read_pair(value, entry, field, depth)?;
            let map = slot.get_or_insert_with(|| Tree::Object(Map::new()));
            if let Tree::Object(map) = map {
                map.insert(key, value);
            }
        }
        ty => {
            if let Some(value) = read_value(value, ty, field, depth)? {
                *slot = Some(value);
            }
        }
    }
    Ok(())
}

/// One entry of a repeated field, or several numbers packed together.
fn read_entries(
    value: Value<'_>,
    entry: &FieldType,
    field: &Field,
    list: &mut Vec<Tree>,
    depth: usize,
) -> Result<(), WireError> {
    let packable = matches!(entry, FieldType::Int32 | FieldType::Int64 | FieldType::Bool);
    if let (true, Value::Bytes(packed)) = (packable, value) {
        let mut packed = Reader(packed);
        while !packed.0.is_empty() {
            let number = Value::Varint(packed.varint()?);
            list.extend(read_value(number, entry, field, depth)?);
        }
        return Ok(());
    }
    list.extend(read_value(value, entry, field, depth)?);
    Ok(())
}

fn read_pair(value: Value<'_>, entry: &FieldType, field: &Field, depth: usize) -> Result<(String, Tree), WireError> {
    let mut reader = Reader(value.bytes(field)?);
    let mut key = String::new();
    let mut found = None;
    while let Some((number, value)) = reader.next()? {
        match (number, entry) {
            (1, _) => key = value.text(field.json)?,
            // A list inside a map is a message of its own whose only field is the list.
            (2, FieldType::List(inner)) => {
                let mut list = Vec::new();
                let mut items = Reader(value.bytes(field)?);
                while let Some((_, item)) = items.next()? {
                    read_entries(item, inner, field, &mut list, depth)?;
                }
                found = Some(Tree::Array(list));
            }
            (2, _) => found = read_value(value, entry, field, depth)?,
            _ => {}
        }
    }
    let found = found.unwrap_or_else(|| match entry {
        FieldType::String | FieldType::Bytes => "".into(),
        FieldType::Quantity => "0".into(),
        FieldType::List(_) => Tree::Array(Vec::new()),
        _ => Tree::Object(Map::new()),
    });
    Ok((key, found))
}

/// A single value; nothing for a time that is not set.
fn read_value(value: Value<'_>, ty: &FieldType, field: &Field, depth: usize) -> Result<Option<Tree>, WireError> {
    let bad = |why: String| WireError::Value { field: field.json.to_owned(), why };
    Ok(Some(match ty {
        FieldType::String => value.text(field.json)?.into(),
        FieldType::Bool => (value.varint(field)? != 0).into(),
        // Negative numbers of 32 bits are sent with their sign extended to 64.
        FieldType::Int32 => (value.varint(field)? as i32).into(),
        FieldType::Int64 => (value.varint(field)? as i64).into(),
        FieldType::Double => match value {
            Value::Fixed64(bits) => {
                let number = Number::from_f64(f64::from_bits(bits));
                Tree::Number(number.ok_or_else(|| bad("not a finite number".to_owned()))?)
            }
            other => return Err(other.unfit(field)),
        },
        FieldType::Bytes => BASE64.encode(value.bytes(field)?).into(),
        FieldType::Quantity => {
            let text = find(value.bytes(field)?, 1)?.map_or(Ok(String::new()), |text| text.text(field.json))?;
            if text.is_empty() { "0".into() } else { text.into() }
        }
        FieldType::IntOrString => read_int_or_string(value.bytes(field)?, field)?,
        FieldType::Time | FieldType::MicroTime => return read_time(value.bytes(field)?, ty, field),
        FieldType::Duration => {
            let span = find(value.bytes(field)?, 1)?.map_or(Ok(0), |span| span.varint(field))?;
            go_duration(span as i64).into()
        }
        FieldType::Raw | FieldType::Json | FieldType::FieldsV1 => {
            let raw = find(value.bytes(field)?, 1)?.map_or(Ok(&[][..]), |raw| raw.bytes(field))?;
            if raw.is_empty() {
                return Ok(None);
            }
            if raw.starts_with(MAGIC) {
                return envelope(raw, None, depth + 1).map(Some);
            }
            serde_json::from_slice(raw).map_err(|error| bad(error.to_string()))?
        }
        FieldType::Object(name) => {
            let bytes = value.bytes(field)?;
            match table().get(name) {
                Some(inner) => Tree::Object(read_message(bytes, inner, depth + 1)?),
                None => return Ok(None),
            }
        }
        FieldType::ObjectOr(name, instead) => read_object_or(value.bytes(field)?, name, *instead, field, depth)?,
        FieldType::List(_) | FieldType::Map(_) => return Err(value.unfit(field)),
    }))
}

/// A message that holds an object or what stands in its place, each under a number of its own.
fn read_object_or(
    bytes: &[u8],
    name: &'static str,
    instead: Alternative,
    field: &Field,
    depth: usize,
) -> Result<Tree, WireError> {
    let object = FieldType::Object(name);
    let mut found = None;
    let mut list = Vec::new();
    let mut reader = Reader(bytes);
    while let Some((at, value)) = reader.next()? {
        match (instead, at) {
            (Alternative::Truth, 1) => found = found.or(Some((value.varint(field)? != 0).into())),
            (Alternative::Truth, 2) | (Alternative::Objects | Alternative::Texts, 1) => {
                found = read_value(value, &object, field, depth)?;
            }
            (Alternative::Objects, 2) => list.extend(read_value(value, &object, field, depth)?),
            (Alternative::Texts, 2) => list.push(value.text(field.json)?.into()),
            _ => {}
        }
    }
    Ok(found.unwrap_or(if instead == Alternative::Truth { false.into() } else { list.into() }))
}

fn read_int_or_string(bytes: &[u8], field: &Field) -> Result<Tree, WireError> {
    let mut is_text = false;
    let mut number = 0;
    let mut text = String::new();
    let mut reader = Reader(bytes);
    while let Some((at, value)) = reader.next()? {
        match at {
            1 => is_text = value.varint(field)? == 1,
            2 => number = value.varint(field)? as i32,
            3 => text = value.text(field.json)?,
            _ => {}
        }
    }
    Ok(if is_text { text.into() } else { number.into() })
}

fn read_time(bytes: &[u8], ty: &FieldType, field: &Field) -> Result<Option<Tree>, WireError> {
    /// The years 0 to 9999 in seconds from 1970, which RFC 3339 can write.
    const SECONDS: std::ops::Range<i64> = -62_167_219_200..253_402_300_800;
    if bytes.is_empty() {
        return Ok(None);
    }
    let mut seconds = 0;
    let mut nanos = 0;
    let mut reader = Reader(bytes);
    while let Some((at, value)) = reader.next()? {
        match at {
            1 => seconds = value.varint(field)? as i64,
            2 => nanos = value.varint(field)? as i32,
            _ => {}
        }
    }
    if !SECONDS.contains(&seconds) || !(0..1_000_000_000).contains(&nanos) {
        return Err(WireError::Value {
            field: field.json.to_owned(),
            why: format!("timestamp of {seconds} seconds is out of range"),
        });
    }
    let mut text = Time::from_secs(seconds).to_rfc3339();
    if *ty == FieldType::MicroTime {
        text.truncate(text.len() - 1);
        text.push_str(&format!(".{:06}Z", nanos / 1000));
    }
    Ok(Some(text.into()))
}

/// The last field of that number.
fn find(bytes: &[u8], wanted: u32) -> Result<Option<Value<'_>>, WireError> {
    let mut reader = Reader(bytes);
    let mut found = None;
    while let Some((number, value)) = reader.next()? {
        if number == wanted {
            found = Some(value);
        }
    }
    Ok(found)
}

/// A span of time as Go prints it: `1h30m0s`, `1.5s`, `250ms`.
pub(crate) fn go_duration(ns: i64) -> String {
    let sign = if ns < 0 { "-" } else { "" };
    let ns = ns.unsigned_abs();
    let fraction = |value: u64, unit: u64| {
        let digits = unit.ilog10() as usize;
        let text = format!("{}.{:0digits$}", value / unit, value % unit);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let text = match ns {
        0 => "0s".to_owned(),
        1..1_000 => format!("{ns}ns"),
        1_000..1_000_000 => format!("{}µs", fraction(ns, 1_000)),
        1_000_000..1_000_000_000 => format!("{}ms", fraction(ns, 1_000_000)),
        _ => {
            let minutes = ns / 60_000_000_000;
            let seconds = fraction(ns % 60_000_000_000, 1_000_000_000);
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{seconds}s"),
                (0, minutes) => format!("{minutes}m{seconds}s"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
            }
        }
    };
    format!("{sign}{text}")
}

/// One value as it stands on the wire.
#[derive(Clone, Copy)]
enum Value<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32,
}

impl<'a> Value<'a> {
    fn text(self, field: &str) -> Result<String, WireError> {
        let Value::Bytes(bytes) = self else {
            return Err(WireError::WireType { field: field.to_owned(), wire_type: self.wire_type() });
        };
        let text = std::str::from_utf8(bytes);
        text.map(str::to_owned).map_err(|error| WireError::Value { field: field.to_owned(), why: error.to_string() })
    }

    fn bytes(self, field: &Field) -> Result<&'a [u8], WireError> {
        match self {
            Value::Bytes(bytes) => Ok(bytes),
            other => Err(other.unfit(field)),
        }
    }

    fn varint(self, field: &Field) -> Result<u64, WireError> {
        match self {
            Value::Varint(number) => Ok(number),
            other => Err(other.unfit(field)),
        }
    }

    fn unfit(self, field: &Field) -> WireError {
        WireError::WireType { field: field.json.to_owned(), wire_type: self.wire_type() }
    }

    fn wire_type(self) -> u8 {
        match self {
            Value::Varint(_) => 0,
            Value::Fixed64(_) => 1,
            Value::Bytes(_) => 2,
            Value::Fixed32 => 5,
        }
    }
}

/// Reads a message field by field.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Option<(u32, Value<'a>)>, WireError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let key = self.varint()?;
        let number = u32::try_from(key >> 3).map_err(|_| WireError::Truncated)?;
        let value = match key & 7 {
            0 => Value::Varint(self.varint()?),
            1 => {
                let bytes: [u8; 8] = self.take(8)?.try_into().map_err(|_| WireError::Truncated)?;
                Value::Fixed64(u64::from_le_bytes(bytes))
            }
            2 => {
                let len = self.varint()?;
                Value::Bytes(self.take(usize::try_from(len).map_err(|_| WireError::Truncated)?)?)
            }
            5 => {
                self.take(4)?;
                Value::Fixed32
            }
            other => return Err(WireError::WireType { field: number.to_string(), wire_type: other as u8 }),
        };
        Ok(Some((number, value)))
    }

    fn varint(&mut self) -> Result<u64, WireError> {
        dhow_types::read_varint(|| self.0.split_off_first().copied()).ok_or(WireError::Truncated)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], WireError> {
        self.0.split_off(..len).ok_or(WireError::Truncated)
    }
}

#[cfg(test)]
mod tests;
