//! Runs the tests, with cargo-nextest if `.ci/install` has installed it, and otherwise with `cargo test`.

mod report;
pub mod timed;

use crate::cargo;
use anyhow::{Context as _, ensure};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

/// `1` turns a missing tool into a failure; see `dhow_testing::skip`.
const REQUIRE_TOOLS: &str = "DHOW_REQUIRE_TOOLS";

const THREADS: &str = "NEXTEST_TEST_THREADS";
/// Lets waiting tests share a core; see `.config/nextest.toml`.
const THREADS_PER_CORE: usize = 4;

const CARGO_THREADS: &str = "RUST_TEST_THREADS";
/// Many tests mostly wait, so with one for each core, a small machine would be half idle.
const CARGO_THREADS_MIN: usize = 4;

/// The packages that `--quick` tests. They do no I/O, and need no Wasmtime.
pub const DECIDING_CRATES: [&str; 21] = [
    "dhow-agent",
    "dhow-api",
    "dhow-cel",
    "dhow-cli-core",
    "dhow-consensus",
    "dhow-controllers",
    "dhow-diagnosis-core",
    "dhow-fleet",
    "dhow-gate",
    "dhow-health",
    "dhow-languages",
    "dhow-logs",
    "dhow-mesh",
    "dhow-net-types",
    "dhow-replication",
    "dhow-routes",
    "dhow-runtime-contract",
    "dhow-spin",
    "dhow-state",
    "dhow-types",
    "dhow-yaml",
];

#[derive(clap::Args)]
pub struct Options {
    /// Builds and tests only the deciding crates, which need no Wasmtime and start no cluster.
    #[arg(long)]
    quick: bool,
    /// Arguments for `cargo nextest run` or `cargo test`, such as `-p dhow-gate` or `--test e2e volumes::`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

/// Runs the selected tests, and returns the report of the skipped ones.
pub fn run(options: &Options, say: impl Fn(&str)) -> anyhow::Result<String> {
    // Killed tests and static fixtures leave their files behind. Database servers run as another user.
    let scratch = tempfile::tempdir().context("creating a temporary directory")?;
    fs::set_permissions(scratch.path(), Permissions::from_mode(0o755))?;
    let skip_log = scratch.path().join("skipped.tsv");
    fs::write(&skip_log, "").context("creating the list of skipped tests")?;
    let bin = dhow_testing::tools().join("bin");
    let path = std::env::var_os("PATH").unwrap_or_default();
    // Debian keeps servers and network tools out of the `PATH` of ordinary users.
    let path = std::env::join_paths(
        [bin.clone()].into_iter().chain(std::env::split_paths(&path)).chain(["/usr/sbin".into()]),
    )?;
    let variables = [
        ("PATH", path),
        ("TMPDIR", scratch.path().into()),
        (dhow_testing::SKIP_LOG, skip_log.clone().into()),
        (REQUIRE_TOOLS, std::env::var_os(REQUIRE_TOOLS).unwrap_or_else(|| "0".into())),
    ];
    let cargo_test = |args: &[&str]| -> anyhow::Result<bool> {
        let mut cargo = cargo::cargo()?;
        cargo.args(["test", "--locked", "--no-fail-fast"]).args(args).envs(variables.clone());
        if std::env::var_os(CARGO_THREADS).is_none() {
            cargo.env(CARGO_THREADS, std::thread::available_parallelism()?.get().max(CARGO_THREADS_MIN).to_string());
        }
        Ok(cargo.status().context("running `cargo test`")?.success())
    };

    let nextest = bin.join("cargo-nextest");
    let passed = if nextest.exists() {
        let is_whole_suite = !options.quick && options.args.is_empty();
        // nextest does not run the examples in documentation.
        run_nextest(cargo::command(nextest)?.envs(variables.clone()), options, say)?
            && (!is_whole_suite || cargo_test(&["--workspace", "--doc", "--quiet"])?)
    } else {
        cargo_test(&selection(options))?
    };
    let skipped = report::skipped(&read(&skip_log)?);
    ensure!(passed, "{skipped}\nthe tests failed");
    Ok(skipped)
}

/// Returns whether the tests passed. Prints the processor time of each program, and the slowest tests.
fn run_nextest(nextest: &mut Command, options: &Options, say: impl Fn(&str)) -> anyhow::Result<bool> {
    let reports = cargo::root()?.join("target/nextest/default");
    let (junit, times) = (reports.join("junit.xml"), reports.join("processor-time.tsv"));
    fs::create_dir_all(&reports).context("creating the directory of the reports")?;
    fs::write(&times, "").context("emptying the times of the previous run")?;
    if junit.exists() {
        fs::remove_file(&junit).context("removing the report of the previous run")?;
    }
    nextest
        .args(["nextest", "run", "--locked", "--profile", "default", "--config", &timed::cargo_config(&times)?])
        .args(selection(options));
    if std::env::var_os(THREADS).is_none() {
        nextest.env(THREADS, (THREADS_PER_CORE * std::thread::available_parallelism()?.get()).to_string());
    }
    let passed = nextest.status().context("running cargo-nextest")?.success();
    if junit.exists() {
        say(&report::processor_times(&read(&times)?).with_context(|| format!("reading `{}`", times.display()))?);
        say(&report::slowest(&read(&junit)?).with_context(|| format!("reading `{}`", junit.display()))?);
    }
    Ok(passed)
}

fn read(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| format!("reading `{}`", path.display()))
}

/// Returns the arguments that select packages, test programs and tests.
fn selection(options: &Options) -> Vec<&str> {
    let names_packages =
        options.args.iter().any(|arg| ["-p", "--package", "--workspace"].iter().any(|flag| arg.starts_with(flag)));
    let mut args = match (options.quick, names_packages) {
        (false, false) => vec!["--workspace"],
        (false, true) => Vec::new(),
        (true, false) => DECIDING_CRATES.iter().flat_map(|name| ["-p", name]).collect(),
        (true, true) => vec!["--lib"],
    };
    args.extend(options.args.iter().map(String::as_str));
    args
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workspace_is_selected_unless_packages_are_named() {
        for (quick, args, expected) in [
            (false, "", "--workspace"),
            (false, "--test e2e lost::", "--workspace --test e2e lost::"),
            (false, "--package=dhow-gate", "--package=dhow-gate"),
            (false, "--workspace", "--workspace"),
            (true, "-p dhow-gate", "--lib -p dhow-gate"),
            (true, "cron", &format!("-p {} cron", DECIDING_CRATES.join(" -p "))),
        ] {
            let options = Options { quick, args: args.split_whitespace().map(str::to_owned).collect() };
            assert_eq!(selection(&options).join(" "), expected);
        }
    }
}
