//! Heartbeats on quiet links: one small datagram that keeps the link and NAT mappings open, and shows that a node lives.
//!
//! Layout: the byte 7, two bytes of interval in seconds (big-endian), and one byte that is 1 if the node is healthy.
//! Control nodes of earlier releases ignore it.

use crate::connection::Connection;
use bytes::Bytes;
use std::time::Duration;

/// The first byte, which no other datagram on a link to a control node has.
const KIND: u8 = 7;
/// Time in which QUIC notices a lost packet on a slow link. It does not repeat datagrams.
const LOSS_NOTICED: Duration = Duration::from_secs(3);
/// Lost packets that suggest an outage: a heartbeat, and a probe that followed it.
const OUTAGE_PACKETS: u64 = 2;
/// The interval of looks at a link's counters, which cost no traffic.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A node's sign of life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Time until the next one, in whole seconds and at least one.
    pub interval: Duration,
    /// True if the node can also reach the API. If not, the heartbeat only keeps the link open.
    pub is_healthy: bool,
}

impl Heartbeat {
    fn encode(self) -> Bytes {
        let [high, low] = u16::try_from(self.interval.as_secs()).unwrap_or(u16::MAX).to_be_bytes();
        Bytes::from(vec![KIND, high, low, self.is_healthy.into()])
    }

    /// Skips bytes after the known fields, which are for later releases.
    pub(crate) fn decode(datagram: &[u8]) -> Option<Self> {
        let [KIND, high, low, health, ..] = *datagram else { return None };
        let seconds = u16::from_be_bytes([high, low]).max(1);
        Some(Self { interval: Duration::from_secs(seconds.into()), is_healthy: health == 1 })
    }

    /// Sends the heartbeat, and returns when the next one is due: after the interval, or soon after a packet was lost.
    pub async fn send(self, connection: &Connection) {
        let lost = connection.lost();
        if let Err(error) = connection.send_datagram(self.encode()) {
            tracing::trace!(peer = connection.peer(), %error, "sending a heartbeat failed");
        }
        tokio::time::sleep(self.interval.min(LOSS_NOTICED)).await;
        if connection.lost() == lost {
            tokio::time::sleep(self.interval.saturating_sub(LOSS_NOTICED)).await;
        }
    }
}

impl Connection {
    /// Waits until the link has survived an outage or a change of this side's address, counted from this call. A TCP
    /// connection over the same network may not have.
    pub fn interruption(&self) -> impl Future<Output = ()> + Send + '_ {
        let lost = self.lost();
        let challenges = self.path_challenges();
        async move {
            while self.lost() < lost + OUTAGE_PACKETS && self.path_challenges() == challenges {
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Endpoint;
    use crate::unread::tests::identity;

    /// Returns the endpoints of a node and a control node, and their ends of a link.
    async fn quiet_link() -> ([Endpoint; 2], [Connection; 2]) {
        let tls = identity();
        let runtime = tokio::runtime::Handle::current();
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let control = Endpoint::on(socket, &tls, move |_| runtime.clone()).unwrap();
        let node = Endpoint::bind("127.0.0.1:0".parse().unwrap(), &tls).unwrap();
        let (here, there) =
            tokio::join!(node.connect_quiet(control.local_addr(), "n", Duration::ZERO), control.accept());
        ([node, control], [here.unwrap(), there.unwrap()])
    }

    #[tokio::test]
    async fn a_new_address_is_an_interruption() {
        let ([node, _control], [here, there]) = quiet_link().await;
        // An address can change only after the handshake, which a datagram in each direction confirms.
        for (from, to) in [(&here, &there), (&there, &here)] {
            from.ping();
            to.recv_datagram().await.unwrap();
        }
        let interruption = here.interruption();
        node.move_to([127, 0, 0, 2].into()).unwrap();
        tokio::time::timeout(Duration::from_secs(25), interruption).await.unwrap();
        assert!(here.path_challenges() > 0);
    }

    #[tokio::test]
    async fn neither_end_of_a_quiet_link_sends_keep_alives() {
        let (_endpoints, [here, there]) = quiet_link().await;
        // The silence starts after the end of the handshake, and must outlast the keep-alive of other links.
        let started = tokio::time::Instant::now();
        let received = || (here.received(), there.received());
        let mut count = received();
        let mut silent_since = started;
        while silent_since.elapsed() < Duration::from_secs(6) {
            assert!(silent_since - started < Duration::from_secs(12), "the link never fell silent");
            tokio::time::sleep(Duration::from_millis(50)).await;
            if count != received() {
                (count, silent_since) = (received(), tokio::time::Instant::now());
            }
        }
        assert!(!here.is_closed());
    }

    #[test]
    fn heartbeats_are_told_from_other_datagrams() {
        let beat = |seconds, is_healthy| Heartbeat { interval: Duration::from_secs(seconds), is_healthy };
        assert_eq!(beat(300, true).encode(), [7, 1, 44, 1][..]);
        for (datagram, expected) in [
            (&[7, 1, 44, 1][..], Some(beat(300, true))),
            (&[7, 0, 25, 0, 9], Some(beat(25, false))),
            (&[7, 0, 0, 1], Some(beat(1, true))),
            (&[7, 0, 25], None),
            (&[6, 0, 25, 1], None),
            (&[], None),
        ] {
            assert_eq!(Heartbeat::decode(datagram), expected, "{datagram:?}");
        }
    }
}
