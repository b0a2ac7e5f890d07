//! Finds the folders that an application writes into.

use super::Application;
use super::dockerfile::Origin;
use super::paths::{Known, absolute};
use super::report::Report;
use super::rules::Hit;
use dhow_languages::sources::{is_within, regex};
use std::collections::BTreeSet;

/// The folder whose files are not meant to last.
pub(super) const TEMPORARY: &str = "/tmp";
/// The folders that get no mount.
const SYSTEM: [&str; 5] = [TEMPORARY, "/dev", "/etc", "/proc", "/sys"];

/// The places that a question names. The others are counted.
const PLACES_MAX: usize = 5;

/// The folders that the builds of JavaScript fill.
const BUILD_OUTPUT: [&str; 4] = [".output", "build", "dist", "node_modules"];

impl Application<'_> {
    /// The directory in which the project's files appear.
    pub(super) fn home(&self) -> &'static str {
        self.support.home
    }

    /// The mount paths for the folders that the source creates or writes into. One that cannot be mounted is a question.
    pub(super) fn folders(&self, has_stated: bool, report: &mut Report) -> Vec<Hit> {
        let mut found = Vec::new();
        for (hit, known) in self.targets() {
            let folder = known.split().0;
            let full = absolute(&self.directory, folder);
            let doubt = match self.mount_path(folder) {
                _ if self.is_project_file(&known) => {
                    format!("The project has `{}` too, so there is no claim for it", known.path)
                }
                Some(_) if has_stated && matches!(self.in_project(&full).as_deref(), Some("doc" | "docs")) => {
                    "The folder may hold only documentation, so there is no claim for it".to_owned()
                }
                Some(value) => {
                    found.push(Hit { value, ..hit });
                    continue;
                }
                None if self.is_system(&full) => continue,
                None => "A claim there would hide a part of the program".to_owned(),
            };
            report.ask(format!("Must the files that {} writes into `{full}/` last? {doubt}", hit.place));
        }
        self.ask_about_computed_paths(report);
        found
    }

    fn ask_about_computed_paths(&self, report: &mut Report) {
        let hits = [&self.rules.folder, &self.rules.writes].into_iter().flat_map(|rules| self.hits(rules));
        let places: BTreeSet<_> = hits.filter(|hit| self.path_of(&hit.value).is_none()).map(|hit| hit.place).collect();
        let places = Vec::from_iter(places);
        let (shown, rest) = places.split_at(places.len().min(PLACES_MAX));
        let more = if rest.is_empty() { String::new() } else { format!(" and {} more places", rest.len()) };
        if !shown.is_empty() {
            report.ask(format!(
                "Must the files that are written at {}{more} last? Their paths are computed, so check that a volume has them",
                shown.join(", ")
            ));
        }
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
        known.is_whole && self.in_project(&known.path).is_some_and(|own| self.project.listing.is_file(&own))
    }

    /// A relative path is mounted at its outermost folder that has none of the project's files.
    pub(super) fn mount_path(&self, path: &str) -> Option<String> {
        let is_new = |folder: &&str| {
            let is_listed = self.in_project(folder).is_some_and(|own| self.project.listing.has(&own));
            !is_listed && !self.hides_program(&absolute(&self.directory, folder))
        };
        let path = path.trim_start_matches("./");
        let mut outer = path.match_indices('/').map(|(end, _)| &path[..end]).filter(|_| !path.starts_with('/'));
        let mount = absolute(&self.directory, outer.find(is_new).unwrap_or(path));
        (!self.is_system(&mount) && !self.hides_program(&mount) && !self.hides_packed_files(&mount)).then_some(mount)
    }

    fn is_system(&self, folder: &str) -> bool {
        // A compiled program may have a working directory without any file of the project.
        let is_mirror =
            folder == self.directory && self.in_project("").is_some_and(|own| self.project.listing.has(&own));
        ["", self.home()].contains(&folder) || is_mirror || SYSTEM.iter().any(|it| is_within(folder, it))
    }

    /// Whether a mount would cover the whole project, the sources of a program, or the output of its build.
    pub(super) fn hides_program(&self, mount: &str) -> bool {
        let folder = self.in_project(&format!("{mount}/"));
        let Some(folder) = folder else { return is_within(self.home(), mount) };
        if self.support.compiler.is_some() || !self.support.mounts_hide_files {
            return folder.is_empty() || (mount == self.directory && self.support.compiler.is_none());
        }
        let file = self.entry.iter().flat_map(|entry| entry.split(' ')).skip(1).find(|word| !word.starts_with('-'));
        let has_entry = file.is_some_and(|file| file != folder && is_within(file, &folder));
        BUILD_OUTPUT.contains(&folder.as_str()) || self.has_sources(&folder) || has_entry
    }

    pub(super) fn hides_packed_files(&self, mount: &str) -> bool {
        let packed = self.rules.packed.as_deref().filter(|_| self.support.mounts_hide_files).map(regex);
        let Some((packed, folder)) = packed.zip(self.in_project(mount)) else { return false };
        let is_there = |file: &String| {
            let path = format!("{}/{file}", self.image().working_directory());
            let origin = self.image().layout.origin(&path, &self.project.listing);
            !self.is_stated || matches!(origin, Some(Origin::Project(_)))
        };
        self.project.listing.files_at(&folder).any(|file| packed.is_match(file) && is_there(file))
    }

    /// Whether a mount would cover files that `include` is to name.
    pub(super) fn hides_wanted_files(&self, mount: &str) -> bool {
        let Some(folder) = self.in_project(mount).filter(|_| self.support.mounts_hide_files) else { return false };
        let mut files = self.project.listing.files_at(&folder).peekable();
        let wanted = if files.peek().is_some() { self.wanted_files() } else { Vec::new() };
        files.any(|file| wanted.iter().any(|pattern| matches(pattern, file)))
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
