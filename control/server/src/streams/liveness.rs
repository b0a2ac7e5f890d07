//! Detects unresponsive nodes from their links to this control node.
//!
//! Only the leader probes, with a packet that the node's QUIC stack acknowledges automatically. Links survive half a
//! minute of silence, so a short network outage ends neither an `exec` nor a connection relayed by a control node.
//! Links with heartbeats are not probed: their nodes are judged by their Leases alone.
//!
//! A new leader has not seen the links that ended before its term, as the agent's in the former leader's process does.
//! It learns of them from the Nodes, on which agents record their stop.

use dhow_types::Time;
use std::collections::BTreeMap;
use tracing::warn;

/// How often each node is asked.
pub(crate) const PING_EVERY_MS: u64 = 1_200;

/// A node is silent that has not answered so many times in a row. An answer takes a round trip, and QUIC asks again by
/// itself if a packet gets lost: a node that is only short of processor time answers once in 2.4 s.
const UNANSWERED_MAX: u32 = 2;

/// The same for a node whose agent has ended its link: one that is restarted needs a second or two for a new one.
const UNLINKED_MAX: u32 = 3;

/// Turns after which a node without a link is forgotten and judged by its Lease alone. They take a minute, which is
/// longer than the default grace period.
const REMEMBERED_MAX: u32 = 50;

/// Turns without a witness after which a link may have timed out. One that ends sooner was closed by its agent.
const UNWITNESSED_MAX: u32 = 12;

/// What shows that a node lives: it changes whenever something comes from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkActivity {
    /// The number of its link.
    pub(crate) link: u64,
    /// The packets that have come by it.
    pub(crate) packets: u64,
    /// Whether the node is on this machine, and so is heard without a network.
    pub(crate) is_local: bool,
    /// True if the node sends heartbeats instead of being probed.
    pub(crate) is_quiet: bool,
}

/// The nodes that have had a link since this control node began to ask, and those whose agents have stopped.
#[derive(Debug, Default)]
pub(crate) struct Liveness(BTreeMap<String, Life>);

#[derive(Debug, Default)]
struct Life {
    last: Option<LinkActivity>,
    /// How many times in a row nothing has come since the last look.
    missed: u32,
    /// The turns without a witness that its link has lasted since its last packet.
    unwitnessed: u32,
    /// The start of the turn in which the node was found silent.
    silent_since: Option<Time>,
}

impl Life {
    /// Counts a turn without a packet. The node is silent after `missed_max` of them.
    fn miss(&mut self, now: Time, node: &str, missed_max: u32) {
        self.missed = self.missed.saturating_add(1);
        if self.missed >= missed_max && self.silent_since.is_none() {
            warn!(%node, "a node stopped responding");
            self.silent_since = Some(now - PING_EVERY_MS);
        }
    }
}

impl Liveness {
    /// Returns every silent node, and since when it is silent. A node is reported in each turn of its silence, because
    /// the controllers ignore a report that closely follows a heartbeat, and a late heartbeat undoes one.
    ///
    /// A turn in which no node is heard does not count: then this control node was cut off, or did not run itself. Nor
    /// does one in which several nodes of other machines are silent, and only those of this one are heard.
    pub(crate) fn look(&mut self, now: Time, signs: &BTreeMap<String, LinkActivity>) -> Vec<(String, Time)> {
        self.0.retain(|node, _| signs.get(node).is_none_or(|sign| !sign.is_quiet));
        let signs: BTreeMap<&String, &LinkActivity> = signs.iter().filter(|(_, sign)| !sign.is_quiet).collect();
        let is_heard =
            |(node, sign): (&&String, &&LinkActivity)| self.0.get(*node).is_none_or(|life| life.last != Some(**sign));
        let has_witnesses = signs.values().filter(|sign| !sign.is_local).count() > 1;
        if !signs.iter().filter(|(_, sign)| !(has_witnesses && sign.is_local)).any(is_heard) {
            // Links that time out now say nothing of their nodes.
            self.0.retain(|node, life| {
                let is_linked = signs.contains_key(node);
                life.unwitnessed = life.unwitnessed.saturating_add(u32::from(is_linked));
                is_linked || life.unwitnessed < UNWITNESSED_MAX || life.last.is_none() || life.silent_since.is_some()
            });
            return Vec::new();
        }
        for (&node, &sign) in &signs {
            let life = self.0.entry(node.clone()).or_default();
            if life.last != Some(*sign) {
                *life = Life { last: Some(*sign), ..Life::default() };
            } else {
                life.miss(now, node, UNANSWERED_MAX);
            }
        }
        self.0.retain(|node, life| {
            if signs.contains_key(node) {
                return true;
            }
            if life.last.take().is_some() {
                life.missed = 0;
            } else {
                life.miss(now, node, UNLINKED_MAX);
            }
            life.missed < REMEMBERED_MAX
        });
        self.0.iter().filter_map(|(node, life)| Some((node.clone(), life.silent_since?))).collect()
    }

    /// Treats a node whose agent has stopped as if its link had ended in this turn, unless the node is known already.
    pub(crate) fn note_stopped(&mut self, node: &str) {
        self.0.entry(node.to_owned()).or_default();
    }

    /// Restarts the count for every node, because restarted controllers take all Leases for fresh. Nodes without a link
    /// are kept: they could not be found again.
    pub(crate) fn restart(mut self) -> Self {
        for life in self.0.values_mut() {
            *life = Life { last: life.last, ..Life::default() };
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks once a letter: `a` and `b` say whether anything has come from the node of that name, by the link of the number
    /// that stands for it; `-` that it has no link, `q` that its link has heartbeats. Gives the nodes that are found silent, after how many looks. A node
    /// of this machine is always heard.
    fn watch(a: &str, b: &str, has_local: bool) -> Vec<(usize, String)> {
        let first = reports(a, b, has_local).into_iter().filter(|(at, _, since)| *since == time(at - 1));
        first.map(|(at, node, _)| (at, node)).collect()
    }

    fn time(turn: usize) -> Time {
        Time::default() + turn as u64 * PING_EVERY_MS
    }

    /// Like [`watch`], but includes repeated reports. An `r` in `b` also restarts the controllers before that turn. An `s`
    /// in `a` means no link, and a Node that says that its agent has stopped.
    fn reports(a: &str, b: &str, has_local: bool) -> Vec<(usize, String, Time)> {
        let mut pulse = Liveness::default();
        let mut found = Vec::new();
        let mut signs: BTreeMap<String, LinkActivity> = BTreeMap::new();
        for (at, (a, b)) in a.chars().zip(b.chars()).enumerate() {
            for (node, heard) in [("a", a), ("b", b), ("local", if has_local { '1' } else { '-' })] {
                let packets = at as u64;
                let is_local = node == "local";
                match heard {
                    '-' | 's' => drop(signs.remove(node)),
                    '.' => {}
                    link => {
                        let is_quiet = link == 'q';
                        let link = u64::from(link);
                        signs.insert(node.to_owned(), LinkActivity { link, packets, is_local, is_quiet });
                    }
                }
            }
            if b == 'r' {
                pulse = pulse.restart();
            }
            found.extend(pulse.look(time(at), &signs).into_iter().map(|(node, since)| (at, node, since)));
            if a == 's' {
                pulse.note_stopped("a");
            }
        }
        found
    }

    #[test]
    fn a_node_is_silent_that_does_not_answer_while_another_does() {
        for (a, b, wanted) in [
            ("111111", "111111", &[][..]),
            // Once is nothing, twice is silence.
            ("11.111", "111111", &[]),
            ("11....", "111111", &[(3, "a")]),
            ("11..11..", "11111111", &[(3, "a"), (7, "a")]),
            ("11....---------", "111111111111111", &[(3, "a")]),
            // Nobody is heard: the fault is this control node's, or its network's.
            ("11......", "11......", &[]),
            ("11......", "--------", &[]),
            ("11......", "111.....", &[]),
            ("11....11", "11....1.", &[]),
            ("11...-------111", "11....-------11", &[]),
            ("1.............-------", "1.............-222222", &[]),
            // An agent is stopped while there is no witness.
            ("11-------", "1...22222", &[(7, "a")]),
            // A link with heartbeats may be silent, and is no witness.
            ("11q.....-----", "1111111111111", &[]),
            ("11......", "qqqqqqqq", &[]),
            ("qq22....", "11111111", &[(5, "a")]),
            // An agent is restarted, or it is not.
            ("11---222", "11111111", &[]),
            ("11------", "11111111", &[(5, "a")]),
            ("11------22..", "111111111111", &[(5, "a"), (11, "a")]),
        ] {
            let found = watch(a, b, false);
            let found: Vec<(usize, &str)> = found.iter().map(|(at, node)| (*at, node.as_str())).collect();
            assert_eq!(found, wanted, "{a} {b}");
        }
    }

    #[test]
    fn a_new_leader_gives_a_stopped_agent_as_long_as_the_former_one_would_have() {
        for (case, a, b, wanted) in [
            ("the leader sees the link end", "1ssssss", "1111111", Some(4)),
            ("the link ended before its term", "sssssss", "1111111", Some(3)),
            ("the stop is recorded late", "--sssss", "1111111", Some(5)),
            ("an earlier release records nothing", "-------", "1111111", None),
            ("the agent restarts", "sss1111", "1111111", None),
            ("it returns with heartbeats", "sssq...", "1111111", None),
            ("no other node is heard", "sssssss", "-------", None),
        ] {
            assert_eq!(watch(a, b, false).first().map(|(turn, _)| *turn), wanted, "{case}");
        }
    }

    #[test]
    fn a_node_is_reported_while_its_silence_lasts() {
        for (a, b, wanted) in [
            ("11....11", "11111111", &[3, 4, 5][..]),
            ("11...--2", "11111111", &[3, 4, 5, 6]),
            ("11------", "11111111", &[5, 6, 7]),
            // A turn without a witness only delays the reports.
            ("11------", "111.1111", &[6, 7]),
            ("11..----", "1111.111", &[3, 5, 6, 7]),
            // So does a restart of the controllers.
            ("11------", "1111r111", &[6, 7]),
            ("11......", "1111r111", &[3, 5, 6, 7]),
        ] {
            let turns: Vec<usize> = reports(a, b, false).iter().map(|(at, ..)| *at).collect();
            assert_eq!(turns, wanted, "{a} {b}");
        }
    }

    #[test]
    fn a_node_without_a_link_is_eventually_forgotten() {
        let found = reports(&format!("1{}", "-".repeat(99)), &"1".repeat(100), false);
        assert_eq!(found.last(), Some(&(REMEMBERED_MAX as usize, "a".to_owned(), time(3))));
    }

    #[test]
    fn a_node_of_this_machine_says_nothing_of_the_network() {
        let a_is_silent = vec![(3, "a".to_owned())];
        assert_eq!(watch("11....11", "11....11", true), []);
        assert_eq!(watch("11......", "11111111", true), a_is_silent);
        // Of one alone nobody can tell.
        assert_eq!(watch("11......", "--------", true), a_is_silent);
    }
}
