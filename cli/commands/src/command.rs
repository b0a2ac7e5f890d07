//! Adjusts the command line that clap derives: common options per subcommand, help for environment variables, and hints
//! for subcommands that only `kubectl` has.

#[cfg(all(test, feature = "control"))]
mod conventions;
mod headings;
#[cfg(feature = "control")]
pub(crate) mod tasks;

use crate::{Cli, config_file};
use clap::error::{ContextKind, ContextValue};
use clap::{Command, CommandFactory as _};

/// The end of the help of programs that log.
#[cfg(feature = "control")]
const ENVIRONMENT: &str = "\
Environment:
  KUBECONFIG  The kubeconfig files to read, as for kubectl
  DHOW_LOG    Log level: error, warn, info or debug [default: warn], also by
              module: warn,dhow_node=debug";
#[cfg(not(feature = "control"))]
const ENVIRONMENT: &str = "\
Environment:
  DHOW_LOG  Log level: error, warn, info or debug [default: warn], also by
            module: warn,dhow_node=debug";

/// The options that the help of `up`, `server` and `agent` shows.
const COMMON_OF_SERVERS: &str = "config data-dir detach bind tls-san nodes apply kubeconfig server join token token-file \
    name witness node-labels node-ip defaults hardened ingress-http-port ingress-https-port acme-email backup-s3-url \
    allow-loopback-port allow-host-path keep-secrets update-key compile";

/// Verbs for which a namespace means nothing. The option is taken there, for scripts that always give it, but not shown.
#[cfg(feature = "control")]
const WITHOUT_NAMESPACE: &[&str] = &[
    "up",
    "down",
    "server",
    "agent",
    "token",
    "node",
    "member",
    "backup",
    "restore",
    "recover",
    "certificate",
    "encryption",
    "new",
    "wit",
    "push",
    "image",
    "inspect",
    "version",
    "completion",
    "help",
    "man",
    "markdown",
];

/// Verbs that read no kubeconfig.
#[cfg(feature = "control")]
const WITHOUT_KUBECONFIG: [&str; 7] = ["down", "agent", "restore", "recover", "new", "wit", "completion"];

/// Verbs of `kubectl` that people try here.
const KUBECTL_VERBS: &[&str] = &[
    "annotate",
    "api-resources",
    "attach",
    "auth",
    "autoscale",
    "config",
    "create",
    "debug",
    "diff",
    "edit",
    "expose",
    "kustomize",
    "label",
    "patch",
    "plugin",
    "proxy",
    "replace",
    "taint",
    "wait",
    "events",
];

/// The whole command line.
pub(crate) fn complete(command: Command) -> Command {
    let command = command.after_help(ENVIRONMENT).mut_subcommands(|verb| {
        headings::group(if config_file::VERBS.contains(&verb.get_name()) { config_file::with_flag(verb) } else { verb })
    });
    #[cfg(feature = "control")]
    let command = tasks::group(command.mut_subcommands(common_options).mut_subcommands(with_synonyms))
        .mut_args(|arg| arg.help_heading("Cluster options"));
    hide_env_values(command.mut_subcommand("agent", |agent| agent.after_help(ENVIRONMENT)))
}

/// Makes the help name each option's environment variable without its value, which may be a secret.
fn hide_env_values(command: Command) -> Command {
    command
        .mut_args(|arg| if arg.get_env().is_some() { arg.hide_env_values(true) } else { arg })
        .mut_subcommands(hide_env_values)
}

/// The command line for parsing, whose help omits the rarer options of servers. The reference and the manual have all.
pub(crate) fn with_short_help() -> Command {
    complete(Cli::command()).mut_subcommands(|verb| {
        let name = verb.get_name().to_owned();
        if !config_file::VERBS.contains(&name.as_str()) {
            return verb;
        }
        let more = format!("These are the common options. `man dhow-{name}` and docs/reference/cli.md list all.");
        let is_common =
            |arg: &clap::Arg| arg.get_long().is_some_and(|name| COMMON_OF_SERVERS.split(' ').any(|it| it == name));
        verb.mut_args(|arg| if is_common(&arg) { arg.help_heading(None) } else { arg.hide(true) })
            .after_help(format!("{more}\n\n{ENVIRONMENT}"))
    })
}

/// Says of the common options what is true for one verb. An argument of the same name takes their place.
#[cfg(feature = "control")]
fn common_options(verb: Command) -> Command {
    use clap::{Arg, value_parser};
    let name = verb.get_name().to_owned();
    let kubeconfig =
        || Arg::new("kubeconfig").long("kubeconfig").value_name("FILE").value_parser(value_parser!(std::path::PathBuf));
    let mut verb = verb;
    if WITHOUT_NAMESPACE.contains(&name.as_str()) {
        verb = verb.arg(Arg::new("namespace").short('n').long("namespace").global(true).hide(true));
    }
    if WITHOUT_KUBECONFIG.contains(&name.as_str()) {
        verb = verb.arg(kubeconfig().global(true).hide(true));
    }
    if WITHOUT_KUBECONFIG.contains(&name.as_str()) || matches!(name.as_str(), "up" | "server") {
        let hidden = |name: &'static str| Arg::new(name).long(name).global(true).hide(true);
        verb = verb.args([hidden("context"), hidden("as"), hidden("as-group").action(clap::ArgAction::Append)]);
    }
    if matches!(name.as_str(), "up" | "server") {
        let help = "Add the cluster to this kubeconfig and make it the current context; other clusters in the file \
            are kept. Default: dhow.kubeconfig in the data directory";
        verb = verb.arg(kubeconfig().help(help)).after_help(ENVIRONMENT);
    }
    verb
}

/// Lets each noun take the other usual words for `list` and `remove`, without showing them.
#[cfg(feature = "control")]
fn with_synonyms(noun: Command) -> Command {
    noun.mut_subcommands(|verb| match verb.get_name() {
        "list" => verb.alias("ls"),
        "remove" => verb.aliases(["delete", "rm"]),
        _ => verb,
    })
}

/// Tells where a verb is that this program does not have.
pub(crate) fn with_advice(mut err: clap::Error) -> clap::Error {
    let word = match err.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(word)) => word.clone(),
        _ => return err,
    };
    let advice = match word.as_str() {
        "stop" => "`dhow down` stops a cluster".to_owned(),
        word @ ("cordon" | "uncordon" | "drain") => format!("use `dhow node {word}`"),
        "start" => "`dhow up` starts a cluster".to_owned(),
        word if KUBECTL_VERBS.contains(&word) => format!("`kubectl {word}` works with this cluster"),
        _ => return err,
    };
    err.remove(ContextKind::SuggestedSubcommand);
    err.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice.into()]));
    err
}

#[cfg(all(test, feature = "control"))]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;

    pub(super) fn parse(words: &[&str]) -> Result<Cli, clap::Error> {
        let matches = with_short_help().try_get_matches_from(words);
        matches.and_then(|matches| Cli::from_arg_matches(&matches)).map_err(with_advice)
    }

    #[test]
    fn the_command_line_is_consistent() {
        complete(Cli::command()).debug_assert();
    }

    #[test]
    fn common_options_are_taken_before_and_after_every_verb() {
        for words in [
            &["dhow", "-n", "shop", "get", "pods", "--kubeconfig", "k"][..],
            &["dhow", "--kubeconfig", "k", "get", "-n", "shop", "pods"],
            &["dhow", "up", "--kubeconfig", "k", "-n", "shop"],
            &["dhow", "--kubeconfig", "k", "server", "-n", "shop"],
            &["dhow", "token", "create", "--kubeconfig", "k", "-n", "shop"],
        ] {
            let global = parse(words).map(|cli| cli.global).unwrap_or_else(|err| panic!("{words:?}: {err}"));
            let found = (global.kubeconfig.as_deref().and_then(|path| path.to_str()), global.namespace.as_deref());
            assert_eq!(found, (Some("k"), Some("shop")), "{words:?}");
        }
    }

    #[test]
    fn help_shows_a_namespace_only_where_it_means_something() {
        for (verb, namespace, kubeconfig) in [
            ("get", true, "Path to the kubeconfig file"),
            ("up", false, "Add the cluster to this kubeconfig"),
            ("agent", false, ""),
            ("member", false, "Path to the kubeconfig file"),
        ] {
            let help = parse(&["dhow", verb, "--help"]).err().unwrap().to_string();
            assert_eq!(help.contains("--namespace"), namespace, "{help}");
            assert_eq!(help.contains("--kubeconfig"), !kubeconfig.is_empty(), "{help}");
            assert!(help.contains(kubeconfig), "{help}");
        }
    }

    #[test]
    fn the_help_of_servers_has_only_the_common_options() {
        let helps = config_file::VERBS.map(|verb| parse(&["dhow", verb, "--help"]).err().unwrap().to_string()).concat();
        for name in COMMON_OF_SERVERS.split(' ') {
            assert!(helps.contains(&format!(" --{name}")), "{name}");
        }
        assert!(!helps.contains("--oidc") && helps.contains("man dhow-agent"), "{helps}");
    }

    #[test]
    fn unknown_verbs_lead_to_what_exists() {
        for (word, says, not) in [
            ("edit", "`kubectl edit` works", "'get'"),
            ("stop", "`dhow down` stops", "restore"),
            ("compile", "unrecognized subcommand", "compile-worker"),
            ("aply", "'apply'", "kubectl"),
        ] {
            let text = parse(&["dhow", word]).err().unwrap().to_string();
            assert!(text.contains(says) && !text.contains(not), "{text}");
        }
    }
}
