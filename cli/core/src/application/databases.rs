//! Finds an application's SQLite databases, and judges whether they would outlive a Pod.

use super::Application;
use super::files::{Finding, TEMPORARY, finding, matches};
use super::mounts::Container;
use super::paths::{IN_MEMORY, Known, absolute};
use super::rules::Hit;
use super::verdict::Level;
use dhow_languages::sources::{code_lines, is_within};

/// The label of the templates' database, and the volume that also stores the databases outside all mounts.
const DEFAULT: &str = "default";

impl Application<'_> {
    /// The mount paths for the databases, including those that have yet to move there.
    pub(super) fn database_folders(&self) -> Vec<Hit> {
        let guess = || self.values(&self.rules.database_defaults).iter().find_map(|text| self.path_of(text));
        let mount = |(hit, known): (Hit, Option<Known>)| {
            let known = known.or_else(guess);
            let folder = known.as_ref().map_or("", |it| it.split().0);
            let value = match self.can_mount(folder) {
                true => self.mount_path(folder)?,
                false => absolute(&absolute(self.home(), folder), self.new_folder_in(folder)),
            };
            Some(Hit { value, ..hit })
        };
        self.databases().into_iter().filter_map(mount).collect()
    }

    /// Every database is reported, unless it is known to be in a claim.
    pub(super) fn database_findings(&self, container: &Container) -> Vec<Finding> {
        let has_volume = |name: &str| container.mounts.iter().any(|(it, _)| it == name);
        let judge = |(hit, known): (Hit, Option<Known>)| {
            let Some(known) = known else {
                let mounts = container.mounts.iter().map(|(_, path)| format!("`{path}`"));
                let mounts = mounts.reduce(|all, next| format!("{all} or {next}"));
                let text = format!(
                    "the database's path is computed. Make sure that it is in {}, or else its rows are lost or refused",
                    mounts.as_deref().unwrap_or("a mounted claim")
                );
                return (!has_volume(DEFAULT)).then(|| finding(Level::Unchecked, &hit, &text));
            };
            if container.keeps(&known.path) || has_volume(&known.path) {
                return None;
            }
            let full = absolute(&container.directory, &known.path);
            let is_mounted = container.volumes.iter().any(|mount| is_within(&full, mount));
            if has_volume(DEFAULT) && !is_mounted {
                let text = format!("the volume `{DEFAULT}` stores `{full}`, so there is no file at that path");
                return Some(finding(Level::Note, &hit, &text));
            }
            // Another kind of volume may be deliberate, and beside PostgreSQL, SQLite may serve only development.
            let is_certain = !is_mounted && self.first(&self.rules.postgres).is_none();
            let level = if is_certain { Level::Change } else { Level::Unchecked };
            let text = format!("the database in `{full}` needs a claim. {}", self.remedy(container, &known));
            Some((level, self.only_place_of(&known.path).unwrap_or(hit.place), text))
        };
        self.databases().into_iter().filter_map(judge).collect()
    }

    /// The places that open a database that is meant to last, with their paths.
    fn databases(&self) -> Vec<(Hit, Option<Known>)> {
        let Some(driver) = self.first(&self.rules.sqlite) else { return Vec::new() };
        let hits = self.hits(&self.rules.database);
        if hits.is_empty() {
            return vec![(driver, None)];
        }
        let is_exempt = |Known { path, .. }: &Known| {
            let is_packed =
                |own: String| self.folder.paths.contains(&own) && self.include.iter().any(|it| matches(it, &own));
            path == IN_MEMORY || is_within(path, TEMPORARY) || self.in_project(self.home(), path).is_some_and(is_packed)
        };
        let with_path = |hit: Hit| {
            let known = self.path_of(&hit.value).or_else(|| self.path_from_module(&hit));
            (!known.as_ref().is_some_and(is_exempt)).then_some((hit, known))
        };
        hits.into_iter().filter_map(with_path).collect()
    }

    fn remedy(&self, container: &Container, known: &Known) -> String {
        let (folder, name) = known.split();
        let (parent, new) = (absolute(&container.directory, folder), self.new_folder_in(folder));
        let target = absolute(&parent, new);
        let change = match name {
            "" => format!("Change its folder to `{target}`"),
            name => format!("Change `{name}` to `{new}/{name}`"),
        };
        if known.path == DEFAULT {
            format!("In `k8s`, mount one as the volume `{DEFAULT}`")
        } else if container.keeps(&target) {
            change
        } else if self.can_mount(folder) {
            format!("In `k8s`, mount one at `{parent}`")
        } else {
            format!("{change}, and mount one at `{target}`")
        }
    }

    /// A claim cannot take the place of a folder whose code or files the program needs.
    fn can_mount(&self, folder: &str) -> bool {
        let is_needed = |own: String| {
            if !self.support.mounts_hide_files {
                return self.has_sources(&own);
            }
            let wanted = self.wanted_files();
            self.folder.paths.iter().any(|path| is_within(path, &own) && wanted.iter().any(|it| matches(it, path)))
        };
        let mount = self.mount_path(folder);
        mount.is_some_and(|mount| !self.in_project(self.home(), &mount).is_some_and(is_needed))
    }

    /// The name of a subfolder for the databases of a folder that cannot be mounted.
    fn new_folder_in(&self, folder: &str) -> &'static str {
        if self.can_mount(&absolute(&absolute(self.home(), folder), "data")) { "data" } else { "sqlite-data" }
    }

    /// The line that spells a path's last name, which may be far from the one that opens it.
    fn only_place_of(&self, path: &str) -> Option<String> {
        let name = path.rsplit('/').next()?;
        let endings = ['"', '\'', '?'].map(|end| format!("{name}{end}"));
        let lines = self.sources.files.iter().flat_map(|(file, text)| code_lines(text).map(move |line| (file, line)));
        let mut found = lines.filter(|(_, (_, line))| endings.iter().any(|it| line.contains(it)));
        let (file, (number, _)) = found.next().filter(|_| found.next().is_none())?;
        Some(format!("{file}:{number}"))
    }
}
