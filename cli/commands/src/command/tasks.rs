//! The first page of the help: the commands by task, and which way to deploy.

use clap::Command;
use std::fmt::Write as _;

/// Every visible command is in exactly one group.
pub(crate) const TASKS: [(&str, &[&str]); 8] = [
    ("Develop", &["new", "init", "dev", "build", "doctor", "refresh", "wit", "inspect"]),
    ("Deploy", &["deploy", "run", "compose", "apply", "push", "image"]),
    ("Inspect", &["status", "ui", "get", "describe", "logs", "top", "scheduling"]),
    ("Change", &["scale", "set", "rollout", "delete"]),
    ("Debug", &["exec", "cp", "port-forward", "connect", "coredump"]),
    ("Run a cluster", &["up", "down", "server", "agent"]),
    (
        "Administer",
        &["node", "fleet", "member", "token", "volume", "backup", "restore", "recover", "certificate", "encryption"],
    ),
    ("Other", &["version", "completion"]),
];

const EXAMPLE: &str = "  dhow new hello --lang rust && cd hello && dhow dev";
const WAYS: &str = "  For a project, use `dev` while you edit it and `deploy` to release it. For one Wasm file
  or image, use `run`; for a Compose file, `compose up`; for Kubernetes manifests, `apply`.";

/// Replaces clap's list of commands, which has no headings.
pub(super) fn group(command: Command) -> Command {
    let header = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let mut page = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{header}Example:{header:#}\n{EXAMPLE}\n\n\
         {header}Which way to deploy:{header:#}\n{WAYS}\n"
    );
    for (task, names) in TASKS {
        let _ = writeln!(page, "\n{header}{task}:{header:#}");
        for verb in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = verb.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(page, "  {literal}{:<13}{literal:#} {about}", verb.get_name());
        }
    }
    command.help_template(format!("{page}\n{header}Options:{header:#}\n{{options}}{{after-help}}"))
}
