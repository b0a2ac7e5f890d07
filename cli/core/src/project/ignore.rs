//! Matches paths against patterns in the syntax of `.gitignore`.

mod pattern;

use dhow_languages::tools::Toolchain;
use pattern::Pattern;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use pattern::Case;

/// Files of version control, build tools and editors, which are never sources.
const NEVER_SOURCES: &str = ".git/ .hg/ .jj/ .idea/ .vscode/ .spin/ \
    .DS_Store *.log *~ .*.sw? 4913 .#* [#]*# *.tmp *.tmp.* *___jb_* .goutputstream-*";

/// Patterns, of which the last one that matches decides.
#[derive(Clone, Debug)]
pub struct Rules {
    rules: Vec<Arc<Rule>>,
    case: Case,
}

#[derive(Debug)]
struct Rule {
    /// The directory that a pattern with a `/` is relative to. Other patterns match the file name.
    anchor: Option<PathBuf>,
    pattern: Pattern,
    is_negated: bool,
    is_for_directories: bool,
}

impl Default for Rules {
    fn default() -> Self {
        let generated = Toolchain::all().flat_map(|it| it.generated).copied();
        Self::NONE.with(Path::new(""), NEVER_SOURCES.split_whitespace().chain(generated))
    }
}

impl Rules {
    /// Ignores nothing.
    pub const NONE: Self = Self { rules: Vec::new(), case: Case::Sensitive };

    /// Adds patterns for `directory`. Unlike in Git, they may start with `./`.
    pub fn with<'a>(self, directory: &Path, lines: impl IntoIterator<Item = &'a str>) -> Self {
        lines.into_iter().fold(self, |rules, line| {
            let start = usize::from(line.starts_with('!'));
            let line = if line[start..].starts_with("./") { line.replacen('.', "", 1) } else { line.to_owned() };
            rules.with_text(directory, line.as_bytes())
        })
    }

    /// Adds the content of a file that applies in `directory`, as Git reads it. Invalid patterns match nothing.
    pub fn with_text(mut self, directory: &Path, text: &[u8]) -> Self {
        let lines = text.split(|byte| *byte == b'\n');
        self.rules.extend(lines.filter_map(|line| Rule::parse(directory, line)).map(Arc::new));
        self
    }

    pub fn with_case(self, case: Case) -> Self {
        Self { case, ..self }
    }

    /// Checks one entry of a directory. The caller does not descend into ignored directories.
    pub fn ignores(&self, path: &Path, is_directory: bool) -> bool {
        let last = self.rules.iter().rev().find(|rule| rule.matches(path, is_directory, self.case));
        last.is_some_and(|rule| !rule.is_negated)
    }

    /// Drops the rules that match every file in `directory`, such as `*` or `tmp/**`.
    pub fn sparing(mut self, directory: &Path) -> Self {
        // A pattern that matches these two names is not meant for particular files.
        let files = ["*", ".*"].map(|name| directory.join(name));
        self.rules.retain(|rule| !files.iter().all(|file| rule.matches(file, false, self.case)));
        self
    }
}

impl Rule {
    fn parse(directory: &Path, line: &[u8]) -> Option<Self> {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        let line = without_trailing_spaces(line.strip_suffix(b"\r").unwrap_or(line));
        if matches!(line, [] | [b'#', ..]) {
            return None;
        }
        let is_negated = line.starts_with(b"!");
        let is_for_directories = line.ends_with(b"/");
        let line = &line[usize::from(is_negated)..line.len() - usize::from(is_for_directories)];
        let anchor = line.contains(&b'/').then(|| directory.to_owned());
        let pattern = Pattern::parse(line.strip_prefix(b"/").unwrap_or(line))?;
        Some(Self { anchor, pattern, is_negated, is_for_directories })
    }

    fn matches(&self, path: &Path, is_directory: bool, case: Case) -> bool {
        let part = match &self.anchor {
            Some(anchor) => path.strip_prefix(anchor).ok().map(Path::as_os_str),
            None => path.file_name(),
        };
        (is_directory || !self.is_for_directories)
            && part.is_some_and(|part| !part.is_empty() && self.pattern.matches(part.as_encoded_bytes(), case))
    }
}

/// Keeps a space that is escaped.
fn without_trailing_spaces(line: &[u8]) -> &[u8] {
    let end = line.iter().rposition(|byte| *byte != b' ').map_or(0, |last| last + 1);
    let backslashes = line[..end].iter().rev().take_while(|byte| **byte == b'\\').count();
    &line[..line.len().min(end + backslashes % 2)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_follow_gitignore() {
        let file = "\u{feff}/dist\r\n# note\n*.o  \n!keep.o\ndocs/**/*.png\nbuild/\n[\n./out";
        let rules = Rules::default().with(Path::new("/a b"), file.lines());
        for (path, is_directory, expected) in [
            ("dist", true, true),
            ("src/dist", true, false),
            ("out", true, true),
            ("src/out", true, false),
            ("src/x.o", false, true),
            ("src/keep.o", false, false),
            ("docs/a.png", false, true),
            ("docs/x/y/a.png", false, true),
            ("build", true, true),
            ("build", false, false),
            ("# note", false, false),
            ("web/node_modules", true, true),
            ("src/.lib.rs.swp", false, true),
            ("src/#lib.rs#", false, true),
            ("src/lib.rs", false, false),
            (".env", false, false),
        ] {
            assert_eq!(rules.ignores(&Path::new("/a b").join(path), is_directory), expected, "{path}");
        }
    }
}
