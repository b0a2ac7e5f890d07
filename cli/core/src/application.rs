//! Recognizes an existing application from its files, for `dhow init` and `dhow doctor`.
//!
//! The knowledge about each language is data in `cli/applications`. Nothing is built or run.

mod files;
mod mounts;
mod paths;
mod reads;
mod rules;
mod sources;
#[cfg(test)]
mod tests;
pub mod verdict;

use crate::libraries;
use crate::project::objects::name_from;
use crate::project::recipe::{Language, Read, SETTINGS};
use crate::project::settings::Settings;
use crate::templates::existing::Needs;
use crate::templates::{self, File};
use rules::{Hit, Rule, Rules};
use serde_json::json;
use sources::Sources;

/// The port of an application that names none.
const PORT_DEFAULT: u16 = 8080;

/// The entries whose imports are followed in search of a server. Further ones are not considered.
const ENTRIES_MAX: usize = 16;

/// Files of projects that bring their own way to WebAssembly.
const OWN_BUILDS: [&str; 4] = ["dhow.lock", "spin.toml", ".wash/config.yaml", "Cargo.toml"];

/// Files of languages that Dhow does not build.
const OTHER_LANGUAGES: [(&str, &str); 6] = [
    ("Gemfile", "Ruby"),
    ("composer.json", "PHP"),
    ("pom.xml", "Java"),
    ("build.gradle", "Java"),
    ("build.gradle.kts", "Kotlin"),
    ("mix.exs", "Elixir"),
];

/// A folder that may hold an application.
#[derive(Clone, Copy)]
pub struct Folder<'a> {
    /// The last part of its path.
    pub name: &'a str,
    /// The relative paths of its files that are not ignored, with those nearest to the top first.
    pub paths: &'a [String],
    pub read: Read<'a>,
}

/// The reason why a folder has no application to adopt.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrecognized {
    #[error(
        "it has no go.mod, package.json or file of Python dependencies, such as requirements.txt\nhint: name the \
         application's own folder, or create a project with `dhow new NAME --lang LANGUAGE`"
    )]
    Nothing,
    #[error("`dhow build` knows this project already\nhint: `dhow doctor` checks its tools and libraries")]
    OwnBuild,
    #[error("it is written in {0}, and Dhow builds existing applications only in Go, Python and JavaScript")]
    OtherLanguage(&'static str),
    #[error("{SETTINGS}: {0}")]
    Settings(String),
}

/// An application in Go, Python or JavaScript.
pub struct Application<'a> {
    pub name: String,
    pub language: Language,
    /// `None` if the application is not known to be a server.
    pub framework: Option<String>,
    /// The value of `entry` under `[app]`.
    pub entry: Option<String>,
    /// `dhow.toml` has the table `[app]`.
    pub is_adopted: bool,
    /// The value of `include` under `[app]`.
    include: Vec<String>,
    folder: Folder<'a>,
    rules: Rules,
    sources: Sources,
}

/// The result of `dhow init`.
pub struct Adoption {
    /// The recognized properties, as labels and values.
    pub facts: Vec<(&'static str, String)>,
    pub settings: File,
    pub manifests: Vec<File>,
}

/// Checks for a file that marks a language. Other folders need not be listed.
pub fn is_candidate(read: Read<'_>) -> bool {
    let mut files = OTHER_LANGUAGES.iter().map(|(file, _)| file).chain(&[SETTINGS]);
    files.any(|file| read(file).is_some()) || Language::ALL.iter().any(|it| libraries::is_used(*it, read))
}

impl<'a> Application<'a> {
    /// Prefers a language with a server, because a `package.json` may only build another language's assets.
    pub fn examine(folder: Folder<'a>) -> Result<Self, Unrecognized> {
        let has = |file: &&str| (folder.read)(file).is_some();
        let settings = folder.text(SETTINGS).map(|text| Settings::parse(&text)).transpose();
        let settings = settings.map_err(Unrecognized::Settings)?;
        let app = settings.as_ref().and_then(|settings| settings.app.as_ref());
        let entry = app.and_then(|app| app.entry.as_deref().or(has(&"go.mod").then_some(".")));
        let is_used = |language: &Language| match entry {
            Some(entry) => Language::of_entry(entry) == *language,
            None => libraries::is_used(*language, folder.read),
        };
        let mut found: Vec<_> =
            Language::ALL.into_iter().filter(is_used).map(|it| Self::new(folder, it, entry)).collect();
        let has_own_build = |it: &Self| it.first(&it.rules.own_build).is_some();
        if entry.is_none() && (settings.is_some() || OWN_BUILDS.iter().any(has) || found.iter().any(has_own_build)) {
            return Err(Unrecognized::OwnBuild);
        }
        let server = found.iter().position(|it| it.framework.is_some() || app.is_some());
        if let (None, Some((_, language))) = (server, OTHER_LANGUAGES.iter().find(|(file, _)| has(file))) {
            return Err(Unrecognized::OtherLanguage(language));
        }
        let mut chosen = found.drain(..).nth(server.unwrap_or(0)).ok_or(Unrecognized::Nothing)?;
        chosen.is_adopted = app.is_some();
        chosen.include = app.map(|app| app.include.clone()).unwrap_or_default();
        // These scripts are a part of the same program.
        for script in app.into_iter().flat_map(|app| &app.commands) {
            let missing = || Sources { imports: [format!("./{script}")].into(), ..Sources::default() };
            let more = Sources::of(Language::JavaScript, folder, script).unwrap_or_else(missing);
            chosen.sources.files.extend(more.files);
            chosen.sources.imports.extend(more.imports);
        }
        let declared = chosen.hits(&chosen.rules.name).into_iter().map(|hit| hit.value).filter(|_| app.is_none());
        let mut names = declared.chain([folder.name.to_owned()]).map(|name| name_from(&name));
        let name = settings
            .as_ref()
            .and_then(|it| it.name.clone())
            .or_else(|| names.find(|name| templates::check_name(name).is_ok()));
        chosen.name = name.unwrap_or_else(|| "app".to_owned());
        Ok(chosen)
    }

    /// Chooses the first entry that leads to a server, or else the first that exists.
    fn new(folder: Folder<'a>, language: Language, given: Option<&str>) -> Self {
        let (rules, sources, name) = (Rules::of(language), Sources::default(), String::new());
        let mut this = Self {
            name,
            language,
            framework: None,
            entry: None,
            is_adopted: false,
            include: Vec::new(),
            folder,
            rules,
            sources,
        };
        let guessed = || this.values(&this.rules.entry);
        let entries = given.map_or_else(guessed, |entry| vec![entry.to_owned()]);
        let existing = entries.into_iter().filter_map(|entry| Some((Sources::of(language, folder, &entry)?, entry)));
        for (sources, entry) in existing.take(ENTRIES_MAX) {
            let is_server = !rules::hits(&this.rules.framework, folder, &sources).is_empty();
            if is_server || this.entry.is_none() {
                (this.sources, this.entry) = (sources, Some(entry));
            }
            if is_server {
                break;
            }
        }
        this.framework = this.first(&this.rules.framework).map(|hit| hit.value);
        this
    }

    /// The advice for an application whose entry was not found.
    pub fn entry_advice(&self) -> String {
        format!(
            "no entry was found. If there is one, set `entry` under `[app]` in {SETTINGS} to {}",
            self.rules.entry_is
        )
    }

    /// Returns `None` without an entry.
    pub fn adoption(&self) -> Option<Adoption> {
        let (entry, rules) = (self.entry.as_ref()?, &self.rules);
        let ports = self.hits(&rules.port).into_iter();
        let port = ports.filter_map(|hit| Some((hit.value.parse().ok().filter(|port| *port != 0)?, hit.place))).next();
        let (port, origin) = port.unwrap_or((PORT_DEFAULT, "the default".to_owned()));
        let (sqlite, folders, database) = (self.first(&rules.sqlite), self.folders(), self.first(&rules.postgres));
        let include = self.outside_of(&folders, self.wanted_files());
        let migration = self.first(&rules.migration);
        let migration = migration.map(|hit| Hit { value: hit.value.replace("{entry}", entry), ..hit });
        let mut facts = vec![
            ("name", self.name.clone()),
            ("language", format!("{:?}", self.language)),
            ("server", self.framework.clone().unwrap_or_else(|| "none found, so there is no Service".to_owned())),
            ("entry", entry.clone()),
        ];
        facts.extend(self.framework.as_ref().map(|_| ("port", format!("{port} ({origin})"))));
        facts.extend(include.iter().map(|pattern| ("include", pattern.clone())));
        let fact = |label, hit: &Hit| (label, format!("{} ({})", hit.value, hit.place));
        facts.extend(sqlite.iter().chain(&folders).map(|hit| fact("volume", hit)));
        facts.extend(database.iter().map(|hit| fact("database", hit)));
        facts.extend(migration.iter().map(|hit| fact("migration", hit)));
        let needs = Needs {
            name: &self.name,
            language: self.language,
            port: self.framework.as_ref().map(|_| port),
            has_sqlite: sqlite.is_some(),
            folders: folders.iter().map(|hit| hit.value.as_str()).collect(),
            has_postgres: database.is_some(),
            migration: migration.as_ref().map(|hit| hit.value.as_str()),
        };
        // JSON's strings and lists are valid in TOML.
        let mut text = format!("name = {}\n\n[app]\nentry = {}\n", json!(self.name), json!(entry));
        let script = needs.migration.and_then(|command| command.strip_prefix("node "));
        text.extend(script.map(|script| format!("commands = {}\n", json!([script]))));
        text.extend((!include.is_empty()).then(|| format!("include = {}\n", json!(include))));
        Some(Adoption { facts, settings: File { path: SETTINGS, text }, manifests: needs.manifests() })
    }

    fn hits(&self, rules: &[Rule]) -> Vec<Hit> {
        rules::hits(rules, self.folder, &self.sources)
    }

    fn first(&self, rules: &[Rule]) -> Option<Hit> {
        self.hits(rules).into_iter().next()
    }

    fn values(&self, rules: &[Rule]) -> Vec<String> {
        self.hits(rules).into_iter().map(|hit| hit.value).collect()
    }
}

impl Folder<'_> {
    /// Reads a file without its byte order mark, and with the line endings of Unix.
    fn text(&self, path: &str) -> Option<String> {
        (self.read)(path).map(|text| text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
    }
}
