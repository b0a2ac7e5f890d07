//! Observes a link by its counters, which costs no traffic: whether it is silent, lossy or unused.
//!
//! Looks are counted instead of timed, because a stall of this process says nothing about the peer.

use crate::connection::Connection;
use std::time::Duration;
use tokio::time::sleep;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Looks without an acknowledgement after which the peer is pinged, and after which the link is silent.
const MISSED: (u32, u32) = (3, 6);
/// The looks into which a period without use is divided.
const UNUSED_LOOKS: u32 = 5;
/// The least time and number of packets over which loss is measured.
const LOSS_WINDOW: (Duration, u64) = (Duration::from_secs(10), 40);
const LOSSY_PERCENT: u64 = 10;
/// Windows in a row that change the verdict. A single outage touches at most two.
const LOSS_WINDOWS: u32 = 3;

impl Connection {
    /// Waits until something that this side has sent stays unacknowledged for about six seconds.
    pub async fn until_silent(&self) {
        let mut sent = self.sent_requests();
        let mut answers = self.delivery_mark();
        let mut missed = 0;
        while missed < MISSED.1 {
            sleep(LOOK_EVERY).await;
            let has_sent = std::mem::replace(&mut sent, self.sent_requests()) != sent;
            let is_answered = std::mem::replace(&mut answers, self.delivery_mark()) != answers;
            missed = if !is_answered && (has_sent || missed > 0) { missed + 1 } else { 0 };
            if missed == MISSED.0 {
                self.ping();
            }
        }
    }

    /// Waits until the peer acknowledges a new packet.
    pub async fn until_answered(&self) {
        let before = self.delivery_mark();
        while self.delivery_mark() == before {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until no Pod, volume or request has used the link for `period`, and all that they wrote has left.
    pub async fn until_unused(&self, period: Duration) {
        let mut looks = 0;
        while looks < UNUSED_LOOKS {
            let frames = self.sent_stream_frames();
            sleep(period / UNUSED_LOOKS).await;
            looks = if self.take_use() { 0 } else { looks + u32::from(self.sent_stream_frames() == frames) };
        }
    }

    /// Waits until the link persistently loses packets, or has stopped doing so. Returns the last percentage.
    pub async fn until_lossy(&self, is_lossy: bool) -> u64 {
        let mut loss = Loss { start: (self.sent(), self.lost()), windows: 0 };
        loop {
            sleep(LOSS_WINDOW.0).await;
            if let Some(percent) = loss.look((self.sent(), self.lost()), is_lossy) {
                return percent;
            }
        }
    }
}

#[derive(Default)]
struct Loss {
    /// The sent and lost packets at the start of the window.
    start: (u64, u64),
    windows: u32,
}

impl Loss {
    fn look(&mut self, now: (u64, u64), is_lossy: bool) -> Option<u64> {
        let sent = now.0.saturating_sub(self.start.0);
        let lost = now.1.saturating_sub(self.start.1);
        if sent < LOSS_WINDOW.1 {
            return None;
        }
        let percent = (lost * 100 / sent).min(100);
        self.start = now;
        self.windows = if (percent >= LOSSY_PERCENT) == is_lossy { self.windows + 1 } else { 0 };
        (self.windows >= LOSS_WINDOWS).then_some(percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unread::tests::identity;
    use crate::{Endpoint, StreamHeader};

    #[test]
    fn only_persistent_loss_changes_the_verdict() {
        for (counters, is_lossy, expected) in [
            ([(50, 10), (100, 20), (150, 30), (200, 40)], true, Some(20)),
            ([(50, 20), (100, 40), (150, 40), (200, 60)], true, None),
            ([(5, 5), (10, 10), (15, 15), (20, 20)], true, None),
            ([(50, 10), (100, 10), (150, 10), (200, 11)], false, Some(2)),
        ] {
            let mut loss = Loss::default();
            assert_eq!(counters.into_iter().find_map(|now| loss.look(now, is_lossy)), expected, "{counters:?}");
        }
    }

    #[tokio::test]
    async fn a_link_is_silent_while_only_the_peers_packets_arrive() {
        let tls = identity();
        let is_cut = std::cell::Cell::new(false);
        let [a, b] = [(); 2].map(|()| Endpoint::bind("127.0.0.1:0".parse().unwrap(), &tls).unwrap());
        #[allow(clippy::disallowed_methods, reason = "it is not a socket of a node")]
        let router = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let route = async {
            let mut packet = vec![0; 65536];
            loop {
                let (length, from) = router.recv_from(&mut packet).await.unwrap();
                let to = if from == a.local_addr() { b.local_addr() } else { a.local_addr() };
                if to == a.local_addr() || !is_cut.get() {
                    router.send_to(&packet[..length], to).await.unwrap();
                }
            }
        };
        let check = async {
            let (here, there) = tokio::join!(a.connect(router.local_addr().unwrap(), "n"), b.accept());
            let here = here.unwrap();
            let there = there.unwrap();
            let talk = async {
                loop {
                    here.ping();
                    there.ping();
                    sleep(LOOK_EVERY / 2).await;
                }
            };
            let cut_and_repair = async {
                here.until_answered().await;
                is_cut.set(true);
                here.until_silent().await;
                is_cut.set(false);
                here.until_answered().await;
            };
            tokio::select! {
                () = cut_and_repair => {}
                () = talk => {}
                why = there.closed() => panic!("the peer gave up first: {why}"),
            }
        };
        tokio::select! {
            () = check => {}
            () = route => {}
        }
    }

    #[tokio::test]
    async fn an_open_stream_is_a_use_but_a_notification_is_not() {
        let tls = identity();
        let [a, b] = [(); 2].map(|()| Endpoint::bind("127.0.0.1:0".parse().unwrap(), &tls).unwrap());
        let (here, there) = tokio::join!(a.connect(b.local_addr(), "n"), b.accept());
        let here = here.unwrap();
        let there = there.unwrap();
        let at = a.local_addr();
        let uses = || [here.take_use(), there.take_use()];
        for (header, is_use) in
            [(StreamHeader::Tcp { from: at, to: at }, true), (StreamHeader::Changed { ip: at.ip() }, false)]
        {
            let ends = (here.open(&header).await.unwrap(), there.accept().await.unwrap());
            assert_eq!([uses(), uses()], [[is_use; 2]; 2]);
            drop(ends);
            assert_eq!(uses(), [false; 2]);
        }
    }
}
