//! Refuses YAML that would be expensive to parse.
//!
//! `serde_yaml` loads a whole document before it checks the depth, and each token costs time in proportion to the
//! number of open brackets. This module runs the same scanner first and stops it at the limits. Counting brackets in
//! the text would not work, because only a scanner knows which of them are inside strings and comments.
//!
//! The CLI's `saphyr-parser` could enforce the limits without `unsafe`, but it follows YAML 1.2 and refuses documents
//! that the API accepts: a quoted string or a `[…]` list that continues without indentation, `"x"#comment`, and `[-]`.

use std::marker::PhantomData;
use std::mem::MaybeUninit;

/// Maximum nesting of `[` and `{`. The parser refuses deeper documents anyway.
const DEPTH_MAX: usize = 128;
/// Maximum number of tokens, each of which costs the parser about 100 bytes. A map entry has four or five, so the largest
/// stored object has less than half as many.
const TOKENS_MAX: usize = 1_000_000;
/// A text of at most this size cannot reach [`TOKENS_MAX`]: no byte yields more than four tokens.
const SMALL_BYTES_MAX: usize = TOKENS_MAX / 8;

/// Checks the limits. Syntax errors are left to the parser, which stops at the same place.
pub(super) fn check(body: &[u8]) -> Result<(), String> {
    let brackets = body.iter().filter(|byte| matches!(byte, b'[' | b'{')).count();
    if body.len() <= SMALL_BYTES_MAX && brackets <= DEPTH_MAX && !body.contains(&b'%') {
        return Ok(());
    }
    let mut depth = 0_usize;
    for (count, (token, line)) in Scanner::new(body).enumerate() {
        match token {
            _ if count == TOKENS_MAX => {
                return Err(format!("the document has more than {TOKENS_MAX} tokens; make it smaller, or send JSON"));
            }
            // Its prefix is copied for every tag that uses it.
            unsafe_libyaml::YAML_TAG_DIRECTIVE_TOKEN => {
                return Err(format!("line {line}: %TAG directives are not supported"));
            }
            unsafe_libyaml::YAML_FLOW_SEQUENCE_START_TOKEN | unsafe_libyaml::YAML_FLOW_MAPPING_START_TOKEN
                if depth == DEPTH_MAX =>
            {
                return Err(format!("line {line}: the document is nested more than {DEPTH_MAX} levels deep"));
            }
            unsafe_libyaml::YAML_FLOW_SEQUENCE_START_TOKEN | unsafe_libyaml::YAML_FLOW_MAPPING_START_TOKEN => {
                depth += 1
            }
            unsafe_libyaml::YAML_FLOW_SEQUENCE_END_TOKEN | unsafe_libyaml::YAML_FLOW_MAPPING_END_TOKEN => {
                depth = depth.saturating_sub(1)
            }
            _ => {}
        }
    }
    Ok(())
}

/// Yields the type and line of each token, up to the end of the text or its first syntax error.
struct Scanner<'a> {
    /// From `Box::into_raw`. The parser holds a pointer to itself, so it is never moved or borrowed.
    parser: *mut unsafe_libyaml::yaml_parser_t,
    text: PhantomData<&'a [u8]>,
}

impl<'a> Scanner<'a> {
    fn new(text: &'a [u8]) -> Self {
        let parser =
            Box::into_raw(Box::<unsafe_libyaml::yaml_parser_t>::new_uninit()).cast::<unsafe_libyaml::yaml_parser_t>();
        // SAFETY: `parser` is valid for writes and is initialized by the first call. The text outlives the scanner.
        unsafe {
            assert!(
                unsafe_libyaml::yaml_parser_initialize(parser).ok,
                "initialization only allocates, which aborts on failure"
            );
            unsafe_libyaml::yaml_parser_set_encoding(parser, unsafe_libyaml::YAML_UTF8_ENCODING);
            unsafe_libyaml::yaml_parser_set_input_string(parser, text.as_ptr(), text.len() as u64);
        }
        Self { parser, text: PhantomData }
    }
}

impl Iterator for Scanner<'_> {
    type Item = (unsafe_libyaml::yaml_token_type_t, u64);

    fn next(&mut self) -> Option<Self::Item> {
        let mut token = MaybeUninit::<unsafe_libyaml::yaml_token_t>::uninit();
        let token = token.as_mut_ptr();
        // SAFETY: the parser is initialized. A successful scan initializes the token, which is deleted once.
        let found = unsafe {
            if !unsafe_libyaml::yaml_parser_scan(self.parser, token).ok {
                return None;
            }
            let found = ((*token).type_, (*token).start_mark.line + 1);
            unsafe_libyaml::yaml_token_delete(token);
            found
        };
        (found.0 != unsafe_libyaml::YAML_NO_TOKEN).then_some(found)
    }
}

impl Drop for Scanner<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` allocated and initialized the parser, and nothing uses it after this.
        unsafe {
            unsafe_libyaml::yaml_parser_delete(self.parser);
            drop(Box::from_raw(self.parser.cast::<MaybeUninit<unsafe_libyaml::yaml_parser_t>>()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::{Media, Validation, decode};

    #[test]
    fn expensive_yaml_is_refused_before_it_is_parsed() {
        let open = "[".repeat(1000);
        let deep = "nested more than 128 levels deep";
        for (body, expected) in [
            ("[".repeat(3 << 20), Some(deep)),
            (format!("a: b\nc: {}", "{\"]}\": ".repeat(1000)), Some("line 2: the document is nested")),
            ("[ # ]\n".repeat(1000), Some(deep)),
            (format!("a: [{}]", "[],".repeat(TOKENS_MAX / 3)), Some("more than 1000000 tokens")),
            ("%TAG !a! tag:example.test,2026:\n---\na: b".to_owned(), Some("%TAG directives are not supported")),
            (format!("a: '{open}'\nb: |\n  {open}\n  %TAG\nc: x{open} # {open}"), None),
            (format!("a: [{}]", "{b: [1]},".repeat(1000)), None),
            (format!("a: '{open}"), Some("while scanning a quoted scalar")),
        ] {
            let found = decode(body.as_bytes(), Media::Yaml, None, Validation::Ignore).err().map(|error| error.message);
            let is_expected = found.as_ref().map(|found| expected.is_some_and(|expected| found.contains(expected)));
            assert_eq!(is_expected, expected.map(|_| true), "{body:.40}: {found:?}");
        }
    }
}
