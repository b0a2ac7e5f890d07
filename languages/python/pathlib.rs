//! Expands a pattern as Python's `Path.glob` does, which is the syntax of `include` in Python projects.
//!
//! Unlike the usual syntax, it has classes such as `[a-z]`, and every name but `**` follows links.

use crate::selection::{Kind, Tree, is_folder};
use glob::Pattern;
use std::path::{Path, PathBuf};

/// The environments in which `**` matches only folders, and must be a whole name.
const BEFORE_3_13: [&str; 2] = [".dhow/venv/lib/python3.11", ".dhow/venv/lib/python3.12"];

/// Returns nothing for a pattern that leaves the component.
pub(super) fn glob(tree: &dyn Tree, pattern: &str) -> Result<Vec<PathBuf>, String> {
    let names: Vec<_> = pattern.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    if names.is_empty() || names.contains(&"..") || pattern.starts_with('/') {
        return Ok(Vec::new());
    }
    let is_old = BEFORE_3_13.iter().any(|folder| tree.kind(Path::new(folder)).is_some());
    let mut found = vec![PathBuf::new()];
    for (index, &name) in names.iter().enumerate() {
        let is_last = index + 1 == names.len();
        found.retain(|path| tree.kind(path) == Some(Kind::Folder));
        found = match name {
            "**" => found.into_iter().flat_map(|folder| descend(tree, folder, is_last && !is_old)).collect(),
            _ if is_old && name.contains("**") => {
                return Err("Invalid pattern: '**' can only be an entire path component".to_owned());
            }
            _ if name.contains(['*', '?', '[']) => {
                let wildcard = wildcard(name)?;
                let entries = found.iter().flat_map(|folder| tree.list(folder).unwrap_or_default());
                entries.filter(|it| wildcard.matches(&it.file_name().unwrap_or_default().to_string_lossy())).collect()
            }
            _ => found.iter().map(|folder| folder.join(name)).filter(|path| tree.kind(path).is_some()).collect(),
        };
    }
    found.retain(|path| !pattern.ends_with('/') || tree.kind(path) == Some(Kind::Folder));
    Ok(found)
}

/// Returns a folder and those below it. One that cannot be read counts as empty.
fn descend(tree: &dyn Tree, folder: PathBuf, with_files: bool) -> Vec<PathBuf> {
    let below = tree.list(&folder).unwrap_or_default().into_iter().flat_map(|path| match is_folder(tree, &path) {
        true => descend(tree, path, with_files),
        false => Vec::from_iter(with_files.then_some(path)),
    });
    [folder].into_iter().chain(below).collect()
}

/// Several `*` count as one, and a `[` that is not closed stands for itself.
fn wildcard(name: &str) -> Result<Pattern, String> {
    let name = crate::sources::regex(r"\*+").replace_all(name, "*");
    Pattern::new(&name).or_else(|_| Pattern::new(&name.replace('[', "[[]"))).map_err(|err| format!("`{name}`: {err}"))
}
