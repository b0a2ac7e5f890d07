//! Compiles the static binaries of a release, with Zig as the C compiler, and Rust's own musl and LLD.

use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

use super::binary::{Arch, Build, Variant};
use crate::cargo::{self, check};
use crate::docs;

/// Lets the kernel randomize the binary's addresses. Rust does not do that for static AArch64 binaries, so these flags
/// name the startup files themselves.
const STATIC_PIE: [&str; 7] =
    ["-pie", "--no-dynamic-linker", "-l:rcrt1.o", "-l:crti.o", "-l:crtbeginS.o", "-l:crtendS.o", "-l:crtn.o"];
/// Merges identical functions, which Zig's linker cannot, and packs the relocations.
const SMALLER: [&str; 2] = ["--icf=all", "-zpack-relative-relocs"];

/// Fails with a list of all missing tools.
pub(super) fn check_tools(builds: &[Build]) -> anyhow::Result<()> {
    let mut hints = std::collections::BTreeSet::new();
    let zig = || docs::output(Command::new("cargo-zigbuild").args(["zig", "cc", "--", "--version"]));
    if !builds.is_empty() && zig().is_err() {
        hints.insert("\nhint: pip install -r xtask/release-tools.txt".to_owned());
    }
    for target in builds.iter().map(|build| rust_target(build.arch)) {
        if !rust_libraries(&target)?.is_dir() {
            hints.insert(format!("\nhint: rustup target add {target}"));
        }
    }
    ensure!(hints.is_empty(), "a release needs Zig, `cargo-zigbuild` and Rust's targets{}", String::from_iter(hints));
    Ok(())
}

/// Builds a binary, and returns its path.
pub(super) fn compile(build: Build) -> anyhow::Result<PathBuf> {
    let (profile, features) = match build.variant {
        Variant::Full => ("dist", None),
        Variant::Small => ("small", Some("--no-default-features")),
    };
    let target = rust_target(build.arch);
    let mut command = cargo::command("cargo-zigbuild")?;
    command.args(["rustc", "--locked", "--package", "dhow", "--bin", "dhow", "--profile", profile]).args(features);
    command.args(["--target", &target, "--", "-Clinker=rust-lld", "-Clink-self-contained=no"]);
    command.arg(format!("-Lnative={}/self-contained", rust_libraries(&target)?.display()));
    command.args(STATIC_PIE.iter().chain(&SMALLER).map(|flag| format!("-Clink-arg={flag}")));
    if build.arch == Arch::Aarch64 {
        // Many boards have this processor, which can compute a wrong address in a rare sequence of instructions.
        command.arg("-Clink-arg=--fix-cortex-a53-843419");
    }
    check(&mut command)?;
    Ok(cargo::target_dir()?.join(target).join(profile).join("dhow"))
}

fn rust_libraries(target: &str) -> anyhow::Result<PathBuf> {
    let path = docs::output(Command::new("rustc").args(["--print", "target-libdir", "--target", target]))?;
    Ok(String::from_utf8(path)?.trim().into())
}

fn rust_target(arch: Arch) -> String {
    format!("{}-unknown-linux-musl", arch.name())
}
