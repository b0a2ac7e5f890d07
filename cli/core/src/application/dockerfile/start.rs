//! Follows an image's entry point through launchers and shell scripts to the program that it starts.

use super::{Image, Listing, Origin, base_name, resolve};
use crate::application::shell::{self, COMPUTED, SCRIPT_BYTES_MAX, Scope};
use dhow_languages::sources::Folder;
use std::collections::BTreeMap;

/// The scripts that are followed, including the texts of `sh -c`. The command that starts a further one is the result.
const SCRIPTS_MAX: usize = 8;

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
const QUIET: &str = ": [ [[ break case chgrp chmod chown continue echo exit false for function groupmod kill local \
    printf read return set shift sleep test trap true ulimit umask unset usermod wait";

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
    let words = lines.into_iter().flatten().flat_map(|(words, _)| words).collect();
    let mut start =
        Start { words, directory: image.directory.0.clone(), file: image.path.clone(), line, ..Start::default() };
    for _ in 0..SCRIPTS_MAX {
        start = unwrap(start);
        let script = script(image, &start, folder, listing);
        let last = script.as_ref().and_then(|script| read(image, &start, script));
        // A script such as `wait-for-it.sh` takes the command after `--`.
        let rest = start.words.iter().position(|word| word == "--").filter(|_| start.words[0].ends_with(".sh"));
        start = match (last, rest) {
            (_, Some(end)) => {
                image.other_steps.push(start.clone());
                Start { words: start.words[end + 1..].to_vec(), ..start }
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

/// Returns the script's last `exec` or last program, and adds its other steps to the image.
fn read(image: &mut Image, caller: &Start, script: &Script) -> Option<Start> {
    let mut state = caller.clone();
    // A variable of the image stays a variable, unless the shell would split its value into words.
    let lists = image.variables.iter().filter(|(_, (value, _))| value.contains(char::is_whitespace));
    let mut locals: BTreeMap<_, _> = lists.map(|(name, (value, _))| (name.clone(), value.clone())).collect();
    locals.extend(caller.variables.clone());
    let mut programs: Vec<(Start, bool)> = Vec::new();
    for step in shell::steps(&script.text) {
        let stated = |name: &str| image.variables.get(name).map(|(value, _)| value.clone());
        let variable = |name: &str| locals.get(name).cloned();
        let scope = Scope { variable: &variable, arguments: Some(&script.arguments) };
        let is_export = step.words[0] == "export";
        let pairs: Option<Vec<_>> =
            step.words[usize::from(is_export)..].iter().map(|it| shell::assignment(it)).collect();
        if let Some(pairs) = pairs {
            let pairs = Vec::from_iter(pairs.into_iter().map(|(name, it)| (name, shell::expand_whole(it, scope))));
            for (name, value) in pairs {
                if step.is_conditional && (locals.contains_key(name) || stated(name).is_some()) {
                    continue;
                }
                let value = if step.is_conditional { COMPUTED.to_string() } else { value };
                if (is_export || stated(name).is_some()) && !step.is_conditional {
                    state.variables.insert(name.to_owned(), value.clone());
                }
                locals.insert(name.to_owned(), value);
            }
            continue;
        }
        let words: Vec<_> = step.words.iter().flat_map(|word| shell::expand(word, scope)).collect();
        let resolved: Vec<_> = words.iter().map(|word| shell::resolve(word, &stated)).collect();
        let (file, line) = script.file.clone().map_or((caller.file.clone(), caller.line), |file| (file, step.line));
        match resolved.first().map_or(":", String::as_str) {
            "export" => state.variables.extend(words[1..].iter().filter_map(|it| Some((it.clone(), variable(it)?)))),
            "cd" if step.is_conditional || resolved.len() != 2 || resolved[1].contains(COMPUTED) => {}
            "cd" => state.directory = resolve(&state.directory, &resolved[1]),
            "mkdir" => {
                image.created.extend(created(&resolved, &state.directory).map(|it| (it, format!("{file}:{line}"))))
            }
            name if QUIET.split_whitespace().any(|quiet| quiet == name) => {}
            name => {
                let words = launcher_resolved(words, &resolved);
                programs.push((unwrap(Start { words, file, line, ..state.clone() }), name == "exec"));
            }
        }
    }
    programs.retain(|(start, _)| !start.words.is_empty());
    let is_known = |start: &Start| !start.words[0].contains(COMPUTED);
    let last = programs.iter().rposition(|(start, is_exec)| *is_exec && is_known(start));
    let last = last.or(programs.len().checked_sub(1)).map(|index| programs.remove(index).0)?;
    image.other_steps.extend(programs.into_iter().map(|(start, _)| start).filter(|it| it.words != last.words));
    Some(last)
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
