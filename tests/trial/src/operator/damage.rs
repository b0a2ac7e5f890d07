//! A bad sector in a database, a copy, an image or a control node's log, and what the operator finds and does afterward.

use anyhow::{Context as _, bail, ensure};
use dhow_testing::SectorFault;
use serde_json::Value;
use std::path::Path;
use std::time::{Duration, Instant};

use super::Operator;
use crate::api::list;
use crate::event::{Action, DamagedPart, DatabaseFile, Length};
use crate::host::{Host, SERVERS, Shop, Target};
use crate::judge::{Aftermath, IDLE_AFTER, Loss, REPORT_WITHIN, Rule, STATUS_INTERVAL};
use crate::machine::{BadSector, has_data, is_database};
use crate::run::Trial;
use crate::setup::{SCRUB, has_scrub};
use crate::writes::Store;

/// The time in which a write that has begun ends.
const LAST_WRITE: Duration = Duration::from_secs(2);

/// The time after which the operator helps a control node that does not know where to get its data again.
const JOIN_AFTER: Duration = Duration::from_secs(20);

/// The arguments of the event.
#[derive(Clone, Copy)]
pub(super) struct Damage {
    pub(super) part: DamagedPart,
    pub(super) number: u64,
    pub(super) fault: SectorFault,
}

/// The state of a database when Dhow has had its time.
struct Finding {
    sector: BadSector,
    file: DatabaseFile,
    aftermath: Aftermath,
    is_named: bool,
}

impl Trial<'_> {
    /// Damages a sector, and gives Dhow time to repair or report it.
    pub(super) fn damage(&self, operator: &mut Operator, target: Target, damage: Damage) -> anyhow::Result<()> {
        self.shorten_scrubs(target)?;
        match (target, damage.part) {
            (Target::Host(server @ Host::Server(_)), _) => self.damage_control_log(server, damage),
            (Target::Host(device), DamagedPart::Image) => self.damage_image(device, damage),
            (Target::Host(device), _) => self.damage_local(operator, device, damage),
            (Target::Shop(shop), _) => self.damage_replicated(operator, shop, damage),
            (Target::Shops | Target::All, _) => bail!("the target has several databases"),
        }
    }

    /// Gives the option to the devices that began with a release without it.
    fn shorten_scrubs(&self, target: Target) -> anyhow::Result<()> {
        if !has_scrub(&self.testbed.machine(SERVERS[0]).service()?.build) {
            return Ok(());
        }
        for device in self.testbed.hosts().filter(|host| !host.is_server() && target.includes(*host)) {
            if !self.testbed.machine(device).service()?.flags.contains(SCRUB) {
                self.install_tested(device)?;
            }
        }
        Ok(())
    }

    /// If the damage has had an effect, a backup must save the rest, and the operator replaces the device.
    fn damage_local(&self, operator: &mut Operator, device: Host, damage: Damage) -> anyhow::Result<()> {
        let earlier = self.insist_on_backup(operator)?;
        let store = Store::Sales(device);
        let finding = self.damage_database(store, device, damage)?;
        if finding.aftermath == Aftermath::Lost(0) && !finding.is_named {
            return self.insist(|| self.back_up(operator)).map(drop);
        }
        if let Err(error) = self.back_up_damaged(operator, store, &finding.sector, finding.file) {
            self.judge.lock().report(Rule::Kept, format!("backup {store}"), format!("{error:#}"));
        }
        self.journal.note(&format!("  the operator replaces {device}"));
        self.during(&Action::Replace { host: device }, || {
            self.replace_device(operator, device, &earlier, Length::Fixed(Duration::ZERO))
        })
    }

    fn damage_replicated(&self, operator: &mut Operator, shop: Shop, damage: Damage) -> anyhow::Result<()> {
        let primary = self.insist(|| self.find_primary(shop))?;
        let [first, second] = shop.devices();
        let copy = if primary == first { second } else { first };
        let device = if damage.part == DamagedPart::Copy { copy } else { primary };
        let finding = self.damage_database(Store::ReplicatedSales(shop), device, damage)?;
        if finding.aftermath == Aftermath::Lost(0) && device == primary {
            self.insist(|| self.back_up(operator))?;
        }
        Ok(())
    }

    /// Damages a store's files on one device, and has the result judged.
    fn damage_database(&self, store: Store, device: Host, damage: Damage) -> anyhow::Result<Finding> {
        let volume = self.insist(|| self.testbed.volume_of(store, ""))?;
        let pause = match (damage.part, damage.fault) {
            (DamagedPart::Idle, _) => Some(LAST_WRITE + IDLE_AFTER),
            // Writes would repair a copy by chance. And a program can write a flipped bit back before a scrub finds it.
            (DamagedPart::Copy, _) | (DamagedPart::Database, SectorFault::Flipped) => Some(LAST_WRITE),
            _ => None,
        };
        let _paused = pause.map(|_| self.writes[&store].pause());
        self.sleep(pause.unwrap_or_default())?;

        // Only a recovery reads the whole log.
        let cuts_power = matches!(damage.part, DamagedPart::Log | DamagedPart::Idle);
        let cut = Action::PowerCut { target: Target::Host(device) };
        let cut = cuts_power.then(|| self.testbed.inject(&cut)).transpose()?;
        let hit = self.hit_database(device, &volume, damage);
        let damaged = Instant::now();
        cut.map_or(Ok(()), |cut| cut.heal())?;
        let (sector, file) = hit?;
        self.journal.note(&format!("  {sector}"));

        let loss = Loss::allowed(store, damage.part, file);
        let finding = self.await_repair(store, sector, file, damaged)?;
        let Finding { aftermath, is_named, .. } = &finding;
        self.journal.note(&format!("  result: {aftermath:?}; the status names the file: {is_named}"));
        self.judge.lock().damage(store, loss, aftermath, *is_named);
        Ok(finding)
    }

    fn hit_database(&self, device: Host, volume: &Path, damage: Damage) -> anyhow::Result<(BadSector, DatabaseFile)> {
        let machine = self.testbed.machine(device);
        let database = || machine.find_files(volume, |path| DatabaseFile::Database.matches(path));
        let (files, file) = match damage.part {
            DamagedPart::Copy => {
                let copy = Path::new("volumes/.replication/copies").join(volume.strip_prefix("volumes")?);
                // A new copy has everything in its log, until its first scrub or restart.
                (self.insist(|| machine.find_files(&copy.join("files"), is_database))?, DatabaseFile::Database)
            }
            DamagedPart::Database => (database()?, DatabaseFile::Database),
            _ => match machine.find_files(volume, |path| DatabaseFile::Log.matches(path) && has_data(path)) {
                Ok(logs) => (logs, DatabaseFile::Log),
                Err(_no_log) => (database()?, DatabaseFile::Database),
            },
        };
        Ok((machine.damage_sector(&files[0], damage.fault, damage.number)?, file))
    }

    /// Waits until the store is complete and its database intact, or until damage without a second copy is reported.
    fn await_repair(
        &self,
        store: Store,
        sector: BadSector,
        file: DatabaseFile,
        damaged: Instant,
    ) -> anyhow::Result<Finding> {
        let writes = &self.writes[&store];
        loop {
            self.sleep(STATUS_INTERVAL)?;
            let found = self.read(store).map(|copies| writes.compare(damaged, &copies[0]));
            // The sector may be in a part of a log that is no longer used.
            let remains = file == DatabaseFile::Database && self.testbed.machine(sector.host).still_has(&sector);
            let aftermath = match &found {
                Err(error) => Aftermath::Unreadable(format!("{error:#}")),
                Ok(it) if !it.misplaced.is_empty() || !writes.are_latest(damaged, &it.lost) => Aftermath::Mixed,
                Ok(it) if it.lost.is_empty() && remains => Aftermath::Latent,
                Ok(it) => Aftermath::Lost(it.lost.len()),
            };
            let is_named = self.is_file_reported(store, &sector)?;
            let is_final = is_named && !store.has_copy() && (found.is_ok() || file == DatabaseFile::Database);
            if aftermath == Aftermath::Lost(0) || is_final || damaged.elapsed() >= REPORT_WITHIN {
                if let Ok(found) = &found {
                    *self.lost.lock() += found.lost.len();
                    writes.accept(found);
                }
                return Ok(Finding { sector, file, aftermath, is_named });
            }
        }
    }

    /// Damages the catalog of each version of the checkout. The running one must get its content back.
    fn damage_image(&self, device: Host, damage: Damage) -> anyhow::Result<()> {
        let read = || self.testbed.call_device(device, "8084/catalog", "");
        let checksum = self.insist(read)?;
        let machine = self.testbed.machine(device);
        for catalog in machine.find_files(Path::new("images"), |path| path.ends_with("catalog.bin"))? {
            // An earlier event may have damaged a version that no container uses.
            if has_data(&catalog) {
                self.journal.note(&format!("  {}", machine.damage_sector(&catalog, damage.fault, damage.number)?));
            }
        }
        let repaired = self.insist_for(REPORT_WITHIN, || {
            ensure!(read()? == checksum, "the checkout reads another catalog than that of its image");
            Ok(())
        });
        if let Err(error) = repaired {
            self.judge.lock().report(Rule::Kept, format!("damaged image {device}"), format!("{error:#}"));
        }
        Ok(())
    }

    /// Follows "Repair a damaged control node". The next check looks for every object on each control node.
    fn damage_control_log(&self, server: Host, damage: Damage) -> anyhow::Result<()> {
        self.insist(|| self.testbed.check_members())?;
        let machine = self.testbed.machine(server);
        let cut = self.testbed.inject(&Action::PowerCut { target: Target::Host(server) })?;
        let is_segment = |path: &Path| path.extension().is_some_and(|it| it == "log") && has_data(path);
        let sector = machine.find_files(Path::new("server/store/wal"), is_segment).and_then(|segments| {
            machine.damage_sector(&segments[damage.number as usize % segments.len()], damage.fault, damage.number)
        });
        cut.heal()?;
        self.journal.note(&format!("  {}", sector?));

        let votes = || self.testbed.api.at(server).text("GET", "/readyz", None).and(self.testbed.check_members());
        let mut service = machine.service()?;
        if !service.flags.contains("--join") && self.insist_for(JOIN_AFTER, votes).is_err() {
            let other = if server == SERVERS[0] { SERVERS[1] } else { SERVERS[0] };
            self.journal.note(&format!("  the operator gives {server} the address of {other}"));
            service.flags += &format!(" --join https://{}", other.api_address());
            self.insist(|| machine.install(service.clone()))?;
        }
        let Err(error) = self.insist_for(REPORT_WITHIN, votes) else { return Ok(()) };
        let detail = format!("it has not returned: {error:#}: {}", machine.log().lines().last().unwrap_or_default());
        self.judge.lock().report(Rule::Serving, format!("damaged log {server}"), detail);
        self.journal.note(&format!("  the operator replaces {server}"));
        machine.cut_power().and_then(|()| machine.replace()).and_then(|()| machine.power_on())?;
        self.insist(|| self.testbed.join_server(server, &service.build))
    }

    /// Returns the device on which a shop's replicated ledger runs, if the other one has a current copy.
    fn find_primary(&self, shop: Shop) -> anyhow::Result<Host> {
        let api = &self.testbed.api;
        let claim = api.get(&format!("/api/v1/namespaces/shops/persistentvolumeclaims/book-{}", shop.0))?;
        let is_in_sync = |it: &Value| it["type"] == "Replicated" && it["reason"] == "InSync";
        ensure!(list(&claim["status"]["conditions"]).any(is_in_sync), "the ledger's copy is not in sync");
        let pods = api.get(&format!("/api/v1/namespaces/shops/pods?labelSelector=name%3Dbook-{}", shop.0))?;
        let pod = list(&pods["items"]).find(|pod| pod["status"]["phase"] == "Running");
        pod.and_then(|pod| pod["spec"]["nodeName"].as_str()?.parse().ok()).context("the ledger has no running Pod")
    }

    /// Returns true if an error or a warning is about the store's claim, and names the file or the database of a log.
    /// A mere event, as of a failover, does not count.
    fn is_file_reported(&self, store: Store, sector: &BadSector) -> anyhow::Result<bool> {
        let (_, claim) = store.claim().context("the store has no claim")?;
        let name = sector.file_name();
        let database = name.trim_end_matches("-wal").trim_end_matches("-journal");
        let status: Value = serde_json::from_str(&self.insist(|| self.testbed.api.run("dhow status -o json"))?.output)?;
        let is_about_claim = |problem: &Value| {
            let mut objects = list(&problem["affects"]).chain([&problem["object"]]);
            objects.any(|object| object["kind"] == "PersistentVolumeClaim" && object["name"] == claim)
        };
        let mut problems = list(&status["problems"]).filter(|it| it["code"] != "WarningEvent");
        Ok(problems.any(|it| is_about_claim(it) && it.to_string().contains(database)))
    }
}
