//! The rules of each language's `doctor.toml`, which search an application's files line by line.

use dhow_languages::Applications;
use dhow_languages::sources::{Folder, Sources, code_lines, regex};
use serde::Deserialize;
use serde_json::Value as Tree;

/// A language's rules. Where one value is needed, the first hit of the first rule decides.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Rules {
    /// The meaning of `entry`, for messages.
    pub(super) entry_is: String,
    /// Signs of a toolchain for WebAssembly, or of a copied adapter.
    pub(super) own_build: Vec<Rule>,
    /// Signs that the program needs no adapter. The value is the entry that a build without `[app]` compiles.
    pub(super) plain_entry: Vec<Rule>,
    pub(super) name: Vec<Rule>,
    /// The entry that a command starts. These rules get the commands of the Dockerfile, the Procfile and their `files`.
    pub(super) start: Vec<Rule>,
    /// Guesses of the entry, for a project that states none.
    pub(super) entry: Vec<Rule>,
    pub(super) framework: Vec<Rule>,
    pub(super) port: Vec<Rule>,
    pub(super) include: Vec<Rule>,
    /// A regular expression for the paths that the build packs without `include`.
    pub(super) packed: Option<String>,
    /// Source text that starts with the path of a file or folder that the program reads.
    pub(super) reads: Vec<Rule>,
    /// Likewise, with a list of such paths.
    pub(super) reads_each: Vec<Rule>,
    /// Relative paths that a computed read may use, such as the defaults of flags.
    pub(super) defaults: Vec<Rule>,
    /// Source text that starts with the path of a file that the program writes. Other text counts as a computed path.
    pub(super) writes: Vec<Rule>,
    /// Source text that starts with the path of a folder that the program creates.
    pub(super) folder: Vec<Rule>,
    /// Likewise, of a SQLite database that it opens.
    pub(super) database: Vec<Rule>,
    /// Likewise, of a database that a computed path may name.
    pub(super) database_defaults: Vec<Rule>,
    pub(super) sqlite: Vec<Rule>,
    pub(super) postgres: Vec<Rule>,
    /// Shell scripts that may migrate a database.
    pub(super) script: Vec<Rule>,
    /// The command of a Job. These rules get the commands of those scripts, and the other steps of an entry point.
    pub(super) migration_step: Vec<Rule>,
    /// Likewise, if no such command is a migration.
    pub(super) migration: Vec<Rule>,
    /// Names of dependencies that the build replaces or the program does not use, separated by spaces.
    pub(super) unused: Vec<Rule>,
}

/// A search for lines that are not comments. Without `text` and `pattern`, it finds the files themselves.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Rule {
    /// A regular expression for paths. The default is the sources that the entry reaches.
    files: Option<String>,
    /// The lines are the strings at these pointers in a JSON file, or in the objects there.
    json: Vec<String>,
    /// The line has one of these. It is much faster than `pattern` alone.
    text: Vec<String>,
    /// A regular expression that the line matches.
    pattern: Option<String>,
    /// A regular expression for parts of the line to ignore.
    except: Option<String>,
    /// The rule applies only if a source has one of these.
    with: Vec<String>,
    /// The rule does not apply if a source has one of these.
    unless: Vec<String>,
    /// The result, with `$1` from `pattern`, and the file as `{path}`, or as `{module}` for Python.
    value: String,
}

/// The first occurrence of a value.
pub(super) struct Hit {
    pub(super) value: String,
    /// The path, with the line's number if there is one.
    pub(super) place: String,
}

impl Rules {
    pub(super) fn of(support: &Applications) -> Self {
        toml::from_str(&support.rules()).expect("the embedded rules are valid")
    }
}

impl Rule {
    /// The paths and texts that `files` selects.
    pub(super) fn files(&self, folder: Folder<'_>) -> Option<Vec<(String, String)>> {
        let files = regex(self.files.as_deref()?);
        let paths = folder.paths.iter().filter(|path| files.is_match(path));
        Some(paths.filter_map(|path| Some((path.clone(), folder.text(path)?))).collect())
    }

    /// The value for one command.
    pub(super) fn apply(&self, command: &str) -> Option<String> {
        self.matcher()(command, &self.value)
    }

    /// Returns a function that fills a template from a line.
    fn matcher(&self) -> impl Fn(&str, &str) -> Option<String> {
        let [pattern, except] = [&self.pattern, &self.except].map(|it| it.as_deref().map(regex));
        move |line, template| {
            let line = except.as_ref().map_or(line.into(), |except| except.replace_all(line, ""));
            let mut value = String::new();
            match &pattern {
                _ if !self.is_wanted(&line) => return None,
                Some(pattern) => pattern.captures(&line)?.expand(template, &mut value),
                None => value.push_str(template),
            }
            Some(value)
        }
    }

    fn is_wanted(&self, text: &str) -> bool {
        self.text.is_empty() || has(text, &self.text)
    }

    /// The strings that `json` selects.
    fn strings(&self, text: &str) -> Vec<String> {
        let tree: Tree = serde_json::from_str(text).unwrap_or_default();
        let values = self.json.iter().filter_map(|pointer| tree.pointer(pointer));
        let values = values.flat_map(|it| it.as_object().map_or(vec![it], |object| object.values().collect()));
        values.filter_map(Tree::as_str).map(str::to_owned).collect()
    }
}

/// Returns the distinct values that the rules find, in order.
pub(super) fn hits(rules: &[Rule], folder: Folder<'_>, sources: &Sources) -> Vec<Hit> {
    let in_sources = |parts| sources.files.iter().any(|(_, text)| has(text, parts));
    let mut hits: Vec<Hit> = Vec::new();
    let mut add = |value: String, place: String| {
        if hits.iter().all(|hit| hit.value != value) {
            hits.push(Hit { value, place });
        }
    };
    for rule in
        rules.iter().filter(|rule| (rule.with.is_empty() || in_sources(&rule.with)) && !in_sources(&rule.unless))
    {
        let named = rule.files(folder);
        let value_of = rule.matcher();
        for (path, text) in named.as_ref().unwrap_or(&sources.files).iter().filter(|(_, text)| rule.is_wanted(text)) {
            let template = with_file(&rule.value, path);
            if !rule.json.is_empty() {
                let values = rule.strings(text).into_iter().filter_map(|line| value_of(&line, &template));
                values.for_each(|value| add(value, path.clone()));
            } else if rule.text.is_empty() && rule.pattern.is_none() {
                add(template, path.clone());
            } else {
                for (number, line) in code_lines(text).filter(|(_, line)| rule.is_wanted(line)) {
                    value_of(line, &template).into_iter().for_each(|value| add(value, format!("{path}:{number}")));
                }
            }
        }
    }
    hits
}

fn has(text: &str, parts: &[String]) -> bool {
    parts.iter().any(|part| text.contains(part))
}

fn with_file(value: &str, path: &str) -> String {
    let module = path.trim_start_matches("src/").trim_end_matches(".py");
    let module = module.trim_end_matches("/__init__").trim_end_matches("/__main__");
    value.replace("{path}", path).replace("{module}", &module.replace('/', "."))
}
