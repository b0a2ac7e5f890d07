//! Regular expressions of routes, with limits on their size and on the matching that one request can cause.

use crate::budget::PATTERNS_MAX;
use regex_lite::{Captures, Regex, RegexBuilder};
use std::cell::Cell;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// The longest pattern. A longer one is not parsed.
const TEXT_BYTES_MAX: usize = 2048;
/// The largest pattern. Matching needs 32 bytes for each state and group, so at most half a MiB.
const LARGE: Size = Size { bytes: 32 << 10, groups: 16, cost: 16 };
/// A pattern that counts once against [`PATTERNS_MAX`]: about 80 characters without repetitions.
const SMALL: Size = Size { bytes: 4 << 10, groups: 8, cost: 1 };
/// The bytes that one request may have matched, each times the cost of its pattern. A request that needs more gets
/// status 414. It is twice the largest request head.
const WORK_MAX: usize = 128 << 10;

struct Size {
    /// Of the compiled form.
    bytes: usize,
    groups: usize,
    cost: usize,
}

/// A regular expression that is anchored at the start.
#[derive(Clone, Debug)]
pub struct Pattern(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// Every match begins with this text, apart from case.
    prefix: String,
    /// `None` matches everything with the prefix.
    source: Option<String>,
    cost: usize,
    /// Compiled on first use: control nodes never match, and neither do routes that are over their budget.
    compiled: OnceLock<Option<Regex>>,
}

/// The part of a value that a pattern has to match.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Extent {
    /// Its start, ignoring case, as ingress-nginx matches paths.
    Start,
    Whole,
}

/// The reason that a pattern cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PatternError {
    Unsupported,
    TooLarge,
    TooMany,
}

impl fmt::Display for PatternError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported => f.write_str("is not a supported regular expression"),
            Self::TooLarge => write!(
                f,
                "is too large for a regular expression (at most {} KiB compiled and {} groups; use smaller repetition \
                 counts)",
                LARGE.bytes >> 10,
                LARGE.groups
            ),
            Self::TooMany => write!(f, "exceeds the budget of {PATTERNS_MAX} regular expressions"),
        }
    }
}

/// Checks the patterns of one object, and adds up their cost.
#[derive(Debug, Default)]
pub(crate) struct Patterns {
    pub(crate) cost: usize,
    /// Includes the patterns that failed, which take time as well.
    attempted: usize,
}

impl Patterns {
    /// Reads a path for [`Extent::Start`]. A literal one needs no compiled expression, and costs nothing.
    pub(crate) fn read_plain(&mut self, text: &str) -> Result<Pattern, PatternError> {
        if literal_prefix(text) == text { Ok(Pattern::new(text, None, 0)) } else { self.read(text, Extent::Start) }
    }

    pub(crate) fn read(&mut self, text: &str, extent: Extent) -> Result<Pattern, PatternError> {
        if self.attempted >= PATTERNS_MAX {
            return Err(PatternError::TooMany);
        }
        if text.len() > TEXT_BYTES_MAX {
            return Err(PatternError::TooLarge);
        }
        let source = match extent {
            Extent::Start => format!("^(?i:{})", text.trim_start_matches('^')),
            Extent::Whole => format!("^(?:{text})$"),
        };
        let cost = measure(&source, &SMALL).or_else(|_| measure(&source, &LARGE));
        self.attempted += cost.unwrap_or(LARGE.cost);
        let cost = cost?;
        self.cost += cost;
        Ok(Pattern::new(text, Some(source), cost))
    }
}

fn measure(source: &str, size: &Size) -> Result<usize, PatternError> {
    match RegexBuilder::new(source).size_limit(size.bytes).build() {
        Ok(regex) if regex.captures_len() <= size.groups + 1 => Ok(size.cost),
        Err(error) if !exceeds_size(&error.to_string()) => Err(PatternError::Unsupported),
        _ => Err(PatternError::TooLarge),
    }
}

/// The library's error has no kinds.
fn exceeds_size(message: &str) -> bool {
    message.contains("size limit")
}

/// The matching that one request has caused.
#[derive(Debug, Default)]
pub(crate) struct Work(Cell<usize>);

impl Work {
    /// Whether a pattern was skipped, so that the result of the lookup is not valid.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.0.get() > WORK_MAX
    }
}

impl Pattern {
    fn new(text: &str, source: Option<String>, cost: usize) -> Self {
        Self(Arc::new(Inner { prefix: literal_prefix(text).to_owned(), source, cost, compiled: OnceLock::new() }))
    }

    /// A substitute for a pattern that cannot be used. It matches at least the same values.
    pub(crate) fn superset(text: &str) -> Self {
        Self::new(text, None, 0)
    }

    pub(crate) fn is_match(&self, value: &str, work: &Work) -> bool {
        let Inner { prefix, source, cost, .. } = &*self.0;
        if !value.as_bytes().get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes())) {
            return false;
        }
        work.0.set(work.0.get().saturating_add(cost * value.len()));
        source.is_none() || (!work.is_exceeded() && self.regex().is_some_and(|regex| regex.is_match(value)))
    }

    pub(crate) fn captures<'a>(&self, value: &'a str) -> Option<Captures<'a>> {
        self.regex()?.captures(value)
    }

    fn regex(&self) -> Option<&Regex> {
        self.0.compiled.get_or_init(|| Regex::new(self.0.source.as_ref()?).ok()).as_ref()
    }
}

/// Text that every match of a pattern begins with. It is empty when in doubt.
fn literal_prefix(text: &str) -> &str {
    let text = text.trim_start_matches('^');
    let mut depth = 0_usize;
    for byte in text[..text.rfind('|').map_or(0, |last| last + 1)].bytes() {
        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            b'|' if depth == 0 => return "",
            // Classes, escapes and comments can hide parentheses.
            b'[' | b'\\' | b'#' => return "",
            _ => {}
        }
    }
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && !"/-_".contains(c)).unwrap_or(text.len());
    let is_optional = text[end..].starts_with(['?', '*', '{']);
    &text[..end.saturating_sub(usize::from(is_optional))]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_is_common_to_all_matches() {
        for (text, prefix) in [
            ("/old(/|$)(.*)", "/old"),
            ("^/api/v[0-9]+", "/api/v"),
            ("/items?", "/item"),
            ("/a{0,2}", "/"),
            ("/a|/b", ""),
            ("/a(x)|/b", ""),
            ("/a[(]|/b", ""),
            (r"/a\(|/b", ""),
            ("*", ""),
        ] {
            assert_eq!(literal_prefix(text), prefix, "{text}");
        }
    }

    #[test]
    fn patterns_cost_by_their_size() {
        for (text, expected) in [
            ("/old(/|$)(.*)", Ok(1)),
            ("/u/[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", Ok(1)),
            ("/[a-z]{1,200}", Ok(16)),
            ("/1(a{400}){400}", Err(PatternError::TooLarge)),
            (&"(a)".repeat(17), Err(PatternError::TooLarge)),
            ("/(?!public)", Err(PatternError::Unsupported)),
        ] {
            assert_eq!(Patterns::default().read(text, Extent::Start).map(|pattern| pattern.0.cost), expected, "{text}");
        }
    }
}
