//! Runs a cluster of real processes under random faults, and checks that it loses no write and recovers.
//!
//! [`schedule`] derives the [`fault`]s from a seed, and [`verdict`] judges the API's responses; both are pure.
//! [`testbed`] connects the [`machine`]s and injects the faults. [`setup`] starts the cluster, [`load`] keeps it busy,
//! [`ledger`] runs a database on it, [`checks`] polls it, and [`trial`] puts the steps in order.
//!
//! **Invariants.** The machine's network, mounts and clock never change. No process outlives the run.

mod api;
mod checks;
mod fault;
mod journal;
mod ledger;
mod load;
mod machine;
mod namespace;
mod requirements;
mod schedule;
mod setup;
mod testbed;
mod trial;
mod verdict;

use anyhow::{Context as _, bail};
use std::path::PathBuf;

use crate::cargo;
pub use api::{Api, CONFIG_MAPS, MEMBERS};
pub use checks::{Cluster, Probe};
pub use fault::{AGENTS, Direction, Fault, FaultKind, Host, Peers, SERVERS};
use journal::Journal;
pub use machine::Paths;
pub use requirements::{Missing, check_requirements};
pub use testbed::Testbed;

/// The parameters of a run.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Selects the faults; the same seed gives the same schedule.
    #[arg(long, value_name = "N")]
    pub seed: u64,
    /// Length of the schedule. Starting the cluster and the final checks take additional time.
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u64).range(1..=MINUTES_MAX))]
    pub minutes: u64,
    /// Aims the faults at the nodes of the replicated volume, mostly at its primary.
    #[arg(long)]
    pub volumes: bool,
    /// Uses this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
}

/// Longer runs could fill the small data directories without a fault.
const MINUTES_MAX: u64 = 120;

/// Runs one schedule, and keeps the logs unless every check passes.
pub fn run(options: &Options, say: impl Fn(&str)) -> anyhow::Result<String> {
    let Options { seed, minutes, volumes, binary } = options;
    let faketime = check_requirements()?;
    let binary = match binary {
        Some(path) => path.canonicalize().with_context(|| format!("finding `{}`", path.display()))?,
        None => cargo::build("release")?,
    };
    let dir = cargo::target_dir()?.join(format!("chaos/seed-{seed}-{}", std::process::id()));
    std::fs::create_dir_all(dir.parent().context("the directory has a parent")?)?;
    std::fs::create_dir(&dir).with_context(|| format!("creating `{}`", dir.display()))?;
    let journal = Journal::create(&dir.join("chaos.log"), &say)?;
    journal.note(&format!("seed {seed}; logs in {}; schedule:", dir.display()));
    let plan = if *volumes { schedule::plan_for_volume } else { schedule::plan };
    let episodes = plan(*seed, std::time::Duration::from_secs(minutes * 60));
    episodes.iter().for_each(|episode| journal.note(&format!("  {episode}")));

    let failures = trial::run(&Paths { dir: dir.clone(), binary, faketime }, &episodes, &journal)?;
    if !failures.is_empty() {
        bail!("seed {seed} failed:\n- {}\nthe logs are in {}", failures.join("\n- "), dir.display());
    }
    std::fs::remove_dir_all(&dir).with_context(|| format!("removing `{}`", dir.display()))?;
    Ok(format!("seed {seed} passed"))
}
