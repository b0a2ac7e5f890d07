//! Judges which nodes are reachable, and detects links that have gone silent.

use super::{Dial, Inner, Kept, Link, SILENCE};
use dhow_mesh::Reachability;
use dhow_types::NodeName;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a node is avoided after its link was silent, so that a flapping link gets no new connections.
const HOLD_DOWN: Duration = Duration::from_secs(10);
/// A dial that takes longer counts as failed until it ends. One through a relay takes about 1.2 s.
const SLOW_DIAL: Duration = Duration::from_secs(2);
/// The pause between background dials to a node that does not answer.
const PROBE_REST: Duration = Duration::from_secs(5);
/// Concurrent background dials. Further nodes are dialed when a later connection considers them.
pub(super) const PROBES_MAX: usize = 32;
/// How often a link is checked for data that got no acknowledgement.
const CHECK: Duration = Duration::from_millis(500);
/// The silence after which a cautious node closes a link, which resets the connections on it.
const CLOSE_AFTER: Duration = Duration::from_secs(5);

impl Link {
    pub(super) fn note_silence(&mut self, now: Instant) {
        (self.has_failed, self.silent_at) = (true, Some(now));
    }

    fn is_held_down(&self, now: Instant) -> bool {
        self.silent_at.is_some_and(|at| now.duration_since(at) < HOLD_DOWN)
    }

    fn reachability(&self, is_linked: bool, is_cautious: bool, now: Instant) -> Reachability {
        let is_slow = matches!(self.dial, Dial::UnderWay(since) if now.duration_since(since) >= SLOW_DIAL);
        match is_linked {
            _ if self.is_held_down(now) => Reachability::Unreachable,
            true => Reachability::Reachable,
            false if self.has_failed || is_slow => Reachability::Unreachable,
            false if is_cautious => Reachability::Untested,
            false => Reachability::Reachable,
        }
    }

    fn is_probe_due(&self, now: Instant) -> bool {
        match self.dial {
            _ if self.is_held_down(now) => false,
            Dial::None => true,
            Dial::UnderWay(_) => false,
            Dial::Failed(at, _) => now.duration_since(at) >= PROBE_REST,
        }
    }
}

impl Inner {
    /// Returns the state of the link to a node. A node that is avoided is dialed in the background.
    pub(super) fn reachability(self: &Arc<Self>, node: &NodeName) -> Reachability {
        let (peer, addr, now) = (self.peer(node), self.switch.quic_addr(node), Instant::now());
        let (state, is_probe_due) = {
            let link = peer.borrow();
            let is_linked = link.usable(addr).is_some();
            (link.reachability(is_linked, self.is_cautious.load(Ordering::Relaxed), now), link.is_probe_due(now))
        };
        if state != Reachability::Reachable
            && is_probe_due
            && let Some(addr) = addr
            && let Ok(permit) = self.probes.clone().try_acquire_owned()
            && peer.send_if_modified(Link::begin_dial)
        {
            self.spawn(self.clone().dial(node.clone(), addr, Some(permit)));
        }
        state
    }

    /// Watches a connection for as long as it is served. It sends nothing while the connection is idle.
    pub(super) async fn watch_link(&self, node: &NodeName, kept: &Kept) -> Infallible {
        let connection = &kept.connection;
        let is_current = |addr: Option<SocketAddr>, link: &Link| link.usable(addr).is_some_and(|it| it.is(connection));
        let (mut sent, mut received) = (0, 0);
        loop {
            tokio::time::sleep(CHECK).await;
            let has_sent = std::mem::replace(&mut sent, connection.sent_requests()) != sent;
            if std::mem::replace(&mut received, connection.received()) != received {
                // A link that was given up has recovered. Using it saves a second one.
                if self.peer(node).borrow().kept.is_none() {
                    self.keep(node, kept.clone());
                }
                continue;
            }
            let since = Instant::now();
            while has_sent && !connection.answers(SILENCE).await {
                let addr = self.switch.quic_addr(node);
                self.peer(node).send_if_modified(|link| {
                    if is_current(addr, link) {
                        link.note_silence(Instant::now());
                    }
                    false
                });
                if since.elapsed() >= CLOSE_AFTER && self.is_cautious.load(Ordering::Relaxed) {
                    tracing::info!(%node, "closing an unresponsive link");
                    connection.close();
                    return std::future::pending().await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::QuicError;
    use Reachability::{Reachable, Unreachable, Untested};

    #[test]
    fn a_node_is_avoided_until_its_link_has_proven_itself() {
        let began = Instant::now();
        let dialing = || Link { dial: Dial::UnderWay(began), ..Link::default() };
        let failed = || Link { dial: Dial::Failed(began, QuicError::TimedOut), has_failed: true, ..Link::default() };
        let silent = || Link { silent_at: Some(began), has_failed: true, ..Link::default() };
        // The link, its age in seconds, whether it is connected, whether the node is cautious; the verdict, and whether
        // a background dial may begin.
        for (row, (link, age, is_linked, is_cautious, expected)) in [
            (Link::default(), 0, false, false, (Reachable, true)),
            (Link::default(), 0, false, true, (Untested, true)),
            (dialing(), 1, false, false, (Reachable, false)),
            (dialing(), 2, false, false, (Unreachable, false)),
            (failed(), 4, false, false, (Unreachable, false)),
            (failed(), 3600, false, false, (Unreachable, true)),
            (failed(), 0, true, true, (Reachable, false)),
            (silent(), 9, true, false, (Unreachable, false)),
            (silent(), 10, true, false, (Reachable, true)),
            (silent(), 10, false, false, (Unreachable, true)),
        ]
        .into_iter()
        .enumerate()
        {
            let now = began + Duration::from_secs(age);
            assert_eq!((link.reachability(is_linked, is_cautious, now), link.is_probe_due(now)), expected, "row {row}");
        }
    }
}
