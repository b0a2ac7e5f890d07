//! Recognizes an existing application from its files, for `dhow init` and `dhow doctor`.
//!
//! The knowledge about each language is in `dhow-languages`. Nothing is built or run.

mod commands;
mod databases;
mod files;
mod paths;
mod reads;
mod rules;
#[cfg(test)]
mod tests;

use crate::project::objects::name_from;
use dhow_languages::libraries::{self, Library};
use dhow_languages::recipe::{Read, SETTINGS};
use dhow_languages::settings::Settings;
use dhow_languages::sources::{Folder, Sources};
use dhow_languages::templates::existing::Needs;
use dhow_languages::templates::{self, File};
use dhow_languages::{ALL, Applications, Language};
use dhow_types::ColdSort as _;
use rules::{Hit, Rule, Rules};
use serde_json::json;

/// The port of an application that names none.
const PORT_DEFAULT: u16 = 8080;

/// The entries whose imports are followed in search of a server. Further ones are not considered.
const ENTRIES_MAX: usize = 16;

/// Signs that an application takes variables from `.env`.
const ENV_FILES: [&str; 4] = [".env", ".env.example", ".env.sample", ".example.env"];

/// Files of projects that bring their own way to WebAssembly.
const OWN_BUILDS: [&str; 3] = ["dhow.lock", "spin.toml", ".wash/config.yaml"];

/// Files of languages that Dhow does not build.
const OTHER_LANGUAGES: [(&str, &str); 6] = [
    ("Gemfile", "Ruby"),
    ("composer.json", "PHP"),
    ("pom.xml", "Java"),
    ("build.gradle", "Java"),
    ("build.gradle.kts", "Kotlin"),
    ("mix.exs", "Elixir"),
];

/// The reason why a folder has no application to adopt.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrecognized {
    #[error(
        "it has no {}\nhint: name the application's own folder, or create a project with `dhow new NAME --lang \
         LANGUAGE`",
        markers()
    )]
    Nothing,
    #[error("`dhow build` knows this project already\nhint: `dhow doctor` builds and starts it")]
    OwnBuild,
    #[error("it is written in {0}, and Dhow builds existing applications only in {names}", names = Language::adoptable_names("and"))]
    OtherLanguage(&'static str),
    #[error("{SETTINGS}: {0}")]
    Settings(String),
}

/// An application in a language whose adapter a build can add.
pub struct Application<'a> {
    pub name: String,
    language: &'static Language,
    support: &'static Applications,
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
    /// The places that must change, or be checked, before the databases outlive a Pod.
    pub changes: Vec<String>,
}

/// Checks for a file that marks a language. Other folders need not be listed.
pub fn is_candidate(read: Read<'_>) -> bool {
    let mut files = OTHER_LANGUAGES.iter().map(|(file, _)| file).chain(&[SETTINGS]);
    files.any(|file| read(file).is_some()) || Language::adoptable().any(|(_, it)| (it.is_used)(read))
}

/// Those files for a message, with plain names before longer descriptions.
fn markers() -> String {
    let mut markers: Vec<_> = Language::adoptable().map(|(_, it)| it.marker).collect();
    markers.cold_sort_by_key(|marker| marker.len());
    dhow_languages::enumerate(markers, "or")
}

impl<'a> Application<'a> {
    /// Prefers a language with a server, because a `package.json` may only build another language's assets.
    pub fn examine(folder: Folder<'a>) -> Result<Self, Unrecognized> {
        let has = |file: &&str| (folder.read)(file).is_some();
        let settings = folder.text(SETTINGS).map(|text| Settings::parse(&text)).transpose();
        let settings = settings.map_err(Unrecognized::Settings)?;
        let app = settings.as_ref().and_then(|settings| settings.app.as_ref());
        let default_entry =
            Language::adoptable().find_map(|(_, it)| it.default_entry.filter(|_| (it.is_used)(folder.read)));
        let entry = app.and_then(|app| app.entry.as_deref().or(default_entry));
        let used = match entry {
            Some(entry) => vec![Language::of_entry(entry)],
            None => Language::with_variants().filter(|(_, it)| (it.is_used)(folder.read)).collect(),
        };
        let mut found: Vec<_> = used.into_iter().map(|(language, it)| Self::new(folder, language, it, entry)).collect();
        let others = ALL.iter().filter(|it| it.applications.is_none()).filter_map(|it| Some(it.project?.0));
        let is_marked = OWN_BUILDS.into_iter().chain(others).any(|file| has(&file));
        let has_own_build = |it: &Self| {
            it.first(&it.rules.own_build).is_some()
                || (it.first(&it.rules.plain_entry).is_some() && !it.is_plain_server())
        };
        if entry.is_none() && (settings.is_some() || is_marked || found.iter().any(has_own_build)) {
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
            let mut scripted = Language::adoptable().filter(|(_, it)| it.command_prefix.is_some());
            let more = scripted.find_map(|(_, it)| Sources::of(it, folder, script)).unwrap_or_default();
            chosen.sources.files.extend(more.files);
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
    fn new(
        folder: Folder<'a>,
        language: &'static Language,
        support: &'static Applications,
        given: Option<&str>,
    ) -> Self {
        let (rules, sources, name) = (Rules::of(support), Sources::default(), String::new());
        let mut this = Self {
            name,
            language,
            support,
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
        let existing = entries.into_iter().filter_map(|entry| Some((Sources::of(support, folder, &entry)?, entry)));
        for (sources, entry) in existing.take(ENTRIES_MAX) {
            let is_server = !rules::hits(&this.rules.framework, folder, &sources).is_empty();
            if is_server || this.entry.is_none() {
                (this.sources, this.entry) = (sources, Some(entry));
            }
            if is_server {
                break;
            }
        }
        // A command may name a file that only the build makes.
        this.entry = this.entry.or(given.filter(|entry| entry.contains(' ')).map(str::to_owned));
        this.framework = this.first(&this.rules.framework).map(|hit| hit.value);
        this
    }

    /// Checks for a server that gets no requests without `[app]`.
    pub fn needs_adapter(&self) -> bool {
        self.framework.is_some() && !self.is_plain_server()
    }

    /// Checks for a server that builds without `[app]`, so that it needs only manifests.
    fn is_plain_server(&self) -> bool {
        self.framework.is_some() && self.first(&self.rules.plain_entry).is_some_and(|hit| Some(hit.value) == self.entry)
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
            ("language", self.language.name.to_owned()),
            ("server", self.framework.clone().unwrap_or_else(|| "none found, so there is no Service".to_owned())),
            ("entry", entry.clone()),
        ];
        facts.extend(self.framework.as_ref().map(|_| ("port", format!("{port} ({origin})"))));
        facts.extend(include.iter().map(|pattern| ("include", pattern.clone())));
        let fact = |label, hit: &Hit| (label, format!("{} ({})", hit.value, hit.place));
        facts.extend(folders.iter().map(|hit| fact("volume", hit)));
        facts.extend(database.iter().map(|hit| fact("database", hit)));
        facts.extend(migration.iter().map(|hit| fact("migration", hit)));
        let advice = format!(".env is not packed: put those that it needs into the Secret `{}-env`", self.name);
        facts.extend(ENV_FILES.iter().find_map(|file| self.folder.text(file)).map(|_| ("variables", advice)));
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
        let mut text = format!("name = {}\n", json!(self.name));
        if !self.is_plain_server() || !include.is_empty() {
            text.push_str(&format!("\n[app]\nentry = {}\n", json!(entry)));
        }
        let script = needs.migration.and_then(|command| command.strip_prefix(self.support.command_prefix?));
        text.extend(script.map(|script| format!("commands = {}\n", json!([script]))));
        text.extend((!include.is_empty()).then(|| format!("include = {}\n", json!(include))));
        let (manifests, changes) = (needs.manifests(), self.database_changes(&needs.folders));
        Some(Adoption { facts, settings: File { path: SETTINGS, text }, manifests, changes })
    }

    /// The declared dependencies with their rows, except those that the build replaces.
    pub fn libraries(&self) -> Vec<(String, Option<Library>)> {
        let unused = self.values(&self.rules.unused).join(" ");
        // The build reports an invalid file.
        let mut names = libraries::direct(self.language, self.folder.read).unwrap_or_default();
        names.retain(|name| !unused.split(' ').any(|it| it == libraries::normalize(name)));
        libraries::look_up(self.language, names)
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
