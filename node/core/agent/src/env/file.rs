//! Variables from a file that an earlier container of the Pod wrote: `valueFrom.fileKeyRef`.
//!
//! The file has lines of the form `NAME='value'`, a subset of shell syntax. A value is the literal text between its
//! quotes and may span lines. Blank lines and comments are skipped.

use std::collections::BTreeMap;
use std::fmt;

use crate::env::{ConfigFault, Objects};
use crate::k8s::FileKeySelector;

/// What separates words within a line.
const BLANK: [char; 2] = [' ', '\t'];

/// A file in a volume of the pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EnvFile {
    /// The volume's name in the pod.
    pub volume: String,
    /// The path in the volume.
    pub path: String,
}

/// What is wrong with a file of variables. The file itself is not shown: it may hold secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct EnvFileFault {
    /// The line where the variable begins, from 1.
    pub line: usize,
    /// What is wrong there.
    pub why: &'static str,
}

impl EnvFile {
    pub(super) fn of(reference: &FileKeySelector) -> Self {
        Self { volume: reference.volume_name.clone(), path: reference.path.clone() }
    }
}

impl fmt::Display for EnvFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "env file \"{}\" in volume \"{}\"", self.path, self.volume)
    }
}

/// What a file says: its variables up to its first fault, the first value of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnvFileContent {
    values: BTreeMap<String, String>,
    fault: Option<EnvFileFault>,
}

impl EnvFileContent {
    /// Reads the text of a file.
    pub fn parse(text: &str) -> Self {
        let mut values = BTreeMap::new();
        let mut lines = (1..).zip(text.lines());
        let fault = loop {
            match next(&mut lines) {
                Ok(Some((name, value))) => {
                    values.entry(name.to_owned()).or_insert(value);
                }
                end => break end.err(),
            }
        };
        Self { values, fault }
    }

    /// A fault behind the variable is nobody's affair.
    fn find(&self, key: &str) -> Result<Option<&String>, EnvFileFault> {
        match (self.values.get(key), &self.fault) {
            (None, Some(fault)) => Err(fault.clone()),
            (value, _) => Ok(value),
        }
    }
}

/// The value that a reference stands for; `None` if the file or the key is missing and may be.
pub(super) fn value(reference: &FileKeySelector, objects: &Objects) -> Result<Option<String>, ConfigFault> {
    let file = EnvFile::of(reference);
    let missing = match objects.files.get(&file) {
        None => ConfigFault::NoFile(file),
        Some(content) => match content.find(&reference.key) {
            Ok(Some(value)) => return Ok(Some(value.clone())),
            Ok(None) => ConfigFault::NoFileKey { file, key: reference.key.clone() },
            Err(fault) => return Err(ConfigFault::BadFile { file, fault }),
        },
    };
    if reference.optional == Some(true) { Ok(None) } else { Err(missing) }
}

/// The next variable.
fn next<'a>(lines: &mut impl Iterator<Item = (usize, &'a str)>) -> Result<Option<(&'a str, String)>, EnvFileFault> {
    let significant = |(_, content): &(usize, &str)| !content.is_empty() && !content.starts_with('#');
    let mut trimmed = lines.by_ref().map(|(line, content)| (line, content.trim_start_matches(BLANK)));
    let Some((line, content)) = trimmed.find(significant) else { return Ok(None) };
    let fault = |why| EnvFileFault { line, why };
    let (name, rest) = content.split_once('=').ok_or(fault("missing '='"))?;
    if name.is_empty() || name.ends_with(BLANK) {
        return Err(fault("expected a name directly before '='"));
    }
    let (value, after) = match rest.strip_prefix('\'') {
        Some(quoted) => {
            let more = lines.map(|(_, line)| line);
            until_quote(quoted, more).ok_or(fault("unterminated single quote"))?
        }
        // As a shell has it: nothing, and then another word, or a comment.
        None if rest.starts_with(BLANK) => (String::new(), rest),
        None => return Err(fault("the value must be enclosed in single quotes")),
    };
    let comment = after.trim_start_matches(BLANK);
    if !comment.is_empty() && (comment.len() == after.len() || !comment.starts_with('#')) {
        return Err(fault("only a comment may follow the value, after a space"));
    }
    Ok(Some((name, value)))
}

/// What stands before the next quote, and what follows it in its line.
fn until_quote<'a>(first: &'a str, more: impl Iterator<Item = &'a str>) -> Option<(String, &'a str)> {
    let mut value = String::new();
    for line in std::iter::once(first).chain(more) {
        if let Some((end, after)) = line.split_once('\'') {
            value.push_str(end);
            return Some((value, after));
        }
        value.push_str(line);
        value.push('\n');
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stand_between_single_quotes() {
        let text = "\
# a comment, then a blank line
 \t
  INDENTED='a b'
EMPTY=''
NOTHING= # a comment
COMMENTED='x#y' # z
LITERAL='$HOME \\n \"=\"'
LONG='one

  # two
three'\t# four
SAME='first'
SAME='second'
HIDDEN='A=1
ALSO=2'
";
        let content = EnvFileContent::parse(text);
        for (key, value) in [
            ("INDENTED", Some("a b")),
            ("EMPTY", Some("")),
            ("NOTHING", Some("")),
            ("COMMENTED", Some("x#y")),
            ("LITERAL", Some("$HOME \\n \"=\"")),
            ("LONG", Some("one\n\n  # two\nthree")),
            ("SAME", Some("first")),
            ("ALSO", None),
            ("", None),
        ] {
            assert_eq!(content.find(key).unwrap().map(String::as_str), value, "{key}");
        }
    }

    #[test]
    fn what_is_no_variable_is_named_by_its_line() {
        for (bad, why) in [
            ("BAD", "missing '='"),
            ("='x'", "a name directly before"),
            ("BAD ='x'", "a name directly before"),
            ("BAD=x", "in single quotes"),
            ("BAD=\"x\"", "in single quotes"),
            ("BAD=", "in single quotes"),
            ("BAD= 'x'", "only a comment"),
            ("BAD='x'#y", "only a comment"),
            ("BAD='x''y'", "only a comment"),
            ("BAD='x\ny", "unterminated"),
        ] {
            let text = format!("FIRST='1\n2'\n{bad}\n");
            let content = EnvFileContent::parse(&text);
            assert_eq!(content.find("FIRST"), Ok(Some(&"1\n2".to_owned())), "nobody looks further");
            let fault = content.find("LAST").unwrap_err();
            assert!(fault.line == 3 && fault.why.contains(why), "{bad}: {fault}");
        }
    }
}
