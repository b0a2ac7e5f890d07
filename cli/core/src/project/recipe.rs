//! Recognizes the kind of a component from its files, and decides how it is built.

mod go;
mod node;
mod python;

use super::packing::{Packer, Packing};
use super::settings::Settings;
use super::tools::Tool;
use crate::templates::File;
use crate::yaml;
use std::time::Duration;
use toml::{Table, Value};

/// The file that overrides a component's build.
pub const SETTINGS: &str = "dhow.toml";

/// The folder in a component that holds what Dhow adds to its build, such as the language's adapter.
pub const BUILD_DIRECTORY: &str = ".dhow";

/// The folder to which Go's build copies the program and its files.
pub const GO_IMAGE: &str = ".dhow/image";

/// The files that make a folder a component, for messages.
pub const MARKERS: &str =
    "dhow.toml, spin.toml, .wash/config.yaml, Cargo.toml, package.json, pyproject.toml, go.mod or index.html";

/// The files that a recipe is derived from.
pub const PROJECT_FILES: [&str; 7] =
    [SETTINGS, "spin.toml", ".wash/config.yaml", "Cargo.toml", "package.json", "pyproject.toml", "go.mod"];

/// The default time limit of one build command, after which it is killed.
const TIMEOUT: Duration = Duration::from_secs(900);

const CARGO_BUILD: &str = "cargo build --target wasm32-wasip2";

/// The release profile with source lines for traps, and without the settings that make a rebuild slow.
const CARGO_DEVELOPMENT: &str = "--profile dhow-dev --config 'profile.dhow-dev.inherits=\"release\"' \
    --config 'profile.dhow-dev.debug=\"line-tables-only\"' --config profile.dhow-dev.strip=false \
    --config profile.dhow-dev.lto=false --config profile.dhow-dev.incremental=true \
    --config profile.dhow-dev.codegen-units=256";

/// Reads a file of the component by its relative path.
pub type Read<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The use of a build's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// `dhow build` and `dhow deploy`.
    Release,
    /// `dhow dev`.
    Development,
}

/// A language whose adapter a build adds, if `dhow.toml` has the table `[app]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Language {
    Go,
    Python,
    JavaScript,
}

impl Language {
    /// All languages, by precedence.
    pub const ALL: [Self; 3] = [Self::Go, Self::Python, Self::JavaScript];

    /// The form of an entry tells its language. Files cannot, because a `package.json` may only build assets.
    pub fn of_entry(entry: &str) -> Self {
        match entry.rsplit_once('.') {
            _ if entry.contains(':') => Self::Python,
            Some((_, "js" | "mjs" | "cjs" | "jsx" | "ts" | "mts" | "cts" | "tsx")) => Self::JavaScript,
            _ => Self::Go,
        }
    }

    fn recipe(self, read: Read<'_>, profile: Profile) -> Result<Option<Recipe>, RecipeError> {
        let (file, recognize): (_, Recognizer) = match self {
            Self::Go => ("go.mod", go::recipe),
            Self::Python => ("pyproject.toml", python::recipe),
            Self::JavaScript => ("package.json", node::recipe),
        };
        let missing = || format!("`entry` in {SETTINGS} has the form for {self:?}, which needs this file");
        let text = read(file).or((self == Self::Python).then(String::new)).ok_or_else(missing);
        text.and_then(|text| recognize(&text, read, profile)).map_err(|problem| RecipeError { file, problem })
    }
}

/// A component's build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipe {
    /// The image name, if it is not the folder's.
    pub name: Option<String>,
    /// The files to write below [`BUILD_DIRECTORY`], before any command.
    pub files: Vec<File>,
    /// The installation of dependencies, before the steps.
    pub setup: Option<Setup>,
    /// The commands, in order.
    pub steps: Vec<Step>,
    /// The location of the result.
    pub output: Output,
    /// The time limit of each command.
    pub timeout: Duration,
    packer: Packer,
    include: Vec<String>,
    watch: Vec<String>,
    ignore: Vec<String>,
    /// Tools beyond those that the commands name.
    tools: Vec<Tool>,
}

/// A command that runs again only when its input changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    /// The command.
    pub step: Step,
    /// The file that records the `input` of the last successful run.
    pub stamp: &'static str,
    /// A fingerprint of the dependencies.
    pub input: u64,
    /// A directory that the steps get at the front of `PATH`, as an active Python virtual environment.
    pub virtual_env: Option<&'static str>,
}

/// A shell command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The argument of `sh -c`.
    pub command: String,
    /// The working directory, relative to the component.
    pub directory: String,
    /// Further environment variables.
    pub env: Vec<(String, String)>,
}

/// The location of a build's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Cargo's JSON messages name the file.
    Cargo,
    /// A file, a directory, or a pattern that matches one.
    Path(String),
    /// A static site in `dist` or `build`, or else the only `.wasm` file in those or in the component itself.
    Search,
}

/// A project file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file}: {problem}")]
pub struct RecipeError {
    file: &'static str,
    problem: String,
}

/// Derives a recipe from the text of a project file. `None` means that the file describes no program.
type Recognizer = fn(&str, Read<'_>, Profile) -> Result<Option<Recipe>, String>;

/// The project files, by precedence.
const KINDS: [(&str, Recognizer); 7] = [
    ("spin.toml", spin),
    (".wash/config.yaml", wash),
    ("Cargo.toml", cargo),
    ("package.json", node::recipe),
    ("pyproject.toml", python::recipe),
    ("go.mod", go::recipe),
    ("index.html", |_, _, _| Ok(Some(Recipe::new(&[], Output::Path(".".to_owned()))))),
];

impl Recipe {
    /// Returns `None` if the folder is not a component.
    pub fn detect(read: Read<'_>, profile: Profile) -> Result<Option<Self>, RecipeError> {
        let read = |path: &str| read(path).map(|text| text.trim_start_matches('\u{feff}').to_owned());
        let in_settings = |problem| RecipeError { file: SETTINGS, problem };
        let settings = read(SETTINGS).map(|text| Settings::parse(&text)).transpose().map_err(in_settings)?;
        // A given output is in the directory of the release profile.
        let has_output = settings.as_ref().is_some_and(|settings| settings.build.output.is_some());
        let profile = if has_output { Profile::Release } else { profile };
        let entry = settings.as_ref().and_then(|settings| settings.app.as_ref()?.entry.as_deref());
        let mut found = entry.map_or(Ok(None), |entry| Language::of_entry(entry).recipe(&read, profile))?;
        for (file, recognize) in KINDS {
            if let Some(text) = read(file).filter(|_| found.is_none()) {
                found = recognize(&text, &read, profile).map_err(|problem| RecipeError { file, problem })?;
            }
        }
        let Some(Settings { name, app, build }) = settings else { return Ok(found) };
        if found.is_none() && build.command.is_none() && build.output.is_none() {
            return Err(in_settings("the folder has no known project file, so `[build]` needs a `command`".to_owned()));
        }
        let mut recipe = found.unwrap_or_else(|| Self::new(&[], Output::Search));
        if let Some(command) = build.command {
            recipe.steps = vec![Step { command, ..Step::default() }];
            if recipe.output == Output::Cargo {
                recipe.output = Output::Path("target/wasm32-wasip*/release/*.wasm".to_owned());
            }
        }
        if let Some(output) = build.output {
            if recipe.output == Output::Cargo {
                recipe.steps = Self::new(&[&format!("{CARGO_BUILD} --release")], Output::Cargo).steps;
            }
            recipe.output = Output::Path(output);
        }
        recipe.tools.extend(read("Makefile").filter(|text| text.contains("WASI_SDK_PATH")).map(|_| Tool::wasi_sdk()));
        recipe.ignore.extend(build.ignore);
        recipe.include.extend(app.into_iter().flat_map(|app| app.include));
        let timeout = build.timeout_seconds.map_or(TIMEOUT, |seconds| Duration::from_secs(seconds.into()));
        Ok(Some(Self { name, watch: build.watch, timeout, ..recipe }))
    }

    /// The files that get into the image beside the program.
    pub fn packing(&self) -> Packing {
        let outputs = match &self.output {
            Output::Search => vec!["dist".to_owned(), "build".to_owned()],
            Output::Path(path) if !path.ends_with(".wasm") && !path.ends_with(".toml") => vec![path.clone()],
            Output::Path(_) | Output::Cargo => Vec::new(),
        };
        Packing { packer: self.packer, include: self.include.clone(), outputs }
    }

    /// The patterns of the files to watch. Empty means all that are not ignored.
    pub fn watched(&self) -> Vec<&str> {
        match &self.output {
            // Without a build, the result itself is what changes.
            Output::Path(path) if self.steps.is_empty() && self.watch.is_empty() && !is_source(path) => vec![path],
            _ => self.watch.iter().map(String::as_str).collect(),
        }
    }

    /// The build's results and the user's exclusions, in the syntax of `.gitignore`.
    pub fn unwatched(&self) -> Vec<String> {
        let results = match &self.output {
            Output::Search => ["/dist/", "/build/*.wasm", "/*.wasm"].map(str::to_owned).to_vec(),
            Output::Path(path) if !self.steps.is_empty() && !is_source(path) => {
                vec![format!("/{}", path.trim_start_matches("./"))]
            }
            Output::Path(_) | Output::Cargo => Vec::new(),
        };
        let added = (!self.files.is_empty() || !self.packing().is_empty()).then(|| format!("/{BUILD_DIRECTORY}/"));
        results.into_iter().chain(added).chain(self.ignore.iter().cloned()).collect()
    }

    /// The tools that the build needs, without duplicates.
    pub fn tools(&self) -> Vec<Tool> {
        let steps = self.setup.iter().map(|setup| &setup.step).chain(&self.steps);
        let has_own_path = self.setup.as_ref().is_some_and(|setup| setup.virtual_env.is_some());
        let named =
            steps.take(if has_own_path { 1 } else { usize::MAX }).flat_map(|step| Tool::of_command(&step.command));
        let mut tools = Vec::new();
        for tool in named.chain(self.tools.iter().cloned()) {
            if !tools.contains(&tool) {
                tools.push(tool);
            }
        }
        tools
    }

    fn new(commands: &[&str], output: Output) -> Self {
        let steps = commands.iter().map(|command| Step { command: (*command).to_owned(), ..Step::default() }).collect();
        Self {
            name: None,
            files: vec![],
            setup: None,
            steps,
            output,
            packer: Packer::Output,
            include: vec![],
            watch: vec![],
            ignore: vec![],
            timeout: TIMEOUT,
            tools: vec![],
        }
    }
}

/// Checks for an output that is the component itself.
fn is_source(output: &str) -> bool {
    matches!(output, "." | "spin.toml")
}

pub(super) fn table(text: &str) -> Result<Table, String> {
    toml::from_str(text).map_err(|err| err.to_string().trim_end().to_owned())
}

fn spin(text: &str, read: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    let manifest = table(text)?;
    let components: Vec<&Value> = match manifest.get("component") {
        Some(Value::Table(by_name)) => by_name.values().collect(),
        Some(Value::Array(version_1)) => version_1.iter().collect(),
        _ => Vec::new(),
    };
    let mut recipe = Recipe::new(&[], Output::Path("spin.toml".to_owned()));
    recipe.packer = Packer::Spin;
    for component in components {
        let files = component.get("files").and_then(Value::as_array).into_iter().flatten();
        recipe.include.extend(files.filter_map(|it| it.get("source").unwrap_or(it).as_str()).map(str::to_owned));
        let Some(build) = component.get("build") else { continue };
        let commands = match build.get("command") {
            Some(Value::Array(commands)) => commands.iter().collect(),
            command => Vec::from_iter(command),
        };
        for command in commands {
            let command = command.as_str().ok_or("`build.command` must be a string or a list of strings")?;
            let command = with_current_target(command, read);
            let directory = build.get("workdir").and_then(Value::as_str).unwrap_or_default().to_owned();
            recipe.steps.push(Step { command, directory, env: Vec::new() });
        }
        let source = component.get("source").and_then(Value::as_str);
        recipe.ignore.extend(source.map(|source| format!("/{}", source.trim_start_matches("./"))));
    }
    Ok(Some(recipe))
}

/// Replaces `wasm32-wasi`, which Rust 1.84 removed, unless the project selects a toolchain by its version.
fn with_current_target(command: &str, read: Read<'_>) -> String {
    let toolchain = read("rust-toolchain.toml").or_else(|| read("rust-toolchain")).unwrap_or_default();
    let is_pinned = command.contains("cargo +1.") || toolchain.contains("1.") || toolchain.contains("nightly-");
    if is_pinned || !command.contains("cargo ") {
        return command.to_owned();
    }
    let words = command.split_inclusive([' ', '/', '=']);
    words
        .map(
            |word| {
                if word.contains("wasm32-wasip") {
                    word.to_owned()
                } else {
                    word.replace("wasm32-wasi", "wasm32-wasip1")
                }
            },
        )
        .collect()
}

fn wash(text: &str, _: Read<'_>, _: Profile) -> Result<Option<Recipe>, String> {
    let config = yaml::read(text).map_err(|err| err.to_string())?.into_iter().next().unwrap_or_default();
    let build = &config["build"];
    let Some(command) = build["command"].as_str() else { return Ok(None) };
    let path = build["component_path"].as_str();
    let mut recipe = Recipe::new(&[command], path.map_or(Output::Search, |path| Output::Path(path.to_owned())));
    let given = build["env"].as_object().into_iter().flatten();
    let given =
        given.map(|(name, value)| (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    let own = ("WASH_COMPONENT_PATH".to_owned(), path.unwrap_or("app.wasm").to_owned());
    recipe.steps[0].env = given.chain([own]).collect();
    Ok(Some(recipe))
}

fn cargo(text: &str, read: Read<'_>, profile: Profile) -> Result<Option<Recipe>, String> {
    let manifest = table(text)?;
    let types = manifest.get("lib").and_then(|lib| lib.get("crate-type").or(lib.get("crate_type"))?.as_array());
    let is_cdylib = types.into_iter().flatten().any(|kind| kind.as_str() == Some("cdylib"));
    let is_program = is_cdylib || manifest.contains_key("bin") || read("src/main.rs").is_some();
    let profile = if profile == Profile::Development { CARGO_DEVELOPMENT } else { "--release" };
    let command = format!("{CARGO_BUILD} {profile} --message-format json-render-diagnostics");
    Ok((manifest.contains_key("package") && is_program).then(|| Recipe::new(&[&command], Output::Cargo)))
}

#[cfg(test)]
mod tests;
