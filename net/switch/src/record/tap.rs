//! Writes a container's record from the bytes of the connections that its guest accepts. It never changes or delays them.

use super::{ClientRecord, Counts, Ending};
use crate::edges::Edge;
use crate::error::ReadError;
use crate::pod::listener::Queue;
use dhow_health::work::is_failure;
use dhow_mesh::http1::{Event, Observer};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A server that closes on an incomplete body after this time may have timed a slow client out.
const BODY_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// What the connections of one listener of a guest share.
pub(crate) struct TappedPort {
    record: Arc<ClientRecord>,
    /// Set by the first HTTP response, also to a probe.
    speaks_http: AtomicBool,
    /// Set by the first opaque connection. A server of another protocol is right to drop an HTTP request.
    speaks_other: AtomicBool,
}

impl TappedPort {
    pub(crate) fn new(record: Arc<ClientRecord>, queue: &Arc<Queue>) -> Arc<Self> {
        let mut counts = record.0.lock();
        counts.sockets().queues.retain(|queue| queue.strong_count() > 0);
        counts.sockets().queues.push(Arc::downgrade(queue));
        drop(counts);
        Arc::new(Self { record, speaks_http: AtomicBool::new(false), speaks_other: AtomicBool::new(false) })
    }

    /// Returns the tap for a new connection. Only that of a client has an edge.
    pub(crate) fn tap(self: &Arc<Self>, edge: Option<Arc<Edge>>, is_from_ingress: bool) -> Option<Box<Tap>> {
        let phase = match edge {
            Some(_) => {
                self.record.0.lock().sockets().silent += 1;
                Phase::Silent
            }
            None if self.speaks_http.load(Ordering::Relaxed) => return None,
            None => Phase::Over,
        };
        let (port, since) = (self.clone(), Instant::now());
        let connection = Connection { port, edge, phase, since, is_from_ingress, has_client_ended: false };
        Some(Box::new(Tap(Mutex::new((Observer::default(), connection)))))
    }
}

/// The observer of one connection.
pub(crate) struct Tap(Mutex<(Observer, Connection)>);

struct Connection {
    port: Arc<TappedPort>,
    edge: Option<Arc<Edge>>,
    phase: Phase,
    /// When the server could begin with the current request.
    since: Instant,
    is_from_ingress: bool,
    has_client_ended: bool,
}

/// What a connection counts as.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Its protocol is not known yet.
    Silent,
    /// One request in flight, however many are pipelined.
    Busy,
    /// Between two requests.
    Idle,
    /// Its request is in the record's list of abandoned ones under this key, or has been counted as hung. It keeps its
    /// Pod as a silent connection does, because a client that has ended only its own side still waits.
    Abandoned(u64),
    Opaque,
    /// Nothing more is counted.
    Over,
}

impl Tap {
    /// Takes bytes that the guest has read.
    pub(crate) fn received(&self, bytes: &[u8]) {
        let ((observer, connection), mut now) = (&mut *self.0.lock(), None);
        observer.handle_received(bytes, |event| connection.handle(*now.get_or_insert_with(Instant::now), event));
    }

    /// Takes bytes that the guest writes.
    pub(crate) fn sent(&self, bytes: &[u8]) {
        let ((observer, connection), mut now) = (&mut *self.0.lock(), None);
        observer.handle_sent(bytes, |event| connection.handle(*now.get_or_insert_with(Instant::now), event));
    }

    /// Notes that the guest has been told that the client sends no more, or has gone.
    pub(crate) fn client_ended(&self, end: ReadError) {
        let (observer, connection) = &mut *self.0.lock();
        connection.has_client_ended = true;
        let is_abandoned = connection.is_http() && observer.owes_response();
        let Connection { port, edge: Some(edge), phase, .. } = connection else { return };
        let (now, counts) = (Instant::now(), &mut *port.record.0.lock());
        match phase {
            Phase::Busy if is_abandoned => {
                let sockets = counts.sockets();
                let key = sockets.next_abandoned;
                sockets.next_abandoned += 1;
                sockets.abandoned.insert(key, (now, edge.clone()));
                phase.change(Phase::Abandoned(key), now, counts);
            }
            Phase::Abandoned(_) => {}
            _ if end == ReadError::Reset => phase.change(Phase::Over, now, counts),
            _ => {}
        }
    }

    /// Notes that the guest writes no more, although the client may still wait.
    pub(crate) fn server_ended(&self) {
        let (observer, connection) = &mut *self.0.lock();
        let is_dropped = connection.is_http() && !connection.has_client_ended;
        let Connection { port, edge: Some(edge), phase, since, .. } = connection else { return };
        if observer.owes_response() && *phase != Phase::Over {
            let (now, counts) = (Instant::now(), &mut *port.record.0.lock());
            if is_dropped && (observer.is_request_complete() || now - *since < BODY_TIMEOUT_MIN) {
                counts.end(Ending::Dropped, Some((edge, now - *since)));
            }
            phase.change(Phase::Over, now, counts);
        }
    }
}

impl Connection {
    /// Whether the client is right to expect an HTTP response.
    fn is_http(&self) -> bool {
        self.is_from_ingress
            || self.port.speaks_http.load(Ordering::Relaxed)
            || !self.port.speaks_other.load(Ordering::Relaxed)
    }

    fn handle(&mut self, now: Instant, event: Event) {
        match event {
            Event::Response(_) => self.port.speaks_http.store(true, Ordering::Relaxed),
            Event::Opaque => self.port.speaks_other.store(true, Ordering::Relaxed),
            Event::Request | Event::Idle => {}
        }
        let Some(edge) = self.edge.as_deref().filter(|_| self.phase != Phase::Over) else { return };
        let counts = &mut *self.port.record.0.lock();
        let next = match (event, self.phase) {
            (Event::Response(_), Phase::Abandoned(key)) if !counts.sockets().abandoned.contains_key(&key) => {
                Phase::Busy
            }
            (Event::Request, phase) => {
                counts.requests.begun += 1;
                if phase != Phase::Busy {
                    self.since = now;
                }
                Phase::Busy
            }
            // Many servers respond with an error when a client cancels its request.
            (Event::Response(status), _) if self.has_client_ended && is_failure(status) => Phase::Busy,
            (Event::Response(status), _) => {
                counts.end(Ending::Status(status), Some((edge, now - std::mem::replace(&mut self.since, now))));
                Phase::Busy
            }
            (Event::Idle, _) => Phase::Idle,
            (Event::Opaque, _) => {
                counts.sockets().opaque.begun += 1;
                Phase::Opaque
            }
        };
        self.phase.change(next, now, counts);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.phase.change(Phase::Over, Instant::now(), &mut self.port.record.0.lock());
    }
}

impl Phase {
    /// Moves the connection from one count of the record to another.
    fn change(&mut self, next: Self, now: Instant, counts: &mut Counts) {
        match std::mem::replace(self, next) {
            before if before == next => return,
            Self::Silent => counts.sockets().silent -= 1,
            Self::Busy => counts.requests.change(now, -1),
            Self::Abandoned(key) => {
                counts.sockets().abandoned.remove(&key);
                counts.sockets().silent -= 1;
            }
            Self::Opaque => counts.sockets().opaque.change(now, -1),
            Self::Idle | Self::Over => {}
        }
        match next {
            Self::Abandoned(_) => counts.sockets().silent += 1,
            Self::Busy => counts.requests.change(now, 1),
            Self::Opaque => counts.sockets().opaque.change(now, 1),
            _ => {}
        }
    }
}
