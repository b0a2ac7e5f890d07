//! Follows an image's entry point through launchers and shell scripts to the program that it starts.

use super::{Image, Listing, Origin, base_name, resolve};
use crate::application::shell::{self, COMPUTED, SCRIPT_BYTES_MAX, Scope, Step};
use dhow_languages::sources::Folder;
use std::collections::BTreeMap;

/// The scripts that are followed, including the texts of `sh -c`. The command that starts a further one is the result.
const SCRIPTS_MAX: usize = 8;

/// The programs and the bytes of expanded words in one script. A script with more is not followed.
const PROGRAMS_MAX: usize = 500;
const EXPANDED_BYTES_MAX: usize = 256 * 1024;

/// Programs that only start the command behind them, each with the number of its own words that are no options.
const LAUNCHERS: [(&str, usize); 14] = [
    ("catatonit", 0),
    ("cross-env", 0),
    ("dumb-init", 0),
    ("env", 0),
    ("exec", 0),
    ("gosu", 1),
    ("nohup", 0),
    ("pdm", 1),
    ("pipenv", 1),
    ("poetry", 1),
    ("setsid", 0),
    ("su-exec", 1),
    ("tini", 0),
    ("uv", 1),
];

/// The commands that steer a script, print, or manage users and modes, which a container on Dhow does not have.
const QUIET: &str = ": [ [[ break case cd chgrp chmod chown continue declare echo exit export false for function groupmod kill local \
    printf read readonly return set shift sleep test trap true ulimit umask unset usermod wait";

/// The places of programs that a command names without a path.
const PATH: [&str; 4] = ["/usr/local/bin", "/usr/bin", "/bin", "/usr/local/sbin"];

/// A command with its surroundings.
#[derive(Clone, Default)]
pub(in crate::application) struct Start {
    /// They are expanded, except for the container's variables.
    pub(in crate::application) words: Vec<String>,
    /// The variables that scripts and launchers add.
    pub(in crate::application) variables: BTreeMap<String, String>,
    pub(in crate::application) directory: String,
    pub(in crate::application) file: String,
    pub(in crate::application) line: usize,
    /// The line's text, if it is in a script file.
    pub(in crate::application) text: Option<String>,
    /// It ends its script, by `exec`.
    pub(in crate::application) is_final: bool,
}

/// A shell script, and the value of its `$@`.
struct Script {
    text: String,
    /// `None` if the text is a part of the command that runs it.
    file: Option<String>,
    arguments: Vec<String>,
}

/// Sets the image's `start` and `other_steps` from its `ENTRYPOINT` and `CMD`.
pub(super) fn follow(
    image: &mut Image,
    lines: [Option<(Vec<String>, usize)>; 2],
    folder: Folder<'_>,
    listing: &Listing,
) {
    let Some(line) = lines.iter().flatten().map(|(_, line)| *line).next_back() else { return };
    image.command = lines.into_iter().flatten().flat_map(|(words, _)| words).collect();
    let words = image.command.clone();
    let mut start =
        Start { words, directory: image.directory.0.clone(), file: image.path.clone(), line, ..Start::default() };
    for _ in 0..SCRIPTS_MAX {
        start = unwrap(start);
        let script = script(image, &start, folder, listing);
        let last = script.as_ref().and_then(|script| read(image, &start, script));
        // A script such as `wait-for-it.sh` takes the command after `--`.
        let rest = start.words.iter().position(|word| word == "--").filter(|_| start.words[0].ends_with(".sh"));
        let rest = rest.map(|end| start.words[end + 1..].to_vec());
        start = match (last, rest) {
            (Some(last), Some(words)) if last.words.ends_with(&words) => last,
            (_, Some(words)) => {
                image.other_steps.push(Start { is_final: false, ..start.clone() });
                Start { words, ..start }
            }
            (Some(last), None) => last,
            (None, None) => break,
        };
    }
    image.start = Some(unwrap(start)).filter(|start| !start.words.is_empty());
}

/// The simple commands of a script that runs outside an image, such as that of a package.
pub(in crate::application) fn commands(script: &str) -> impl DoubleEndedIterator<Item = Start> + use<> {
    shell::steps(script).into_iter().map(|step| unwrap(Start { words: shell::words(&step.words), ..Start::default() }))
}

/// Removes the launchers and the assignments from the front of a command.
pub(super) fn unwrap(mut start: Start) -> Start {
    let mut at = 0;
    while let Some(word) = start.words.get(at) {
        if let Some((name, value)) = shell::assignment(word) {
            start.variables.insert(name.to_owned(), value.to_owned());
            at += 1;
            continue;
        }
        let name = base_name(word).trim_end_matches("-static");
        let Some((_, own)) = LAUNCHERS.iter().find(|(launcher, _)| *launcher == name) else { break };
        at += 1 + own;
        at += start.words.iter().skip(at).take_while(|word| word.starts_with('-')).count();
    }
    start.words.drain(..at.min(start.words.len()));
    start
}

/// The folders that the words of `mkdir` name.
pub(super) fn created(words: &[String], directory: &str) -> impl Iterator<Item = String> {
    let is_path = |pair: &&[String]| pair[0] != "-m" && !pair[1].starts_with('-') && !pair[1].contains(['{', '~']);
    let paths = words.windows(2).filter(is_path).map(move |pair| resolve(directory, &pair[1]));
    paths.filter(|path| !path.contains(COMPUTED))
}

impl Image {
    /// The origin of the program that a word names.
    pub(in crate::application) fn program(&self, word: &str, directory: &str, listing: &Listing) -> Option<Origin> {
        if word.contains('/') {
            return self.layout.origin(&resolve(directory, word), listing);
        }
        let own = self.variables.get("PATH").map_or("", |(value, _)| value);
        let paths = own.split(':').filter(|it| it.starts_with('/')).chain(PATH).map(|folder| resolve(folder, word));
        // A folder of products may hold any name, but only if it is the folder of programs itself.
        let is_near =
            |path: &String| self.layout.copies.iter().any(|it| it.to == *path || resolve(&it.to, word) == *path);
        let found: Vec<_> = paths.filter(is_near).filter_map(|path| self.layout.origin(&path, listing)).collect();
        found.iter().find(|it| !matches!(it, Origin::Built { .. })).or(found.first()).cloned()
    }
}

fn script(image: &Image, start: &Start, folder: Folder<'_>, listing: &Listing) -> Option<Script> {
    let is_shell = |word: &str| matches!(base_name(word), "sh" | "ash" | "bash" | "dash");
    let has_shell = is_shell(start.words.first()?);
    let options = start.words[1..].iter().take_while(|word| word.starts_with('-')).count();
    let (name, rest) = start.words[if has_shell { options + 1 } else { 0 }..].split_first()?;
    if has_shell && start.words[1..=options].iter().any(|option| option.ends_with('c')) {
        return Some(Script { text: name.clone(), file: None, arguments: rest.iter().skip(1).cloned().collect() });
    }
    let beside = has_shell.then(|| image.layout.origin(&resolve(&start.directory, name), listing)).flatten();
    let (text, file) = match beside.or_else(|| image.program(name, &start.directory, listing))? {
        Origin::Project(path) => (folder.text(&path)?, Some(path)),
        Origin::Text(text) => (text, None),
        Origin::Built { .. } => return None,
    };
    let interpreter = text.lines().next()?.strip_prefix("#!");
    let is_script = has_shell || interpreter.map_or(name.ends_with(".sh"), |it| it.split_whitespace().any(is_shell));
    (is_script && text.len() <= SCRIPT_BYTES_MAX).then(|| Script { text, file, arguments: rest.to_vec() })
}

/// Returns the program with which a script ends, and adds its other steps to the image.
fn read(image: &mut Image, caller: &Start, script: &Script) -> Option<Start> {
    // A variable of the image stays a variable, unless the shell would split its value into words.
    let lists = image.variables.iter().filter(|(_, (value, _))| value.contains(char::is_whitespace));
    let locals =
        lists.map(|(name, (value, _))| (name.clone(), value.clone())).chain(caller.variables.clone()).collect();
    let mut shell = Shell { state: caller.clone(), locals, arguments: script.arguments.clone(), expanded_bytes: 0 };
    let lines: Vec<_> = script.text.lines().collect();
    let mut programs: Vec<(Start, bool)> = Vec::new();
    for step in shell::steps(&script.text) {
        if let Some(file) = &script.file {
            shell.state.file.clone_from(file);
            shell.state.line = step.line;
            shell.state.text = lines.get(step.line - 1).map(|line| (*line).to_owned());
        }
        let is_function =
            |start: &Start| ["()", " ()"].iter().any(|end| script.text.contains(&format!("{}{end}", start.words[0])));
        let program = shell
            .apply(&step, image)
            .filter(|start| !start.words.is_empty() && !is_function(start) && !start.words[0].contains('*'));
        programs.extend(program.map(|start| (start, step.is_conditional)));
        if programs.len() + image.other_steps.len() > PROGRAMS_MAX || shell.expanded_bytes > EXPANDED_BYTES_MAX {
            return None;
        }
    }
    choose(image, programs, &script.arguments)
}

/// Takes the program that ends a script. `programs` tells for each whether it runs only under a condition.
fn choose(image: &mut Image, programs: Vec<(Start, bool)>, arguments: &[String]) -> Option<Start> {
    let certain = programs.iter().position(|(start, is_conditional)| start.is_final && !is_conditional);
    let end = certain.or(programs.len().checked_sub(1))?;
    let (mut last, is_conditional) = programs[end].clone();
    // Without `exec`, each branch at the end may hold the program.
    let branches = programs.iter().rposition(|(_, is_conditional)| !is_conditional).map_or(0, |index| index + 1);
    let has_exec = programs.iter().any(|(start, _)| start.is_final);
    let is_rival = |index: usize, start: &Start| {
        let could_end = start.is_final || (is_conditional && !has_exec && index >= branches);
        could_end && index < end && start.words != last.words && !start.words[0].contains(COMPUTED)
    };
    let (rivals, others): (Vec<_>, Vec<_>) =
        programs.iter().enumerate().partition(|(index, it)| is_rival(*index, &it.0));
    let others = others.into_iter().map(|(_, (start, _))| start).filter(|start| start.words != last.words);
    image.other_steps.extend(others.cloned());
    if !rivals.is_empty() {
        let all = rivals.iter().map(|(_, (start, _))| start).chain([&last]);
        let all: Vec<_> = all.map(|start| format!("`{}` (line {})", start.shown(), start.line)).collect();
        let given =
            if arguments.is_empty() { String::new() } else { format!(", and gets `{}`", shell::join(arguments)) };
        let result = if is_conditional { "`entry` is a guess, without arguments" } else { "The last one was taken" };
        image.questions.push(format!(
            "Which command should run? {} chooses between {}{given}. {result}",
            last.file,
            all.join(" and ")
        ));
        if is_conditional {
            last.words = vec![COMPUTED.to_string()];
        }
    }
    Some(last)
}

impl Start {
    /// The command for a message.
    pub(in crate::application) fn shown(&self) -> String {
        self.text
            .as_deref()
            .map_or_else(|| shell::join(&self.words).replace(COMPUTED, "$(…)"), |it| it.trim().to_owned())
    }
}

/// The state of a script that is being read.
struct Shell {
    state: Start,
    locals: BTreeMap<String, String>,
    arguments: Vec<String>,
    expanded_bytes: usize,
}

impl Shell {
    /// Applies a step that the shell itself performs, and returns any other one.
    fn apply(&mut self, step: &Step, image: &mut Image) -> Option<Start> {
        if self.assign(step, image).is_some() {
            return None;
        }
        let variable = |name: &str| self.locals.get(name).cloned();
        let scope = Scope { variable: &variable, arguments: Some(&self.arguments) };
        let words: Vec<_> = step.words.iter().flat_map(|word| shell::expand(word, scope)).collect();
        let stated = |name: &str| image.variables.get(name).map(|(value, _)| value.clone());
        let resolved: Vec<_> = words.iter().map(|word| shell::resolve(word, &stated)).collect();
        self.expanded_bytes += words.iter().map(|word| word.len() + 1).sum::<usize>();
        match Vec::from_iter(resolved.iter().map(String::as_str))[..] {
            ["export", ..] if !step.is_conditional => {
                self.state.variables.extend(words[1..].iter().filter_map(|it| Some((it.clone(), variable(it)?))));
            }
            ["set", "--", ..] if !step.is_conditional => self.arguments = words[2..].to_vec(),
            ["set", "--", ..] => image.other_steps.push(Start { words, is_final: false, ..self.state.clone() }),
            ["cd", path] if !step.is_conditional && !path.contains(COMPUTED) => {
                self.state.directory = resolve(&self.state.directory, path);
            }
            ["mkdir", ..] => {
                let place = format!("{}:{}", self.state.file, self.state.line);
                image.created.extend(created(&resolved, &self.state.directory).map(|path| (path, place.clone())));
            }
            [name, ..] if !name.is_empty() && !QUIET.split_whitespace().any(|quiet| quiet == name) => {
                let words = launcher_resolved(words, &resolved);
                return Some(unwrap(Start { words, is_final: name == "exec", ..self.state.clone() }));
            }
            _ => {}
        }
        None
    }

    /// Returns `None` unless the step consists of assignments. One under a condition changes no known value.
    fn assign(&mut self, step: &Step, image: &Image) -> Option<()> {
        let is_export = step.words[0] == "export";
        let words = step.words[usize::from(is_export)..].iter();
        for (name, text) in words.map(|word| shell::assignment(word)).collect::<Option<Vec<_>>>()? {
            let is_stated = image.variables.contains_key(name);
            let variable = |name: &str| self.locals.get(name).cloned();
            let value = match step.is_conditional {
                true if is_stated || self.locals.contains_key(name) => continue,
                true => COMPUTED.to_string(),
                false => shell::expand_whole(text, Scope { variable: &variable, arguments: Some(&self.arguments) }),
            };
            if is_export || is_stated {
                self.state.variables.insert(name.to_owned(), value.clone());
            }
            self.expanded_bytes += value.len();
            self.locals.insert(name.to_owned(), value);
        }
        Some(())
    }
}

/// Gives the words up to the program's name their values, because a variable may name a launcher.
fn launcher_resolved(mut words: Vec<String>, resolved: &[String]) -> Vec<String> {
    let own = unwrap(Start { words: resolved.to_vec(), ..Start::default() }).words.len();
    for (word, value) in words.iter_mut().zip(resolved).take(resolved.len() - own + 1) {
        if shell::assignment(word).is_none() && !value.is_empty() {
            word.clone_from(value);
        }
    }
    words
}
