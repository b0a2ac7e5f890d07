//! Receives the messages of a session. Those that wait stay at the broker, or in a small buffer.
//!
//! The connection also carries the messages of publishers, so its owner must wait for other work inside
//! [`Subscriber::during`] or [`Subscriber::unless_lost`].

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use dhow_host::{Dialer, explain_tls};
use tokio::io::AsyncBufRead;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use super::inbox::Inbox;
pub(crate) use super::inbox::{Head, Packet};
use super::outbox::{Outbox, Request};
use super::{
    CLOSE_TIMEOUT, Connection, DISCONNECT, Error, Login, PUBACK, REQUEST_ID, TIMEOUT, header, put_text, timed_out,
};
use crate::services::broker::{Budget, is_quiet};

const SUBSCRIBE: u8 = 0x82;
const UNSUBSCRIBE: u8 = 0xa2;
const PINGREQ: u8 = 0xc0;
/// The only return code of a refused login that is temporary.
const UNAVAILABLE: u8 = 3;
/// The time between pings if the keep-alive is off. They still detect a dead connection.
const PING_INTERVAL_DEFAULT: Duration = Duration::from_secs(600);
/// The longest time between pings while a publisher waits.
const PING_INTERVAL_WAITING: Duration = Duration::from_secs(10);
/// Bytes read ahead while a handler runs, to see the connection's end behind the next messages. It holds the longest
/// topic. With a full buffer, only a ping that cannot be sent shows the end.
const READ_AHEAD_BYTES: usize = 128 << 10;
/// The silence after which the broker is taken to have no backlog, if it still answers a ping.
const QUIET: Duration = Duration::from_secs(1);

pub(crate) struct Subscriber {
    connection: Connection,
    /// Whether the broker had a session for the client ID.
    pub(crate) is_resumed: bool,
    inbox: Inbox,
    outbox: Outbox,
    /// The first ping since the last input.
    pinged_at: Option<Instant>,
    /// Why the connection has ended.
    failure: Option<String>,
    /// Whether it has ended before a publish was acknowledged, which is how a broker refuses one.
    pub(crate) has_failed_publish: bool,
}

impl Subscriber {
    /// Logs in. [`Error::Other`] means that the settings are wrong.
    pub(crate) async fn open(dialer: &Dialer, login: &Login) -> Result<Self, Error> {
        match Connection::log_in(dialer, login).await? {
            (connection, 0) => {
                let mut subscriber = Self::new(connection);
                subscriber.inbox.is_clean = login.is_clean != Some(false);
                Ok(subscriber)
            }
            (_, UNAVAILABLE) => Err(Error::ConnectionFailed(login.refusal(UNAVAILABLE))),
            (_, code) => Err(Error::Other(login.refusal(code))),
        }
    }

    fn new(connection: Connection) -> Self {
        let is_resumed = connection.is_resumed;
        let inbox = Inbox::default();
        let outbox = Outbox::default();
        Self { connection, is_resumed, inbox, outbox, pinged_at: None, failure: None, has_failed_publish: false }
    }

    /// Also sends the messages of publishers. `budget` pays for what arrives before their acknowledgments.
    pub(crate) fn share(&mut self, requests: mpsc::Receiver<Request>, budget: Arc<Budget>) {
        (self.outbox.requests, self.inbox.budget) = (Some(requests), Some(budget));
        self.outbox.needs_release = self.connection.is_resumed;
    }

    /// Whether the broker or the network has ended the connection.
    pub(crate) fn is_lost(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns the number of messages of QoS 0 that found no memory since the last call.
    pub(crate) fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.inbox.dropped)
    }

    /// Sends a request. Requests that await their answers need different numbers, below 32,766.
    pub(crate) async fn subscribe(&mut self, number: usize, filter: &str, qos: u8) -> Result<(), Error> {
        self.request(SUBSCRIBE, number, filter, &[qos]).await
    }

    pub(crate) async fn unsubscribe(&mut self, number: usize, filter: &str) -> Result<(), Error> {
        self.request(UNSUBSCRIBE, number, filter, &[]).await
    }

    async fn request(&mut self, kind: u8, number: usize, filter: &str, options: &[u8]) -> Result<(), Error> {
        let mut fields = (number as u16 + REQUEST_ID).to_be_bytes().to_vec();
        put_text(&mut fields, filter)?;
        fields.extend(options);
        self.inbox.unanswered_requests += 1;
        self.send(&[header(kind, fields.len()), fields].concat()).await
    }

    /// Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Packet, Error> {
        loop {
            if let Some(packet) = self.parse()? {
                return Ok(packet);
            }
            self.transfer().await?;
        }
    }

    /// The same, or `None` if the broker has nothing more to send for now.
    pub(crate) async fn next_unless_quiet(&mut self) -> Result<Option<Packet>, Error> {
        if let Ok(packet) = timeout(QUIET, self.next()).await {
            return packet.map(Some);
        }
        self.ping();
        loop {
            let packet = self.parse()?;
            if packet.is_some() || self.inbox.unanswered_pings == 0 {
                return Ok(packet);
            }
            self.transfer().await?;
        }
    }

    /// Reads a payload into `to`, or skips it. On a slow link, that may take any time as long as bytes arrive.
    pub(crate) async fn read_payload(&mut self, mut len: usize, mut to: Option<&mut Vec<u8>>) -> Result<(), Error> {
        while len > 0 {
            if self.inbox.input.is_empty() {
                self.transfer().await?;
            }
            len -= self.inbox.take_payload(len, to.as_deref_mut());
        }
        Ok(())
    }

    pub(crate) async fn acknowledge(&mut self, head: &Head) -> Result<(), Error> {
        let Some([high, low]) = head.id.map(u16::to_be_bytes) else { return Ok(()) };
        self.send(&[PUBACK, 2, high, low]).await
    }

    /// Keeps the connection alive during `work`. If it ends, the work goes on, and a later call reports that.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        match self.unless_lost(&mut work).await {
            Ok(done) => done,
            Err(_) => work.await,
        }
    }

    /// The same, but the work ends with the connection.
    pub(crate) async fn unless_lost<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Error> {
        let lost = async {
            loop {
                self.read_ahead()?;
                self.transfer().await?;
            }
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            error = lost => error,
        }
    }

    /// Finishes the messages in flight, and lets the broker close first. Closing with unread messages is a reset,
    /// which could destroy the last acknowledgment.
    pub(crate) async fn close(mut self) {
        self.outbox.is_closing = true;
        self.inbox.skip_all();
        let finish =
            async { while self.read_ahead().is_ok() && self.outbox.is_waiting() && self.transfer().await.is_ok() {} };
        let _finished = timeout(TIMEOUT, finish).await;
        let close = async {
            self.send(&[DISCONNECT, 0]).await?;
            self.read_payload(usize::MAX, None).await
        };
        let _closed = timeout(CLOSE_TIMEOUT, close).await;
    }

    /// Waits for progress in either direction, and pings meanwhile. Fails if no input follows a ping in time.
    async fn transfer(&mut self) -> Result<(), Error> {
        // A connection between Pods never makes its reader yield.
        tokio::task::coop::consume_budget().await;
        self.check()?;
        if self.ping_due() <= Instant::now() {
            self.ping();
        }
        let answer_due = self.pinged_at.filter(|_| self.has_room()).map(|at| at + TIMEOUT);
        let due = [answer_due, self.outbox.flush_due].into_iter().flatten().fold(self.ping_due(), Instant::min);
        let is_past = |due: Option<Instant>| due.is_some_and(|at| at <= Instant::now());
        let progress = timeout_at(due, poll_fn(|cx| self.poll_transfer(cx))).await;
        match progress {
            Ok(result) => result.map_err(|reason| self.fail(&reason)),
            Err(_) if is_past(self.outbox.flush_due) => Err(self.fail(&timed_out().to_string())),
            Err(_) if is_past(answer_due) && is_quiet(&mut self.connection.wire) => {
                Err(self.fail("the broker did not answer a ping"))
            }
            Err(_) => Ok(()),
        }
    }

    /// Reads and writes at once, because a broker may stop reading while it cannot write.
    fn poll_transfer(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), String>> {
        let mut progress = Poll::Pending;
        if self.has_room()
            && let Poll::Ready(input) = Pin::new(&mut self.connection.wire).poll_fill_buf(cx)
        {
            let input = input.map_err(|error| explain_tls(&error))?;
            let count = input.len();
            if count == 0 {
                return Poll::Ready(Err("the broker closed the connection".to_owned()));
            }
            self.inbox.input.extend_from_slice(input);
            Pin::new(&mut self.connection.wire).consume(count);
            (self.pinged_at, progress) = (None, Poll::Ready(Ok(())));
        }
        match self.outbox.poll(cx, &mut self.connection.wire) {
            Poll::Ready(result) => Poll::Ready(result.map_err(|error| explain_tls(&error))),
            Poll::Pending => progress,
        }
    }

    fn has_room(&self) -> bool {
        self.inbox.input.len() < READ_AHEAD_BYTES
    }

    fn parse(&mut self) -> Result<Option<Packet>, Error> {
        self.inbox.next(&mut self.outbox).map_err(|reason| self.fail(reason))
    }

    fn read_ahead(&mut self) -> Result<(), Error> {
        self.inbox.read_ahead(&mut self.outbox).map_err(|reason| self.fail(reason))
    }

    fn ping_due(&self) -> Instant {
        let Connection { last_sent, keep_alive, .. } = self.connection;
        let interval = if keep_alive.is_zero() { PING_INTERVAL_DEFAULT } else { keep_alive * 3 / 4 };
        last_sent + if self.outbox.is_waiting() { interval.min(PING_INTERVAL_WAITING) } else { interval }
    }

    fn ping(&mut self) {
        self.inbox.unanswered_pings += 1;
        self.pinged_at.get_or_insert_with(Instant::now);
        self.push(&[PINGREQ, 0]);
    }

    fn check(&self) -> Result<(), Error> {
        self.failure.clone().map_or(Ok(()), |reason| Err(Error::ConnectionFailed(reason)))
    }

    fn fail(&mut self, reason: &str) -> Error {
        self.has_failed_publish |= self.outbox.is_waiting();
        self.outbox.fail(reason);
        Error::ConnectionFailed(self.failure.insert(reason.to_owned()).clone())
    }

    fn push(&mut self, packet: &[u8]) {
        self.connection.last_sent = Instant::now();
        self.outbox.push(Bytes::copy_from_slice(packet));
    }

    async fn send(&mut self, packet: &[u8]) -> Result<(), Error> {
        self.push(packet);
        while self.outbox.flush_due.is_some() {
            self.transfer().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};
    use tokio::time::sleep;

    use super::super::PUBLISH;
    use super::super::inbox::PINGRESP;
    use super::*;
    use crate::services::broker::{Wire, direct_route};

    fn subscriber() -> (Subscriber, DuplexStream) {
        let (client, broker) = tokio::io::duplex(1 << 20);
        let wire: Wire = BufReader::new(Box::new(client));
        let keep_alive = Duration::from_secs(20);
        (Subscriber::new(Connection::new(wire, direct_route(), keep_alive)), broker)
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_or_faulty_broker_is_an_error() {
        for (input, expected) in [
            (&[PINGRESP, 0][..], "did not answer a ping"),
            (&[PUBLISH, 9, 0], "did not answer a ping"),
            (&[PUBLISH, 3, 0, 9], "malformed"),
            (&[PUBLISH, 0xff, 0xff, 0xff, 0xff], "malformed"),
            (b"HTTP/1.1 302 Found", "unexpected packet"),
        ] {
            let (mut subscriber, mut broker) = subscriber();
            broker.write_all(input).await.unwrap();
            let error = subscriber.next().await.err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_handler_keeps_its_connection_and_reads_only_so_far_ahead() {
        let (mut subscriber, mut broker) = subscriber();
        let mut sent = Vec::new();
        broker.write_all(&[0; 4 * READ_AHEAD_BYTES]).await.unwrap();
        subscriber.unless_lost(sleep(Duration::from_secs(100))).await.unwrap();
        assert_eq!(subscriber.inbox.input.len(), READ_AHEAD_BYTES);
        drop(subscriber);
        broker.read_to_end(&mut sent).await.unwrap();
        assert_eq!(sent, [PINGREQ, 0].repeat(6));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_with_the_connection_although_messages_are_unread() {
        let (mut subscriber, mut broker) = subscriber();
        broker.write_all(&[PUBLISH, 3, 0, 1, b'a']).await.unwrap();
        drop(broker);
        let error = subscriber.unless_lost(sleep(Duration::from_secs(1))).await.unwrap_err();
        assert_eq!(error.to_string(), "the broker closed the connection");
    }
}
