//! Reads the constant part of a path from source text.

use super::Application;
use super::rules::Hit;
use dhow_languages::sources::{code_lines, regex};

/// The start of an expression for a path: calls that join or format, and then strings, a variable or a setting.
const PATH: &str = r#"^(?:(?:[\w.]*(?:[jJ]oin|Path|Sprintf)|str)?\(\s*)*(?:f?((?:["'][^"']*["']\)?\s*[,/]?\s*)+)(\+?)|(?:[\w.]+\[["'])?(\w{1,64})(?:["']\])?[\s)]*([,/]|\+\s*["']/|$))"#;

/// The variable at the start of a path in Python.
const VARIABLE: &str = r"^(?:[\w.]*\(\s*)*((?:settings\.)?(\w{1,64}))\s*(?:[,/)]|\.parent\b|$)";

/// A folder above a Python module. Each `parent` or `dirname` is one level.
const MODULE_FOLDER: &str = r"[\w.]*Path\(__file__\)(?:\.(?:resolve\(\)|absolute\(\)|parent\b))+|(?:[\w.]*(?:dirname|abspath|realpath)\()+__file__\)+";

/// The assignments that are followed for one path. A path behind more counts as computed.
const ASSIGNMENTS_MAX: usize = 3;

/// The path of every database that has no file.
pub(super) const IN_MEMORY: &str = ":memory:";

/// The part of a path that the source shows.
#[derive(PartialEq)]
pub(super) struct Known {
    pub(super) path: String,
    /// Otherwise, `path` is a folder above the computed rest.
    pub(super) is_whole: bool,
}

impl Known {
    /// Returns the folder and the file's name. The former is empty for the working directory, the latter if computed.
    pub(super) fn split(&self) -> (&str, &str) {
        let name = self.path.rfind('/').map_or(0, |slash| slash + 1);
        self.path.split_at(if self.is_whole { name } else { self.path.len() })
    }
}

impl Application<'_> {
    /// Reads the path at the start of the text. Returns `None` if even its first name is computed.
    pub(super) fn path_of(&self, text: &str) -> Option<Known> {
        let pattern = regex(PATH);
        let mut expression = first_argument(text);
        let mut is_whole = true;
        for _ in 0..=ASSIGNMENTS_MAX {
            let groups = pattern.captures(expression).filter(|_| !expression.contains(".."))?;
            if let Some(name) = groups.get(3) {
                is_whole &= groups[4].is_empty();
                expression = first_argument(self.only_value(name.as_str())?.1);
                continue;
            }
            let path = groups[1].split(['"', '\'']).skip(1).step_by(2).collect::<Vec<_>>().join("/");
            // A database's name may be a URI, and have options.
            let (path, options) = path.split_once('?').filter(|it| it.1.contains('=')).unwrap_or((&path, ""));
            let path = path.trim_start_matches("file:");
            if (path == IN_MEMORY || options.contains("mode=memory")) && groups[0].len() == expression.len() {
                return Some(Known { path: IN_MEMORY.to_owned(), is_whole });
            }
            // The last name is incomplete if a placeholder or another string continues it.
            let end = path.find(|it: char| !it.is_ascii_alphanumeric() && !"_-./".contains(it));
            let (path, is_whole) = match end.or((&groups[2] == "+").then_some(path.len())) {
                Some(end) => (path[..end].rsplit_once('/')?.0, false),
                None if groups[1].trim_end().ends_with([',', '/']) => (path, false),
                // A condition or a method may choose another path.
                None if expression[groups[0].len()..].starts_with(|it: char| it.is_alphabetic() || it == '.') => {
                    return None;
                }
                None => (path, is_whole),
            };
            return (!path.trim_matches(['.', '/']).is_empty()).then(|| Known { path: path.to_owned(), is_whole });
        }
        None
    }

    /// Reads a path that starts from Python's `__file__`, also through variables such as `BASE_DIR`.
    pub(super) fn path_from_module(&self, hit: &Hit) -> Option<Known> {
        let mut file = hit.place.rsplit_once(':')?.0;
        let mut text = first_argument(&hit.value).to_owned();
        let [variable, module_folder] = [VARIABLE, MODULE_FOLDER].map(regex);
        for _ in 0..=ASSIGNMENTS_MAX {
            if let Some(found) = module_folder.find(&text).map(|it| first_argument(it.as_str())) {
                let levels = found.matches("parent").chain(found.matches("dirname")).count();
                let module = absolute(self.home(), file);
                let folder = module.rsplitn(levels + 1, '/').nth(levels)?;
                return self.path_of(&text.replacen(found, &format!("'{folder}'"), 1));
            }
            let groups = variable.captures(&text)?;
            let range = groups.get(1)?.range();
            let (origin, value) = self.only_value(&groups[2])?;
            text.replace_range(range, first_argument(value));
            file = origin;
        }
        None
    }

    /// Returns the file and the text that assign a variable or setting, unless the name is also bound elsewhere.
    fn only_value(&self, name: &str) -> Option<(&str, &str)> {
        let assigned = format!(r#"^\s*(?:const |var |[\w.]+\[["'])?{name}(?:["']\]|:? \w+)?\s*:?=\s*(.*)"#);
        let bound = format!(
            r"&(?:\w+\.)?{name}\b|^\s*\w+\.{name}\s*\+?=|\b(?:def|func)\b[^{{]*[(,]\s*{name}\b|\b(?:as|for) (?:\w+, )*{name}\b|^\s*(?:if )?(?:\w+, )*{name}(?:, \w+)*\s*[:+/]?="
        );
        let binding = regex(&format!("{assigned}|{bound}"));
        let files = self.sources.files.iter().filter(|(_, text)| text.contains(name));
        let lines = files.flat_map(|(file, text)| code_lines(text).map(move |(_, line)| (file, line)));
        let mut found =
            lines.filter(|(_, it)| it.contains(name)).filter_map(|(file, it)| Some((file, binding.captures(it)?)));
        let (file, groups) = found.next().filter(|_| found.next().is_none())?;
        Some((file, groups.get(1)?.as_str()))
    }
}

/// Cuts the text at the end of its first expression.
pub(super) fn first_argument(text: &str) -> &str {
    let mut depth = 0_usize;
    let mut quote = None;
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
