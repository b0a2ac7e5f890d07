//! Runs the languages' tools, and skips the tests that lack one.

use crate::harness::text;
use crate::project::COMMAND_TIMEOUT;
use dhow_testing::{CommandExt as _, skip, tools};
use std::path::Path;
use std::process::Command;

pub const LANGUAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../languages");
const TOOLCHAIN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/guests/toolchain.sh");

/// The exit status of a `check` that lacks a tool.
const MISSING: i32 = 77;

/// Returns whether the test applications use the newest releases of their libraries.
pub fn wants_latest() -> bool {
    std::env::var_os("DHOW_TEST_LATEST").is_some_and(|value| value == "1")
}

/// Returns a shell command that has `$TOOLS` and `$WASI_SDK_PATH`, with these directories and the tools on `PATH`.
pub fn shell(command: &str, directories: &[&Path]) -> Command {
    let inherited = std::env::var_os("PATH").unwrap();
    let path = directories.iter().map(Into::into).chain([tools().join("bin")]).chain(std::env::split_paths(&inherited));
    let mut shell = Command::new("sh");
    shell
        .args(["-ec", command])
        .env("PATH", std::env::join_paths(path).unwrap())
        .env("TOOLS", tools())
        .env("WASI_SDK_PATH", std::env::var_os("WASI_SDK_PATH").unwrap_or_else(|| tools().join("wasi-sdk").into()));
    shell
}

/// Reports the test as skipped if a need is not met. A need is a program, or a command with arguments that must succeed.
#[track_caller]
pub fn has(needs: &[&str]) -> bool {
    for &need in needs {
        let (probe, problem) = match need.contains(' ') {
            true => (need.to_owned(), "fails"),
            false => (format!(r#"bash -c 'source "$0"; tool "{need}"' '{TOOLCHAIN}'"#), "is missing or too old"),
        };
        if !shell(&probe, &[]).output_in_time().unwrap().status.success() {
            skip(format!("`{need}` {problem}: run `.ci/install`"));
            return false;
        }
    }
    true
}

/// Runs the `check` in a folder of `languages`.
pub fn run_check(folder: &str) {
    let output = Command::new(format!("{LANGUAGES}/{folder}/check")).output_within(COMMAND_TIMEOUT).unwrap();
    if output.status.code() == Some(MISSING) {
        return skip(text(&output.stderr).trim());
    }
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}
