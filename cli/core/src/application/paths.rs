//! Reads the constant part of a path from source text.

use super::Application;
use super::rules::{code_lines, regex};

/// The start of an expression for a path: calls that join or format, and then strings, a variable or a setting.
const PATH: &str = r#"^(?:(?:[\w.]*(?:[jJ]oin|Path|Sprintf)|str)?\(\s*)*(?:f?((?:["'][^"']*["']\)?\s*[,/]?\s*)+)(\+?)|(?:[\w.]+\[["'])?(\w{1,64})(?:["']\])?[\s)]*([,/]|\+\s*["']/|$))"#;

/// The assignments that are followed for one path. A path behind more counts as computed.
const ASSIGNMENTS_MAX: usize = 3;

/// The part of a path that the source shows.
#[derive(PartialEq)]
pub(super) struct Known {
    pub(super) path: String,
    /// Otherwise, `path` is a folder above the computed rest.
    pub(super) is_whole: bool,
}

impl Application<'_> {
    /// Reads the path at the start of the text. Returns `None` if even its first name is computed.
    pub(super) fn path_of(&self, text: &str) -> Option<Known> {
        let (pattern, mut expression, mut is_whole) = (regex(PATH), first_argument(text), true);
        for _ in 0..=ASSIGNMENTS_MAX {
            let groups = pattern.captures(expression).filter(|_| !expression.contains(".."))?;
            if let Some(name) = groups.get(3) {
                is_whole &= groups[4].is_empty();
                expression = first_argument(self.only_value(name.as_str())?);
                continue;
            }
            let path = groups[1].split(['"', '\'']).skip(1).step_by(2).collect::<Vec<_>>().join("/");
            // The last name is incomplete if a placeholder or another string continues it.
            let end = path.find(|it: char| !it.is_ascii_alphanumeric() && !"_-./".contains(it));
            let (path, is_whole) = match end.or((&groups[2] == "+").then_some(path.len())) {
                Some(end) => (path[..end].rsplit_once('/')?.0, false),
                None if groups[1].trim_end().ends_with([',', '/']) => (path.as_str(), false),
                // A condition may choose another path.
                None if expression[groups[0].len()..].starts_with(char::is_alphabetic) => return None,
                None => (path.as_str(), is_whole),
            };
            return (!path.trim_matches(['.', '/']).is_empty()).then(|| Known { path: path.to_owned(), is_whole });
        }
        None
    }

    /// Returns the text that is assigned to a variable or setting, unless the name is also bound elsewhere.
    fn only_value(&self, name: &str) -> Option<&str> {
        let assigned = format!(r#"^\s*(?:const |var |[\w.]+\[["'])?{name}(?:["']\]|:? \w+)?\s*:?=\s*(.*)"#);
        let bound = format!(
            r"\b(?:def|func)\b[^{{]*[(,]\s*{name}\b|\b(?:as|for) (?:\w+, )*{name}\b|^\s*(?:if )?(?:\w+, )*{name}(?:, \w+)*\s*[:+/]?="
        );
        let binding = regex(&format!("{assigned}|{bound}"));
        let lines = self.sources.files.iter().flat_map(|(_, text)| code_lines(text));
        let mut found = lines.filter(|(_, it)| it.contains(name)).filter_map(|(_, it)| binding.captures(it));
        Some(found.next().filter(|_| found.next().is_none())?.get(1)?.as_str())
    }
}

/// Cuts the text at the end of its first expression.
pub(super) fn first_argument(text: &str) -> &str {
    let (mut depth, mut quote) = (0_usize, None);
    for (at, char) in text.char_indices() {
        match char {
            _ if quote.is_some() => quote = quote.filter(|quote| *quote != char),
            '"' | '\'' => quote = Some(char),
            '(' | '[' => depth += 1,
            ')' | ']' if depth > 0 => depth -= 1,
            ',' if depth > 0 => {}
            ',' | ')' | '#' | ';' => return text[..at].trim(),
            '/' if text[at..].starts_with("//") => return text[..at].trim(),
            _ => {}
        }
    }
    text.trim()
}

/// Resolves a path from the working directory.
pub(super) fn absolute(directory: &str, path: &str) -> String {
    let start = if path.starts_with('/') { "" } else { directory };
    let names = start.split('/').chain(path.split('/')).filter(|name| !matches!(*name, "" | "."));
    names.flat_map(|name| ["/", name]).collect()
}
