//! `dhow reference`: generates the command-line reference as Markdown or man pages. A hidden command for repository
//! tasks and packaging.

use crate::{Cli, command, output};
use anyhow::Context as _;
use clap::{Arg, Command, CommandFactory as _};
use dhow_types::ColdSort as _;
use std::path::PathBuf;

/// The name by which it is called.
pub(crate) const VERB: &str = "reference";

/// Options that most verbs take; they are described once.
const COMMON: [&str; 6] = ["kubeconfig", "context", "as", "as-group", "namespace", "help"];

/// In which form.
#[derive(clap::Parser)]
pub(crate) enum Args {
    /// Print `docs/reference/cli.md`
    Markdown,
    /// Write man pages to a directory
    Man {
        /// The output directory, which must exist
        dir: PathBuf,
    },
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let mut command = command::complete(Cli::command());
    match args {
        Args::Markdown => output::write_all(markdown(&mut command).as_bytes()),
        Args::Man { dir } => clap_mangen::generate_to(command, dir)
            .with_context(|| format!("writing man pages to `{}`", dir.display()))?,
    }
    Ok(())
}

/// The whole reference.
fn markdown(command: &mut Command) -> String {
    command.build();
    let command = &*command;
    let mut out = "# The command line\n\n\
        <!-- Made by `cargo xtask docs` from the program's own help. -->\n"
        .to_owned();
    let mut verbs: Vec<&Command> = Vec::new();
    for (task, names) in command::tasks::TASKS {
        out.push_str(&format!("\n**{task}**\n\n"));
        for verb in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let name = verb.get_name();
            out.push_str(&format!("- [`dhow {name}`](#dhow-{name}): {}\n", about(verb)));
            verbs.push(verb);
        }
    }
    out.push_str("\n## Options of most verbs\n\n");
    command.get_arguments().filter(|arg| COMMON.contains(&arg.get_id().as_str())).for_each(|arg| item(arg, &mut out));
    if let Some(text) = command.get_after_help() {
        out.push_str(&format!("\n```text\n{text}\n```\n"));
    }
    verbs.into_iter().for_each(|verb| section(verb, &format!("dhow {}", verb.get_name()), 2, &mut out));
    out
}

fn shown(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|verb| !verb.is_hide_set() && verb.get_name() != "help")
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

fn section(command: &Command, name: &str, level: usize, out: &mut String) {
    let usage = command.clone().render_usage().to_string();
    let usage = usage.strip_prefix("Usage: ").unwrap_or(&usage).trim();
    out.push_str(&format!("\n{} {name}\n\n{}.\n\n```text\n{usage}\n```\n", "#".repeat(level), about(command)));
    // `up` and `server` say something else of the kubeconfig than the other verbs do.
    let is_own = |arg: &&Arg| {
        !arg.is_hide_set()
            && (!COMMON.contains(&arg.get_id().as_str()) || (!arg.is_global_set() && arg.get_id() != "help"))
    };
    let mut own: Vec<&Arg> = command.get_arguments().filter(is_own).collect();
    own.cold_sort_by_key(|arg| arg.get_help_heading().map(str::to_owned));
    for group in own.chunk_by(|one, next| one.get_help_heading() == next.get_help_heading()) {
        out.extend(group[0].get_help_heading().map(|heading| format!("\n{heading}:\n")));
        out.push('\n');
        group.iter().for_each(|arg| item(arg, out));
    }
    if let Some(text) = command.get_after_help().filter(|text| !text.to_string().starts_with("Environment:")) {
        out.push_str(&format!("\n```text\n{text}\n```\n"));
    }
    shown(command).for_each(|verb| section(verb, &format!("{name} {}", verb.get_name()), level + 1, out));
}

/// One argument or option, with its values.
fn item(arg: &Arg, out: &mut String) {
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut notes = Vec::new();
    let values = arg.get_possible_values();
    if !values.is_empty() && arg.get_action().takes_values() {
        let names: Vec<_> = values.iter().map(|value| format!("`{}`", value.get_name())).collect();
        notes.push(format!("one of {}", names.join(", ")));
    }
    if let [default] = arg.get_default_values()
        && !default.is_empty()
        && arg.get_action().takes_values()
    {
        notes.push(format!("default: `{}`", default.to_string_lossy()));
    }
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) };
    // An argument that may be left out is written in brackets.
    let name = arg.to_string();
    out.push_str(&format!("- `{short}{name}`: {}{notes}\n", help.replace('\n', " ")));
}

#[cfg(test)]
mod pages;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_in_docs_is_that_of_this_program() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
        let written = std::fs::read_to_string(path).unwrap_or_default();
        let fresh = markdown(&mut command::complete(Cli::command()));
        let differing = fresh.lines().zip(written.lines()).find(|(fresh, written)| fresh != written);
        assert!(
            fresh == written,
            "docs/reference/cli.md is out of date: run `cargo xtask docs`; first difference: {differing:?}"
        );
    }

    #[test]
    fn every_verb_has_a_manual_page() {
        let dir = tempfile::tempdir().unwrap();
        run(&Args::Man { dir: dir.path().to_owned() }).unwrap();
        for page in ["dhow.1", "dhow-get.1", "dhow-rollout-undo.1"] {
            assert!(dir.path().join(page).exists(), "{page}");
        }
    }
}
