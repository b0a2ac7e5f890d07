//! Checks that testing one crate reuses the Wasmtime of a workspace build; see `tests/features`.

use dhow_testing::CommandExt as _;
use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn every_crate_tests_with_the_same_wasmtime() {
    let expected = wasmtime_dependencies("--workspace");
    let users = tree(&["--workspace", "--invert=wasmtime", "--prefix=none", "--format={p}"]);
    let members: BTreeSet<&str> =
        users.lines().filter_map(|line| line.split_once(" (/")?.0.split(' ').next()).collect();
    assert!(members.contains("dhow-engine") && expected.iter().any(|line| line.starts_with("cranelift-codegen ")));
    for member in members.into_iter().filter(|member| *member != "dhow-test-features") {
        let found = wasmtime_dependencies(&format!("--package={member}"));
        let package = |line: &str| line.split('|').next().map(str::to_owned);
        let different: BTreeSet<_> = found.difference(&expected).map(|line| package(line)).collect();
        let needed: Vec<_> = expected.iter().filter(|line| different.contains(&package(line))).collect();
        assert!(
            different.is_empty(),
            "`cargo test -p {member}` would compile Wasmtime again. It needs `dhow-test-features` as a dev-dependency, \
             and tests/features/Cargo.toml must enable these features: {needed:#?}"
        );
    }
}

/// Returns `PACKAGE VERSION|FEATURES` for Wasmtime's crates and all that they depend on.
fn wasmtime_dependencies(selection: &str) -> BTreeSet<String> {
    let text = tree(&[selection, "--prefix=depth", "--format= {p}|{f}"]);
    let (mut path, mut edges) = (Vec::new(), Vec::new());
    for (depth, package) in text.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once(' ')) {
        path.truncate(depth.parse().expect("a line starts with its depth"));
        edges.extend(path.last().map(|parent| (*parent, package)));
        path.push(package);
    }
    let mut pending: Vec<&str> = edges.iter().map(|edge| edge.1).filter(|name| name.starts_with("wasmtime")).collect();
    let mut found = BTreeSet::new();
    while let Some(package) = pending.pop() {
        if found.insert(package.to_owned()) {
            pending.extend(edges.iter().filter(|edge| edge.0 == package).map(|edge| edge.1));
        }
    }
    found
}

fn tree(args: &[&str]) -> String {
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.args(["tree", "--locked", "--color=never"]).args(args).output_in_time().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
