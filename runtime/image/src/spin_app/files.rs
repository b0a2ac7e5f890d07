//! Finds the files that a component's `files` and `exclude_files` select.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use glob::Pattern;

use super::manifest::FileMount;
use crate::manifest::clean;

/// The selection of one component, by paths in the guest.
#[derive(Default)]
pub(super) struct Found {
    pub(super) files: BTreeMap<String, PathBuf>,
    /// The destinations of directories without a selected file. Spin creates these, but no empty directory below them.
    pub(super) directories: BTreeSet<String>,
}

/// Applies the entries of `files`. A later entry replaces an earlier one.
pub(super) fn find(
    root: &Path,
    mounts: &[FileMount],
    excluded: &[String],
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
        found.files.extend(selected);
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
    let literal = |path: &Path| Pattern::escape(&path.to_string_lossy());
    let (pattern, base) = if path.is_file() {
        // A file that is named is never excluded.
        let guest = destination.unwrap_or(source);
        return match guest.ends_with(['/', '.']) || clean(guest).is_empty() {
            true => Err(format!("is a file, so its destination `{guest}` must be a file name")),
            false => Ok(vec![(clean(guest), path)]),
        };
    } else if path.is_dir() {
        (format!("{}/**/*", literal(&path)), if destination.is_some() { &path } else { root })
    } else if destination.is_none() && Pattern::escape(source) != source {
        (format!("{}/{source}", literal(root)), root)
    } else {
        return Err("does not exist".to_owned());
    };
    // Spin puts the contents of a directory that is given as a pattern below that directory's name twice.
    let prefix = destination.unwrap_or(if path.is_dir() { source } else { "" });
    let mut selected = Vec::new();
    for file in glob::glob(&pattern).map_err(|error| format!("is not a valid pattern: {}", error.msg))? {
        let file = file.map_err(|error| format!("cannot be read: {error}"))?;
        let relative = |base: &Path| file.strip_prefix(base).ok().and_then(Path::to_str);
        let (Some(in_root), Some(in_base)) = (relative(root), relative(base)) else {
            return Err(format!("matches `{}`, whose name cannot be used", file.display()));
        };
        if file.is_file() && !excluded.iter().any(|pattern| pattern.matches(in_root.trim_start_matches("./"))) {
            selected.push((clean(&format!("{prefix}/{in_base}")), file));
        }
    }
    Ok(selected)
}
