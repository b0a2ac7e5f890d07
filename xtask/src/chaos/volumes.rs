//! Aims faults and an operator's actions at the ledger's replicated volume.
//!
//! [`plan`] derives the steps from the seed. Each step starts from a healthy volume, runs one of the [`scenarios`], and
//! ends when the volume is healthy again and has every confirmed row. [`operator`] has the commands that they use.

mod operator;
mod plan;
mod scenarios;

use anyhow::{Context as _, ensure};
use std::time::{Duration, Instant};

use super::checks::Cluster;
use super::fault::{AGENTS, Host, SERVERS};
use super::journal::Journal;
use super::ledger::{self, Status};
use super::load::Load;
use super::machine::Machine;
use super::{api, verdict};
pub(super) use plan::Plan;
use plan::Step;
pub use plan::{Role, Scenario};

/// Time limit for the cluster's reaction to a fault of one node.
const REACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limit for recovery after a fault. A copy that has failed repeatedly refuses streams for a minute.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// A cluster under load, on which scenarios run.
struct Stage<'a> {
    cluster: &'a mut Cluster,
    load: &'a Load,
    journal: &'a Journal<'a>,
    /// The last status in the journal.
    noted: String,
}

/// The agents, by their roles in a healthy volume.
#[derive(Clone, Copy)]
struct Nodes {
    primary: Host,
    copy: Host,
    spare: Host,
}

/// Plays the first round, and further steps until the time is up. Stops at the first failure.
pub(super) fn play(plan: &Plan, cluster: &mut Cluster, load: &Load, journal: &Journal) -> anyhow::Result<()> {
    let mut stage = Stage { cluster, load, journal, noted: String::new() };
    let mut nodes = stage.settle()?;
    // Each agent compiles the guest first. On a busy machine, that would take most of the time allowed for a failover.
    for node in [nodes.copy, nodes.spare] {
        stage.command(&format!("dhow volume move {} {node}", ledger::CLAIM))?;
        nodes = stage.settle().context("moving the volume")?;
    }
    let end = Instant::now() + plan.length;
    for step in plan.steps().take_while(|step| step.round == 0 || Instant::now() < end) {
        journal.note(&format!("{step}: primary {}, copy {}", nodes.primary, nodes.copy));
        stage.run(step, nodes).with_context(|| format!("during {step}"))?;
        nodes = stage.settle().with_context(|| format!("after {step}"))?;
        stage.delete_set_aside().with_context(|| format!("after {step}"))?;
    }
    Ok(())
}

impl Stage<'_> {
    /// Waits until the volume is healthy and takes writes, and checks that it has every confirmed row.
    fn settle(&mut self) -> anyhow::Result<Nodes> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        self.cluster.poll(deadline, |api| verdict::nodes_are_ready(&api.get(SERVERS[0], api::NODES)?))?;
        self.wait_for_write(deadline)?;
        self.verify_rows(deadline)?;
        let Status { primary, in_sync, .. } = self.wait_until("the volume is healthy", deadline, Status::is_healthy)?;
        let copy = in_sync.iter().copied().find(|node| *node != primary).context("a healthy volume has a copy")?;
        let spare = AGENTS.into_iter().find(|node| !in_sync.contains(node)).context("one agent has no copy")?;
        Ok(Nodes { primary, copy, spare })
    }

    fn verify_rows(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let confirmed = self.load.rows.values();
        ledger::verify(&self.cluster.poll(deadline, ledger::read)?, &confirmed)
    }

    /// Waits until a write that starts from now on is confirmed.
    fn wait_for_write(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let (now, rows) = (Instant::now(), &self.load.rows);
        self.wait_until("a write is confirmed", deadline, |_| rows.has_any_since(now)).map(drop)
    }

    /// Polls the volume's status, and notes each change.
    fn wait_until(&mut self, what: &str, deadline: Instant, holds: impl Fn(&Status) -> bool) -> anyhow::Result<Status> {
        let outcome = self.cluster.poll(deadline, |api| {
            let status = ledger::status(api)?;
            if self.noted != status.to_string() {
                self.noted = status.to_string();
                self.journal.note(&format!("    {status}"));
            }
            ensure!(holds(&status), "{status}: {}", status.message);
            Ok(status)
        });
        outcome.with_context(|| format!("waiting until {what}"))
    }

    fn idle(&mut self, time: Duration) -> anyhow::Result<()> {
        self.cluster.idle_until(Instant::now() + time)
    }

    fn machine(&mut self, host: Host) -> &mut Machine {
        self.cluster.testbed.machine(host)
    }

    fn note(&self, text: &str) {
        self.journal.note(&format!("  {text}"));
    }
}

/// Returns the deadline for a reaction that starts now.
fn soon() -> Instant {
    Instant::now() + REACTION_TIMEOUT
}
