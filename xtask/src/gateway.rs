//! Runs the Gateway API conformance tests against a cluster built from this checkout, and compares the results with the
//! recorded ones.
//!
//! The tests open fixed ports such as 80 and 443, so the task builds its programs and then starts itself again in a new
//! network namespace. [`programs`] builds the tests and their backend, [`output`] splits what the tests print, and
//! [`results`] is the table of all outcomes.

mod output;
mod programs;
mod results;

use anyhow::{Context as _, bail, ensure};
use dhow_testing::{ON_FULL_DISKS, in_new_network};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::{self, check};
use crate::cluster::Cluster;
use output::Output;
use programs::Programs;
use results::Results;

/// The directory of the sources and of the recorded results.
const DIR: &str = "tests/conformance/gateway";
/// The addresses that Gateways get. Linux routes all of 127.0.0.0/8 to the loopback interface.
const POOL: &str = "127.0.40.1-127.0.40.250";
/// The address that a test requests for its Gateway: the last one of the pool.
const USABLE: &str = "127.0.40.250";
/// An address that is neither in the pool nor on an interface.
const UNUSABLE: &str = "192.0.2.1";

/// The tests to run, and the cluster to run them against.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Runs only the tests whose names match this regular expression.
    #[arg(long, value_name = "REGEX")]
    focus: Option<String>,
    /// Runs only the tests that are not recorded as passing.
    #[arg(long, conflicts_with = "focus")]
    failed: bool,
    /// Time limit for each state that a test waits for, in seconds. The suite's own limits are 10 to 300.
    #[arg(long, default_value_t = 15, value_name = "SECONDS")]
    patience: u64,
    /// Applies the CustomResourceDefinitions in this file or directory over the built-in ones.
    #[arg(long, value_name = "PATH")]
    definitions: Option<PathBuf>,
    /// Uses this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Saves the outcomes as the recorded results.
    #[arg(long)]
    record: bool,
    /// The binary to test. The task passes this to itself inside the network namespace.
    #[arg(long, hide = true)]
    isolated: Option<PathBuf>,
}

/// Runs the tests.
pub fn run(options: &Options, say: impl Fn(&str)) -> anyhow::Result<String> {
    let home = cargo::target_dir()?.join("gateway-conformance");
    let programs = Programs::at(&home);
    let Some(dhow) = &options.isolated else {
        programs.build(&say)?;
        let dhow = options.binary.as_ref().map_or_else(|| cargo::build("release"), |path| Ok(path.clone()))?;
        return Err(isolate(&std::path::absolute(dhow)?)?.exec()).context("running `unshare`");
    };
    let record = cargo::root()?.join(DIR).join("results.tsv");
    let text = fs::read_to_string(&record).with_context(|| format!("reading `{}`", record.display()))?;
    let mut recorded = Results::parse(&text).with_context(|| format!("reading `{}`", record.display()))?;
    let focus = if options.failed {
        ensure!(recorded.failing().next().is_some(), "every test is recorded as passing");
        format!("^({})$", recorded.failing().collect::<Vec<_>>().join("|"))
    } else {
        options.focus.clone().unwrap_or_default()
    };

    let (data, logs) = (empty_dir(&home.join("cluster"))?, empty_dir(&home.join("logs"))?);
    let cluster = start_cluster(dhow, &data, &programs, options, &say)?;
    let mut suite = Command::new(programs.suite());
    suite.env("KUBECONFIG", cluster.kubeconfig());
    suite.args(["-test.v", "-test.timeout=2h", "-test.parallel=8", "-cleanup-base-resources=false"]);
    suite.args(["-gateway-class", "dhow", "-usable-address", USABLE, "-unusable-address", UNUSABLE]);
    suite.args(["-focus", &focus, "-patience", &format!("{}s", options.patience)]);
    suite.arg("-report-output").arg(logs.join("report.yaml"));
    let found = run_suite(suite, &logs, &say)?;

    let summary = format!("{}\nlogs: {}", found.summary(), logs.display());
    let worse = found.worse_than(&recorded).join("\n");
    if options.record {
        recorded.update(found);
        fs::write(&record, recorded.to_string()).with_context(|| format!("writing `{}`", record.display()))?;
    } else if !worse.is_empty() {
        bail!("{summary}\nthese tests passed before:\n{worse}");
    }
    Ok(summary)
}

/// Returns the command that repeats this task in a new network namespace.
fn isolate(dhow: &Path) -> anyhow::Result<Command> {
    let mut command = in_new_network(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1)).arg("--isolated").arg(dhow);
    Ok(command)
}

fn empty_dir(dir: &Path) -> anyhow::Result<PathBuf> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("removing `{}`", dir.display()))?;
    }
    fs::create_dir_all(dir).with_context(|| format!("creating `{}`", dir.display()))?;
    Ok(dir.to_owned())
}

fn start_cluster(
    dhow: &Path,
    data: &Path,
    programs: &Programs,
    options: &Options,
    say: &impl Fn(&str),
) -> anyhow::Result<Cluster> {
    // One test has a listener on 6443, the default port of the API.
    let flags = [&["--bind", "127.0.0.1:0", "--gateway-address-pool", POOL][..], &ON_FULL_DISKS].concat();
    let cluster = Cluster::start(dhow, data, &flags, say)?;
    cluster.client(&["push", &programs.echo().to_string_lossy(), "echo:1"])?;
    cluster.client(&["apply", "-f", &format!("{DIR}/images.yaml")])?;
    if let Some(definitions) = &options.definitions {
        let mut kubectl = Command::new("kubectl");
        check(kubectl.env("KUBECONFIG", cluster.kubeconfig()).args(["apply", "--server-side", "-f"]).arg(definitions))?;
    }
    Ok(cluster)
}

/// Runs the test program, reports each outcome as it arrives, and writes a log for each test.
fn run_suite(mut suite: Command, logs: &Path, say: &impl Fn(&str)) -> anyhow::Result<Results> {
    let (reader, writer) = std::io::pipe()?;
    let mut process = suite.stdout(writer.try_clone()?).stderr(writer).spawn().context("starting the tests")?;
    // The command holds the pipe's writing ends open.
    drop(suite);
    let (mut output, mut found) = (Output::new(logs), Results::default());
    for line in BufReader::new(reader).split(b'\n') {
        if let Some(row) = output.handle(&String::from_utf8_lossy(&line?))? {
            say(&format!("{} {}", row.outcome, row.name));
            found.insert(row);
        }
    }
    // Go exits with 1 if a test fails, and with 2 if the program panics or times out.
    let status = process.wait().context("waiting for the tests")?;
    let is_complete = status.success() || (status.code() == Some(1) && found.failing().next().is_some());
    ensure!(is_complete, "the tests ended early ({status}): see `{}`", output.suite_log().display());
    Ok(found)
}
