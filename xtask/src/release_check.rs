//! Runs the trial, the outside suites and the benchmarks on the x86-64 files of a release.
//!
//! Each run leaves its log in a folder that is named after the binary's digest, and [`table`] adds the logs up.
//! [`page`] writes the manual's page of benchmarks from them.

mod page;
mod table;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use dhow_testing::in_new_network;
use parking_lot::Mutex;

use crate::dist::{digest, list, read};
use crate::{cargo, conformance};
use table::{BENCHMARKS, Record, SEEDS_MIN, SUITES};

/// The classes of upstream's conformance list.
const CLASSES: &str = "A1,A2,B1,B2,B3,B4,BX,C";
/// Some conformance tests need an address that is not a loopback one. It exists only in their network namespace.
const ADDRESS: &str = "192.0.2.7";

/// The options of `cargo xtask release-check`.
#[derive(clap::Args)]
pub struct Options {
    /// The folder of a release.
    release: PathBuf,
    /// Runs only these parts. `table` runs none, and `page` writes the manual's page of benchmarks.
    #[arg(value_parser = parts())]
    parts: Vec<String>,
    /// The seeds of the trial. Odd ones run under systemd [default: six, derived from the binary's digest]
    #[arg(long, value_name = "N", value_delimiter = ',')]
    seeds: Vec<u64>,
    /// The `--minutes` of each seed.
    #[arg(long, value_name = "M", default_value_t = 25)]
    minutes: u64,
    /// A binary of the previous release. Seeds that are divisible by 3 upgrade from it.
    #[arg(long, value_name = "BINARY")]
    from: Option<PathBuf>,
    /// The number of seeds that run side by side. Each needs two cores while it starts.
    #[arg(long, default_value = "1")]
    jobs: NonZeroUsize,
    /// Uses this `dhow-benches` instead of building it with the profile `release`.
    #[arg(long, value_name = "FILE")]
    harness: Option<PathBuf>,
}

fn parts() -> Vec<&'static str> {
    let (suites, benchmarks) = (SUITES.map(|(name, _)| name), BENCHMARKS.map(|it| it.name));
    [&["trial"][..], &suites, &["benchmarks"], &benchmarks, &["table", "page"]].concat()
}

/// The binary under test, and its results.
struct Check<'a> {
    options: &'a Options,
    xtask: PathBuf,
    dir: PathBuf,
    binary: PathBuf,
    /// The digest of `SHA256SUMS`, which covers the release's other files.
    release: String,
    say: &'a (dyn Fn(&str) + Sync),
}

/// Runs the selected parts that have no result yet, and returns the table. Fails unless all parts have passed.
pub fn run(options: &Options, say: impl Fn(&str) + Sync) -> anyhow::Result<String> {
    let home = cargo::target_dir()?.join("release-check");
    let (dir, binary_digest) = unpack(&options.release, &home)?;
    let release = digest(&read(&options.release.join("SHA256SUMS"))?);
    let check = Check { options, xtask: std::env::current_exe()?, binary: dir.join("dhow"), dir, release, say: &say };
    let is_selected = |part: &str| options.parts.is_empty() || options.parts.iter().any(|it| it == part);
    let records = read_records(&check.dir, &check.release)?;
    let is_open = |name: &str| !records.iter().any(|record| record.name == name && record.is_final());
    // Benchmarks have this lock alone, and all other parts share it.
    let lock = File::open(&home)?;

    if is_selected("trial") {
        let first = u64::from_str_radix(&binary_digest[..6], 16)?;
        let seeds = if options.seeds.is_empty() { (first..).take(SEEDS_MIN).collect() } else { options.seeds.clone() };
        let is_new = |seed: &u64| is_open(&format!("trial-{seed}"));
        lock.lock_shared()?;
        check.trial(seeds.into_iter().filter(is_new).collect())?;
    }
    for (name, _) in SUITES.into_iter().filter(|(name, _)| is_selected(name) && is_open(name)) {
        lock.lock_shared()?;
        check.record(name, check.suite(name)?)?;
    }
    let wanted = BENCHMARKS.iter().filter(|it| (is_selected("benchmarks") || is_selected(it.name)) && is_open(it.name));
    let wanted: Vec<_> = wanted.collect();
    if !wanted.is_empty() {
        say("waiting until no other part runs");
        lock.unlock().and_then(|()| lock.lock())?;
        let harness = check.harness()?;
        for benchmark in wanted {
            let mut command = cargo::command(&harness)?;
            command.arg(benchmark.name).args(benchmark.arguments.split_whitespace()).env("HANDLERS", "rust,axum,hono");
            check.record(benchmark.name, command)?;
        }
    }
    let records = read_records(&check.dir, &check.release)?;
    if options.parts.iter().any(|part| part == "page") {
        return check.write_page(&records, &binary_digest);
    }
    let (table, has_passed) = table::render(&records);
    let text =
        format!("{table}\nthe binary has the SHA-256 {binary_digest}, and the logs are in {}", check.dir.display());
    ensure!(has_passed, "{text}\nthe release has not passed every part");
    Ok(text)
}

/// Unpacks the full binary into the folder of its results, and returns that folder and the binary's digest.
fn unpack(release: &Path, home: &Path) -> anyhow::Result<(PathBuf, String)> {
    let name = format!("dhow-{}-x86_64-linux", env!("CARGO_PKG_VERSION"));
    let archive = release.join(format!("{name}.tar.xz"));
    ensure!(archive.is_file(), "`{}` does not exist\nhint: pass the folder from `cargo xtask dist`", archive.display());
    fs::create_dir_all(home).with_context(|| format!("creating `{}`", home.display()))?;
    let (scratch, member) = (tempfile::tempdir_in(home)?, format!("{name}/dhow"));
    cargo::check(Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(scratch.path()).arg(&member))?;
    let unpacked = scratch.path().join(member);
    let digest = digest(&read(&unpacked)?);
    let dir = home.join(&digest[..12]);
    if !dir.join("dhow").exists() {
        let moved = fs::create_dir_all(&dir).and_then(|()| fs::rename(unpacked, dir.join("dhow")));
        moved.with_context(|| format!("writing to `{}`", dir.display()))?;
    }
    Ok((dir, digest))
}

impl Check<'_> {
    fn trial(&self, seeds: BTreeSet<u64>) -> anyhow::Result<()> {
        let seeds = Mutex::new(seeds);
        let next = || seeds.lock().pop_first();
        let work = || {
            while let Some(seed) = next() {
                let mut trial = Command::new(&self.xtask);
                trial.args(["trial", "--seed", &seed.to_string(), "--minutes", &self.options.minutes.to_string()]);
                trial.arg("--binary").arg(&self.binary).args((seed % 2 == 1).then_some("--systemd"));
                if let Some(from) = self.options.from.as_ref().filter(|_| seed.is_multiple_of(3)) {
                    trial.arg("--from").arg(from);
                }
                self.record(&format!("trial-{seed}"), trial)?;
            }
            Ok(())
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..self.options.jobs.get()).map(|_| scope.spawn(work)).collect();
            threads.into_iter().try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    }

    fn suite(&self, name: &str) -> anyhow::Result<Command> {
        let mut command;
        match name {
            "conformance" => {
                // Its build needs the network.
                conformance::build_suite(&self.say)?;
                command = in_new_network("sh");
                command
                    .args(["-ec", &format!(r#"ip address add {ADDRESS}/32 dev lo; exec "$0" "$@""#)])
                    .arg(&self.xtask);
                command.args(["conformance", "--class", CLASSES, "--bind", &format!("{ADDRESS}:0"), "--binary"]);
                command.arg(&self.binary);
            }
            "gateway" => {
                command = Command::new(&self.xtask);
                command.args(["gateway-conformance", "--binary"]).arg(&self.binary);
            }
            _ => {
                command = cargo::command(cargo::root()?.join("tests/release/run.sh"))?;
                let steps = release_steps().filter(|step| (*step == "cargo") == (name == "cargo-install"));
                command.arg(std::path::absolute(&self.options.release)?).args(steps);
            }
        }
        Ok(command)
    }

    fn write_page(&self, records: &[Record], digest: &str) -> anyhow::Result<String> {
        let processors = fs::read_to_string("/proc/cpuinfo").context("reading `/proc/cpuinfo`")?;
        let setup = page::describe(&read(&self.binary)?, digest, &processors);
        let (text, chart) = page::render(page::TEMPLATE, records, &setup)?;
        for (file, content) in [(page::PAGE, text), (page::CHART, chart)] {
            fs::write(cargo::root()?.join(file), content).with_context(|| format!("writing `{file}`"))?;
        }
        Ok(format!("wrote {} and {}", page::PAGE, page::CHART))
    }

    /// Copies `dhow-benches` next to the binary, because it measures the one in its own folder.
    fn harness(&self) -> anyhow::Result<PathBuf> {
        let built = if let Some(harness) = &self.options.harness {
            harness.clone()
        } else {
            cargo::check(cargo::cargo()?.args(["build", "--release", "--locked", "--package", "dhow-benches"]))?;
            cargo::target_dir()?.join("release/dhow-benches")
        };
        let (draft, copy) = (self.dir.join("dhow-benches.new"), self.dir.join("dhow-benches"));
        let copied = fs::copy(&built, &draft).and_then(|_| fs::rename(&draft, &copy));
        copied.with_context(|| format!("copying `{}`", built.display()))?;
        Ok(copy)
    }

    /// Runs a command, and keeps its command line and output as `NAME.passed` or `NAME.failed`.
    fn record(&self, name: &str, mut command: Command) -> anyhow::Result<()> {
        let path = self.dir.join(format!("{name}.running"));
        let opened = File::options().create(true).append(true).open(&path);
        let mut log = opened.with_context(|| format!("creating `{}`", path.display()))?;
        log.try_lock().with_context(|| format!("`{name}` is running already"))?;
        for earlier in ["passed", "failed"].map(|it| path.with_extension(it)).iter().filter(|it| it.exists()) {
            fs::remove_file(earlier).with_context(|| format!("removing `{}`", earlier.display()))?;
        }
        log.set_len(0)?;
        writeln!(log, "{command:?}\nrelease {}", self.release)?;
        (self.say)(&format!("running {name}; its log is {}", path.display()));
        let status = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?).status();
        let outcome =
            if status.with_context(|| format!("running {command:?}"))?.success() { "passed" } else { "failed" };
        fs::rename(&path, path.with_extension(outcome)).with_context(|| format!("renaming `{}`", path.display()))
    }
}

/// Reads the logs in `dir`. An unfinished run has not succeeded, and `install` counts only for the files that it tested.
fn read_records(dir: &Path, release: &str) -> anyhow::Result<Vec<Record>> {
    let mut records = Vec::new();
    for file in list(dir)? {
        if let Some((name, outcome @ ("passed" | "failed" | "running"))) = file.rsplit_once('.') {
            let log = String::from_utf8_lossy(&read(&dir.join(&file))?).into_owned();
            if name != "install" || log.contains(release) {
                records.push(Record { name: name.to_owned(), has_succeeded: outcome == "passed", log });
            }
        }
    }
    Ok(records)
}

/// The steps of `tests/release/run.sh`.
fn release_steps() -> impl Iterator<Item = &'static str> {
    let mut lines = include_str!("../../tests/release/lib/common.sh").lines();
    lines
        .find_map(|line| line.strip_prefix("STEPS=(")?.strip_suffix(')'))
        .expect("the script lists its steps")
        .split(' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unfinished_runs_count_and_installations_of_other_files_do_not() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["dhow", "gateway.passed", "install.passed", "trial-7.running"] {
            fs::write(dir.path().join(file), "release 1111").unwrap();
        }
        for (release, expected) in
            [("1111", "gateway true, install true, trial-7 false"), ("2222", "gateway true, trial-7 false")]
        {
            let records = read_records(dir.path(), release).unwrap();
            let found: Vec<_> = records.iter().map(|it| format!("{} {}", it.name, it.has_succeeded)).collect();
            assert_eq!(found.join(", "), expected);
        }
    }
}
