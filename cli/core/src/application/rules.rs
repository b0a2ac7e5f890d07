//! The rules of each language's `doctor.toml`, which search an application's files line by line.

use dhow_languages::Applications;
use dhow_languages::sources::{Folder, Sources, code_lines, regex};
use serde::Deserialize;

use super::commands;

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
    /// The command of a Job.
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
    /// The lines are the commands that the files start, as a shell would get them.
    commands: bool,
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
    /// The result, with `$1` from `pattern`, and the file as `{path}`, `{package}` for Go or `{module}` for Python.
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

/// Returns the distinct values that the rules find, in order.
pub(super) fn hits(rules: &[Rule], folder: Folder<'_>, sources: &Sources) -> Vec<Hit> {
    let has = |text: &str, parts: &[String]| parts.iter().any(|part| text.contains(part));
    let in_sources = |parts| sources.files.iter().any(|(_, text)| has(text, parts));
    let mut hits: Vec<Hit> = Vec::new();
    for rule in
        rules.iter().filter(|rule| (rule.with.is_empty() || in_sources(&rule.with)) && !in_sources(&rule.unless))
    {
        let [files, pattern, except] = [&rule.files, &rule.pattern, &rule.except].map(|it| it.as_deref().map(regex));
        let named: Option<Vec<_>> = files.map(|files| {
            let paths = folder.paths.iter().filter(|path| files.is_match(path));
            paths.filter_map(|path| Some((path.clone(), folder.text(path)?))).collect()
        });
        let is_wanted = |text: &str| rule.text.is_empty() || has(text, &rule.text);
        for (path, text) in named.as_ref().unwrap_or(&sources.files).iter().filter(|(_, text)| is_wanted(text)) {
            let template = with_file(&rule.value, path);
            let mut add = |value: String, place: String| {
                if hits.iter().all(|hit| hit.value != value) {
                    hits.push(Hit { value, place });
                }
            };
            if rule.text.is_empty() && pattern.is_none() {
                add(template, path.clone());
                continue;
            }
            let commands = if rule.commands { commands::of(path, text) } else { Vec::new() };
            let lines = code_lines(if rule.commands { "" } else { text });
            let lines = lines.chain(commands.iter().map(|(number, line)| (*number, line.as_str())));
            for (number, line) in lines.filter(|(_, line)| is_wanted(line)) {
                let line = except.as_ref().map_or(line.into(), |except| except.replace_all(line, ""));
                let mut value = String::new();
                match pattern.as_ref().map(|pattern| pattern.captures(&line)) {
                    _ if !is_wanted(&line) => continue,
                    Some(Some(groups)) => groups.expand(&template, &mut value),
                    Some(None) => continue,
                    None => value.clone_from(&template),
                }
                add(value, format!("{path}:{number}"));
            }
        }
    }
    hits
}

fn with_file(value: &str, path: &str) -> String {
    let package = path.rsplit_once('/').map_or(".".to_owned(), |(folder, _)| format!("./{folder}"));
    let module = path.trim_start_matches("src/").trim_end_matches(".py");
    let module = module.trim_end_matches("/__init__").trim_end_matches("/__main__");
    value.replace("{path}", path).replace("{package}", &package).replace("{module}", &module.replace('/', "."))
}
