//! Resolves the text of a scalar to a string, a number, a boolean or null, by the rules of Kubernetes' parser.

use base64::Engine as _;
use serde_json::{Number, Value as Tree};
use std::borrow::Cow;

/// The prefix of YAML's own tags, which is also written `!!`.
const TAG_PREFIX: &str = "tag:yaml.org,2002:";

/// A scalar's text and its meaning.
#[derive(Clone, Debug)]
pub struct Scalar {
    pub(crate) text: String,
    pub(crate) meaning: Meaning,
}

#[derive(Clone, Debug)]
pub(crate) enum Meaning {
    Null,
    Bool(bool),
    Number(Number),
    String,
}

impl Scalar {
    /// Returns the text as it was written, without quotes or escapes.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns whether this is a boolean only in YAML 1.1, such as an unquoted `yes` or `off`.
    pub fn is_boolean_word(&self) -> bool {
        let is_literal = || ["true", "false"].iter().any(|literal| self.text.eq_ignore_ascii_case(literal));
        matches!(self.meaning, Meaning::Bool(_)) && !is_literal()
    }

    pub(crate) fn string(text: String) -> Self {
        Self { text, meaning: Meaning::String }
    }

    /// Resolves a text that has neither quotes nor a tag.
    pub(crate) fn plain(text: String) -> Result<Self, String> {
        let meaning = match text.as_str() {
            "" | "~" | "null" | "Null" | "NULL" => Meaning::Null,
            "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => Meaning::Bool(true),
            "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
                Meaning::Bool(false)
            }
            ".nan" | ".NaN" | ".NAN" | ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" | "-.inf" | "-.Inf"
            | "-.INF" => {
                return Err(format!("the number `{text}` cannot be represented in JSON"));
            }
            other => number(other).map_or(Meaning::String, Meaning::Number),
        };
        Ok(Self { text, meaning })
    }

    /// Resolves a text by its tag. An unknown tag leaves a string.
    pub(crate) fn tagged(text: String, tag: &str) -> Result<Self, String> {
        let wanted = match tag.strip_prefix(TAG_PREFIX) {
            Some(wanted @ ("bool" | "null" | "float" | "int")) => wanted,
            Some("binary") => return binary(&text).map(Self::string),
            _ => return Ok(Self::string(text)),
        };
        let scalar = Self::plain(text)?;
        match (wanted, &scalar.meaning) {
            ("bool", Meaning::Bool(_)) | ("null", Meaning::Null) | ("float", Meaning::Number(_)) => Ok(scalar),
            ("int", Meaning::Number(number)) if !number.to_string().contains(['.', 'e']) => Ok(scalar),
            _ => Err(format!("the value is not of type `!!{wanted}`")),
        }
    }

    /// Returns the JSON key for this scalar: `yes` becomes `true`, and `0x10` becomes `16`.
    pub(crate) fn name(&self) -> Cow<'_, str> {
        match self.meaning {
            Meaning::String => Cow::Borrowed(&self.text),
            _ => Cow::Owned(self.to_tree().to_string()),
        }
    }

    pub(crate) fn to_tree(&self) -> Tree {
        match &self.meaning {
            Meaning::Null => Tree::Null,
            Meaning::Bool(value) => Tree::Bool(*value),
            Meaning::Number(number) => Tree::Number(number.clone()),
            Meaning::String => Tree::String(self.text.clone()),
        }
    }
}

fn binary(text: &str) -> Result<String, String> {
    let compact: String = text.split_ascii_whitespace().collect();
    let bytes =
        base64::engine::general_purpose::STANDARD.decode(compact).map_err(|err| format!("`!!binary`: {err}"))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(crate) fn number(text: &str) -> Option<Number> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) {
        return None;
    }
    // Go ignores underscores between digits, except in a text that begins with a dot.
    let digits = if text.starts_with('.') { text.to_owned() } else { text.replace('_', "") };
    integer(&digits).or_else(|| float(&digits))
}

/// Parses a decimal integer, or one with the prefix of another base. A leading `0` means octal.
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

/// Parses a number with a fraction or an exponent, and gives it the form that it has in Go's JSON.
fn float(text: &str) -> Option<Number> {
    // Rust would also read `inf` and `nan`.
    if !text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte)) {
        return None;
    }
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let is_short = value == 0.0 || (1e-6..1e21).contains(&value.abs());
    let written =
        if is_short { value.to_string() } else { format!("{value:e}").replace('e', "e+").replace("e+-", "e-") };
    written.parse().ok()
}
