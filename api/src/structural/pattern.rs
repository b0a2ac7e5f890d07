//! The `pattern` keyword: a regular expression in RE2's syntax, as in Kubernetes.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::OnceLock;

use crate::regexp::{Regex, compile_for_schema};

/// A regular expression, compiled when it is needed first.
pub struct Pattern {
    text: Box<str>,
    compiled: OnceLock<Option<Regex>>,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Pattern {
        Pattern { text: text.into(), compiled: OnceLock::new() }
    }

    /// As it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether the text contains a match. A stored CRD may have a pattern that does not compile; it accepts every text.
    pub(super) fn is_match(&self, text: &str) -> bool {
        self.compiled
            .get_or_init(|| compile_for_schema(&self.text).ok())
            .as_ref()
            .is_none_or(|regex| regex.is_match(text))
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        self.text == other.text
    }
}

impl Eq for Pattern {}

impl Hash for Pattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pattern_that_does_not_compile_accepts_every_text() {
        for (pattern, text, is_match) in
            [(r"^\p{Greek}$", "α", true), (r"^\p{Greek}$", "a", false), (r"\p{Nope}", "a", true)]
        {
            assert_eq!(Pattern::new(pattern).is_match(text), is_match, "{pattern} {text}");
        }
    }
}
