//! Asks the linker to merge identical functions in optimized builds, if it can.
//!
//! LLD, which Rust uses on x86-64, has the flag; GNU ld does not. Packed relocations would save as much again, but the
//! binary would then need glibc 2.36.

#![allow(clippy::print_stdout, reason = "build scripts talk to cargo through standard output")]

use std::env;
use std::error::Error;
use std::path::PathBuf;
use std::process::Command;

const FOLD_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_optimized = env::var("OPT_LEVEL").is_ok_and(|level| level != "0");
    if is_optimized && links_with(FOLD_IDENTICAL_CODE).unwrap_or(false) {
        println!("cargo::rustc-link-arg-bins={FOLD_IDENTICAL_CODE}");
    }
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
