//! The projects that `dhow new` writes, and the interfaces that `dhow wit` writes.
//!
//! Each language lists its templates, and `catalog` has their shared parts. Their text may contain `{{name}}` and the
//! other placeholders of [`Template::render`].

pub mod adapters;
pub(crate) mod catalog;
pub mod existing;
#[cfg(test)]
mod tests;

use catalog::{Source, Template, templates};

/// The values of `--template`.
pub const KINDS: [&str; 8] = ["http", "postgres", "sqlite", "handler", "cron", "static", "operator", "gateway"];

/// The longest name of a CronJob, which is the lowest limit among the templates' objects.
const NAME_BYTES_MAX: usize = 52;

/// Names that are valid labels but would break a project, with the reason.
const RESERVED_NAMES: [(&[&str], &str); 3] = [
    (&["y", "n", "yes", "no", "on", "off", "true", "false", "null"], "YAML does not read it as a string"),
    (&["kubernetes"], "the API server's Service has that name"),
    (&["build", "deps", "examples", "incremental"], "Cargo uses it for a build directory"),
];

/// A file to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Relative, with `/` as the separator.
    pub path: &'static str,
    pub text: String,
}

/// The arguments of `dhow new`.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub name: &'a str,
    pub language: Option<&'a str>,
    pub kind: &'a str,
}

/// A new project.
#[derive(Debug)]
pub struct Project {
    pub files: Vec<File>,
    /// The path of the file to edit first.
    pub source: &'static str,
}

/// The reason why no project can be made.
#[derive(Debug, thiserror::Error)]
pub enum TemplateError {
    #[error(
        "invalid name `{name}`: use up to {NAME_BYTES_MAX} lower-case letters, digits and `-`, starting with a letter \
         and not ending with `-`, such as `my-app`"
    )]
    InvalidName { name: String },
    #[error("invalid name `{name}`: {reason}; choose another one")]
    ReservedName { name: String, reason: &'static str },
    #[error("the template `{kind}` needs `--lang`; these templates exist:\n{}", listing())]
    NoLanguage { kind: String },
    #[error("there is no template `{kind}` for `--lang {language}`; these templates exist:\n{}", listing())]
    NoSuchTemplate { kind: String, language: String },
}

/// Returns the files of a new project.
pub fn project(request: Request<'_>) -> Result<Project, TemplateError> {
    let Request { name, language, kind } = request;
    check_name(name)?;
    let found = templates().find(|template| template.kind == kind && template.language == language);
    match (found, language) {
        (Some(template), _) => Ok(Project { files: template.files(name), source: template.source }),
        (None, None) => Err(TemplateError::NoLanguage { kind: kind.to_owned() }),
        (None, Some(language)) => {
            Err(TemplateError::NoSuchTemplate { kind: kind.to_owned(), language: language.to_owned() })
        }
    }
}

/// Returns the files of the repository's `wit` directory.
pub fn interfaces() -> Vec<File> {
    let file = |source: &Source| File { path: source.path.trim_start_matches("wit/"), text: source.text.to_owned() };
    catalog::WIT.iter().copied().flatten().map(file).collect()
}

/// Returns the kind and the language of each template.
pub fn combinations() -> impl Iterator<Item = (&'static str, Option<&'static str>)> {
    templates().map(|template| (template.kind, template.language))
}

/// The values of `--lang`.
pub fn languages() -> Vec<&'static str> {
    let mut all: Vec<_> = templates().filter_map(|template| template.language).collect();
    all.dedup();
    all
}

/// Lists each kind of template with its languages, one on each line.
pub fn listing() -> String {
    let line = |kind: &str| {
        let of_kind = combinations().filter(|(other, _)| *other == kind);
        let languages: Vec<_> = of_kind.map(|(_, language)| language.unwrap_or("(without --lang)")).collect();
        format!("  {kind:<9} {}", languages.join(", "))
    };
    KINDS.map(line).join("\n")
}

/// Checks that the name is valid for a directory, a package, an image and a Service.
pub fn check_name(name: &str) -> Result<(), TemplateError> {
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if !is_valid {
        return Err(TemplateError::InvalidName { name: name.to_owned() });
    }
    match RESERVED_NAMES.iter().find(|(names, _)| names.contains(&name)) {
        Some((_, reason)) => Err(TemplateError::ReservedName { name: name.to_owned(), reason }),
        None => Ok(()),
    }
}

impl Template {
    fn files(&self, name: &str) -> Vec<File> {
        let mut files: Vec<_> = self.layers.iter().copied().flatten().map(|source| self.file(source, name)).collect();
        // With `[app]`, the build adds the adapter, and `adapters` serves only the projects of earlier releases.
        let has_app = files.iter().any(|file| file.path == "dhow.toml" && file.text.contains("[app]"));
        let mut adapters = if has_app { Vec::new() } else { adapters::files(self) };
        // A template's own version of an adapter's file counts as an edit, which `dhow refresh` keeps.
        adapters.retain(|file| files.iter().all(|own| own.path != file.path));
        files.extend(adapters);
        let details = match self.kind {
            "postgres" => catalog::README_POSTGRES,
            "sqlite" => catalog::README_SQLITE,
            "gateway" => catalog::README_GATEWAY,
            _ => "",
        };
        let tests = if self.test.is_empty() { "" } else { catalog::README_TESTS };
        files.push(File { path: "README.md", text: self.render(&[catalog::README, details, tests].concat(), name) });
        files
    }

    pub(crate) fn file(&self, source: &Source, name: &str) -> File {
        let text = match self.wasi_version.filter(|_| source.path.starts_with("wit/deps/")) {
            Some(version) => source.text.replace(catalog::WASI_VERSION, version),
            None => self.render(source.text, name),
        };
        // The suffix hides files such as `Cargo.toml` and `.gitignore` from the tools of this repository.
        File { path: source.path.trim_end_matches(".in"), text }
    }

    /// Replaces the placeholders. `{{name}}` comes last, because the other values may contain it.
    fn render(&self, text: &str, name: &str) -> String {
        let with_directory = |line: &str| match line.strip_suffix("image: {{name}}\n") {
            Some(indent) if self.starts_in_root && indent.trim().is_empty() => format!("{line}{indent}workingDir: /\n"),
            _ => line.to_owned(),
        };
        let text: String = text.split_inclusive('\n').map(with_directory).collect();
        text.replace("{{about}}", self.about)
            .replace("{{source}}", self.source)
            .replace("{{test}}", self.test)
            .replace("{{memory}}", self.memory)
            .replace("{{reuse}}\n", if self.reuses_instances { catalog::REUSE } else { "" })
            .replace("{{name}}", name)
    }
}
