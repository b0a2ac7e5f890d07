//! The description that each language gives of itself.

use crate::ALL;
use crate::libraries::Libraries;
use crate::recipe::{Read, Recognizer};
use crate::sources::{Compiler, Folder, Sources};
use crate::templates::catalog::Template;
use crate::tools::Toolchain;

/// A programming language. Only the name and the templates are required.
pub struct Language {
    /// The name in messages.
    pub name: &'static str,
    /// They define the values of `--lang`. The first one also gives `dhow init` its settings.
    pub(crate) templates: &'static [Template],
    /// The file that makes a folder a component, and the function that derives the build from it.
    pub project: Option<(&'static str, Recognizer)>,
    pub toolchain: Toolchain,
    pub(crate) libraries: Option<Libraries>,
    pub applications: Option<Applications>,
}

/// Support for existing applications: a build adds the adapter if `dhow.toml` has the table `[app]`.
pub struct Applications {
    /// The text of `doctor.toml`.
    pub(crate) rules: &'static str,
    /// Checks for a file that lists the dependencies.
    pub is_used: fn(Read<'_>) -> bool,
    /// That file, for messages.
    pub marker: &'static str,
    /// Recognizes the form of `entry`. `None` takes all forms that no other language has.
    pub(crate) is_entry: Option<fn(&str) -> bool>,
    /// The entry if `[app]` has none.
    pub default_entry: Option<&'static str>,
    /// A build fails without the project file.
    pub needs_project_file: bool,
    /// The node serves HTTP for it. Otherwise it listens on its own sockets.
    pub is_handler: bool,
    /// The start of a container's command that runs one of `commands` under `[app]`.
    pub command_prefix: Option<&'static str>,
    /// The default working directory, where the project's files appear. Empty means `/`.
    pub home: &'static str,
    /// A volume hides the packed files below its path.
    pub mounts_hide_files: bool,
    /// Folders of dependencies within a project, in the syntax of `.gitignore`.
    pub vendored: &'static [&'static str],
    /// `None` if an interpreter runs the program.
    pub compiler: Option<Compiler>,
    /// Follows the imports from an entry.
    pub(crate) sources: fn(Folder<'_>, &str) -> Option<Sources>,
    /// Whether a variable at `PATH:LINE` is that of a loop over a folder. The loop's own line is judged instead.
    pub is_listed: fn(&Sources, &str, &str) -> bool,
    /// Another way to run the language, with its own form of `entry`. It takes precedence.
    pub(crate) variant: Option<&'static Language>,
}

impl Language {
    /// A language that has only templates, whose `dhow.toml` names the build command.
    pub(crate) const fn new(name: &'static str, templates: &'static [Template]) -> Self {
        Self { name, templates, project: None, toolchain: Toolchain::NONE, libraries: None, applications: None }
    }

    /// The languages of existing applications, by precedence. It is the reverse of the list's, because a `package.json`
    /// may only build the assets of a later language.
    pub fn adoptable() -> impl Iterator<Item = (&'static Self, &'static Applications)> {
        ALL.iter().rev().filter_map(|language| Some((*language, language.applications.as_ref()?)))
    }

    /// The same, each after its variant.
    pub fn with_variants() -> impl Iterator<Item = (&'static Self, &'static Applications)> {
        let all = Self::adoptable().flat_map(|(language, it)| it.variant.into_iter().chain([language]));
        all.filter_map(|language| Some((language, language.applications.as_ref()?)))
    }

    /// Their names, for messages.
    pub fn adoptable_names(conjunction: &str) -> String {
        enumerate(Self::adoptable().map(|(language, _)| language.name), conjunction)
    }

    /// The form of an entry tells its language. Files cannot, because a `package.json` may only build assets.
    pub fn of_entry(entry: &str) -> (&'static Self, &'static Applications) {
        let found = Self::with_variants().find(|(_, it)| it.is_entry.is_some_and(|is_entry| is_entry(entry)));
        let found = found.or_else(|| Self::adoptable().find(|(_, it)| it.is_entry.is_none()));
        found.expect("one language takes all other entries")
    }
}

impl Applications {
    /// The rules in TOML: the language's own, and then those of all languages.
    pub fn rules(&self) -> String {
        [self.rules, include_str!("../common/doctor.toml")].concat()
    }
}

/// Joins words as in "a, b or c".
pub fn enumerate<'a>(words: impl IntoIterator<Item = &'a str>, conjunction: &str) -> String {
    match Vec::from_iter(words).as_slice() {
        [first @ .., last] if !first.is_empty() => format!("{} {conjunction} {last}", first.join(", ")),
        words => words.concat(),
    }
}
