//! Runs many seeds, or prints the steps of one.

#![allow(clippy::print_stdout, reason = "this program prints a report")]

use dhow_sim_tests::{Bug, Report, Scenario, World};
use parking_lot::Mutex;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const USAGE: &str = "usage: dhow-sim-tests [--scenario store|agents|volumes|updates|chain] [--bug NAME] [--seeds COUNT] [--from SEED] [--replay SEED]";

/// One seed in this many runs twice, to check that it is deterministic.
const REPEAT_EVERY: u64 = 16;

/// The scenarios spend a quarter of their time in the system's allocator otherwise.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (mut seeds, mut from, mut replay, mut bug) = (1_000, 0, None, Bug::Sound);
    let mut scenario = Scenario::Store;
    for pair in arguments.chunks(2) {
        let [name, value] = pair else { return usage() };
        if name == "--scenario" {
            scenario = match value.as_str() {
                "store" => Scenario::Store,
                "agents" => Scenario::Agents,
                "volumes" => Scenario::Volumes,
                "updates" => Scenario::Updates,
                "chain" => Scenario::Chain,
                _ => return usage(),
            };
            continue;
        }
        if name == "--bug" {
            let mut bugs = Bug::OF_STORE
                .into_iter()
                .chain(Bug::OF_AGENTS)
                .chain(Bug::OF_VOLUMES)
                .chain(Bug::OF_UPDATES)
                .chain(Bug::OF_CHAIN);
            let Some(known) = bugs.find(|bug| format!("{bug:?}") == *value) else { return usage() };
            bug = known;
            continue;
        }
        let Ok(value) = value.parse::<u64>() else { return usage() };
        match name.as_str() {
            "--seeds" => seeds = value,
            "--from" => from = value,
            "--replay" => replay = Some(value),
            _ => return usage(),
        }
    }
    match replay {
        Some(seed) => show(scenario, seed, bug),
        None => soak(scenario, from, seeds, bug),
    }
}

fn usage() -> ExitCode {
    println!("{USAGE}");
    println!("bugs that can be planted: {:?} in the store, {:?} with agents", Bug::OF_STORE, Bug::OF_AGENTS);
    println!("{:?} with a volume, {:?} with updates", Bug::OF_VOLUMES, Bug::OF_UPDATES);
    println!("and {:?} with a chain", Bug::OF_CHAIN);
    ExitCode::FAILURE
}

fn show(scenario: Scenario, seed: u64, bug: Bug) -> ExitCode {
    match World::try_seed(scenario, seed, bug, true) {
        Ok(report) => {
            report.trace.iter().for_each(|line| println!("{line}"));
            println!("seed {seed} passed every check");
            ExitCode::SUCCESS
        }
        Err(violation) => {
            violation.trace.iter().for_each(|line| println!("{line}"));
            println!("seed {seed}, {violation}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the seeds on all processors.
fn soak(scenario: Scenario, from: u64, seeds: u64, bug: Bug) -> ExitCode {
    let (next, failed, sum) = (AtomicU64::new(from), AtomicBool::new(false), Mutex::new(Report::default()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= from + seeds {
                        return;
                    }
                    let run = || World::try_seed(scenario, seed, bug, false);
                    let first = run();
                    if let Ok(report) = &first {
                        sum.lock().add(report);
                    }
                    if let Err(violation) = &first {
                        failed.store(true, Ordering::Relaxed);
                        println!("seed {seed}, {violation}\n  print its steps with --replay {seed}");
                    } else if (seed - from).is_multiple_of(REPEAT_EVERY) && first != run() {
                        failed.store(true, Ordering::Relaxed);
                        println!("seed {seed} is not deterministic");
                    }
                    if (seed + 1 - from).is_multiple_of(1_000) {
                        println!("{} seeds", seed + 1 - from);
                    }
                }
            });
        }
    });
    println!("{:?}", sum.into_inner());
    if failed.load(Ordering::Relaxed) { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
