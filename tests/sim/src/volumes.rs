//! Simulates one replicated volume: its nodes, their guests and links, and the record in the control plane.
//!
//! The members and the record's transitions are production code. A volume's content is the list of its changes. In the
//! fault phase the controller takes any transition that the record allows, at any time, so safety does not depend on
//! its judgment. A [trial](trials) with the production controller follows.

mod checks;
mod control;
mod faults;
mod links;
mod node;
mod trials;

use crate::trace::Trace;
use crate::{Bug, Report, Violation};
use checks::History;
use dhow_replication::{In, Record, Request};
use dhow_types::{NodeName, Rng, Time};
use links::{Direction, Link};
use node::Node;
use std::collections::BTreeMap;

const NODES: usize = 4;

/// The index of the control plane among the parties that can be cut off.
const CONTROL: usize = NODES;

const CALM_AT: Time = Time::from_secs(40);

/// The time by which the volume must have recovered without help.
const RECOVERED_AT: Time = Time::from_secs(80);

/// The time by which it must have recovered after an administrator has promoted a copy.
const END_AT: Time = Time::from_secs(120);

/// A failed check.
type Checked = Result<(), String>;

#[derive(Debug)]
enum Event {
    /// An input for one process of a node.
    Input {
        node: usize,
        life: u64,
        input: Box<In>,
    },
    Wake {
        node: usize,
        life: u64,
    },
    Request {
        node: usize,
        life: u64,
        generation: u64,
        request: Request,
    },
    Deliver {
        link: usize,
        direction: Direction,
    },
    Restart(usize),
    Guest(usize),
    Controller,
    Fault,
}

struct Cluster {
    rng: Rng,
    bug: Bug,
    now: Time,
    queue: BTreeMap<(Time, u64), Event>,
    events: u64,
    nodes: Vec<Node>,
    links: Vec<Link>,
    /// The time until which messages from one party to another are lost or held.
    cuts: BTreeMap<(usize, usize), Time>,
    record: Record,
    /// The record in the last backup.
    backup: Record,
    generation: u64,
    hazard: faults::Hazard,
    /// True if the operator may have made the volume continue without some confirmed data, which must then be set aside.
    is_forked: bool,
    /// True once the production controller is in charge.
    is_managed: bool,
    trial: Option<trials::Trial>,
    /// Only a change made after this time shows that the volume works.
    fresh_from: Time,
    history: History,
    trace: Trace,
    report: Report,
}

fn name(node: usize) -> NodeName {
    NodeName::new(format!("n{node}"))
}

fn index(node: &NodeName) -> usize {
    node.as_str()[1..].parse().expect("records name only simulated nodes")
}

/// Runs one seed.
pub(crate) fn run(seed: u64, bug: Bug, keep_trace: bool) -> Result<Report, Violation> {
    let mut rng = Rng::new(seed);
    let record = Record::new(name(0), (1..2 + rng.below(2) as usize).map(name), 1 + rng.below(2) as usize, 0);
    let mut cluster = Cluster {
        hazard: faults::HAZARDS[rng.below(faults::HAZARDS.len() as u64) as usize],
        is_forked: false,
        is_managed: false,
        trial: None,
        fresh_from: CALM_AT,
        rng,
        bug,
        now: Time::from_ms(0),
        queue: BTreeMap::new(),
        events: 0,
        nodes: (0..NODES).map(|_| Node::default()).collect(),
        links: Vec::new(),
        cuts: BTreeMap::new(),
        backup: record.clone(),
        record,
        generation: 0,
        history: History::default(),
        trace: Trace::new(keep_trace),
        report: Report::default(),
    };
    let result = cluster.run();
    let Cluster { trace, report, now, .. } = cluster;
    let lines = trace.lines().to_vec();
    match result {
        Ok(()) => Ok(Report { trace_hash: trace.hash(), trace: lines, ..report }),
        Err(what) => Err(Violation { step: report.steps, at_ms: now.as_ms(), what, trace: lines }),
    }
}

impl Cluster {
    fn run(&mut self) -> Checked {
        for node in 0..NODES {
            self.after(0, Event::Restart(node));
            self.after(1, Event::Guest(node));
        }
        self.after(1, Event::Controller);
        self.after(1, Event::Fault);
        self.run_until(RECOVERED_AT, Self::has_recovered)?;
        if !self.has_recovered() {
            self.promote_by_hand()?;
            self.run_until(END_AT, Self::has_recovered)?;
        }
        self.has_recovered().then_some(()).ok_or_else(|| format!("the volume has not recovered: {:?}", self.record))?;
        self.run_trial()
    }

    fn run_until(&mut self, end: Time, is_done: impl Fn(&Self) -> bool) -> Checked {
        while self.now < end && !is_done(self) {
            let ((at, _), event) = self.queue.pop_first().expect("guests and the controller never stop");
            self.now = at;
            self.report.steps += 1;
            self.trace.note(at, format_args!("{event:?}"));
            self.step(event)?;
            self.check_copies()?;
        }
        Ok(())
    }

    fn step(&mut self, event: Event) -> Checked {
        let affected = match &event {
            Event::Input { node, .. } | Event::Wake { node, .. } | Event::Guest(node) => Some(*node),
            Event::Deliver { link, direction } => Some(self.links[*link].receiver(*direction)),
            _ => None,
        };
        if let Some(resumed) = affected.map(|node| self.nodes[node].paused_until).filter(|at| *at > self.now) {
            self.after(resumed.ms_since(self.now), event);
            return Ok(());
        }
        match event {
            // The driver confirms that a directory still exists when it reports it.
            Event::Input { node, input, .. } if *input == In::Created && self.nodes[node].data.is_none() => {}
            Event::Input { node, life, input } if self.nodes[node].is_in(life) => self.feed(node, *input)?,
            Event::Wake { node, life } if self.nodes[node].is_in(life) => self.wake(node)?,
            Event::Input { .. } | Event::Wake { .. } => {}
            Event::Request { node, life, generation, request } => self.serve(node, life, generation, &request),
            Event::Deliver { link, direction } => self.deliver(link, direction)?,
            Event::Restart(node) => self.restart(node)?,
            Event::Guest(node) => self.guest(node)?,
            Event::Controller => self.control(),
            Event::Fault => self.fault()?,
        }
        Ok(())
    }

    fn after(&mut self, delay_ms: u64, event: Event) {
        self.events += 1;
        self.queue.insert((self.now.shifted(delay_ms.cast_signed()), self.events), event);
    }

    fn is_stormy(&self) -> bool {
        self.now < CALM_AT
    }

    /// Returns the delay of a message. In the fault phase, some take longer than every timeout.
    fn delay_ms(&mut self) -> u64 {
        let limit = if self.is_stormy() && self.rng.chance(1, 60) { 7000 } else { 20 };
        1 + self.rng.below(limit)
    }

    /// Returns the remaining time of a cut.
    fn cut_ms(&self, from: usize, to: usize) -> u64 {
        self.cuts.get(&(from, to)).map_or(0, |until| until.ms_since(self.now))
    }

    /// Returns the time for which UDP does not pass.
    fn udp_cut_ms(&self, from: usize, to: usize) -> u64 {
        let is_blocked = [from, to].iter().any(|node| self.suffers(*node, &[trials::Kind::NoUdp]));
        if is_blocked { u32::MAX.into() } else { self.cut_ms(from, to) }
    }

    fn has_round_trip(&self, from: usize, to: usize) -> bool {
        self.udp_cut_ms(from, to) == 0 && self.udp_cut_ms(to, from) == 0
    }

    fn any_node(&mut self) -> usize {
        self.rng.below(NODES as u64) as usize
    }
}
