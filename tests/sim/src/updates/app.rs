//! An application that is released in waves beside the agents. Its Pods read two shared ConfigMaps when they
//! start. A tool writes these and the template in any order, at any pace, and may fail in between.

use super::device::Device;
use super::{Checked, Context, Slot};
use crate::Bug;
use dhow_fleet::waves::config::{Choice, Input, Ledger, Original, template_of};
use dhow_fleet::waves::{Activity, Controls, Member, Order, Progress, Rollout, Settings, Status, plan};
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};

/// The longest times that a quick and a slow upgrade take.
const APPLY_MS: [u64; 2] = [3_000, 60_000];
const POD_START_MS: u64 = 400;
const OBJECTS: [&str; 2] = ["first", "second"];

#[derive(Debug)]
pub(super) enum Event {
    Reconcile,
    Template,
    /// Gives the ConfigMap with this index a content.
    Write(usize, u64),
}

/// A device's Pod. Its program crashes with an odd configuration.
#[derive(Default)]
pub(super) struct Pod {
    pub(super) uid: u64,
    pub(super) ready_at: Time,
    template: u64,
    /// The contents of the copies that it names.
    copies: [u64; 2],
    /// The revision whose order created it.
    revision: String,
    /// The contents that it has read, and the agent's process in which it did.
    read: Option<([u64; 2], u64)>,
}

#[derive(Default)]
pub(super) struct App {
    /// The contents of the ConfigMaps that are not 0. A content is its own version.
    originals: BTreeMap<&'static str, u64>,
    template: u64,
    ledger: Ledger,
    controls: Controls,
    status: Status,
    timer: Option<Slot>,
}

impl App {
    /// Changes the template, one ConfigMap or all, to a good or a bad content, or undoes.
    pub(super) fn operate(&mut self, cx: &mut Context) {
        let (content, within_ms) = (2 * cx.events + cx.rng.below(2), APPLY_MS[usize::from(cx.rng.chance(1, 3))]);
        let objects = match cx.rng.below(4) {
            _ if self.status.record.stable().is_none() => return,
            0 => {
                if let Some(target) = self.status.record.undo_target() {
                    self.template = template_of(target).parse().expect("a template is a number");
                    self.controls.undone = Some(self.status.record.attempt.to_string());
                }
                return self.notify(cx);
            }
            1 => 0..1,
            2 => 1..2,
            _ => 0..2,
        };
        objects.for_each(|index| _ = cx.within(within_ms, super::Event::App(Event::Write(index, content))));
        if cx.rng.chance(1, 2) {
            cx.within(within_ms, super::Event::App(Event::Template));
        }
    }

    pub(super) fn notify(&mut self, cx: &mut Context) {
        let soon = self.timer.map_or(cx.now + 100, |(at, _)| at.min(cx.now + 100));
        cx.set_timer(&mut self.timer, Some(soon), super::Event::App(Event::Reconcile));
    }

    pub(super) fn step(&mut self, event: &Event, devices: &mut [Device], cx: &mut Context) -> Checked {
        match *event {
            Event::Template => self.template = cx.events,
            Event::Write(index, content) => _ = self.originals.insert(OBJECTS[index], content),
            Event::Reconcile => {
                self.timer = None;
                let wake = if self.keep_ledger(cx.now) { Some(cx.now + 1) } else { self.roll_out(devices, cx) };
                cx.set_timer(&mut self.timer, wake, super::Event::App(Event::Reconcile));
                return check(devices);
            }
        }
        self.notify(cx);
        Ok(())
    }

    fn original(&self, name: &str) -> u64 {
        self.originals.get(name).copied().unwrap_or(0)
    }

    /// Returns whether the ledger has changed.
    fn keep_ledger(&mut self, now: Time) -> bool {
        self.status.record.forget(|name| !self.ledger.revisions.contains_key(name));
        let (template, record) = (self.template.to_string(), &self.status.record);
        let all =
            OBJECTS.map(|name| Choice { objects: vec![name.to_owned()], node: None, is_optional: false }).to_vec();
        let original =
            |name: &str| (name.to_owned(), Original { version: self.original(name).to_string(), is_exempt: false });
        let input = Input {
            template: &template,
            status: &self.status,
            is_undone: self.controls.undone == Some(record.attempt.to_string()),
            choices: &[(&*template, all)].into(),
            originals: &OBJECTS.map(original).into(),
            in_use: &BTreeSet::new(),
            kept: &record.completed.iter().chain([&record.revision]).map(String::as_str).collect(),
            requests: &self.controls.changes,
            withheld: &BTreeSet::new(),
        };
        let next = self.ledger.plan(now, &input);
        self.status.pending = next.pending;
        std::mem::replace(&mut self.ledger, next.ledger) != self.ledger
    }

    fn copies(&self, revision: &str) -> [u64; 2] {
        OBJECTS.map(|name| self.ledger.revisions[revision][name].parse().expect("a version is a number"))
    }

    /// Returns the time of the next decision.
    fn roll_out(&mut self, devices: &mut [Device], cx: &mut Context) -> Option<Time> {
        let (wanted, settings) = (self.ledger.wanted.clone(), Settings { pause_ms: 5_000, ..Settings::default() });
        let is_present = |it: &Device| it.pod.template == self.template && it.pod.copies == self.copies(&wanted);
        let members: Vec<Member<'_>> = devices.iter().map(|it| member(it, is_present(it), cx.now)).collect();
        let rollout = Rollout {
            revision: &wanted,
            scope: "",
            leader_since: cx.leaderless_until,
            baseline: Some("0"),
            settings: &settings,
            controls: &self.controls,
            members: &members,
            windows: &BTreeMap::new(),
        };
        let mut decision = plan(cx.now, &rollout, &self.status.record);
        decision.status.pending.clone_from(&self.status.pending);
        let mut has_changed = decision.status != self.status;
        cx.note(format_args!("  {:?} {:?} {:?}", self.originals, self.ledger, decision.status));
        for (device, order) in devices.iter_mut().zip(decision.orders) {
            if order == Order::Update && !is_present(device) && device.is_connected(cx) {
                let (uid, ready_at) = (device.pod.uid + 1, cx.now + cx.rng.below(POD_START_MS));
                let (template, copies) = (self.template, self.copies(&wanted));
                device.pod = Pod { uid, ready_at, template, copies, revision: wanted.clone(), read: None };
            }
            if device.pod.read.is_none_or(|(_, process)| process != device.process) {
                let originals = OBJECTS.map(|name| self.original(name));
                let contents = if cx.bug == Bug::SharedConfiguration { originals } else { device.pod.copies };
                (device.pod.read, has_changed) = (Some((contents, device.process)), true);
            }
        }
        self.status = decision.status;
        let settled = self.status.pending.iter().map(|it| it.until).filter(|until| *until > cx.now);
        if has_changed { Some(cx.now + 100) } else { decision.wake.into_iter().chain(settled).min() }
    }
}

impl Pod {
    fn crashes(&self) -> bool {
        self.read.is_some_and(|(contents, _)| contents.iter().any(|content| content % 2 == 1))
    }
}

fn member(Device { name, site, node, pod, .. }: &Device, is_present: bool, now: Time) -> Member<'_> {
    let progress = match pod.crashes() {
        _ if !is_present => Progress::Outdated,
        true => Progress::Failed("it crashes".to_owned()),
        false => Progress::Updated,
    };
    let (is_online, heard) = (node.is_online(now), node.silent_since.unwrap_or(now));
    let activity = Activity::Running;
    Member { name, site: *site, is_online, activity, heard, progress, is_behind: false, problems: &[], limits: &[] }
}

/// Checks that a Pod gets only what its revision pins, and that a bad shared content stays in the first wave of that.
fn check(devices: &[Device]) -> Checked {
    let mut sites = BTreeMap::<&str, BTreeSet<&str>>::new();
    for Device { name, site, pod, .. } in devices {
        if pod.read.is_some_and(|(contents, _)| contents != pod.copies) {
            return Err(format!("a configuration reaches {name} outside the waves"));
        } else if pod.copies.iter().any(|content| content % 2 == 1) {
            sites.entry(&pod.revision).or_default().insert(site.unwrap_or(name));
        }
    }
    match sites.values().find(|sites| sites.len() > 1) {
        Some(sites) => Err(format!("a bad configuration reaches {sites:?}")),
        None => Ok(()),
    }
}
