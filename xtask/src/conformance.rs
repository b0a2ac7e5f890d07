//! Runs the Kubernetes conformance tests against a cluster built from this checkout, and compares the results with the
//! recorded ones.
//!
//! [`suite`] builds the tests from the Kubernetes Go module, [`images`] pushes WebAssembly programs under the names of
//! the test images, [`one`] runs a test in its own process, and [`results`] is the table of all outcomes.

mod images;
mod one;
mod results;
mod suite;

use anyhow::{Context as _, bail};
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::cargo;
use crate::cluster::Cluster;
use results::{Outcome, Results, Row};

/// The release whose tests run.
const VERSION: &str = "1.36.0";

/// The record that runs are compared with.
const RECORD: &str = "tests/conformance/results.tsv";

/// Where the cluster's nodes look for images.
const REGISTRIES: &str = "tests/conformance/registries.yaml";

/// Pods that the tests expect in a cluster.
const SYSTEM_PODS: &str = "tests/conformance/system-pods.yaml";

/// The directory of the host below which some tests keep what outlives a pod.
const HOST_PATH: &str = "/tmp/job-e2e";

/// What to run, and how.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Runs only the tests of these classes, e.g. A1,B2; tests/conformance/README.md says what they mean.
    #[arg(long, value_delimiter = ',', value_name = "CLASSES")]
    class: Vec<String>,
    /// Runs only the tests whose names contain this text.
    #[arg(long, value_name = "TEXT")]
    focus: Option<String>,
    /// Runs only the tests that are not recorded as passing.
    #[arg(long)]
    failed: bool,
    /// Number of tests to run in parallel.
    #[arg(long, default_value_t = 3)]
    jobs: usize,
    /// Time limit for one test, in seconds. The slowest tests wait for up to ten minutes.
    #[arg(long, default_value_t = 720, value_name = "SECONDS")]
    timeout: u64,
    /// The address that the cluster listens on. Some tests are skipped on a loopback address.
    #[arg(long, default_value = "127.0.0.1:0", value_name = "IP:PORT")]
    bind: String,
    /// Uses this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Saves the outcomes as the recorded results.
    #[arg(long)]
    record: bool,
}

/// Runs the tests.
pub fn run(options: &Options, say: impl Fn(&str) + Sync) -> anyhow::Result<String> {
    let record = cargo::root()?.join(RECORD);
    let mut recorded = Results::read(&record)?;
    let wanted: Vec<Row> = recorded.rows().filter(|row| options.wants(row)).cloned().collect();
    if wanted.is_empty() {
        bail!("no test of `{RECORD}` matches --class, --focus and --failed");
    }
    let home = cargo::target_dir()?.join("conformance");
    let suite = suite::build(&home, &say)?;
    let dhow = match &options.binary {
        Some(binary) => binary.clone(),
        None => cargo::build("release")?,
    };
    let data = home.join("cluster");
    match std::fs::remove_dir_all(&data) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("removing `{}`, the cluster of the last run", data.display()));
        }
        _ => {}
    }
    std::fs::create_dir_all(HOST_PATH).with_context(|| format!("making `{HOST_PATH}`"))?;
    let registries = cargo::root()?.join(REGISTRIES).display().to_string();
    let mut args = vec!["--bind", &options.bind, "--nodes", "2"];
    args.extend(["--allow-host-path", HOST_PATH, "--registry-config", &registries]);
    let cluster = Cluster::start(&dhow, &data, &args, &say)?;
    images::push(&cluster, &home)?;
    cluster.client(&["apply", "-f", SYSTEM_PODS])?;
    let test = one::Runner::new(suite, &home, cluster.kubeconfig(), Duration::from_secs(options.timeout))?;

    let found = Mutex::new(Results::default());
    // Those that disturb others run last, one at a time.
    let (alone, together): (Vec<Row>, Vec<Row>) = wanted.into_iter().partition(|row| test.disturbs(&row.name));
    for (rows, jobs) in [(together, options.jobs.max(1)), (alone, 1)] {
        let next = AtomicUsize::new(0);
        std::thread::scope(|scope| {
            for _ in 0..jobs {
                scope.spawn(|| {
                    while let Some(row) = rows.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let (outcome, why) =
                            test.run(&row.name).unwrap_or_else(|error| (Outcome::Fail, format!("{error:#}")));
                        say(format!("{outcome} {} {why}", row.name).trim_end());
                        let row = Row { outcome, ..row.clone() };
                        found.lock().unwrap_or_else(std::sync::PoisonError::into_inner).insert(row);
                    }
                });
            }
        });
    }
    let found = found.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    let (summary, worse) = (found.summary(), found.worse_than(&recorded));
    if options.record {
        found.rows().for_each(|row| recorded.insert(row.clone()));
        recorded.write(&record)?;
    } else if !worse.is_empty() {
        bail!("{summary}\nthese tests passed before:\n{}", worse.join("\n"));
    }
    Ok(summary)
}

impl Options {
    fn wants(&self, row: &Row) -> bool {
        let is_of_class = self.class.is_empty() || self.class.contains(&row.class);
        let is_open = !self.failed || row.outcome != Outcome::Pass;
        is_of_class && is_open && self.focus.as_ref().is_none_or(|text| row.name.contains(text))
    }
}
