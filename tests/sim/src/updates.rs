//! Simulates agent updates of a few devices in Sites.
//!
//! The starter, the updater and the waves are production code. Their drivers, the disks, the links and the API server
//! are modeled. Idle time costs almost no events, because heartbeats are computed when they are needed.

mod agent;
mod app;
mod checks;
mod control;
mod device;
mod faults;
pub(crate) mod late_failure;
mod operator;
mod releases;

use crate::{Bug, Report, Violation};
use app::App;
use control::Control;
use device::Device;
use dhow_types::{Rng, Time};
use releases::Releases;
use std::collections::BTreeMap;
use std::fmt;

/// No fault and no random operation begins after this time.
const CALM_AT: Time = Time::from_secs(150);
/// Longer than any timeout of a starter.
const REST_MS: u64 = 1_000_000;
/// A fleet that is busy for longer is in a loop.
const SETTLE_MAX_MS: u64 = 86_400_000;
const NAMES: [&str; 5] = ["n0", "n1", "n2", "n3", "n4"];
const SITES: [Option<&str>; 4] = [Some("a"), Some("b"), Some("c"), None];

/// A failed check.
type Checked = Result<(), String>;
/// The position of an event in the queue.
type Slot = (Time, u64);

#[derive(Debug)]
enum Event {
    Device(usize, device::Event),
    Control(control::Event),
    App(app::Event),
    Operator,
    Fault,
}

/// The clock, the queue and the random source, which all parts share.
struct Context {
    rng: Rng,
    bug: Bug,
    now: Time,
    queue: BTreeMap<Slot, Box<Event>>,
    events: u64,
    releases: Releases,
    calm_at: Time,
    /// True once the operator has allowed newer formats.
    is_finalized: bool,
    /// The time after its start at which a version with a late defect fails.
    late_ms: u64,
    /// On average, one of this many actions is followed by a power cut or a lost link.
    actions_per_fault: u64,
    /// The end of the election of a leader. Until then, requests to the API fail.
    leaderless_until: Time,
    keep_trace: bool,
    report: Report,
}

struct Fleet {
    cx: Context,
    devices: Vec<Device>,
    control: Control,
    app: Option<App>,
}

/// Runs one seed.
pub(crate) fn run(seed: u64, bug: Bug, keep_trace: bool) -> Result<Report, Violation> {
    let mut cx = Context::new(seed, bug, keep_trace);
    let count = cx.pick(&[3, 3, 4, 5]);
    let device = |id: usize| Device::new(id, NAMES[id], if id < 2 { SITES[id] } else { cx.pick(&SITES) }, &mut cx);
    let devices = (0..count).map(device).collect();
    let mut fleet = Fleet::new(cx, devices);
    let result = fleet.run();
    let Context { report, now, .. } = fleet.cx;
    match result {
        Ok(()) => Ok(report),
        Err(what) => Err(Violation { step: report.steps, at_ms: now.as_ms(), what, trace: report.trace }),
    }
}

impl Fleet {
    fn new(mut cx: Context, devices: Vec<Device>) -> Self {
        Self { control: Control::new(&mut cx), app: cx.rng.chance(1, 2).then(App::default), cx, devices }
    }

    fn run(&mut self) -> Checked {
        if self.cx.keep_trace {
            let sites: Vec<Option<&str>> = self.devices.iter().map(|device| device.site).collect();
            self.cx.report.trace.push(format!("{:?} {sites:?} {:?}", self.cx.releases, self.control.spec));
        }
        self.cx.within(60_000, Event::Operator);
        self.cx.within(30_000, Event::Fault);
        self.app.iter_mut().for_each(|app| app.notify(&mut self.cx));
        self.settle()?;
        self.devices.iter_mut().for_each(|device| device.reboot(60_000, &mut self.cx));
        self.settle()?;
        self.roll_out_good_version()
    }

    /// Runs until only the watchdogs of the starters are left, and checks the devices.
    fn settle(&mut self) -> Checked {
        let is_watchdog = |event: &Event| matches!(event, Event::Device(_, device::Event::StarterWake));
        let (deadline, mut active_at) = (self.cx.now + SETTLE_MAX_MS, self.cx.now);
        while self.cx.now < active_at + REST_MS || !self.cx.queue.values().all(|event| is_watchdog(event)) {
            let Some(((at, number), event)) = self.cx.queue.pop_first() else { break };
            if at > deadline {
                self.devices.iter().try_for_each(Device::check_works)?;
                return Err(format!("the fleet does not come to rest: {event:?}"));
            }
            if !is_watchdog(&event) {
                active_at = at;
            }
            self.cx.now = at;
            self.cx.report.steps += 1;
            // Hashing the text of each event would take longer than the step.
            let hash = self.cx.report.trace_hash ^ at.as_ms().cast_unsigned();
            self.cx.report.trace_hash = hash.wrapping_mul(0x0100_0000_01b3) ^ number;
            self.cx.note(format_args!("{event:?}"));
            self.step(*event)?;
        }
        self.devices.iter().try_for_each(Device::check_works)?;
        self.devices.iter().try_for_each(|device| device.check_node(&self.cx))
    }

    fn step(&mut self, event: Event) -> Checked {
        if matches!(event, Event::Control(control::Event::Changed) | Event::Device(_, device::Event::Boot)) {
            self.app.iter_mut().for_each(|app| app.notify(&mut self.cx));
        }
        match event {
            Event::App(event) => {
                self.app.iter_mut().try_for_each(|app| app.step(&event, &mut self.devices, &mut self.cx))?
            }
            Event::Device(id, event) => self.devices[id].step(event, &mut self.cx)?,
            Event::Control(event) => self.control.step(event, &mut self.devices, &mut self.cx)?,
            Event::Operator => self.operate(),
            Event::Fault => self.fault(),
        }
        Ok(())
    }
}

impl Context {
    fn new(seed: u64, bug: Bug, keep_trace: bool) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            releases: Releases::draw(&mut rng),
            actions_per_fault: 8 << rng.below(7),
            calm_at: CALM_AT,
            is_finalized: false,
            // The shortest is longer than an undisturbed trial.
            late_ms: [25_000, 115_000, 660_000, 3_600_000][rng.below(4) as usize],
            rng,
            bug,
            now: Time::default(),
            queue: BTreeMap::new(),
            events: 0,
            leaderless_until: Time::default(),
            keep_trace,
            report: Report::default(),
        }
    }

    fn at(&mut self, time: Time, event: Event) -> Slot {
        self.events += 1;
        let slot = (time.max(self.now), self.events);
        self.queue.insert(slot, Box::new(event));
        slot
    }

    /// Schedules an event after a random delay, and returns its time.
    fn within(&mut self, limit_ms: u64, event: Event) -> Time {
        let time = self.now + (1 + self.rng.below(limit_ms));
        self.at(time, event).0
    }

    /// Schedules the arrival of a message. In the fault phase, some take seconds.
    fn send(&mut self, event: Event) -> Time {
        let limit_ms = if self.is_stormy() && self.rng.chance(1, 30) { 3_000 } else { 50 };
        self.within(limit_ms, event)
    }

    /// Moves or cancels a timer. Its owner empties `slot` when it fires.
    fn set_timer(&mut self, slot: &mut Option<Slot>, time: Option<Time>, event: Event) {
        if slot.map(|(at, _)| at) != time {
            if let Some(old) = slot {
                self.queue.remove(old);
            }
            *slot = time.map(|time| self.at(time, event));
        }
    }

    fn is_stormy(&self) -> bool {
        self.now < self.calm_at
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    fn note(&mut self, what: fmt::Arguments<'_>) {
        if self.keep_trace {
            self.report.trace.push(format!("{:>7} {what}", self.now.as_ms()));
        }
    }
}
