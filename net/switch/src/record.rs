//! The record of what clients ask of a container, and how that ends. Health, autoscaling and metrics all read it.
//!
//! The node's HTTP server writes it for handlers, and a [`tap::Tap`] for each connection that a guest accepts itself.

pub(crate) mod tap;

use crate::edges::Edge;
use crate::pod::listener::Queue;
use dhow_health::work::{Outcomes, failed_call, is_failure};
use dhow_types::Time;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tap::Tap;
use tokio::time::Instant;

/// The time for which a server may leave a connection unaccepted or a request unread while the client waits. It is longer
/// than usual slow requests, from which a server recovers.
pub(crate) const UNREAD_MAX: Duration = Duration::from_secs(120);
/// A client that has ended its side of the connection has left, unless its response began within this time. TCP does not
/// tell it from one that still listens, and hardly any client gives up sooner.
pub const PATIENCE_MIN: Duration = Duration::from_millis(250);
/// A program that writes nothing of a body of declared length for this time has stalled. If its client then leaves, the
/// response is cut, not abandoned. Servers that limit the rate of a download write more often.
pub const STALL_MIN: Duration = Duration::from_secs(3);
/// Maximum length of the description of a failed outgoing connection. A longer one is truncated.
const FAILURE_BYTES_MAX: usize = 600;

/// The outcome of an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Complete,
    Failed(Failure),
    /// The client left first, which is neither a success nor a failure.
    Abandoned,
}

/// The cause of a failed exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// A response with this status.
    Status(u16),
    /// The program closed the connection without a response.
    Dropped,
    /// The response ended or stalled before its body was complete.
    Cut,
    /// The program accepted the connection, but did not read the request.
    Unread,
    /// A handler was terminated because it still computed long after its client had left.
    Spun,
    /// A handler failed or was terminated after its response was complete.
    Unfinished,
}

impl Failure {
    /// Returns the failure that a response's status shows.
    pub fn of_status(status: u16) -> Option<Self> {
        is_failure(status).then_some(Self::Status(status))
    }
}

/// Counts of requests or connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Those that have begun.
    pub begun: u64,
    /// The sum of their durations so far: two at a time for a second are two seconds.
    pub busy_us: u64,
}

/// A [`ClientRecord`] at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientReading {
    /// HTTP requests.
    pub requests: Demand,
    /// The requests that were completed or failed.
    pub outcomes: Outcomes,
    /// The requests whose clients left first.
    pub abandoned: u64,
    pub last_failure: Option<Failure>,
    /// Connections that cannot be read as HTTP/1. `None` unless the program has listened on a socket of its own.
    pub opaque: Option<Demand>,
    /// Connections to a port of another protocol from which the program did not read.
    pub unread_opaque: u64,
    /// Open connections that wait to be accepted, have shown no protocol yet, or are half closed.
    pub silent: u32,
    /// The container's outgoing connections, apart from those of its HTTP requests.
    pub dials: Outcomes,
}

/// The record of one run of a container. It leaves out probes and the connections of a Pod to itself.
#[derive(Debug, Default)]
pub struct ClientRecord {
    counts: Mutex<Counts>,
    /// Whether the last review found that clients leave before the program reads their requests. A prompt response then
    /// does not show that its client is still there.
    is_behind: AtomicBool,
}

#[derive(Debug, Default)]
struct Counts {
    requests: Gauge,
    outcomes: Outcomes,
    abandoned: u64,
    last_failure: Option<Failure>,
    first_failure: Option<Time>,
    /// Boxed, because dormant handlers have none.
    sockets: Option<Box<SocketCounts>>,
    /// Boxed for the same reason.
    dials: Option<Box<Dials>>,
}

#[derive(Debug, Default)]
struct Dials {
    outcomes: Outcomes,
    last_failure: String,
}

#[derive(Debug, Default)]
struct SocketCounts {
    opaque: Gauge,
    unread_opaque: u64,
    silent: u32,
    /// The open requests that have switched to another protocol.
    upgraded: u32,
    /// Those of its listeners.
    queues: Vec<Weak<Queue>>,
    /// Those of its open connections.
    taps: BTreeMap<u64, Weak<Tap>>,
    last_tap: u64,
}

#[derive(Debug, Default)]
struct Gauge {
    begun: u64,
    open: u32,
    /// The sum of all durations until `changed`.
    busy: Duration,
    changed: Option<Instant>,
}

/// A request that a handler works on, until this is dropped.
pub struct OpenRequest(Arc<ClientRecord>);

impl ClientRecord {
    /// Counts a request to a handler.
    pub fn begin(self: &Arc<Self>, now: Instant) -> OpenRequest {
        let requests = &mut self.counts.lock().requests;
        requests.begun += 1;
        requests.change(now, 1);
        OpenRequest(self.clone())
    }

    /// Counts the outcome of a request to a handler, whose response began after `time`.
    pub fn end(&self, outcome: Outcome, edge: &Edge, time: Duration) {
        self.counts.lock().end(outcome, edge, time);
    }

    /// Counts a [`Failure::Spun`], unless no client has left a request.
    pub fn count_spinning(&self) {
        let mut counts = self.counts.lock();
        if counts.abandoned > 0 {
            counts.outcomes.failed += 1;
            counts.note_failure(Failure::Spun);
        }
    }

    /// Counts a [`Failure::Unfinished`], unless no client has sent a request.
    pub fn count_unfinished(&self) {
        let mut counts = self.counts.lock();
        if counts.requests.begun > 0 {
            counts.outcomes.failed += 1;
            counts.note_failure(Failure::Unfinished);
        }
    }

    pub(crate) fn count_dial(&self, to: &dyn Display, error: Option<&dyn Display>) {
        let Some(error) = error else {
            self.counts.lock().dials.get_or_insert_default().outcomes.succeeded += 1;
            return;
        };
        // The guest chooses the host name.
        let mut failure = failed_call(&format!("tcp://{to}"), &error.to_string());
        failure.truncate(failure.floor_char_boundary(FAILURE_BYTES_MAX));
        failure.retain(|c| !c.is_control());
        let mut counts = self.counts.lock();
        let dials = counts.dials.get_or_insert_default();
        dials.outcomes.failed += 1;
        dials.last_failure = failure;
    }

    /// Describes the last outgoing connection that failed.
    pub fn last_failed_dial(&self) -> String {
        self.counts.lock().dials.as_ref().map(|dials| dials.last_failure.clone()).unwrap_or_default()
    }

    /// Ends the exchanges whose end the program has not noticed: unread requests, and those whose clients have left. It
    /// looks at each open connection, so it is meant to be called every few seconds.
    pub fn review(&self) {
        let counts = self.counts.lock();
        let Some(sockets) = &counts.sockets else { return };
        let taps: Vec<Arc<Tap>> = sockets.taps.values().filter_map(Weak::upgrade).collect();
        let queues: Vec<Arc<Queue>> = sockets.queues.iter().filter_map(Weak::upgrade).collect();
        drop(counts);
        let now = Instant::now();
        let mut is_behind = queues.iter().any(|queue| queue.is_behind());
        for tap in taps {
            is_behind |= tap.review(now);
        }
        self.is_behind.store(is_behind, Ordering::Relaxed);
    }

    /// Returns the counts so far.
    pub fn read(&self) -> ClientReading {
        let now = Instant::now();
        let counts = &mut *self.counts.lock();
        ClientReading {
            requests: counts.requests.read(now),
            outcomes: counts.outcomes,
            abandoned: counts.abandoned,
            last_failure: counts.last_failure,
            opaque: counts.sockets.as_mut().map(|sockets| sockets.opaque.read(now)),
            unread_opaque: counts.sockets.as_ref().map_or(0, |sockets| sockets.unread_opaque),
            silent: counts.sockets.as_ref().map_or(0, |sockets| sockets.silent + sockets.queued()),
            dials: counts.dials.as_ref().map(|dials| dials.outcomes).unwrap_or_default(),
        }
    }

    /// Returns whether stopping the program now would cut a request, or a connection that waits to be accepted.
    pub fn is_serving(&self) -> bool {
        let counts = self.counts.lock();
        let (upgraded, queued) = counts.sockets.as_ref().map_or((0, 0), |sockets| (sockets.upgraded, sockets.queued()));
        counts.requests.open > upgraded || queued > 0
    }

    /// Returns when a request first failed since the previous call.
    pub fn take_first_failure(&self) -> Option<Time> {
        self.counts.lock().first_failure.take()
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let now = Instant::now();
        self.0.counts.lock().requests.change(now, -1);
    }
}

impl Counts {
    fn end(&mut self, outcome: Outcome, edge: &Edge, time: Duration) {
        match outcome {
            Outcome::Complete => {
                self.outcomes.succeeded += 1;
                edge.count_request(false, time);
            }
            Outcome::Failed(failure) => {
                self.outcomes.failed += 1;
                self.note_failure(failure);
                edge.count_request(true, time);
            }
            Outcome::Abandoned => {
                self.abandoned += 1;
                edge.count_abandoned();
            }
        }
    }

    fn note_failure(&mut self, failure: Failure) {
        self.last_failure = Some(failure);
        self.first_failure.get_or_insert_with(dhow_tasks::now);
    }

    fn sockets(&mut self) -> &mut SocketCounts {
        self.sockets.get_or_insert_default()
    }
}

impl SocketCounts {
    fn queued(&self) -> u32 {
        self.queues.iter().filter_map(Weak::upgrade).map(|queue| queue.waiting() as u32).sum()
    }
}

impl Gauge {
    fn change(&mut self, now: Instant, by: i32) {
        if self.open > 0
            && let Some(changed) = self.changed
        {
            self.busy += (now - changed) * self.open;
        }
        // Threads read the clock before they take the lock.
        self.changed = self.changed.max(Some(now));
        self.open = self.open.saturating_add_signed(by);
    }

    fn read(&mut self, now: Instant) -> Demand {
        self.change(now, 0);
        Demand { begun: self.begun, busy_us: u64::try_from(self.busy.as_micros()).unwrap_or(u64::MAX) }
    }
}
