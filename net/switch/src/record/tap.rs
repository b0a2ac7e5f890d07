//! Writes a container's record from the bytes of the connections that its guest accepts. It never changes or delays them.

use super::{ClientRecord, Counts, Failure, Outcome, PATIENCE_MIN, STALL_MIN, UNREAD_MAX};
use crate::edges::Edge;
use crate::error::ReadError;
use crate::pod::listener::Queue;
use crate::stream::Stream;
use crate::stream::peer::{Input, Peer};
use dhow_health::work::is_failure;
use dhow_mesh::http1::{Event, Observer};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// A server that closes during a body after this time may have timed a slow client out.
const BODY_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The time in which a server has to read the request of a client that has left. A client may cancel at any moment.
const READ_DELAY_MAX: Duration = Duration::from_secs(1);

/// The state that the connections of one listener of a guest share.
pub(crate) struct TappedPort {
    record: Arc<ClientRecord>,
    /// Set by the first HTTP response, also to a probe.
    speaks_http: AtomicBool,
    /// Set by the first opaque connection. A server of another protocol is right to drop an HTTP request.
    speaks_other: AtomicBool,
}

impl TappedPort {
    pub(crate) fn new(record: Arc<ClientRecord>, queue: &Arc<Queue>) -> Arc<Self> {
        let mut counts = record.counts.lock();
        counts.sockets().queues.retain(|queue| queue.strong_count() > 0);
        counts.sockets().queues.push(Arc::downgrade(queue));
        drop(counts);
        Arc::new(Self { record, speaks_http: AtomicBool::new(false), speaks_other: AtomicBool::new(false) })
    }

    /// Returns the tap for a new connection. Only that of a client has an edge.
    pub(crate) fn tap(
        self: &Arc<Self>,
        stream: &Stream,
        edge: Option<Arc<Edge>>,
        is_from_ingress: bool,
    ) -> Option<Arc<Tap>> {
        let is_client = edge.is_some();
        if !is_client && self.speaks_http.load(Ordering::Relaxed) {
            return None;
        }
        let mut connection = Connection {
            port: self.clone(),
            edge,
            key: 0,
            peer: Some(stream.peer()),
            phase: if is_client { Phase::Silent } else { Phase::Over },
            exchange: Exchange::None,
            since: Instant::now(),
            unread_since: None,
            paused_since: None,
            client_end: None,
            is_from_ingress,
        };
        Some(Arc::new_cyclic(|tap| {
            if is_client {
                let mut counts = self.record.counts.lock();
                let sockets = counts.sockets();
                sockets.silent += 1;
                sockets.last_tap += 1;
                connection.key = sockets.last_tap;
                sockets.taps.insert(connection.key, tap.clone());
            }
            Tap(Mutex::new((Observer::default(), connection)))
        }))
    }
}

/// The observer of one connection.
pub(crate) struct Tap(Mutex<(Observer, Connection)>);

struct Connection {
    port: Arc<TappedPort>,
    edge: Option<Arc<Edge>>,
    /// Its key among the taps of the record.
    key: u64,
    /// `None` once the guest has shut its input down, which looks like the client's end.
    peer: Option<Peer>,
    phase: Phase,
    exchange: Exchange,
    /// The time from which the server could work on the current request.
    since: Instant,
    /// The first review that found the next request unread.
    unread_since: Option<Instant>,
    /// The last write of an unfinished body of declared length, unless the guest has since waited for its client.
    paused_since: Option<Instant>,
    /// The end of the client's stream, once the guest has been told of it.
    client_end: Option<ReadError>,
    is_from_ingress: bool,
}

/// The load that a connection counts as.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Its protocol is not known yet.
    Silent,
    /// One request in flight, however many are pipelined.
    Busy,
    /// The same after status 101. It has no end that a stop could wait for.
    Upgraded,
    /// Between two requests.
    Idle,
    /// It keeps its Pod as a silent connection does, because a client that has ended only its own side still waits.
    HalfClosed,
    Opaque,
    /// Nothing more is counted.
    Over,
}

/// The oldest exchange of a connection whose response has not ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Exchange {
    None,
    Asked,
    /// A response without a failing status began after this time.
    Responding(Duration),
    /// It has its outcome.
    Counted,
}

impl Tap {
    /// Takes bytes that the guest has read.
    pub(crate) fn received(&self, bytes: &[u8]) {
        let (observer, connection) = &mut *self.0.lock();
        let mut now = None;
        connection.unread_since = None;
        observer.handle_received(bytes, |event| connection.handle(*now.get_or_insert_with(Instant::now), event));
    }

    /// Takes bytes that the guest writes.
    pub(crate) fn sent(&self, bytes: &[u8]) {
        let (observer, connection) = &mut *self.0.lock();
        let mut now = None;
        observer.handle_sent(bytes, |event| connection.handle(*now.get_or_insert_with(Instant::now), event));
        let owes_bytes = matches!(connection.exchange, Exchange::Responding(_)) && observer.has_length();
        // A response may follow the pace of an upload.
        let is_pause = owes_bytes && observer.is_request_complete();
        connection.paused_since = is_pause.then(|| now.unwrap_or_else(Instant::now));
    }

    /// Notes that the guest cannot write until its client reads.
    pub(crate) fn blocked(&self) {
        self.0.lock().1.paused_since = None;
    }

    /// Notes that the guest has been told that the client sends no more, or has gone.
    pub(crate) fn client_ended(&self, end: ReadError) {
        let (observer, connection) = &mut *self.0.lock();
        if connection.client_end != Some(ReadError::Reset) {
            connection.client_end = Some(end);
        }
        if end == ReadError::Reset && connection.phase == Phase::Silent {
            connection.close_unread();
        }
        match connection.phase {
            Phase::Over => {}
            _ if end == ReadError::Reset => {
                let now = Instant::now();
                let outcome = connection.is_awaited(observer).then(|| connection.departure(now));
                connection.advance(now, outcome, Phase::Over);
            }
            Phase::Busy if observer.owes_response() => connection.advance(Instant::now(), None, Phase::HalfClosed),
            _ => {}
        }
    }

    /// Notes that the guest reads no more.
    pub(crate) fn input_closed(&self) {
        self.0.lock().1.peer = None;
    }

    /// Notes that the guest writes no more, although the client may still wait.
    pub(crate) fn server_ended(&self, stream: &Stream) {
        let (observer, connection) = &mut *self.0.lock();
        if connection.phase == Phase::Silent {
            return connection.close_unread();
        }
        if !connection.is_awaited(observer) {
            connection.exchange = Exchange::Counted;
            return;
        }
        let now = Instant::now();
        let is_late = now - connection.since >= BODY_TIMEOUT_MIN;
        let outcome = match connection.exchange {
            Exchange::Responding(_) if observer.ends_with_close() && !connection.has_left(now) => Outcome::Complete,
            _ if connection.client_end.is_some() || connection.has_left(now) => connection.departure(now),
            Exchange::Responding(_) if is_late && stream.writable_bytes() == 0 => Outcome::Abandoned,
            Exchange::Responding(_) => Outcome::Failed(Failure::Cut),
            _ if is_late && !observer.is_request_complete() => Outcome::Abandoned,
            _ => Outcome::Failed(Failure::Dropped),
        };
        connection.advance(now, Some(outcome), Phase::Over);
    }

    /// Ends an exchange whose end the guest has not noticed. Returns whether a client has left its request unread.
    pub(super) fn review(&self, now: Instant) -> bool {
        let (observer, connection) = &mut *self.0.lock();
        if connection.is_awaited(observer) {
            if connection.has_left(now) {
                connection.advance(now, Some(connection.departure(now)), connection.phase);
            }
            return false;
        }
        // After a response, a server may ignore the rest of the request.
        if !matches!(connection.phase, Phase::Silent | Phase::Idle) || !observer.is_request_complete() {
            return false;
        }
        let input = connection.input();
        if input.has_unread && connection.exchange == Exchange::None {
            let waited = now - *connection.unread_since.get_or_insert(now);
            if waited >= if input.has_ended { READ_DELAY_MAX } else { UNREAD_MAX } {
                connection.count_unread(now);
            }
        }
        input.has_unread && input.has_ended && connection.exchange == Exchange::None
    }
}

impl Connection {
    /// Checks whether the client is right to expect an HTTP response.
    fn is_http(&self) -> bool {
        self.is_from_ingress
            || self.port.speaks_http.load(Ordering::Relaxed)
            || !self.port.speaks_other.load(Ordering::Relaxed)
    }

    /// Checks whether an exchange lacks its outcome, and would get it if the connection ended now.
    fn is_awaited(&self, observer: &Observer) -> bool {
        match self.exchange {
            _ if self.phase == Phase::Over => false,
            Exchange::Asked => self.is_http() && observer.owes_response(),
            Exchange::Responding(_) => true,
            Exchange::None | Exchange::Counted => false,
        }
    }

    fn input(&self) -> Input {
        self.peer.as_ref().map(Peer::input).unwrap_or_default()
    }

    /// Checks whether the client has given up. A prompt server pays no system call for this.
    fn has_left(&self, now: Instant) -> bool {
        let is_slow = now - self.since >= PATIENCE_MIN || self.port.record.is_behind.load(Ordering::Relaxed);
        is_slow && self.input().has_ended
    }

    /// Returns the outcome of an exchange whose client has left.
    fn departure(&self, now: Instant) -> Outcome {
        let has_stalled = self.paused_since.is_some_and(|since| now - since >= STALL_MIN);
        if has_stalled { Outcome::Failed(Failure::Cut) } else { Outcome::Abandoned }
    }

    fn handle(&mut self, now: Instant, event: Event) {
        match event {
            Event::Response(_) => self.port.speaks_http.store(true, Ordering::Relaxed),
            Event::Opaque => self.port.speaks_other.store(true, Ordering::Relaxed),
            Event::Request | Event::Complete | Event::Idle => {}
        }
        if self.phase == Phase::Over {
            return;
        }
        let completed = matches!(self.exchange, Exchange::Responding(_)).then_some(Outcome::Complete);
        match event {
            Event::Request => self.begin(now),
            Event::Response(status) => self.respond(now, status),
            Event::Complete => {
                self.advance(now, completed, Phase::Busy);
                self.exchange = Exchange::Asked;
                self.since = now;
            }
            Event::Idle => {
                self.advance(now, completed, Phase::Idle);
                self.exchange = Exchange::None;
            }
            Event::Opaque => {
                self.port.record.counts.lock().sockets().opaque.begun += 1;
                self.advance(now, completed, Phase::Opaque);
            }
        }
    }

    fn begin(&mut self, now: Instant) {
        let counts = &mut *self.port.record.counts.lock();
        let was_unread = self.exchange == Exchange::Counted && self.phase != Phase::Busy;
        counts.requests.begun += u64::from(!was_unread);
        if self.exchange == Exchange::None {
            self.exchange = Exchange::Asked;
            self.since = now;
        }
        self.phase.change(Phase::Busy, now, counts);
    }

    fn respond(&mut self, now: Instant, status: u16) {
        let outcome = match status {
            _ if self.exchange == Exchange::Counted => None,
            _ if self.has_left(now) => Some(Outcome::Abandoned),
            // Many servers respond with an error when a client cancels its request.
            _ if is_failure(status) && self.client_end.is_some() => Some(Outcome::Abandoned),
            _ if is_failure(status) => Some(Outcome::Failed(Failure::Status(status))),
            101 => Some(Outcome::Complete),
            _ => {
                self.exchange = Exchange::Responding(now - self.since);
                None
            }
        };
        self.advance(now, outcome, if status == 101 { Phase::Upgraded } else { Phase::Busy });
    }

    /// Counts a connection that the guest closes without having read its first bytes.
    fn close_unread(&mut self) {
        let now = Instant::now();
        let input = self.input();
        let is_cancelled = input.has_ended && now - self.since < READ_DELAY_MAX;
        if self.exchange == Exchange::None && input.has_unread && !is_cancelled && self.is_http() {
            self.count_unread(now);
        }
        self.exchange = Exchange::Counted;
    }

    fn count_unread(&mut self, now: Instant) {
        if self.is_http() {
            self.since = self.unread_since.unwrap_or(self.since);
            self.port.record.counts.lock().requests.begun += 1;
            self.advance(now, Some(Outcome::Failed(Failure::Unread)), self.phase);
        } else {
            let counts = &mut *self.port.record.counts.lock();
            counts.sockets().unread_opaque += 1;
            counts.note_failure(Failure::Unread);
            self.exchange = Exchange::Counted;
        }
    }

    /// Counts the outcome of the current exchange, if it has ended, and enters a phase.
    fn advance(&mut self, now: Instant, outcome: Option<Outcome>, next: Phase) {
        let Some(edge) = self.edge.as_deref().filter(|_| outcome.is_some() || self.phase != next) else { return };
        let counts = &mut *self.port.record.counts.lock();
        if let Some(outcome) = outcome {
            let time = match std::mem::replace(&mut self.exchange, Exchange::Counted) {
                Exchange::Responding(time) => time,
                _ => now - self.since,
            };
            counts.end(outcome, edge, time);
        }
        self.phase.change(next, now, counts);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if self.edge.is_some() {
            let now = Instant::now();
            let counts = &mut *self.port.record.counts.lock();
            counts.sockets().taps.remove(&self.key);
            self.phase.change(Phase::Over, now, counts);
        }
    }
}

impl Phase {
    /// Moves the connection from one count of the record to another.
    fn change(&mut self, next: Self, now: Instant, counts: &mut Counts) {
        match std::mem::replace(self, next) {
            before if before == next => return,
            Self::Silent | Self::HalfClosed => counts.sockets().silent -= 1,
            Self::Busy => counts.requests.change(now, -1),
            Self::Upgraded => {
                counts.requests.change(now, -1);
                counts.sockets().upgraded -= 1;
            }
            Self::Opaque => counts.sockets().opaque.change(now, -1),
            Self::Idle | Self::Over => {}
        }
        match next {
            Self::Silent | Self::HalfClosed => counts.sockets().silent += 1,
            Self::Busy => counts.requests.change(now, 1),
            Self::Upgraded => {
                counts.requests.change(now, 1);
                counts.sockets().upgraded += 1;
            }
            Self::Opaque => counts.sockets().opaque.change(now, 1),
            Self::Idle | Self::Over => {}
        }
    }
}
