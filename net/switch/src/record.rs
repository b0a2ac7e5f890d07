//! The record of what clients ask of a container, and how that ends. Health, autoscaling and metrics all read it.
//!
//! The node's HTTP server writes it for handlers, and a [`tap::Tap`] for each connection that a guest accepts itself.

pub(crate) mod tap;

use crate::edges::Edge;
use crate::pod::listener::Queue;
use dhow_health::work::{Outcomes, is_failure};
use dhow_types::Time;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// How long a server may ignore that a client has left, or that connections wait, before it counts as hung. It is
/// longer than usual long polls and slow requests, from which a server recovers.
pub(crate) const HUNG_AFTER: Duration = Duration::from_secs(120);

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// With a response of this status.
    Status(u16),
    /// The program closed the connection while the client waited.
    Dropped,
    /// The program was still at work long after the client had left.
    Hung,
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
    /// The outcomes of the requests. A cancelled request has none.
    pub outcomes: Outcomes,
    pub last_failure: Option<Ending>,
    /// Connections that cannot be read as HTTP/1. `None` unless the program has listened on a socket of its own.
    pub opaque: Option<Demand>,
    /// Open connections that wait to be accepted, have shown no protocol yet, or have an abandoned request.
    pub silent: u32,
}

/// The record of one run of a container. It leaves out probes and the connections of a Pod to itself.
#[derive(Debug, Default)]
pub struct ClientRecord(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    requests: Gauge,
    outcomes: Outcomes,
    last_failure: Option<Ending>,
    first_failure: Option<Time>,
    /// Boxed, because dormant handlers have none.
    sockets: Option<Box<SocketCounts>>,
}

#[derive(Debug, Default)]
struct SocketCounts {
    opaque: Gauge,
    silent: u32,
    /// Those of its listeners.
    queues: Vec<Weak<Queue>>,
    /// Unanswered requests whose clients have left, oldest first. An open connection has at most one.
    abandoned: BTreeMap<u64, (Instant, Arc<Edge>)>,
    next_abandoned: u64,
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
        let requests = &mut self.0.lock().requests;
        requests.begun += 1;
        requests.change(now, 1);
        OpenRequest(self.clone())
    }

    /// Counts a handler's response, which began after `time`.
    pub fn respond(&self, status: u16, edge: &Edge, time: Duration) {
        self.0.lock().end(Ending::Status(status), Some((edge, time)));
    }

    /// Counts a handler that was terminated after its client had left, unless every request has got a response.
    pub fn abandon(&self) {
        let mut counts = self.0.lock();
        if counts.requests.begun > counts.outcomes.total() {
            counts.end(Ending::Hung, None);
        }
    }

    /// Returns the counts so far.
    pub fn read(&self) -> ClientReading {
        let (now, counts) = (Instant::now(), &mut *self.0.lock());
        while let Some(oldest) = counts.sockets.as_mut().and_then(|sockets| sockets.abandoned.first_entry())
            && now - oldest.get().0 >= HUNG_AFTER
        {
            let (_, edge) = oldest.remove();
            counts.end(Ending::Hung, Some((&edge, HUNG_AFTER)));
        }
        ClientReading {
            requests: counts.requests.read(now),
            outcomes: counts.outcomes,
            last_failure: counts.last_failure,
            opaque: counts.sockets.as_mut().map(|sockets| sockets.opaque.read(now)),
            silent: counts.sockets.as_ref().map_or(0, |sockets| sockets.silent + sockets.queued()),
        }
    }

    /// Returns when a request first failed since the previous call.
    pub fn take_first_failure(&self) -> Option<Time> {
        self.0.lock().first_failure.take()
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let now = Instant::now();
        self.0.0.lock().requests.change(now, -1);
    }
}

impl Counts {
    fn end(&mut self, ending: Ending, edge: Option<(&Edge, Duration)>) {
        let has_failed = !matches!(ending, Ending::Status(status) if !is_failure(status));
        if has_failed {
            self.outcomes.failed += 1;
            self.last_failure = Some(ending);
            self.first_failure.get_or_insert_with(dhow_tasks::now);
        } else {
            self.outcomes.succeeded += 1;
        }
        if let Some((edge, time)) = edge {
            edge.count_request(has_failed, time);
        }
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
