//! Finds the sources behind a command, for `dhow init`. This is a guess from its words; the build reads it exactly.

use super::{HOME, MANAGERS};
use crate::javascript::{is_script, sources};
use crate::sources::{Folder, Sources, is_within, join, parent, regex};
use regex_lite::Captures;
use serde_json::Value as Tree;

/// The levels of scripts that run other scripts. Deeper ones are not read.
const SCRIPT_DEPTH_MAX: usize = 4;

/// The main files of a script that names none, such as `nest start`.
const USUAL: [&str; 7] = ["src/main", "src/server", "src/index", "server", "index", "src/app", "app"];

/// The start of a path from the module's folder or the working directory, with the strings that follow.
const JOINED: &str =
    r#"\b(?:join|resolve)\(\s*(__dirname|import\.meta\.dirname|process\.cwd\(\))((?:\s*,\s*["'][\w./-]*["'])+)"#;

/// A variable that overrides a path.
const OVERRIDE: &str = r"process\.env\.\w*(?:DIR|FILE|FOLDER|LOCATION|PATH)\w*\s*(?:\|\||\?\?)\s*";

pub(super) fn of(folder: Folder<'_>, command: &str) -> Sources {
    let text = folder.text("package.json").unwrap_or_default();
    let package: Tree = serde_json::from_str(&text).unwrap_or_default();
    let is_managed = MANAGERS.iter().any(|manager| command.starts_with(manager));
    let usual = package["main"].as_str().into_iter().chain(USUAL).filter(|_| is_managed);
    let compiled = regex(r"(^|/)(dist|build|lib|out)/");
    let originals = |word: &str| ["${1}src/", "$1", "$0"].map(|folder| compiled.replace(word, folder).into_owned());
    let is_program = |(path, text): &(String, String)| {
        let has_ending = path.rsplit('/').next().is_some_and(|name| name.contains('.'));
        (is_script(path) || (!has_ending && text.contains("node"))) && !path.contains(".config.")
    };
    let words = words(command, &package["scripts"], SCRIPT_DEPTH_MAX).into_iter().rev().chain(usual);
    let mut found = words.flat_map(originals).map(|path| sources::of(folder, &path));
    match found.find(|it| it.files.first().is_some_and(is_program)) {
        Some(found) => with_plain_paths(found),
        None => {
            let exists = runs_without_source(command, &package);
            Sources { files: Vec::from_iter(exists.then(|| ("package.json".to_owned(), text.clone()))) }
        }
    }
}

/// Checks for a script that the package has, or for a file of a dependency or of its build.
fn runs_without_source(command: &str, package: &Tree) -> bool {
    let words: Vec<_> = command.split(' ').filter(|word| !word.starts_with('-')).collect();
    match words[..] {
        ["node", file, ..] => match file.strip_prefix("node_modules/") {
            Some(rest) => package["dependencies"]
                .as_object()
                .is_some_and(|all| rest.starts_with(".bin/") || all.keys().any(|it| is_within(rest, it))),
            None => package["scripts"]["build"].is_string() && regex(r"(^|/)(dist|build|out|\.output)/").is_match(file),
        },
        ["npm", "run", script] | ["npm", script] => package["scripts"][script].is_string(),
        _ => MANAGERS.iter().any(|manager| command.starts_with(manager)),
    }
}

/// The words of the last step of a command, or of the script that this runs.
fn words<'a>(command: &'a str, scripts: &'a Tree, depth: usize) -> Vec<&'a str> {
    let last = command.rsplit("&&").next().unwrap_or_default();
    let all: Vec<_> = last.split([' ', '"', '\'']).filter(|it| !it.is_empty() && !it.starts_with('-')).collect();
    let script = all.iter().skip_while(|word| !MANAGERS.contains(word)).find_map(|word| scripts[*word].as_str());
    script.filter(|_| depth > 0).map_or(all, |script| words(script, scripts, depth - 1))
}

/// Spells paths as plain strings, which the rules of all languages can read.
fn with_plain_paths(mut sources: Sources) -> Sources {
    let [joined, overridden] = [JOINED, OVERRIDE].map(regex);
    for (file, text) in &mut sources.files {
        let resolve = |groups: &Captures<'_>| {
            let start = if groups[1].contains("cwd") { "" } else { parent(file) };
            let path = join(start, &groups[2].replace(['"', '\'', ' '], "").replace(',', "/"));
            // A compiled module is in another folder than its source.
            let has_moved = file.ends_with("ts") && path.starts_with("src/");
            if has_moved { groups[0].to_owned() } else { format!("join('{HOME}/{path}'") }
        };
        let plain = |line: &str| match line.contains("dirname") || line.contains("process.") {
            true => overridden.replace_all(&joined.replace_all(line, &resolve), "").into_owned(),
            false => line.to_owned(),
        };
        *text = text.split_inclusive('\n').map(plain).collect();
    }
    sources
}
