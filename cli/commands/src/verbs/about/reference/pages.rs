//! Checks that the parser accepts the commands that the documentation shows.

use crate::{Cli, command, config_file};
use clap::CommandFactory as _;
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// The pages that people read, each with its text.
fn pages() -> Vec<(PathBuf, String)> {
    let root = Path::new(ROOT);
    let mut paths: Vec<PathBuf> = [
        "README.md",
        "SECURITY.md",
        "ARCHITECTURE.md",
        "benches/README.md",
        "samples/README.md",
        "tests/guests/README.md",
    ]
    .iter()
    .map(|page| root.join(page))
    .collect();
    let mut folders = vec![root.join("docs")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                paths.push(path);
            }
        }
    }
    paths
        .into_iter()
        .map(|path| {
            let text = fs::read_to_string(&path).unwrap();
            (path, text)
        })
        .collect()
}

/// The commands `dhow …` in a page's shell blocks.
fn commands(text: &str) -> impl Iterator<Item = &str> {
    let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.flat_map(str::lines).map(str::trim).filter(|line| line.starts_with("dhow "))
}

#[test]
fn shown_commands_are_taken() {
    let mut refused = Vec::new();
    let mut checked = 0;
    for (page, text) in pages() {
        for line in commands(&text) {
            // A comment ends the command, and so does a pipe or a redirection.
            let words = shlex::split(line).unwrap_or_default();
            let words: Vec<String> =
                words.into_iter().take_while(|word| word != "|" && !word.starts_with(['<', '>'])).collect();
            checked += 1;
            // The configuration file may have the required options.
            let has_file = words.get(1).is_some_and(|verb| config_file::VERBS.contains(&verb.as_str()));
            if let Err(err) = command::complete(Cli::command()).try_get_matches_from(&words)
                && !(has_file && err.kind() == clap::error::ErrorKind::MissingRequiredArgument)
            {
                refused.push(format!("{}: {line}\n{err}", page.display()));
            }
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    assert!(checked > 20, "only {checked} commands were found");
}
