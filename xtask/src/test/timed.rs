//! Records the processor time of each test. nextest starts every test program through this runner.

use anyhow::Context as _;
use std::ffi::OsString;
use std::fs::File;
use std::io::Write as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

#[derive(clap::Args)]
pub struct Options {
    /// Gets a line with the seconds, the program and the test, separated by tabs.
    log: PathBuf,
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

/// Returns the value of `--config` that makes this program the runner of all tests.
pub(super) fn cargo_config(log: &Path) -> anyhow::Result<String> {
    let own = std::env::current_exe().context("locating xtask")?;
    // A JSON array of strings is also valid TOML.
    let words = serde_json::to_string(&[own.as_path(), Path::new("timed"), log])?;
    Ok(format!("target.'cfg(all())'.runner={words}"))
}

/// Runs the command, and returns its exit code or, as a shell does, 128 plus the signal that killed it.
pub fn run(Options { log, command }: &Options) -> anyhow::Result<ExitCode> {
    let status = Command::new(&command[0]).args(&command[1..]).status().context("starting a test program")?;
    // nextest does not set both when it only lists the tests.
    if let (Ok(program), Ok(test)) = (std::env::var("NEXTEST_BINARY_ID"), std::env::var("NEXTEST_TEST_NAME")) {
        // One write, so that the lines of parallel tests do not interleave.
        let line = format!("{:.3}\t{program}\t{test}\n", seconds_of_children());
        let written =
            File::options().create(true).append(true).open(log).and_then(|mut it| it.write_all(line.as_bytes()));
        written.with_context(|| format!("writing `{}`", log.display()))?;
    }
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    Ok(code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Returns the user and system time of all descendants that their parents have waited for.
fn seconds_of_children() -> f64 {
    // SAFETY: zeros are a valid `rusage`, and getrusage(2) writes only to it.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage);
        usage
    };
    [usage.ru_utime, usage.ru_stime].iter().map(|time| time.tv_sec as f64 + time.tv_usec as f64 / 1e6).sum()
}
