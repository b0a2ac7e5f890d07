//! Walks the whole command line, so that a new command cannot miss a convention.

use super::tasks::TASKS;
use super::tests::parse;
use crate::Cli;
use clap::{Command, CommandFactory as _};
use std::collections::BTreeMap;

/// Maximum options under one heading.
const OPTIONS_MAX: usize = 12;

/// The last words of the commands that act, or print a format of their own. All others must take `-o json`.
const WITHOUT_JSON: &str = "add adopt agent apply approve backup build completion connect convert cordon coredump cp \
    create delete deploy describe dev doctor down drain exec init issue move new pause port-forward promote push recover \
    refresh remove restart restore resume revoke rotate rotate-ca rotate-token-key scale server ui uncordon undo up \
    update wit";
/// The same, where another command with that last word takes it.
const ALSO_WITHOUT_JSON: [&str; 3] = ["dhow compose logs", "dhow rollout status", "dhow set image"];

/// Returns all visible commands, with their full names.
fn commands() -> Vec<(String, Command)> {
    let mut root = super::complete(Cli::command());
    root.build();
    let mut all = Vec::new();
    let mut pending = vec![("dhow".to_owned(), root)];
    while let Some((name, command)) = pending.pop() {
        let shown = command.get_subcommands().filter(|verb| !verb.is_hide_set() && verb.get_name() != "help");
        pending.extend(shown.map(|verb| (format!("{name} {}", verb.get_name()), verb.clone())));
        all.push((name, command));
    }
    all
}

#[test]
fn every_command_is_in_one_group_of_the_help() {
    let all = commands();
    let mut verbs: Vec<_> =
        all.iter().filter_map(|(name, _)| name.strip_prefix("dhow ")).filter(|it| !it.contains(' ')).collect();
    let mut grouped = TASKS.map(|(_, names)| names).concat();
    verbs.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(verbs, grouped, "add new commands to TASKS");
    let help = parse(&["dhow", "--help"]).err().unwrap().to_string();
    assert!(verbs.iter().all(|verb| help.contains(&format!("\n  {verb} "))) && help.contains("--context"), "{help}");
    assert_eq!(help.lines().find(|line| line.chars().count() > 100), None);
}

#[test]
fn no_help_prints_the_value_of_an_environment_variable() {
    let mut pending = vec![super::complete(Cli::command()), super::with_short_help()];
    let mut variables = Vec::new();
    while let Some(command) = pending.pop() {
        pending.extend(command.get_subcommands().cloned());
        for arg in command.get_arguments().filter(|arg| arg.get_env().is_some()) {
            assert!(arg.is_hide_env_values_set(), "{} {}", command.get_name(), arg.get_id());
            variables.extend(arg.get_env().map(ToOwned::to_owned));
        }
    }
    assert!(variables.iter().any(|name| name == "DHOW_TOKEN"), "{variables:?}");
}

#[test]
fn long_lists_of_options_have_headings() {
    for (name, command) in commands() {
        let mut counts = BTreeMap::<_, usize>::new();
        for arg in command.get_arguments().filter(|arg| !arg.is_positional() && !arg.is_hide_set()) {
            *counts.entry(arg.get_help_heading()).or_default() += 1;
        }
        assert!(counts.values().all(|count| *count <= OPTIONS_MAX), "{name}: {counts:?}; see headings.rs");
    }
}

#[test]
fn every_listing_takes_the_same_output_flag() {
    for (name, command) in commands().into_iter().filter(|(_, command)| !command.is_subcommand_required_set()) {
        assert!(command.get_arguments().all(|arg| arg.is_hide_set() || arg.get_long() != Some("json")), "{name}");
        if WITHOUT_JSON.split(' ').any(|word| word == command.get_name()) || ALSO_WITHOUT_JSON.contains(&name.as_str())
        {
            assert!(!command.get_about().unwrap().to_string().starts_with("List"), "{name}");
            continue;
        }
        for flag in ["-o", "--output"] {
            let words: Vec<_> = name.split(' ').chain([flag, "json"]).collect();
            let error = parse(&words).err().filter(|it| it.kind() != clap::error::ErrorKind::MissingRequiredArgument);
            assert!(error.is_none(), "{name} needs listing::Format: {}", error.unwrap());
        }
    }
}

#[test]
fn nouns_are_singular_and_share_their_verbs() {
    for (name, noun) in commands().iter().skip(1).filter(|(_, command)| command.has_subcommands()) {
        let has = |word: &str| noun.get_subcommands().any(|verb| verb.get_name() == word);
        assert!(!name.ends_with('s') && !["delete", "rm", "ls", "get", "show"].into_iter().any(has), "{name}");
        assert!(has("list") || !has("remove"), "{name} cannot list what it removes");
    }
}

#[test]
fn old_spellings_and_the_common_flags_of_kubectl_are_taken() {
    for line in [
        "images",
        "images remove a:1",
        "token delete a",
        "volume ls",
        "volume delete n c",
        "explain pod a",
        "version --json",
        "inspect a --json",
        "logs --json",
        "logs a --since-seconds 5",
        "delete pod a --no-wait",
        "--context c --as u --as-group g --as-group h get pods -L app",
        "down --context c",
        "get -f dir -R",
        "get --raw /version",
        "describe -f file",
        "apply -R -f dir -l a=b --server-side --force-conflicts --field-manager me --dry-run server",
        "delete pods -A -l a=b --wait=false --cascade=orphan --force --grace-period -1 --timeout 1m --dry-run=client",
        "logs a container --tail=-1 --since 1d --previous --limit-bytes 9",
        "logs -l a=b --tail -1 --all-containers=true --since-time 2026-01-02T15:04:05Z --max-log-requests 9",
        "rollout status sts/a --timeout=90s --watch=false",
        "rollout history ds/a --revision 2",
        "rollout restart deployment -l a=b",
        "scale deployment --all --replicas 2 --current-replicas 1",
        "set image deployment -l a=b c=i",
        "node drain n --ignore-daemonsets --delete-emptydir-data --force --timeout 5m",
    ] {
        let words: Vec<_> = ["dhow"].into_iter().chain(line.split(' ')).collect();
        assert_eq!(parse(&words).err().map(|error| error.to_string()), None, "{line}");
    }
}
