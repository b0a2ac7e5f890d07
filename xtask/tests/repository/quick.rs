//! Checks the packages of `cargo xtask test --quick`.

use dhow_testing::CommandExt as _;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use xtask::test::DECIDING_CRATES;

/// The packages that take longest to compile, and that only crates with I/O need.
const SLOW_PACKAGES: [&str; 5] = ["cranelift-codegen", "dhow-test-features", "hyper", "tokio", "wasmtime"];

#[test]
fn the_deciding_crates_are_those_with_the_pure_lints() {
    let metadata = cargo(&["metadata", "--format-version=1", "--no-deps"]);
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let is_pure = |package: &&Value| {
        let folders = Path::new(package["manifest_path"].as_str().unwrap()).ancestors().skip(1);
        let lints = folders.filter_map(|folder| folder.join("clippy.toml").canonicalize().ok()).next();
        lints.unwrap().ends_with("clippy-core.toml")
    };
    let packages = metadata["packages"].as_array().unwrap();
    let pure: BTreeSet<&str> = packages.iter().filter(is_pure).map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!(pure, DECIDING_CRATES.into(), "update `DECIDING_CRATES` in xtask/src/test.rs");
}

#[test]
fn their_tests_build_no_wasmtime() {
    let mut args = vec!["tree", "--locked", "--color=never", "--prefix=none"];
    args.extend(DECIDING_CRATES.iter().flat_map(|name| ["--package", name]));
    let tree = cargo(&args);
    let built: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(built.contains("dhow-testing"), "the tree lacks the dev-dependencies");
    let slow: Vec<_> = SLOW_PACKAGES.iter().filter(|name| built.contains(*name)).collect();
    assert!(slow.is_empty(), "`cargo xtask test --quick` would build {slow:?}");
}

fn cargo(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO")).args(args).output_in_time().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
