//! Chooses the folders of the claim: those that a Dockerfile declares or prepares, and those that the source suggests.

use super::Application;
use super::dockerfile::Origin;
use super::report::Report;
use super::rules::Hit;
use dhow_languages::sources::{is_within, regex};
use dhow_languages::templates::existing::Mount;
use dhow_types::ColdSort as _;

/// The folders whose files are not meant to last, even if a Dockerfile declares them.
const PASSING: &str = r"^(/(bin|etc|lib|usr))?$|^/(dev|proc|run|sys|tmp|var/(run|tmp))(/|$)";

/// The endings of a volume that is a single file.
const FILE: &str = r"\.(conf|db|ini|json|sock|sqlite3?|toml|ya?ml)$";

/// The folders that a Dockerfile creates for the system or for tools.
const OF_SYSTEM: &str = r"^/(bin|etc|go|lib|usr|var/(cache|log|lib/(apt|dpkg|nginx)))(/|$)|/\.(cache|npm|ssh|venv|yarn)(/|$)|/(staticfiles|tmp|venv)$";

impl Application<'_> {
    /// The folders with their origins. None is inside another.
    pub(super) fn volumes(&self, report: &mut Report) -> (Vec<Hit>, Vec<Mount>) {
        let stated = self.stated_folders(report);
        // A program may name a folder by its path in the Docker image, or by a relative one.
        let aliases: Vec<_> =
            stated.iter().filter_map(|(hit, alias)| Some((alias.clone()?, hit.value.clone()))).collect();
        let is_own = |hit: &Hit| !aliases.iter().any(|(alias, _)| is_within(&hit.value, alias));
        let is_declared = !stated.is_empty() && (!self.image().volumes.is_empty() || !self.data_folders().is_empty());
        let databases = self.database_folders().into_iter().filter(|(_, is_guess)| !is_declared || !is_guess);
        let written = self.folders(!stated.is_empty(), report).into_iter();
        let guessed = written.chain(databases.map(|(hit, _)| hit)).filter(is_own);
        let mut found: Vec<_> = stated.into_iter().map(|(hit, _)| hit).chain(guessed).collect();
        found.cold_sort_by(|a, b| a.value.split('/').cmp(b.value.split('/')));
        found.dedup_by(|inner, outer| is_within(&inner.value, &outer.value));
        let mut mounts: Vec<_> =
            found.iter().map(|hit| Mount { path: hit.value.clone(), folder: hit.value.clone() }).collect();
        for (path, folder) in aliases {
            if !mounts.iter().any(|it| is_within(&path, &it.path) || is_within(&it.path, &path)) {
                mounts.push(Mount { path, folder });
            }
        }
        (found, mounts)
    }

    /// The folders of `VOLUME`, and those that `mkdir` prepares for the program, each with its other path.
    fn stated_folders(&self, report: &mut Report) -> Vec<(Hit, Option<String>)> {
        let image = self.image();
        let [passing, of_system] = [PASSING, OF_SYSTEM].map(regex);
        let can_hold =
            |path: &str| !passing.is_match(path) && !path.contains(char::is_control) && !self.hides_program(path);
        let mut folders = Vec::new();
        for (path, line) in &image.volumes {
            if regex(FILE).is_match(path) {
                report.omit(image.omission(*line, "A claim is mounted as a folder. Move these files into one"));
            } else if can_hold(&self.place_of(path)) {
                folders.push((path, image.place(*line)));
            } else {
                report.omit(image.omission(*line, "These volumes would hide the program, or need not last"));
            }
        }
        let for_data = self.data_folders();
        for (path, place) in &for_data {
            let own = self.place_of(path);
            let is_filled =
                image.layout.copies.iter().any(|it| is_within(&it.to, path) && matches!(it.origin, Origin::Project(_)));
            if can_hold(&own) && !is_filled && !self.hides_packed_files(&own) {
                folders.push((path, place.clone()));
            }
        }
        let named = self.named_paths();
        for (path, place) in &image.created {
            let own = self.place_of(path);
            let mut copies = image.layout.copies.iter().filter(|copy| is_within(&copy.to, path));
            // A folder that the command names may get some first files.
            let is_empty = copies
                .all(|copy| named.contains(path) && copy.to != *path && matches!(copy.origin, Origin::Project(_)));
            if is_empty
                && can_hold(&own)
                && !of_system.is_match(&own)
                && !self.hides_packed_files(&own)
                && !self.hides_wanted_files(&own)
            {
                folders.push((path, place.clone()));
            }
        }
        let is_at_root = image.working_directory().is_empty() && self.mirrored_folder().is_some();
        let with_alias = |(path, place): (&String, String)| {
            let value = self.place_of(path);
            let alias = if is_at_root { format!("{}{path}", self.directory) } else { path.clone() };
            let alias = Some(alias).filter(|alias| *alias != value && can_hold(alias));
            (Hit { value, place }, alias)
        };
        folders.into_iter().map(with_alias).collect()
    }
}
