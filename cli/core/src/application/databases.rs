//! Finds an application's SQLite databases, and folders in which they outlive a Pod.

use super::Application;
use super::files::{TEMPORARY, matches};
use super::paths::{IN_MEMORY, Known, absolute};
use super::rules::Hit;
use dhow_languages::sources::{code_lines, is_within};
use dhow_languages::templates::existing::Mount;
use std::collections::BTreeSet;

/// The label of the templates' database, which the volume of that name stores.
const DEFAULT: &str = "default";

impl Application<'_> {
    /// The mount paths for the databases, including those that have yet to move there, and whether each is a mere guess.
    pub(super) fn database_folders(&self) -> Vec<(Hit, bool)> {
        let guess = || self.values(&self.rules.database_defaults).iter().find_map(|text| self.path_of(text));
        let mount = |(hit, known): (Hit, Option<Known>)| {
            let known = known.or_else(guess);
            let folder = known.as_ref().map_or("", |it| it.split().0);
            let value = match self.can_mount(folder) {
                true => self.mount_path(folder)?,
                false => absolute(&absolute(&self.directory, folder), self.new_folder_in(folder)),
            };
            Some((Hit { value, ..hit }, known.is_none()))
        };
        self.databases().into_iter().filter_map(mount).collect()
    }

    /// The advice for each database that is not known to be in one of these folders.
    pub(super) fn database_changes(&self, mounts: &[Mount]) -> Vec<String> {
        let advise = |(Hit { place, .. }, known): (Hit, Option<Known>)| {
            let Some(known) = known else {
                let mounts = Vec::from_iter(mounts.iter().filter(|it| it.path == it.folder).map(|it| it.path.as_str()))
                    .join("` or `");
                return Some(format!("{place}: the database's path is computed. Make sure that it is in `{mounts}`"));
            };
            let full = absolute(&self.directory, &known.path);
            let (folder, name) = known.split();
            let new = self.new_folder_in(folder);
            let place = self.only_place_of(&known.path).unwrap_or(place);
            let remedy = match name {
                _ if mounts.iter().any(|mount| is_within(&full, &mount.path)) => return None,
                DEFAULT => format!("In `k8s`, mount one as the volume `{DEFAULT}`"),
                "" => format!("Change its folder to `{}`", absolute(&full, new)),
                name => format!("Change `{name}` to `{new}/{name}`"),
            };
            Some(format!("{place}: the database in `{full}` needs a claim. {remedy}"))
        };
        BTreeSet::from_iter(self.databases().into_iter().filter_map(advise)).into_iter().collect()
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
            path == IN_MEMORY || is_within(path, TEMPORARY) || self.in_project(path).is_some_and(is_packed)
        };
        let with_path = |hit: Hit| {
            let known = self.path_of(&hit.value).or_else(|| self.path_from_module(&hit));
            (!known.as_ref().is_some_and(is_exempt)).then_some((hit, known))
        };
        hits.into_iter().filter_map(with_path).collect()
    }

    /// A claim cannot take the place of a folder whose code or files the program needs.
    fn can_mount(&self, folder: &str) -> bool {
        let has_code = |mount: &str| self.in_project(mount).is_some_and(|own| self.has_sources(&own));
        let is_needed =
            |mount: &str| if self.support.mounts_hide_files { self.hides_wanted_files(mount) } else { has_code(mount) };
        self.mount_path(folder).is_some_and(|mount| !is_needed(&mount))
    }

    /// The name of a subfolder for the databases of a folder that cannot be mounted.
    fn new_folder_in(&self, folder: &str) -> &'static str {
        if self.can_mount(&absolute(&absolute(&self.directory, folder), "data")) { "data" } else { "sqlite-data" }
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
