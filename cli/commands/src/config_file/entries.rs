//! Splits the YAML of a configuration file into keys and their texts.

use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_yaml::Value as Yaml;

pub(super) struct Entry {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) value: Value,
}

pub(super) enum Value {
    /// No value, one, or those of a list, each as it was written.
    Texts(Vec<String>),
    /// Anything else, which no option takes.
    Nested,
}

pub(super) struct Fault {
    pub(super) line: usize,
    pub(super) why: String,
}

pub(super) fn read(bytes: &[u8]) -> Result<Vec<Entry>, Fault> {
    let text = str::from_utf8(bytes).map_err(|err| Fault {
        line: bytes[..err.valid_up_to()].split(|byte| *byte == b'\n').count(),
        why: "this is not UTF-8: save the file in that encoding".to_owned(),
    })?;
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    // YAML forbids tabs in indentation, where they cannot be ambiguous in so flat a file.
    let text: String = text
        .lines()
        .flat_map(|line| {
            let rest = line.trim_start_matches([' ', '\t']);
            [
                line[..line.len() - rest.len()].replace('\t', "  "),
                rest.replacen("-\t", "- ", usize::from(rest.starts_with('-'))),
                "\n".to_owned(),
            ]
        })
        .collect();
    let pass = |shapes| {
        serde_yaml::Deserializer::from_str(&text).deserialize_map(Pairs(shapes)).map_err(|err| Fault {
            line: err.location().map_or_else(|| second_document(&text), |location| location.line()),
            why: format!(
                "{}\nhint: write one `key: value` on each line, with quotes around special characters",
                dhow_client::without_text(err)
            ),
        })
    };
    let shapes = pass(&[])?;
    let mut entries = Vec::<Entry>::new();
    let mut line = 0;
    for (key, value) in pass(&shapes)? {
        line = line_of(&key, &text, line);
        if let Some(first) = entries.iter().find(|entry| entry.key == key) {
            return Err(Fault { line, why: format!("`{key}` is already set in line {}", first.line) });
        }
        let value = serde_yaml::from_value::<Option<Vec<String>>>(value)
            .map_or(Value::Nested, |texts| Value::Texts(texts.unwrap_or_default()));
        entries.push(Entry { key, line, value });
    }
    Ok(entries)
}

/// Returns the first line after `previous` that begins with the key. The parser gives positions only with errors.
fn line_of(key: &str, text: &str, previous: usize) -> usize {
    let starts = |line: &str| {
        let rest = line.trim_start_matches([' ', '"', '\'']).strip_prefix(key);
        rest.is_some_and(|rest| rest.trim_start_matches([' ', '\t', '"', '\'']).starts_with(':'))
    };
    text.lines().skip(previous).position(starts).map_or(previous.max(1), |skipped| previous + skipped + 1)
}

/// Returns the line for the error about several documents, which has no position.
fn second_document(text: &str) -> usize {
    (1..).zip(text.lines()).filter(|(_, line)| line.starts_with("---")).last().map_or(1, |(number, _)| number)
}

/// Reads the top-level pairs. Given the result of a first pass, it reads scalars as lists of their original text, so
/// that `1.10` or `0x10` do not change.
struct Pairs<'a>(&'a [(String, Yaml)]);

impl<'de> Visitor<'de> for Pairs<'_> {
    type Value = Vec<(String, Yaml)>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("keys with values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let is_scalar = |value: &Yaml| matches!(value, Yaml::Bool(_) | Yaml::Number(_) | Yaml::String(_));
        let mut pairs = Vec::new();
        while let Some(key) = map.next_key()? {
            let value = match self.0.get(pairs.len()) {
                Some((_, Yaml::Sequence(items))) if items.iter().all(is_scalar) => {
                    map.next_value::<Vec<String>>()?.into()
                }
                Some((_, shape)) if is_scalar(shape) => vec![map.next_value::<String>()?].into(),
                _ => map.next_value()?,
            };
            pairs.push((key, value));
        }
        Ok(pairs)
    }
}
