//! Compiles the binaries of a release, with Zig as the C compiler and linker.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use super::binary::{Build, Variant};
use crate::cargo::{self, check};
use crate::docs;

/// The C libraries: `musl` for a static binary, or the oldest supported glibc, such as `gnu.2.17`. The packages and the
/// image follow what they find in the binary.
const FULL_LIBC: &str = "musl";
const SMALL_LIBC: &str = "musl";

/// Fails with a list of all missing tools.
pub(super) fn check_tools(builds: &[Build]) -> anyhow::Result<()> {
    let mut hints = std::collections::BTreeSet::new();
    let zig = || docs::output(Command::new("cargo-zigbuild").args(["zig", "cc", "--", "--version"]));
    if !builds.is_empty() && zig().is_err() {
        hints.insert("\nhint: pip install -r xtask/release-tools.txt".to_owned());
    }
    for target in builds.iter().copied().map(rust_target) {
        let libraries = docs::output(Command::new("rustc").args(["--print", "target-libdir", "--target", &target]))?;
        if !Path::new(String::from_utf8(libraries)?.trim()).is_dir() {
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
    let mut command = cargo::cargo()?;
    command.args(["zigbuild", "--locked", "--package", "dhow", "--profile", profile]).args(features);
    check(command.args(["--target", &zig_target(build)]))?;
    Ok(cargo::target_dir()?.join(rust_target(build)).join(profile).join("dhow"))
}

fn zig_target(build: Build) -> String {
    let libc = if build.variant == Variant::Full { FULL_LIBC } else { SMALL_LIBC };
    format!("{}-unknown-linux-{libc}", build.arch.name())
}

/// Rust's targets name no version of glibc.
fn rust_target(build: Build) -> String {
    zig_target(build).chars().take_while(|char| *char != '.').collect()
}
