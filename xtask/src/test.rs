//! Installs the tools that the tests need, and runs the tests with cargo-nextest.

mod report;
pub mod timed;

use crate::cargo::{self, check};
use anyhow::{Context as _, ensure};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// `1` turns a missing tool into a failure; see `dhow_testing::skip`.
const REQUIRE_TOOLS: &str = "DHOW_REQUIRE_TOOLS";

const THREADS: &str = "NEXTEST_TEST_THREADS";
/// Lets waiting tests share a core; see `.config/nextest.toml`.
const THREADS_PER_CORE: usize = 4;

/// The test programs that `--quick` builds. The profile `quick` in `.config/nextest.toml` selects among their tests.
const QUICK_TARGETS: [&str; 4] = ["--lib", "--test=cel", "--test=cluster", "--test=kinds"];

#[derive(clap::Args)]
pub struct Options {
    /// Runs only the libraries' unit tests and the deciding crates' tables, which start no process.
    #[arg(long)]
    quick: bool,
    /// Arguments for `cargo nextest run`, such as `-p dhow-gate` or `--test e2e volumes::`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

/// Runs the selected tests, then prints the processor time of each program, the slowest tests and the skipped ones.
pub fn run(options: &Options, say: impl Fn(&str)) -> anyhow::Result<String> {
    let root = cargo::root()?;
    let is_whole_suite = !options.quick && options.args.is_empty();
    let requires_tools = std::env::var_os(REQUIRE_TOOLS).is_some_and(|value| value == "1");
    let installer = || Command::new(root.join(".ci/install"));
    check(installer().arg("nextest")).context("installing cargo-nextest; `cargo test --workspace` works without it")?;
    if is_whole_suite && let Err(error) = check(&mut installer()) {
        ensure!(!requires_tools, "{error:#}");
        say("warning: the tests that need these tools will be skipped");
    }

    let profile = if options.quick { "quick" } else { "default" };
    let reports = root.join("target/nextest").join(profile);
    let (junit, times) = (reports.join("junit.xml"), reports.join("processor-time.tsv"));
    fs::create_dir_all(&reports).context("creating the directory of the reports")?;
    fs::write(&times, "").context("emptying the times of the previous run")?;
    if junit.exists() {
        fs::remove_file(&junit).context("removing the report of the previous run")?;
    }
    // Killed tests and static fixtures leave their files behind. Database servers run as another user.
    let scratch = tempfile::tempdir().context("creating a temporary directory")?;
    fs::set_permissions(scratch.path(), Permissions::from_mode(0o755))?;
    let mut nextest = cargo::command(dhow_testing::tools().join("bin/cargo-nextest"))?;
    nextest
        .args(["nextest", "run", "--locked", "--profile", profile, "--config", &timed::cargo_config(&times)?])
        .args(selection(options));
    nextest.env(REQUIRE_TOOLS, if requires_tools { "1" } else { "0" }).env("TMPDIR", scratch.path());
    if std::env::var_os(THREADS).is_none() {
        nextest.env(THREADS, (THREADS_PER_CORE * std::thread::available_parallelism()?.get()).to_string());
    }
    let mut passed = nextest.status().context("running cargo-nextest")?.success();
    // nextest does not run the examples in documentation.
    if is_whole_suite && passed {
        passed = cargo::cargo()?.args(["test", "--workspace", "--locked", "--doc", "--quiet"]).status()?.success();
    }
    if junit.exists() {
        say(&report::processor_times(&fs::read_to_string(&times)?)
            .with_context(|| format!("reading `{}`", times.display()))?);
        say(&report::summary(&fs::read_to_string(&junit)?).with_context(|| format!("reading `{}`", junit.display()))?);
    }
    ensure!(passed, "the tests failed");
    Ok("done".to_owned())
}

/// Returns the arguments that select packages, test programs and tests.
fn selection(options: &Options) -> Vec<&str> {
    let names_packages =
        options.args.iter().any(|arg| ["-p", "--package", "--workspace"].iter().any(|flag| arg.starts_with(flag)));
    let mut args = Vec::new();
    if !names_packages {
        args.push("--workspace");
        if options.quick {
            args.extend(QUICK_TARGETS);
        }
    } else if options.quick {
        args.push("--lib");
    }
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
            (true, "cron", "--workspace --lib --test=cel --test=cluster --test=kinds cron"),
        ] {
            let options = Options { quick, args: args.split_whitespace().map(str::to_owned).collect() };
            assert_eq!(selection(&options).join(" "), expected);
        }
    }
}
