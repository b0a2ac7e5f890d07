//! Reads the JSON that Cargo and Dhow write. It does not validate, and keeps no numbers or Booleans.

use crate::Result;
use std::str::Chars;

#[derive(Debug, PartialEq)]
pub enum Json {
    Text(String),
    List(Vec<Json>),
    /// Keys alternate with values.
    Object(Vec<Json>),
    Other,
}

impl Json {
    pub fn parse(text: &str) -> Result<Self> {
        values(&mut text.chars(), None).and_then(|mut all| all.pop()).ok_or_else(|| format!("invalid JSON: {text:.80}"))
    }

    /// Empty for another type.
    pub fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }

    /// Empty for another type.
    pub fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { &[] }
    }
}

impl std::ops::Index<&str> for Json {
    type Output = Self;

    fn index(&self, key: &str) -> &Self {
        let Self::Object(all) = self else { return &Self::Other };
        all.chunks(2).find(|pair| pair[0].text() == key).and_then(|pair| pair.get(1)).unwrap_or(&Self::Other)
    }
}

/// Writes a string in the form that JSON and TOML share.
pub fn quote(text: &str) -> String {
    let escape =
        |it: char| if it.is_control() || "\"\\".contains(it) { format!("\\u{:04x}", it as u32) } else { it.into() };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}

fn values(rest: &mut Chars<'_>, end: Option<char>) -> Option<Vec<Json>> {
    let mut all = Vec::new();
    loop {
        let next = rest.find(|it| !matches!(it, ',' | ':' | ' ' | '\n'));
        if next == end {
            return Some(all);
        }
        all.push(match next? {
            '"' => Json::Text(string(rest)?),
            '[' => Json::List(values(rest, Some(']'))?),
            '{' => Json::Object(values(rest, Some('}'))?),
            _ => {
                *rest = rest.as_str().trim_start_matches(|it| !matches!(it, ',' | ']' | '}')).chars();
                Json::Other
            }
        });
    }
}

fn string(rest: &mut Chars<'_>) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match rest.next()? {
            '"' => return Some(text),
            '\\' => match rest.next()? {
                'u' => char::from_u32(u32::from_str_radix(&rest.take(4).collect::<String>(), 16).ok()?)?,
                other => "bfnrt".find(other).map_or(other, |index| b"\x08\x0c\n\r\t"[index].into()),
            },
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_values_and_escapes_are_read() {
        let odd = "ü\"\\\n]}";
        let text = format!(r#"{{"n":-1.5e3,"a":[null,{{}},"\t\"",{}],"b":true}}"#, quote(odd));
        let parsed = Json::parse(&text).unwrap();
        assert_eq!(parsed["a"].items().iter().map(Json::text).collect::<Vec<_>>(), ["", "", "\t\"", odd]);
        assert!(Json::parse(&text[..text.len() - 1]).is_err());
    }
}
