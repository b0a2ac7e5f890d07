//! Transcodes an object's JSON to protobuf without building a tree: objects are stored as JSON, and a list has
//! thousands of them.
//!
//! Fields are written in the order of the JSON, which decoders accept. Each field of an embedded message is written in
//! a separate occurrence of that message; decoders merge them.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use dhow_types::Time;

use super::WireError;
use crate::decode::base64_bytes;
use crate::schema::{Alternative, Field, FieldType, Type, table};
use dhow_types::duration_ns;

/// Appends the message of an object of this type; `text` is its JSON.
pub(super) fn message(out: &mut Writer, text: &[u8], of: &Type) -> Result<(), WireError> {
    object(&mut Json { text, at: 0, is_stored: false }, out, of)
}

/// The same for an object at rest. A value that has no form here, as an older version may have stored it, is left out: clients
/// that read protobuf would else get none of a list's objects.
pub(super) fn stored(out: &mut Writer, text: &[u8], of: &Type) -> Result<(), WireError> {
    object(&mut Json { text, at: 0, is_stored: true }, out, of)
}

fn object(json: &mut Json<'_>, out: &mut Writer, of: &Type) -> Result<(), WireError> {
    json.entries(b'{', b'}', |json| {
        let key = json.string().ok_or_else(unreadable)?;
        json.expect(b':').ok_or_else(unreadable)?;
        let field = std::str::from_utf8(&key).ok().and_then(|key| of.field(key));
        match field.and_then(|field| Some((field, field.numbers.as_slice().split_last()?))) {
            Some((field, (number, parents))) if json.peek() != Some(b'n') => {
                let at = json.at;
                let written = out.0.len();
                embedded(json, out, parents, *number, field).or_else(|error| {
                    if !json.is_stored {
                        return Err(error);
                    }
                    out.0.truncate(written);
                    json.at = at;
                    json.skip().map(drop).ok_or_else(unreadable)
                })
            }
            // A field that protobuf has no number for, or null.
            _ => json.skip().map(drop).ok_or_else(unreadable),
        }
    })
}

/// Writes a field that lies in embedded messages of these numbers.
fn embedded(
    json: &mut Json<'_>,
    out: &mut Writer,
    parents: &[u32],
    number: u32,
    field: &Field,
) -> Result<(), WireError> {
    match parents.split_first() {
        Some((parent, parents)) => out.try_message(*parent, |out| embedded(json, out, parents, number, field)),
        None => value(json, out, number, &field.ty, field),
    }
}

fn value(json: &mut Json<'_>, out: &mut Writer, number: u32, ty: &FieldType, field: &Field) -> Result<(), WireError> {
    if json.peek() == Some(b'n') {
        return json.skip().map(drop).ok_or_else(unreadable);
    }
    match ty {
        FieldType::List(entry) => json
            .entries(b'[', b']', |json| value(json, out, number, entry, field))
            .map_err(|error| error.in_field(field)),
        FieldType::Map(entry) => json.entries(b'{', b'}', |json| {
            let key = json.string().ok_or_else(unreadable)?;
            json.expect(b':').ok_or_else(unreadable)?;
            out.try_message(number, |pair| {
                pair.bytes(1, &key);
                match &**entry {
                    // A list inside a map is a message of its own whose only field is the list.
                    FieldType::List(_) => pair.try_message(2, |items| value(json, items, 1, entry, field)),
                    entry => value(json, pair, 2, entry, field),
                }
            })
        }),
        FieldType::Object(name) => match table().get(name) {
            Some(of) => out.try_message(number, |inner| object(json, inner, of)),
            None => json.skip().map(drop).ok_or_else(unreadable),
        },
        FieldType::ObjectOr(name, instead) => {
            let object = FieldType::Object(name);
            out.try_message(number, |out| match (instead, json.peek()) {
                (Alternative::Truth, Some(b'{')) => {
                    out.varint(1, 1);
                    value(json, out, 2, &object, field)
                }
                (Alternative::Truth, _) => value(json, out, 1, &FieldType::Bool, field),
                (_, Some(b'{')) => value(json, out, 1, &object, field),
                (Alternative::Objects, _) => json.entries(b'[', b']', |json| value(json, out, 2, &object, field)),
                (Alternative::Texts, _) => {
                    json.entries(b'[', b']', |json| value(json, out, 2, &FieldType::String, field))
                }
            })
        }
        FieldType::Raw | FieldType::Json | FieldType::FieldsV1 => {
            let raw = json.skip().ok_or_else(unreadable)?;
            out.message(number, |inner| inner.bytes(1, raw));
            Ok(())
        }
        scalar => {
            let written = match json.peek() {
                Some(b'"') => json.string().and_then(|text| write_text(out, number, scalar, &text)),
                _ => json.skip().and_then(|text| write_literal(out, number, scalar, std::str::from_utf8(text).ok()?)),
            };
            written.ok_or_else(|| unreadable().in_field(field))
        }
    }
}

/// Writes a value that is a text in JSON; nothing if the type has none such.
fn write_text(out: &mut Writer, number: u32, ty: &FieldType, bytes: &[u8]) -> Option<()> {
    if *ty == FieldType::String {
        out.bytes(number, bytes);
        return Some(());
    }
    let text = std::str::from_utf8(bytes).ok()?;
    match ty {
        FieldType::Bytes => match BASE64.decode(bytes) {
            Ok(decoded) => out.bytes(number, &decoded),
            Err(_) => out.bytes(number, &base64_bytes(text).ok()?),
        },
        FieldType::Quantity => out.message(number, |inner| inner.bytes(1, bytes)),
        FieldType::IntOrString => out.message(number, |inner| {
            inner.varint(1, 1);
            inner.varint(2, 0);
            inner.bytes(3, bytes);
        }),
        FieldType::Time | FieldType::MicroTime => {
            let seconds = Time::parse(text).ok()?.as_ms().div_euclid(1000);
            let nanos = if *ty == FieldType::MicroTime { fraction_ns(text) } else { 0 };
            out.message(number, |inner| {
                inner.varint(1, seconds as u64);
                inner.varint(2, nanos);
            });
        }
        FieldType::Duration => {
            let ns = duration_ns(text)?;
            out.message(number, |inner| inner.varint(1, ns as u64));
        }
        _ => return None,
    }
    Some(())
}

/// Writes a number or a truth value.
fn write_literal(out: &mut Writer, number: u32, ty: &FieldType, text: &str) -> Option<()> {
    match (ty, text) {
        (FieldType::Bool, "true" | "false") => out.varint(number, u64::from(text == "true")),
        (FieldType::Int32 | FieldType::Int64, _) => out.varint(number, text.parse::<i64>().ok()? as u64),
        (FieldType::Double, _) => out.fixed64(number, text.parse::<f64>().ok()?.to_bits()),
        (FieldType::Quantity, _) => out.message(number, |inner| inner.bytes(1, text.as_bytes())),
        (FieldType::IntOrString, _) => {
            let value: i32 = text.parse().ok()?;
            out.message(number, |inner| {
                inner.varint(1, 0);
                inner.varint(2, i64::from(value) as u64);
                inner.bytes(3, b"");
            });
        }
        _ => return None,
    }
    Some(())
}

/// The nanoseconds below the second of an RFC 3339 time.
fn fraction_ns(text: &str) -> u64 {
    let digits = text.split_once('.').map_or("", |(_, rest)| rest);
    let mut ns = 0;
    let mut scale = 100_000_000;
    for digit in digits.chars().map_while(|c| c.to_digit(10)) {
        ns += u64::from(digit) * scale;
        scale /= 10;
    }
    ns
}

fn unreadable() -> WireError {
    WireError::Value { field: String::new(), why: "a value of the wrong type".to_owned() }
}

impl WireError {
    /// The same error with the field's name, if it has none yet.
    fn in_field(self, of: &Field) -> WireError {
        match self {
            WireError::Value { field, why } if field.is_empty() => WireError::Value { field: of.json.to_owned(), why },
            other => other,
        }
    }
}

/// A place in a JSON text.
struct Json<'a> {
    text: &'a [u8],
    at: usize,
    /// Whether what has no form is left out.
    is_stored: bool,
}

impl<'a> Json<'a> {
    /// The next byte that is no white space.
    fn peek(&mut self) -> Option<u8> {
        while self.text.get(self.at)?.is_ascii_whitespace() {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    fn expect(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.at += 1)
    }

    /// Goes over the entries of an object or an array.
    fn entries(
        &mut self,
        open: u8,
        close: u8,
        mut entry: impl FnMut(&mut Json<'a>) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        self.expect(open).ok_or_else(unreadable)?;
        if self.expect(close).is_some() {
            return Ok(());
        }
        loop {
            entry(self)?;
            match self.peek() {
                Some(b',') => self.at += 1,
                _ => return self.expect(close).ok_or_else(unreadable),
            }
        }
    }

    /// A text without its quotes and escapes.
    fn string(&mut self) -> Option<Cow<'a, [u8]>> {
        let (quoted, has_escapes) = self.quoted()?;
        if !has_escapes {
            return Some(Cow::Borrowed(&quoted[1..quoted.len() - 1]));
        }
        serde_json::from_slice::<String>(quoted).ok().map(|text| Cow::Owned(text.into_bytes()))
    }

    /// Returns a string with its quotes, and whether it has escapes.
    fn quoted(&mut self) -> Option<(&'a [u8], bool)> {
        self.expect(b'"')?;
        let start = self.at - 1;
        let mut has_escapes = false;
        loop {
            let rest = &self.text[self.at..];
            let found = memchr::memchr2(b'"', b'\\', rest)?;
            self.at += found + 1;
            if rest[found] == b'"' {
                return Some((&self.text[start..self.at], has_escapes));
            }
            has_escapes = true;
            self.at += 1;
            self.text.get(self.at)?;
        }
    }

    /// Goes over any value and gives its text.
    fn skip(&mut self) -> Option<&'a [u8]> {
        self.peek()?;
        let start = self.at;
        let mut depth = 0usize;
        loop {
            match self.peek()? {
                b'"' => {
                    self.quoted()?;
                }
                b'{' | b'[' => (depth, self.at) = (depth + 1, self.at + 1),
                b'}' | b']' => (depth, self.at) = (depth.checked_sub(1)?, self.at + 1),
                b',' | b':' if depth > 0 => self.at += 1,
                _ => {
                    let rest = &self.text[self.at..];
                    let is_literal = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
                    let len = rest.iter().take_while(|byte| is_literal(byte)).count();
                    self.at += Some(len).filter(|len| *len > 0)?;
                }
            }
            if depth == 0 {
                return self.text.get(start..self.at);
            }
        }
    }
}

/// Writes a message field by field.
#[derive(Default)]
pub(crate) struct Writer(pub(super) Vec<u8>);

impl Writer {
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    fn key(&mut self, number: u32, wire_type: u8) {
        self.raw_varint(u64::from(number) << 3 | u64::from(wire_type));
    }

    pub(crate) fn varint(&mut self, number: u32, value: u64) {
        self.key(number, 0);
        self.raw_varint(value);
    }

    pub(super) fn fixed64(&mut self, number: u32, bits: u64) {
        self.key(number, 1);
        self.0.extend_from_slice(&bits.to_le_bytes());
    }

    pub(crate) fn bytes(&mut self, number: u32, bytes: &[u8]) {
        self.length(number, bytes.len());
        self.0.extend_from_slice(bytes);
    }

    /// Begins a field of so many bytes, which the caller appends.
    pub(super) fn length(&mut self, number: u32, bytes: usize) {
        self.key(number, 2);
        self.raw_varint(bytes as u64);
    }

    pub(crate) fn message(&mut self, number: u32, write: impl FnOnce(&mut Writer)) {
        let start = self.begin(number);
        write(self);
        self.end(start);
    }

    pub(super) fn try_message(
        &mut self,
        number: u32,
        write: impl FnOnce(&mut Writer) -> Result<(), WireError>,
    ) -> Result<(), WireError> {
        let start = self.begin(number);
        write(self)?;
        self.end(start);
        Ok(())
    }

    /// Leaves one byte for the length: most messages are short.
    fn begin(&mut self, number: u32) -> usize {
        self.key(number, 2);
        self.0.push(0);
        self.0.len()
    }

    /// Puts the length in front of what was written since; a long message makes room for it.
    fn end(&mut self, start: usize) {
        let len = self.0.len() - start;
        if let Ok(short @ 0..0x80) = u8::try_from(len) {
            self.0[start - 1] = short;
            return;
        }
        let end = self.0.len();
        self.raw_varint(len as u64);
        self.0[start - 1] = self.0.remove(end);
        let more = self.0.len() - end;
        self.0[start..].rotate_right(more);
    }

    fn raw_varint(&mut self, value: u64) {
        dhow_types::put_varint(&mut self.0, value);
    }
}
