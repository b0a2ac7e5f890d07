//! Selects the files that a build driver packs. All paths are relative to the component.
//!
//! A project's own command may generate files before it runs the driver, so the driver asks for the list when it needs
//! it. It does so with [`script`], and then only copies.

use crate::recipe::BUILD_DIRECTORY;
use crate::templates::File;
use regex_lite::Regex;
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

/// A language's rule, given the patterns of `include`. [`included`] is the usual one.
pub type Selector = fn(&mut Selection<'_>, &[String]) -> Result<BTreeSet<PathBuf>, String>;

/// A component's files.
pub trait Tree {
    /// The paths in a folder. The empty path is the component itself.
    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>, String>;
    /// Follows links. Returns `None` if nothing is there.
    fn kind(&self, path: &Path) -> Option<Kind>;
    fn is_link(&self, path: &Path) -> bool;
    /// Whether a file must stay out because Git or Docker ignores it.
    fn is_withheld(&self, file: &Path) -> bool;
    /// Whether Docker's build context lacks a file, even if the project does not obey that.
    fn is_excluded(&self, file: &Path) -> bool;
    /// Whether a build has written a file, and nothing else has changed it since.
    fn is_built(&self, file: &Path) -> bool;
    /// Whether the project has the setting `sources`.
    fn has_sources(&self) -> bool;
}

/// The kind of an entry in a folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    File { bytes: u64 },
    Folder,
    Other,
}

/// A selection in progress.
pub struct Selection<'a> {
    pub tree: &'a dyn Tree,
    /// Notes and warnings for the user.
    pub messages: Vec<String>,
    /// The withheld files that the rule would have selected. `dhow build` names them.
    pub withheld: BTreeSet<PathBuf>,
}

impl<'a> Selection<'a> {
    pub fn new(tree: &'a dyn Tree) -> Self {
        Self { tree, messages: Vec::new(), withheld: BTreeSet::new() }
    }

    /// Sets the withheld files aside, and returns the others.
    pub(crate) fn withhold(&mut self, mut files: BTreeSet<PathBuf>) -> BTreeSet<PathBuf> {
        self.withheld.extend(files.iter().filter(|file| self.tree.is_withheld(file)).cloned());
        files.retain(|file| !self.withheld.contains(file));
        files
    }
}

/// The script in the build directory that prints the list.
pub fn script() -> File {
    File { path: "select.sh", text: include_str!("../common/build/select.sh").to_owned() }
}

/// Selects the files that the patterns match, with `*`, `**` and `?`. One that matches a folder includes all of it.
///
/// Withheld files are among them: `dhow build` removes these from the image's folder, and reports them.
pub fn included(selection: &mut Selection<'_>, patterns: &[String]) -> Result<BTreeSet<PathBuf>, String> {
    let mut files = BTreeSet::new();
    for pattern in patterns {
        let found = clean(pattern).map_or(Ok(Vec::new()), |pattern| matching(selection.tree, &pattern))?;
        if found.is_empty() {
            return Err(format!(
                "`{pattern}` matches no file in the project\nhint: change `include` under `[app]` in dhow.toml"
            ));
        }
        files.extend(found);
    }
    Ok(files)
}

/// Resolves `.` and `..`. Returns `None` for a pattern that leaves the component.
fn clean(pattern: &str) -> Option<PathBuf> {
    let mut path = PathBuf::new();
    for part in Path::new(pattern).components() {
        match part {
            Component::Normal(name) => path.push(name),
            Component::CurDir => {}
            Component::ParentDir => path.pop().then_some(())?,
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(path)
}

fn matching(tree: &dyn Tree, pattern: &Path) -> Result<Vec<PathBuf>, String> {
    let wildcards = [(r"\*\*/", "(.*/)?"), (r"\*\*", ".*"), (r"\*", "[^/]*"), (r"\?", "[^/]")];
    let escaped = regex_lite::escape(&pattern.to_string_lossy());
    let expression = wildcards.iter().fold(escaped, |text, (from, to)| text.replace(from, to));
    let expression = Regex::new(&format!("^{expression}($|/)")).map_err(|err| format!("`include`: {err}"))?;
    let start: PathBuf = pattern.iter().take_while(|name| !name.to_string_lossy().contains(['*', '?'])).collect();
    if tree.kind(&start).is_none() {
        return Ok(Vec::new());
    }
    let is_internal =
        |path: &Path| (path.ends_with(BUILD_DIRECTORY) || path.ends_with(".git")) && is_folder(tree, path);
    let mut found =
        if is_folder(tree, &start) && !is_internal(&start) { walk(tree, &start, &is_internal)? } else { vec![start] };
    found.retain(|path| {
        let text = path.to_string_lossy();
        let Some((matched, rest)) = expression.find(&text).map(|it| text.split_at(it.end())) else { return false };
        let is_wanted = is_visible(pattern, Path::new(matched)) && !is_hidden(Path::new(rest));
        is_wanted && text != "app.wasm" && !is_folder(tree, path)
    });
    Ok(found)
}

/// Returns all that is below a folder, including folders, without following links.
pub(crate) fn walk(tree: &dyn Tree, folder: &Path, skips: &dyn Fn(&Path) -> bool) -> Result<Vec<PathBuf>, String> {
    let mut found = Vec::new();
    for path in tree.list(folder)?.into_iter().filter(|path| !skips(path)) {
        if is_folder(tree, &path) {
            found.extend(walk(tree, &path, skips)?);
        }
        found.push(path);
    }
    Ok(found)
}

/// A link to a folder does not count.
pub(crate) fn is_folder(tree: &dyn Tree, path: &Path) -> bool {
    tree.kind(path) == Some(Kind::Folder) && !tree.is_link(path)
}

/// As in a shell, only a pattern that names a hidden file matches one.
pub(crate) fn is_visible(pattern: &Path, matched: &Path) -> bool {
    is_hidden(pattern) || !is_hidden(matched)
}

fn is_hidden(path: &Path) -> bool {
    path.iter().any(|name| name.as_encoded_bytes().starts_with(b".") && name != ".")
}

#[cfg(test)]
pub(crate) mod tests;
