//! Runs the Kubernetes end-to-end tests against clusters built from this checkout, and compares the results with the
//! recorded ones.
//!
//! [`suite`] builds the tests from the Kubernetes Go module, [`catalog`] lists them, [`images`] pushes WebAssembly
//! programs under the names of the test images, [`worker`] runs tests, and [`results`] is the table of all outcomes.

mod catalog;
mod images;
mod results;
mod suite;
mod worker;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cargo;
use crate::cluster::Cluster;
use catalog::Catalog;
use results::{Outcome, Results, Row};
use worker::{Suite, Worker};

/// The release whose tests run.
const VERSION: &str = "1.37.3";

/// The record that runs are compared with.
const RECORD: &str = "tests/conformance/results.tsv";

/// Where the cluster's nodes look for images.
const REGISTRIES: &str = "tests/conformance/registries.yaml";

/// Pods that the tests expect in a cluster.
const SYSTEM_PODS: &str = "tests/conformance/system-pods.yaml";

/// The host directory that some tests mount.
const HOST_PATH: &str = "/tmp";

/// The tests that start a registry on a fixed host port. The clusters share the host, so these run one at a time.
const PULL_TESTS: &str = "when running a container with a new image";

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
    /// Also runs the tests that are recorded with a reason why they cannot pass.
    #[arg(long)]
    all: bool,
    /// Continues the last run: the tests that passed in it do not run again.
    #[arg(long)]
    resume: bool,
    /// Number of tests to run in parallel. Each takes about 200 MB of memory.
    #[arg(long, default_value = "16")]
    jobs: NonZeroUsize,
    /// Number of serial tests to run in parallel, each on its own cluster.
    #[arg(long, default_value = "3", value_name = "JOBS")]
    serial_jobs: NonZeroUsize,
    /// Time limit for one test, in seconds. The slowest tests wait for up to ten minutes.
    #[arg(long, default_value_t = 720, value_name = "SECONDS")]
    timeout: u64,
    /// The address that the cluster listens on. Some tests are skipped on a loopback address.
    #[arg(long, default_value = "127.0.0.1:0", value_name = "IP:PORT")]
    bind: SocketAddr,
    /// Uses this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Saves each outcome in the recorded results.
    #[arg(long)]
    record: bool,
}

/// Builds the test program unless it is there, and returns its path.
pub(crate) fn build_suite(say: &impl Fn(&str)) -> anyhow::Result<PathBuf> {
    suite::build(&home()?, say)
}

fn home() -> anyhow::Result<PathBuf> {
    Ok(cargo::target_dir()?.join("conformance"))
}

/// Runs the tests.
pub fn run(options: &Options, say: impl Fn(&str) + Sync) -> anyhow::Result<String> {
    let (record, home) = (cargo::root()?.join(RECORD), home()?);
    let program = build_suite(&say)?;
    let catalog = Catalog::read(&program, &home)?;
    let mut recorded = Results::read(&record)?;
    catalog.others().for_each(|name| recorded.add(catalog::OTHER_CLASS, name));
    let mut wanted: Vec<Row> = recorded.rows().filter(|row| options.wants(row)).cloned().collect();
    if wanted.is_empty() {
        bail!("no test of `{RECORD}` matches --class, --focus and --failed");
    }
    let mut found = Results::default();
    let progress = home.join("results.tsv");
    if options.resume {
        let earlier = Results::read(&progress)?;
        for row in wanted.extract_if(.., |row| earlier.passes(&row.name)) {
            found.insert(earlier.get(&row.name).cloned().unwrap_or(row));
        }
    }
    let omitted: Vec<Row> = wanted.extract_if(.., |row| !options.all && row.has_reason()).collect();

    let suite = Suite::new(program, catalog, &home, Duration::from_secs(options.timeout))?;
    let found = Mutex::new(found);
    run_all(options, &suite, &home, wanted, &say, |row| {
        let mut found = found.lock();
        found.insert(row);
        found.write(&progress)?;
        if options.record { recorded.updated(&found).write(&record) } else { Ok(()) }
    })?;

    let mut found = found.into_inner();
    if options.record {
        recorded.updated(&found).write(&record)?;
    }
    let not_run = omitted.len();
    omitted.into_iter().for_each(|row| found.insert(row));
    let mut summary = found.summary();
    if not_run > 0 {
        summary += &format!("\n{not_run} of these were not run, because the record says why they cannot pass");
    }
    let worse = found.worse_than(&recorded);
    if !options.record && !worse.is_empty() {
        bail!("{summary}\nthese tests passed before:\n{}", worse.join("\n"));
    }
    Ok(summary)
}

/// Runs tests, the longest first, and passes each result to `save`.
///
/// Most tests share one cluster. Those that disturb others run at the same time on further clusters, one at a time.
fn run_all(
    options: &Options,
    suite: &Suite,
    home: &Path,
    mut rows: Vec<Row>,
    say: &(impl Fn(&str) + Sync),
    save: impl Fn(Row) -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    let dhow = options.binary.clone().map_or_else(|| cargo::build("release"), Ok)?;
    rows.sort_unstable_by_key(|row| Reverse(row.seconds));
    let (alone, together): (Vec<Row>, Vec<Row>) =
        rows.into_iter().partition(|row| row.name.contains("[Serial]") || row.name.contains("[Disruptive]"));
    let (jobs, serial_jobs) = (options.jobs.get().min(together.len()), options.serial_jobs.get().min(alone.len()));
    let (alone, together) = (Mutex::new(alone.into_iter()), Mutex::new(together.into_iter()));

    let mut groups = Vec::new();
    if jobs > 0 {
        groups.push((start_cluster(&dhow, home, "cluster", options.bind, say)?, &together, jobs));
    }
    for index in 0..serial_jobs {
        // The image pull tests expect a host port on `localhost`.
        let bind = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        groups.push((start_cluster(&dhow, home, &format!("serial-{index}"), bind, say)?, &alone, 1));
    }
    let registry_port = Mutex::new(());
    let work = |mut worker: Worker<'_>, queue: &Mutex<std::vec::IntoIter<Row>>| -> anyhow::Result<()> {
        let next = || queue.lock().next();
        while let Some(row) = next() {
            let _port = row.name.contains(PULL_TESTS).then(|| registry_port.lock());
            let failed = |error: anyhow::Error| (Outcome::Fail, format!("{error:#}"), row.seconds);
            let (outcome, why, seconds) = worker.run(&row.name).unwrap_or_else(failed);
            say(format!("{outcome}\t{seconds} s\t{}\t{why}", row.name).trim_end());
            save(row.after_run(outcome, seconds))?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (cluster, queue, jobs) in &groups {
            for _ in 0..*jobs {
                let worker = Worker::new(suite, cluster.kubeconfig(), &format!("worker-{}", threads.len()));
                threads.push(scope.spawn(|| work(worker, queue)));
            }
        }
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Starts an empty cluster of two nodes with the test images.
fn start_cluster(
    dhow: &Path,
    home: &Path,
    name: &str,
    bind: SocketAddr,
    say: &impl Fn(&str),
) -> anyhow::Result<Cluster> {
    let data = home.join(name);
    match std::fs::remove_dir_all(&data) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("removing `{}`, the cluster of the last run", data.display()));
        }
        _ => {}
    }
    // The nodes of all clusters and runs share their compiled code.
    let cache = home.join("compiled");
    for node in ["dhow-1", "dhow-2"].map(|node| data.join("nodes").join(node)) {
        let made = std::fs::create_dir_all(&cache).and_then(|()| std::fs::create_dir_all(&node));
        let linked = made.and_then(|()| std::os::unix::fs::symlink(&cache, node.join("compiled")));
        linked.with_context(|| format!("making `{}`", node.display()))?;
    }
    let (bind, registries) = (bind.to_string(), cargo::root()?.join(REGISTRIES).display().to_string());
    let mut args = vec!["--bind", &bind, "--nodes", "2", "--ingress-http-port", "0", "--ingress-https-port", "0"];
    args.extend(["--allow-host-path", HOST_PATH, "--registry-config", &registries]);
    args.extend(dhow_testing::ON_FULL_DISKS);
    let cluster = Cluster::start(dhow, &data, &args, say)?;
    images::push(&cluster, home)?;
    images::compile(&cluster, home, &cache)?;
    cluster.client(&["apply", "-f", SYSTEM_PODS])?;
    Ok(cluster)
}

impl Options {
    fn wants(&self, row: &Row) -> bool {
        let is_of_class = self.class.is_empty() || self.class.contains(&row.class);
        let is_open = !self.failed || row.outcome != Outcome::Pass;
        is_of_class && is_open && self.focus.as_ref().is_none_or(|text| row.name.contains(text))
    }
}
