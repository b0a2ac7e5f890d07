//! The operator's procedures, as the documentation describes them.

use anyhow::ensure;
use serde_json::Value;
use std::time::{Duration, Instant};

use super::ledger::CLAIM;
use super::{Stage, soon};
use crate::api::{Api, NODES, list};
use crate::host::{Host, WORKERS};
use crate::operator::Backup;

/// The time that an operator gives the volume to recover before stepping in.
const PATIENCE: Duration = Duration::from_secs(8);

impl Stage<'_> {
    /// Runs a command line of `dhow` or `kubectl` until it succeeds, and returns all that it has printed.
    pub(super) fn command(&mut self, line: &str) -> anyhow::Result<String> {
        self.command_until(line, soon())
    }

    pub(super) fn command_until(&mut self, line: &str, deadline: Instant) -> anyhow::Result<String> {
        self.note(&format!("$ {line}"));
        self.poll(deadline, |api| api.run(line)).map(|printed| format!("{}\n{}", printed.output, printed.warnings))
    }

    pub(super) fn drain(&mut self, node: Host, deadline: Instant) -> anyhow::Result<()> {
        self.command_until(&format!("kubectl drain {node} --force --timeout=15s"), deadline).map(drop)
    }

    pub(super) fn back_up(&mut self) -> anyhow::Result<Backup> {
        let backup = Backup { location: "scenario.dhow-backup".to_owned(), begun: Instant::now() };
        self.command(&format!("dhow backup {}", backup.location)).map(|_| backup)
    }

    /// Brings a removed node back, with its volumes and a new key.
    pub(super) fn rejoin(&mut self, node: Host) -> anyhow::Result<()> {
        self.note(&format!("{node} joins again"));
        self.machine(node).remove("identity")?;
        self.trial.join(node)
    }

    /// Promotes a node that has returned with the best copy, unless the volume recovers by itself.
    pub(super) fn rescue(&mut self, node: Host) -> anyhow::Result<()> {
        let deadline = soon();
        while self.wait_for_write(Instant::now() + PATIENCE).is_err() {
            match self.promote(node, Instant::now()) {
                Err(_) if Instant::now() < deadline => {}
                outcome => return outcome,
            }
        }
        Ok(())
    }

    pub(super) fn promote(&mut self, node: Host, deadline: Instant) -> anyhow::Result<()> {
        self.command_until(&format!("dhow volume promote {CLAIM} {node} --accept-data-loss"), deadline).map(drop)
    }

    /// Deletes the copies that are set aside, which would fill the disks in a long run.
    pub(super) fn delete_set_aside(&mut self) -> anyhow::Result<()> {
        for node in WORKERS {
            for name in self.poll(soon(), |api| set_aside(api, node))? {
                // The command fails if the node has removed the directory meanwhile.
                let line = format!("dhow volume delete {node} {name} --accept-data-loss");
                self.note(&format!("$ {line}"));
                self.poll(soon(), |api| {
                    let printed = api.run(&line).map_or_else(|error| error.to_string(), |printed| printed.output);
                    ensure!(!set_aside(api, node)?.contains(&name), "{node} still lists the copy `{name}`: {printed}");
                    Ok(())
                })?;
            }
        }
        Ok(())
    }
}

/// Returns the names of the copies that a node has set aside.
pub(super) fn set_aside(api: &Api, node: Host) -> anyhow::Result<Vec<String>> {
    let node = api.get(&format!("{NODES}/{node}"))?;
    let text = node["metadata"]["annotations"]["dhow.dev/set-aside-copies"].as_str();
    let copies: Value = serde_json::from_str(text.unwrap_or("[]"))?;
    Ok(list(&copies).filter_map(|copy| copy["name"].as_str().map(str::to_owned)).collect())
}
