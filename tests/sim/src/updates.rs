//! Simulates agent updates of a few devices in Sites.
//!
//! The starter, the updater and the waves are production code. Their drivers, the disks, the links and the API server
//! are modeled. Idle time costs almost no events, because heartbeats are computed when they are needed.

mod agent;
mod checks;
mod control;
mod device;
mod faults;
mod operator;
mod releases;

use crate::{Bug, Report, Violation};
use control::Control;
use device::Device;
use dhow_types::{Rng, Time};
use releases::Releases;
use std::collections::BTreeMap;
use std::fmt;

/// No fault and no random operation begins after this time.
const CALM_AT: Time = Time::from_secs(150);
/// Longer than any timeout of a starter.
const REST_MS: u64 = 130_000;
/// A fleet that is busy for longer is in a loop.
const SETTLE_MAX_MS: u64 = 7_200_000;

/// A failed check.
type Checked = Result<(), String>;
/// The position of an event in the queue.
type Slot = (Time, u64);

#[derive(Debug)]
enum Event {
    Device(usize, device::Event),
    Control(control::Event),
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
}

/// Runs one seed.
pub(crate) fn run(seed: u64, bug: Bug, keep_trace: bool) -> Result<Report, Violation> {
    let mut rng = Rng::new(seed);
    let mut cx = Context {
        releases: Releases::draw(&mut rng),
        actions_per_fault: 8 << rng.below(7),
        rng,
        bug,
        now: Time::default(),
        queue: BTreeMap::new(),
        events: 0,
        leaderless_until: Time::default(),
        keep_trace,
        report: Report::default(),
    };
    let devices: Vec<Device> = (0..cx.pick(&[3, 3, 4, 5])).map(|id| Device::new(id, &mut cx)).collect();
    let mut fleet = Fleet { control: Control::new(&mut cx), cx, devices };
    let result = fleet.run();
    let Context { report, now, .. } = fleet.cx;
    match result {
        Ok(()) => Ok(report),
        Err(what) => Err(Violation { step: report.steps, at_ms: now.as_ms(), what, trace: report.trace }),
    }
}

impl Fleet {
    fn run(&mut self) -> Checked {
        if self.cx.keep_trace {
            let sites: Vec<Option<&str>> = self.devices.iter().map(|device| device.site).collect();
            self.cx.report.trace.push(format!("{:?} {sites:?} {:?}", self.cx.releases, self.control.spec));
        }
        self.cx.within(60_000, Event::Operator);
        self.cx.within(30_000, Event::Fault);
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
        match event {
            Event::Device(id, event) => self.devices[id].step(event, &mut self.cx)?,
            Event::Control(event) => self.control.step(event, &mut self.devices, &mut self.cx)?,
            Event::Operator => self.operate(),
            Event::Fault => self.fault(),
        }
        Ok(())
    }
}

impl Context {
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
        self.now < CALM_AT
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
