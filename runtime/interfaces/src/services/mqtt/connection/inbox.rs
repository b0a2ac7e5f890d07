//! Parses the input of a subscriber's connection.
//!
//! A handler that publishes waits for an acknowledgment that arrives behind the next messages, so those are read ahead.
//! When memory runs out, they are skipped: the broker keeps what is not acknowledged.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use super::outbox::Outbox;
use super::{PUBACK, PUBCOMP, PUBLISH, PUBREC, REQUEST_ID};
use crate::services::broker::{Budget, Charge};

const SUBACK: u8 = 0x90;
const UNSUBACK: u8 = 0xb0;
pub(super) const PINGRESP: u8 = 0xd0;

pub(crate) enum Packet {
    /// The answer to a subscribe request. `qos` is `None` if the broker refuses.
    Subscribed {
        number: usize,
        qos: Option<u8>,
    },
    Unsubscribed,
    /// With its payload if that was read ahead. Otherwise the payload must be read or skipped next.
    Message(Head, Option<Bytes>),
    /// The next messages were skipped. The broker sends them again on a new connection.
    Skipped,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) topic: String,
    /// `None` at QoS 0.
    pub(crate) id: Option<u16>,
    /// Whether the broker sends it because of a subscribe request, and not because it was just published.
    pub(crate) is_retained: bool,
    /// Whether the broker has sent it before.
    pub(crate) is_duplicate: bool,
    pub(crate) len: usize,
}

#[derive(Default)]
pub(super) struct Inbox {
    pub(super) input: BytesMut,
    /// Pays for the messages that are read ahead.
    pub(super) budget: Option<Arc<Budget>>,
    /// Whether the session ends with the connection, so that the broker would not repeat a skipped message.
    pub(super) is_clean: bool,
    pub(super) unanswered_pings: u32,
    pub(super) unanswered_requests: usize,
    /// The messages of QoS 0 that were skipped.
    pub(super) dropped: u64,
    /// The bytes of the current payload that have not been taken from the input.
    payload_left: usize,
    destination: Destination,
    ahead: VecDeque<Packet>,
    /// Whether all further messages are skipped, which keeps their order.
    is_skipping: bool,
}

/// Where the current payload goes.
#[derive(Default)]
enum Destination {
    #[default]
    Nowhere,
    Caller,
    Ahead(Head, Vec<u8>, Charge),
}

enum Frame {
    Pong,
    /// Its type and packet identifier.
    Acknowledgment(u8, u16),
    Answer(Packet),
    Message(Head),
}

impl Inbox {
    /// Takes the next packet, if all but its payload has arrived.
    pub(super) fn next(&mut self, outbox: &mut Outbox) -> Result<Option<Packet>, &'static str> {
        if let Some((head, size)) = self.peek_message(outbox)?
            && self.ahead.is_empty()
        {
            self.input.advance(size);
            (self.payload_left, self.destination) = (head.len, Destination::Caller);
            return Ok(Some(Packet::Message(head, None)));
        }
        Ok(self.ahead.pop_front())
    }

    /// Takes up to `len` bytes of the current payload, and returns their number.
    pub(super) fn take_payload(&mut self, len: usize, to: Option<&mut Vec<u8>>) -> usize {
        let count = self.input.len().min(len);
        if let Some(to) = to {
            to.extend_from_slice(&self.input[..count]);
        }
        self.input.advance(count);
        self.payload_left = self.payload_left.saturating_sub(count);
        count
    }

    /// Parses the input until no publisher waits.
    pub(super) fn read_ahead(&mut self, outbox: &mut Outbox) -> Result<(), &'static str> {
        while outbox.is_waiting() {
            let Some((head, size)) = self.peek_message(outbox)?.filter(|_| outbox.is_waiting()) else { break };
            let len = head.len;
            let budget = self.budget.as_ref().filter(|_| !self.is_skipping);
            match budget.and_then(|budget| budget.charge(head.topic.len() + len).ok()) {
                Some(charge) => self.destination = Destination::Ahead(head, Vec::with_capacity(len), charge),
                None if head.id.is_none() => self.dropped += 1,
                None if self.is_skipping => {}
                // The publisher gets an error at its time limit, which is better than a lost message.
                None if self.is_clean => break,
                None => {
                    self.is_skipping = true;
                    self.ahead.push_back(Packet::Skipped);
                }
            }
            self.input.advance(size);
            self.payload_left = len;
        }
        Ok(())
    }

    /// Gives up the current message and all further ones.
    pub(super) fn skip_all(&mut self) {
        (self.is_skipping, self.destination) = (true, Destination::Nowhere);
    }

    /// Handles all input before the next message. Returns its head, which stays in the input, and the size of that.
    fn peek_message(&mut self, outbox: &mut Outbox) -> Result<Option<(Head, usize)>, &'static str> {
        let mut destination = std::mem::take(&mut self.destination);
        match &mut destination {
            Destination::Caller => 0,
            Destination::Nowhere => self.take_payload(self.payload_left, None),
            Destination::Ahead(_, body, _) => self.take_payload(self.payload_left, Some(body)),
        };
        if self.payload_left > 0 {
            self.destination = destination;
            return Ok(None);
        }
        if let Destination::Ahead(head, body, charge) = destination {
            self.ahead.push_back(Packet::Message(head, Some(charge.attach(body))));
        }
        loop {
            let mut rest = &self.input[..];
            let Some(frame) = parse(&mut rest).transpose()? else { return Ok(None) };
            let size = self.input.len() - rest.len();
            match frame {
                Frame::Message(head) => return Ok(Some((head, size))),
                Frame::Pong => self.unanswered_pings = self.unanswered_pings.saturating_sub(1),
                Frame::Acknowledgment(kind, id) => outbox.handle_acknowledgment(kind, id),
                // Otherwise a broker could fill the queue.
                Frame::Answer(_) if self.unanswered_requests == 0 => {}
                Frame::Answer(answer) => {
                    self.unanswered_requests -= 1;
                    self.ahead.push_back(answer);
                }
            }
            self.input.advance(size);
        }
    }
}

/// Returns `None` if more input is needed.
fn parse(input: &mut &[u8]) -> Option<Result<Frame, &'static str>> {
    const MALFORMED: &str = "the broker sent a malformed packet";
    let kind = input.try_get_u8().ok()?;
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let byte = input.try_get_u8().ok()?;
        length |= usize::from(byte & 0x7f) << shift;
        match (byte < 0x80, shift) {
            (true, _) => break,
            (false, 21) => return Some(Err(MALFORMED)),
            (false, _) => {}
        }
    }
    Some(match (kind, length) {
        (PINGRESP, 0) => Ok(Frame::Pong),
        (PUBACK | PUBREC | PUBCOMP, 2) => Ok(Frame::Acknowledgment(kind, input.try_get_u16().ok()?)),
        (SUBACK, 3) => {
            let id = input.try_get_u16().ok()?;
            let code = input.try_get_u8().ok()?;
            let number = id.wrapping_sub(REQUEST_ID).into();
            let qos = (code <= 2).then_some(code);
            Ok(Frame::Answer(Packet::Subscribed { number, qos }))
        }
        (UNSUBACK, 2) => input.try_get_u16().ok().map(|_| Ok(Frame::Answer(Packet::Unsubscribed)))?,
        // At QoS 0 or 1.
        _ if kind & 0xf4 == PUBLISH => {
            let topic_len = usize::from(input.try_get_u16().ok()?);
            let has_id = kind & 2 != 0;
            let Some(len) = length.checked_sub(2 + topic_len + 2 * usize::from(has_id)) else {
                return Some(Err(MALFORMED));
            };
            let topic = String::from_utf8_lossy(input.split_off(..topic_len)?).into_owned();
            let id = if has_id { Some(input.try_get_u16().ok()?) } else { None };
            Ok(Frame::Message(Head { topic, id, is_retained: kind & 1 != 0, is_duplicate: kind & 8 != 0, len }))
        }
        _ => Err("the broker sent an unexpected packet; has another client used this client ID?"),
    })
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::{mpsc, oneshot};

    use super::super::outbox::Request;
    use super::super::{Publication, Qos};
    use super::*;
    use crate::services::broker::{Wire, account};

    #[tokio::test]
    async fn a_message_before_an_acknowledgment_is_kept_repeated_or_counted() {
        // The result: whether the publisher has its answer, the next packet, and the number of dropped messages.
        for (qos, room, is_clean, expected) in [
            (1, 4096, false, (true, "read ahead", 0)),
            (1, 0, false, (true, "skipped", 0)),
            (1, 0, true, (false, "unread", 0)),
            (0, 4096, true, (true, "read ahead", 0)),
            (0, 0, false, (true, "none", 1)),
        ] {
            let (sender, requests) = mpsc::channel(1);
            let (done, mut result) = oneshot::channel();
            let publication = Publication::new("a", Bytes::new(), Qos::AtLeastOnce).unwrap();
            assert!(sender.try_send(Request { publication, done }).is_ok());
            let mut outbox = Outbox::default();
            let mut wire = Wire::new(Box::new(tokio::io::duplex(1).0));
            outbox.requests = Some(requests);
            poll_fn(|cx| outbox.poll(cx, &mut wire)).await.unwrap();
            let budget = Some(Arc::new(Budget::for_messages(room, &account(None))));
            let mut inbox = Inbox { budget, is_clean, ..Inbox::default() };
            for byte in [PUBLISH | qos << 1, 6, 0, 1, b'a', 1, 2, 3, PUBACK, 2, 0x80, 1] {
                inbox.input.extend_from_slice(&[byte]);
                inbox.read_ahead(&mut outbox).unwrap();
            }
            let next = match inbox.next(&mut outbox).unwrap() {
                Some(Packet::Message(_, Some(body))) if body.ends_with(&[3]) => "read ahead",
                Some(Packet::Message(_, None)) => "unread",
                Some(Packet::Skipped) => "skipped",
                _ => "none",
            };
            assert_eq!((result.try_recv().is_ok(), next, inbox.dropped), expected);
        }
    }
}
