//! Derives the faults of a run from its seed.

use std::fmt;
use std::time::Duration;

use super::fault::{AGENTS, Direction, Fault, FaultKind, Host, Peers, SERVERS};

/// Duration of each opening partition: longer than an election, and short enough for three in a minute.
const OPENING_HOLD_S: u64 = 10;

/// The longest faults outlast the grace period of a Node's heartbeat.
const HOLDS_S: [u64; 6] = [3, 8, 15, 20, 30, 60];

/// Pause after an episode.
const REST_S: u64 = 5;

const CLOCK_JUMPS_HOURS: [i32; 5] = [400 * 24, -3 * 24, 3 * 24, 2, -2];

/// Faults that begin and end together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Episode {
    /// The earliest start, from the start of the first episode.
    pub(super) start: Duration,
    /// The minimum duration; a pending check extends it.
    pub(super) hold: Duration,
    pub(super) faults: Vec<Fault>,
}

impl Episode {
    /// Returns the faulty host if it is a single control node, whose failure the cluster must tolerate.
    pub(super) fn lone_server(&self) -> Option<Host> {
        let host = self.faults.first()?.host;
        (host.is_server() && self.faults.iter().all(|fault| fault.host == host)).then_some(host)
    }

    pub(super) fn describe(&self) -> String {
        self.faults.iter().map(Fault::to_string).collect::<Vec<_>>().join(" and ")
    }
}

impl fmt::Display for Episode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {:4} s for {:2} s: {}", self.start.as_secs(), self.hold.as_secs(), self.describe())
    }
}

/// Returns the episodes that start within `length`; the first three cut each server off from the other two.
pub(super) fn plan(seed: u64, length: Duration) -> Vec<Episode> {
    let mut random = Random(seed);
    let mut episodes = Vec::new();
    let mut start = Duration::ZERO;
    while start < length {
        let (faults, hold_s) = match SERVERS.get(episodes.len()) {
            Some(&host) => {
                (vec![Fault { host, kind: FaultKind::Partition(Peers::Servers, Direction::Both) }], OPENING_HOLD_S)
            }
            None => (random_faults(&mut random), random.pick(&HOLDS_S)),
        };
        episodes.push(Episode { start, hold: Duration::from_secs(hold_s), faults });
        start += Duration::from_secs(hold_s + REST_S);
    }
    episodes
}

/// Returns one fault or, about one time in four, faults of two hosts.
fn random_faults(random: &mut Random) -> Vec<Fault> {
    let (first, second) = (random_fault(random), random_fault(random));
    if random.below(10) < 3 && first.host != second.host { vec![first, second] } else { vec![first] }
}

fn random_fault(random: &mut Random) -> Fault {
    let hosts = random.pick(&[SERVERS, SERVERS, AGENTS]);
    let host = random.pick(&hosts);
    let kind = match random.below(7) {
        0 => FaultKind::Kill,
        1 => FaultKind::Stop,
        2 => FaultKind::FullDisk,
        3 | 4 => FaultKind::ClockJump { hours: random.pick(&CLOCK_JUMPS_HOURS) },
        _ => FaultKind::Partition(
            if host.is_server() { random.pick(&[Peers::Servers, Peers::Everybody]) } else { Peers::Everybody },
            random.pick(&[Direction::Both, Direction::Inbound, Direction::Outbound]),
        ),
    };
    Fault { host, kind }
}

/// SplitMix64, written out so that no dependency's upgrade changes the meaning of a seed.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn the_seed_determines_the_schedule() {
        for seed in 0..50 {
            let long = plan(seed, 20 * MINUTE);
            assert_eq!(long, plan(seed, 20 * MINUTE));
            assert_ne!(long, plan(seed + 1, 20 * MINUTE));
            assert!(long.starts_with(&plan(seed, 5 * MINUTE)), "a shorter run replays the start of a longer one");
            assert!(long.windows(2).all(|pair| pair[0].start + pair[0].hold < pair[1].start));
        }
    }

    #[test]
    fn the_shortest_run_cuts_off_each_server() {
        for seed in 0..50 {
            let episodes = plan(seed, MINUTE);
            assert!(episodes.len() > SERVERS.len());
            for (episode, server) in episodes.iter().zip(SERVERS) {
                assert_eq!(episode.describe(), format!("{server} is cut off from the other servers"));
                assert_eq!(episode.lone_server(), Some(server));
            }
        }
    }

    #[test]
    fn long_runs_have_every_kind_of_fault() {
        let episodes: Vec<Episode> = (1..=3).flat_map(|seed| plan(seed, 20 * MINUTE)).collect();
        let kinds =
            ["killed", "stopped", "full disk", "+400 days", "-3 days", "from everybody", "packets to", "packets from"];
        for kind in kinds.into_iter().chain([" and "]) {
            assert!(episodes.iter().any(|episode| episode.describe().contains(kind)), "{kind}");
        }
        for episode in episodes.iter().filter(|episode| episode.faults.len() > 1) {
            assert_eq!(episode.lone_server(), None, "{episode}");
        }
    }
}
