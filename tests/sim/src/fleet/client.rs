//! Models both ends of an agent's requests: failover, the watch, heartbeats, status writes and certificate renewal.

use super::{DAY_MS, FleetEvent, Host, pod_key};
use crate::clients::{Reader, Waiting};
use crate::{Bug, World};
use dhow_agent::renewal::{Lifetime, RenewalPlan};
use dhow_agent::{In, Written};
use dhow_consensus::{ProposalId, ReadId};
use dhow_state::{Expect, Key, Op, Txn};
use dhow_types::clocks::Verdict;
use dhow_types::{Backoff, Revision, Time, Uid};
use serde_json::Value;

const CALL_TIMEOUT_MS: u64 = 3_000;
const HEARTBEAT_EVERY_MS: u64 = 10_000;
const HEARTBEAT_RETRY: Backoff = Backoff::from_ms(200, 5_000);
const WATCH_RETRY: Backoff = Backoff::from_ms(100, 10_000);
const BACKDATING_MS: u64 = 3_600_000;
const CERTIFICATE_LIFE_MS: u64 = 90 * DAY_MS;

/// A certificate, reduced to its validity.
#[derive(Clone, Copy, Debug)]
pub(super) struct Certificate {
    pub(super) signed_at: Time,
}

impl Certificate {
    pub(super) fn is_valid_at(self, now: Time) -> bool {
        (self.signed_at - BACKDATING_MS..=self.signed_at + CERTIFICATE_LIFE_MS).contains(&now)
    }

    fn lifetime(self) -> Lifetime {
        Lifetime { renew_after: self.signed_at + CERTIFICATE_LIFE_MS / 3 * 2, life_ms: CERTIFICATE_LIFE_MS }
    }
}

/// A barrier or a write that a member waits for.
pub(super) struct Call {
    member: u64,
    life: u64,
    purpose: Purpose,
}

pub(super) enum Purpose {
    Check,
    Create(String),
    /// An agent, its life and its request.
    Request(usize, u64, Request),
}

#[derive(Debug)]
pub(super) enum Request {
    List,
    Heartbeat,
    Renew,
    Status(Uid, Value),
    /// A status of a Pod that the member did not have before its barrier.
    StatusAfterBarrier(Uid, Value),
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    Conflict,
    /// A 503 or no response: the client moves to the next member.
    Unavailable,
    /// The certificate was not accepted.
    Refused,
}

/// The API client of one agent process. A timer is `None` while its request is pending.
pub(super) struct Client {
    server: u64,
    /// The member that serves the watch, and its life.
    stream: Option<(u64, u64)>,
    revision: Option<Revision>,
    watch_at: Option<Time>,
    watch_retry: Backoff,
    heartbeat_at: Option<Time>,
    heartbeat_retry: Backoff,
    renew_at: Option<Time>,
    plan: RenewalPlan,
    is_refused: bool,
}

impl Client {
    pub(super) fn new(server: u64, now: Time) -> Self {
        Self {
            server,
            stream: None,
            revision: None,
            watch_at: Some(now),
            watch_retry: WATCH_RETRY,
            heartbeat_at: Some(now),
            heartbeat_retry: HEARTBEAT_RETRY,
            renew_at: Some(now),
            plan: RenewalPlan::default(),
            is_refused: false,
        }
    }
}

impl World {
    pub(super) fn step_client(&mut self, n: usize) {
        let (now, wall, certificate) = (self.now, self.wall(Host::Agent(n)), self.fleet.agents[n].certificate);
        if self.client(n).heartbeat_at.take_if(|at| *at <= now).is_some() {
            self.request(n, Request::Heartbeat);
        }
        let client = self.client(n);
        if client.renew_at.take_if(|at| *at <= now).is_some() {
            match client.plan.wait_ms(wall, &certificate.lifetime(), client.is_refused) {
                0 => self.request(n, Request::Renew),
                wait_ms => client.renew_at = Some(now + wait_ms),
            }
        }
        if let Some(stream) = self.client(n).stream {
            self.read_watch(n, stream);
        } else if self.client(n).watch_at.take_if(|at| *at <= now).is_some() {
            self.open_watch(n);
        }
    }

    fn open_watch(&mut self, n: usize) {
        let (now, member) = (self.now, self.client(n).server);
        if self.client(n).revision.is_none() {
            return self.request(n, Request::List);
        }
        match self.admit(n, member) {
            Outcome::Done if self.is_in_service(member) => {
                self.client(n).stream = Some((member, self.nodes[&member].life));
                self.client(n).watch_at = Some(now);
            }
            Outcome::Done => self.respond(n, member, Request::List, Outcome::Unavailable),
            refusal => self.respond(n, member, Request::List, refusal),
        }
    }

    fn read_watch(&mut self, n: usize, (member, life): (u64, u64)) {
        let is_out = !self.is_in_service(member) && self.bug != Bug::EndlessWatch;
        if is_out || self.client(n).server != member || !self.is_running(member) || self.nodes[&member].life != life {
            self.client(n).stream = None;
            return;
        }
        let after = self.client(n).revision.expect("a watch follows a list");
        let state = &self.running(member).state;
        let revision = state.revision();
        if revision <= after {
            return;
        }
        let pods = state.since(after).ok().map(|changes| changes.map(|change| change.last.clone()).collect::<Vec<_>>());
        let client = self.client(n);
        match pods {
            Some(pods) => {
                (client.revision, client.watch_retry) = (Some(revision), WATCH_RETRY);
                pods.iter().for_each(|pod| self.deliver_pod(n, &pod.key, pod.json()));
            }
            None => (client.revision, client.stream) = (None, None),
        }
    }

    fn admit(&mut self, n: usize, member: u64) -> Outcome {
        if !self.is_reachable(member) || matches!(self.clock_verdict(member), Verdict::Wrong { .. }) {
            Outcome::Unavailable
        } else if self.fleet.agents[n].certificate.is_valid_at(self.wall(Host::Member(member))) {
            Outcome::Done
        } else {
            Outcome::Refused
        }
    }

    pub(super) fn request(&mut self, n: usize, request: Request) {
        let (member, life) = (self.client(n).server, self.fleet.agents[n].life);
        match (self.admit(n, member), request) {
            (Outcome::Done, Request::Status(uid, status)) => self.write_status(n, member, uid, status),
            (Outcome::Done, request) | (Outcome::Refused, request @ Request::Renew) => {
                self.barrier(member, Purpose::Request(n, life, request));
            }
            (refusal, request) => self.respond(n, member, request, refusal),
        }
    }

    fn write_status(&mut self, n: usize, member: u64, uid: Uid, status: Value) {
        let (key, life) = (pod_key(uid.as_str()), self.fleet.agents[n].life);
        match self.running(member).state.get(&key).cloned() {
            Some(stored) => {
                let mut pod: Value = serde_json::from_slice(stored.json()).expect("stored Pods are JSON");
                pod["status"] = status.clone();
                let purpose = Purpose::Request(n, life, Request::Status(uid, status));
                self.write_pod(member, key, (&pod, Expect::At(stored.revision)), purpose);
            }
            None if self.bug == Bug::StaleRefusal => self.feed(n, In::StatusWritten { uid, outcome: Written::Gone }),
            None => self.barrier(member, Purpose::Request(n, life, Request::StatusAfterBarrier(uid, status))),
        }
    }

    fn respond(&mut self, n: usize, member: u64, request: Request, outcome: Outcome) {
        let (now, wall, members) = (self.now, self.wall(Host::Agent(n)), self.faults.founders);
        if outcome == Outcome::Unavailable && self.client(n).server == member {
            self.client(n).server = member % members + 1;
            self.note(format_args!("agent {n} leaves {member}"));
            self.report.failovers += 1;
        }
        let client = self.client(n);
        match (request, outcome) {
            (Request::List, Outcome::Done) => {
                (client.watch_at, client.watch_retry) = (Some(now), WATCH_RETRY);
                self.client(n).revision = Some(self.running(member).state.revision());
                let pods: Vec<_> = self.running(member).state.iter().cloned().collect();
                pods.iter().for_each(|pod| self.deliver_pod(n, &pod.key, pod.json()));
            }
            (Request::List, _) => client.watch_at = Some(now + client.watch_retry.next_delay_ms()),
            (Request::Heartbeat, _) => {
                client.heartbeat_at = Some(now + client.heartbeat_retry.next_delay_ms());
                if outcome == Outcome::Done {
                    (client.heartbeat_at, client.heartbeat_retry) = (Some(now + HEARTBEAT_EVERY_MS), HEARTBEAT_RETRY);
                }
                if client.is_refused != (outcome == Outcome::Refused) {
                    client.is_refused = !client.is_refused;
                    client.renew_at = client.renew_at.map(|_| now);
                    if client.is_refused {
                        client.plan.newly_refused(wall);
                    }
                }
            }
            (Request::Renew, Outcome::Done) => self.renew(n, member),
            (Request::Renew, _) => {
                client.plan.failed(wall);
                client.renew_at = Some(now);
                self.note(format_args!("agent {n} fails to renew on {member}: {outcome:?}"));
            }
            (Request::Status(uid, status), Outcome::Conflict)
            | (Request::StatusAfterBarrier(uid, status), Outcome::Done) => self.write_status(n, member, uid, status),
            (Request::Status(uid, _) | Request::StatusAfterBarrier(uid, _), _) => {
                self.note(format_args!("agent {n} writes the status of {uid} on {member}: {outcome:?}"));
                let outcome = if outcome == Outcome::Done { Written::Ok } else { Written::Retry };
                self.feed(n, In::StatusWritten { uid, outcome });
            }
        }
    }

    fn renew(&mut self, n: usize, member: u64) {
        let (wall, fresh) = (self.wall(Host::Agent(n)), Certificate { signed_at: self.wall(Host::Member(member)) });
        if self.clock_verdict(member) != Verdict::Right || fresh.signed_at.ms_since(wall) > BACKDATING_MS {
            return self.respond(n, member, Request::Renew, Outcome::Unavailable);
        }
        self.check_signer(member);
        if !fresh.is_valid_at(wall) && self.bug != Bug::UncheckedCertificate {
            return self.respond(n, member, Request::Renew, Outcome::Refused);
        }
        self.note(format_args!("agent {n} has a certificate that {member} signed at {}", fresh.signed_at));
        self.report.renewals += 1;
        self.fleet.agents[n].certificate = fresh;
        self.client(n).plan.renewed(wall, &fresh.lifetime());
        self.client(n).renew_at = Some(self.now);
        self.check_new_certificate(n);
    }

    pub(super) fn barrier(&mut self, member: u64, purpose: Purpose) {
        let id = self.begin_call(member, purpose);
        self.running(member).reading.insert(ReadId(id), Reader::Call(id));
        self.give(member, dhow_consensus::In::ReadIndex(ReadId(id)));
    }

    pub(super) fn write_pod(&mut self, member: u64, key: Key, (pod, expect): (&Value, Expect), purpose: Purpose) {
        let id = self.begin_call(member, purpose);
        let txn = Txn::one(Op::Put { key, value: pod.to_string().into(), expect, expires: None });
        self.running(member).waiting.insert(ProposalId(id), Waiting::Call(id));
        self.give(member, dhow_consensus::In::Propose(vec![(ProposalId(id), txn.encode().into())]));
    }

    fn begin_call(&mut self, member: u64, purpose: Purpose) -> u64 {
        let id = self.fresh_id();
        self.fleet.calls.insert(id, Call { member, life: self.nodes[&member].life, purpose });
        self.schedule(CALL_TIMEOUT_MS, FleetEvent::Settle(id, Outcome::Unavailable));
        id
    }

    pub(super) fn settle(&mut self, id: u64, outcome: Outcome) {
        let Some(Call { member, life, purpose }) = self.fleet.calls.remove(&id) else { return };
        let is_alive = self.is_running(member) && self.nodes[&member].life == life;
        let outcome = if is_alive { outcome } else { Outcome::Unavailable };
        match purpose {
            Purpose::Check if is_alive => self.finish_check(member, outcome == Outcome::Done),
            Purpose::Create(name) if outcome == Outcome::Done => self.expect_delivery(&name),
            Purpose::Request(n, life, request) if self.fleet.agents[n].life == life => {
                self.respond(n, member, request, outcome);
            }
            _ => {}
        }
    }

    fn client(&mut self, n: usize) -> &mut Client {
        &mut self.process(n).client
    }
}
