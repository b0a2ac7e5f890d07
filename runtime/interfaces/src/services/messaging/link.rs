//! A connection that carries NATS's text protocol, to a NATS server or to another Pod. Each operation is acknowledged
//! with `+OK` or `-ERR`, in order.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use super::MESSAGE_BYTES_MAX;
use super::subject::SUBJECT_BYTES_MAX;
use crate::events::Event;
use crate::services::broker::{Wire, read_line};

/// The time limit for an acknowledgment, and for reading or writing one operation. The link is then closed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// After this much silence the other end is pinged, to detect a connection that died without being closed.
const PING_AFTER: Duration = Duration::from_secs(30);
/// The longest protocol line. A longer one closes the link.
pub(super) const LINE_BYTES_MAX: usize = 16 << 10;
/// Operations that wait for their acknowledgment. Further ones fail.
const UNACKNOWLEDGED_MAX: usize = 1024;
/// Lines that wait to be written: own operations, and acknowledgments of the other end's. One more closes the link.
const UNWRITTEN_MAX: usize = 2 * UNACKNOWLEDGED_MAX + 16;

/// The input that the owner of a link handles.
pub(super) enum Incoming {
    /// The JSON text of an `INFO` line.
    Info(String),
    Message {
        subscription: u64,
        message: Event,
    },
    /// NATS has no subscriber for the request with this reply subject.
    NoResponders(String),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    /// The other end refused the operation, with this reason.
    #[error("{0}")]
    Refused(String),
    /// The operation was not sent.
    #[error("{0}")]
    NotSent(String),
    /// The other end may or may not have received the operation.
    #[error("{0}")]
    Unconfirmed(String),
}

/// The sending side of a connection.
#[derive(Clone)]
pub(super) struct Link(Arc<Inner>);

struct Inner {
    unwritten: mpsc::Sender<Operation>,
    state: Mutex<State>,
    closing: Notify,
}

enum State {
    /// With the senders that wait for an acknowledgment, oldest first.
    Open(VecDeque<oneshot::Sender<Result<(), String>>>),
    Closed(String),
}

/// A line without its CRLF, and the payload that follows it.
type Operation = (String, Option<Bytes>);

/// Reads and writes a connection. Dropping it closes the link.
pub(super) struct Driver {
    link: Link,
    unwritten: mpsc::Receiver<Operation>,
}

impl Link {
    #[expect(clippy::disallowed_methods, reason = "one for each connection")]
    pub(super) fn new() -> (Self, Driver) {
        let (sender, unwritten) = mpsc::channel(UNWRITTEN_MAX);
        let state = Mutex::new(State::Open(VecDeque::new()));
        let link = Self(Arc::new(Inner { unwritten: sender, state, closing: Notify::new() }));
        (link.clone(), Driver { link, unwritten })
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(*self.0.state.lock(), State::Open(_))
    }

    /// Sends a message. `line` is the operation and its arguments before the reply subject.
    pub(super) async fn send_message(&self, line: String, message: &Event) -> Result<(), SendError> {
        self.send(message_line(line, message), Some(message.body.clone())).await
    }

    /// Sends a message without waiting to learn whether it arrives.
    pub(super) fn forward_message(&self, line: String, message: &Event) {
        let _lost = self.enqueue((message_line(line, message), Some(message.body.clone())));
    }

    fn enqueue(&self, operation: Operation) -> Result<oneshot::Receiver<Result<(), String>>, SendError> {
        let (sender, acknowledged) = oneshot::channel();
        match &mut *self.0.state.lock() {
            State::Closed(reason) => return Err(SendError::NotSent(reason.clone())),
            State::Open(waiting) => {
                if waiting.len() >= UNACKNOWLEDGED_MAX || self.0.unwritten.try_send(operation).is_err() {
                    return Err(SendError::NotSent(format!("{UNACKNOWLEDGED_MAX} messages are not acknowledged yet")));
                }
                waiting.push_back(sender);
            }
        }
        Ok(acknowledged)
    }

    /// Sends an operation and waits for its acknowledgment.
    pub(super) async fn send(&self, line: String, payload: Option<Bytes>) -> Result<(), SendError> {
        let acknowledged = self.enqueue((line, payload))?;
        match timeout(TIMEOUT, acknowledged).await {
            Ok(Ok(result)) => result.map_err(SendError::Refused),
            _ => Err(SendError::Unconfirmed(self.close(format!("no acknowledgment within {TIMEOUT:?}")))),
        }
    }

    /// Sends a line that is not acknowledged.
    pub(super) fn post(&self, line: impl Into<String>) {
        if self.0.unwritten.try_send((line.into(), None)).is_err() {
            self.close("the other end does not read".to_owned());
        }
    }

    /// Returns the reason for which it was closed first.
    fn close(&self, reason: String) -> String {
        let mut state = self.0.state.lock();
        if let State::Closed(earlier) = &*state {
            return earlier.clone();
        }
        *state = State::Closed(reason.clone());
        self.0.closing.notify_one();
        reason
    }

    fn acknowledge(&self, result: Result<(), String>) -> io::Result<()> {
        let oldest = if let State::Open(waiting) = &mut *self.0.state.lock() { waiting.pop_front() } else { None };
        match oldest {
            Some(sender) => drop(sender.send(result)),
            // A server explains in this way why it closes the connection.
            None => result.map_err(io::Error::other)?,
        }
        Ok(())
    }
}

impl Driver {
    /// Runs until the link is closed, and returns the reason. A payload holds permits of `reading` while it arrives.
    pub(super) async fn run(mut self, wire: Wire, reading: &Semaphore, handle: impl FnMut(Incoming)) -> String {
        let (reader, writer) = tokio::io::split(wire);
        let ended = tokio::select! {
            biased;
            () = self.link.0.closing.notified() => Ok(()),
            // Writing comes first, because a flood of messages uses up the task's turn.
            ended = write(&mut self.unwritten, BufWriter::new(writer)) => ended,
            ended = read(&self.link, BufReader::new(reader), reading, handle) => ended,
        };
        self.link.close(ended.err().map(|error| error.to_string()).unwrap_or_default())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.link.close("the connection was closed".to_owned());
    }
}

fn message_line(start: String, message: &Event) -> String {
    match &message.reply_to {
        Some(reply_to) => format!("{start} {reply_to} {}", message.body.len()),
        None => format!("{start} {}", message.body.len()),
    }
}

async fn write(unwritten: &mut mpsc::Receiver<Operation>, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
    while let Some((line, payload)) = unwritten.recv().await {
        let write = async {
            for part in [Some(line.as_bytes()), payload.as_deref()].into_iter().flatten() {
                writer.write_all(part).await?;
                writer.write_all(b"\r\n").await?;
            }
            if unwritten.is_empty() { writer.flush().await } else { Ok(()) }
        };
        timeout(TIMEOUT, write).await.map_err(|_| io::Error::other("the other end does not read"))??;
    }
    Ok(())
}

async fn read(
    link: &Link,
    mut reader: BufReader<impl AsyncRead + Unpin>,
    reading: &Semaphore,
    mut handle: impl FnMut(Incoming),
) -> io::Result<()> {
    loop {
        if timeout(PING_AFTER, reader.fill_buf()).await.is_err() {
            link.post("PING");
        }
        let incoming = timeout(TIMEOUT, read_operation(link, &mut reader, reading)).await;
        if let Some(incoming) = incoming.map_err(|_| io::Error::other("the other end does not respond"))?? {
            handle(incoming);
        }
    }
}

/// Reads one operation, and returns it unless the link itself handles it.
async fn read_operation(
    link: &Link,
    reader: &mut BufReader<impl AsyncRead + Unpin>,
    reading: &Semaphore,
) -> io::Result<Option<Incoming>> {
    let malformed = || io::Error::other("the other end does not follow the NATS protocol");
    let line = String::from_utf8(read_line(reader, LINE_BYTES_MAX).await?).map_err(|_| malformed())?;
    let (name, arguments) = line.split_once(' ').unwrap_or((&line, ""));
    match name {
        "+OK" => link.acknowledge(Ok(()))?,
        "-ERR" => link.acknowledge(Err(arguments.trim_matches('\'').to_owned()))?,
        "PING" => link.post("PONG"),
        "PONG" => {}
        "INFO" => return Ok(Some(Incoming::Info(arguments.to_owned()))),
        "MSG" | "HMSG" => {
            let head = Head::parse(arguments, name == "HMSG").ok_or_else(malformed)?;
            if head.bytes > MESSAGE_BYTES_MAX {
                return Err(io::Error::other(format!("a message is larger than {} MiB", MESSAGE_BYTES_MAX >> 20)));
            }
            let _permits = reading.acquire_many(head.bytes as u32).await;
            let mut payload = vec![0; head.bytes + 2];
            reader.read_exact(&mut payload).await?;
            if head.bytes == head.header_bytes && payload.starts_with(b"NATS/1.0 503") {
                return Ok(Some(Incoming::NoResponders(head.subject)));
            }
            let body = Bytes::from(payload).slice(head.header_bytes..head.bytes);
            // A slice would keep the headers in memory, where no budget counts them.
            let body = if head.header_bytes > 0 { Bytes::copy_from_slice(&body) } else { body };
            let message = Event { subject: head.subject, reply_to: head.reply_to, body, receipt: None };
            return Ok(Some(Incoming::Message { subscription: head.subscription, message }));
        }
        _ => return Err(malformed()),
    }
    Ok(None)
}

/// `subject subscription [reply-to] [header-bytes] bytes`
struct Head {
    subject: String,
    subscription: u64,
    reply_to: Option<String>,
    header_bytes: usize,
    bytes: usize,
}

impl Head {
    fn parse(arguments: &str, has_headers: bool) -> Option<Self> {
        // NATS accepts longer subjects from other clients than Dhow sends.
        let mut words = arguments.split_ascii_whitespace().take_while(|word| word.len() <= 4 * SUBJECT_BYTES_MAX);
        let subject = words.next()?.to_owned();
        let subscription = words.next()?.parse().ok()?;
        let mut rest: Vec<&str> = words.take(4).collect();
        let bytes = rest.pop()?.parse().ok()?;
        let header_bytes = if has_headers { rest.pop()?.parse().ok()? } else { 0 };
        let reply_to = rest.pop().map(str::to_owned);
        (rest.is_empty() && header_bytes <= bytes).then_some(Self {
            subject,
            subscription,
            reply_to,
            header_bytes,
            bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_misbehaves_loses_its_link() {
        for (sent, payload_bytes, bodies, reason) in [
            ("+OK\r\nMSG a 1 2\r\nhi\r\nHMSG a 1 b 2 3\r\nhhx\r\n", 0, "hi x ", "does not respond"),
            ("+OK\r\n-ERR 'Slow Consumer'\r\n", 0, "", "Slow Consumer"),
            ("", 0, "", "no acknowledgment within 5s"),
            ("+OK\r\n", 1 << 20, "", "does not read"),
            ("+OK\r\nMSG a 1 16777217\r\n", 0, "", "larger than 16 MiB"),
            ("+OK\r\nMSG a 1 100\r\npart", 0, "", "does not respond"),
            ("+OK\r\nHMSG a 1 3 2\r\nhi\r\n", 0, "", "does not follow"),
            ("GET / HTTP/1.1\r\n", 0, "", "does not follow"),
        ] {
            let (link, driver) = Link::new();
            let (own, mut other) = tokio::io::duplex(1024);
            other.write_all(sent.as_bytes()).await.unwrap();
            let mut received = String::new();
            let reading = Semaphore::new(MESSAGE_BYTES_MAX);
            let run = driver.run(BufReader::new(Box::new(own)), &reading, |incoming| {
                if let Incoming::Message { message, .. } = incoming {
                    received += &format!("{} ", String::from_utf8_lossy(&message.body));
                }
            });
            let (_, ended) =
                tokio::join!(biased; link.send("PUB".to_owned(), Some(vec![0; payload_bytes].into())), run);
            assert!(ended.contains(reason), "{sent}: {ended}");
            assert_eq!(received, bodies);
            assert!(matches!(link.send("PUB".to_owned(), None).await, Err(SendError::NotSent(_))));
        }
    }
}
