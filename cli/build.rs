//! In optimized builds, records the commit and asks the linker to merge identical functions.

#![allow(clippy::print_stdout, reason = "build scripts talk to cargo through standard output")]

use std::env;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

/// LLD, which Rust uses on x86-64, has the flag; GNU ld does not. Packed relocations would save as much again, but the
/// binary would then need glibc 2.36.
const FOLD_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_optimized = env::var("OPT_LEVEL").is_ok_and(|level| level != "0");
    if is_optimized && links_with(FOLD_IDENTICAL_CODE).unwrap_or(false) {
        println!("cargo::rustc-link-arg-bins={FOLD_IDENTICAL_CODE}");
    }
    // A development build would otherwise compile this crate and its tests again after every commit.
    if env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && let Some(commit) = commit()
    {
        println!("cargo::rustc-env=DHOW_BUILD_COMMIT={commit}");
    }
}

/// Returns the checkout's commit, and tells Cargo which files change with it.
fn commit() -> Option<String> {
    let commit = rev_parse(&["--short=12", "HEAD"])?;
    // A packed branch has no file until its next commit, so this watches the directory. Cargo considers a missing path
    // always changed.
    let paths = ["HEAD", "refs/heads", "reftable"].into_iter().filter_map(|name| rev_parse(&["--git-path", name]));
    for path in paths.filter(|path| Path::new(path).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    Some(commit)
}

fn rev_parse(args: &[&str]) -> Option<String> {
    // Without `--git-dir`, sources that were unpacked inside another repository would get that repository's commit.
    let output = Command::new("git").args(["--git-dir=../.git", "rev-parse"]).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Links an empty program with `flag`, and with this build's target, linker and flags.
fn links_with(flag: &str) -> Result<bool, Box<dyn Error>> {
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let source = out.join("probe.rs");
    std::fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(out).args(["--target", &env::var("TARGET")?]);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    Ok(rustc.arg(format!("-Clink-arg={flag}")).output()?.status.success())
}
