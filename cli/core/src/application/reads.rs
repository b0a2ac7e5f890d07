//! Finds the files that an application reads, and so needs in its image.

use super::Application;
use super::copies::COMPILED;
use super::files::{is_hidden, matches};
use super::paths::{Known, absolute, first_argument};
use super::rules::Hit;
use dhow_languages::sources::{is_within, regex};
use std::collections::BTreeSet;

/// The paths that `dhow init` never includes: hidden files, likely secrets, databases and manifests.
pub(super) const PRIVATE: &str = r"(?i)(^|/)(\.|id_[a-z\d]+$|(certs?|keys?|private|secrets?|ssl|tls|k8s[\w.]*)/)|\.(env|jks|key|keystore|p8|p12|pem|pfx|(db|sqlite3?)(-\w+)?)$|(^|[/_.-])(credential|(api|priv|private)?key|(ht)?passw(or)?d|secret|service.?account|token)s?([_-][\w-]*)?(\.(conf|ini|json|toml|txt|ya?ml))?$";

/// The folders that tend to get private files later, which a pattern would match too.
const MIXED: &str = r"(?i)(^|/)(conf\w*|data|db|etc|instance|storage|uploads?|var)$";

/// The files that mark a folder of pages or assets.
const ASSET: &str = r"\.(css|gohtml|html|js|sql|tmpl|tpl)$";

/// The files that may hold passwords, and that are included only if they are known to be read.
const CONFIGURATION: &str = r"(?i)conf|settings|users|\.(cfg|ini|toml|ya?ml)$";

impl Application<'_> {
    /// The value of `include`: the files that the Dockerfile names, and those that the source reads.
    pub(super) fn wanted_files(&self) -> Vec<String> {
        self.read_files(self.copied_files())
    }

    /// Adds the patterns for the project's files that the program reads and does not write.
    pub(super) fn read_files(&self, mut patterns: Vec<String>) -> Vec<String> {
        let mut read = self.reads();
        if read.contains(&None) {
            read.extend(self.likely_read().into_iter().map(|path| Some(Known { path, is_whole: true })));
        }
        let in_project = |known: Known| self.in_project(&known.path);
        let read: BTreeSet<_> = read.into_iter().flatten().filter_map(in_project).collect();
        let written: Vec<_> = self.targets().into_iter().filter_map(|(_, known)| in_project(known)).collect();
        let [private, mixed, compiled] = [PRIVATE, MIXED, COMPILED].map(regex);
        for pattern in self.values(&self.rules.include) {
            let is_new = |file: &&String| matches(&pattern, file) && !patterns.iter().any(|it| matches(it, file));
            if self.folder.paths.iter().filter(is_new).any(|file| self.is_in_image(file)) {
                patterns.push(pattern);
            }
        }
        for path in read.iter().filter(|path| !self.has_sources(path)) {
            let mut files = self.files_at(path, &patterns).unwrap_or_default();
            let count = files.len();
            files.retain(|file| !private.is_match(file) && !compiled.is_match(file));
            files.retain(|file| !written.contains(file) && self.is_in_image(file));
            if count > 0 && files.len() == count && !files.contains(path) && !mixed.is_match(path) {
                patterns.push(format!("{path}/**/*"));
            } else {
                patterns.extend(files.iter().map(|file| glob::Pattern::escape(file)));
            }
        }
        patterns
    }

    /// The paths of the files and folders that are read. A computed one is `None`.
    fn reads(&self) -> Vec<Option<Known>> {
        let mut hits = self.hits(&self.rules.reads);
        for Hit { value, place } in self.hits(&self.rules.reads_each) {
            let arguments = std::iter::successors(Some(value.trim_start()), |rest| {
                Some(rest[first_argument(rest).len()..].strip_prefix(',')?.trim_start())
            });
            hits.extend(arguments.map(|text| Hit { value: text.to_owned(), place: place.clone() }));
        }
        // A folder of code says nothing about which of its files are read.
        let is_data = |it: &Known| self.in_project(&it.path).is_none_or(|it| !self.has_sources(&it));
        let path = |hit: Hit| self.path_of(&hit.value).or_else(|| self.path_from_module(&hit)).filter(is_data);
        let is_listed = |hit: &Hit| (self.support.is_listed)(&self.sources, &hit.place, first_argument(&hit.value));
        hits.into_iter().filter(|hit| !is_listed(hit)).map(path).collect()
    }

    /// The paths that a computed read may use. As guesses, they leave out configuration and folders without assets.
    fn likely_read(&self) -> Vec<String> {
        let [asset, configuration] = [ASSET, CONFIGURATION].map(regex);
        let mut paths = self.values(&self.rules.defaults);
        paths.retain(|path| {
            let path = path.trim_start_matches("./").trim_end_matches('/');
            let files = self.files_at(path, &[]).unwrap_or_default();
            !configuration.is_match(path) && files.iter().any(|file| file == path || asset.is_match(file))
        });
        paths
    }

    /// Resolves a path from the working directory, and makes it relative to the project.
    pub(super) fn in_project(&self, path: &str) -> Option<String> {
        let full = absolute(&self.directory, path);
        is_within(&full, self.home()).then(|| full[self.home().len()..].trim_start_matches('/').to_owned())
    }

    pub(super) fn has_sources(&self, folder: &str) -> bool {
        folder.is_empty() || self.sources.files.iter().any(|(path, _)| path != folder && is_within(path, folder))
    }

    /// The files at or below a path that a build with these patterns leaves out, or `None` if the project has none.
    fn files_at(&self, path: &str, include: &[String]) -> Option<Vec<String>> {
        let listed = self.folder.paths.iter().filter(|it| is_within(it, path) && !is_hidden(it));
        let mut files: Vec<_> = listed.cloned().collect();
        if files.is_empty() {
            // Git usually ignores a built front end.
            files.push(Some(format!("{path}/index.html")).filter(|page| (self.folder.read)(page).is_some())?);
        }
        let packed = regex(self.rules.packed.as_deref().unwrap_or("^$"));
        files.retain(|file| !packed.is_match(file) && !include.iter().any(|pattern| matches(pattern, file)));
        Some(files)
    }
}
