//! Locates a value, or its insertion point, in an object's JSON text and replaces it.

use bytes::BufMut;
use std::ops::Range;

/// The location in the text at which a value is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ValueSlot {
    /// The value that is there, to be replaced.
    Value(Range<usize>),
    /// Just behind the `{` of the object that it belongs to; `only` tells that nothing else is inside.
    Behind { at: usize, only: bool },
}

/// The place of `metadata.resourceVersion`.
pub(crate) fn revision_slot(text: &[u8]) -> Option<ValueSlot> {
    place(text, REVISION)
}

const REVISION: &str = "metadata.resourceVersion";

/// The text with `revision` as its `metadata.resourceVersion`; every other byte stays as it was.
pub(crate) fn put_revision(text: &[u8], place: &ValueSlot, revision: u64) -> Vec<u8> {
    put(text, place, REVISION, format!("\"{revision}\"").as_bytes())
}

/// Walks the text only as far as the field at the end of `path` (`"spec.nodeName"`). `None` if there is no object that the
/// field could belong to; text that is no JSON at all gives `None` or some place, never a panic.
pub(crate) fn place(text: &[u8], path: &str) -> Option<ValueSlot> {
    let mut scan = Scan { text, at: 0 };
    let (parents, name) = path.rsplit_once('.').unwrap_or(("", path));
    for parent in parents.split_terminator('.') {
        scan.enter_member(parent)?;
    }
    scan.space();
    if scan.peek()? != b'{' {
        return None;
    }
    let behind = scan.at + 1;
    let mut inner = Scan { text, at: scan.at };
    if inner.enter_member(name).is_some() {
        inner.space();
        let start = inner.at;
        inner.value()?;
        return Some(ValueSlot::Value(start..inner.at));
    }
    let mut rest = Scan { text, at: behind };
    rest.space();
    Some(ValueSlot::Behind { at: behind, only: rest.peek()? == b'}' })
}

/// The text with the text of another value at the place of `path`, whose last part needs no escapes.
pub(crate) fn put(text: &[u8], place: &ValueSlot, path: &str, value: &[u8]) -> Vec<u8> {
    let (cut, key, comma) = match place {
        ValueSlot::Value(range) => (range.clone(), String::new(), ""),
        ValueSlot::Behind { at, only } => {
            let name = path.rsplit('.').next().unwrap_or(path);
            (*at..*at, format!("\"{name}\":"), if *only { "" } else { "," })
        }
    };
    let before = &text[..cut.start];
    let after = &text[cut.end..];
    let mut out = Vec::with_capacity(before.len() + key.len() + value.len() + comma.len() + after.len());
    for piece in [before, key.as_bytes(), value, comma.as_bytes(), after] {
        out.extend_from_slice(piece);
    }
    out
}

/// Appends a JSON object without some of its own members. Reads the text only as far as the last of those.
pub(crate) fn put_without(text: &[u8], omitted: &[&str], out: &mut impl BufMut) -> Option<()> {
    let mut scan = Scan { text, at: 0 };
    scan.eat(b'{')?;
    let mut left = omitted.len();
    let mut separator = b'{';
    while left > 0 {
        scan.space();
        let start = scan.at;
        let key = scan.string()?;
        scan.eat(b':')?;
        scan.value()?;
        if omitted.iter().any(|name| names(&text[key.clone()], name)) {
            left -= 1;
        } else {
            out.put_u8(std::mem::replace(&mut separator, b','));
            out.put_slice(&text[start..scan.at]);
        }
        if scan.eat(b',').is_none() {
            out.put_slice(if separator == b'{' { b"{}" } else { b"}" });
            return Some(());
        }
    }
    out.put_u8(separator);
    out.put_slice(&text[scan.at..]);
    Some(())
}

pub(crate) struct Scan<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) at: usize,
}

impl Scan<'_> {
    pub(crate) fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn eat(&mut self, byte: u8) -> Option<()> {
        self.space();
        (self.peek()? == byte).then(|| self.at += 1)
    }

    /// From before a `{` to behind the colon of its member `name`.
    fn enter_member(&mut self, name: &str) -> Option<()> {
        self.eat(b'{')?;
        loop {
            self.space();
            let key = self.string()?;
            self.eat(b':')?;
            if names(&self.text[key], name) {
                return Some(());
            }
            self.value()?;
            self.eat(b',')?;
        }
    }

    /// Passes a string, quotes included, and gives what is between them.
    pub(crate) fn string(&mut self) -> Option<Range<usize>> {
        if self.peek()? != b'"' {
            return None;
        }
        self.at += 1;
        let start = self.at;
        loop {
            match self.peek()? {
                b'"' => {
                    self.at += 1;
                    return Some(start..self.at - 1);
                }
                b'\\' => self.at += 2,
                _ => self.at += 1,
            }
        }
    }

    /// Passes a value of any form without recursion: deep text must not cost stack.
    pub(crate) fn value(&mut self) -> Option<()> {
        self.space();
        let mut depth = 0usize;
        loop {
            match self.peek()? {
                b'"' => {
                    self.string()?;
                }
                b'{' | b'[' => {
                    depth += 1;
                    self.at += 1;
                }
                b'}' | b']' => {
                    depth = depth.checked_sub(1)?;
                    self.at += 1;
                }
                b',' | b':' if depth == 0 => return None,
                b',' | b':' | b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                _ => self.bare(),
            }
            if depth == 0 {
                return Some(());
            }
        }
    }

    /// Passes a number, `true`, `false` or `null`.
    fn bare(&mut self) {
        while !matches!(self.peek(), None | Some(b',' | b':' | b'}' | b']' | b'"' | b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }
}

/// Whether the inside of a JSON string means `name`; escapes are rare, so they may be slow.
fn names(raw: &[u8], name: &str) -> bool {
    if !raw.contains(&b'\\') {
        return raw == name.as_bytes();
    }
    let quoted = [b"\"", raw, b"\""].concat();
    serde_json::from_slice::<String>(&quoted).is_ok_and(|text| text == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_revision(text: &[u8], revision: u64) -> Option<Vec<u8>> {
        Some(put_revision(text, &revision_slot(text)?, revision))
    }

    fn check(text: &str, want: Option<&str>) {
        let got = with_revision(text.as_bytes(), 42).map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(got.as_deref(), want, "{text}");
    }

    #[test]
    fn the_revision_is_put_in_and_the_rest_stays() {
        check(r#"{"metadata":{}}"#, Some(r#"{"metadata":{"resourceVersion":"42"}}"#));
        check(
            r#"{"a":1,"metadata":{"name":"x"},"b":2}"#,
            Some(r#"{"a":1,"metadata":{"resourceVersion":"42","name":"x"},"b":2}"#),
        );
        check(
            r#"{"metadata":{"name":"x","resourceVersion":"7","uid":"u"}}"#,
            Some(r#"{"metadata":{"name":"x","resourceVersion":"42","uid":"u"}}"#),
        );
        check(
            " { \"metadata\" : { \"resourceVersion\" : \"\" } } ",
            Some(" { \"metadata\" : { \"resourceVersion\" : \"42\" } } "),
        );
        check(
            r#"{"x":{"metadata":{"resourceVersion":"1"}},"y":["metadata",{"a":"}\"{"}],"metadata":{"a":{"resourceVersion":"2"}}}"#,
            Some(
                r#"{"x":{"metadata":{"resourceVersion":"1"}},"y":["metadata",{"a":"}\"{"}],"metadata":{"resourceVersion":"42","a":{"resourceVersion":"2"}}}"#,
            ),
        );
        check(
            r#"{"met\u0061data":{"resourceVersio\u006e":null}}"#,
            Some(r#"{"met\u0061data":{"resourceVersio\u006e":"42"}}"#),
        );
        check(
            r#"{"metadata":{"resourceVersion":{"odd":[1,2]},"n":1}}"#,
            Some(r#"{"metadata":{"resourceVersion":"42","n":1}}"#),
        );
    }

    #[test]
    fn members_are_left_out_wherever_they_stand() {
        for (text, want) in [
            (r#"{"a":1,"b":"2","c":{"a":3}}"#, r#"{"c":{"a":3}}"#),
            (r#"{"c":{"b":[1]},"b":2,"d":"a","a":1}"#, r#"{"c":{"b":[1]},"d":"a"}"#),
            (r#"{ "b" : 2 , "c":3,"a":1,"d":4}"#, r#"{"c":3,"d":4}"#),
            (r#"{"c":3}"#, r#"{"c":3}"#),
            (r#"{"a":1,"b":2}"#, "{}"),
        ] {
            let mut out = Vec::new();
            put_without(text.as_bytes(), &["a", "b"], &mut out).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), want);
        }
    }

    #[test]
    fn what_has_no_metadata_has_no_place() {
        for text in [
            "",
            "{",
            "[]",
            "null",
            "{}",
            r#"{"metadata":1}"#,
            r#"{"metadata":"#,
            r#"{"metadata":{"#,
            r#"{"a\"#,
            "{\"a\":}",
            "{,}",
        ] {
            check(text, None);
        }
    }

    #[test]
    fn any_cut_of_a_text_is_survived() {
        let text = r#"{"k":[1,{"a":"\\\""}],"metadata":{"labels":{"a":"b"},"resourceVersion":"1"},"z":[[[[]]]]}"#;
        for end in 0..=text.len() {
            let _ = with_revision(&text.as_bytes()[..end], 1);
            let _ = with_revision(&text.as_bytes()[end..], 1);
        }
    }
}
