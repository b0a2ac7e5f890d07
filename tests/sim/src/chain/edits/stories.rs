//! Fixed sequences of events that the random ones do not produce. The chain, its settings and some times are drawn.
//!
//! Their defects show late or belong to two rollouts, so each has its own check in place of those of `checks`.

use super::till::Till;
use super::{EDIT_GAP_MS, SITES, Shops};
use crate::chain::pick;
use dhow_fleet::waves::changes::CHANGES_MAX;
use dhow_fleet::waves::{Operation, Phase};
use std::collections::BTreeSet;

type Story = fn(&mut Shops) -> Result<(), String>;

const STORIES: [Story; 8] =
    [late_fault, earlier_edit, corrected_release, undone_edit, slow_script, repaired_till, replaced_till, untried_edit];

impl Shops {
    pub(super) fn run_story(&mut self) -> Result<(), String> {
        self.checks.is_story = true;
        self.wait()?;
        pick(&mut self.rng, &STORIES)(self)
    }

    /// Lets each rollout go as far as it can without an administrator.
    fn wait(&mut self) -> Result<(), String> {
        self.pass((self.tills.len() as u64 + 2) * 2 * self.settings.pause_ms).map(drop)
    }

    fn release_template(&mut self) -> u32 {
        self.store.template = self.version(false);
        self.store.template
    }

    fn edit_all(&mut self, is_bad: bool) {
        self.edit(&(0..self.tills.len()).map(|id| (id, is_bad)).collect::<Vec<_>>());
    }

    /// Adds tills to the first Site, and returns their indexes.
    fn add_tills(&mut self, count: usize) -> Result<Vec<usize>, String> {
        let first = self.tills.len();
        self.tills.extend((2..).take(count).map(|number| Till::new(SITES[0], number)));
        self.pass(EDIT_GAP_MS)?;
        Ok((first..self.tills.len()).collect())
    }

    fn has_own_settings(&self, id: usize) -> bool {
        let till = &self.tills[id];
        till.content().is_some_and(|it| it.settings == self.store.originals[&till.objects()[0]])
    }

    /// Counts the Sites in which a Pod with a defect has started.
    fn count_harmed_sites(&self) -> usize {
        let harmed = self.checks.started.iter().filter(|(_, it)| it.delay_ms(&self.defects).is_some());
        harmed.map(|(site, _)| *site).collect::<BTreeSet<&str>>().len()
    }

    fn expect(&self, holds: bool, what: &str) -> Result<(), String> {
        if holds { Ok(()) } else { Err(format!("{what}: {:?}", self.store)) }
    }
}

/// The defect of a release shows only after all its tills have got new settings.
fn late_fault(shops: &mut Shops) -> Result<(), String> {
    let release = shops.release_template();
    shops.wait()?;
    let updated = shops.tills.iter().enumerate().filter(|it| it.1.content().is_some_and(|it| it.template == release));
    shops.edit(&updated.map(|(id, _)| (id, false)).collect::<Vec<_>>());
    shops.wait()?;
    shops.defects.insert(release, 0);
    shops.wait()?;
    shops.expect(shops.store.status.phase == Phase::Halted, "Counted faults: an edit hides the defect of a release")
}

/// A release needs settings that a closed or held shop has yet to get.
fn earlier_edit(shops: &mut Shops) -> Result<(), String> {
    let site = pick(&mut shops.rng, &SITES[..3]);
    if shops.rng.chance(1, 2) {
        shops.held.insert(site);
    } else {
        shops.tills.iter_mut().filter(|till| till.site == site).for_each(|till| till.switch(shops.now, false));
    }
    shops.edit_all(false);
    let gap_ms = EDIT_GAP_MS + shops.rng.below(4 * shops.settings.pause_ms);
    shops.pass(gap_ms)?;
    let release = shops.release_template();
    shops.settle(None, |_| false)?;
    shops.held.clear();
    shops.tills.iter_mut().for_each(|till| till.switch(shops.now, true));
    shops.settle(None, |_| false)?;
    let is_overtaken = shops.checks.started.iter().any(|(_, it)| it.template == release && it.settings == 0);
    shops.expect(!is_overtaken, "Order of changes: a release overtakes an edit")?;
    shops.expect(shops.has_finished_release(), "Progress: the release after an edit does not finish")
}

/// A release brings wrong settings for all tills, which the administrator corrects when it has halted.
fn corrected_release(shops: &mut Shops) -> Result<(), String> {
    shops.edit_all(true);
    shops.release_template();
    shops.wait()?;
    shops.edit_all(false);
    shops.wait()?;
    shops.store.controls.resumed = Some(shops.store.status.record.attempt.to_string());
    shops.settle(None, |_| false)?;
    shops.expect(shops.count_harmed_sites() == 1, "Order of changes: a till gets settings that were corrected")?;
    shops.expect(shops.has_finished_release(), "Progress: the corrected release does not finish")
}

/// The administrator undoes an edit at some time of its first wave, leaves the originals, and begins a release.
fn undone_edit(shops: &mut Shops) -> Result<(), String> {
    shops.release_template();
    shops.settle(None, |_| false)?;
    let is_bad = shops.rng.chance(1, 2);
    shops.edit_all(is_bad);
    let gap_ms = shops.rng.below(shops.settings.pause_ms);
    shops.pass(gap_ms)?;
    if shops.store.status.pending_edits.is_some() {
        let is_applied = shops.store.operate(Operation::Undo);
        shops.expect(!is_applied, "No way back: an undo ignores a pending edit")?;
        shops.pass(EDIT_GAP_MS)?;
    }
    let is_applied = shops.store.operate(Operation::Undo);
    shops.expect(is_applied, "No way back: the undo of an edit applies to the release")?;
    shops.wait()?;
    shops.release_template();
    shops.settle(None, |_| false)?;
    let is_undone = |till: &Till| till.content().is_some_and(|it| it.settings == 0);
    shops.expect(shops.tills.iter().all(is_undone), "Lasting undo: a release brings undone settings back")?;
    shops.expect(shops.has_finished_release(), "Progress: the release after an undo does not finish")
}

/// A script gives bad settings to one till after another. Then another key of a healthy till is edited.
fn slow_script(shops: &mut Shops) -> Result<(), String> {
    shops.add_tills(CHANGES_MAX)?;
    for id in 1..=CHANGES_MAX + 2 {
        shops.edit(&[(id, true)]);
        let gap_ms = EDIT_GAP_MS + shops.rng.below(2 * shops.settings.pause_ms);
        shops.pass(gap_ms)?;
    }
    shops.wait()?;
    let harmed = shops.checks.started.iter().filter(|(_, it)| shops.defects.contains_key(&it.settings));
    shops.expect(harmed.count() == CHANGES_MAX, "Small first wave: a slow script passes the limit")?;
    shops.edit(&[(0, false)]);
    shops.unrelated.insert(shops.serial);
    shops.wait()?;
    shops.expect(shops.has_own_settings(0), "Separate devices: halted changes block an unrelated one")?;
    shops.edit(&[(1, false)]);
    shops.wait()?;
    shops.expect(shops.has_own_settings(1), "Separate devices: halted changes block a correction")
}

/// A change fails on the last of its tills, which is then corrected, removed or replaced.
fn repaired_till(shops: &mut Shops) -> Result<(), String> {
    let count = pick(&mut shops.rng, &[1, 2, 3]);
    let ids = shops.add_tills(count)?;
    let last = shops.tills.len() - 1;
    shops.edit(&ids.into_iter().map(|id| (id, id == last)).collect::<Vec<_>>());
    shops.wait()?;
    shops.expect(shops.has_halted_change(), "Own faults: a bad change does not halt")?;
    match shops.rng.below(3) {
        0 => shops.edit(&[(last, false)]),
        1 => shops.tills.truncate(last),
        // The defect was that of the machine.
        _ => {
            shops.defects.clear();
            shops.tills[last].replace(shops.now);
        }
    }
    shops.wait()?;
    shops.expect(shops.store.status.changes.is_empty(), "Separate devices: a change outlasts the repair of its till")
}

/// A till with bad settings is replaced, and its Node is absent for less than a pause.
fn replaced_till(shops: &mut Shops) -> Result<(), String> {
    let last = shops.add_tills(1)?[0];
    shops.edit(&[(last - 1, true), (last, true)]);
    let gap_ms = 2 * EDIT_GAP_MS + shops.rng.below(2 * shops.settings.pause_ms);
    shops.pass(gap_ms)?;
    let mut till = shops.tills.remove(last);
    let absence_ms = shops.rng.below(shops.settings.pause_ms);
    shops.pass(absence_ms)?;
    till.replace(shops.now);
    shops.tills.push(till);
    shops.wait()?;
    shops.expect(shops.store.status.record.failures.is_empty(), "Own faults: a replaced till blames the release")?;
    shops.expect(shops.has_halted_change(), "Own faults: a change ends although its settings are bad")?;
    shops.expect(shops.count_harmed_sites() == 1, "Small first wave: a replacement spreads bad settings")
}

/// A shop closes during the pause of an edit, and is the only open one when a bad release begins. Its till may be
/// replaced just then.
fn untried_edit(shops: &mut Shops) -> Result<(), String> {
    let last = shops.tills.len() - 1;
    let site = shops.tills[last].site;
    shops.settings.approval = false;
    shops.edit(&[(0, false), (last, false)]);
    shops.pass(3 * EDIT_GAP_MS + shops.settings.pause_ms)?;
    shops.tills.iter_mut().filter(|till| till.site == site).for_each(|till| till.switch(shops.now, false));
    shops.wait()?;
    shops.tills.iter_mut().enumerate().for_each(|(id, till)| till.switch(shops.now, id == last));
    shops.store.template = shops.version(true);
    if shops.rng.chance(1, 2) {
        shops.pass(EDIT_GAP_MS)?;
        shops.tills[last].replace(shops.now);
    }
    shops.wait()?;
    shops.tills.iter_mut().filter(|till| till.site != site).for_each(|till| till.switch(shops.now, true));
    shops.wait()?;
    shops.expect(shops.count_harmed_sites() == 1, "Small first wave: untried settings excuse a bad release")
}
