//! The stored state of the DaemonSet, and a model of its controller around the ledger and the waves.

use super::Shops;
use super::till::{Content, SHARED, Till};
use crate::Bug;
use dhow_fleet::waves::changes::{self, Fleet, Layer, Replacement, Seen};
use dhow_fleet::waves::config::{Choice, Input, Ledger, Original, template_of};
use dhow_fleet::waves::{
    Controls, Decision, Member, Operation, Order, Phase, Progress, Record, Requests, Rollout, Settings, Status,
    most_common, operate, pods,
};
use dhow_types::Time;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const WITHHELD: &str = "it keeps its Pod from before the restore";

#[derive(Clone, Debug, Default)]
pub(super) struct Store {
    pub(super) template: u32,
    pub(super) originals: BTreeMap<String, u32>,
    pub(super) controls: Controls,
    pub(super) ledger: Ledger,
    pub(super) status: Status,
}

/// The input of the ledger that only the administrator changes.
pub(super) struct Objects {
    choices: Vec<Choice>,
    originals: BTreeMap<String, Original>,
}

impl Store {
    pub(super) fn new(originals: BTreeMap<String, u32>) -> Self {
        Self { originals, ..Self::default() }
    }

    /// Returns the number of the wanted release.
    pub(super) fn release(&self) -> u32 {
        self.template.max(self.originals[SHARED])
    }

    /// Returns whether the template has yet to complete. Shared configuration alone would not repair a bad one.
    pub(super) fn has_untried_template(&self) -> bool {
        self.status.record.stable().map(template_of) != Some(&self.template.to_string())
    }

    /// Approves the release, or else the changes that wait for it, and returns whether anything did.
    pub(super) fn approve(&mut self) -> bool {
        let is_waiting = self.status.phase == Phase::AwaitingApproval;
        if is_waiting {
            self.controls.approved = Some(self.status.record.revision.clone());
        }
        let mut changes = self.status.changes.values();
        is_waiting || (changes.any(|it| it.phase == Phase::AwaitingApproval) && self.operate(Operation::Approve))
    }

    /// Runs a command of `dhow fleet`. Returns false, and changes nothing, unless it applies to changes of settings.
    pub(super) fn operate(&mut self, operation: Operation) -> bool {
        let set = json!({"metadata": {}, "spec": {"template": {}}, "status": self.status});
        let requests = operate(operation, &set, &[]).map(|set| Requests::of(&set)).unwrap_or_default();
        let applies = requests != Requests::default();
        if applies {
            self.controls.changes = requests;
        }
        applies
    }

    /// Undoes the release, and restores the shared original. Returns false if there is no earlier release.
    pub(super) fn undo(&mut self) -> bool {
        let record = &self.status.record;
        let Some((name, pins)) = record.undo_target().and_then(|it| self.ledger.revisions.get_key_value(it)) else {
            return false;
        };
        self.template = number(template_of(name));
        self.originals.insert(SHARED.to_owned(), number(&pins[SHARED]));
        self.controls.undone = Some(record.attempt.to_string());
        true
    }

    pub(super) fn restore(&mut self, now: Time) {
        let record = &mut self.status.record;
        *record = Record { completed: record.completed.clone(), ..record.restored(now) };
        self.status.changes.clear();
        let pauses = self.status.devices.values_mut().flat_map(|device| &mut device.unproven);
        pauses.for_each(|since| *since = Time::default());
        self.controls = Controls { paused: true, ..Controls::default() };
    }

    /// Returns what a release gives to a till.
    fn content(&self, release: &str, till: &Till, layer: Layer) -> Option<Content> {
        let pins = self.ledger.revisions.get(release)?;
        let device = self.status.devices.get(&till.name);
        let version = |object: &String| {
            let pinned = pins.get(object)?.as_str();
            Some(device.map_or(pinned, |device| device.version(object, pinned, layer))).filter(|it| !it.is_empty())
        };
        let settings = number(till.objects().iter().find_map(version)?);
        Some(Content { template: number(template_of(release)), shared: number(&pins[SHARED]), settings })
    }

    fn fits(&self, release: &str, till: &Till) -> bool {
        let mut contents = [Layer::Given, Layer::Offered].into_iter().map(|it| self.content(release, till, it));
        till.pod.is_some() && contents.any(|it| it == till.content())
    }

    /// Returns the newest release that has what a till's Pod has.
    fn identify(&self, till: &Till) -> Option<&str> {
        let record = &self.status.record;
        let names = [&self.ledger.wanted].into_iter().chain(record.completed.iter().rev()).chain(record.held.values());
        names.map(String::as_str).chain(self.offered(till)).find(|name| self.fits(name, till))
    }

    fn offered(&self, till: &Till) -> Option<&str> {
        Some(&self.status.devices.get(&till.name)?.offer.as_ref()?.release)
    }
}

impl Shops {
    /// Makes one decision. Returns whether it has written anything, and the time of the next one.
    pub(super) fn reconcile(&mut self, objects: &Objects) -> Result<(bool, Option<Time>), String> {
        let mut stored = self.store.status.clone();
        if self.is_ledger_due && self.plan_ledger(objects, &mut stored) {
            if self.keep_trace {
                self.note(&format!("{:?}", self.store.ledger));
            }
            return Ok((true, None));
        }
        stored.record.held = self.held_sites();
        if self.bug == Bug::ForgottenChange {
            stored.devices.values_mut().for_each(|device| device.unproven = None);
        }
        let Decision { mut status, orders, wake } = self.decide(&objects.choices, &stored);
        status.pending = stored.pending;
        status.pending_edits = stored.pending_edits;
        let settling = status.pending.iter().chain(&status.pending_edits).map(|it| it.until);
        let wake = settling.filter(|at| *at > self.now).chain(wake).min();
        let has_changed = status != self.store.status;
        self.is_ledger_due = has_changed || status.pending.is_some() || status.pending_edits.is_some();
        if has_changed {
            if self.keep_trace {
                self.note(&json!(status).to_string());
            }
            let before = std::mem::replace(&mut self.store.status, status);
            return self.check_status(&before).map(|()| (true, wake));
        }
        let mut has_written = false;
        for (id, order) in orders.into_iter().enumerate() {
            has_written |= self.obey(id, order)?;
        }
        self.check_pods().map(|()| (has_written, wake))
    }

    pub(super) fn objects(&self) -> Objects {
        let original = |version: &u32| Original { version: format!("v{version}"), is_exempt: false };
        let originals = self.store.originals.iter().map(|(object, version)| (object.clone(), original(version)));
        Objects { choices: self.choices(), originals: originals.collect() }
    }

    fn choices(&self) -> Vec<Choice> {
        let shared = |object: &str| Choice { objects: vec![object.to_owned()], node: None, is_optional: true };
        if self.bug == Bug::SettingsInRelease {
            return self.tills.iter().flat_map(Till::objects).map(|it| shared(it)).chain([shared(SHARED)]).collect();
        }
        let own = |till: &Till| Choice {
            objects: till.objects().to_vec(),
            node: Some(till.name.clone()),
            is_optional: false,
        };
        self.tills.iter().map(own).chain([shared(SHARED)]).collect()
    }

    /// Returns whether the ledger has changed.
    fn plan_ledger(&mut self, objects: &Objects, stored: &mut Status) -> bool {
        let store = &self.store;
        let record = &store.status.record;
        let template = store.template.to_string();
        let in_use: BTreeSet<&str> = store.status.releases_in_use().collect();
        let kept = record.completed.iter().chain([&record.revision]).map(String::as_str).chain(in_use.clone());
        let templates: BTreeSet<&str> = in_use.iter().map(|name| template_of(name)).chain([&*template]).collect();
        let input = Input {
            template: &template,
            status: &store.status,
            is_undone: store.controls.undone == Some(record.attempt.to_string()),
            choices: &templates.into_iter().map(|template| (template, objects.choices.clone())).collect(),
            originals: &objects.originals,
            in_use: &in_use,
            kept: &kept.collect(),
            requests: &store.controls.changes,
            withheld: &BTreeSet::new(),
        };
        let next = store.ledger.plan(self.now, &input);
        stored.pending = next.pending;
        stored.pending_edits = next.pending_edits;
        std::mem::replace(&mut self.store.ledger, next.ledger) != self.store.ledger
    }

    fn held_sites(&self) -> BTreeMap<String, String> {
        let record = &self.store.status.record;
        let release = |site: &str| {
            let names = self.tills.iter().filter(|till| till.site == site).filter_map(|it| self.store.identify(it));
            record.held.get(site).map(String::as_str).or_else(|| most_common(names)).or(record.stable())
        };
        self.held.iter().filter_map(|site| Some(((*site).to_owned(), release(site)?.to_owned()))).collect()
    }

    fn judge(&self, till: &Till, record: &Record) -> Progress {
        if till.withheld_until.is_some() {
            return Progress::Skipped(WITHHELD.to_owned());
        }
        let health = till.health(self.now, &self.defects);
        pods::compare(record, &till.name, till.activity(self.now), health, till.progress(self.now, &self.defects))
    }

    fn see<'a>(&'a self, till: &Till) -> Seen<'a> {
        let store = &self.store;
        let is_active = till.pod.is_some_and(|pod| pod.deleted.is_none());
        let offered = store.offered(till).and_then(|release| store.content(release, till, Layer::Offered));
        let last = store.status.devices.get(&till.name).and_then(|device| device.last.as_ref());
        let held = self.held.contains(till.site).then_some("its Site is held");
        Seen {
            release: store.identify(till),
            has_last: self.bug != Bug::ForgottenChange && last.is_some_and(|last| store.fits(&last.release, till)),
            replacement: match is_active {
                true if offered == till.content() => Replacement::Done,
                true => Replacement::NotBegun,
                false => Replacement::Begun,
            },
            obstacle: held.or(till.withheld_until.map(|_| WITHHELD)),
            faults: is_active.then(|| (till.health(self.now, &self.defects), None)),
            takes_stable: !is_active,
        }
    }

    fn decide(&self, choices: &[Choice], stored: &Status) -> Decision {
        let record = &stored.record;
        let wanted = self.store.ledger.wanted.as_str();
        let is_stable = record.stable().is_none_or(|stable| stable == wanted);
        let older = record.completed.split(|name| name == wanted).next().unwrap_or_default();
        let seen: Vec<Seen<'_>> = self.tills.iter().map(|till| self.see(till)).collect();
        let problems = self.tills.iter().zip(&seen).map(|(till, seen)| {
            let is_old = seen.release.is_some_and(|it| it != wanted && record.completed.iter().any(|name| name == it));
            pods::problems(record, &till.name, seen.faults.filter(|_| is_old))
        });
        let problems: Vec<Vec<String>> = problems.collect();
        let members = self.tills.iter().zip(&seen).zip(&problems).map(|((till, seen), problems)| {
            let progress = match till.pod {
                _ if seen.release == Some(wanted) => self.judge(till, record),
                None if is_stable => Progress::Starting,
                Some(pod) if pod.deleted.is_none() => Progress::Outdated,
                _ => Progress::Preparing,
            };
            Member {
                name: &till.name,
                site: Some(till.site),
                is_online: till.is_on,
                activity: till.activity(self.now),
                heard: till.heard(self.now),
                progress: progress.held_if(self.held.contains(till.site)),
                is_behind: older.iter().any(|name| Some(name.as_str()) == seen.release),
                problems,
                limits: &[],
            }
        });
        let is_unaffected = |till: &&Till| {
            let content = |release| self.store.content(release, till, Layer::Given);
            !is_stable
                && record.stable().and_then(content) == content(wanted)
                && (till.pod.is_none() || self.store.fits(wanted, till))
        };
        let pause_ms = if self.bug == Bug::SkippedPause { 0 } else { self.settings.pause_ms };
        let fleet = Fleet {
            release: Rollout {
                revision: wanted,
                scope: "",
                leader_since: Time::default(),
                baseline: Some(wanted),
                settings: &Settings { pause_ms, ..self.settings.clone() },
                controls: &self.store.controls,
                members: &members.collect::<Vec<Member<'_>>>(),
                windows: &BTreeMap::new(),
            },
            unaffected: &self.tills.iter().filter(is_unaffected).map(|till| till.name.as_str()).collect(),
            seen: &seen,
            ledger: &self.store.ledger,
            choices,
            judge: &|id, record| self.judge(&self.tills[id], record),
            keys: &|_, edit| {
                let is_unrelated = self.unrelated.iter().any(|version| edit.to == format!("v{version}"));
                vec![if is_unrelated { "printer" } else { "prices" }.to_owned()]
            },
        };
        changes::plan(self.now, &fleet, stored)
    }

    /// Deletes or creates the Pod of a till. Returns whether it did.
    fn obey(&mut self, id: usize, order: Order) -> Result<bool, String> {
        let store = &self.store;
        let till = &self.tills[id];
        let record = &store.status.record;
        let held = record.held.get(till.site).map(String::as_str);
        let offered = store.offered(till).filter(|_| self.bug != Bug::ForgottenRelease || till.pod.is_some());
        let stable = record.stable().filter(|_| order == Order::Hold && self.bug != Bug::UnstableNewPod);
        let release = offered.or(held).or(stable).unwrap_or(&store.ledger.wanted);
        let content = store.content(release, till, Layer::Offered).ok_or(format!("the ledger has lost {release}"))?;
        let Some(pod) = till.pod else {
            self.note(&format!("{} gets {content:?}", till.name));
            self.tills[id].start(self.now, content);
            self.report.changes += 1;
            return self.check_new_pod(id).map(|()| true);
        };
        let may_update = offered.is_some() || (order == Order::Update && held.is_none());
        let is_due = may_update && till.is_on && pod.deleted.is_none() && pod.content != content;
        if is_due {
            self.check_deletion(id)?;
            self.tills[id].pod = Some(super::till::Pod { deleted: Some(self.now), ..pod });
        }
        Ok(is_due)
    }
}

fn number(text: &str) -> u32 {
    text.trim_start_matches('v').parse().expect("templates and versions are numbers")
}
