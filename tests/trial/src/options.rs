//! The command lines of `cargo xtask trial` and `cargo xtask chaos`.

use clap::CommandFactory as _;
use std::path::PathBuf;

use super::event::{Action, MINUTES_MAX, Role, Scenario};
use super::plan::SiteFault;

#[derive(Debug, Default, clap::Args)]
#[command(after_long_help = Action::command().term_width(120).render_help().to_string())]
#[command(group = clap::ArgGroup::new("events").required(true).args(["seed", "replay", "known"]))]
pub struct Options {
    /// Selects the events; the same seed gives the same list.
    #[arg(long, value_name = "N", requires = "minutes")]
    pub seed: Option<u64>,
    /// The time in which rounds of events begin. From 10 minutes on, a closing round and five quiet minutes follow.
    #[arg(long, value_name = "M", requires = "seed", value_parser = clap::value_parser!(u64).range(1..=MINUTES_MAX))]
    pub minutes: Option<u64>,
    /// Plays a list of events, such as the `played.events` of an earlier run.
    #[arg(long, value_name = "FILE", conflicts_with = "minutes")]
    pub replay: Option<PathBuf>,
    /// Replays these known failures, or all of them, and fails if one no longer occurs.
    #[arg(long, value_name = "NAME", value_delimiter = ',', num_args = 0.., conflicts_with = "minutes")]
    pub known: Option<Vec<String>>,
    #[command(flatten)]
    pub conditions: Conditions,
}

#[derive(Debug, Default, clap::Args)]
pub struct Conditions {
    /// Installs the machines with `install.sh`, and runs them under a real systemd.
    #[arg(long)]
    pub systemd: bool,
    /// Starts the cluster with this earlier binary, and upgrades it during the run.
    #[arg(long, value_name = "BINARY")]
    pub from: Option<PathBuf>,
    /// Tests this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
    /// Keeps the logs of a run that passes.
    #[arg(long)]
    pub keep: bool,
}

#[derive(Debug, clap::Args)]
pub struct ChaosOptions {
    /// Selects the faults; the same seed gives the same list.
    #[arg(long, value_name = "N")]
    pub seed: u64,
    /// The time in which faults begin.
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u64).range(1..=MINUTES_MAX))]
    pub minutes: u64,
    /// Aims faults and an operator's actions at a replicated volume. Each scenario runs at least once.
    #[arg(long)]
    pub volumes: bool,
    /// Runs only these scenarios.
    #[arg(long, value_name = "SCENARIO", value_delimiter = ',', requires = "volumes")]
    pub only: Vec<Scenario>,
    /// Aims every scenario at this node of the volume, instead of at both in turn.
    #[arg(long, value_name = "ROLE", requires = "volumes")]
    pub target: Option<Role>,
    /// Gives one shop these faults, or all of them.
    #[arg(long, value_name = "FAULT", value_delimiter = ',', num_args = 0.., conflicts_with = "volumes")]
    pub site: Option<Vec<SiteFault>>,
    /// Tests this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
}
