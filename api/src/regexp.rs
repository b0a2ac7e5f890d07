//! Compiles regular expressions in the syntax of RE2, which Kubernetes uses for CRD patterns and in CEL.
//!
//! The `regex` crate reads nearly the same syntax. A pattern is rewritten where the two differ: in RE2, `\d`, `\s`, `\w`
//! and `\b` are ASCII, classes have no set operators and do not nest, a stray `{` is a literal, and `\Q…\E` and octal
//! escapes exist. Syntax that only `regex` has, such as `\u00e9`, is accepted too.

use regex_automata::meta;

/// Maximum size of a compiled pattern: enough for several hundred repetitions of a large class such as `\p{L}`. A larger
/// pattern is an error.
const COMPILED_BYTES_MAX: usize = 10 << 20;

/// The same for the `pattern` of a CRD, which is compiled once: enough for the 1,000 repetitions that RE2 allows.
const SCHEMA_COMPILED_BYTES_MAX: usize = 24 << 20;

/// Maximum size of a pattern that is cheap to compile: a few large classes, or a thousand ASCII ones.
const SMALL_COMPILED_BYTES_MAX: usize = 128 << 10;

/// A compiled pattern.
#[derive(Clone, Debug)]
pub struct Regex(meta::Regex);

impl Regex {
    /// Whether the pattern matches anywhere in `text`.
    pub fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }

    /// The matches in `text` that do not overlap, from left to right.
    pub fn find_all<'a>(&self, text: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.find_iter(text).map(|found| &text[found.range()])
    }
}

/// A pattern that cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegexpError {
    /// The pattern is malformed.
    #[error("{0}")]
    Syntax(String),
    /// The compiled pattern exceeds the size limit.
    #[error("expression too large")]
    TooLarge,
}

/// Compiles a pattern in RE2's syntax. Matching takes time linear in the length of the text.
pub fn compile(pattern: &str) -> Result<Regex, RegexpError> {
    compile_within(pattern, COMPILED_BYTES_MAX)
}

/// Like [`compile`], but fails early with [`RegexpError::TooLarge`] if the pattern is expensive to compile.
pub fn compile_small(pattern: &str) -> Result<Regex, RegexpError> {
    compile_within(pattern, SMALL_COMPILED_BYTES_MAX)
}

/// Compiles the `pattern` of a CRD's schema, which may be larger than one in CEL.
pub(crate) fn compile_for_schema(pattern: &str) -> Result<Regex, RegexpError> {
    compile_within(pattern, SCHEMA_COMPILED_BYTES_MAX)
}

fn compile_within(pattern: &str, bytes_max: usize) -> Result<Regex, RegexpError> {
    // The other engines need more automata, which are several times as large and count towards the limit.
    let engines = meta::Config::new().hybrid(false).dfa(false).onepass(false).backtrack(false).auto_prefilter(false);
    let built = meta::Builder::new().configure(engines.nfa_size_limit(Some(bytes_max))).build(&translate(pattern));
    built.map(Regex).map_err(|error| match error.syntax_error() {
        // The lines before the last one quote the rewritten pattern, which the user never saw.
        Some(error) => {
            let text = error.to_string();
            RegexpError::Syntax(text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned())
        }
        None => RegexpError::TooLarge,
    })
}

/// Rewrites a pattern for `regex`. Malformed parts are copied, so that `regex` reports them.
fn translate(pattern: &str) -> String {
    let mut translator = Translator { rest: pattern, out: String::with_capacity(pattern.len()) };
    while !translator.rest.is_empty() {
        translator.token();
    }
    translator.out
}

struct Translator<'a> {
    rest: &'a str,
    out: String,
}

impl Translator<'_> {
    /// Translates one token outside of a class.
    fn token(&mut self) {
        if self.replace(r"\b", r"(?-u:\b)") || self.replace(r"\B", r"(?-u:\B)") || self.named_class() {
            return;
        }
        if let Some(quoted) = self.rest.strip_prefix(r"\Q") {
            let (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            self.out.push_str(&regex_syntax::escape(literal));
            self.rest = rest;
        } else if self.replace("[^", "[^") || self.replace("[", "[") {
            self.class();
        } else if starts_with_repetition(self.rest) || !self.replace("{", r"\{") {
            self.character();
        }
    }

    /// Translates a class after its opening bracket. The first item may be `]`.
    fn class(&mut self) {
        while !self.rest.is_empty() {
            if let Some(len) = posix_class_len(self.rest) {
                self.copy(len);
            } else if !self.named_class() {
                self.class_character();
                if !self.rest.starts_with("-]") && self.replace("-", "-") {
                    self.class_character();
                }
            }
            if self.replace("]", "]") {
                return;
            }
        }
    }

    fn class_character(&mut self) {
        if self.rest.starts_with(['[', ']', '&', '~', '-']) {
            self.out.push('\\');
        }
        self.character();
    }

    /// Translates `\d`, `\p{Greek}` and the like, if one comes next.
    fn named_class(&mut self) -> bool {
        const ASCII: [(&str, &str); 6] = [
            (r"\d", "[0-9]"),
            (r"\D", "[^0-9]"),
            (r"\s", r"[\t\n\f\r\x20]"),
            (r"\S", r"[^\t\n\f\r\x20]"),
            (r"\w", "[0-9A-Za-z_]"),
            (r"\W", "[^0-9A-Za-z_]"),
        ];
        const BRACED: [(&str, &str); 4] = [(r"\p{^", r"\P{"), (r"\P{^", r"\p{"), (r"\p{", r"\p{"), (r"\P{", r"\P{")];
        if BRACED.iter().any(|(from, to)| self.replace(from, to)) {
            self.copy_through_brace();
        } else if self.replace(r"\p", r"\p") || self.replace(r"\P", r"\P") {
            self.copy_chars(1);
        } else {
            return ASCII.iter().any(|(from, to)| self.replace(from, to));
        }
        true
    }

    /// Translates one character, which may be escaped.
    fn character(&mut self) {
        match self.rest.as_bytes() {
            // Word boundaries in `regex`.
            [b'\\', b'<' | b'>', ..] => {
                self.rest = &self.rest[1..];
                self.copy(1);
            }
            // A single digit other than zero would be a backreference, which neither syntax supports.
            [b'\\', b'0', ..] | [b'\\', b'1'..=b'7', b'0'..=b'7', ..] => {
                let digits = self.rest[1..].bytes().take(3).take_while(|digit| matches!(digit, b'0'..=b'7'));
                let (len, code) =
                    digits.fold((1, 0), |(len, code), digit| (len + 1, code * 8 + u32::from(digit - b'0')));
                self.out.push_str(&format!(r"\x{{{code:x}}}"));
                self.rest = &self.rest[len..];
            }
            [b'\\', b'x' | b'u' | b'U', b'{', ..] => self.copy_through_brace(),
            [b'\\', b'x', ..] => self.copy_chars(4),
            [b'\\', b'u', ..] => self.copy_chars(6),
            [b'\\', b'U', ..] => self.copy_chars(10),
            [b'\\', ..] => self.copy_chars(2),
            _ => self.copy_chars(1),
        }
    }

    fn replace(&mut self, from: &str, to: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(from) else { return false };
        self.out.push_str(to);
        self.rest = rest;
        true
    }

    fn copy_through_brace(&mut self) {
        self.copy(self.rest.find('}').map_or(self.rest.len(), |at| at + 1));
    }

    fn copy_chars(&mut self, count: usize) {
        self.copy(self.rest.chars().take(count).map(char::len_utf8).sum());
    }

    fn copy(&mut self, len: usize) {
        let (head, rest) = self.rest.split_at(len);
        self.out.push_str(head);
        self.rest = rest;
    }
}

/// Whether a text starts with `{2}`, `{2,}` or `{2,5}`.
fn starts_with_repetition(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit();
    let Some(counts) = text.strip_prefix('{').filter(|counts| counts.starts_with(is_digit)) else { return false };
    let rest = counts.trim_start_matches(is_digit);
    rest.strip_prefix(',').unwrap_or(rest).trim_start_matches(is_digit).starts_with('}')
}

/// The length of a leading `[:alpha:]` or `[:^alpha:]`.
fn posix_class_len(text: &str) -> Option<usize> {
    let rest = text.strip_prefix("[:")?.trim_start_matches(|c: char| c == '^' || c.is_ascii_lowercase());
    Some(text.len() - rest.strip_prefix(":]")?.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_re2() {
        for (pattern, matching, other) in [
            (r"^\p{Greek}+$", "αβ", "ab"),
            (r"^[\p{L}\d-]{1,253}$", "é-1", "é_"),
            (r"^\pN\PN\p{^Lu}$", "٣aa", "٣aA"),
            (r"^\d$", "3", "٣"),
            (r"^\D\W\S$", "٣é\u{a0}", "3a "),
            (r"^[\w-.]+$", "a-_.", "é"),
            (r"^[^\s]$", "\u{b}", " "),
            (r"a\b", "aé", "ab"),
            (r"a\B", "ab", "aé"),
            (r"(?i)^é$", "É", "e"),
            (r"^[^[\]]+$", "a", "[a"),
            ("^[a&&b~~]+$", "a&b~", "c"),
            ("^[]a]+$", "]a", "b"),
            ("^[+--]+$", "+,-", "."),
            ("^[[:alpha:]_]+$", "ab_", "1"),
            ("^[a-z]([-a-z0-9]*[a-z0-9])?$", "a-1", "-a"),
            (r"^\Qa.[\E+$", "a.[[", "ab["),
            ("^{a}b{,2}c{2,}$", "{a}b{,2}ccc", "{a}bcc"),
            (r"^\<\101\x{42}[\x43-\x45]\>\/\\d$", r"<ABD>/\d", "ABD/1"),
        ] {
            let regex = compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
        }
    }

    #[test]
    fn a_schema_may_repeat_a_unicode_class_as_often_as_re2_allows() {
        let regex = compile_for_schema(r"^[\p{L}\p{M}\p{Z}\p{S}\p{N}\p{P}]{1,1000}$").unwrap();
        assert!(regex.is_match("é 1") && !regex.is_match("\n"));
    }

    #[test]
    fn bad_patterns_are_errors_of_one_line() {
        for pattern in ["(", "[", "[a-", "[]", "\\", r"\p", r"\p{", r"\p{Nope}", r"(a)\1", "(?=a)", "[z-a]", r"\xé"] {
            assert!(matches!(compile(pattern), Err(RegexpError::Syntax(why)) if !why.contains('\n')), "{pattern}");
        }
        assert_eq!(compile("(").unwrap_err().to_string(), "unclosed group");
        assert_eq!(compile("((a{1000}){1000}){1000}").unwrap_err(), RegexpError::TooLarge);
    }
}
