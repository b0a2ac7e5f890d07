//! Runs a slice of `cargo xtask trial`, in its own program so that no other test competes for the processors.

use xtask::trial::{self, Conditions, Options};

#[test]
fn a_shop_and_its_cloud_survive_the_events_of_the_slice() {
    if let Err(missing) = trial::check_requirements() {
        return missing.skip();
    }
    let conditions = Conditions { binary: Some(env!("CARGO_BIN_EXE_dhow").into()), ..Conditions::default() };
    let replay = Some(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/trial/slice.events").into());
    match trial::run(&Options { replay, conditions, ..Options::default() }, |line| eprintln!("{line}")) {
        Ok(verdict) => eprintln!("{verdict}"),
        Err(error) => panic!("{error:#}"),
    }
}
