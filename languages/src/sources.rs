//! Follows the imports from an entry, so that tests, scripts and tools do not affect the manifests.

use crate::Applications;
use crate::recipe::Read;

pub use regex_lite::Regex;

/// A folder that may hold an application.
#[derive(Clone, Copy)]
pub struct Folder<'a> {
    /// The last part of its path.
    pub name: &'a str,
    /// The relative paths of its files that are not ignored, with those nearest to the top first.
    pub paths: &'a [String],
    pub read: Read<'a>,
}

impl Folder<'_> {
    /// Reads a file without its byte order mark, and with the line endings of Unix.
    pub fn text(&self, path: &str) -> Option<String> {
        (self.read)(path).map(|text| text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
    }
}

/// The part of a project that its program consists of.
#[derive(Default)]
pub struct Sources {
    /// Paths and texts, starting with the entry's.
    pub files: Vec<(String, String)>,
}

impl Sources {
    /// Returns `None` if the entry does not exist.
    pub fn of(applications: &Applications, folder: Folder<'_>, entry: &str) -> Option<Self> {
        (applications.sources)(folder, entry).filter(|sources| !sources.files.is_empty())
    }
}

/// Runs a tool outside the project, and returns its output if it succeeds.
///
/// The first words may set variables. In the words and in the output, [`ROOT`] stands for the project's path.
pub type Ask<'a> = &'a dyn Fn(&[&str]) -> Option<String>;

pub const ROOT: &str = "{root}";

/// A program that a project can compile.
#[derive(Debug, PartialEq, Eq)]
pub struct Program {
    /// The name of its binary.
    pub name: String,
    pub entry: String,
}

/// The parts of a compiled language that connect a Dockerfile's binary with its source.
pub struct Compiler {
    /// Lists the programs with the language's own tool, or by their usual places if that fails.
    pub programs: fn(Folder<'_>, Ask<'_>) -> Vec<Program>,
    /// Reads a command that builds a binary under another name, and returns that file and the source's path.
    pub built: fn(&[String]) -> Option<(&str, &str)>,
}

/// Checks that an import names a package or a part of it.
pub fn is_within(import: &str, package: &str) -> bool {
    import.strip_prefix(package).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// Joins two paths, and resolves `.` and `..`.
pub fn join(folder: &str, path: &str) -> String {
    let mut parts = Vec::new();
    for part in folder.split('/').chain(path.split('/')).filter(|part| !matches!(*part, "" | ".")) {
        match parts.last() {
            Some(last) if part == ".." && *last != ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Returns the lines that do not look like comments, with their numbers.
pub fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_comment = |line: &str| ["//", "#", "/*", "* "].iter().any(|start| line.trim_start().starts_with(start));
    (1..).zip(text.lines()).filter(move |(_, line)| !is_comment(line))
}

pub fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("an embedded pattern is valid")
}
