//! The commands of the `dhow` binary, which run a cluster in one process or as separate processes, and are its client.
//!
//! Each subcommand is one file under `verbs/`. This file prints errors; `command` adjusts the
//! command line that clap derives. Without the `control` feature the binary is only an agent; without `compiler` it
//! cannot compile programs.

#[cfg(feature = "control")]
mod apply;
#[cfg(feature = "control")]
mod cluster;
mod command;
mod config_file;
mod escape;
mod flags;
#[cfg(feature = "control")]
mod hardening;
#[cfg(feature = "control")]
mod kube;
#[cfg(feature = "control")]
mod kubeconfig;
#[cfg(feature = "control")]
mod listing;
mod logging;
#[cfg_attr(not(feature = "control"), allow(dead_code, reason = "an agent prints little"))]
mod output;
mod owner;
#[cfg_attr(not(feature = "control"), allow(dead_code, reason = "an agent has no kubeconfig"))]
mod paths;
#[cfg(feature = "control")]
mod print;
#[cfg(feature = "control")]
mod project;
#[cfg(feature = "control")]
mod scaffold;
#[cfg(feature = "control")]
mod selection;
#[cfg(feature = "control")]
mod session;
mod signals;
#[cfg(feature = "control")]
mod terminal;
mod verbs;
#[cfg(feature = "control")]
mod waiting;

use clap::{FromArgMatches as _, Parser, Subcommand};
use std::process::ExitCode;

/// The exit status for wrong flags or a wrong configuration file.
const EXIT_USAGE: u8 = 2;

/// Kubernetes for WebAssembly, in one binary.
#[derive(Parser)]
#[command(name = "dhow", version = dhow_metrics::process::version(), about, max_term_width = 100)]
struct Cli {
    #[cfg(feature = "control")]
    #[command(flatten)]
    global: kube::Global,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
#[cfg_attr(
    feature = "control",
    expect(clippy::large_enum_variant, reason = "there is only one value, and clap needs it unboxed")
)]
enum Verb {
    #[cfg(feature = "control")]
    #[command(flatten)]
    Cluster(cluster::Verb),
    /// Run a node agent that joins a control node
    Agent(verbs::serve::agent::Args),
}

/// Runs the command that the process's arguments name. `commit` is the commit that the binary was built from.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    let code = run(commit);
    if code == ExitCode::SUCCESS && output::is_lost() { ExitCode::FAILURE } else { code }
}

fn run(commit: Option<&'static str>) -> ExitCode {
    // Before there are threads or files: this process is to have nothing but its one program. It is no verb of the command
    // line, so that neither help nor suggestions name it.
    dhow_node::enable_compiler();
    if std::env::args_os().nth(1).is_some_and(|word| word == dhow_engine::CodeNeeds::VERB) {
        output::document(&dhow_engine::CodeNeeds::own_json());
        return ExitCode::SUCCESS;
    }
    #[cfg(feature = "control")]
    if std::env::args_os().nth(1).is_some_and(|word| word == verbs::about::reference::VERB) {
        let done =
            verbs::about::reference::run(&verbs::about::reference::Args::parse_from(std::env::args_os().skip(1)));
        return done.map_or_else(|err| failed(&err), |()| ExitCode::SUCCESS);
    }
    #[cfg(feature = "control")]
    verbs::about::completion::answer_shell();
    // A service's settings file clears a variable by assigning nothing.
    for name in ["DHOW_TOKEN", paths::CONFIG_ENV, "DHOW_MEMBERSHIP_FILE"] {
        if std::env::var_os(name).is_some_and(|value| value.is_empty()) {
            // SAFETY: there is no other thread yet.
            unsafe { std::env::remove_var(name) };
        }
    }
    let words: Vec<_> = std::env::args_os().collect();
    let parsed = config_file::parse(&command::with_short_help, &words);
    let (cli, parsed) = match parsed.and_then(|parsed| Ok((Cli::from_arg_matches(&parsed.matches)?, parsed))) {
        Ok(both) => both,
        Err(err) if err.use_stderr() => {
            output::usage_error(&command::with_advice(err));
            return ExitCode::from(EXIT_USAGE);
        }
        // clap would ignore an error while it prints the help or the version.
        Err(help) => {
            output::record(help.print());
            return ExitCode::SUCCESS;
        }
    };
    #[cfg(feature = "control")]
    let cli = Cli { global: kube::Global { options: parsed.without_secrets(), ..cli.global }, ..cli };
    logging::init();
    parsed.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    if let Some((verb, matches)) = parsed.matches.subcommand()
        && let Some(data_dir) = paths::data_dir_of(verb, matches)
        && let Err(err) = owner::adopt(&data_dir, parsed.file.as_deref())
    {
        return failed(&anyhow::Error::new(err).context("giving up root's rights"));
    }
    if let Some(commit) = commit {
        dhow_metrics::process::set_commit(commit);
    }
    // A node holds a log file per container: the usual soft limit of 1,024 files would be its capacity.
    if let Err(err) = rlimit::increase_nofile_limit(u64::MAX) {
        tracing::warn!(%err, "raising the open file limit failed");
    }
    // Before the runtime exists, because a starter needs only one thread.
    let other_role = match &cli.verb {
        #[cfg(feature = "control")]
        Verb::Cluster(_) => None,
        Verb::Agent(args) => args.run_other_role(&parsed.without_file(&words)).transpose(),
    };
    if let Some(ended) = other_role {
        return ended.map_or_else(|err| failed(&err), ExitCode::from);
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(err) => {
            output::error(&anyhow::Error::new(err).context("starting the I/O runtime"));
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(dispatch(cli)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(err) => failed(&err),
    }
}

/// Says what went wrong; who ran a command elsewhere ends as that command did.
fn failed(err: &anyhow::Error) -> ExitCode {
    #[cfg(feature = "control")]
    if let Some(session::Terminated(code)) = err.downcast_ref() {
        if !output::has_failed() {
            output::note(err.to_string());
        }
        // What is greater than a byte is not zero, and must not look like it.
        return ExitCode::from(u8::try_from(*code).unwrap_or(u8::MAX));
    }
    #[cfg(feature = "control")]
    if let Some(session::Exited(code)) = err.downcast_ref() {
        return ExitCode::from(u8::try_from(*code).unwrap_or(u8::MAX));
    }
    #[cfg(feature = "control")]
    if let Some(verbs::admin::status::Unhealthy(code)) = err.downcast_ref() {
        return ExitCode::from(*code);
    }
    output::error(err);
    if err.is::<verbs::serve::Permanent>() { dhow_fleet::update::EXIT_REFUSED.into() } else { ExitCode::FAILURE }
}

async fn dispatch(cli: Cli) -> anyhow::Result<()> {
    match cli.verb {
        #[cfg(feature = "control")]
        Verb::Cluster(verb) => cluster::dispatch(verb, &cli.global).await,
        Verb::Agent(args) => verbs::serve::agent::run(args).await,
    }
}
