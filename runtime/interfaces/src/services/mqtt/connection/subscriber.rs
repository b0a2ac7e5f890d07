//! Receives the messages of one subscription. Those that wait stay at the broker or in the connection.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use dhow_host::Dialer;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    CLOSE_TIMEOUT, Connection, DISCONNECT, Error, Login, PACKET_ID, PUBACK, PUBLISH, TIMEOUT, header, limited, put_text,
};

const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const PINGREQ: u8 = 0xc0;
const PINGRESP: u8 = 0xd0;
/// The only return code of a refused login that is temporary.
const UNAVAILABLE: u8 = 3;
/// The time between pings if the keep-alive is off. They still detect a dead connection.
const PING_INTERVAL_DEFAULT: Duration = Duration::from_secs(600);

/// A request for a valid topic filter.
pub(crate) struct Filter(Vec<u8>);

pub(crate) struct Subscriber(Connection);

pub(crate) enum Packet {
    Subscribed {
        qos: u8,
    },
    /// Its payload must be read or skipped next.
    Message(Head),
}

pub(crate) struct Head {
    pub(crate) topic: String,
    /// `None` at QoS 0.
    pub(crate) id: Option<u16>,
    pub(crate) len: usize,
}

impl Filter {
    pub(crate) fn new(topic: &str, qos: u8) -> Result<Self, Error> {
        let levels = if topic == "#" { "" } else { topic.strip_suffix("/#").unwrap_or(topic) };
        if topic.is_empty() || levels.split('/').any(|level| level != "+" && level.contains(['+', '#', '\0'])) {
            let rule = "a topic must not be empty, `+` must be a whole level, and `#` the whole last level";
            return Err(Error::Other(rule.to_owned()));
        }
        let mut fields = PACKET_ID.to_vec();
        put_text(&mut fields, topic)?;
        fields.push(qos);
        Ok(Self([header(SUBSCRIBE, fields.len()), fields].concat()))
    }
}

impl Subscriber {
    /// Logs in and asks for the subscription. [`Error::Other`] means that the settings are wrong.
    pub(crate) async fn open(dialer: &Dialer, login: &Login, filter: &Filter) -> Result<Self, Error> {
        let mut subscriber = match Connection::log_in(dialer, login).await? {
            (connection, [_, 0]) => Self(connection),
            (_, [_, UNAVAILABLE]) => return Err(Error::ConnectionFailed(login.refusal(UNAVAILABLE))),
            (_, [_, code]) => return Err(Error::Other(login.refusal(code))),
        };
        // The messages of an old session can arrive before the answer.
        subscriber.send(&filter.0).await?;
        Ok(subscriber)
    }

    pub(crate) async fn next(&mut self) -> Result<Packet, Error> {
        loop {
            self.readable().await?;
            if let Some(packet) = limited(self.read_packet()).await? {
                return Ok(packet);
            }
        }
    }

    /// Reads a payload into `to`, or skips it. On a slow link, that may take any time as long as bytes arrive.
    pub(crate) async fn read_payload(&mut self, mut len: usize, mut to: Option<&mut Vec<u8>>) -> Result<(), Error> {
        while len > 0 {
            self.readable().await?;
            let count = self.0.wire.buffer().len().min(len);
            if let Some(to) = &mut to {
                to.extend_from_slice(&self.0.wire.buffer()[..count]);
            }
            self.0.wire.consume(count);
            len -= count;
        }
        Ok(())
    }

    pub(crate) async fn acknowledge(&mut self, head: &Head) -> Result<(), Error> {
        let Some([high, low]) = head.id.map(u16::to_be_bytes) else { return Ok(()) };
        self.send(&[PUBACK, 2, high, low]).await
    }

    /// Keeps the connection alive during `work`. If it breaks, the work goes on, and the next call reports that.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let pings = async {
            loop {
                sleep_until(self.ping_due()).await;
                if self.send(&[PINGREQ, 0]).await.is_err() {
                    return std::future::pending::<Infallible>().await;
                }
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = pings => match never {},
        }
    }

    /// Lets the broker close first. Closing with unread messages is a reset, which could destroy the last acknowledgment.
    pub(crate) async fn close(mut self) {
        let close = async {
            self.send(&[DISCONNECT, 0]).await?;
            self.read_payload(usize::MAX, None).await
        };
        let _closed = timeout(CLOSE_TIMEOUT, close).await;
    }

    /// Waits for input. Fails if none follows a ping in time.
    async fn readable(&mut self) -> Result<(), Error> {
        // A connection between Pods never makes its reader yield.
        tokio::task::coop::consume_budget().await;
        let mut first_ping = None::<Instant>;
        loop {
            let due = first_ping.map_or(self.ping_due(), |at| self.ping_due().min(at + TIMEOUT));
            let reason = tokio::select! {
                biased;
                () = sleep_until(due) => first_ping.filter(|at| at.elapsed() >= TIMEOUT).map(|_| "the broker did not answer a ping".to_owned()),
                input = self.0.wire.fill_buf() => match input {
                    Ok([]) => Some("the broker closed the connection".to_owned()),
                    Ok(_) => return Ok(()),
                    Err(error) => Some(error.to_string()),
                },
            };
            if let Some(reason) = reason {
                return Err(Error::ConnectionFailed(reason));
            }
            self.send(&[PINGREQ, 0]).await?;
            first_ping.get_or_insert_with(Instant::now);
        }
    }

    async fn read_packet(&mut self) -> io::Result<Option<Packet>> {
        let (kind, length) = (self.0.wire.read_u8().await?, self.0.read_length().await?);
        let mut fields = (&mut self.0.wire).take(length);
        match (kind, length) {
            (PINGRESP, 0) => Ok(None),
            (SUBACK, 3) => match (fields.read_u16().await?, fields.read_u8().await?) {
                (_, qos @ 0..=2) => Ok(Some(Packet::Subscribed { qos })),
                _ => Err(io::Error::other("the broker refused the subscription; check the user's permissions")),
            },
            // At QoS 0 or 1.
            _ if kind & 0xf4 == PUBLISH => {
                let topic_len = fields.read_u16().await?;
                let mut topic = vec![0_u8; topic_len.into()];
                fields.read_exact(&mut topic).await?;
                let id = if kind & 2 == 0 { None } else { Some(fields.read_u16().await?) };
                let topic = String::from_utf8_lossy(&topic).into_owned();
                Ok(Some(Packet::Message(Head { topic, id, len: fields.limit() as usize })))
            }
            _ => Err(io::Error::other("the broker sent an unexpected packet; has another client used this client ID?")),
        }
    }

    fn ping_due(&self) -> Instant {
        self.0.last_sent + if self.0.keep_alive.is_zero() { PING_INTERVAL_DEFAULT } else { self.0.keep_alive * 3 / 4 }
    }

    async fn send(&mut self, packet: &[u8]) -> Result<(), Error> {
        self.0.last_sent = Instant::now();
        limited(async {
            self.0.wire.write_all(packet).await?;
            self.0.wire.flush().await
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{BufReader, DuplexStream};

    use super::*;
    use crate::services::broker::{Wire, direct_route};

    fn subscriber() -> (Subscriber, DuplexStream) {
        let (client, broker) = tokio::io::duplex(1024);
        let (wire, keep_alive): (Wire, _) = (BufReader::new(Box::new(client)), Duration::from_secs(20));
        (Subscriber(Connection { wire, route: direct_route(), keep_alive, last_sent: Instant::now() }), broker)
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_or_faulty_broker_is_an_error() {
        for (input, expected) in [
            (&[PINGRESP, 0][..], "did not answer a ping"),
            (&[SUBACK, 3, 0, 1, 0x80], "refused the subscription"),
            (&[PUBLISH, 9, 0], "did not respond"),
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
    async fn pings_go_on_during_a_slow_handler() {
        let ((mut subscriber, mut broker), mut sent) = (subscriber(), Vec::new());
        subscriber.during(tokio::time::sleep(Duration::from_secs(50))).await;
        drop(subscriber);
        broker.read_to_end(&mut sent).await.unwrap();
        assert_eq!(sent, [PINGREQ, 0].repeat(3));
    }
}
