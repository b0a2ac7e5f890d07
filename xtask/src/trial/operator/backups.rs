//! Backups, and the procedures that need one. See "Back up and restore a cluster".

use anyhow::{Context as _, ensure};
use dhow_testing::{Dhow, Seaweed};
use std::ffi::OsStr;
use std::time::{Duration, Instant};

use super::{Operator, PATIENCE};
use crate::trial::clients::intact_objects;
use crate::trial::event::{Action, AgentVersion, Length};
use crate::trial::host::{Host, SERVERS};
use crate::trial::judge::Rule;
use crate::trial::run::Trial;
use crate::trial::setup::poll;
use crate::trial::writes::Store;

/// The pause after a failed backup. The S3 server frees deleted objects late, so quick attempts would fill it.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub(in crate::trial) struct Backup {
    /// A file in the run's directory, or an object in S3.
    pub(in crate::trial) location: String,
    /// It has every write that was confirmed before this time.
    pub(in crate::trial) begun: Instant,
}

impl Trial<'_> {
    /// Makes one backup. If Dhow reports it as good, it must restore; only then is it returned.
    pub(super) fn back_up(&self, operator: &mut Operator) -> anyhow::Result<Option<Backup>> {
        if operator.s3.is_none() {
            operator.s3 = self.testbed.network.hub.enter(|| Seaweed::start(&self.testbed.dir.join("s3")))?;
        }
        let serial = operator.next_serial();
        let (s3, key) = (operator.s3.as_ref().context("there is no S3 server")?, format!("{serial}.dhow-backup"));
        let backup = Backup { location: format!("{}/{key}", s3.url()), begun: Instant::now() };
        let made = self.testbed.api.run(&format!("dhow backup {} --volumes", backup.location));
        if made.is_err() {
            // An incomplete backup would stay, and the next attempt follows soon.
            let _removed = self.testbed.network.hub.enter(|| s3.curl(&key, &["--request", "DELETE"]));
            self.sleep(RETRY_PAUSE)?;
        }
        made?;
        let content = self.testbed.network.hub.enter(|| s3.curl(&key, &[]))?.map_err(anyhow::Error::msg);
        let rehearsed =
            content.and_then(|content| self.find_rows(&backup, &content)).and_then(|()| self.rehearse(&backup));
        let _removed = std::fs::remove_dir_all(self.testbed.dir.join("rehearsal"));
        if let Err(error) = &rehearsed {
            self.judge.lock().report(Rule::Kept, "backup", format!("it was reported as good, but: {error:#}"));
        }
        Ok(rehearsed.ok().map(|()| backup))
    }

    pub(super) fn insist_on_backup(&self, operator: &mut Operator) -> anyhow::Result<Backup> {
        self.insist(|| self.back_up(operator)?.context("no backup is good"))
    }

    /// Looks for each ledger's last rows, which a backup holds as plain text. One of them may lie across two pieces.
    fn find_rows(&self, backup: &Backup, content: &str) -> anyhow::Result<()> {
        let ledgers = self
            .writes
            .iter()
            .filter(|(it, _)| matches!(it, Store::Sales(_) | Store::ReplicatedSales(_) | Store::Ledger));
        for (store, writes) in ledgers {
            let rows = writes.latest(backup.begun, 3);
            ensure!(
                rows.is_empty() || rows.iter().any(|row| content.contains(row)),
                "it lacks the last rows of `{store}`"
            );
        }
        Ok(())
    }

    /// Follows "Rehearse a restore", and looks for the confirmed objects.
    fn rehearse(&self, backup: &Backup) -> anyhow::Result<()> {
        let testbed = &self.testbed;
        testbed.api.run(&format!("dhow restore {} --data-dir rehearsal", backup.location))?;
        let dhow = Dhow::new(&testbed.releases.tested.path).inside(&testbed.network.hub);
        let log = std::fs::File::create(testbed.dir.join("rehearsal.log"))?;
        let _server = dhow.server(testbed.dir.join("rehearsal"), "127.0.0.1:7443").stderr(log).start()?;
        let line = "dhow get configmaps -l written -o json --kubeconfig rehearsal/dhow.kubeconfig";
        let objects = poll(Duration::from_secs(30), || testbed.api.run(line))?.output;
        let difference =
            self.writes[&Store::Objects].compare(backup.begun, &intact_objects(&serde_json::from_str(&objects)?)?);
        ensure!(difference.lost.is_empty(), "it lacks {} confirmed objects", difference.lost.len());
        Ok(())
    }

    /// Follows "Restore a cluster of several machines" on three new machines. The agents keep running.
    pub(in crate::trial) fn restore(&self, backup: &Backup) -> anyhow::Result<()> {
        let machines = SERVERS.map(|server| self.testbed.machine(server));
        let build = machines[0].service()?.build;
        machines.iter().try_for_each(|machine| machine.cut_power().and_then(|()| machine.replace()))?;
        self.writes[&Store::Objects].give_up(Some(backup.begun));
        machines.iter().try_for_each(|machine| machine.power_on())?;
        let (wrapper, data) = machines[0].with_disk();
        let words = ["dhow", "restore", &backup.location, "--data-dir"].map(OsStr::new);
        self.testbed.api.run_wrapped(&wrapper, words.into_iter().chain([data.as_os_str()]))?;
        self.insist(|| self.testbed.start_control_plane(Some(&build)))?;
        // The restore has paused the updates of agents. Their target is still the right one.
        if !self.command("dhow get agentupdates -o name")?.output.is_empty() {
            self.command("dhow fleet resume agents")?;
        }
        Ok(())
    }

    /// Follows "Replace a machine" and "Restore lost volumes". The writes since the backup were only on the lost disk.
    pub(super) fn replace_device(&self, operator: &mut Operator, device: Host, length: Length) -> anyhow::Result<()> {
        let (machine, backup) = (self.testbed.machine(device), self.insist_on_backup(operator)?);
        machine.cut_power().and_then(|()| machine.replace())?;
        self.writes[&Store::Sales(device)].give_up(Some(backup.begun));
        if let Host::Device(shop, 1) = device {
            // The gateway may also have had a message that it stored after the backup and the broker had before.
            self.writes[&Store::Readings(shop)].give_up(backup.begun.checked_sub(Duration::from_secs(5)));
        }
        self.hold(length, self.journal.now()).and_then(|()| machine.power_on())?;
        self.command(&format!("dhow node remove {device}"))?;
        self.join(device)?;
        self.command(&format!("dhow restore {} --volumes --node {device}", backup.location))?;
        // The new device has the installed version, and follows the fleet's.
        self.during(&Action::UpdateAgents { version: AgentVersion::Good }, || {
            self.wait_for_agents(&operator.agents, PATIENCE)
        })
    }
}
