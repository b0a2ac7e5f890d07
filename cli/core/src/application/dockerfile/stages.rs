//! Applies the instructions of a Dockerfile, stage by stage.

mod copy;

use super::start::{self, Start};
use super::{Image, Layout, Listing, Omission, Run, Variables, resolve};
use crate::application::shell::{self, COMPUTED, Scope};
use dhow_languages::sources::{Folder, regex};
use dhow_languages::templates::existing::Port;
use parse_dockerfile::{Command, Instruction, JsonOrStringArray, Keyword, RunInstruction, UnescapedString};
use std::collections::{BTreeMap, BTreeSet};

/// The limits of a Dockerfile, each several times what large ones need. One that exceeds them is not translated.
const BYTES_MAX: usize = 256 * 1024;
const INSTRUCTIONS_MAX: usize = 2000;
const STAGES_MAX: usize = 100;
const COPIES_MAX: usize = 10_000;
const FOLDERS_MAX: usize = 1000;
const PATHS_BYTES_MAX: usize = 1024 * 1024;
const VARIABLES_BYTES_MAX: usize = 64 * 1024;

/// The commands of `RUN` that are searched for the build's settings. Further ones are not considered.
const RUNS_MAX: usize = 256;

/// A word of `ENV` or `ARG`.
const WORD: &str = r#"(?:"(?:\\.|[^"\\])*"|'[^']*'|\$\{[^}]*\}|\\.|\S)+"#;

/// The names of stages that are not meant for production, even if they come last.
const NOT_FINAL: [&str; 8] = ["debug", "dev", "develop", "development", "lint", "local", "test", "tests"];

/// The names of stages that are meant for production, even if others follow.
const PRODUCTION: [&str; 3] = ["prod", "production", "release"];

/// An empty list resets `ENTRYPOINT` or `CMD`, but the parser takes only its other spelling.
const RESET: &str = r"(?im)^([ \t]*(?:ENTRYPOINT|CMD)[ \t]+)\[[ \t]*\]";

const UNKNOWN_VALUE: &str = "These need a build argument without a default, or a variable of the base image";

/// The state that a stage passes on to those that are built from it.
#[derive(Clone, Default)]
struct Stage {
    name: String,
    line: usize,
    directory: (String, usize),
    variables: Variables,
    arguments: BTreeMap<String, String>,
    entry_point: Option<(Vec<String>, usize)>,
    command: Option<(Vec<String>, usize)>,
    ports: Vec<(Port, usize)>,
    volumes: Vec<(String, usize)>,
    created: Vec<(String, usize)>,
    layout: Layout,
    /// The stages that contribute to it, including itself.
    used: BTreeSet<usize>,
}

/// The findings of all stages, each with its stage's index.
struct Reader<'a> {
    listing: &'a Listing,
    global_arguments: BTreeMap<String, String>,
    done: Vec<Stage>,
    stage: Stage,
    sources: Vec<(usize, String)>,
    runs: Vec<(usize, Run)>,
    omitted: Vec<(usize, usize, &'static str)>,
}

/// Reads the Dockerfile at a path of the project.
pub(super) fn read(path: &str, folder: Folder<'_>, listing: &Listing) -> Result<Image, Omission> {
    let failure = |line, problem: &str| Omission::new(path, line, problem, "The whole Dockerfile is left out");
    let text =
        folder.text(path).ok_or_else(|| failure(1, "it cannot be read, or is a link that leads out of the project"))?;
    if text.len() > BYTES_MAX {
        return Err(failure(1, &format!("it has more than {BYTES_MAX} bytes")));
    }
    let text = regex(RESET).replace_all(&text, r#"${1}[""]"#).into_owned();
    let parsed = parse_dockerfile::parse(&text).map_err(|err| failure(err.line(), &err.to_string()))?;
    if parsed.instructions.len() > INSTRUCTIONS_MAX {
        return Err(failure(1, &format!("it has more than {INSTRUCTIONS_MAX} instructions")));
    }
    if parsed.parser_directives.escape.as_ref().is_some_and(|it| it.value.value != '\\') {
        return Err(failure(1, "it has the escape character of Windows images"));
    }
    let breaks: Vec<_> = text.match_indices('\n').map(|(at, _)| at).collect();
    let mut reader = Reader {
        listing,
        global_arguments: BTreeMap::new(),
        done: Vec::new(),
        stage: Stage::default(),
        sources: Vec::new(),
        runs: Vec::new(),
        omitted: Vec::new(),
    };
    for instruction in &parsed.instructions {
        let line = keyword(instruction).map_or(1, |it| breaks.partition_point(|at| *at < it.span.start) + 1);
        if let Err(reason) = reader.apply(instruction, line) {
            reader.omitted.push((reader.done.len(), line, reason));
        }
        if let Some(limit) = reader.exceeded_limit() {
            return Err(failure(line, &format!("it has more than {limit}")));
        }
    }
    Ok(reader.finish(Image { path: path.to_owned(), text: text.clone(), ..Image::default() }, folder))
}

fn keyword<'a>(instruction: &'a Instruction<'_>) -> Option<&'a Keyword> {
    Some(match instruction {
        Instruction::Add(it) => &it.add,
        Instruction::Arg(it) => &it.arg,
        Instruction::Cmd(it) => &it.cmd,
        Instruction::Copy(it) => &it.copy,
        Instruction::Entrypoint(it) => &it.entrypoint,
        Instruction::Env(it) => &it.env,
        Instruction::Expose(it) => &it.expose,
        Instruction::From(it) => &it.from,
        Instruction::Healthcheck(it) => &it.healthcheck,
        Instruction::Label(it) => &it.label,
        Instruction::Maintainer(it) => &it.maintainer,
        Instruction::Onbuild(it) => &it.onbuild,
        Instruction::Run(it) => &it.run,
        Instruction::Shell(it) => &it.shell,
        Instruction::Stopsignal(it) => &it.stopsignal,
        Instruction::User(it) => &it.user,
        Instruction::Volume(it) => &it.volume,
        Instruction::Workdir(it) => &it.workdir,
        _ => return None,
    })
}

impl Reader<'_> {
    /// Returns the reason if the instruction, or a part of it, is not translated.
    fn apply(&mut self, instruction: &Instruction<'_>, line: usize) -> Result<(), &'static str> {
        match instruction {
            Instruction::From(it) => self.begin(&it.image.value, it.as_.as_ref().map_or("", |it| &it.1.value), line),
            Instruction::Arg(it) => self.declare(&it.arguments.value),
            Instruction::Env(it) => return self.assign(&it.arguments.value, line),
            Instruction::Workdir(it) => {
                self.stage.directory = (resolve(&self.stage.directory.0, &self.value(&it.arguments.value)), line);
                if self.stage.directory.0.contains(COMPUTED) {
                    return Err(UNKNOWN_VALUE);
                }
            }
            Instruction::Cmd(it) => {
                self.stage.command = Some((command(&it.arguments), line)).filter(|it| !it.0.is_empty())
            }
            Instruction::Entrypoint(it) => {
                self.stage.entry_point = Some((command(&it.arguments), line)).filter(|it| !it.0.is_empty());
                // Docker drops the `CMD` of the base image.
                self.stage.command.take_if(|(_, own)| *own < self.stage.line);
            }
            Instruction::Expose(it) => return self.expose(&it.arguments, line),
            Instruction::Volume(it) => {
                let paths = match &it.arguments {
                    JsonOrStringArray::Json(paths) => &paths.value,
                    JsonOrStringArray::String(paths) => paths,
                };
                let paths: Vec<_> =
                    paths.iter().map(|it| resolve(&self.stage.directory.0, &self.value(&it.value))).collect();
                let known = paths.iter().filter(|path| !path.contains(COMPUTED));
                self.stage.volumes.extend(known.map(|path| (path.clone(), line)));
                return if paths.concat().contains(COMPUTED) { Err(UNKNOWN_VALUE) } else { Ok(()) };
            }
            Instruction::Copy(it) => return self.copy(&it.options, &it.src, &it.dest, line),
            Instruction::Add(it) => return self.copy(&it.options, &it.src, &it.dest, line),
            Instruction::Run(it) => {
                self.run(it, line);
                return Err("Dhow runs no steps of a Dockerfile. `dhow build` installs dependencies and compiles");
            }
            Instruction::Healthcheck(_) => return Err("Kubernetes ignores health checks. Give the Deployment a probe"),
            _ => return Err("These have no effect on Dhow"),
        }
        Ok(())
    }

    fn exceeded_limit(&self) -> Option<String> {
        let Stage { variables, arguments, layout, created, volumes, ports, .. } = &self.stage;
        let paths =
            layout.copies.iter().map(|copy| &copy.to).chain(created.iter().chain(volumes).map(|(path, _)| path));
        let values = variables.iter().map(|(name, (value, _))| (name, value)).chain(arguments);
        let amounts = [
            (self.done.len() + 1, STAGES_MAX, "stages"),
            (layout.copies.len(), COPIES_MAX, "copied paths in a stage"),
            (created.len() + volumes.len() + ports.len(), FOLDERS_MAX, "folders and ports in a stage"),
            (paths.map(String::len).sum(), PATHS_BYTES_MAX, "bytes of paths in a stage"),
            (values.map(|(name, value)| name.len() + value.len()).sum(), VARIABLES_BYTES_MAX, "bytes of variables"),
        ];
        amounts.iter().find(|(amount, limit, _)| amount > limit).map(|(_, limit, unit)| format!("{limit} {unit}"))
    }

    fn begin(&mut self, base: &str, name: &str, line: usize) {
        let previous = std::mem::take(&mut self.stage);
        if previous.line == 0 {
            self.global_arguments = previous.arguments;
        } else {
            self.done.push(previous);
        }
        let variable = |name: &str| self.global_arguments.get(name).cloned();
        let base = shell::expand_whole(base, Scope { variable: &variable, arguments: None });
        let base = self.done.iter().find(|stage| stage.name.eq_ignore_ascii_case(&base) && !base.is_empty());
        self.stage = Stage { name: name.to_owned(), line, ..base.cloned().unwrap_or_default() };
        self.stage.used.insert(self.done.len());
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.stage.variables.get(name).map(|(value, _)| value).or(self.stage.arguments.get(name)).cloned()
    }

    fn value(&self, word: &str) -> String {
        shell::expand_whole(word, Scope { variable: &|name| self.variable(name), arguments: None })
    }

    fn declare(&mut self, text: &str) {
        for word in regex(WORD).find_iter(text).map(|it| it.as_str()) {
            let value = match word.split_once('=') {
                Some((name, value)) => Some((name, self.value(value))),
                None => self.global_arguments.get(word).map(|value| (word, value.clone())),
            };
            self.stage.arguments.extend(value.map(|(name, value)| (name.to_owned(), value)));
        }
    }

    fn assign(&mut self, text: &str, line: usize) -> Result<(), &'static str> {
        let word = regex(WORD);
        let pairs: Option<Vec<_>> = match text.split_once(char::is_whitespace) {
            Some((name, value)) if !name.contains('=') => Some(vec![(name, value.trim_start())]),
            _ => word.find_iter(text).map(|it| it.as_str().split_once('=')).collect(),
        };
        let pairs = pairs.ok_or("These are not of the form `NAME=value`")?;
        // All values of one line see the variables of the lines before it.
        let pairs: Vec<_> = pairs.into_iter().map(|(name, it)| (self.value(name), (self.value(it), line))).collect();
        self.stage.variables.extend(pairs);
        Ok(())
    }

    fn expose(&mut self, words: &[UnescapedString<'_>], line: usize) -> Result<(), &'static str> {
        let mut result = Ok(());
        let words: Vec<_> = words.iter().map(|it| self.value(&it.value).to_ascii_lowercase()).collect();
        for word in words.iter().flat_map(|it| it.split_whitespace()) {
            let (number, protocol) = word.split_once('/').unwrap_or((word, "tcp"));
            match (number.parse(), protocol) {
                (Ok(number @ 1..), "tcp" | "udp") => {
                    self.stage.ports.push((Port { number, is_udp: protocol == "udp" }, line))
                }
                _ if word.contains(COMPUTED) => result = Err(UNKNOWN_VALUE),
                _ => result = Err("A Service takes only single ports, for TCP or UDP"),
            }
        }
        result
    }

    /// Notes the commands, the folders that they create, and the project's files that they see.
    fn run(&mut self, run: &RunInstruction<'_>, line: usize) {
        for mount in run.options.iter().filter(|it| it.name.value == "mount").filter_map(|it| it.value.as_ref()) {
            self.mount(&self.value(&mount.value));
        }
        let script = match (&run.arguments, &run.here_docs[..]) {
            (Command::Shell(text), [document]) if text.value.starts_with("<<") => document.value.to_string(),
            (Command::Shell(text), _) => one_line(text.value),
            (arguments, _) => shell::join(&command(arguments)),
        };
        let mut directory = self.stage.directory.0.clone();
        for step in shell::steps(&script) {
            let variable = |name: &str| self.variable(name).or(Some(COMPUTED.to_string()));
            let scope = Scope { variable: &variable, arguments: Some(&[]) };
            let words = step.words.iter().flat_map(|word| shell::expand(word, scope)).collect();
            let Start { words, variables: own, .. } = start::unwrap(Start { words, ..Start::default() });
            match words.first().map_or("", String::as_str) {
                "cd" => directory = resolve(&directory, words.get(1).map_or("", String::as_str)),
                "mkdir" => self.stage.created.extend(start::created(&words, &directory).map(|path| (path, line))),
                _ if self.runs.len() >= RUNS_MAX => {}
                _ if words.iter().any(|word| word.starts_with("build") || word == "install") => {
                    let mut variables = self.stage.arguments.clone();
                    variables.extend(self.stage.variables.iter().map(|(name, it)| (name.clone(), it.0.clone())));
                    variables.extend(own);
                    let folder = self.stage.layout.folder_at(&directory, self.listing);
                    self.runs.push((self.done.len(), Run { words, variables, folder }));
                }
                _ => {}
            }
        }
    }

    fn finish(mut self, mut image: Image, folder: Folder<'_>) -> Image {
        self.done.push(self.stage);
        let (index, question) = final_stage(&self.done);
        let stage = self.done[index].clone();
        image.stage.clone_from(&stage.name);
        image.questions.extend(question);
        let others = self.done.iter().enumerate().filter(|(index, _)| !stage.used.contains(index));
        let others = others.map(|(_, other)| (other.line, "These stages are no part of the final image"));
        let omitted = self.omitted.into_iter().filter(|it| stage.used.contains(&it.0)).map(|it| (it.1, it.2));
        image.omissions = omitted.chain(others).map(|(line, reason)| image.omission(line, reason)).collect();
        image.sources = self.sources.into_iter().filter(|it| stage.used.contains(&it.0)).map(|it| it.1).collect();
        image.runs = self.runs.into_iter().filter(|it| stage.used.contains(&it.0)).map(|it| it.1).collect();
        image.created = stage.created.into_iter().map(|(path, line)| (path, image.place(line))).collect();
        image.directory = stage.directory;
        image.variables = stage.variables;
        image.ports = stage.ports;
        image.volumes = stage.volumes;
        image.layout = stage.layout;
        image.takes_arguments = stage.entry_point.is_some() && stage.command.is_none();
        start::follow(&mut image, [stage.entry_point, stage.command], folder, self.listing);
        image
    }
}

/// Chooses the stage to translate, and asks about it if that is in doubt.
fn final_stage(stages: &[Stage]) -> (usize, Option<String>) {
    let is_named = |stage: &Stage, names: &[&str]| {
        stage.name.to_ascii_lowercase().split(['-', '_']).any(|word| names.contains(&word))
    };
    let can_run =
        |stage: &Stage| (stage.command.is_some() || stage.entry_point.is_some()) && !is_named(stage, &NOT_FINAL);
    let last = stages.iter().rposition(can_run).unwrap_or(stages.len() - 1);
    let production = stages.iter().rposition(|stage| can_run(stage) && is_named(stage, &PRODUCTION));
    let index = production.filter(|index| !stages[last].used.contains(index)).unwrap_or(last);
    let chosen = &stages[index];
    let others = stages.iter().filter(|stage| stage.line != chosen.line && can_run(stage) && !stage.name.is_empty());
    let others: Vec<_> = others.map(|stage| format!("`{}`", stage.name)).collect();
    let doubt = match is_named(chosen, &NOT_FINAL) {
        true => Some("It seems to be meant for development".to_owned()),
        false => (!others.is_empty() && !is_named(chosen, &PRODUCTION))
            .then(|| format!("Others with a command are {}", others.join(", "))),
    };
    let ask = |doubt| {
        format!(
            "Is the stage at line {} of the Dockerfile the one for production? {doubt}. If not, correct its variables and command",
            chosen.line
        )
    };
    (index, doubt.map(ask))
}

/// The words that Docker runs.
fn command(command: &Command<'_>) -> Vec<String> {
    match command {
        Command::Exec(words) => words
            .value
            .iter()
            .map(|word| word.value.replace('\0', &COMPUTED.to_string()))
            .skip_while(String::is_empty)
            .collect(),
        Command::Shell(text) => vec!["sh".to_owned(), "-c".to_owned(), one_line(text.value)],
        _ => vec![COMPUTED.to_string()],
    }
}

/// Joins the continued lines of an instruction, without the comments between them.
fn one_line(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.map(|line| line.trim_end().strip_suffix('\\').unwrap_or(line)).collect()
}
