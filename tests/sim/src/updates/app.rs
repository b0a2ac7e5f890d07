//! An application that is released in waves beside the agents, with one ConfigMap that its Pods read when they start.

use super::device::Device;
use super::{Checked, Context, Slot};
use crate::Bug;
use dhow_fleet::waves::config::{Tracking, Update};
use dhow_fleet::waves::{Activity, Controls, Member, Order, Progress, Rollout, Settings, Status, plan};
use dhow_types::Time;
use std::collections::{BTreeMap, BTreeSet};

/// The longest time between a tool's writes of the ConfigMap and the template.
const APPLY_MS: u64 = 3_000;
const POD_START_MS: u64 = 400;

#[derive(Debug)]
pub(super) enum Event {
    Reconcile,
    /// The second write of an upgrade.
    Template,
}

/// A device's Pod. Its program crashes with an odd configuration.
#[derive(Default)]
pub(super) struct Pod {
    pub(super) uid: u64,
    pub(super) ready_at: Time,
    revision: u64,
    /// The configuration that it has read, and the agent's process in which it did.
    config: Option<(u64, u64)>,
}

#[derive(Default)]
pub(super) struct App {
    source: u64,
    revision: u64,
    /// Grows with each change of the template.
    number: i64,
    is_upgrading: bool,
    copies: BTreeMap<u64, (u64, Tracking)>,
    controls: Controls,
    status: Status,
    timer: Option<Slot>,
}

impl App {
    /// Upgrades the application with a good or a bad configuration, changes only that, or undoes.
    pub(super) fn operate(&mut self, cx: &mut Context) {
        let next = 2 * cx.events;
        match cx.rng.below(4) {
            _ if self.is_upgrading || self.copies.is_empty() => {}
            0 => self.source = next,
            1 => {
                if let Some(target) = self.status.record.undo_target() {
                    (self.revision, self.number) = (target.parse().expect("a revision is a number"), self.number + 1);
                    self.controls.undone = Some(self.status.record.attempt.to_string());
                }
            }
            kind => {
                (self.source, self.is_upgrading) = (next + kind % 2, true);
                cx.within(APPLY_MS, super::Event::App(Event::Template));
            }
        }
        self.notify(cx);
    }

    pub(super) fn notify(&mut self, cx: &mut Context) {
        let soon = self.timer.map_or(cx.now + 100, |(at, _)| at.min(cx.now + 100));
        cx.set_timer(&mut self.timer, Some(soon), super::Event::App(Event::Reconcile));
    }

    pub(super) fn step(&mut self, event: &Event, devices: &mut [Device], cx: &mut Context) -> Checked {
        if matches!(event, Event::Template) {
            (self.revision, self.number, self.is_upgrading) = (cx.events, self.number + 1, false);
            self.notify(cx);
            return Ok(());
        }
        self.timer = None;
        let (revision, settings) = (self.revision.to_string(), Settings { pause_ms: 5_000, ..Settings::default() });
        let members: Vec<Member<'_>> = devices.iter().map(|device| self.member(device, cx)).collect();
        let rollout = Rollout {
            revision: &revision,
            scope: "",
            leader_since: cx.leaderless_until,
            baseline: Some("0"),
            settings: &settings,
            controls: &self.controls,
            members: &members,
            windows: &BTreeMap::new(),
        };
        let decision = plan(cx.now, &rollout, &self.status.record);
        let has_changed = std::mem::replace(&mut self.status, decision.status) != self.status;
        let mut wake = decision.wake.into_iter().chain(self.follow(devices, cx)).min();
        cx.note(format_args!("  {} {:?} {:?}", self.source, self.copies, self.status));
        for (device, order) in devices.iter_mut().zip(decision.orders) {
            if order == Order::Update && device.pod.revision != self.revision && device.is_connected(cx) {
                let (uid, ready_at) = (device.pod.uid + 1, cx.now + cx.rng.below(POD_START_MS));
                device.pod = Pod { uid, ready_at, revision: self.revision, config: None };
            }
        }
        for device in devices.iter_mut().filter(|it| it.pod.config.is_none_or(|(_, process)| process != it.process)) {
            let own = self.copies.get(&device.pod.revision).map_or(0, |copy| copy.0);
            device.pod.config =
                Some((if cx.bug == Bug::SharedConfiguration { self.source } else { own }, device.process));
            wake = Some(cx.now + 100);
        }
        if has_changed {
            wake = Some(cx.now + 100);
        }
        cx.set_timer(&mut self.timer, wake, super::Event::App(Event::Reconcile));
        check(devices)
    }

    /// Keeps the copy of the wanted revision, and returns when to do so again.
    fn follow(&mut self, devices: &mut [Device], cx: &Context) -> Option<Time> {
        let new = (self.source, Tracking::new(cx.now, self.number));
        let (old, known) = *self.copies.entry(self.revision).or_insert(new);
        let (tracking, update) = known.follow(cx.now, self.number, self.status.record.has_spread(), (old, self.source));
        for (content, _) in self.copies.values_mut().filter(|it| update == Update::Shared && it.0 == old) {
            *content = self.source;
        }
        for Device { pod, .. } in
            devices.iter_mut().filter(|it| update == Update::Own && it.pod.revision == self.revision)
        {
            (pod.uid, pod.config) = (pod.uid + 1, None);
        }
        self.copies.insert(self.revision, (if update == Update::None { old } else { self.source }, tracking));
        tracking.due()
    }

    fn member<'a>(&self, Device { name, site, node, pod, .. }: &'a Device, cx: &Context) -> Member<'a> {
        let progress = match pod.config {
            _ if pod.revision != self.revision => Progress::Outdated,
            Some((config, _)) if config % 2 == 1 => Progress::Failed("it crashes".to_owned()),
            _ => Progress::Updated,
        };
        let (is_online, heard) = (node.is_online(cx.now), node.silent_since.unwrap_or(cx.now));
        Member {
            name,
            site: *site,
            is_online,
            activity: Activity::Running,
            heard,
            progress,
            is_behind: false,
            ailments: &[],
            limits: &[],
        }
    }
}

/// Checks that each bad configuration stays in the first wave of its revision.
fn check(devices: &[Device]) -> Checked {
    let mut sites = BTreeMap::<(u64, u64), BTreeSet<&str>>::new();
    for device in devices {
        let bad = device.pod.config.filter(|(config, _)| config % 2 == 1);
        bad.inspect(|(config, _)| {
            _ = sites.entry((*config, device.pod.revision)).or_default().insert(device.site.unwrap_or(device.name))
        });
    }
    match sites.values().find(|sites| sites.len() > 1) {
        Some(sites) => Err(format!("a bad configuration reaches {sites:?}")),
        None => Ok(()),
    }
}
