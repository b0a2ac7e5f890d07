//! Finds the folders that an application writes into.

use super::Application;
use super::paths::{Known, absolute};
use super::rules::Hit;
use dhow_languages::sources::{is_within, regex};
use dhow_types::ColdSort;

/// The folder whose files are not meant to last.
pub(super) const TEMPORARY: &str = "/tmp";
/// The folders that get no mount.
const SYSTEM: [&str; 5] = [TEMPORARY, "/dev", "/etc", "/proc", "/sys"];

impl Application<'_> {
    /// The default working directory, where the project's files appear.
    pub(super) fn home(&self) -> &'static str {
        self.support.home
    }

    /// The mount paths for the folders that the program creates or writes into. None is inside another.
    pub(super) fn folders(&self) -> Vec<Hit> {
        let mount = |(hit, known): (Hit, Known)| {
            let known = Some(known).filter(|known| !self.is_project_file(known))?;
            Some(Hit { value: self.mount_path(known.split().0)?, ..hit })
        };
        let mut found: Vec<_> = self.targets().into_iter().filter_map(mount).chain(self.database_folders()).collect();
        found.cold_sort_by(|a, b| a.value.split('/').cmp(b.value.split('/')));
        found.dedup_by(|inner, outer| is_within(&inner.value, &outer.value));
        found
    }

    /// Narrows the patterns so that they match nothing below a mount, not even files that Git ignores.
    pub(super) fn outside_of(&self, mounts: &[Hit], patterns: Vec<String>) -> Vec<String> {
        if !self.support.mounts_hide_files {
            return patterns;
        }
        let has_mount = |folder: &str| mounts.iter().any(|mount| is_within(&mount.value[1..], folder));
        let mut narrowed = Vec::new();
        for pattern in &patterns {
            // Such a folder is kept even if Git ignores all of its files.
            let is_apart = |it: &str| !has_mount(it) && !mounts.iter().any(|mount| is_within(it, &mount.value[1..]));
            if pattern.strip_suffix("/**/*").is_some_and(is_apart) {
                narrowed.push(pattern.clone());
                continue;
            }
            for path in self.folder.paths.iter().filter(|path| matches(pattern, path)) {
                let mut folders = path.match_indices('/').map(|(end, _)| &path[..end]);
                let pattern = match pattern.strip_suffix("/**/*").is_some_and(has_mount) {
                    true if is_hidden(path) => continue,
                    true => match folders.find(|folder| !has_mount(folder)) {
                        Some(folder) => format!("{}/**/*", glob::Pattern::escape(folder)),
                        None => glob::Pattern::escape(path),
                    },
                    false => pattern.clone(),
                };
                if !mounts.iter().any(|mount| is_within(path, &mount.value[1..])) && !narrowed.contains(&pattern) {
                    narrowed.push(pattern);
                }
            }
        }
        narrowed
    }

    /// The places that create a folder or write a file at a known path.
    pub(super) fn targets(&self) -> Vec<(Hit, Known)> {
        let with_path = |hit: Hit| self.path_of(&hit.value).map(|known| (hit, known));
        let folders = self.hits(&self.rules.folder).into_iter().filter_map(with_path);
        let files = self.hits(&self.rules.writes).into_iter().filter_map(with_path);
        folders.map(|(hit, known)| (hit, Known { is_whole: false, ..known })).chain(files).collect()
    }

    fn is_project_file(&self, known: &Known) -> bool {
        known.is_whole && self.folder.paths.iter().any(|path| path == known.path.trim_start_matches("./"))
    }

    /// A relative path is mounted at its outermost folder that has none of the project's files.
    pub(super) fn mount_path(&self, path: &str) -> Option<String> {
        let is_new = |folder: &&str| !self.folder.paths.iter().any(|path| is_within(path, folder));
        let path = path.trim_start_matches("./");
        let mut outer = path.match_indices('/').map(|(end, _)| &path[..end]).filter(|_| !path.starts_with('/'));
        let mount = absolute(self.home(), outer.find(is_new).unwrap_or(path));
        let is_system = mount.is_empty() || mount == self.home() || SYSTEM.iter().any(|it| is_within(&mount, it));
        (!is_system && !self.hides_packed_files(&mount)).then_some(mount)
    }

    fn hides_packed_files(&self, mount: &str) -> bool {
        let packed = self.rules.packed.as_deref().filter(|_| self.support.mounts_hide_files).map(regex);
        let Some((packed, folder)) = packed.zip(self.in_project(mount)) else { return false };
        self.folder.paths.iter().any(|path| is_within(path, &folder) && packed.is_match(path))
    }
}

/// Applies a pattern of `include`, which may also name a folder.
pub(super) fn matches(pattern: &str, path: &str) -> bool {
    let pattern = pattern.trim_start_matches("./").trim_end_matches('/');
    is_within(path, pattern) || glob::Pattern::new(pattern).is_ok_and(|it| it.matches(path))
}

/// A pattern for a folder leaves out hidden files, such as `.gitkeep`.
pub(super) fn is_hidden(path: &str) -> bool {
    path.contains("/.")
}
