//! Judges which nodes are reachable, and detects links that have gone silent.

use super::{Dial, Inner, Kept, Link, SILENCE};
use crate::connection::Connection;
use dhow_mesh::Reachability;
use dhow_types::NodeName;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The time for which a cautious node avoids a link that has recovered, so that a flapping one gets no new connections.
const HOLD_DOWN: Duration = Duration::from_secs(10);
/// The time after which a dial counts as slow. One through a relay takes about 1.2 s.
const SLOW_DIAL: Duration = Duration::from_secs(2);
/// The time that a silent link gets to recover. Until then the peer may only be busy, and a dial would add a second link.
const GRACE: Duration = Duration::from_secs(4);
/// The pause between background dials to a node that does not answer.
const PROBE_REST: Duration = Duration::from_secs(5);
/// Concurrent background dials. Further nodes are dialed when a later connection considers them.
pub(super) const PROBES_MAX: usize = 32;
/// The interval at which a link is checked for data that got no acknowledgement.
const CHECK: Duration = Duration::from_millis(500);
/// Unanswered requests for a sign of life after which a cautious node closes a link, which resets its connections.
const UNANSWERED_MAX: u32 = 5;
/// A timer that fires this late shows that this process was stalled.
const STALL: Duration = Duration::from_millis(250);

impl Link {
    pub(super) fn note_success(&mut self, now: Instant) {
        self.has_failed = false;
        if self.silent_since.take().is_some() {
            self.recovered_at = Some(now);
        }
    }

    /// Judges the link. A node that is not cautious takes a short silence for a busy peer, which keeps its sticky clients.
    fn reachability(&self, is_linked: bool, is_cautious: bool, now: Instant) -> Reachability {
        if is_linked {
            let is_held_down = is_cautious && self.recovered_at.is_some_and(|at| now.duration_since(at) < HOLD_DOWN);
            return if is_held_down { Reachability::Doubtful } else { Reachability::Reachable };
        }
        let is_slow = matches!(self.dial, Dial::UnderWay(since) if now.duration_since(since) >= SLOW_DIAL);
        let is_late = is_slow || self.silent_since.is_some();
        let has_failed = self.has_failed || self.silent_since.is_some_and(|at| now.duration_since(at) >= GRACE);
        match (is_late, is_cautious) {
            _ if has_failed => Reachability::Unreachable,
            (true, true) => Reachability::Unreachable,
            (true, false) | (false, true) => Reachability::Doubtful,
            (false, false) => Reachability::Reachable,
        }
    }

    fn is_probe_due(&self, now: Instant) -> bool {
        match self.dial {
            _ if self.silent_since.is_some_and(|at| now.duration_since(at) < GRACE) => false,
            Dial::None => true,
            Dial::UnderWay(_) => false,
            Dial::Failed(at, _) => now.duration_since(at) >= PROBE_REST,
        }
    }
}

impl Inner {
    /// Returns the state of the link to a node. A node that is avoided for lack of a link is dialed in the background.
    pub(super) fn reachability(self: &Arc<Self>, node: &NodeName) -> Reachability {
        let peer = self.peer(node);
        let addr = self.switch.quic_addr(node);
        let now = Instant::now();
        let (state, is_probe_due) = {
            let link = peer.borrow();
            let is_linked = link.usable(addr).is_some();
            let state = link.reachability(is_linked, self.is_cautious.load(Ordering::Relaxed), now);
            (state, !is_linked && link.is_probe_due(now))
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
        let mut sent = 0;
        let mut received = 0;
        loop {
            tokio::time::sleep(CHECK).await;
            let has_sent = std::mem::replace(&mut sent, connection.sent_requests()) != sent;
            if connection.received() == received {
                if !has_sent {
                    continue;
                }
                self.wait_for_answer(node, connection).await;
            }
            received = connection.received();
            // A link that was given up has recovered. Using it saves a second one.
            if self.peer(node).borrow().kept.is_none() && !connection.is_closed() {
                self.resume(node, kept.clone());
            }
        }
    }

    /// Waits until the peer answers. Meanwhile the connection is not used, and a cautious node closes it in the end.
    async fn wait_for_answer(&self, node: &NodeName, connection: &Connection) {
        // Counted instead of timed, because a stall of this process says nothing about the peer.
        let mut unanswered = 0;
        while is_silent(connection).await {
            self.give_up(node, connection, true);
            unanswered += 1;
            if unanswered >= UNANSWERED_MAX && self.is_cautious.load(Ordering::Relaxed) {
                tracing::info!(%node, "closing an unresponsive link");
                return connection.close();
            }
        }
    }
}

/// Asks the peer for a sign of life, and returns true if none comes. After a stall of this process it asks again, because
/// the answer may not have been read yet.
pub(super) async fn is_silent(connection: &Connection) -> bool {
    let began = Instant::now();
    !connection.answers(SILENCE).await && (began.elapsed() < SILENCE + STALL || !connection.answers(SILENCE).await)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::QuicError;
    use Reachability::{Doubtful, Reachable, Unreachable};

    #[test]
    fn a_node_is_avoided_until_its_link_has_proven_itself() {
        let began = Instant::now();
        let dialing = || Link { dial: Dial::UnderWay(began), ..Link::default() };
        let failed = || Link { dial: Dial::Failed(began, QuicError::TimedOut), has_failed: true, ..Link::default() };
        let silent = || Link { silent_since: Some(began), ..Link::default() };
        let recovered = |mut link: Link| {
            link.note_success(began);
            link
        };
        // The link, its age in seconds, whether it is connected; the verdicts of an ordinary and of a cautious node, and
        // whether a background dial may begin.
        for (row, (link, age, is_linked, verdicts, is_probe_due)) in [
            (Link::default(), 0, false, [Reachable, Doubtful], true),
            (dialing(), 1, false, [Reachable, Doubtful], false),
            (dialing(), 2, false, [Doubtful, Unreachable], false),
            (failed(), 4, false, [Unreachable, Unreachable], false),
            (failed(), 3600, false, [Unreachable, Unreachable], true),
            (recovered(failed()), 0, true, [Reachable, Reachable], false),
            (recovered(failed()), 3600, false, [Reachable, Doubtful], true),
            (silent(), 3, false, [Doubtful, Unreachable], false),
            (silent(), 4, false, [Unreachable, Unreachable], true),
            (recovered(silent()), 9, true, [Reachable, Doubtful], true),
            (recovered(silent()), 10, true, [Reachable, Reachable], true),
        ]
        .into_iter()
        .enumerate()
        {
            let now = began + Duration::from_secs(age);
            let found = [false, true].map(|is_cautious| link.reachability(is_linked, is_cautious, now));
            assert_eq!((found, link.is_probe_due(now)), (verdicts, is_probe_due), "row {row}");
        }
    }
}
