//! The invariants of a run with agents.

use super::runner::STEP_MS;
use super::{Host, STORM_AT, Workload};
use crate::World;
use dhow_agent::ContainerRef;
use dhow_types::clocks::SKEW_MAX_MS;
use serde_json::Value;

pub(super) const PROBE_PERIOD_MS: u64 = 2_000;

/// A member needs four seconds to detect that it is cut off. An agent then moves and resumes its watch.
const DELIVERY_MS: u64 = 6_000;

impl World {
    /// Sets the deadline for a stored Pod, unless more than one member may fail before it.
    pub(super) fn expect_delivery(&mut self, name: &str) {
        let deadline = Some(self.now + DELIVERY_MS).filter(|deadline| *deadline < STORM_AT);
        self.fleet.pods.get_mut(name).expect("a Pod is recorded before it is created").deadline = deadline;
    }

    /// Checks that no Pod and no probe is overdue.
    pub(super) fn check_timers(&mut self, n: usize) {
        let (now, process) = (self.now, self.fleet.agents[n].process.as_ref().expect("the agent runs"));
        let mut due = self
            .fleet
            .pods
            .iter_mut()
            .filter(|(_, pod)| pod.agent == n)
            .filter_map(|(name, pod)| pod.deadline.take_if(|deadline| *deadline <= now).map(|_| name));
        let unknown = due.find(|name| !process.agent.pods().any(|uid| uid.as_str() == *name));
        let unknown = unknown.map(|name| format!("agent {n} has not learned of {name} in {DELIVERY_MS} ms"));
        let mut probed = process.containers.iter().filter_map(|(at, container)| Some((at, container.probed_at?)));
        let late = probed.find(|(_, probed_at)| now.ms_since(*probed_at) > PROBE_PERIOD_MS + STEP_MS);
        if let Some(what) = unknown.or(late.map(|(at, _)| format!("a probe of {} is late", at.uid))) {
            self.fail(what);
        }
    }

    pub(super) fn check_probe(&mut self, n: usize, at: &ContainerRef) {
        let now = self.now;
        let before = self.process(n).containers.get_mut(at).and_then(|container| container.probed_at.replace(now));
        if before.is_some_and(|before| now.ms_since(before) < PROBE_PERIOD_MS) {
            self.fail(format!("a probe of {} is early", at.uid));
        }
    }

    pub(super) fn check_start(&mut self, n: usize, at: &ContainerRef) {
        if self.fleet.pods[at.uid.as_str()].is_completed {
            self.fail(format!("{} has completed and runs again", at.uid));
        }
        if self.process(n).containers.contains_key(at) || self.process(n).end_at.is_some() {
            self.fail(format!("{} starts while it runs or while its agent shuts down", at.uid));
        }
    }

    /// Checks a member that signs against the clocks that it has read, without the production verdict.
    pub(super) fn check_signer(&mut self, member: u64) {
        let (wall, times) = (self.wall(Host::Member(member)).as_ms(), self.peer_times(member));
        let has_majority = |time| times.iter().filter(|other| *other == time).count() > self.nodes.len() / 2;
        if times.iter().any(|time| has_majority(time) && time.as_ms().abs_diff(wall) > SKEW_MAX_MS) {
            self.fail(format!("member {member} signs although a majority contradicts its clock"));
        }
    }

    pub(super) fn check_new_certificate(&mut self, n: usize) {
        if !self.fleet.agents[n].certificate.is_valid_at(self.wall(Host::Agent(n))) {
            self.fail(format!("agent {n} keeps a certificate that is not valid by its clock"));
        }
    }

    /// Checks that every certificate is valid, and that every Pod runs or has completed, as its stored status says.
    pub(super) fn check_recovery(&self) -> Result<(), String> {
        for (n, node) in self.fleet.agents.iter().enumerate() {
            if !node.certificate.is_valid_at(self.wall(Host::Agent(n))) {
                return Err(format!("agent {n} has no valid certificate"));
            }
        }
        let leader = self.leader().and_then(|id| self.nodes[&id].running.as_ref()).ok_or("there is no leader")?;
        for stored in leader.state.iter() {
            let (name, record) = (&*stored.key.name, &self.fleet.pods[&*stored.key.name]);
            let pod: Value = serde_json::from_slice(stored.json()).expect("stored Pods are JSON");
            let (phase, status) = (&pod["status"]["phase"], &pod["status"]["containerStatuses"][0]);
            let mut containers = self.fleet.agents[record.agent].process.iter().flat_map(|process| &process.containers);
            let is_right = match containers.find(|(at, _)| at.uid.as_str() == name) {
                Some((_, container)) if record.workload != Workload::Job && container.probed_at.is_some() => {
                    *phase == "Running" && status["ready"] == true && status["restartCount"] == container.attempt
                }
                Some(_) => false,
                None => record.is_completed && *phase == "Succeeded",
            };
            if !is_right {
                return Err(format!("{name}, a {:?}, has not recovered: {phase}, {status}", record.workload));
            }
        }
        Ok(())
    }
}
