//! Runs a cluster of real processes under random faults, and checks that it loses no write and recovers.
//!
//! [`schedule`] derives the [`fault`]s from a seed, and [`verdict`] judges the API's responses; both are pure.
//! [`testbed`] connects the [`machine`]s and injects the faults. [`setup`] starts the cluster, [`load`] keeps it busy,
//! [`ledger`] runs a database on it, [`checks`] polls it, and [`trial`] puts the steps in order.
//! [`volumes`] replaces the schedule by scenarios for a replicated volume, some of them with a faulty [`disk`].
//! [`site`] replaces it by the bad days of devices behind NAT.
//!
//! **Invariants.** The machine's network, mounts and clock never change. No process outlives the run.

mod acknowledged;
mod api;
mod checks;
mod disk;
mod fault;
mod journal;
mod ledger;
mod load;
mod machine;
mod requirements;
mod schedule;
mod setup;
mod site;
mod testbed;
mod trial;
mod verdict;
mod volumes;

use anyhow::{Context as _, bail};
use dhow_testing::require_programs;
use std::path::PathBuf;

use crate::cargo;
pub use api::{Api, CONFIG_MAPS, MEMBERS};
pub use checks::{Cluster, Probe};
pub use fault::{AGENTS, Direction, DiskFault, Fault, FaultKind, Host, Peers, Protocol, SERVERS};
use journal::Journal;
pub use machine::Paths;
pub use requirements::check_requirements;
pub use site::SiteFault;
pub use testbed::Testbed;
use trial::Program;
pub use volumes::{Role, Scenario};

/// The parameters of a run.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Selects the faults; the same seed gives the same schedule.
    #[arg(long, value_name = "N")]
    pub seed: u64,
    /// Length of the schedule. Starting the cluster and the final checks take additional time.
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
    /// Runs the agents as a Site behind NAT and a load balancer, with these faults or all of them.
    #[arg(long, value_name = "FAULT", value_delimiter = ',', num_args = 0.., conflicts_with = "volumes")]
    pub site: Option<Vec<SiteFault>>,
    /// Uses this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
}

/// Longer runs could fill the small data directories without a fault.
const MINUTES_MAX: u64 = 120;

/// Runs one schedule, and keeps the logs unless every check passes.
pub fn run(options: &Options, say: impl Fn(&str)) -> anyhow::Result<String> {
    let Options { seed, minutes, volumes, only, target, site, binary } = options;
    let faketime = check_requirements()?;
    if *volumes {
        require_programs(&["kubectl"])?;
    }
    if site.is_some() {
        require_programs(&["mosquitto", "mosquitto_pub"])?;
    }
    let binary = match binary {
        Some(path) => path.canonicalize().with_context(|| format!("finding `{}`", path.display()))?,
        None => cargo::build("release")?,
    };
    let dir = cargo::target_dir()?.join(format!("chaos/seed-{seed}-{}", std::process::id()));
    std::fs::create_dir_all(dir.parent().context("the directory has a parent")?)?;
    std::fs::create_dir(&dir).with_context(|| format!("creating `{}`", dir.display()))?;
    let journal = Journal::create(&dir.join("chaos.log"), &say)?;
    journal.note(&format!("seed {seed}; logs in {}", dir.display()));
    let length = std::time::Duration::from_secs(minutes * 60);
    let program = if *volumes {
        Program::Volumes(volumes::Plan { seed: *seed, length, only: only.clone(), target: *target })
    } else if let Some(only) = site {
        Program::Site(site::Plan { seed: *seed, length, only: only.clone() })
    } else {
        let episodes = schedule::plan(*seed, length);
        episodes.iter().for_each(|episode| journal.note(&format!("  {episode}")));
        Program::Cluster(episodes)
    };

    let failures = trial::run(&Paths { dir: dir.clone(), binary, faketime }, &program, &journal)?;
    if !failures.is_empty() {
        bail!("seed {seed} failed:\n- {}\nthe logs are in {}", failures.join("\n- "), dir.display());
    }
    std::fs::remove_dir_all(&dir).with_context(|| format!("removing `{}`", dir.display()))?;
    Ok(format!("seed {seed} passed"))
}
