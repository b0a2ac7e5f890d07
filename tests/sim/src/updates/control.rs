//! The AgentUpdate and its controller. The writes of a decision arrive in any order, and a leader can fail among them.

use super::checks::Spread;
use super::device::{self, Device, Node};
use super::{Checked, Context, Slot};
use crate::Bug;
use dhow_fleet::Request;
use dhow_fleet::waves::agents::{Agent, Spec, plan};
use dhow_fleet::waves::{Activity, Controls, Settings, Status, Window};
use dhow_types::Time;
use serde_json::json;

/// The silence after which a Node is not ready.
pub(super) const OFFLINE_AFTER_MS: u64 = 40_000;

#[derive(Debug)]
pub(super) enum Event {
    /// An object has changed.
    Changed,
    Reconcile,
    /// A write that a leader decided on a generation of the AgentUpdate.
    Write {
        term: u64,
        generation: u64,
        write: Box<Write>,
    },
}

#[derive(Debug)]
pub(super) enum Write {
    Status(Box<Status>),
    Request(usize, Option<Request>),
}

pub(super) struct Control {
    pub(super) spec: Spec,
    /// Counts the operator's changes.
    pub(super) generation: u64,
    pub(super) status: Status,
    /// A Site with a window, which is closed from minute 1 to minute 3.
    pub(super) window: Option<(&'static str, Window)>,
    pub(super) backup: Option<(Spec, Status)>,
    /// True from a restore until the operator's next action.
    pub(super) is_restored: bool,
    spread: Spread,
    term: u64,
    /// The controller does not run until its writes have arrived.
    busy_until: Time,
    timer: Option<Slot>,
}

/// Tells the controller that an object has changed.
pub(super) fn notify(cx: &mut Context) {
    cx.at(cx.now, super::Event::Control(Event::Changed));
}

impl Node {
    pub(super) fn is_online(&self, now: Time) -> bool {
        self.silent_since.is_none_or(|since| now < since + OFFLINE_AFTER_MS)
    }
}

impl Control {
    pub(super) fn new(cx: &mut Context) -> Self {
        let settings = Settings {
            first_sites: cx.rng.chance(1, 6).then(|| "b".to_owned()).into_iter().collect(),
            first_size: cx.pick(&[1, 1, 1, 2]),
            batch_size: cx.pick(&[1, 2, 10]),
            max_failures: cx.pick(&[0, 0, 1, 10]),
            nodes_per_site: cx.pick(&[1, 2]),
            pause_ms: cx.pick(&[0, 0, 5_000, 60_000]),
            approval: cx.rng.chance(1, 6),
            ..Settings::default()
        };
        // A trial costs a few events per second, so most are shorter than the default.
        let trial_seconds = cx.rng.chance(15, 16).then_some(10);
        let version = cx.releases.0[1].version.clone();
        let window = cx.rng.chance(1, 8).then(|| {
            let window = json!({"start": "05:33", "end": "05:31", "timeZone": "Asia/Kolkata"});
            let window = Window::of(&json!({"spec": {"updateWindow": window}})).ok().flatten();
            (cx.pick(&["a", "b"]), window.expect("the window is valid"))
        });
        Self {
            spec: Spec { version, scope: String::new(), trial_seconds, settings, controls: Controls::default() },
            generation: 0,
            status: Status::default(),
            window,
            backup: None,
            is_restored: false,
            spread: Spread::default(),
            term: 0,
            busy_until: Time::from_secs(2),
            timer: None,
        }
    }

    pub(super) fn step(&mut self, event: Event, devices: &mut [Device], cx: &mut Context) -> Checked {
        match event {
            Event::Changed => {
                let soon = cx.now + cx.rng.below(1_000);
                self.reconcile_at(Some(self.timer.map_or(soon, |(at, _)| at.min(soon))), cx);
            }
            Event::Reconcile => self.reconcile(devices, cx)?,
            Event::Write { term, .. } if term != self.term => {}
            Event::Write { generation, write, .. } => {
                match *write {
                    Write::Status(status) if generation == self.generation => self.status = *status,
                    Write::Status(_) => {}
                    Write::Request(id, request) => {
                        devices[id].node.asked.request = request;
                        cx.send(devices[id].event(device::Event::Watch));
                    }
                }
                if cx.is_stormy() && cx.rng.chance(1, 2 * cx.actions_per_fault) {
                    self.change_leader(devices, cx);
                }
            }
        }
        Ok(())
    }

    fn reconcile_at(&mut self, time: Option<Time>, cx: &mut Context) {
        let time = time.map(|time| time.max(self.busy_until + 1));
        cx.set_timer(&mut self.timer, time, super::Event::Control(Event::Reconcile));
    }

    fn reconcile(&mut self, devices: &[Device], cx: &mut Context) -> Checked {
        self.timer = None;
        let is_overlooked = |node: &Node| {
            cx.bug == Bug::IgnoredSilence && node.report.as_ref().is_some_and(|it| it.version == self.spec.version)
        };
        let agents = devices.iter().map(|Device { name, site, node, .. }| Agent {
            name,
            site: *site,
            is_online: node.is_online(cx.now) || cx.bug == Bug::AwaitedOfflineNode || is_overlooked(node),
            heard: node.silent_since.filter(|_| !is_overlooked(node)).unwrap_or(cx.now),
            activity: Activity::Running,
            problems: &[],
            limits: &[],
            is_held: false,
            namespaces: None,
            request: node.asked.request.as_ref(),
            report: node.report.as_ref(),
        });
        let windows = self.window.iter().map(|(site, window)| (*site, window)).collect();
        let decision =
            plan((cx.now, cx.leaderless_until), &self.spec, &agents.collect::<Vec<_>>(), &windows, &self.status.record);
        if self.is_restored && decision.requests.iter().flatten().any(|request| request.may_switch) {
            return Err(format!("a restore changes the version to {}", self.spec.version));
        }
        Spread::check_silence(&decision, &self.spec, devices, cx)?;
        self.spread.check(&self.spec, devices, &decision.requests, cx)?;
        let requests = decision.requests.into_iter().enumerate();
        let requests = requests.filter(|(id, request)| *request != devices[*id].node.asked.request);
        let status = (decision.status != self.status).then(|| Write::Status(Box::new(decision.status)));
        // The window's next change is a day away once it has opened again.
        let mut wake = decision.wake.filter(|at| at.ms_since(cx.now) < 12 * 3_600_000);
        for write in requests.map(|(id, request)| Write::Request(id, request)).chain(status) {
            let event = Event::Write { term: self.term, generation: self.generation, write: Box::new(write) };
            self.busy_until = self.busy_until.max(cx.send(super::Event::Control(event)));
            wake = Some(cx.now);
        }
        self.reconcile_at(wake, cx);
        Ok(())
    }

    /// Returns to the backup, as a control node does.
    pub(super) fn restore(&mut self, devices: &mut [Device], cx: &mut Context) {
        let Some(backup) = self.backup.clone() else { return };
        cx.note(format_args!("  a restore"));
        self.change_leader(devices, cx);
        ((self.spec, self.status), self.is_restored, self.spread) = (backup, true, Spread::default());
        if cx.bug != Bug::UnpausedRestore {
            self.status.record = self.status.record.restored(cx.now);
            self.spec.controls =
                Controls { paused: true, resumed: self.spec.controls.resumed.clone(), ..Controls::default() };
        }
        for device in devices {
            device.node.asked.request = None;
            cx.send(device.event(device::Event::Watch));
        }
    }

    /// Loses the writes in progress. The next leader has only the stored objects.
    pub(super) fn change_leader(&mut self, devices: &mut [Device], cx: &mut Context) {
        cx.note(format_args!("  the leader fails"));
        cx.report.terms += 1;
        cx.leaderless_until = cx.now + cx.rng.below(3_000);
        (self.term, self.busy_until) = (self.term + 1, cx.leaderless_until);
        for device in devices {
            device.setbacks += u32::from(device.node.asked.request.is_some());
        }
        if cx.bug == Bug::ForgottenWaves {
            self.status = Status::default();
        }
        self.reconcile_at(Some(cx.now), cx);
    }
}
