//! Finds a project's files, interpolates each one, resolves `extends` and merges them.

use super::merge::{self, KeyPath};
use super::{Diagnostic, Entry, Reader, is_label, normalize, read_text};
use crate::variables::{Interpolator, Variables};
use dhow_yaml::Dialect;
use serde_json::{Value as Tree, json};
use std::path::{Path, PathBuf};

/// The default files, in order of preference.
const FILE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// The files that are merged into a default file, in order of preference.
const OVERRIDE_NAMES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

/// Maximum length of a chain of `extends`. A longer one is an error, and so is a cycle.
const EXTENDS_MAX: usize = 16;

/// Maximum number of services, which bounds the work for pairs of them. More are an error.
const SERVICES_MAX: usize = 500;

/// The command line's choice of files, and the process's surroundings.
pub struct Sources<'a> {
    /// The absolute working directory.
    pub directory: PathBuf,
    /// `--file`.
    pub files: Vec<PathBuf>,
    /// `--env-file`.
    pub env_files: Vec<PathBuf>,
    /// `--project-name`.
    pub name: Option<String>,
    /// `--project-directory`.
    pub project_directory: Option<PathBuf>,
    /// The process's environment.
    pub environment: Variables,
    /// Access to files.
    pub read: Reader<'a>,
}

/// The merged files.
#[derive(Debug)]
pub struct Project {
    /// The project's name.
    pub name: String,
    /// The directory of the first file.
    pub(super) directory: PathBuf,
    /// The model, in the long syntax and with absolute paths.
    pub(super) model: Tree,
    /// The process's environment, and below it the variables of `.env`.
    pub(super) environment: Variables,
    pub(super) warnings: Vec<Diagnostic>,
}

/// Returns whether a document that was given as a manifest is a Compose file.
pub fn is_compose_file(document: &Tree) -> bool {
    document["kind"].is_null() && document["services"].is_object()
}

/// Returns the project's name. It reads no more than the name needs, so that `down` works with a broken file.
pub fn project_name(sources: &Sources<'_>) -> Result<String, Diagnostic> {
    match &sources.name {
        Some(name) => checked_name(name),
        None => Ok(Location::find(sources)?.name),
    }
}

/// Checks whether a Compose file is named, or exists in a default location.
pub fn has_files(sources: &Sources<'_>) -> bool {
    let start = sources.start();
    let names_none = |(variables, _): (Variables, _)| variables.get("COMPOSE_FILE").is_none_or(String::is_empty);
    !sources.files.is_empty()
        || default_files(sources.read, &start).is_ok()
        || !environment(sources, &start).is_ok_and(names_none)
}

impl Sources<'_> {
    /// Returns the directory in which the search for files starts.
    fn start(&self) -> PathBuf {
        let given = self.project_directory.as_deref();
        given.map_or(self.directory.clone(), |path| normalize::absolute(&self.directory, path))
    }
}

/// Reads and merges a project's files.
pub fn load(sources: &Sources<'_>) -> Result<Project, Diagnostic> {
    let Location { name, directory, files, mut environment, mut warnings } = Location::find(sources)?;
    environment.insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
    let mut loader = Loader { read: sources.read, interpolator: Interpolator::new(&environment) };
    let mut model = json!({});
    for file in &files {
        for mut document in loader.documents(file, &directory)? {
            let names: Vec<_> = document.tree["services"].as_object().into_iter().flat_map(|all| all.keys()).collect();
            if names.len() > SERVICES_MAX {
                return Err(Diagnostic::new(file.display(), format!("has more than {SERVICES_MAX} services")));
            }
            let extend = |name: &String| Ok((name.clone(), loader.extended(&document, name, 0)?));
            for (name, service) in names.into_iter().map(extend).collect::<Result<Vec<_>, Diagnostic>>()? {
                document.tree["services"][name] = service;
            }
            merge::merge(&mut model, document.tree, &document.replaced);
        }
    }
    warnings.extend(unset_warnings(&loader.interpolator));
    Ok(Project { name, directory, model, environment, warnings })
}

/// Returns a warning for each variable that was used without a value.
pub(super) fn unset_warnings(interpolator: &Interpolator<'_>) -> Vec<Diagnostic> {
    let warning = |name| Diagnostic::new(format!("${name}"), "the variable is not set; using an empty string");
    interpolator.unset.iter().map(warning).collect()
}

/// A project before its files are interpolated.
struct Location {
    name: String,
    directory: PathBuf,
    files: Vec<PathBuf>,
    environment: Variables,
    warnings: Vec<Diagnostic>,
}

impl Location {
    fn find(sources: &Sources<'_>) -> Result<Self, Diagnostic> {
        let absolute = |path: &Path| normalize::absolute(&sources.directory, path);
        let start = sources.start();
        let mut files: Vec<_> = sources.files.iter().map(|file| absolute(file)).collect();
        if files.is_empty() {
            files = match environment(sources, &start)?.0.get("COMPOSE_FILE").filter(|list| !list.is_empty()) {
                Some(list) => list.split(':').map(|file| absolute(Path::new(file))).collect(),
                None => default_files(sources.read, &start)?,
            };
        }
        let parent = files[0].parent().filter(|_| sources.project_directory.is_none());
        let directory = parent.map_or(start, Path::to_owned);
        let (environment, warnings) = environment(sources, &directory)?;
        let given = sources.name.as_ref().or(environment.get("COMPOSE_PROJECT_NAME")).filter(|name| !name.is_empty());
        let name = match given {
            Some(name) => name.clone(),
            None => default_name(sources.read, &files, &directory, &environment)?,
        };
        Ok(Self { name: checked_name(&name)?, directory, files, environment, warnings })
    }
}

fn default_files(read: Reader<'_>, start: &Path) -> Result<Vec<PathBuf>, Diagnostic> {
    for directory in start.ancestors() {
        let first = |names: [&str; 4]| {
            names.iter().map(|name| directory.join(name)).find(|path| read(path) != Ok(Entry::Missing))
        };
        if let Some(file) = first(FILE_NAMES) {
            return Ok([file].into_iter().chain(first(OVERRIDE_NAMES)).collect());
        }
    }
    Err(Diagnostic::new(start.display(), "no compose.yaml in this directory or above it: name a file with `-f`"))
}

/// Returns the variables for interpolation.
fn environment(sources: &Sources<'_>, directory: &Path) -> Result<(Variables, Vec<Diagnostic>), Diagnostic> {
    let mut files: Vec<_> = sources.env_files.iter().map(|file| sources.directory.join(file)).collect();
    let default = directory.join(".env");
    // A directory of that name is usually a Python environment.
    if files.is_empty() && !matches!((sources.read)(&default), Ok(Entry::Missing | Entry::Directory(_))) {
        files.push(default);
    }
    let mut interpolator = Interpolator::new(&sources.environment);
    for file in &files {
        let text = required_text(sources.read, file)?;
        interpolator.read_env_file(&text).map_err(|err| Diagnostic::new(file.display(), err))?;
    }
    let warnings = unset_warnings(&interpolator);
    Ok((interpolator.defined.into_iter().chain(sources.environment.clone()).collect(), warnings))
}

/// Returns the last `name` in the files, or else the directory's name, without the characters that a name cannot have.
fn default_name(
    read: Reader<'_>,
    files: &[PathBuf],
    directory: &Path,
    environment: &Variables,
) -> Result<String, Diagnostic> {
    let mut name = directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
    for file in files {
        for text in parse(read, file)?.iter().filter_map(|document| document["name"].as_str()) {
            let own = Interpolator::new(environment).interpolate(text).map_err(|err| Diagnostic::new("name", err))?;
            name = if own.is_empty() { name } else { own };
        }
    }
    let name: String = name.to_lowercase().chars().filter(|c| c.is_ascii_alphanumeric() || "_-".contains(*c)).collect();
    Ok(name.trim_matches(['_', '-']).to_owned())
}

fn checked_name(name: &str) -> Result<String, Diagnostic> {
    if is_label(name) && !name.contains(|c: char| c == '.' || c.is_ascii_uppercase()) {
        return Ok(name.to_owned());
    }
    let rule = "use at most 63 lowercase letters, digits, `-` and `_`, with a letter or digit at each end";
    Err(Diagnostic::new("name", format!("`{name}` is not a valid project name: {rule}; set one with `-p`")))
}

fn required_text(read: Reader<'_>, file: &Path) -> Result<String, Diagnostic> {
    read_text(read, file)?.ok_or_else(|| Diagnostic::new(file.display(), "no such file"))
}

fn parse(read: Reader<'_>, file: &Path) -> Result<Vec<Tree>, Diagnostic> {
    let text = required_text(read, file)?;
    let mut documents = dhow_yaml::read_as(&text, Dialect::Compose)
        .map_err(|err| Diagnostic::new(file.display(), format!("invalid YAML in {err}")))?;
    documents.retain(|document| !document.is_null());
    if !documents.iter().all(Tree::is_object) {
        return Err(Diagnostic::new(file.display(), "expected a map with the key `services`"));
    }
    Ok(documents)
}

/// One interpolated document in the long syntax.
struct Document {
    tree: Tree,
    /// The keys with `!reset` or `!override`.
    replaced: Vec<KeyPath>,
    /// The base of its relative paths.
    directory: PathBuf,
}

struct Loader<'a> {
    read: Reader<'a>,
    interpolator: Interpolator<'a>,
}

impl Loader<'_> {
    fn documents(&mut self, file: &Path, directory: &Path) -> Result<Vec<Document>, Diagnostic> {
        let in_file = |err: Diagnostic| Diagnostic::new(file.display(), err);
        let mut documents = Vec::new();
        for mut tree in parse(self.read, file)? {
            let replaced = merge::take_tags(&mut tree);
            self.interpolate(&mut tree, "").map_err(in_file)?;
            let home = self.interpolator.interpolate("${HOME:-}").unwrap_or_default();
            normalize::document(&mut tree, &normalize::Base { directory, home: &home }).map_err(in_file)?;
            documents.push(Document { tree, replaced, directory: directory.to_owned() });
        }
        Ok(documents)
    }

    fn interpolate(&mut self, tree: &mut Tree, path: &str) -> Result<(), Diagnostic> {
        match tree {
            Tree::String(text) => {
                *text = self.interpolator.interpolate(text).map_err(|err| Diagnostic::new(path, err))?;
            }
            Tree::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.interpolate(item, &format!("{path}[{index}]"))?;
                }
            }
            Tree::Object(fields) => {
                for (key, value) in fields {
                    self.interpolate(value, format!("{path}.{key}").trim_start_matches('.'))?;
                }
            }
            Tree::Null | Tree::Bool(_) | Tree::Number(_) => {}
        }
        Ok(())
    }

    /// Returns a service merged into the one that it extends.
    fn extended(&mut self, document: &Document, name: &str, depth: usize) -> Result<Tree, Diagnostic> {
        let fault = |message: &str| Diagnostic::new(format!("services.{name}.extends"), message);
        let mut service = document.tree["services"][name].clone();
        let Some(extends) = service.as_object_mut().and_then(|fields| fields.shift_remove("extends")) else {
            return Ok(service);
        };
        if depth == EXTENDS_MAX {
            return Err(fault(&format!(
                "services extend each other in a cycle, or more than {EXTENDS_MAX} levels deep"
            )));
        }
        let has_other_keys =
            extends.as_object().is_some_and(|all| all.keys().any(|key| key != "service" && key != "file"));
        let parent = extends.as_str().or(extends["service"].as_str()).filter(|_| !has_other_keys);
        let parent = parent.ok_or_else(|| fault("expected `service`, and optionally `file`"))?;
        let other = match extends["file"].as_str() {
            Some(file) => {
                let file = normalize::absolute(&document.directory, Path::new(file));
                Some(self.documents(&file, file.parent().unwrap_or(&file))?)
            }
            None => None,
        };
        let candidates = other.as_deref().unwrap_or(std::slice::from_ref(document));
        let source = candidates.iter().rfind(|source| source.tree["services"][parent].is_object());
        let source = source.ok_or_else(|| fault(&format!("the service `{parent}` is not defined")))?;
        let mut base = json!({"services": {name: self.extended(source, parent, depth + 1)?}});
        let replaced: Vec<_> = document.replaced.iter().filter(|path| path.len() > 2).cloned().collect();
        merge::merge(&mut base, json!({"services": {name: service}}), &replaced);
        Ok(base["services"][name].take())
    }
}
