//! Reads env files and interpolates `${VARIABLE}`, with the rules of Docker Compose.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum nesting of `${A:-${B}}`, which bounds the recursion. A deeper expression is an error.
const NESTING_MAX: usize = 32;

/// Maximum size of all values that one [`Interpolator`] substitutes. More is an error: without a limit, a few lines that
/// double each other would fill the memory.
const EXPANDED_BYTES_MAX: usize = 8 << 20;

/// Variables by name.
pub type Variables = BTreeMap<String, String>;

/// A name and its value.
type Assignment = (String, String);

/// A value that cannot be interpolated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InterpolationError {
    /// The expression is malformed.
    #[error("invalid expression `${{{0}`: write `${{NAME}}`, `${{NAME:-default}}`, or `$$` for a dollar sign")]
    Syntax(String),
    /// `${NAME:?message}` has no value.
    #[error("required variable `{name}` is missing a value{}{message}", if message.is_empty() { "" } else { ": " })]
    Required {
        /// The variable.
        name: String,
        /// The text after the `?`.
        message: String,
    },
    /// A limit was reached.
    #[error("variables are nested more than {NESTING_MAX} levels deep, or expand to more than {} MiB", EXPANDED_BYTES_MAX >> 20)]
    TooLarge,
}

/// A line of an env file that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct EnvFileError {
    /// The line, from 1.
    pub line: usize,
    /// The fault. It does not quote the value, which may be a secret.
    pub what: String,
}

/// Substitutes variables, and records the ones that were used without a value or a default.
pub struct Interpolator<'a> {
    environment: &'a Variables,
    expanded_bytes: usize,
    /// The variables of the env files read so far. The environment takes precedence in expressions.
    pub defined: Variables,
    /// Variables that were replaced by an empty string because they are not set.
    pub unset: BTreeSet<String>,
}

impl<'a> Interpolator<'a> {
    /// Starts with the variables of an environment.
    pub fn new(environment: &'a Variables) -> Self {
        Self { environment, expanded_bytes: 0, defined: Variables::new(), unset: BTreeSet::new() }
    }

    /// Replaces `$NAME`, `${NAME}`, their forms with `-`, `+` and `?`, and `$$`.
    pub fn interpolate(&mut self, text: &str) -> Result<String, InterpolationError> {
        self.expand(text, 0)
    }

    /// Adds the variables of an env file to [`Self::defined`].
    pub fn read_env_file(&mut self, text: &str) -> Result<(), EnvFileError> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text).replace("\r\n", "\n").replace('\r', "\n");
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let start = text.len() - rest.len();
            let at = |what: String| EnvFileError { line: text[..start].matches('\n').count() + 1, what };
            let (variable, after) = self.statement(rest).map_err(at)?;
            if let Some((name, value)) = variable {
                self.defined.insert(name, value);
            }
            rest = after.trim_start();
        }
        Ok(())
    }

    /// Adds the variables of an env file with `format: raw`, in which quotes and `$` have no meaning.
    pub fn read_raw_env_file(&mut self, text: &str) {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim_start);
        for line in lines.filter(|line| !line.starts_with('#')) {
            let inherited = || Some((line, self.environment.get(line)?.as_str()));
            if let Some((name, value)) = line.split_once('=').or_else(inherited) {
                self.defined.insert(name.to_owned(), value.to_owned());
            }
        }
    }

    /// Reads one comment or assignment, and returns the text after it.
    fn statement<'t>(&mut self, text: &'t str) -> Result<(Option<Assignment>, &'t str), String> {
        let (line, next_line) = text.split_once('\n').unwrap_or((text, ""));
        if line.starts_with('#') {
            return Ok((None, next_line));
        }
        let separator = line.find(['=', ':']);
        let name = line[..separator.unwrap_or(line.len())].trim_end();
        let name =
            name.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])).unwrap_or(name).trim_start();
        if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
            return Err("expected NAME=VALUE, with a name of letters, digits, `_`, `.` and `-`".to_owned());
        }
        let Some(separator) = separator else {
            return Ok((self.environment.get(name).map(|value| (name.to_owned(), value.clone())), next_line));
        };
        let value = text[separator + 1..].trim_start_matches([' ', '\t']);
        let (template, rest) = if value.starts_with(['"', '\'']) {
            quoted(value).ok_or_else(|| format!("the value of `{name}` has no closing quote"))?
        } else {
            let value = line[separator + 1..].trim_start();
            (value.split(" #").next().unwrap_or_default().trim_end().to_owned(), next_line)
        };
        let value = self.interpolate(&template).map_err(|err| match err {
            InterpolationError::Syntax(_) => format!("the value of `{name}` has an invalid `${{`: use single quotes"),
            err => err.to_string(),
        })?;
        Ok((Some((name.to_owned(), value)), rest))
    }

    fn expand(&mut self, text: &str, depth: usize) -> Result<String, InterpolationError> {
        let mut out = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('$') {
            out.push_str(before);
            let name = &after[..name_length(after)];
            rest = if let Some(braced) = after.strip_prefix('{') {
                let end = closing_brace(braced).ok_or_else(|| InterpolationError::Syntax(braced.to_owned()))?;
                out.push_str(&self.expression(&braced[..end], depth)?);
                &braced[end + 1..]
            } else if name.is_empty() {
                out.push('$');
                after.strip_prefix('$').unwrap_or(after)
            } else {
                out.push_str(&self.expression(name, depth)?);
                &after[name.len()..]
            };
        }
        Ok(out + rest)
    }

    /// Evaluates the text between `${` and `}`.
    fn expression(&mut self, text: &str, depth: usize) -> Result<String, InterpolationError> {
        let invalid = || InterpolationError::Syntax(format!("{text}}}"));
        let (name, modifier) = text.split_at(name_length(text));
        if name.is_empty() {
            return Err(invalid());
        }
        let value = self.environment.get(name).or_else(|| self.defined.get(name)).cloned();
        self.expanded_bytes += value.as_ref().map_or(0, String::len);
        if depth == NESTING_MAX || self.expanded_bytes > EXPANDED_BYTES_MAX {
            return Err(InterpolationError::TooLarge);
        }
        if modifier.is_empty() {
            self.unset.extend(value.is_none().then(|| name.to_owned()));
            return Ok(value.unwrap_or_default());
        }
        let (value, modifier) = match modifier.strip_prefix(':') {
            Some(modifier) => (value.filter(|value| !value.is_empty()), modifier),
            None => (value, modifier),
        };
        let (operator, operand) = modifier.split_at_checked(1).ok_or_else(invalid)?;
        match (operator, value) {
            ("-" | "?", Some(value)) => Ok(value),
            ("-", None) | ("+", Some(_)) => self.expand(operand, depth + 1),
            ("+", None) => Ok(String::new()),
            ("?", None) => {
                Err(InterpolationError::Required { name: name.to_owned(), message: self.expand(operand, depth + 1)? })
            }
            _ => Err(invalid()),
        }
    }
}

/// Escapes a value for a container's `env` or `args`, in which Kubernetes expands `$(NAME)` and reduces `$$`.
pub fn literal(text: &str) -> String {
    if text.contains("$(") || text.contains("$$") { text.replace('$', "$$") } else { text.to_owned() }
}

fn name_length(text: &str) -> usize {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return 0;
    }
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    let balanced = text.bytes().position(|byte| {
        open += i64::from(byte == b'{') - i64::from(byte == b'}');
        open == 0
    });
    balanced.or_else(|| text.rfind('}'))
}

/// Reads a quoted value as a template for interpolation, and returns the text after its closing quote.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut chars = text.chars();
    let quote = chars.next()?;
    let mut out = String::new();
    loop {
        match chars.next()? {
            c if c == quote => return Some((if quote == '\'' { out.replace('$', "$$") } else { out }, chars.as_str())),
            '\\' => match (quote, chars.next()?) {
                (_, c) if c == quote => out.push(c),
                ('"', '$') => out.push_str("$$"),
                (_, c) => match "abfnrtv\\".find(c).filter(|_| quote == '"') {
                    Some(at) => out.push(b"\x07\x08\x0c\n\r\t\x0b\\"[at].into()),
                    None => out.extend(['\\', c]),
                },
            },
            c => out.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment() -> Variables {
        [("SET", "1"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    #[test]
    fn expressions_are_evaluated() {
        for (text, expected) in [
            ("$SET ${SET}x $NONE.", "1 1x ."),
            ("$$SET $1 $ é$", "$SET $1 $ é$"),
            ("${EMPTY:-a}${EMPTY-b}${NONE-c}", "ac"),
            ("${EMPTY:+a}${EMPTY+b}${NONE+c}${SET:+d}", "bd"),
            ("${NONE:-${NONE:-$SET}} ${NONE:-{a}} ${SET:-a}b}", "1 {a} 1b}"),
            ("${EMPTY?a}${SET:-${NONE:?unused}}", "1"),
        ] {
            assert_eq!(Interpolator::new(&environment()).interpolate(text).as_deref(), Ok(expected), "{text}");
        }
        for (text, says) in [
            ("${EMPTY:?set it}", "required variable `EMPTY` is missing a value: set it"),
            ("${SET", "invalid expression `${SET`"),
            ("${}", "invalid expression"),
            ("${SET/a/b}", "invalid expression `${SET/a/b}`"),
            ("${SETé}", "invalid expression"),
            (&("${NONE:-".repeat(5000) + &"}".repeat(5000)), "nested more than 32"),
        ] {
            let err = Interpolator::new(&environment()).interpolate(text).unwrap_err().to_string();
            assert!(err.contains(says), "{text}: {err}");
        }
    }

    #[test]
    fn env_files_are_read() {
        for (text, expected) in [
            ("# note\n\nexport A = x y # note\n", Some("x y")),
            ("\u{feff}A=\"x\r\ny\" # note\r\n", Some("x\ny")),
            ("# note\rA=x\r", Some("x")),
            ("A: x#y", Some("x#y")),
            ("A=", Some("")),
            ("A", None),
            (r"A='$SET\t\'\\'", Some(r"$SET\t'\\")),
            (r#"A="\$SET $SET\t\"\q""#, Some("$SET 1\t\"\\q")),
            ("B=2\nSET=3\nA=$B$SET", Some("21")),
        ] {
            let environment = environment();
            let mut interpolator = Interpolator::new(&environment);
            interpolator.read_env_file(text).unwrap();
            assert_eq!(interpolator.defined.get("A").map(String::as_str), expected, "{text}");
        }
        for (text, says) in [
            ("A=1\nB=\"secret", "line 2: the value of `B` has no closing quote"),
            ("A=1\n\ntwo words=1", "line 3: expected NAME=VALUE"),
            ("A=${secret", "line 1: the value of `A` has an invalid"),
            (&format!("A=x\n{}", "A=$A$A\n".repeat(64)), "more than 8 MiB"),
        ] {
            let err = Interpolator::new(&environment()).read_env_file(text).unwrap_err().to_string();
            assert!(err.contains(says) && !err.contains("secret"), "{err}");
        }
    }
}
