//! Simulates one release, of agents or of a DaemonSet, in a chain of shops that close at night. No administrator acts.
//!
//! The waves are production code. The devices, and what the controllers read from their Pods, are modeled. `edits` then
//! simulates another chain, whose administrator is busy.

mod device;
mod edits;

use crate::{Bug, Report, Violation};
use device::{DAY_MS, Defect, Device, Night, Release, Seen};
use dhow_fleet::waves::agents::{self, Agent, Spec};
use dhow_fleet::waves::pods::{self, Health};
use dhow_fleet::waves::{Activity, Controls, Member, Order, Phase, Rollout, Settings, Status, Window, plan};
use dhow_types::{Rng, Time};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const HOUR_MS: u64 = 3_600_000;
/// A good release may need a day for each device, if windows are short and pauses long.
const GOOD_DAYS_MAX: u64 = 40;
/// A bad release is watched for this long after its first harm, so that each shop closes and opens again.
const AFTERMATH_MS: u64 = 30 * HOUR_MS;
/// Decisions at one time. A record that keeps changing is a loop.
const ROUNDS_MAX: usize = 8;
const SHOPS: [Option<&str>; 5] = [Some("a"), Some("b"), Some("c"), Some("d"), None];

struct Chain {
    now: Time,
    bug: Bug,
    release: Release,
    spec: Spec,
    windows: BTreeMap<&'static str, Window>,
    devices: Vec<Device>,
    status: Status,
    /// The first device that got worse with the release, and when.
    harm: Option<(usize, Time)>,
    keep_trace: bool,
    report: Report,
}

/// Runs one seed.
pub(crate) fn run(seed: u64, bug: Bug, keep_trace: bool) -> Result<Report, Violation> {
    let report = run_unattended(seed, bug, keep_trace)?;
    edits::run(Rng::new(!seed), bug, keep_trace, report)
}

/// Runs the part of a seed that has no administrator. It is much cheaper than the other.
pub fn run_unattended(seed: u64, bug: Bug, keep_trace: bool) -> Result<Report, Violation> {
    let mut chain = Chain::draw(&mut Rng::new(seed), bug, keep_trace);
    let result = chain.run();
    let Chain { report, now, .. } = chain;
    match result {
        Ok(()) => Ok(report),
        Err(what) => Err(Violation { step: report.steps, at_ms: now.as_ms(), what, trace: report.trace }),
    }
}

impl Chain {
    fn draw(rng: &mut Rng, bug: Bug, keep_trace: bool) -> Self {
        let mut settings = Settings {
            first_size: pick(rng, &[1, 1, 2]),
            batch_size: pick(rng, &[1, 2, 10]),
            nodes_per_site: pick(rng, &[1, 1, 2]),
            pause_ms: pick(rng, &[600_000, HOUR_MS, 3 * HOUR_MS]),
            ..Settings::default()
        };
        let defects = [Defect::Crashes, Defect::NeverReady, Defect::FailsWork, Defect::LosesContact];
        let release = Release {
            is_agent: rng.chance(1, 2),
            defect: rng.chance(1, 2).then(|| pick(rng, &defects)),
            shows_after_ms: rng.below(settings.pause_ms),
        };
        let (mut devices, mut windows, is_mixed) = (Vec::new(), BTreeMap::new(), rng.chance(1, 3));
        for site in SHOPS.into_iter().skip(rng.below(3) as usize) {
            let night = rng.chance(3, 4).then(|| Night::draw(rng));
            if let Some(site) = site.filter(|_| night.is_none() && rng.chance(1, 2)) {
                let window = json!({"spec": {"updateWindow": {"start": "01:00", "end": "05:00", "timeZone": "UTC"}}});
                windows.insert(site, Window::of(&window).ok().flatten().expect("the window is valid"));
            }
            for number in 0..pick(rng, &[1, 1, 2, 3]) {
                let mut device = Device::draw(format!("{}{number}", site.unwrap_or("x")), site, night, rng);
                device.is_affected = !is_mixed || rng.chance(1, 2);
                devices.push(device);
            }
        }
        // A release needs one device that can show that it works.
        let sound = rng.below(devices.len() as u64) as usize;
        devices[sound].repair();
        if rng.chance(1, 6) {
            (settings.first_sites, settings.first_size) = (vec![devices[sound].wave_name()], 1);
        }
        let version = "2.0.0".parse().expect("this is a version");
        let spec = Spec { version, scope: String::new(), trial_seconds: None, settings, controls: Controls::default() };
        let now = Time::default() + DAY_MS + rng.below(DAY_MS);
        let (status, report) = (Status::default(), Report::default());
        Self { now, bug, release, spec, windows, devices, status, harm: None, keep_trace, report }
    }

    fn run(&mut self) -> Result<(), String> {
        if self.keep_trace {
            self.report.trace.push(format!("{:?} {:?} {:#?}", self.release, self.spec.settings, self.devices));
        }
        let end = self.now + GOOD_DAYS_MAX * DAY_MS;
        while self.now < self.harm.map_or(end, |(_, at)| at + AFTERMATH_MS) {
            let wake = self.step()?;
            if self.check()? {
                return Ok(());
            }
            let changes = self.devices.iter().filter_map(|device| device.next_change(self.now, &self.release));
            let Some(next) = changes.chain(wake).min() else { break };
            self.now = next;
        }
        match self.release.defect {
            Some(_) => Ok(()),
            None => Err(format!("the good release does not finish: {:?}", self.status)),
        }
    }

    /// Moves the devices on, and decides until the record is stable. Returns the time of the next decision.
    fn step(&mut self) -> Result<Option<Time>, String> {
        for (id, device) in self.devices.iter_mut().enumerate() {
            let has_passed = self.status.record.passed.contains(&device.name);
            device.advance(self.now, &self.release, has_passed, &mut self.report);
            if device.is_harmed(self.now, &self.release) {
                self.harm.get_or_insert((id, self.now));
            }
        }
        for _ in 0..ROUNDS_MAX {
            self.report.steps += 1;
            let seen: Vec<Seen> = self.devices.iter().map(|device| self.observe(device)).collect();
            let (status, orders, wake) =
                if self.release.is_agent { self.plan_agents(&seen) } else { self.plan_pods(&seen) };
            for (device, may_update) in self.devices.iter_mut().zip(orders) {
                let is_first_order = device.obey(self.now, may_update);
                if let Some((harmed, _)) = self.harm.filter(|_| is_first_order) {
                    return Err(format!("{} starts although device {harmed} got worse: {status:?}", device.name));
                }
            }
            let hash = self.report.trace_hash ^ self.now.as_ms().cast_unsigned();
            self.report.trace_hash = hash.wrapping_mul(0x0100_0000_01b3) ^ status.phase as u64;
            if self.keep_trace && status != self.status {
                self.report.trace.push(format!("{} {status:?}", self.now));
            }
            if std::mem::replace(&mut self.status, status).record == self.status.record {
                return Ok(wake);
            }
        }
        Err(format!("the record keeps changing: {:?}", self.status))
    }

    fn observe(&self, device: &Device) -> Seen {
        let seen = device.observe(self.now, &self.release);
        match self.bug {
            Bug::IgnoredShutdown => Seen { activity: Activity::Running, ..seen },
            Bug::TrustedSilence if !seen.is_online => Seen { activity: Activity::Stopped, ..seen },
            Bug::OverlookedProblem if !device.has_release() => Seen { health: Health::Good, ..seen },
            _ => seen,
        }
    }

    fn plan_pods(&self, seen: &[Seen]) -> (Status, Vec<bool>, Option<Time>) {
        let (stored, devices) = (&self.status.record, || self.devices.iter().zip(seen));
        let old = |device: &Device, seen: &Seen| (!device.has_release()).then_some((seen.health, None));
        let problems: Vec<Vec<String>> =
            devices().map(|(device, seen)| pods::problems(stored, &device.name, old(device, seen))).collect();
        let members = devices().zip(&problems).map(|((device, seen), problems)| Member {
            name: &device.name,
            site: device.site,
            is_online: seen.is_online,
            activity: seen.activity,
            heard: seen.heard,
            progress: match device.has_release() {
                true => pods::compare(stored, &device.name, seen.activity, seen.health, seen.progress.clone()),
                false => seen.progress.clone(),
            },
            is_behind: false,
            problems,
            limits: &[],
        });
        let rollout = Rollout {
            revision: "new",
            scope: "",
            leader_since: Time::default(),
            baseline: Some("old"),
            settings: &self.spec.settings,
            controls: &self.spec.controls,
            members: &members.collect::<Vec<Member<'_>>>(),
            windows: &self.windows.iter().map(|(site, window)| (*site, window)).collect(),
        };
        let decision = plan(self.now, &rollout, stored);
        (decision.status, decision.orders.iter().map(|order| *order == Order::Update).collect(), decision.wake)
    }

    fn plan_agents(&mut self, seen: &[Seen]) -> (Status, Vec<bool>, Option<Time>) {
        let till = ["till".to_owned()];
        let agents = self.devices.iter().zip(seen).map(|(device, seen)| Agent {
            name: &device.name,
            site: device.site,
            is_online: seen.is_online,
            activity: seen.activity,
            heard: seen.heard,
            problems: if seen.health == Health::Good { &[] } else { &till },
            limits: &[],
            is_held: false,
            namespaces: None,
            request: device.request.as_ref(),
            report: Some(&device.report),
        });
        let windows = self.windows.iter().map(|(site, window)| (*site, window)).collect();
        let agents: Vec<Agent<'_>> = agents.collect();
        let decision = agents::plan((self.now, Time::default()), &self.spec, &agents, &windows, &self.status.record);
        let orders = decision.requests.iter().map(|it| it.as_ref().is_some_and(|it| it.may_switch)).collect();
        self.devices.iter_mut().zip(decision.requests).for_each(|(device, request)| device.request = request);
        (decision.status, orders, decision.wake)
    }

    /// Checks the rules for good and for bad releases, and returns whether the run is over.
    fn check(&mut self) -> Result<bool, String> {
        let (phase, status) = (self.status.phase, &self.status);
        let Some(defect) = self.release.defect else {
            if phase == Phase::Halted {
                return Err(format!("the good release halts: {status:?}"));
            }
            let is_over = phase == Phase::Complete && self.devices.iter().all(|it| it.is_served(&self.release));
            self.report.completions += usize::from(is_over);
            return Ok(is_over);
        };
        // A new agent passes on a device whose Pod was broken before, so it cannot show there that it breaks Pods.
        let hides = |it: &Device| self.release.is_agent && defect == Defect::FailsWork && it.health != Health::Good;
        if self.devices.iter().all(|device| device.is_affected && !hides(device)) {
            let reached = self.devices.iter().filter(|it| it.health == Health::Good && it.has_run_release);
            let sites: BTreeSet<&str> = reached.map(|device| device.site.unwrap_or(&device.name)).collect();
            if sites.len() > self.spec.settings.first_size || status.record.has_spread() {
                return Err(format!("the bad release leaves the first wave, to {sites:?}: {status:?}"));
            }
        }
        Ok(phase == Phase::Complete)
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}
