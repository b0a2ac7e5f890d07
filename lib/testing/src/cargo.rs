//! Runs cargo from a program that cargo runs.

use anyhow::{Context as _, bail};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The workspace's directory.
pub fn root() -> anyhow::Result<&'static Path> {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).context("the kit is inside the workspace")
}

/// Where cargo puts what it builds.
pub fn target_dir() -> anyhow::Result<PathBuf> {
    let root = root()?;
    // A relative directory begins where cargo runs.
    Ok(std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |dir| root.join(dir)))
}

/// Builds the binary `dhow` with a profile, and returns its path.
pub fn build(profile: &str) -> anyhow::Result<PathBuf> {
    // A debug build shares its compiled dependencies with the tests.
    let like_tests = (profile == "dev").then_some("--package=dhow-test-features");
    check(cargo()?.args(["build", "--profile", profile, "--locked", "--package", "dhow"]).args(like_tests))?;
    // The profile `dev` has a directory of another name.
    let dir = if profile == "dev" { "debug" } else { profile };
    Ok(target_dir()?.join(dir).join("dhow"))
}

/// Returns the command that compiles a Go package's tests into a program. Its flags are those of
/// `tests/guests/toolchain.sh`, which compile faster, and let Go reuse the packages of the tests' other tools.
pub fn compile_go_tests(dir: &Path, program: &Path) -> Command {
    let mut go = Command::new("go");
    go.current_dir(dir).args(["test", "-c", "-vet=off", "-gcflags=all=-l -dwarf=false", "-o"]).arg(program);
    go
}

/// Runs a command, which has to succeed.
pub fn check(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("running {command:?}"))?;
    if status.success() { Ok(()) } else { bail!("{command:?} exited with {status}") }
}

/// Returns the Cargo that runs this program, as a [`command`].
pub fn cargo() -> anyhow::Result<Command> {
    command(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Returns a command without the variables that Cargo has set for this program: build scripts that watch them, such as
/// that of `ring`, would run again now, and once more at the next `cargo build` from a shell.
pub fn command(program: impl AsRef<OsStr>) -> anyhow::Result<Command> {
    let mut command = Command::new(program);
    command.current_dir(root()?);
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_of_this_program) {
            command.env_remove(name);
        }
    }
    Ok(command)
}

/// Whether cargo sets a variable for the program that it runs. The user's settings for cargo have other names.
fn is_of_this_program(name: &str) -> bool {
    ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_"].iter().any(|prefix| name.starts_with(prefix))
        || matches!(name, "CARGO" | "CARGO_PRIMARY_PACKAGE" | "OUT_DIR")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cargo_gets_nothing_that_was_meant_for_this_program() {
        let command = cargo().unwrap();
        let removed = |name: &str| command.get_envs().any(|(known, value)| known == name && value.is_none());
        // Cargo has set them for this test.
        for name in ["CARGO_MANIFEST_DIR", "CARGO_PKG_NAME", "CARGO_PKG_VERSION_MAJOR"] {
            assert!(std::env::var_os(name).is_some() && removed(name), "{name}");
        }
        for name in
            ["CARGO_HOME", "CARGO_TARGET_DIR", "CARGO_NET_OFFLINE", "CARGO_INCREMENTAL", "CARGO_BUILD_JOBS", "PATH"]
        {
            assert!(!is_of_this_program(name), "{name}");
        }
    }
}
