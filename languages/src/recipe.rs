//! The description of a component's build.

use crate::packing::{Packer, Packing};
use crate::selection::Selector;
use crate::settings::Settings;
use crate::templates::File;
use crate::tools::{Tool, Toolchain};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::Table;

/// The file that overrides a component's build.
pub const SETTINGS: &str = "dhow.toml";

/// The folder in a component that holds what Dhow adds to its build, such as the language's adapter.
pub const BUILD_DIRECTORY: &str = ".dhow";

/// The folder to which a build driver copies the program and its files.
pub const IMAGE: &str = ".dhow/image";

/// The default time limit of one build command, after which it is killed.
const TIMEOUT: Duration = Duration::from_secs(900);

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
    /// Selects the files that the build driver packs, if it asks for them.
    pub selector: Option<Function<Selector>>,
    pub packer: Packer,
    pub include: Vec<String>,
    sources: Option<Vec<String>>,
    watch: Vec<String>,
    pub ignore: Vec<String>,
    /// Tools beyond those that the commands name.
    pub(crate) tools: Vec<Tool>,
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
    /// The compiler's messages name the file.
    Reported(&'static Reporter),
    /// A file, a directory, or a pattern that matches one.
    Path(String),
    /// A static site in `dist` or `build`, or else the only `.wasm` file in those or in the component itself.
    Search,
}

/// A compiler that names its results on its standard output.
#[derive(Debug, PartialEq, Eq)]
pub struct Reporter {
    /// Finds the results in that text, given the component's folder.
    pub results: Function<Results>,
    /// The command if `dhow.toml` gives only the output.
    pub(crate) command: &'static str,
    /// The output if `dhow.toml` gives only the command.
    pub(crate) output: &'static str,
}

type Results = fn(&str, &Path) -> Vec<PathBuf>;

/// A language's function within a recipe. Comparisons skip it: it has no stable address, and the other fields imply it.
#[derive(Clone, Copy, Debug)]
pub struct Function<F>(pub F);

impl<F> PartialEq for Function<F> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<F> Eq for Function<F> {}

/// Derives a recipe from the text of a project file. `None` means that the file describes no program.
pub type Recognizer = fn(&str, Read<'_>, Profile) -> Result<Option<Recipe>, String>;

impl Recipe {
    /// Applies `dhow.toml`.
    pub fn with_settings(mut self, Settings { name, app, build }: Settings, read: Read<'_>) -> Self {
        if let Some(command) = build.command {
            self.steps = vec![Step { command, ..Step::default() }];
            if let Output::Reported(reporter) = self.output {
                self.output = Output::Path(reporter.output.to_owned());
            }
        }
        if let Some(output) = build.output {
            if let Output::Reported(reporter) = self.output {
                self.steps = Self::new(&[reporter.command], Output::Search).steps;
            }
            self.output = Output::Path(output);
        }
        // A step's own variables come last, and so take precedence.
        for step in &mut self.steps {
            step.env.splice(..0, build.env.clone());
        }
        self.tools.extend(Toolchain::all().filter_map(|it| (it.of_files)(read)));
        self.ignore.extend(build.ignore);
        self.include.extend(app.into_iter().flat_map(|app| app.include));
        let timeout = build.timeout_seconds.map_or(self.timeout, |seconds| Duration::from_secs(seconds.into()));
        Self { name, watch: build.watch, sources: build.sources, timeout, ..self }
    }

    /// The files that get into the image beside the program.
    pub fn packing(&self) -> Packing {
        let outputs = match &self.output {
            Output::Search => vec!["dist".to_owned(), "build".to_owned()],
            Output::Path(path) if !path.ends_with(".wasm") && !path.ends_with(".toml") => vec![path.clone()],
            Output::Path(_) | Output::Reported(_) => Vec::new(),
        };
        Packing { packer: self.packer, include: self.include.clone(), outputs, sources: self.sources.clone() }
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
            Output::Path(_) | Output::Reported(_) => Vec::new(),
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

    /// A build with the default settings.
    pub fn new(commands: &[&str], output: Output) -> Self {
        let steps = commands.iter().map(|command| Step { command: (*command).to_owned(), ..Step::default() }).collect();
        Self {
            name: None,
            files: vec![],
            setup: None,
            steps,
            output,
            selector: None,
            packer: Packer::Output,
            include: vec![],
            sources: None,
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

/// Parses a project file in TOML.
pub fn table(text: &str) -> Result<Table, String> {
    toml::from_str(text).map_err(|err| err.to_string().trim_end().to_owned())
}

/// A hash for detecting changes. It may differ between releases, and is no protection against tampering.
pub fn fingerprint(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
