//! Decides when a node writes its metadata, its status and its Lease.
//!
//! A round checks that the Node exists, updates the conditions, writes, records Events and pauses. The last action of
//! each step names the input that answers it. A node of a Site renews its Lease only with its status, or when its links
//! change: control nodes renew it otherwise.
//!
//! The machine's own time is monotonic. The wall clock, which may be set, arrives in the inputs.

mod conditions;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use dhow_api::site::Profile;
use dhow_types::clocks::Steps;
use dhow_types::{Backoff, Machine, Rng, Time};

use crate::eviction::Pressure;
use conditions::Reach;
pub use conditions::{Conditions, Fault, StoredNodeState};

/// Interval between renewals of the Lease, as for a kubelet.
const LEASE_EVERY_MS: u64 = 10_000;
/// Interval between writes of an unchanged status, so that it does not look abandoned.
const STATUS_EVERY_MS: u64 = 300_000;
/// Delays between writes for the same difference. The watch of an overloaded control node may not have shown the first.
const AMEND_RETRY: Backoff = Backoff::from_ms(5_000, 300_000);
const HEARTBEAT_RETRY: Backoff = Backoff::from_ms(200, 5_000);

/// The state of a node that has just registered.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    pub wall: Time,
    /// A control node has a link to it.
    pub is_linked: bool,
    /// The address and the formats that its registration has announced.
    pub address: SocketAddr,
    pub new_formats: bool,
    /// The cluster's generation, which a restore raises.
    pub generation: u64,
    /// Seeds the jitter of retries.
    pub seed: u64,
}

/// The values that a node reports, apart from its conditions.
#[derive(Clone, Debug)]
pub struct Facts {
    pub wall: Time,
    pub address: SocketAddr,
    /// The number of control nodes that have a link to it.
    pub links: usize,
    /// The profile of its Site.
    pub profile: Option<Profile>,
    /// The description of its last disconnection.
    pub disconnection: String,
    /// A number that changes with its images.
    pub images: u64,
    /// Its allocatable Pods.
    pub pods: u64,
    pub faults: Vec<Fault>,
    /// Whether it may write volumes in new formats.
    pub new_formats: bool,
}

#[derive(Clone, Debug)]
pub enum In {
    /// A value has changed that is worth ending the pause for.
    Changed,
    Checked {
        stored: StoredNodeState,
        generation: u64,
    },
    Registered {
        generation: u64,
    },
    Observed {
        wall: Time,
        stored: StoredNodeState,
        pressure: Pressure,
        links: usize,
    },
    Facts(Facts),
    /// The offset of the node's clock is positive if it is ahead, and `None` if the response had no time.
    Written {
        offset_ms: Option<i64>,
    },
    /// `is_unknown` is set if the cluster has no record of the node.
    Failed {
        is_unknown: bool,
    },
    Recorded {
        generation: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Out {
    /// Answered by [`In::Checked`].
    Check,
    /// Register the Node again. Answered by [`In::Registered`].
    Register,
    /// Wait while the Node is deleted. Answered by [`In::Observed`].
    Observe,
    /// The stored status differs from the node's. `was_lost` is set if the control plane has missed its heartbeats.
    Disputed { stored: StoredNodeState, was_lost: bool },
    /// Answered by [`In::Facts`].
    ReadFacts,
    /// Answered by [`In::Written`] or [`In::Failed`].
    Write(Writes),
    /// Record an Event for each new fault, then one for the readiness. Answered by [`In::Recorded`].
    Record { faults: Vec<Fault>, readiness: Option<bool> },
    /// The API has been told whether the node is ready.
    Reported { is_ready: bool },
}

/// The requests of one round, in their order. The renewal of the Lease follows, and the first failure ends them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Writes {
    pub metadata: Option<Metadata>,
    pub status: Option<Status>,
    /// The previous round has failed.
    pub is_retry: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metadata {
    All,
    Annotations,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub conditions: Conditions,
    pub pods: u64,
    pub faults: Vec<Fault>,
}

/// The findings of a round about the conditions.
#[derive(Clone, Copy, Debug)]
struct Findings {
    has_turned: bool,
    /// The stored status differs, and it is time to amend it.
    is_disputed: bool,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    is_disputed: bool,
    has_status: bool,
}

#[derive(Debug)]
enum Step {
    Paused {
        until: Time,
    },
    Checking,
    /// Registering after a restore has lost the Node.
    Restoring,
    Observing,
    Reading(Findings),
    Writing(Round, Facts),
    Recording(Round),
    /// Registering after a write was refused.
    Rejoining,
}

/// The values of the last successful round.
#[derive(Debug)]
struct Published {
    address: SocketAddr,
    new_formats: bool,
    pods: Option<u64>,
    faults: Vec<Fault>,
    links: usize,
    profile: Option<Profile>,
    /// These two are from the last round with a status.
    disconnection: String,
    images: Option<u64>,
}

/// The heartbeats of one node.
#[derive(Debug)]
pub struct Heartbeat {
    step: Step,
    conditions: Conditions,
    reach: Reach,
    published: Published,
    /// The time of the last status. A failed round clears it.
    status_at: Option<Time>,
    /// The Node's state at the last observation.
    stored: StoredNodeState,
    /// The cluster's generation when it last had this Node.
    generation: u64,
    /// The clock's offset, which only the renewal of the Lease measures.
    offset_ms: i64,
    /// The last renewal has measured the offset, and the clock has not been set since.
    is_measured: bool,
    clock_steps: Steps,
    /// The time of the next attempt to amend the status, until the watch agrees with it.
    amend_at: Option<Time>,
    amend_retry: Backoff,
    retry: Backoff,
    rng: Rng,
}

impl Machine for Heartbeat {
    type In = In;
    type Out = Out;

    fn handle(&mut self, now: Time, input: In, out: &mut Vec<Out>) {
        self.step = match (std::mem::replace(&mut self.step, Step::Checking), input) {
            (Step::Paused { .. }, In::Changed) => ask(Out::Check, Step::Checking, out),
            (step, In::Changed) => step,
            // A restore has lost the Node. A deleted one is not created again: it would lack its cordon and taints.
            (Step::Checking, In::Checked { stored: StoredNodeState::Unknown, generation })
                if generation > self.generation =>
            {
                ask(Out::Register, Step::Restoring, out)
            }
            (Step::Checking, In::Checked { .. }) => ask(Out::Observe, Step::Observing, out),
            (Step::Restoring, In::Registered { generation }) => {
                self.generation = generation;
                ask(Out::Observe, Step::Observing, out)
            }
            (Step::Observing, In::Observed { wall, stored, pressure, links }) => {
                let is_reachable = self.reach.holds(now, links);
                let has_turned = self.conditions.turn(pressure, is_reachable, wall);
                let has_turned = self.conditions.turn_clock(self.offset_ms, wall) || has_turned;
                let findings = self.compare(now, wall, stored, has_turned, out);
                ask(Out::ReadFacts, Step::Reading(findings), out)
            }
            (Step::Reading(findings), In::Facts(facts)) => self.plan_writes(now, findings, facts, out),
            (Step::Writing(round, facts), In::Written { offset_ms }) => self.written(round, facts, offset_ms, out),
            (Step::Writing(..), In::Failed { is_unknown }) => {
                self.status_at = None;
                if is_unknown { ask(Out::Register, Step::Rejoining, out) } else { self.back_off(now) }
            }
            (Step::Rejoining, In::Registered { .. }) => self.back_off(now),
            (Step::Recording(round), In::Recorded { generation }) => self.finish(now, round, generation, out),
            (step, input) => panic!("an input answers the last action, but {input:?} came during {step:?}"),
        };
    }

    fn next_wake(&self) -> Option<Time> {
        match self.step {
            Step::Paused { until } => Some(until),
            _ => None,
        }
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Out>) {
        self.handle(now, In::Changed, out);
    }
}

impl Heartbeat {
    /// The first round is due at once.
    pub fn new(now: Time, start: Start) -> Self {
        let Start { wall, is_linked, address, new_formats, generation, seed } = start;
        Self {
            step: Step::Paused { until: now },
            conditions: Conditions::all(wall),
            reach: Reach::new(is_linked),
            published: Published {
                address,
                new_formats,
                pods: None,
                faults: Vec::new(),
                links: 0,
                profile: None,
                disconnection: String::new(),
                images: None,
            },
            status_at: None,
            stored: StoredNodeState::NotReady,
            generation,
            offset_ms: 0,
            is_measured: false,
            clock_steps: Steps::default(),
            amend_at: None,
            amend_retry: AMEND_RETRY,
            retry: HEARTBEAT_RETRY,
            rng: Rng::new(seed),
        }
    }

    /// Returns the Node's state at the last observation. Any other state counts as a change.
    pub fn stored(&self) -> StoredNodeState {
        self.stored
    }

    /// Compares the stored state with the conditions.
    fn compare(
        &mut self,
        now: Time,
        wall: Time,
        stored: StoredNodeState,
        has_turned: bool,
        out: &mut Vec<Out>,
    ) -> Findings {
        let agrees = stored == self.conditions.as_stored();
        if has_turned || agrees {
            self.amend_retry = AMEND_RETRY;
            self.amend_at = None;
        }
        let is_disputed = !agrees && self.amend_at.is_none_or(|at| at <= now);
        // A Node that has not been seen as ready was not lost: its watch lags.
        let was_ready = std::mem::replace(&mut self.stored, stored) == StoredNodeState::Ready;
        if is_disputed && !has_turned && self.status_at.is_some() {
            out.push(Out::Disputed { stored, was_lost: self.conditions.is_reachable && was_ready });
            self.conditions.restart(wall);
        }
        Findings { has_turned, is_disputed }
    }

    fn plan_writes(&mut self, now: Time, findings: Findings, facts: Facts, out: &mut Vec<Out>) -> Step {
        let has_status = findings.is_disputed || findings.has_turned || self.is_status_due(now, &facts);
        self.is_measured &= self.clock_steps.observe(facts.wall, now.ms_since(Time::default())).is_none();
        let published = &self.published;
        // A change of the links often means that the API connection is dead, which only a request shows soon.
        let is_unchanged = facts.links == published.links
            && facts.profile == published.profile
            && facts.disconnection == published.disconnection;
        if facts.is_linked_in_site() && !has_status && self.is_measured && is_unchanged {
            return Step::Paused { until: now + LEASE_EVERY_MS };
        }
        // A second machine with this node's key leaves its own address and ports behind.
        let has_fault_ended = published.faults.iter().any(|fault| !facts.faults.contains(fault));
        let metadata = if facts.address != published.address {
            Some(Metadata::All)
        } else {
            (facts.new_formats != published.new_formats || has_fault_ended).then_some(Metadata::Annotations)
        };
        let status =
            has_status.then(|| Status { conditions: self.conditions, pods: facts.pods, faults: facts.faults.clone() });
        out.push(Out::Write(Writes { metadata, status, is_retry: self.retry.last_delay_ms() != 0 }));
        Step::Writing(Round { is_disputed: findings.is_disputed, has_status }, facts)
    }

    fn is_status_due(&self, now: Time, facts: &Facts) -> bool {
        let published = &self.published;
        let every_ms = facts.profile.as_ref().map_or(STATUS_EVERY_MS, |profile| profile.status_ms);
        facts.faults != published.faults
            || facts.new_formats != published.new_formats
            || Some(facts.pods) != published.pods
            || facts.address != published.address
            || Some(facts.images) != published.images
            || self.status_at.is_none_or(|at| now.ms_since(at) >= every_ms)
            // Elsewhere it waits for the next status: a restart of a control node would have all nodes write theirs.
            || (facts.is_linked_in_site() && facts.disconnection != published.disconnection)
    }

    fn written(&mut self, round: Round, facts: Facts, offset_ms: Option<i64>, out: &mut Vec<Out>) -> Step {
        self.offset_ms = offset_ms.unwrap_or(0);
        self.is_measured = offset_ms.is_some();
        let published = &mut self.published;
        let faults = facts.faults.iter().filter(|fault| !published.faults.contains(fault)).cloned().collect();
        published.address = facts.address;
        published.new_formats = facts.new_formats;
        published.pods = Some(facts.pods);
        published.faults = facts.faults;
        published.links = facts.links;
        published.profile = facts.profile;
        if round.has_status {
            published.disconnection = facts.disconnection;
            published.images = Some(facts.images);
        }
        let is_news = (self.status_at.is_none() || round.is_disputed) && self.amend_at.is_none();
        let readiness = is_news.then_some(self.conditions.is_reachable);
        ask(Out::Record { faults, readiness }, Step::Recording(round), out)
    }

    fn finish(&mut self, now: Time, round: Round, generation: u64, out: &mut Vec<Out>) -> Step {
        if round.is_disputed {
            self.amend_at = Some(now + jitter(self.amend_retry.next_delay_ms(), &mut self.rng));
        }
        if round.has_status {
            out.push(Out::Reported { is_ready: self.conditions.is_reachable });
            self.status_at = Some(now);
            self.generation = generation;
        }
        self.retry.reset();
        Step::Paused { until: now + LEASE_EVERY_MS }
    }

    fn back_off(&mut self, now: Time) -> Step {
        Step::Paused { until: now + jitter(self.retry.next_delay_ms(), &mut self.rng) }
    }
}

impl Facts {
    fn is_linked_in_site(&self) -> bool {
        self.profile.is_some() && self.links > 0
    }
}

fn ask(action: Out, next: Step, out: &mut Vec<Out>) -> Step {
    out.push(action);
    next
}

/// Returns between half of the delay and all of it, so that nodes do not retry in step.
fn jitter(delay_ms: u64, rng: &mut Rng) -> u64 {
    delay_ms * (500 + rng.below(501)) / 1000
}
