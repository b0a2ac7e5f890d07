//! A run with agents: its phases, its faults and its workload.
//!
//! First, one member is cut off or gets a wrong clock, and agents must still learn of new Pods in time. Then all kinds
//! of faults overlap. Finally the faults end, all clocks are corrected, and the agents must recover.

mod checks;
mod client;
mod health;
mod runner;

use crate::faults::Faults;
use crate::world::{Event, Report, Violation, World};
use client::{Call, Purpose};
use dhow_state::{Expect, Key};
use dhow_types::Time;
use dhow_types::clocks::EARLIEST;
use health::Monitor;
use runner::AgentNode;
use serde_json::json;
use std::collections::BTreeMap;

pub(crate) use client::Outcome;

const AGENTS: usize = 3;
const DAY_MS: u64 = 86_400_000;

const SINGLE_FAULT_AT: Time = Time::from_secs(6);
const STORM_AT: Time = Time::from_secs(26);
const CALM_AT: Time = Time::from_secs(70);

/// Longer than the delay of a renewal that failed throughout the storm, plus the delays of a watch and a status.
const RECOVERY_MS: u64 = 150_000;

#[derive(Debug)]
pub(crate) enum FleetEvent {
    Agent(usize),
    Monitor(u64),
    /// Ends a call, unless it has ended already.
    Settle(u64, Outcome),
    CreatePod,
    Fault,
}

/// A machine with a wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Host {
    Member(u64),
    Agent(usize),
}

/// The behavior of a Pod's only container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Workload {
    Server,
    /// Fails twice, then serves.
    Flaky,
    /// Completes.
    Job,
}

struct PodRecord {
    agent: usize,
    workload: Workload,
    /// The deadline for the agent to learn of the Pod.
    deadline: Option<Time>,
    is_completed: bool,
}

/// The agents, and the parts of the members that serve them.
#[derive(Default)]
pub(crate) struct Fleet {
    agents: Vec<AgentNode>,
    monitors: BTreeMap<u64, Monitor>,
    calls: BTreeMap<u64, Call>,
    /// By name, which is also the UID.
    pods: BTreeMap<String, PodRecord>,
    /// The error of each wall clock that is wrong.
    errors_ms: BTreeMap<Host, i64>,
}

impl World {
    /// Runs the three phases on members that have just been founded.
    pub(crate) fn run_fleet(mut self) -> Result<Report, Violation> {
        let storm = self.faults.clone();
        self.faults.clear();
        (0..AGENTS).for_each(|n| self.add_agent(n));
        (1..=storm.founders).for_each(|id| self.schedule(id, FleetEvent::Monitor(id)));
        self.schedule(3_000, FleetEvent::CreatePod);
        self.run_until(SINGLE_FAULT_AT, |_| false)?;
        let member = self.any_member();
        if self.rng.chance(1, 2) {
            self.isolate(member);
        } else {
            let error_ms = self.draw_error_ms();
            self.set_clock(Host::Member(member), error_ms);
        }
        self.run_until(STORM_AT, |_| false)?;

        self.faults = Faults { pace_ms: 4 * storm.pace_ms, ..storm };
        self.after(0, Event::Fault);
        self.schedule(0, FleetEvent::Fault);
        self.run_until(CALM_AT, |_| false)?;

        self.clear_up();
        self.set_all_clocks(0);
        self.run_until(CALM_AT + 5_000, |_| false)?;
        let mut recovery = self.check_recovery();
        while recovery.is_err() && self.now < CALM_AT + RECOVERY_MS {
            self.run_until(self.now + 2_000, |_| false)?;
            recovery = self.check_recovery();
        }
        self.check(recovery);
        self.into_report()
    }

    pub(crate) fn handle_fleet(&mut self, event: FleetEvent) {
        match event {
            FleetEvent::Agent(n) => self.step_agent(n),
            FleetEvent::Monitor(id) => self.step_monitor(id),
            FleetEvent::Settle(call, outcome) => self.settle(call, outcome),
            FleetEvent::CreatePod if self.now < CALM_AT => self.create_pod(),
            FleetEvent::Fault if self.now < CALM_AT => self.inject_fleet_fault(),
            FleetEvent::CreatePod | FleetEvent::Fault => {}
        }
    }

    pub(crate) fn schedule(&mut self, ms: u64, event: FleetEvent) {
        self.after(ms, Event::Fleet(event));
    }

    fn create_pod(&mut self) {
        let pause = 1 + self.rng.below(if self.now < STORM_AT { 2_500 } else { 5_000 });
        self.schedule(pause, FleetEvent::CreatePod);
        let (member, agent) = (self.any_member(), self.rng.below(AGENTS as u64) as usize);
        if !self.is_reachable(member) {
            return;
        }
        let workload = [Workload::Server, Workload::Flaky, Workload::Job, Workload::Job][self.rng.below(4) as usize];
        let name = format!("p{}", self.fleet.pods.len());
        let probe = json!({"exec": {"command": ["true"]}, "periodSeconds": checks::PROBE_PERIOD_MS / 1000});
        let container = json!({"name": "c", "image": "c:1", "livenessProbe": probe});
        let pod = json!({
            "metadata": {"name": name, "namespace": "default", "uid": name},
            "spec": {"restartPolicy": "OnFailure", "containers": [container]},
        });
        self.note(format_args!("{name}, a {workload:?} for agent {agent}, is created on {member}"));
        self.fleet.pods.insert(name.clone(), PodRecord { agent, workload, deadline: None, is_completed: false });
        self.write_pod(member, pod_key(&name), (&pod, Expect::Absent), Purpose::Create(name));
    }

    fn inject_fleet_fault(&mut self) {
        let pause = 1 + self.rng.below(3_000);
        self.schedule(pause, FleetEvent::Fault);
        let (member, agent, error_ms) =
            (self.any_member(), self.rng.below(AGENTS as u64) as usize, self.draw_error_ms());
        match self.rng.below(12) {
            0..2 => self.set_clock(Host::Member(member), error_ms),
            2..4 => self.set_clock(Host::Agent(agent), error_ms),
            // A wrong time server misleads every machine.
            4 => self.set_all_clocks(error_ms),
            5..7 => self.set_all_clocks(0),
            7 => self.isolate(member),
            8 => self.net.cut.clear(),
            9 => self.shut_down_agent(agent),
            _ => self.end_agent(agent),
        }
    }

    /// Cuts a member off from the other members, but not from the agents.
    fn isolate(&mut self, member: u64) {
        self.note(format_args!("{member} is isolated"));
        let others = self.nodes.keys().filter(|other| **other != member);
        self.net.cut = others.flat_map(|other| [(member, *other), (*other, member)]).collect();
    }

    fn draw_error_ms(&mut self) -> i64 {
        let sizes = [120_000, 1_200_000, 3 * 3_600_000, 3 * DAY_MS, 70 * DAY_MS, 400 * DAY_MS];
        let size = sizes[self.rng.below(sizes.len() as u64) as usize] as i64;
        if self.rng.chance(1, 2) { size } else { -size }
    }

    fn set_all_clocks(&mut self, error_ms: i64) {
        let hosts = (1..=self.faults.founders).map(Host::Member).chain((0..AGENTS).map(Host::Agent));
        hosts.for_each(|host| self.set_clock(host, error_ms));
    }

    fn set_clock(&mut self, host: Host, error_ms: i64) {
        if self.fleet.errors_ms.insert(host, error_ms).unwrap_or(0) != error_ms {
            self.note(format_args!("the clock of {host:?} is set to an error of {error_ms} ms"));
            self.report.clock_steps += 1;
        }
    }

    fn error_ms(&self, host: Host) -> i64 {
        self.fleet.errors_ms.get(&host).copied().unwrap_or(0)
    }

    /// Reads a wall clock. The run starts late enough that no clock counts as unset.
    fn wall(&self, host: Host) -> Time {
        (EARLIEST + 500 * DAY_MS).shifted(self.now.as_ms() + self.error_ms(host))
    }

    fn any_member(&mut self) -> u64 {
        1 + self.rng.below(self.faults.founders)
    }

    fn is_reachable(&self, member: u64) -> bool {
        self.is_running(member) && self.nodes[&member].paused_until <= self.now
    }
}

fn pod_key(name: &str) -> Key {
    Key::new("pods", "default", name)
}
