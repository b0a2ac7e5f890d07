//! Runs a short schedule of `cargo xtask chaos`, in its own program so that no other test competes for the processors.

use dhow_testing::{Capability, skip, skip_unsupported};
use xtask::chaos::{self, Missing, Options};

/// Cuts off each server in turn, then kills one.
const SEED: u64 = 11;

#[test]
fn a_cluster_survives_a_minute_of_faults() {
    match chaos::check_requirements() {
        Ok(_) => {}
        Err(missing @ Missing::Tool(_)) => return skip(missing),
        Err(Missing::Root) => return skip_unsupported(Capability::Root),
        Err(Missing::Namespaces) => return skip_unsupported(Capability::Namespaces),
        Err(Missing::Nftables) => return skip_unsupported(Capability::Nftables),
    }
    let binary = Some(env!("CARGO_BIN_EXE_dhow").into());
    let options =
        Options { seed: SEED, minutes: 1, volumes: false, only: Vec::new(), target: None, site: None, binary };
    if let Err(error) = chaos::run(&options, |line| eprintln!("{line}")) {
        panic!("{error:#}");
    }
}
