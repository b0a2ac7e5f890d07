//! Finds the files that a component's `files` and `exclude_files` select.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use glob::Pattern;

use super::manifest::FileMount;
use crate::manifest::clean;

/// Maximum directory entries that one pattern reads. Links without a loop can still multiply a directory.
const ENTRIES_MAX: usize = 1_000_000;

/// The selection of one component, by paths in the guest.
#[derive(Default)]
pub(super) struct Found {
    pub(super) files: BTreeMap<String, PathBuf>,
    /// The destinations of directories without a selected file. Spin creates these, but no empty directory below them.
    pub(super) directories: BTreeSet<String>,
    pub(super) selected: Vec<PathBuf>,
}

/// Applies the entries of `files`. A later entry replaces an earlier one.
pub(super) fn find(
    root: &Path,
    mounts: &[FileMount],
    excluded: &[String],
    withheld: &BTreeSet<PathBuf>,
    warn: &mut dyn FnMut(String),
) -> Result<Found, String> {
    let root = root.canonicalize().map_err(|error| format!("reading `{}` failed: {error}", root.display()))?;
    let parse = |text: &String| Pattern::new(text).map_err(|error| format!("`{text}` in `exclude_files`: {error}"));
    let excluded = excluded.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    let mut found = Found::default();
    for mount in mounts {
        let (source, destination) = match mount {
            FileMount::Pattern(pattern) => (pattern, None),
            FileMount::Placed { source, destination } => (source, Some(destination.as_str())),
        };
        let selected = select(&root, source, destination, &excluded);
        let selected = selected.map_err(|problem| format!("`{source}` in `files` {problem}"))?;
        if selected.is_empty() && root.join(source).is_dir() {
            found.directories.insert(clean(destination.unwrap_or(source)));
        } else if selected.is_empty() {
            warn(format!("`{source}` in `files` matches no file"));
        }
        for (guest, path) in selected {
            // The file's folder may be a link.
            let real = path.parent().and_then(|folder| Some(folder.canonicalize().ok()?.join(path.file_name()?)));
            let file = real.as_ref().and_then(|real| real.strip_prefix(&root).ok());
            found.selected.extend(file.map(Path::to_owned));
            if !file.is_some_and(|file| withheld.contains(file)) {
                found.files.insert(guest, path);
            }
        }
    }
    Ok(found)
}

fn select(
    root: &Path,
    source: &str,
    destination: Option<&str>,
    excluded: &[Pattern],
) -> Result<Vec<(String, PathBuf)>, String> {
    if Path::new(source).is_absolute() {
        return Err("must be relative to the manifest's directory".to_owned());
    }
    if destination.is_none() && Path::new(source).components().any(|part| part == Component::ParentDir) {
        return Err("is outside the manifest's directory; give it as a `source` with a `destination`".to_owned());
    }
    let path = root.join(source);
    let (start, pattern, base) = if path.is_file() {
        // A file that is named is never excluded.
        let guest = destination.unwrap_or(source);
        return match guest.ends_with(['/', '.']) || clean(guest).is_empty() {
            true => Err(format!("is a file, so its destination `{guest}` must be a file name")),
            false => Ok(vec![(clean(guest), path)]),
        };
    } else if path.is_dir() {
        (path.as_path(), "**/*", if destination.is_some() { &path } else { root })
    } else if destination.is_none() && Pattern::escape(source) != source {
        (root, source, root)
    } else {
        return Err("does not exist".to_owned());
    };
    // Spin puts the contents of a directory that is given as a pattern below that directory's name twice.
    let prefix = destination.unwrap_or(if path.is_dir() { source } else { "" });
    let parts = pattern.split('/').filter(|part| !matches!(*part, "" | "."));
    let parts = parts.map(Pattern::new).collect::<Result<Vec<_>, _>>();
    let parts = parts.map_err(|error| format!("is not a valid pattern: {}", error.msg))?;
    let named = start.canonicalize().map_err(unreadable)?;
    let mut walk = Walk { root, named: &named, excluded, files: Vec::new(), entries: 0 };
    walk.visit(start, &parts)?;
    let place = |file: PathBuf| match file.strip_prefix(base).ok().and_then(Path::to_str) {
        Some(in_base) => Ok((clean(&format!("{prefix}/{in_base}")), file)),
        None => Err(format!("matches `{}`, whose name cannot be used", file.display())),
    };
    walk.files.into_iter().map(place).collect()
}

fn unreadable(error: std::io::Error) -> String {
    format!("cannot be read: {error}")
}

/// Expands a pattern. Unlike `glob::glob`, it refuses links that form a loop or leave the project.
struct Walk<'a> {
    root: &'a Path,
    /// The real path of the directory that the manifest names, which may be outside `root`.
    named: &'a Path,
    excluded: &'a [Pattern],
    files: Vec<PathBuf>,
    entries: usize,
}

impl Walk<'_> {
    fn visit(&mut self, dir: &Path, parts: &[Pattern]) -> Result<(), String> {
        let Some((part, rest)) = parts.split_first() else { return Ok(()) };
        let is_recursive = part.as_str() == "**";
        if is_recursive {
            self.visit(dir, rest)?;
        }
        for entry in dir.read_dir().map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            self.entries += 1;
            if self.entries > ENTRIES_MAX {
                return Err(format!("needs more than {ENTRIES_MAX} directory entries to be read; narrow it"));
            }
            let path = entry.path();
            let below = if is_recursive { parts } else { rest };
            if !part.matches(&entry.file_name().to_string_lossy()) {
                continue;
            }
            if below.is_empty() && path.is_file() && !self.is_excluded(&path) {
                self.check_link(dir, &path)?;
                self.files.push(path);
            } else if !below.is_empty() && path.is_dir() {
                match self.check_link(dir, &path) {
                    Ok(()) => self.visit(&path, below)?,
                    Err(_) if self.is_excluded(&path) || self.is_excluded(&path.join("*")) => {}
                    Err(problem) => return Err(problem),
                }
            }
        }
        Ok(())
    }

    fn is_excluded(&self, path: &Path) -> bool {
        let relative = path.strip_prefix(self.root).unwrap_or(path).to_string_lossy();
        self.excluded.iter().any(|pattern| pattern.matches(relative.trim_start_matches("./")))
    }

    fn check_link(&self, dir: &Path, path: &Path) -> Result<(), String> {
        if !path.is_symlink() {
            return Ok(());
        }
        let target = path.canonicalize().map_err(unreadable)?;
        let problem = if !target.starts_with(self.root) && !target.starts_with(self.named) {
            "leads out of the project; give its target as a `source`, or list it in `exclude_files`"
        } else if dir.ancestors().any(|above| above.canonicalize().is_ok_and(|above| above == target)) {
            "forms a loop; remove it, or list it in `exclude_files`"
        } else {
            return Ok(());
        };
        Err(format!("matches the symbolic link `{}`, which {problem}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_followed_only_within_the_project() {
        for (target, excluded, expected) in [
            ("../b", "", Ok("a/link/file")),
            ("../b/file", "", Ok("a/link")),
            ("missing", "", Ok("")),
            (".", "", Err("forms a loop")),
            ("..", "", Err("forms a loop")),
            ("../../key", "", Err("leads out of the project")),
            ("../..", "", Err("leads out of the project")),
            ("../../key", "a/link", Ok("")),
            ("../..", "a/link/**/*", Ok("")),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let root = dir.path().join("project");
            for (folder, file) in [("a", "../key"), ("b", "b/file")] {
                std::fs::create_dir_all(root.join(folder)).unwrap();
                std::fs::write(root.join(file), "").unwrap();
            }
            std::os::unix::fs::symlink(target, root.join("a/link")).unwrap();
            let found =
                find(&root, &[FileMount::Pattern("a/**/*".into())], &[excluded.into()], &BTreeSet::new(), &mut drop);
            match (found.map(|found| found.files.into_keys().collect::<String>()), expected) {
                (Err(problem), Err(expected)) => assert!(problem.contains(expected), "{problem}"),
                (found, expected) => assert_eq!(found.as_deref().map_err(String::as_str), expected, "{target}"),
            }
        }
    }
}
