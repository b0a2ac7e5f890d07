//! Models how a member detects a lost quorum or a wrong clock (`membership/{health,peers}.rs`, `clock/monitor.rs`).

use super::client::Purpose;
use super::{FleetEvent, Host};
use crate::{Bug, World};
use dhow_consensus::In;
use dhow_types::Time;
use dhow_types::clocks::{Verdict, judge};
use std::collections::BTreeMap;

const CHECK_EVERY_MS: u64 = 1_000;
const CHECK_OUTAGE_EVERY_MS: u64 = 200;
const STALE_AFTER_MS: u64 = 3_000;
const POLL_EVERY_MS: u64 = 5_000;
const READING_AGE_MAX_MS: u64 = 20_000;

/// The state of one process of a member.
#[derive(Default)]
pub(super) struct Monitor {
    life: u64,
    is_in_service: bool,
    current_at: Time,
    /// `None` while a check is pending.
    check_at: Option<Time>,
    poll_at: Time,
    /// By member: its wall clock, and when that was read.
    readings: BTreeMap<u64, (Time, Time)>,
}

impl World {
    pub(super) fn step_monitor(&mut self, id: u64) {
        self.schedule(CHECK_OUTAGE_EVERY_MS, FleetEvent::Monitor(id));
        if !self.is_reachable(id) {
            return;
        }
        let now = self.now;
        if self.monitor(id).poll_at <= now {
            self.poll_clocks(id);
        }
        if self.monitor(id).check_at.take_if(|at| *at <= now).is_some() {
            self.barrier(id, Purpose::Check);
        }
    }

    fn poll_clocks(&mut self, id: u64) {
        let is_linked = |other: u64| !self.net.cut.contains(&(id, other)) && !self.net.cut.contains(&(other, id));
        let others =
            self.nodes.keys().filter(|other| **other != id && is_linked(**other) && self.is_reachable(**other));
        let readings: Vec<_> = others.map(|other| (*other, (self.wall(Host::Member(*other)), self.now))).collect();
        self.monitor(id).readings.extend(readings);
        self.monitor(id).poll_at = self.now + POLL_EVERY_MS;
    }

    pub(super) fn finish_check(&mut self, id: u64, is_current: bool) {
        let (now, is_wrong) = (self.now, matches!(self.clock_verdict(id), Verdict::Wrong { .. }));
        let monitor = self.monitor(id);
        if is_current {
            monitor.current_at = now;
        }
        let was_in_service = monitor.is_in_service;
        let is_stale = !is_current && (!was_in_service || now.ms_since(monitor.current_at) >= STALE_AFTER_MS);
        let is_in_service = !is_wrong && !is_stale;
        monitor.is_in_service = is_in_service;
        monitor.check_at = Some(now + if is_in_service { CHECK_EVERY_MS } else { CHECK_OUTAGE_EVERY_MS });
        if is_in_service != was_in_service {
            self.note(format_args!("{id} is in service: {is_in_service}"));
            self.report.outages += usize::from(was_in_service);
        }
        if is_wrong && self.leader() == Some(id) {
            self.give(id, In::TransferLeadership { to: None });
        }
    }

    pub(super) fn is_in_service(&mut self, id: u64) -> bool {
        self.monitor(id).is_in_service
    }

    pub(super) fn clock_verdict(&mut self, id: u64) -> Verdict {
        let wall = self.wall(Host::Member(id));
        let offsets: Vec<i64> = self.peer_times(id).iter().map(|time| wall.as_ms() - time.as_ms()).collect();
        if self.bug == Bug::IgnoredClock { Verdict::Right } else { judge(&offsets, self.nodes.len()) }
    }

    /// The other members' current times, estimated from recent readings.
    pub(super) fn peer_times(&mut self, id: u64) -> Vec<Time> {
        let now = self.now;
        let fresh = self.monitor(id).readings.values().filter(|(_, at)| now.ms_since(*at) < READING_AGE_MAX_MS);
        fresh.map(|(time, at)| *time + now.ms_since(*at)).collect()
    }

    /// A new process starts out of service and without readings.
    fn monitor(&mut self, id: u64) -> &mut Monitor {
        let (life, monitor) = (self.nodes[&id].life, self.fleet.monitors.entry(id).or_default());
        if monitor.life != life {
            *monitor = Monitor { life, check_at: Some(self.now), ..Monitor::default() };
        }
        monitor
    }
}
