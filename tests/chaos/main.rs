//! Runs a short schedule of `cargo xtask chaos`, in its own program so that no other test competes for the processors.

use xtask::chaos::{self, Options};

/// Cuts off each server in turn, then kills one.
const SEED: u64 = 11;

#[test]
fn a_cluster_survives_a_minute_of_faults() {
    if let Err(missing) = chaos::check_requirements() {
        return missing.skip();
    }
    let binary = Some(env!("CARGO_BIN_EXE_dhow").into());
    let options =
        Options { seed: SEED, minutes: 1, volumes: false, only: Vec::new(), target: None, site: None, binary };
    if let Err(error) = chaos::run(&options, |line| eprintln!("{line}")) {
        panic!("{error:#}");
    }
}
