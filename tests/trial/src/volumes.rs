//! Aims faults and an operator's actions at the workers' replicated [`ledger`].
//!
//! Each step starts from a healthy volume, runs one of the [`scenarios`], and ends when the volume is healthy again.
//! Unlike other events, scenarios read the volume's status to choose their target, and check that status too.
//! [`operator`] has the commands that they use.

mod ledger;
mod operator;
mod scenarios;

use anyhow::{Context as _, ensure};
use std::time::{Duration, Instant};

use super::api::{Api, NODES, list};
use super::event::{Role, Scenario};
use super::host::{Host, WORKERS};
use super::machine::Machine;
use super::run::Trial;
use super::writes::{Store, Writes};
use ledger::Status;

/// Time limit for the cluster's reaction to a fault of one node.
const REACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limit for recovery after a fault. A copy that has failed repeatedly refuses streams for a minute.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) scenario: Scenario,
    pub(super) role: Role,
    /// Selects the faults of a flurry.
    pub(super) number: u64,
    /// The length of the scenario's pause, if it has one.
    pub(super) hold: Duration,
}

/// A cluster under load, on which a scenario runs.
struct Stage<'a> {
    trial: &'a Trial<'a>,
    rows: &'a Writes,
    /// The last status in the journal.
    noted: String,
}

/// The workers, by their roles in a healthy volume.
#[derive(Clone, Copy)]
struct Nodes {
    primary: Host,
    copy: Host,
    spare: Host,
}

pub(super) fn play<'a>(trial: &'a Trial<'a>, step: Step) -> anyhow::Result<()> {
    let mut stage = Stage { trial, rows: &trial.writes[&Store::Ledger], noted: String::new() };
    let nodes = stage.settle().context("before the scenario")?;
    stage.note(&format!("primary {}, copy {}", nodes.primary, nodes.copy));
    stage.run(step, nodes)?;
    stage.settle().and_then(|_| stage.delete_set_aside()).context("after the scenario")
}

impl<'a> Stage<'a> {
    /// Waits until all workers are ready, and the volume is healthy and takes writes.
    fn settle(&mut self) -> anyhow::Result<Nodes> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        for worker in WORKERS {
            self.poll(deadline, |api| {
                let node = api.get(&format!("{NODES}/{worker}"))?;
                let is_ready =
                    list(&node["status"]["conditions"]).any(|it| it["type"] == "Ready" && it["status"] == "True");
                ensure!(is_ready, "{worker} is not ready");
                Ok(())
            })?;
        }
        self.wait_for_write(deadline)?;
        let Status { primary, in_sync, .. } = self.wait_until("the volume is healthy", deadline, Status::is_healthy)?;
        let copy = in_sync.iter().copied().find(|node| *node != primary).context("a healthy volume has a copy")?;
        let spare = WORKERS.into_iter().find(|node| !in_sync.contains(node)).context("one worker has no copy")?;
        Ok(Nodes { primary, copy, spare })
    }

    /// Waits until a write that starts from now on is confirmed.
    fn wait_for_write(&mut self, deadline: Instant) -> anyhow::Result<()> {
        let (now, rows) = (Instant::now(), self.rows);
        self.wait_until("a write is confirmed", deadline, |_| rows.has_any_since(now)).map(drop)
    }

    /// Polls the volume's status, and notes each change.
    fn wait_until(&mut self, what: &str, deadline: Instant, holds: impl Fn(&Status) -> bool) -> anyhow::Result<Status> {
        let mut noted = std::mem::take(&mut self.noted);
        let outcome = self.poll(deadline, |api| {
            let status = ledger::status(api)?;
            if std::mem::replace(&mut noted, status.to_string()) != noted {
                self.note(&format!("  {status}"));
            }
            ensure!(holds(&status), "{status}: {}", status.message);
            Ok(status)
        });
        self.noted = noted;
        outcome.with_context(|| format!("waiting until {what}"))
    }

    fn poll<T>(&self, deadline: Instant, mut attempt: impl FnMut(&Api) -> anyhow::Result<T>) -> anyhow::Result<T> {
        loop {
            match attempt(&self.trial.testbed.api) {
                Err(_) if Instant::now() < deadline => self.trial.sleep(POLL_INTERVAL)?,
                result => return result,
            }
        }
    }

    fn machine(&self, host: Host) -> &'a Machine {
        self.trial.testbed.machine(host)
    }

    fn kill(&self, host: Host) -> anyhow::Result<()> {
        self.machine(host).stop(libc::SIGKILL)
    }

    fn note(&self, text: &str) {
        self.trial.journal.note(&format!("  {text}"));
    }
}

/// Returns the deadline for a reaction that starts now.
fn soon() -> Instant {
    Instant::now() + REACTION_TIMEOUT
}
