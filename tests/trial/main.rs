//! Runs a slice of `cargo xtask trial`, in its own program so that no other test competes for the processors.

use dhow_trial::{Conditions, Options};

#[test]
fn the_slice_breaks_no_rule_except_by_a_planted_loss() {
    if let Err(missing) = dhow_trial::check_requirements() {
        return missing.skip();
    }
    let dir = tempfile::tempdir().unwrap();
    let events = dir.path().join("slice.events");
    std::fs::write(&events, format!("{}+0s plant-loss\n", include_str!("slice.events"))).unwrap();
    let conditions = Conditions { binary: Some(env!("CARGO_BIN_EXE_dhow").into()), ..Conditions::default() };
    let options = Options { replay: Some(events), conditions, ..Options::default() };
    let verdict = format!("{:#}", dhow_trial::run(&options, |line| eprintln!("{line}")).unwrap_err());
    let findings: Vec<&str> = verdict.lines().filter(|line| line.starts_with("- ")).collect();
    assert!(matches!(findings[..], [only] if only.starts_with("- kept: lost orders: 1 confirmed")), "{verdict}");
    let logs = verdict.rsplit_once("the logs are in ").and_then(|(_, rest)| rest.split_once(';')).unwrap().0;
    std::fs::remove_dir_all(logs).unwrap();
}
