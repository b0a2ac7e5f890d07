//! Derives the steps of a run with `--volumes` from its seed.

use clap::ValueEnum;
use std::fmt;
use std::time::Duration;

use crate::chaos::fault::{AGENTS, Direction, DiskFault, Fault, FaultKind, Peers, Protocol};
use crate::chaos::schedule::Random;

/// Around the time in which a node counts as lost.
const HOLDS_S: [u64; 4] = [2, 4, 8, 12];

const FLURRY_FAULTS: usize = 5;

/// A kind of fault or of operator's action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    Kill,
    Stop,
    CutOff,
    NoInbound,
    NoOutbound,
    NoTcp,
    NoUdp,
    FullDisk,
    SlowDisk,
    HungDisk,
    HungSyncs,
    FailingWrites,
    FailingSyncs,
    Flurry,
    Rollback,
    LateMount,
    Restore,
    RestorePending,
    DeleteNode,
    DeleteLastCopy,
    RemoveNode,
    RemoveLastCopy,
    Drain,
    DrainLastCopy,
    Promote,
}

/// The node at which a scenario is aimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Role {
    Primary,
    Copy,
}

pub(in crate::chaos) struct Plan {
    pub(in crate::chaos) seed: u64,
    pub(in crate::chaos) length: Duration,
    /// The scenarios of a round; all of them if empty.
    pub(in crate::chaos) only: Vec<Scenario>,
    pub(in crate::chaos) target: Option<Role>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) round: usize,
    pub(super) scenario: Scenario,
    pub(super) target: Role,
    /// The length of the scenario's pause, if it has one.
    pub(super) hold: Duration,
    seed: u64,
}

impl Plan {
    /// Returns rounds without end. Each has every scenario once, aimed at the role that the round before has spared.
    pub(super) fn steps(&self) -> impl Iterator<Item = Step> {
        let mut random = Random(self.seed);
        let scenarios = if self.only.is_empty() { Scenario::value_variants() } else { &self.only };
        (0..).flat_map(move |round| {
            let mut rest = scenarios.to_vec();
            let mut steps = Vec::new();
            while !rest.is_empty() {
                let scenario = rest.swap_remove(random.below(rest.len()));
                // Consecutive seeds start with opposite roles, so that their first rounds cover both.
                let turn = (self.seed % 2) as usize + round + scenario as usize;
                let target = self.target.unwrap_or([Role::Primary, Role::Copy][turn % 2]);
                let hold = Duration::from_secs(random.pick(&HOLDS_S));
                steps.push(Step { round, scenario, target, hold, seed: random.below(usize::MAX) as u64 });
            }
            steps
        })
    }
}

impl Step {
    /// Returns the faults of [`Scenario::Flurry`], with their durations.
    pub(super) fn flurry(self) -> [(Fault, Duration); FLURRY_FAULTS] {
        let mut random = Random(self.seed);
        let kinds: Vec<FaultKind> = Scenario::value_variants().iter().filter_map(|scenario| scenario.fault()).collect();
        std::array::from_fn(|_| {
            let fault = Fault { host: random.pick(&AGENTS), kind: random.pick(&kinds) };
            (fault, Duration::from_secs(random.pick(&HOLDS_S)))
        })
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.scenario.to_possible_value().zip(self.target.to_possible_value());
        let (scenario, target) = names.expect("every value has a name");
        write!(f, "`{}` of the {}", scenario.get_name(), target.get_name())
    }
}

impl Scenario {
    /// Returns the fault, if the scenario is one that the cluster must handle by itself.
    pub(super) fn fault(self) -> Option<FaultKind> {
        Some(match self {
            Self::Kill => FaultKind::Kill,
            Self::Stop => FaultKind::Stop,
            Self::CutOff => FaultKind::Partition(Peers::Everybody, Direction::Both),
            Self::NoInbound => FaultKind::Partition(Peers::Everybody, Direction::Inbound),
            Self::NoOutbound => FaultKind::Partition(Peers::Everybody, Direction::Outbound),
            Self::NoTcp => FaultKind::Blocked(Protocol::Tcp),
            Self::NoUdp => FaultKind::Blocked(Protocol::Udp),
            Self::FullDisk => FaultKind::FullDisk,
            Self::SlowDisk => FaultKind::Disk(DiskFault::Slow),
            Self::HungDisk => FaultKind::Disk(DiskFault::Hung),
            Self::HungSyncs => FaultKind::Disk(DiskFault::HungSyncs),
            Self::FailingWrites => FaultKind::Disk(DiskFault::FailingWrites),
            Self::FailingSyncs => FaultKind::Disk(DiskFault::FailingSyncs),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(seed: u64, number: usize) -> Vec<Step> {
        let plan = Plan { seed, length: Duration::ZERO, only: Vec::new(), target: None };
        plan.steps().skip_while(|step| step.round < number).take_while(|step| step.round == number).collect()
    }

    #[test]
    fn two_rounds_or_two_seeds_aim_every_scenario_at_both_roles() {
        for seed in 0..20 {
            assert_eq!(round(seed, 1), round(seed, 1));
            assert_ne!(round(seed, 0), round(seed + 2, 0));
            for other in [round(seed, 1), round(seed + 1, 0)] {
                for scenario in Scenario::value_variants() {
                    let target = |steps: &[Step]| steps.iter().find(|step| step.scenario == *scenario).unwrap().target;
                    assert_ne!(target(&round(seed, 0)), target(&other), "{scenario:?}");
                }
            }
        }
    }

    #[test]
    fn a_run_can_be_limited_to_a_scenario_and_a_role() {
        let plan = Plan { seed: 1, length: Duration::ZERO, only: vec![Scenario::NoUdp], target: Some(Role::Copy) };
        assert!(plan.steps().take(4).all(|step| step.to_string() == "`no-udp` of the copy"));
    }
}
