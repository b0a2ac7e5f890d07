//! Simulates releases of a DaemonSet while an administrator edits the settings of tills, holds Sites, replaces tills and
//! restores the control node. `checks` has the invariants of `docs/internals/waves.md`.
//!
//! The ledger and the waves are production code. `control` models the rest of the controller, and `till` the devices.

mod checks;
mod control;
mod stories;
mod till;

use super::pick;
use crate::{Bug, Report, Violation};
use checks::Checks;
use control::{Objects, Store};
use dhow_fleet::waves::{Phase, Settings};
use dhow_types::{Rng, Time};
use std::collections::{BTreeMap, BTreeSet};
use till::{Content, DEFAULT, Defects, SHARED, Till};

const SITES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Decisions at one time. A store that keeps changing is a loop.
const ROUNDS_MAX: usize = 16;
/// A time between edits that makes each a change of its own, and one that fits a thousand into a rollout.
const EDIT_GAP_MS: u64 = 7_000;
const FLOOD_GAP_MS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// A new template, or new configuration that all tills share.
    Release {
        is_bad: bool,
    },
    EditTill {
        is_bad: bool,
    },
    EditSite,
    EditAll {
        is_bad: bool,
    },
    /// All Sites but the first close. Their tills get bad settings, and those of the first get good ones.
    EditClosed,
    Close,
    Open,
    Hold,
    Replace,
    /// Approves or undoes whatever has stopped.
    Attend,
    Backup,
    Restore,
}

const EVENTS: [Event; 19] = [
    Event::Release { is_bad: false },
    Event::Release { is_bad: true },
    Event::EditTill { is_bad: false },
    Event::EditTill { is_bad: false },
    Event::EditTill { is_bad: false },
    Event::EditTill { is_bad: true },
    Event::EditTill { is_bad: true },
    Event::EditSite,
    Event::EditAll { is_bad: false },
    Event::EditAll { is_bad: true },
    Event::EditClosed,
    Event::Close,
    Event::Open,
    Event::Hold,
    Event::Replace,
    Event::Attend,
    Event::Attend,
    Event::Backup,
    Event::Restore,
];

struct Shops {
    now: Time,
    rng: Rng,
    bug: Bug,
    settings: Settings,
    tills: Vec<Till>,
    held: BTreeSet<&'static str>,
    store: Store,
    /// False while the ledger's last plan holds: the store is unchanged, and no edit waits for its time.
    is_ledger_due: bool,
    backup: Option<(Store, Vec<Till>)>,
    defects: Defects,
    /// The versions that change another key than all others do.
    unrelated: BTreeSet<u32>,
    /// The last number of a template or a version.
    serial: u32,
    checks: Checks,
    keep_trace: bool,
    report: Report,
}

/// Runs one seed, and adds to a report.
pub(super) fn run(rng: Rng, bug: Bug, keep_trace: bool, report: Report) -> Result<Report, Violation> {
    let mut shops = Shops::draw(rng, bug, keep_trace, report);
    let mut result = shops.run();
    if result.is_ok() {
        shops = Shops::draw(shops.rng, bug, keep_trace, shops.report);
        result = shops.run_story();
    }
    let Shops { report, now, .. } = shops;
    match result {
        Ok(()) => Ok(report),
        Err(what) => Err(Violation { step: report.steps, at_ms: now.as_ms(), what, trace: report.trace }),
    }
}

impl Shops {
    fn draw(mut rng: Rng, bug: Bug, keep_trace: bool, report: Report) -> Self {
        let settings = Settings {
            batch_size: pick(&mut rng, &[1, 2, 10]),
            nodes_per_site: pick(&mut rng, &[1, 1, 2]),
            pause_ms: pick(&mut rng, &[20_000, 60_000]),
            approval: rng.chance(1, 3),
            ..Settings::default()
        };
        let mut tills = Vec::new();
        for site in SITES.into_iter().take(3 + rng.below(3) as usize) {
            tills.extend((0..pick(&mut rng, &[1, 1, 2])).map(|number| Till::new(site, number)));
        }
        let own = tills.iter().filter(|_| rng.chance(2, 3)).map(|till| till.objects()[0].clone());
        let originals: BTreeMap<String, u32> =
            own.chain([SHARED, DEFAULT].map(str::to_owned)).map(|it| (it, 0)).collect();
        Self {
            now: Time::default() + super::HOUR_MS,
            rng,
            bug,
            settings,
            tills,
            held: BTreeSet::new(),
            store: Store::new(originals),
            is_ledger_due: true,
            backup: None,
            defects: Defects::new(),
            unrelated: BTreeSet::new(),
            serial: 0,
            checks: Checks::default(),
            keep_trace,
            report,
        }
    }

    fn run(&mut self) -> Result<(), String> {
        let pause_ms = self.settings.pause_ms;
        self.note(&format!("{:?}", self.settings));
        self.pass(pause_ms)?;
        let is_bad = self.rng.chance(1, 3);
        self.act(Event::Release { is_bad });
        for _ in 0..2 + self.rng.below(9) {
            let gap_ms = EDIT_GAP_MS + self.rng.below(2 * pause_ms);
            self.pass(gap_ms)?;
            let event = pick(&mut self.rng, &EVENTS);
            self.act(event);
            if event == Event::EditClosed {
                self.pass(5 * pause_ms)?;
            }
        }
        self.pass(EDIT_GAP_MS)?;
        self.finish()
    }

    /// Opens all shops. The release must then finish, whatever the settings are, and at last each till gets good ones.
    fn finish(&mut self) -> Result<(), String> {
        self.held.clear();
        self.tills.iter_mut().for_each(|till| till.switch(self.now, true));
        // A restore needs a new release, which is the decision to overrule the devices.
        if self.store.controls.paused {
            self.store.controls.paused = false;
            self.act(Event::Release { is_bad: false });
        }
        let is_bad = self.defects.contains_key(&self.store.release());
        let gap_ms = if self.rng.chance(1, 8) { FLOOD_GAP_MS } else { EDIT_GAP_MS };
        let storm = (!is_bad && self.rng.chance(1, 8)).then_some(gap_ms);
        self.settle(storm, |shops| is_bad || shops.has_finished_release())?;
        if storm == Some(FLOOD_GAP_MS) {
            self.checks.join_edits();
        }
        self.settle(None, |_| false)?;
        self.check_end()?;
        if is_bad {
            self.act(Event::Release { is_bad: false });
            self.settle(None, |_| false)?;
        }
        self.act(Event::EditAll { is_bad: false });
        self.settle(None, |_| false)?;
        self.check_repair()
    }

    /// Approves what waits, until a condition holds or nothing happens any more. `storm` is the time between
    /// the edits that go on meanwhile.
    fn settle(&mut self, storm: Option<u64>, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        let end = self.now + (self.tills.len() as u64 + 2) * 4 * (self.settings.pause_ms + EDIT_GAP_MS);
        while !is_done(self) {
            if self.now >= end {
                return Err(format!("Progress: the rollouts do not finish: {:?}", self.store.status));
            }
            let next = self.pass(storm.unwrap_or(self.settings.pause_ms))?;
            if storm.is_some() {
                self.act(Event::EditTill { is_bad: false });
            }
            if !self.store.approve() && next.is_none() && storm.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Lets time pass, and returns the time of the next news after that.
    fn pass(&mut self, ms: u64) -> Result<Option<Time>, String> {
        let end = self.now + ms;
        let objects = self.objects();
        self.is_ledger_due = true;
        loop {
            let wake = self.step(&objects)?;
            let news = self.tills.iter().filter_map(|till| till.next_change(self.now, &self.defects));
            let next = news.chain(wake).min();
            self.now = next.map_or(end, |next| next.min(end));
            if next.is_none_or(|next| next > end) {
                return Ok(next);
            }
        }
    }

    /// Decides until the store is stable. Returns the time of the next decision.
    fn step(&mut self, objects: &Objects) -> Result<Option<Time>, String> {
        self.tills.iter_mut().for_each(|till| till.advance(self.now));
        for _ in 0..ROUNDS_MAX {
            self.report.steps += 1;
            let (has_written, wake) = self.reconcile(objects)?;
            let hash = self.report.trace_hash ^ self.now.as_ms().cast_unsigned();
            self.report.trace_hash = hash.wrapping_mul(0x0100_0000_01b3) ^ self.store.status.phase as u64;
            if !has_written {
                return Ok(wake);
            }
        }
        Err(format!("the store keeps changing: {:?}", self.store))
    }

    fn act(&mut self, event: Event) {
        // The first till never gets bad settings, because a release needs one that can show that it works.
        let other = 1 + self.rng.below(self.tills.len() as u64 - 1) as usize;
        let any = self.rng.below(self.tills.len() as u64) as usize;
        let site = self.tills[any].site;
        self.note(&format!("{event:?}, of {} or {}", self.tills[any].name, self.tills[other].name));
        match event {
            Event::Release { is_bad } => {
                let version = self.version(is_bad);
                if self.store.has_untried_template() || self.rng.chance(3, 4) {
                    self.store.template = version;
                }
                if self.store.template != version || self.defects.contains_key(&self.store.originals[SHARED]) {
                    self.store.originals.insert(SHARED.to_owned(), version);
                }
                self.checks.begin_release(self.now);
            }
            Event::EditTill { is_bad } => self.edit(&[(if is_bad { other } else { any }, is_bad)]),
            Event::EditSite => {
                let version = self.version(false);
                self.store.originals.insert(self.tills[any].objects()[1].clone(), version);
            }
            Event::EditAll { is_bad } => {
                self.edit(&(usize::from(is_bad)..self.tills.len()).map(|id| (id, is_bad)).collect::<Vec<_>>());
            }
            Event::EditClosed => {
                self.tills.iter_mut().for_each(|till| till.switch(self.now, till.site == SITES[0]));
                self.edit(&self.tills.iter().map(|till| !till.is_on).enumerate().collect::<Vec<_>>());
            }
            Event::Close | Event::Open => {
                let tills = self.tills.iter_mut().filter(|till| till.site == site);
                tills.for_each(|till| till.switch(self.now, event == Event::Open));
            }
            Event::Hold if !self.held.remove(site) => _ = self.held.insert(site),
            Event::Hold => {}
            Event::Replace => {
                self.tills[any].replace(self.now);
                self.checks.replace(&self.tills[any].name);
            }
            Event::Attend if self.store.status.phase == Phase::Halted => {
                if self.store.undo() {
                    self.checks.undo(self.now);
                }
            }
            Event::Attend => _ = self.store.approve(),
            Event::Backup => {
                self.backup = Some((self.store.clone(), self.tills.clone()));
                self.checks.back_up();
            }
            Event::Restore => self.restore(),
        }
    }

    /// Gives each of some tills new settings, which are bad or good.
    fn edit(&mut self, tills: &[(usize, bool)]) {
        let mut versions = Vec::new();
        for &(id, is_bad) in tills {
            let version = self.version(is_bad);
            self.store.originals.insert(self.tills[id].objects()[0].clone(), version);
            versions.push((id, version));
        }
        self.checks.edit(versions);
    }

    fn version(&mut self, is_bad: bool) -> u32 {
        self.serial += 1;
        if is_bad {
            self.defects.insert(self.serial, self.rng.below(self.settings.pause_ms));
        }
        self.serial
    }

    /// The store goes back to the backup, and the tills keep what they run.
    fn restore(&mut self) {
        let Some((store, tills)) = self.backup.take() else { return };
        self.store = store;
        self.store.restore(self.now);
        self.tills.iter_mut().zip(tills).for_each(|(till, stored)| till.restore(stored, self.serial));
        self.checks.restore(self.now);
    }

    fn has_finished_release(&self) -> bool {
        let has_release = |till: &Till| till.content().map(Content::release) == Some(self.store.release());
        self.store.status.phase == Phase::Complete && self.tills.iter().all(has_release)
    }

    fn note(&mut self, text: &str) {
        if self.keep_trace {
            self.report.trace.push(format!("{} {text}", self.now));
        }
    }
}
