//! Finds the files and databases that an application uses, and judges whether they would be there and last.

use super::Application;
use super::mounts::Container;
use super::paths::{Known, absolute};
use super::rules::Hit;
use super::verdict::Level;
use dhow_languages::sources::is_within;
use dhow_types::ColdSort;

/// The folder whose files are not meant to last.
pub(super) const TEMPORARY: &str = "/tmp";
/// The folders that get no mount.
const SYSTEM: [&str; 5] = [TEMPORARY, "/dev", "/etc", "/proc", "/sys"];

/// A level, a place and a text.
pub(super) type Finding = (Level, String, String);

impl Application<'_> {
    /// The default working directory, where the project's files appear.
    pub(super) fn home(&self) -> &'static str {
        self.support.home
    }

    /// The mount paths for the folders that the program creates or writes into. None is inside another.
    pub(super) fn folders(&self) -> Vec<Hit> {
        let mount = |(hit, known): (Hit, Option<Known>)| {
            let known = known.filter(|known| !self.is_project_file(known))?;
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

    /// Reports the files and databases that the program would miss or lose.
    pub(super) fn file_findings(&self) -> Vec<Finding> {
        let containers = self.containers();
        let mut findings = self.mount_findings(&containers);
        for container in &containers {
            findings.extend(self.read_findings(container));
            findings.extend(self.write_findings(container));
            findings.extend(self.database_findings(container));
        }
        findings
    }

    fn mount_findings(&self, containers: &[Container]) -> Vec<Finding> {
        let is_in = |patterns: &[String], path: &str| patterns.iter().any(|pattern| matches(pattern, path));
        let mut findings = Vec::new();
        if self.support.mounts_hide_files {
            let wanted = [self.wanted_files(), self.include.clone()].concat();
            for (_, mount) in containers.iter().flat_map(|container| &container.mounts) {
                let mut paths = self.folder.paths.iter().filter(|path| is_within(&absolute("", path), mount));
                findings.extend(paths.find(|path| is_in(&wanted, path) && !is_hidden(path)).map(|path| {
                    let advice = "Copy them into the volume, or let the program write to another folder";
                    (
                        Level::Unchecked,
                        path.clone(),
                        format!("the volume at `{mount}` hides the files of this folder. {advice}"),
                    )
                }));
            }
        }
        findings
    }

    /// Every write is reported, unless its target is known to be in a claim or to be temporary.
    fn write_findings(&self, container: &Container) -> Vec<Finding> {
        let full = |known: &Known| absolute(&container.directory, &known.path);
        let mut findings = Vec::new();
        for (hit, known) in self.targets() {
            let text = match known {
                None => "the path that is written here is computed. Check that it is in a mounted claim, or else its \
                         files are lost or refused"
                    .to_owned(),
                Some(known) if self.is_project_file(&known) => format!(
                    "`{}` is a file of the project, which the program cannot change. Write into a mounted claim",
                    known.path
                ),
                Some(known) if container.keeps(&known.path) || is_within(&full(&known), TEMPORARY) => continue,
                Some(known) => format!(
                    "`{}` is in no claim that `k8s` mounts, so its data is lost or refused. Write to a folder, and \
                     mount a claim there",
                    full(&known)
                ),
            };
            findings.push(finding(Level::Unchecked, &hit, &text));
        }
        for hit in self.hits(&self.rules.removes) {
            let Some(path) = self.path_of(&hit.value).filter(|it| it.is_whole).map(|it| full(&it)) else { continue };
            if container.mounts.iter().any(|(_, mount)| is_within(mount, &path)) {
                let text = format!("`{path}` has a mount and cannot be removed. Remove the files in it instead");
                findings.push(finding(Level::Change, &hit, &text));
            }
        }
        findings
    }

    /// The places that create a folder or write a file, with their paths.
    pub(super) fn targets(&self) -> Vec<(Hit, Option<Known>)> {
        let mut targets: Vec<(Hit, _)> = Vec::new();
        for (rules, is_file) in [(&self.rules.folder, false), (&self.rules.writes, true)] {
            let earlier = targets.len();
            for hit in self.hits(rules) {
                let known = self.path_of(&hit.value).map(|it| Known { is_whole: it.is_whole && is_file, ..it });
                // A rule for folders has understood the line.
                if known.is_some() || targets[..earlier].iter().all(|(other, _)| other.place != hit.place) {
                    targets.push((hit, known));
                }
            }
        }
        targets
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
        (!mount.is_empty() && mount != self.home() && !SYSTEM.iter().any(|it| is_within(&mount, it))).then_some(mount)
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

pub(super) fn finding(level: Level, hit: &Hit, text: &str) -> Finding {
    (level, hit.place.clone(), text.to_owned())
}
