//! A bad sector in a database or its log, and what the operator finds and does afterward.

use anyhow::{Context as _, bail};
use serde_json::Value;
use std::time::{Duration, Instant};

use super::Operator;
use crate::api::list;
use crate::event::{Action, DatabaseFile, Length};
use crate::host::{Host, Target};
use crate::judge::{Aftermath, REPORT_WITHIN, STATUS_INTERVAL};
use crate::run::Trial;
use crate::writes::Store;

impl Trial<'_> {
    /// Zeroes a sector, gives Dhow time to repair or report it, and takes a backup. If the damage remains, the operator
    /// replaces the device.
    pub(super) fn damage(
        &self,
        operator: &mut Operator,
        target: Target,
        file: DatabaseFile,
        number: u64,
    ) -> anyhow::Result<()> {
        let earlier = self.insist_on_backup(operator)?;
        let (store, device) = self.insist(|| self.find_database(target))?;
        let volume = self.insist(|| self.testbed.volume_of(store, ""))?;
        // Only a recovery reads the whole log.
        let cut = Action::PowerCut { target: Target::Host(device) };
        let cut = (file == DatabaseFile::Log).then(|| self.testbed.inject(&cut)).transpose()?;
        let (zeroed, damaged) = (self.testbed.machine(device).zero_sector(&volume, file, number), Instant::now());
        cut.map_or(Ok(()), |cut| cut.heal())?;
        self.journal.note(&format!("  {}", zeroed?));

        let writes = &self.writes[&store];
        let found = loop {
            self.sleep(STATUS_INTERVAL)?;
            let found = self.read(store).map(|copies| writes.compare(damaged, &copies[0]));
            if found.as_ref().is_ok_and(|it| it.lost.is_empty()) || damaged.elapsed() >= REPORT_WITHIN {
                break found;
            }
        };
        let aftermath = match &found {
            Err(error) => Aftermath::Unreadable(format!("{error:#}")),
            Ok(found) if !found.misplaced.is_empty() || !writes.are_latest(damaged, &found.lost) => Aftermath::Mixed,
            Ok(found) => Aftermath::Lost(found.lost.len()),
        };
        let is_named = self.is_claim_reported(store)?;
        self.journal.note(&format!("  result: {aftermath:?}; the status names the claim: {is_named}"));
        self.judge.lock().damage(store, file, &aftermath, is_named);
        if let Ok(found) = &found {
            *self.lost.lock() += found.lost.len();
            writes.accept(found);
        }
        // The backup of an unreadable database may fail. None may pass for good with the damage in it.
        if found.is_err() {
            let _refused = self.back_up(operator);
        } else if self.insist(|| self.back_up(operator))?.is_some() {
            return Ok(());
        }
        self.journal.note(&format!("  the operator replaces {device}"));
        self.during(&Action::Replace { host: device }, || {
            self.replace_device(operator, device, &earlier, Length::Fixed(Duration::ZERO))
        })
    }

    /// Returns a device's checkout or a shop's replicated ledger, and the device on which it runs.
    fn find_database(&self, target: Target) -> anyhow::Result<(Store, Host)> {
        match target {
            Target::Host(device) => Ok((Store::Sales(device), device)),
            Target::Shop(shop) => {
                let path = format!("/api/v1/namespaces/shops/pods?labelSelector=name%3Dbook-{}", shop.0);
                let pods = self.testbed.api.get(&path)?;
                let pod = list(&pods["items"]).find(|pod| pod["status"]["phase"] == "Running");
                let node = pod.and_then(|pod| pod["spec"]["nodeName"].as_str()?.parse().ok());
                Ok((Store::ReplicatedSales(shop), node.context("the ledger has no running Pod")?))
            }
            Target::Shops | Target::All => bail!("the target has several databases"),
        }
    }

    /// Returns true if an error or a warning is about the store's claim. A mere event, as of a failover, does not count.
    fn is_claim_reported(&self, store: Store) -> anyhow::Result<bool> {
        let (_, claim) = store.claim().context("the store has no claim")?;
        let status: Value = serde_json::from_str(&self.command("dhow status -o json")?.output)?;
        let problems = list(&status["problems"]).filter(|it| it["code"] != "WarningEvent");
        let mut objects = problems.flat_map(|it| list(&it["affects"]).chain([&it["object"]]));
        Ok(objects.any(|object| object["kind"] == "PersistentVolumeClaim" && object["name"] == claim))
    }
}
