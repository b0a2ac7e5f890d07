//! One connection to a Redis server. The `redis` crate encodes commands and decodes rare values. This module reads a
//! reply element by element, so that its size is limited and a long one can be interrupted.

use std::io;
use std::time::Duration;

use dhow_host::{DialError, Dialer, Route};
use redis::{Cmd, PushKind, Value};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

pub(crate) use super::address::Address;
use crate::services::broker::{Budget, Charge, OverBudget, Wire, is_quiet, read_line};
use crate::services::pool::{self, Exhausted};

/// The time limit for a command and its reply, also for a blocking command. The connection is then closed.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest status or error line of a reply.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The cost of an element of a reply in addition to its bytes: its decoded form, and its form for the guest.
const ELEMENT_BYTES: usize = 128;
/// Maximum nesting of a reply's arrays. Dropping them is recursive, and happens on the guest's stack.
const DEPTH_MAX: usize = 16;
/// The errors of a server that is not the primary, or has just stopped being it.
const DEMOTED: [&[u8]; 3] = [b"-READONLY", b"-MASTERDOWN", b"-UNBLOCKED"];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{0}")]
    Address(String),
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
    #[error("the Redis connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("Redis did not reply within {} s", COMMAND_TIMEOUT.as_secs())]
    TimedOut,
    /// An error reply. The connection remains usable.
    #[error("{0}")]
    Server(String),
    #[error("Redis sent an unexpected reply: {0}")]
    Reply(String),
    #[error("the connection was closed after an earlier failure; open another one")]
    Closed,
}

pub(crate) struct Connection {
    wire: Wire,
    pub(super) route: Route,
}

impl pool::Connection for Connection {
    type Key = Address;

    async fn is_usable(&mut self) -> bool {
        self.route.is_reusable() && is_quiet(&mut self.wire)
    }
}

impl Connection {
    /// Connects, logs in and selects the database.
    pub(crate) async fn open(dialer: &Dialer, address: &Address, budget: &Budget) -> Result<Self, Failure> {
        let Address { endpoint, database, is_resp3, .. } = address;
        let (wire, route) = address.connect(dialer).await?;
        let mut connection = Self { wire, route };
        let mut charge = budget.charge(0)?;
        if let Some(password) = &endpoint.password {
            let user = Some(&endpoint.user).filter(|user| !user.is_empty());
            connection.call(redis::cmd("AUTH").arg(user).arg(password), &mut charge).await?;
        }
        if *is_resp3 {
            connection.call(redis::cmd("HELLO").arg(3), &mut charge).await?;
        }
        if *database != 0 {
            connection.call(redis::cmd("SELECT").arg(database), &mut charge).await?;
        }
        Ok(connection)
    }

    /// Runs a command. After any failure but [`Failure::Server`], the connection must be dropped.
    pub(crate) async fn call(&mut self, command: &Cmd, charge: &mut Charge) -> Result<Value, Failure> {
        let exchange = async {
            self.send(command).await?;
            self.read(charge).await
        };
        timeout(COMMAND_TIMEOUT, exchange).await.map_err(|_| Failure::TimedOut)?
    }

    pub(super) async fn send(&mut self, command: &Cmd) -> io::Result<()> {
        self.wire.write_all(&command.get_packed_command()).await?;
        self.wire.flush().await
    }

    /// Waits until there is something to read. It is cancel-safe.
    pub(super) async fn readable(&mut self) -> Result<(), Failure> {
        self.wire.fill_buf().await?;
        Ok(())
    }

    /// Reads one reply.
    pub(super) async fn read(&mut self, charge: &mut Charge) -> Result<Value, Failure> {
        let not_resp = || Failure::Reply("not RESP".to_owned());
        let mut open = Vec::<Aggregate>::new();
        let mut first_error = None;
        loop {
            let line = read_line(&mut self.wire, LINE_BYTES_MAX).await?;
            if DEMOTED.iter().any(|code| line.starts_with(code)) {
                self.route.expire();
            }
            let Follows { bytes, elements } = follows(&line).ok_or_else(not_resp)?;
            charge.grow(bytes.saturating_add(line.len() + ELEMENT_BYTES))?;
            if elements > 0 {
                if open.len() == DEPTH_MAX {
                    return Err(Failure::Reply(format!("it is nested more than {DEPTH_MAX} levels deep")));
                }
                open.push(Aggregate { kind: line[0], len: elements, values: Vec::new() });
                continue;
            }
            let mut content = Vec::new();
            if bytes > 0 && (&mut self.wire).take(bytes as u64).read_to_end(&mut content).await? < bytes {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            let mut value = decode(&line, content).ok_or_else(not_resp)?.extract_error().unwrap_or_else(|error| {
                first_error.get_or_insert_with(|| Failure::Server(error.to_string()));
                Value::Nil
            });
            loop {
                let Some(innermost) = open.last_mut() else { return first_error.map_or(Ok(value), Err) };
                innermost.values.push(value);
                let Some(complete) = open.pop_if(|innermost| innermost.values.len() == innermost.len) else { break };
                value = complete.into_value();
            }
        }
    }
}

/// An array, set, map or push whose elements are being read.
struct Aggregate {
    /// The first byte of its line.
    kind: u8,
    len: usize,
    values: Vec<Value>,
}

impl Aggregate {
    fn into_value(self) -> Value {
        let mut values = self.values;
        match self.kind {
            b'~' => Value::Set(values),
            b'%' => {
                let mut values = values.into_iter();
                Value::Map(std::iter::from_fn(|| values.next().zip(values.next())).collect())
            }
            b'>' => {
                // Only triggers look at pushes, and only at messages.
                let is_message = matches!(values.remove(0), Value::BulkString(kind) if kind == b"message");
                Value::Push {
                    kind: if is_message { PushKind::Message } else { PushKind::Other(String::new()) },
                    data: values,
                }
            }
            _ => Value::Array(values),
        }
    }
}

/// Decodes an element that has no elements, from its first line and the bytes that follow.
fn decode(line: &[u8], mut content: Vec<u8>) -> Option<Value> {
    match line {
        [b'$', ..] if content.ends_with(b"\r\n") => {
            content.truncate(content.len() - 2);
            Some(Value::BulkString(content))
        }
        b"$-1" => Some(Value::Nil),
        b"+OK" => Some(Value::Okay),
        [b':', digits @ ..] => str::from_utf8(digits).ok()?.trim().parse().ok().map(Value::Int),
        _ => redis::parse_redis_value(&[line, b"\r\n", &content].concat()).ok(),
    }
}

/// The content of an element of a reply after its first line.
struct Follows {
    bytes: usize,
    elements: usize,
}

fn follows(line: &[u8]) -> Option<Follows> {
    let (kind, rest) = line.split_first()?;
    let length = || str::from_utf8(rest).ok()?.parse::<usize>().ok();
    let (bytes, elements) = match kind {
        b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => (0, 0),
        b'$' | b'*' if rest == b"-1" => (0, 0),
        b'$' | b'!' | b'=' => (length()?.checked_add(2)?, 0),
        b'*' | b'~' | b'>' => (0, length()?),
        b'%' => (0, length()?.checked_mul(2)?),
        _ => return None,
    };
    Some(Follows { bytes, elements })
}

#[cfg(test)]
mod tests {
    use tokio::io::BufReader;

    use super::*;
    use crate::services::broker::{BUDGET_BYTES, account};

    #[tokio::test(start_paused = true)]
    async fn replies_are_bounded_in_size_and_time() {
        let nested = |depth| "*1\r\n".repeat(depth) + ":1\r\n";
        let budget = Budget::for_messages(BUDGET_BYTES, &account(None));
        let long_line = "+".repeat(LINE_BYTES_MAX + 3);
        for (reply, expected) in [
            ("*3\r\n$2\r\n\r\n\r\n*-1\r\n%1\r\n+a\r\n:1\r\n", "array("),
            ("-WRONGTYPE no\r\n", "WRONGTYPE"),
            ("$999999999\r\n", "exceed the limit of 128 MiB"),
            ("*2\r\n:1\r\n", "did not reply within 60 s"),
            ("HTTP/1.1 400 Bad Request\r\n", "not RESP"),
            (&nested(DEPTH_MAX), "array("),
            (&nested(DEPTH_MAX + 1), "nested more than 16"),
            (&long_line, "overlong line"),
        ] {
            let (client, mut server) = tokio::io::duplex(1 << 20);
            server.write_all(reply.as_bytes()).await.unwrap();
            let mut connection =
                Connection { wire: BufReader::new(Box::new(client)), route: crate::services::broker::direct_route() };
            let result = connection.call(&redis::cmd("PING"), &mut budget.charge(0).unwrap()).await;
            let shown = result.map_or_else(|error| error.to_string(), |value| format!("{value:?}"));
            assert!(shown.contains(expected), "{reply:.40}: {shown}");
        }
    }

    #[tokio::test]
    async fn replies_are_decoded_as_by_the_library() {
        let budget = Budget::for_messages(BUDGET_BYTES, &account(None));
        for reply in [
            "*6\r\n$0\r\n\r\n$-1\r\n*0\r\n*-1\r\n:-7\r\n*1\r\n*2\r\n+OK\r\n+other\r\n",
            "%2\r\n+a\r\n~2\r\n,1.5\r\n#t\r\n$1\r\nb\r\n*3\r\n_\r\n(12\r\n=5\r\ntxt:x\r\n",
            ">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n",
            "*3\r\n:1\r\n-ERR first\r\n!10\r\nERR second\r\n",
        ] {
            let (client, mut server) = tokio::io::duplex(1 << 10);
            server.write_all(reply.as_bytes()).await.unwrap();
            let mut connection =
                Connection { wire: BufReader::new(Box::new(client)), route: crate::services::broker::direct_route() };
            let read = connection.read(&mut budget.charge(0).unwrap()).await.map_err(|error| error.to_string());
            let expected = redis::parse_redis_value(reply.as_bytes()).unwrap().extract_error();
            assert_eq!(read, expected.map_err(|error| error.to_string()));
            assert!(is_quiet(&mut connection.wire), "{reply}");
        }
    }
}
