//! Writes the packets of a subscriber's connection, among them the messages of the publishers that share it.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::AsyncWrite;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::{Error, PUBACK, PUBCOMP, PUBREC, Publication, QOS_1_ID, QOS_2_ID, Qos, RELEASE, TIMEOUT};
use crate::services::broker::Wire;

/// Messages of QoS 1 that await their acknowledgments: as many as a pool has connections. Further ones wait.
const IN_FLIGHT_MAX: usize = 64;

/// A message to publish. `done` is dropped without a result only if nothing was sent.
pub(crate) struct Request {
    pub(crate) publication: Publication,
    pub(crate) done: oneshot::Sender<Result<(), Error>>,
}

#[derive(Default)]
pub(super) struct Outbox {
    /// Dropping it tells publishers that they may log in themselves.
    pub(super) requests: Option<mpsc::Receiver<Request>>,
    /// Whether further requests wait for the end of the connection.
    pub(super) is_closing: bool,
    /// Whether the session may have an unfinished exchange of QoS 2.
    pub(super) needs_release: bool,
    /// The deadline for the output, or `None` if all of it is flushed.
    pub(super) flush_due: Option<Instant>,
    output: VecDeque<Bytes>,
    in_flight: Vec<InFlight>,
    last_id: u16,
}

struct InFlight {
    /// The type and identifier of the broker's next packet. `None` at QoS 0.
    awaited: Option<(u8, u16)>,
    done: oneshot::Sender<Result<(), Error>>,
}

impl Outbox {
    pub(super) fn push(&mut self, bytes: Bytes) {
        self.flush_due.get_or_insert_with(|| Instant::now() + TIMEOUT);
        self.output.extend(Some(bytes).filter(|bytes| !bytes.is_empty()));
    }

    /// Whether a message is not finished.
    pub(super) fn is_waiting(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Ready when it has flushed the output or taken a request.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, wire: &mut Wire) -> Poll<io::Result<()>> {
        if self.flush_due.is_some() {
            while let Some(bytes) = self.output.front_mut() {
                match ready!(Pin::new(&mut *wire).poll_write(cx, bytes))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count if count < bytes.len() => bytes.advance(count),
                    _ => drop(self.output.pop_front()),
                }
            }
            ready!(Pin::new(wire).poll_flush(cx))?;
            self.flush_due = None;
            self.finish(None);
            return Poll::Ready(Ok(()));
        }
        // Nothing is sent during an exchange of QoS 2, even if its publisher is gone: beyond its limit for those
        // exchanges, which may be 1, a broker can drop messages, and MQTT 3.1.1 has no way to report that.
        let is_exclusive = |message: &InFlight| matches!(message.awaited, Some((_, QOS_2_ID)));
        self.in_flight.retain(|message| is_exclusive(message) || !message.done.is_closed());
        if !self.is_closing
            && self.in_flight.len() < IN_FLIGHT_MAX
            && !self.in_flight.iter().any(is_exclusive)
            && let Some(requests) = &mut self.requests
            && let Some(request) = ready!(requests.poll_recv(cx))
        {
            if !request.done.is_closed() {
                self.start(request);
            }
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }

    fn start(&mut self, Request { publication: Publication { mut head, payload, qos }, done }: Request) {
        let awaited = match qos {
            Qos::AtMostOnce => None,
            Qos::AtLeastOnce => {
                self.last_id = self.last_id.wrapping_add(1) | QOS_1_ID;
                head.truncate(head.len() - 2);
                head.extend(self.last_id.to_be_bytes());
                Some((PUBACK, self.last_id))
            }
            Qos::ExactlyOnce => {
                if std::mem::take(&mut self.needs_release) {
                    self.push(Bytes::from_static(&RELEASE));
                }
                Some((PUBREC, QOS_2_ID))
            }
        };
        self.push(head.into());
        self.push(payload);
        self.in_flight.push(InFlight { awaited, done });
    }

    pub(super) fn handle_acknowledgment(&mut self, kind: u8, id: u16) {
        if kind != PUBREC {
            self.finish(Some((kind, id)));
        } else if let Some(message) = self.in_flight.iter_mut().find(|it| it.awaited == Some((kind, id))) {
            message.awaited = Some((PUBCOMP, id));
            self.push(Bytes::from_static(&RELEASE));
        }
    }

    fn finish(&mut self, awaited: Option<(u8, u16)>) {
        for message in self.in_flight.extract_if(.., |message| message.awaited == awaited) {
            let _gone = message.done.send(Ok(()));
        }
    }

    pub(super) fn fail(&mut self, reason: &str) {
        for message in self.in_flight.drain(..) {
            let _gone = message.done.send(Err(Error::ConnectionFailed(reason.to_owned())));
        }
        self.output.clear();
        self.requests = None;
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        self.fail("the connection ended before the broker acknowledged the message");
    }
}
