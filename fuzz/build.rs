//! Declares `cfg(fuzzing)`, which `cargo fuzz` sets. A manifest that inherits the workspace's lints cannot declare it.

#![allow(clippy::print_stdout, reason = "build scripts talk to cargo through standard output")]

fn main() {
    println!("cargo::rerun-if-changed=Cargo.toml");
    println!("cargo::rustc-check-cfg=cfg(fuzzing)");
}
