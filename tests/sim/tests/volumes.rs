//! Runs the simulation of a replicated volume.

use dhow_sim_tests::{Bug, Report, Scenario, World};

const SEEDS: u64 = 300;
/// A primary is promoted before it has noticed that it was replaced; a copy of an abandoned branch is promoted.
const REGRESSIONS: [u64; 2] = [49_316, 88_810];

#[test]
fn no_seed_violates_a_property() {
    let mut sum = Report::default();
    for seed in (0..SEEDS).chain(REGRESSIONS) {
        sum.add(&World::try_seed(Scenario::Volumes, seed, Bug::Sound, false).unwrap_or_else(|violation| {
            panic!(
                "seed {seed}, {violation}\nreplay: cargo run -p dhow-sim-tests -- --scenario volumes --replay {seed}"
            )
        }));
    }
    // A simulation in which little happens would pass any check.
    let counts =
        [sum.acknowledged / 10, sum.failovers, sum.changes, sum.crashes, sum.images, sum.wipes * 4, sum.set_aside * 10];
    assert!(counts.iter().all(|count| *count > SEEDS as usize), "{sum:?}");
}

#[test]
fn each_planted_bug_is_detected_by_its_check() {
    let symptoms = [
        "confirmed data is missing",
        "confirmed data is missing",
        "not a prefix",
        "two epochs both confirm",
        "confirmed data is missing",
        "destroys the confirmed change",
        "destroys the confirmed change",
        "one faulty node stops the volume",
        "damaged data spreads",
        "damaged data spreads",
        "OfflinePowerCut",
    ];
    for (bug, symptom) in Bug::OF_VOLUMES.into_iter().zip(symptoms) {
        let shows =
            |seed| World::try_seed(Scenario::Volumes, seed, bug, false).is_err_and(|it| it.what.contains(symptom));
        assert!((0..SEEDS).any(shows), "{bug:?} is not detected");
    }
}
