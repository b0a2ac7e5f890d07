//! Runs the simulated control plane with agents, and the simulation of their updates.

use dhow_sim_tests::{Bug, Report, Scenario, World, run_unattended};

const SEEDS: u64 = 24;

/// The most seeds that are tried for one planted bug.
const SEEDS_PER_BUG_MAX: u64 = 200;

fn run(seed: u64) -> Report {
    World::try_seed(Scenario::Agents, seed, Bug::Sound, false).unwrap_or_else(|violation| {
        panic!("seed {seed}, {violation}\nreplay: cargo run -p dhow-sim-tests -- --scenario agents --replay {seed}")
    })
}

#[test]
fn no_seed_violates_an_invariant() {
    let mut sum = Report::default();
    (0..SEEDS).for_each(|seed| sum.add(&run(seed)));
    // A simulation in which little happens would pass any check.
    let counts = [sum.clock_steps, sum.outages, sum.failovers, sum.renewals, sum.agent_restarts, sum.completions];
    assert!(counts.iter().all(|count| *count > SEEDS as usize), "{sum:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    (0..2).for_each(|seed| assert_eq!(run(seed), run(seed)));
}

#[test]
fn each_planted_bug_is_detected_by_its_check() {
    for (bug, symptom) in Bug::OF_AGENTS.into_iter().zip([
        "has not learned of",
        "signs although",
        "keeps a certificate",
        "a probe of",
        "runs again",
        "has not recovered",
    ]) {
        let shows = |seed: &u64| {
            World::try_seed(Scenario::Agents, *seed, bug, false).is_err_and(|found| found.what.contains(symptom))
        };
        let seed = (0..SEEDS_PER_BUG_MAX).find(shows).unwrap_or_else(|| panic!("{bug:?} is not detected"));
        println!("{bug:?}: seed {seed}");
    }
}

const UPDATE_SEEDS: u64 = 300;

#[test]
fn no_seed_violates_a_property_of_updates() {
    let mut sum = Report::default();
    for seed in 0..UPDATE_SEEDS {
        sum.add(&World::try_seed(Scenario::Updates, seed, Bug::Sound, false).unwrap_or_else(|violation| {
            panic!(
                "seed {seed}, {violation}\nreplay: cargo run -p dhow-sim-tests -- --scenario updates --replay {seed}"
            )
        }));
    }
    // A simulation in which little happens would pass any check.
    let counts = [sum.changes / 3, sum.rollbacks * 2, sum.crashes, sum.outages, sum.terms * 2];
    assert!(counts.iter().all(|count| *count > UPDATE_SEEDS as usize), "{sum:?}");
}

#[test]
fn each_planted_bug_of_updates_is_detected_by_its_check() {
    let symptoms: [&str; Bug::OF_UPDATES.len()] = [
        "does not end on a working version",
        "does not end on a working version",
        "a newer format without permission",
        "would boot into",
        "leaves the first wave",
        "leaves the first wave",
        "a binary that it must refuse",
        "commits a bad version",
        "does not reach every device",
        "does not end on a working version",
        "is silent with it",
        "outside the waves",
        "a restore changes the version",
        "commits a bad version",
    ];
    for (bug, symptom) in Bug::OF_UPDATES.into_iter().zip(symptoms) {
        let shows =
            |seed| World::try_seed(Scenario::Updates, seed, bug, false).is_err_and(|it| it.what.contains(symptom));
        assert!((0..10 * UPDATE_SEEDS).any(shows), "{bug:?} is not detected");
    }
}

const CHAIN_SEEDS: u64 = 300;
/// The seeds that also run with edits.
const EDITED_SEEDS: u64 = 40;
/// Seeds with rare sequences:
///
/// - 2769 and 3150: a change has started on a till whose release is then abandoned, after a hold and after a restore.
/// - 15243: an abandoned release has broken the only till with working settings, which is off when the next one begins.
/// - 15611: a till is replaced in the first wave of a bad release, while its change is open.
/// - 26417: a restore takes back the completion of a release.
/// - 27402: bad settings are in their pause at the backup.
/// - 28417: an undo replaces the Pod of a till that is on trial for a change.
/// - 55514: a till that keeps its Pod from before a restore is in the first wave of a halted change.
/// - 57346: a till with bad settings has failed with a release, and has left it before the undo.
const EDITED_REGRESSIONS: [u64; 9] = [2_769, 3_150, 15_243, 15_611, 26_417, 27_402, 28_417, 55_514, 57_346];

#[test]
fn good_releases_finish_unattended_and_bad_ones_are_contained() {
    let mut sum = Report::default();
    for seed in 0..CHAIN_SEEDS {
        sum.add(&run_unattended(seed, Bug::Sound, false).unwrap_or_else(|violation| {
            panic!("seed {seed}, {violation}\nreplay: cargo run -p dhow-sim-tests -- --scenario chain --replay {seed}")
        }));
    }
    // A simulation in which little happens would pass any check.
    let counts = [sum.completions * 3, sum.rollbacks * 12, sum.changes / 3, sum.outages / 3];
    assert!(counts.iter().all(|count| *count > CHAIN_SEEDS as usize), "{sum:?}");
}

#[test]
fn releases_and_settings_keep_their_invariants() {
    for seed in (0..EDITED_SEEDS).chain(EDITED_REGRESSIONS) {
        if let Err(violation) = World::try_seed(Scenario::Chain, seed, Bug::Sound, false) {
            panic!("seed {seed}, {violation}\nreplay: cargo run -p dhow-sim-tests -- --scenario chain --replay {seed}");
        }
    }
}

#[test]
fn each_planted_bug_of_a_chain_is_detected_by_its_check() {
    let symptoms: [&str; Bug::OF_CHAIN.len()] = [
        "does not finish",
        "got worse",
        "the good release halts",
        "Lasting release",
        "Own faults",
        "No way back",
        "Small first wave: the bad release",
        "Small first wave: the bad settings",
    ];
    for (bug, symptom) in Bug::OF_CHAIN.into_iter().zip(symptoms) {
        let shows =
            |seed| World::try_seed(Scenario::Chain, seed, bug, false).is_err_and(|it| it.what.contains(symptom));
        assert!((0..CHAIN_SEEDS).any(shows), "{bug:?} is not detected");
    }
}

#[test]
fn with_the_default_waves_a_version_that_fails_late_stays_in_its_first_site() {
    for (minutes, nodes) in [(1, 1), (15, 2)] {
        let found = dhow_sim_tests::late_failure(20, 10, minutes * 60_000).unwrap();
        assert_eq!((found.sites, found.nodes), (1, nodes), "after {minutes} minutes: {found:?}");
        assert!(found.back_after_ms < 15 * 60_000, "after {minutes} minutes: {found:?}");
    }
}
