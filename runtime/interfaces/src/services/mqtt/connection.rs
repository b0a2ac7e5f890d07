//! An MQTT 3.1.1 client that publishes one message at a time. [`subscriber`] adds the receiving side.

mod inbox;
pub(super) mod outbox;
pub(super) mod subscriber;

use std::io;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use dhow_host::{Dialer, Route};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Error, Qos};
use crate::services::broker::{Endpoint, Scheme, Wire, is_quiet};
use crate::services::pool;

/// The time limit for a login, and for a message and its acknowledgments. The connection is then closed.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// How long after its last message a connection that is being replaced waits for the broker to close it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a failing message is retried, by default, before later ones are delivered. It is longer than a minute, so
/// that an outage of a minute keeps the order. The broker's queue grows meanwhile.
const SET_ASIDE_AFTER: Duration = Duration::from_secs(75);

const SCHEMES: &[Scheme] = &[
    Scheme { name: "mqtt", default_port: 1883, is_tls: false },
    Scheme { name: "tcp", default_port: 1883, is_tls: false },
    Scheme { name: "mqtts", default_port: 8883, is_tls: true },
    Scheme { name: "ssl", default_port: 8883, is_tls: true },
];

/// Numeric options of Spin's client that have no effect, because this one neither queues nor stores messages. The
/// argument of `open` replaces `keep_alive_secs`, as in Spin.
const TUNING_OPTIONS: [&str; 6] = [
    "inflight_num",
    "keep_alive_secs",
    "max_incoming_packet_size_bytes",
    "max_request_batch_num",
    "pending_throttle_usecs",
    "request_channel_capacity_num",
];

// The first byte of each packet.
const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;
const DISCONNECT: u8 = 0xe0;

/// The packet identifier of all messages of QoS 2, of which one is in flight at a time.
const QOS_2_ID: u16 = 1;
/// The first identifier for requests to subscribe and unsubscribe.
const REQUEST_ID: u16 = 2;
/// The first identifier for messages of QoS 1.
const QOS_1_ID: u16 = 0x8000;
/// Ends an exchange of QoS 2. It also precedes the first one in a resumed session: if the last connection broke during
/// an exchange, the broker would take the message for a duplicate.
const RELEASE: [u8; 4] = [PUBREL, 2, 0, QOS_2_ID as u8];

/// Everything that a connection is opened with.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Login {
    pub(super) endpoint: Endpoint,
    /// Identifies the client certificate, if the connection presents one.
    pub(super) certificate: Option<PathBuf>,
    /// Empty if the broker assigns one.
    pub(super) client_id: String,
    keep_alive_secs: u16,
    /// `None` for the default: a subscriber has a persistent session, and a publisher only resumes one.
    pub(super) is_clean: Option<bool>,
    /// Maximum attempts before a trigger drops a message. Without it, a message that fails is set aside.
    pub(super) attempts_max: Option<NonZeroU32>,
    /// How long later messages wait for one that fails.
    pub(super) set_aside_after: Duration,
    packet_bytes_max: usize,
}

/// The arguments of `connection.open`.
pub(super) struct OpenArguments {
    /// `mqtt[s]://host[:port][?options]`
    pub(super) address: String,
    pub(super) user: String,
    pub(super) password: String,
    pub(super) keep_alive_secs: u64,
}

impl Login {
    pub(super) fn new(
        OpenArguments { address, user, password, keep_alive_secs }: OpenArguments,
        certificate: Option<PathBuf>,
    ) -> Result<Self, Error> {
        let (mut endpoint, url) = Endpoint::parse(&address, SCHEMES).map_err(|_| Error::InvalidAddress)?;
        if !user.is_empty() {
            (endpoint.user, endpoint.password) = (user, Some(password).filter(|password| !password.is_empty()));
        }
        let mut client_id = String::new();
        let mut is_clean = None;
        let mut packet_bytes_max = usize::MAX;
        let mut attempts_max = None;
        let mut set_aside_after = SET_ASIDE_AFTER;
        for (name, value) in url.query_pairs() {
            match (&*name, &*value) {
                ("client_id", _) => client_id = value.into_owned(),
                ("clean_session", flag) => is_clean = Some(flag.parse::<bool>().map_err(|_| Error::InvalidAddress)?),
                ("max_attempts", count) => {
                    attempts_max = Some(count.parse::<NonZeroU32>().map_err(|_| Error::InvalidAddress)?)
                }
                ("set_aside_after_secs", secs) => {
                    set_aside_after = Duration::from_secs(secs.parse().map_err(|_| Error::InvalidAddress)?);
                }
                ("max_outgoing_packet_size_bytes", bytes) => {
                    packet_bytes_max = bytes.parse().map_err(|_| Error::InvalidAddress)?;
                }
                (name, _) if TUNING_OPTIONS.contains(&name) => {}
                _ => return Err(Error::Other(format!("the MQTT option `{name}={value}` is not supported"))),
            }
        }
        if is_clean == Some(false) && client_id.is_empty() {
            return Err(Error::Other("`clean_session=false` needs a `client_id`".to_owned()));
        }
        let keep_alive_secs = keep_alive_secs.try_into().unwrap_or(u16::MAX);
        let certificate = certificate.filter(|_| endpoint.is_tls);
        let login = Self {
            endpoint,
            certificate,
            client_id,
            keep_alive_secs,
            is_clean,
            attempts_max,
            set_aside_after,
            packet_bytes_max,
        };
        login.packet()?;
        Ok(login)
    }

    /// The same login with `clean_session=false`.
    pub(super) fn persistent(&self) -> Self {
        Self { is_clean: Some(false), ..self.clone() }
    }

    /// The same login without the options in which the users of one connection may differ.
    pub(super) fn pool_key(&self) -> Self {
        let is_clean = self.is_clean.or(Some(true));
        Self {
            is_clean,
            keep_alive_secs: 0,
            attempts_max: None,
            set_aside_after: Duration::ZERO,
            packet_bytes_max: 0,
            ..self.clone()
        }
    }

    /// The memory that it holds.
    pub(super) fn size(&self) -> usize {
        let Endpoint { host, user, password, .. } = &self.endpoint;
        host.len() + user.len() + password.as_ref().map_or(0, String::len) + self.client_id.len()
    }

    pub(super) fn check_size(&self, Publication { head, payload, .. }: &Publication) -> Result<(), Error> {
        let bytes = head.len() + payload.len();
        let max = self.packet_bytes_max;
        match bytes <= max {
            true => Ok(()),
            false => Err(Error::Other(format!("{bytes} bytes exceed `max_outgoing_packet_size_bytes={max}`"))),
        }
    }

    fn refusal(&self, code: u8) -> String {
        let reason = match code {
            1 => "it does not support MQTT 3.1.1",
            2 => "the `client_id` in the address is missing or invalid",
            4 => "the user name or password is wrong",
            5 => "the client is not authorized",
            _ => "it is unavailable",
        };
        format!("{} refused the connection: {reason}", self.endpoint)
    }

    fn packet(&self) -> Result<Vec<u8>, Error> {
        let user = Some(&self.endpoint.user).filter(|user| !user.is_empty());
        let password = user.and(self.endpoint.password.as_ref());
        let flags = u8::from(user.is_some()) << 7
            | u8::from(password.is_some()) << 6
            | u8::from(self.is_clean != Some(false)) << 1;
        let mut body = b"\0\x04MQTT\x04".to_vec();
        body.push(flags);
        body.extend(self.keep_alive_secs.to_be_bytes());
        for text in [Some(&self.client_id), user, password].into_iter().flatten() {
            put_text(&mut body, text)?;
        }
        Ok([header(CONNECT, body.len()), body].concat())
    }
}

/// A message whose topic is valid.
#[derive(Clone)]
pub(crate) struct Publication {
    /// It ends with the packet identifier, unless the QoS is 0.
    head: Vec<u8>,
    payload: Bytes,
    pub(super) qos: Qos,
}

impl Publication {
    pub(super) fn new(topic: &str, payload: Bytes, qos: Qos) -> Result<Self, Error> {
        if topic.is_empty() || topic.contains(['+', '#', '\0']) {
            return Err(Error::Other("a topic must not be empty or contain wildcards".to_owned()));
        }
        let mut fields = Vec::new();
        put_text(&mut fields, topic)?;
        match qos {
            Qos::AtMostOnce => {}
            Qos::AtLeastOnce => fields.extend(QOS_1_ID.to_be_bytes()),
            Qos::ExactlyOnce => fields.extend(QOS_2_ID.to_be_bytes()),
        }
        let head = [header(PUBLISH | (qos as u8) << 1, fields.len() + payload.len()), fields].concat();
        Ok(Self { head, payload, qos })
    }
}

pub(super) struct Connection {
    wire: Wire,
    route: Route,
    keep_alive: Duration,
    last_sent: Instant,
    /// Whether the broker had a session for the client ID.
    pub(super) is_resumed: bool,
    /// Whether it has sent [`RELEASE`].
    has_released: bool,
}

impl pool::Connection for Connection {
    type Key = Login;

    /// Idle connections send no pings, so one is not reused after the time at which the broker expects a ping.
    async fn is_usable(&mut self) -> bool {
        let is_alive = self.keep_alive.is_zero() || self.last_sent.elapsed() < self.keep_alive;
        if is_alive && self.route.is_reusable() && is_quiet(&mut self.wire) {
            return true;
        }
        self.close().await;
        false
    }
}

impl Connection {
    fn new(wire: Wire, route: Route, keep_alive: Duration) -> Self {
        Self { wire, route, keep_alive, last_sent: Instant::now(), is_resumed: false, has_released: false }
    }

    pub(super) async fn open(dialer: &Dialer, login: &Login) -> Result<Self, Error> {
        match Self::log_in(dialer, login).await? {
            (connection, 0) => Ok(connection),
            (_, code) => Err(Error::ConnectionFailed(login.refusal(code))),
        }
    }

    /// Without this, the next connection could overtake unacknowledged messages, or cut them off by its client ID.
    pub(super) async fn close(&mut self) {
        let _closed = timeout_at(self.last_sent + CLOSE_TIMEOUT, self.exchange(&[DISCONNECT, 0], DISCONNECT)).await;
    }

    /// Also returns the broker's return code.
    async fn log_in(dialer: &Dialer, login: &Login) -> Result<(Self, u8), Error> {
        let (wire, route) =
            login.endpoint.connect(dialer).await.map_err(|error| Error::ConnectionFailed(error.to_string()))?;
        let keep_alive = Duration::from_secs(login.keep_alive_secs.into());
        let mut connection = Self::new(wire, route, keep_alive);
        let packet = login.packet()?;
        let [session, code] = limited(connection.exchange(&packet, CONNACK)).await?;
        connection.is_resumed = session & 1 != 0;
        Ok((connection, code))
    }

    /// Returns when the broker has acknowledged the message, as far as its QoS requires.
    pub(super) async fn publish(&mut self, Publication { head, payload, qos }: &Publication) -> Result<(), Error> {
        self.last_sent = Instant::now();
        limited(async {
            if *qos == Qos::ExactlyOnce && self.is_resumed && !std::mem::replace(&mut self.has_released, true) {
                self.exchange(&RELEASE, PUBCOMP).await?;
            }
            self.wire.write_all(head).await?;
            self.wire.write_all(payload).await?;
            match qos {
                Qos::AtMostOnce => self.wire.flush().await,
                Qos::AtLeastOnce => self.exchange(&[], PUBACK).await.map(drop),
                Qos::ExactlyOnce => {
                    self.exchange(&[], PUBREC).await?;
                    self.exchange(&RELEASE, PUBCOMP).await.map(drop)
                }
            }
        })
        .await
    }

    /// Sends bytes and reads the answer. All answers to a publisher have two bytes of content.
    async fn exchange(&mut self, bytes: &[u8], expected: u8) -> io::Result<[u8; 2]> {
        self.wire.write_all(bytes).await?;
        self.wire.flush().await?;
        loop {
            // A connection between Pods never makes its reader yield.
            tokio::task::coop::consume_budget().await;
            match (self.wire.read_u8().await?, self.read_length().await?) {
                (kind, 2) if kind == expected => return Ok(self.wire.read_u16().await?.to_be_bytes()),
                // Another client has subscribed in this session. Without an acknowledgment, its messages stay there.
                (kind, length) if kind & 0xf0 == PUBLISH || kind == PUBREL => {
                    tokio::io::copy(&mut (&mut self.wire).take(length), &mut tokio::io::sink()).await?;
                }
                _ => return Err(io::Error::other("the broker sent an unexpected packet")),
            }
        }
    }

    async fn read_length(&mut self) -> io::Result<u64> {
        let mut length = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.wire.read_u8().await?;
            length |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(length);
            }
        }
        Err(io::Error::other("the broker sent a malformed packet"))
    }
}

async fn limited<T>(work: impl Future<Output = io::Result<T>>) -> Result<T, Error> {
    let reason = match timeout(TIMEOUT, work).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => "the broker closed the connection".to_owned(),
        Ok(Err(error)) => dhow_host::explain_tls(&error),
        Err(_) => return Err(timed_out()),
    };
    Err(Error::ConnectionFailed(reason))
}

pub(super) fn timed_out() -> Error {
    Error::ConnectionFailed(format!("the broker did not respond within {} s", TIMEOUT.as_secs()))
}

/// The fixed header. The memory budget keeps `length` below the protocol's limit of 256 MiB.
fn header(first: u8, length: usize) -> Vec<u8> {
    let mut bytes = vec![first];
    dhow_types::put_varint(&mut bytes, length as u64);
    bytes
}

fn put_text(bytes: &mut Vec<u8>, text: &str) -> Result<(), Error> {
    let too_long = |_| Error::Other("a topic, user name or password is longer than 65,535 bytes".to_owned());
    bytes.extend(u16::try_from(text.len()).map_err(too_long)?.to_be_bytes());
    bytes.extend(text.as_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::BufReader;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_does_not_acknowledge_is_an_error() {
        for (answer, size, expected) in [
            (&[PUBACK, 2, 0, 1][..], 1, "Ok"),
            (&[PUBREC, 2, 0, 1], 1, "unexpected packet"),
            (&[], 1, "did not respond within 30 s"),
            (&[PUBACK, 2, 0, 1], 1 << 20, "did not respond within 30 s"),
        ] {
            let (client, mut broker) = tokio::io::duplex(1024);
            broker.write_all(answer).await.unwrap();
            let wire: Wire = BufReader::new(Box::new(client));
            let mut connection = Connection::new(wire, crate::services::broker::direct_route(), Duration::ZERO);
            let result =
                connection.publish(&Publication::new("a", vec![0; size].into(), Qos::AtLeastOnce).unwrap()).await;
            assert!(format!("{result:?}").contains(expected), "{result:?}");
        }
    }
}
