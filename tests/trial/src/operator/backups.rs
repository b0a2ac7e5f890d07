//! Backups, and the procedures that need one. See "Back up and restore a cluster".

use anyhow::{Context as _, ensure};
use dhow_testing::{Dhow, ON_FULL_DISKS, Seaweed, output};
use std::ffi::OsStr;
use std::fs::File;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{Operator, PATIENCE};
use crate::clients::intact_objects;
use crate::event::{Action, AgentVersion, DatabaseFile, Length};
use crate::host::{Host, SERVERS};
use crate::judge::Rule;
use crate::machine::{BadSector, find_database, read_files};
use crate::run::Trial;
use crate::setup::{STORAGE, poll};
use crate::writes::{Difference, Store};

/// The pause after a failed backup. The S3 server frees deleted objects late, so quick attempts would fill it.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The address and the kubeconfig of the cluster in which a restore is rehearsed.
const REHEARSAL_ADDRESS: &str = "127.0.0.1:7443";
const REHEARSAL: &str = "--kubeconfig rehearsal/dhow.kubeconfig";

pub(crate) struct Backup {
    /// A file in the run's directory, or an object in S3.
    pub(crate) location: String,
    /// It has every write that was confirmed before this time.
    pub(crate) begun: Instant,
}

impl Trial<'_> {
    /// Makes one backup. If Dhow reports it as good, it must restore; only then is it returned.
    pub(super) fn back_up(&self, operator: &mut Operator) -> anyhow::Result<Option<Backup>> {
        let (backup, key) = self.name_backup(operator)?;
        let s3 = operator.s3.as_ref().context("there is no S3 server")?;
        let made = self.testbed.api.run(&format!("dhow backup {} --volumes", backup.location));
        if made.is_err() {
            // An incomplete backup would stay, and the next attempt follows soon.
            let _removed = self.testbed.network.hub.enter(|| s3.curl(&key, &["--request", "DELETE"]));
            self.sleep(RETRY_PAUSE)?;
        }
        made?;
        let rehearsed = self.rehearse(&backup, None);
        if let Err(error) = &rehearsed {
            self.judge.lock().report(Rule::Kept, "backup", format!("it was reported as good, but: {error:#}"));
        }
        Ok(rehearsed.ok().map(|()| backup))
    }

    pub(super) fn insist_on_backup(&self, operator: &mut Operator) -> anyhow::Result<Backup> {
        self.insist(|| self.back_up(operator)?.context("no backup is good"))
    }

    /// Makes a backup while a store has a bad sector. It must name a damaged database, and have everything else.
    pub(super) fn back_up_damaged(
        &self,
        operator: &mut Operator,
        store: Store,
        sector: &BadSector,
        file: DatabaseFile,
    ) -> anyhow::Result<()> {
        let (backup, _) = self.name_backup(operator)?;
        let printed = match self.testbed.api.run(&format!("dhow backup {} --volumes", backup.location)) {
            Ok(printed) => format!("{} {}", printed.warnings, printed.output),
            Err(error) => format!("{error:#}"),
        };
        self.journal.record(&format!("  the backup prints: {printed}"));
        let name = sector.file_name();
        // A write may have repaired the sector meanwhile.
        let remains = file == DatabaseFile::Database && self.testbed.machine(sector.host).still_has(sector);
        ensure!(!remains || printed.contains(&name), "the backup does not name `{name}`: {printed}");
        self.rehearse(&backup, Some((store, sector))).context("the backup has not saved the rest")
    }

    /// Returns the next backup, and its key in the S3 server, which it starts.
    fn name_backup(&self, operator: &mut Operator) -> anyhow::Result<(Backup, String)> {
        if operator.s3.is_none() {
            operator.s3 = self.testbed.network.hub.enter(|| Seaweed::start(&self.testbed.dir.join("s3")))?;
        }
        let key = format!("{}.dhow-backup", operator.next_serial());
        let s3 = operator.s3.as_ref().context("there is no S3 server")?;
        Ok((Backup { location: format!("{}/{key}", s3.url()), begun: Instant::now() }, key))
    }

    fn rehearse(&self, backup: &Backup, damaged: Option<(Store, &BadSector)>) -> anyhow::Result<()> {
        let rehearsed = self.restore_and_compare(backup, damaged);
        let _removed = std::fs::remove_dir_all(self.testbed.dir.join("rehearsal"));
        rehearsed
    }

    /// Follows "Rehearse a restore" and "Restore lost volumes", and looks for the confirmed objects and rows. A damaged
    /// store may lack only the rows of its bad sector.
    fn restore_and_compare(&self, backup: &Backup, damaged: Option<(Store, &BadSector)>) -> anyhow::Result<()> {
        let testbed = &self.testbed;
        let run =
            |line: &str| poll(Duration::from_secs(60), || Ok(testbed.api.run(&format!("{line} {REHEARSAL}"))?.output));
        let check = |store: Store, difference: Difference| match difference.faults().next() {
            Some((_, fault)) => Err(anyhow::anyhow!("in `{store}`, {fault}")),
            None => Ok(()),
        };
        let compare = |store: Store, lines: &str| check(store, self.writes[&store].compare(backup.begun, lines));
        testbed.api.run(&format!("dhow restore {} --data-dir rehearsal", backup.location))?;
        let dhow = Dhow::new(&testbed.releases.tested.path).inside(&testbed.network.hub);
        let (dir, log) = (testbed.dir.join("rehearsal"), File::create(testbed.dir.join("rehearsal.log"))?);
        let _server = dhow.server(&dir, REHEARSAL_ADDRESS).stderr(log.try_clone()?).start()?;
        compare(
            Store::Objects,
            &intact_objects(&serde_json::from_str(&run("dhow get configmaps -l written -o json")?)?)?,
        )?;

        // The real nodes go first, so that the new one never learns of them.
        for node in testbed.hosts().filter(|host| !host.is_server()) {
            run(&format!("dhow node remove {node} --yes"))?;
        }
        let token = run(&format!("dhow token create --agent --name spare --once --node-labels {STORAGE}"))?;
        let agent = dhow.agent(dir.join("spare"), &format!("https://{REHEARSAL_ADDRESS}")).args(ON_FULL_DISKS);
        let agent = agent.flag("--name", "spare").flag("--token", token).stderr(log).start()?;
        run(&format!("dhow restore {} --volumes --node spare", backup.location))?;
        drop(agent);
        for store in testbed.stores().filter(|store| store.claim().is_some()) {
            let volume = dir.join("spare").join(testbed.volume_of(store, REHEARSAL)?);
            if let Some((_, sector)) = damaged.filter(|(it, _)| *it == store) {
                let mut files = read_files(&volume)?;
                files.push(sector.original.clone());
                check(store, self.writes[&store].search(backup.begun, &files))?;
                continue;
            }
            let mut sqlite = Command::new("sqlite3");
            sqlite.args(["-bail", "-init", "/dev/null"]).arg(find_database(&volume)?);
            let printed = output(&mut sqlite, "PRAGMA integrity_check; SELECT line FROM rows;")
                .with_context(|| format!("`{store}` is corrupt"))?;
            let lines = printed.strip_prefix("ok").with_context(|| format!("`{store}` is corrupt: {printed:.200}"))?;
            compare(store, lines.trim())?;
        }
        Ok(())
    }

    /// Follows "Restore a cluster of several machines" on three new machines. The agents keep running.
    pub(crate) fn restore(&self, backup: &Backup) -> anyhow::Result<()> {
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
    pub(super) fn replace_device(
        &self,
        operator: &Operator,
        device: Host,
        backup: &Backup,
        length: Length,
    ) -> anyhow::Result<()> {
        let machine = self.testbed.machine(device);
        machine.cut_power().and_then(|()| machine.replace())?;
        let local = [Store::Sales(device), Store::Tickets(device)];
        local.iter().filter_map(|store| self.writes.get(store)).for_each(|writes| writes.give_up(Some(backup.begun)));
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
