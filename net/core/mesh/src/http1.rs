//! Follows the HTTP/1 exchanges of one connection from the bytes that its server reads and writes.
//!
//! The observer allocates nothing, and its events do not depend on how the bytes are split. It frames both directions,
//! so a body is never taken for a message. At anything doubtful it gives up for good.

mod framing;
#[cfg(test)]
mod tests;

use framing::{Body, Doubt, Framer, Part};

/// Maximum length of a method. The longest registered one has 17 letters.
const METHOD_BYTES_MAX: usize = 20;

/// An event observed in the bytes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The server has read a request line.
    Request,
    /// It has written the head of a final response with this status. A response with 101 never ends.
    Response(u16),
    /// It has completed a response, and owes another.
    Complete,
    /// It has completed the responses to all requests.
    Idle,
    /// The connection cannot be read as HTTP/1. No event follows.
    Opaque,
}

/// The state of one connection.
#[derive(Debug, Default)]
pub struct Observer {
    requests: Framer,
    responses: Framer,
    /// Requests whose final response has not begun.
    unanswered: u64,
    /// A bit for each of those that is a `HEAD`, the oldest lowest.
    heads: u64,
    /// The status of the current response.
    status: u16,
    /// Whether the last request was read before the end of the previous response.
    is_pipelined: bool,
    /// Whether the current response declares no end.
    ends_with_close: bool,
    /// Whether the current response declares its length.
    has_length: bool,
    has_stopped: bool,
}

impl Observer {
    /// Takes bytes that the server has read.
    pub fn handle_received(&mut self, bytes: &[u8], mut emit: impl FnMut(Event)) {
        if !self.has_stopped && self.follow_requests(bytes, &mut emit).is_err() {
            self.has_stopped = true;
            emit(Event::Opaque);
        }
    }

    /// Takes bytes that the server has written.
    pub fn handle_sent(&mut self, bytes: &[u8], mut emit: impl FnMut(Event)) {
        if !self.has_stopped && self.follow_responses(bytes, &mut emit).is_err() {
            self.has_stopped = true;
            emit(Event::Opaque);
        }
    }

    /// Whether closing now would drop a request. A server may close on one that is pipelined or lacks its head.
    pub fn owes_response(&self) -> bool {
        !self.has_stopped && self.unanswered > 0 && !self.is_pipelined && !self.requests.is_in_head()
    }

    /// Whether closing now would complete the current response. Any other that has begun would be cut short.
    pub fn ends_with_close(&self) -> bool {
        self.ends_with_close
    }

    /// Whether the current response declares its length, which an event stream cannot.
    pub fn has_length(&self) -> bool {
        self.has_length
    }

    /// Whether the server has read the last request to its end.
    pub fn is_request_complete(&self) -> bool {
        self.requests.is_between_messages()
    }

    fn follow_requests(&mut self, mut bytes: &[u8], emit: &mut impl FnMut(Event)) -> Result<(), Doubt> {
        while let Some(part) = self.requests.next(&mut bytes)? {
            match part {
                Part::Unfinished(b"\r") | Part::Start(b"") | Part::End => {}
                Part::Unfinished(line) => _ = method(line)?,
                Part::Start(line) => {
                    match method(line)? {
                        _ if !line.ends_with(b" HTTP/1.1") && !line.ends_with(b" HTTP/1.0") => return Err(Doubt),
                        b"HEAD" if self.unanswered < u64::BITS.into() => self.heads |= 1 << self.unanswered,
                        b"HEAD" | b"CONNECT" => return Err(Doubt),
                        _ => {}
                    }
                    self.is_pipelined = self.unanswered > 0 || !self.responses.is_between_messages();
                    self.unanswered += 1;
                    emit(Event::Request);
                }
                Part::Head(body) => self.requests.begin_body(body.unwrap_or(Body::Length(0))),
            }
        }
        Ok(())
    }

    fn follow_responses(&mut self, mut bytes: &[u8], emit: &mut impl FnMut(Event)) -> Result<(), Doubt> {
        while let Some(part) = self.responses.next(&mut bytes)? {
            match part {
                Part::Unfinished(_) | Part::Start(_) if self.unanswered == 0 => return Err(Doubt),
                Part::Unfinished(line) if line.iter().zip(b"HTTP/1.").all(|(a, b)| a == b) => {}
                Part::Unfinished(_) => return Err(Doubt),
                Part::Start(line) => self.status = status(line).ok_or(Doubt)?,
                Part::Head(_) if self.status == 101 => {
                    self.has_stopped = true;
                    emit(Event::Response(self.status));
                    break;
                }
                Part::Head(_) if self.status < 200 => self.responses.begin_body(Body::Length(0)),
                Part::Head(body) => {
                    let is_empty = self.heads & 1 == 1 || matches!(self.status, 204 | 304);
                    let body = if is_empty { Body::Length(0) } else { body.unwrap_or(Body::UntilClose) };
                    self.ends_with_close = body == Body::UntilClose;
                    self.has_length = matches!(body, Body::Length(_));
                    self.responses.begin_body(body);
                    self.heads >>= 1;
                    self.unanswered -= 1;
                    emit(Event::Response(self.status));
                }
                Part::End if self.unanswered == 0 => emit(Event::Idle),
                Part::End if self.status >= 200 => emit(Event::Complete),
                Part::End => {}
            }
        }
        Ok(())
    }
}

/// Returns the method of a request line, or as much of it as an unfinished line has.
fn method(line: &[u8]) -> Result<&[u8], Doubt> {
    let len = line.iter().take(METHOD_BYTES_MAX).take_while(|byte| matches!(byte, b'A'..=b'Z' | b'-')).count();
    if len > 0 && matches!(line.get(len), None | Some(b' ')) { Ok(&line[..len]) } else { Err(Doubt) }
}

fn status(line: &[u8]) -> Option<u16> {
    let rest = line.strip_prefix(b"HTTP/1.1 ").or_else(|| line.strip_prefix(b"HTTP/1.0 "))?;
    let (digits, [] | [b' ', ..]) = rest.split_at_checked(3)? else { return None };
    u16::try_from(framing::number(digits, 10)?).ok().filter(|status| *status >= 100)
}
