//! Finds the parts of a JSON text that `serde_json` can write but not parse.

use crate::json::Scan;

/// How many objects and arrays may be nested in a stored object, itself included. The parser stops at 128, and lists,
/// watch events and admission reviews wrap the object in a few more levels.
pub const OBJECT_DEPTH_MAX: usize = 120;

/// `serde_json` takes an object whose first key starts like this for one of its own types.
const RESERVED_KEY: &[u8] = b"\"$serde_json::private::";

/// The reason that an object must not be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// It is nested more deeply than [`OBJECT_DEPTH_MAX`].
    #[error(
        "the object is nested more than {OBJECT_DEPTH_MAX} levels deep; flatten it, or store that part as a string"
    )]
    TooDeep,
    /// One of its maps starts with a key that the parser reserves.
    #[error("the object has a key that starts with `$serde_json::private::`, which is reserved; rename the key")]
    ReservedKey,
}

/// Checks a text.
pub(crate) fn check(text: &[u8]) -> Option<Unreadable> {
    next_unreadable(&mut Scan { text, at: 0 }, &mut 0)
}

/// The text with `null` in place of each unreadable value.
pub(crate) fn prune(text: &[u8]) -> Vec<u8> {
    let mut scan = Scan { text, at: 0 };
    let mut depth = 0;
    let mut copied = 0;
    let mut pruned = Vec::new();
    while next_unreadable(&mut scan, &mut depth).is_some() {
        let start = scan.at;
        if scan.value().is_none() {
            break;
        }
        pruned.extend_from_slice(&text[copied..start]);
        // The object itself must stay one.
        pruned.extend_from_slice(if depth == 0 { b"{}" } else { b"null" });
        copied = scan.at;
    }
    pruned.extend_from_slice(&text[copied..]);
    pruned
}

/// Advances to the first byte of the next unreadable value. `depth` counts the objects and arrays around the position.
fn next_unreadable(scan: &mut Scan<'_>, depth: &mut usize) -> Option<Unreadable> {
    loop {
        match scan.peek()? {
            b'"' => {
                scan.string()?;
                continue;
            }
            b'{' | b'[' if *depth == OBJECT_DEPTH_MAX => return Some(Unreadable::TooDeep),
            b'{' if scan.text[scan.at + 1..].trim_ascii_start().starts_with(RESERVED_KEY) => {
                return Some(Unreadable::ReservedKey);
            }
            b'{' | b'[' => *depth += 1,
            b'}' | b']' => *depth = depth.saturating_sub(1),
            _ => {}
        }
        scan.at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_api::Tree;

    fn nested(depth: usize, inner: &str) -> String {
        format!("{}{inner}{}", r#"{"a":"#.repeat(depth), "}".repeat(depth))
    }

    #[test]
    fn unreadable_values_are_found_and_pruned() {
        let max = OBJECT_DEPTH_MAX;
        let deep = Some(Unreadable::TooDeep);
        let reserved = Some(Unreadable::ReservedKey);
        let brackets = format!(r#""\"{}""#, "[".repeat(500));
        for (text, fault, pruned) in [
            (nested(max, "1"), None, nested(max, "1")),
            (nested(max, &brackets), None, nested(max, &brackets)),
            (nested(max, "[]"), deep, nested(max, "null")),
            (nested(100_000, "1"), deep, nested(max, "null")),
            (nested(max - 1, "[[1],2,{}]"), deep, nested(max - 1, "[null,2,null]")),
            (nested(1, r#"{"$serde_json::private::Number":"x"}"#), reserved, nested(1, "null")),
            (nested(1, r#"{ "$serde_json::private::RawValue":"{"}"#), reserved, nested(1, "null")),
            (r#"{"$serde_json::private::Number":"x","metadata":{}}"#.to_owned(), reserved, "{}".to_owned()),
            (nested(1, r#"["$serde_json::private::Number"]"#), None, nested(1, r#"["$serde_json::private::Number"]"#)),
        ] {
            assert_eq!(check(text.as_bytes()), fault, "{pruned}");
            assert_eq!(String::from_utf8(prune(text.as_bytes())).unwrap(), pruned);
            let in_a_review = nested(5, &pruned);
            assert!(serde_json::from_str::<Tree>(&in_a_review).is_ok(), "{pruned}");
        }
    }
}
