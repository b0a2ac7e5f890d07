//! The invariants of `docs/internals/waves.md`. A violation begins with the name of its invariant.

use super::till::{Content, Till};
use super::{EDIT_GAP_MS, Shops};
use dhow_fleet::waves::changes::CHANGES_MAX;
use dhow_fleet::waves::{Phase, Status};
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};

/// The size of the status and the ledger together, for each till.
const TILL_BYTES_MAX: usize = 1_500;

/// The history that the checks need.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// True in a run of `stories`, which checks the new Pods in `started` itself.
    pub(super) is_story: bool,
    pub(super) started: Vec<(&'static str, Content)>,
    /// The last time at which the administrator began or undid a release, or restored the store.
    decided_at: Time,
    undone_at: Option<Time>,
    is_restored: bool,
    /// The numbers of the releases that have completed.
    completed: BTreeSet<u32>,
    /// Those that had completed at the backup. A restore takes back the completion of the others.
    backed_up: BTreeSet<u32>,
    /// The last Pod of each till, with the time of its creation.
    pods: BTreeMap<String, (Content, Time)>,
    /// The tills that have been replaced during this release.
    replaced: BTreeSet<String>,
    /// The bad templates and versions that each till has had.
    suffered: BTreeMap<usize, BTreeSet<u32>>,
    /// The edits that no later one has touched.
    edits: Vec<Edit>,
}

#[derive(Debug)]
struct Edit {
    versions: Vec<(usize, u32)>,
    /// True once its good versions have had ample time, while the tills with its bad ones were off.
    is_resumed_later: bool,
}

impl Checks {
    pub(super) fn begin_release(&mut self, now: Time) {
        self.decided_at = now;
        self.replaced.clear();
    }

    pub(super) fn undo(&mut self, now: Time) {
        self.begin_release(now);
        self.undone_at = Some(now);
    }

    pub(super) fn back_up(&mut self) {
        self.backed_up.clone_from(&self.completed);
    }

    pub(super) fn restore(&mut self, now: Time) {
        self.undo(now);
        self.completed.clone_from(&self.backed_up);
        self.is_restored = true;
        self.edits.clear();
        self.pods.clear();
    }

    pub(super) fn replace(&mut self, till: &str) {
        self.pods.remove(till);
        self.replaced.insert(till.to_owned());
    }

    /// Forgets the edits, which have followed each other too closely to be separate changes.
    pub(super) fn join_edits(&mut self) {
        self.edits.clear();
    }

    pub(super) fn edit(&mut self, versions: Vec<(usize, u32)>) {
        self.edits.retain(|edit| !edit.versions.iter().any(|(id, _)| versions.iter().any(|(other, _)| other == id)));
        self.edits.push(Edit { versions, is_resumed_later: false });
    }
}

impl Shops {
    pub(super) fn check_status(&mut self, before: &Status) -> Result<(), String> {
        let status = &self.store.status;
        let old = &before.record;
        let new = &status.record;
        if self.checks.is_story || self.now < self.checks.decided_at + EDIT_GAP_MS || old.revision.is_empty() {
            return Ok(());
        }
        let keeps = |name: &String| new.passed.contains(name) || self.checks.replaced.contains(name);
        let is_good = !self.defects.contains_key(&self.store.release());
        let is_sound = |name: &&String| {
            let id = self.tills.iter().position(|till| till.name == **name);
            is_good && id.is_some_and(|id| self.checks.suffered.get(&id).is_none_or(BTreeSet::is_empty))
        };
        let has_lost = !new.is_stable()
            && (!old.failures.keys().all(|name| new.failures.contains_key(name))
                || !old.passed.iter().filter(is_sound).all(keeps)
                || (old.has_spread() && !new.has_spread()));
        if old.attempt != new.attempt || has_lost {
            return Err(format!("Lasting release: {old:?} becomes {new:?}"));
        }
        // After a restore, nothing is known about the settings that were on trial.
        if is_good && !new.failures.is_empty() && !self.checks.is_restored {
            return Err(format!("Own faults: the good release is blamed: {status:?}"));
        }
        if new.is_stable() {
            self.checks.completed.insert(self.store.release());
        }
        Ok(())
    }

    pub(super) fn check_deletion(&self, id: usize) -> Result<(), String> {
        let till = &self.tills[id];
        match self.held.contains(till.site) {
            true => Err(format!("Lasting hold: the Pod of {} is replaced", till.name)),
            false => Ok(()),
        }
    }

    pub(super) fn check_new_pod(&mut self, id: usize) -> Result<(), String> {
        let till = &self.tills[id];
        let Some(new) = till.content() else { return Ok(()) };
        if self.checks.is_story {
            self.checks.started.push((till.site, new));
        }
        let bad = [new.release(), new.settings].into_iter().filter(|it| self.defects.contains_key(it));
        self.checks.suffered.entry(id).or_default().extend(bad);
        if let Some((old, created)) = self.checks.pods.insert(till.name.clone(), (new, self.now)) {
            // A release that was abandoned is rolled back wherever its Pod goes.
            let is_valid = old.release() == self.store.release() || self.checks.completed.contains(&old.release());
            let is_undone = self.checks.undone_at.is_some_and(|at| at >= created);
            if new.release() < old.release() && is_valid && !is_undone {
                return Err(format!("No way back: {} goes from {old:?} to {new:?}", till.name));
            }
        }
        let status = serde_json::to_string(&self.store.status).expect("a status has a JSON form");
        let bytes = status.len() + self.store.ledger.to_json().len();
        if bytes > (self.tills.len() + 2) * TILL_BYTES_MAX {
            return Err(format!("Bounded record: {bytes} bytes: {:?}", self.store));
        }
        Ok(())
    }

    /// Checks how far bad releases and edits have come.
    pub(super) fn check_pods(&mut self) -> Result<(), String> {
        if self.checks.is_story {
            return Ok(());
        }
        let release = self.store.release();
        let sites = self.harmed_sites(&[release]);
        if sites.len() > self.settings.first_size && !self.checks.is_restored {
            return Err(format!("Small first wave: the bad release {release} reaches {sites:?}"));
        }
        for index in 0..self.checks.edits.len() {
            let edit = &self.checks.edits[index];
            let (bad, good): (Vec<_>, Vec<_>) = edit.versions.iter().partition(|it| self.defects.contains_key(&it.1));
            let has_had_time = |&(id, version): &(usize, u32)| {
                let till = &self.tills[id];
                till.content().is_some_and(|it| it.settings == version && it.delay_ms(&self.defects).is_none())
                    && till.ready_at().is_some_and(|at| at + 2 * self.settings.pause_ms <= self.now)
            };
            let sites = self.harmed_sites(&bad.iter().map(|(_, version)| *version).collect::<Vec<u32>>());
            let is_untested = good.is_empty() || edit.is_resumed_later;
            if is_untested && sites.len() > self.settings.first_size {
                return Err(format!("Small first wave: the bad settings {bad:?} reach {sites:?}"));
            }
            let is_off = |(id, _): &(usize, u32)| !self.tills[*id].is_on;
            let is_idle = !self.settings.approval && good.iter().all(has_had_time) && bad.iter().all(is_off);
            self.checks.edits[index].is_resumed_later |= is_idle && sites.is_empty();
        }
        Ok(())
    }

    /// Returns the Sites with a till that has had no other defect than one of some.
    fn harmed_sites(&self, defects: &[u32]) -> BTreeSet<&'static str> {
        let harmed = self.checks.suffered.iter().filter(|(_, all)| all.len() == 1);
        let harmed = harmed.filter(|(_, all)| defects.iter().any(|it| all.contains(it)));
        harmed.map(|(id, _)| self.tills[*id].site).collect()
    }

    /// Checks the state in which the rollouts end, with all shops open and no Site held.
    pub(super) fn check_end(&mut self) -> Result<(), String> {
        let status = &self.store.status;
        let is_good = !self.defects.contains_key(&self.store.release());
        if is_good && !self.has_finished_release() && !(self.checks.is_restored && status.phase == Phase::Halted) {
            return Err(format!("Progress: the good release does not finish: {status:?}"));
        }
        self.report.completions += usize::from(is_good);
        // The random edits all change the same key.
        let halted_count = status.changes.values().filter(|change| change.phase == Phase::Halted).count();
        let singles = self.checks.edits.iter().filter(|_| halted_count < CHANGES_MAX);
        for (id, version) in singles.filter(|edit| edit.versions.len() == 1).map(|edit| edit.versions[0]) {
            let till = &self.tills[id];
            // A till that runs an abandoned release waits for the next one.
            let is_abandoned = |it: Content| {
                it.release() != self.store.release()
                    && it.release() > 0
                    && !self.checks.completed.contains(&it.release())
            };
            if till.content().is_none_or(|it| it.settings != version && !is_abandoned(it)) {
                return Err(format!("Separate devices: {} never gets its settings: {status:?}", till.name));
            }
        }
        Ok(())
    }

    pub(super) fn has_halted_change(&self) -> bool {
        self.store.status.changes.values().any(|change| change.phase == Phase::Halted)
    }

    /// Checks that good settings for all tills leave nothing behind.
    pub(super) fn check_repair(&self) -> Result<(), String> {
        let has_settings =
            |till: &Till| till.content().is_some_and(|it| it.settings == self.store.originals[&till.objects()[0]]);
        if self.has_halted_change() && !self.checks.is_restored {
            return Err(format!("Separate devices: a change stays halted after the repair: {:?}", self.store));
        }
        match self.has_finished_release() && self.tills.iter().all(has_settings) {
            false if !self.checks.is_restored => Err(format!("Progress: the repair does not finish: {:?}", self.store)),
            _ => Ok(()),
        }
    }
}
