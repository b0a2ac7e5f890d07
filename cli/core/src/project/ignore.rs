//! Matches paths against patterns in the syntax of `.gitignore`.

use dhow_languages::packing::BY_SEGMENT;
use dhow_languages::tools::Toolchain;
use glob::Pattern;
use std::path::{Path, PathBuf};

/// Files of version control, build tools and editors, which are never sources.
const NEVER_SOURCES: &str = ".git/ .hg/ .jj/ .idea/ .vscode/ .spin/ \
    .DS_Store *.log *~ .*.sw? 4913 .#* [#]*# *.tmp *.tmp.* *___jb_* .goutputstream-*";

/// Patterns, of which the last one that matches decides.
#[derive(Clone, Debug)]
pub struct Rules(Vec<Rule>);

#[derive(Clone, Debug)]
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
    pub const NONE: Self = Self(Vec::new());

    /// Adds the lines of a file in `directory`. Invalid patterns match nothing, as in Git.
    pub fn with<'a>(mut self, directory: &Path, lines: impl IntoIterator<Item = &'a str>) -> Self {
        let lines = lines.into_iter().map(|line| line.trim_start_matches('\u{feff}').trim_end());
        self.0.extend(lines.filter(|line| !line.is_empty() && !line.starts_with('#')).filter_map(|line| {
            let (is_negated, line) = line.strip_prefix('!').map_or((false, line), |rest| (true, rest));
            let (is_for_directories, line) = line.strip_suffix('/').map_or((false, line), |rest| (true, rest));
            let anchor = line.contains('/').then(|| directory.to_owned());
            let pattern = Pattern::new(line.trim_start_matches("./").trim_start_matches('/')).ok()?;
            Some(Rule { anchor, pattern, is_negated, is_for_directories })
        }));
        self
    }

    /// Checks one entry of a directory. The caller does not descend into ignored directories.
    pub fn ignores(&self, path: &Path, is_directory: bool) -> bool {
        self.0.iter().rev().find(|rule| rule.matches(path, is_directory)).is_some_and(|rule| !rule.is_negated)
    }

    /// Drops the rules that match every file in `directory`, such as `*` or `tmp/**`.
    pub fn sparing(mut self, directory: &Path) -> Self {
        self.0.retain(|rule| !rule.matches(&directory.join("*"), false));
        self
    }
}

impl Rule {
    fn matches(&self, path: &Path, is_directory: bool) -> bool {
        let part = match &self.anchor {
            Some(anchor) => path.strip_prefix(anchor).ok(),
            None => path.file_name().map(Path::new),
        };
        (is_directory || !self.is_for_directories)
            && part.is_some_and(|part| self.pattern.matches_path_with(part, BY_SEGMENT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_follow_gitignore() {
        let file = "\u{feff}/dist\r\n# note\n*.o  \n!keep.o\ndocs/**/*.png\nbuild/\n[";
        let rules = Rules::default().with(Path::new("/a b"), file.lines());
        for (path, is_directory, expected) in [
            ("dist", true, true),
            ("src/dist", true, false),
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
