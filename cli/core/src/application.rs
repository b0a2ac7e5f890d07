//! Recognizes an existing application from its files, for `dhow init` and `dhow doctor`.
//!
//! The Dockerfile is the first source. For what it does not say, the rules in `dhow-languages` read the source. Nothing
//! is built or run, except that the caller may ask a compiler for its list of programs.

mod adoption;
mod container;
mod copies;
mod databases;
mod dockerfile;
mod entry;
mod files;
mod migration;
mod paths;
mod reads;
mod report;
mod rules;
mod shell;
#[cfg(test)]
mod tests;
mod volumes;

use crate::project::objects::name_from;
use dhow_languages::docker::Context;
use dhow_languages::libraries::{self, Library};
use dhow_languages::recipe::{Read, SETTINGS};
use dhow_languages::settings::Settings;
use dhow_languages::sources::{Ask, Folder, Program, Regex, Sources, is_within};
use dhow_languages::templates;
use dhow_languages::{ALL, Applications, Language};
use dhow_types::ColdSort as _;
use dockerfile::{Image, Listing, Omission};
use rules::{Hit, Rule, Rules};
use std::rc::Rc;

pub use adoption::Adoption;
pub use report::Report;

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
    /// The Dockerfile's command runs `entry`.
    is_stated: bool,
    /// The programs of a compiled language.
    programs: Vec<Program>,
    /// The working directory. Empty means `/`.
    directory: String,
    folder: Folder<'a>,
    host: Host<'a>,
    project: Rc<Project>,
    rules: Rules,
    sources: Sources,
}

/// The knowledge that only the machine with the folder has.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    pub ask: Ask<'a>,
    /// The paths of the symbolic links that lead out of the folder.
    pub outward_links: &'a [String],
}

/// The facts about a folder that hold for each language.
struct Project {
    listing: Listing,
    /// It is empty without a Dockerfile.
    image: Image,
    /// The patterns for `sources` from an ignore file that the build does not read.
    exclusions: Vec<String>,
    context: Context,
    path_pattern: Regex,
}

impl Project {
    fn read(folder: Folder<'_>, host: Host<'_>) -> Self {
        let listing = Listing::new(folder.paths);
        let is_inside = |path: &str| !host.outward_links.iter().any(|link| is_within(path, link));
        let read = |path: &str| (folder.read)(path).filter(|_| is_inside(path));
        let image = dockerfile::find(Folder { read: &read, ..folder }, &listing);
        let exclusions = copies::exclusions(&image, folder);
        let sources = [&[".".to_owned()], &exclusions[..]].concat();
        // The build reports an invalid ignore file.
        let context = Context::read(folder.read, Some(&sources)).unwrap_or_default();
        Self { listing, image, exclusions, context, path_pattern: container::path_pattern() }
    }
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
    /// Prefers the language that the Dockerfile starts, and else one with a server, because a `package.json` may only build another language's assets.
    pub fn examine(folder: Folder<'a>, host: Host<'a>) -> Result<Self, Unrecognized> {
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
        let others = ALL.iter().filter(|it| it.applications.is_none()).filter_map(|it| Some(it.project?.0));
        let is_marked = OWN_BUILDS.into_iter().chain(others).any(|file| has(&file));
        if entry.is_none() && (settings.is_some() || is_marked) {
            return Err(Unrecognized::OwnBuild);
        }
        let project = Rc::new(Project::read(folder, host));
        let mut found: Vec<_> = used.into_iter().map(|it| Self::new(folder, host, &project, it, entry)).collect();
        let has_own_build = |it: &Self| {
            let is_undecided = it.entry.is_none() && it.programs.len() > 1;
            let is_plain = it.first(&it.rules.plain_entry).is_some() && !it.is_plain_server() && !is_undecided;
            is_plain || it.first(&it.rules.own_build).is_some()
        };
        if entry.is_none() && found.iter().any(has_own_build) {
            return Err(Unrecognized::OwnBuild);
        }
        // Any product of a build can pass for a compiled program.
        let stated = found.iter().filter(|it| it.is_stated).min_by_key(|it| it.support.compiler.is_some());
        let stated = stated.map(|it| it.language.name);
        let is_open = |it: &Self| stated.is_none_or(|name| it.language.name == name && it.entry.is_some());
        let server = found.iter().position(|it| is_open(it) && (it.framework.is_some() || app.is_some()));
        let server = server.or_else(|| found.iter().position(|it| is_open(it) && it.is_stated));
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
        chosen.settle_directory();
        let declared = chosen.hits(&chosen.rules.name).into_iter().map(|hit| hit.value).filter(|_| app.is_none());
        let mut names = declared.chain([folder.name.to_owned()]).map(|name| name_from(&name));
        let name = settings
            .as_ref()
            .and_then(|it| it.name.clone())
            .or_else(|| names.find(|name| templates::check_name(name).is_ok()));
        chosen.name = name.unwrap_or_else(|| "app".to_owned());
        Ok(chosen)
    }

    fn new(
        folder: Folder<'a>,
        host: Host<'a>,
        project: &Rc<Project>,
        (language, support): (&'static Language, &'static Applications),
        given: Option<&str>,
    ) -> Self {
        let mut this = Self {
            name: String::new(),
            language,
            support,
            framework: None,
            entry: None,
            is_adopted: false,
            include: Vec::new(),
            is_stated: false,
            programs: Vec::new(),
            directory: String::new(),
            folder,
            host,
            project: Rc::clone(project),
            rules: Rules::of(support),
            sources: Sources::default(),
        };
        this.directory = this.mirrored_directory();
        this.choose_entry(given);
        this
    }

    /// Checks for a server that gets no requests without `[app]`.
    pub fn needs_adapter(&self) -> bool {
        self.is_server() && !self.is_plain_server()
    }

    fn is_server(&self) -> bool {
        self.framework.is_some() || (self.is_stated && !self.image().ports.is_empty())
    }

    /// Checks for a server that builds without `[app]`, so that it needs only manifests.
    fn is_plain_server(&self) -> bool {
        self.is_server() && self.first(&self.rules.plain_entry).is_some_and(|hit| Some(hit.value) == self.entry)
    }

    /// The advice for an application whose entry was not found.
    pub fn entry_advice(&self) -> String {
        let setting = format!("set `entry` under `[app]` in {SETTINGS} to");
        let programs: Vec<_> = self.programs.iter().map(|program| format!("\"{}\"", program.entry)).collect();
        match programs.len() {
            0 | 1 => format!("no entry was found. If there is one, {setting} {}", self.rules.entry_is),
            _ => format!(
                "it has several programs. Which one should run?\nhint: {setting} one of {}",
                programs.join(", ")
            ),
        }
    }

    fn image(&self) -> &Image {
        &self.project.image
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
