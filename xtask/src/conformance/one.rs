//! Runs one test in its own process, with a time limit and a log.

use anyhow::Context as _;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::images::{REGISTRIES, REPOSITORY};
use super::results::Outcome;

/// How much longer than its own limit a test may hang.
const GRACE: Duration = Duration::from_secs(30);

/// The longest reason that is shown.
const REASON_CHARS_MAX: usize = 400;

/// Runs tests of a suite against a cluster.
pub(super) struct Runner {
    suite: PathBuf,
    logs: PathBuf,
    registries: PathBuf,
    kubeconfig: PathBuf,
    timeout: Duration,
    /// The full name of each test by its plain one.
    names: BTreeMap<String, String>,
}

impl Runner {
    pub(super) fn new(suite: PathBuf, home: &Path, kubeconfig: &Path, timeout: Duration) -> anyhow::Result<Runner> {
        let logs = home.join("logs");
        std::fs::create_dir_all(&logs).with_context(|| format!("making `{}`", logs.display()))?;
        let registries = home.join("registries.yaml");
        let text: String = REGISTRIES.iter().map(|registry| format!("{registry}: {REPOSITORY}\n")).collect();
        std::fs::write(&registries, text).with_context(|| format!("writing `{}`", registries.display()))?;
        let list = Command::new(&suite).arg("--list-tests").output().context("listing the tests")?;
        let names = listed(&String::from_utf8_lossy(&list.stdout));
        Ok(Runner { suite, logs, registries, kubeconfig: kubeconfig.to_owned(), timeout, names })
    }

    fn full<'a>(&'a self, name: &'a str) -> &'a str {
        self.names.get(&plain(name)).map_or(name, String::as_str)
    }

    /// Whether other tests must not run at the same time.
    pub(super) fn disturbs(&self, name: &str) -> bool {
        let name = self.full(name);
        name.contains("[Serial]") || name.contains("[Disruptive]")
    }

    /// Runs a test, and says how it ended and why.
    pub(super) fn run(&self, name: &str) -> anyhow::Result<(Outcome, String)> {
        let words = plain(name).replace(|char: char| !char.is_ascii_alphanumeric(), "-");
        let log = self.logs.join(format!("{}.log", &words[..words.len().min(150)]));
        let output = File::create(&log).with_context(|| format!("making `{}`", log.display()))?;
        let dir = self.logs.join("reports");
        std::fs::create_dir_all(&dir)?;
        let process = Command::new(&self.suite)
            .current_dir(&dir)
            .env("KUBE_TEST_REPO_LIST", &self.registries)
            .arg(format!("--kubeconfig={}", self.kubeconfig.display()))
            .args(["--provider=skeleton", "--num-nodes=2", "--disable-log-dump=true", "--ginkgo.no-color"])
            .arg(format!("--ginkgo.focus={}$", escaped(self.full(name))))
            .arg(format!("--ginkgo.timeout={}s", self.timeout.as_secs()))
            .arg("--ginkgo.grace-period=5s")
            .stdin(Stdio::null())
            .stderr(output.try_clone()?)
            .stdout(output)
            .spawn()
            .context("starting the test")?;
        let ended = wait(process, self.timeout + GRACE)?;
        let text = std::fs::read(&log).with_context(|| format!("reading `{}`", log.display()))?;
        let (outcome, why) = judge(&String::from_utf8_lossy(&text));
        Ok((outcome, if ended { why } else { "timed out".to_owned() }))
    }
}

/// Waits for a process, and ends it when its time is over. Says whether it ended by itself.
fn wait(mut process: Child, limit: Duration) -> anyhow::Result<bool> {
    let started = Instant::now();
    while process.try_wait()?.is_none() {
        if started.elapsed() > limit {
            process.kill()?;
            process.wait()?;
            return Ok(false);
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(true)
}

/// The tests of a suite's list, whose lines read `    apps/job.go:12: [sig-apps] Job should …`.
fn listed(text: &str) -> BTreeMap<String, String> {
    let names = text.lines().filter_map(|line| {
        let (place, name) = line.trim().split_once(": ")?;
        place.contains(".go:").then_some(name)
    });
    let mut found: BTreeMap<String, String> = BTreeMap::new();
    for name in names {
        let known = found.entry(plain(name)).or_insert_with(|| name.to_owned());
        // Some names are there twice: for the conformance list, and for one cloud.
        if name.contains("[Conformance]") {
            name.clone_into(known);
        }
    }
    found
}

/// A name without its tags, whose order differs between lists. The first one names the group that the test belongs to.
fn plain(name: &str) -> String {
    let mut plain = String::new();
    for (index, part) in name.split('[').enumerate() {
        match part.split_once(']') {
            Some((tag, rest)) if index == 1 && plain.is_empty() => plain = format!("[{tag}]{rest}"),
            Some((_, rest)) if index > 0 => plain.push_str(rest),
            _ => plain.push_str(part),
        }
    }
    plain.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// A regular expression that matches this text alone.
fn escaped(text: &str) -> String {
    let mut pattern = String::new();
    for char in text.chars() {
        if !char.is_alphanumeric() && char != ' ' {
            pattern.push('\\');
        }
        pattern.push(char);
    }
    pattern
}

/// Reads the outcome of a test from what it printed.
fn judge(log: &str) -> (Outcome, String) {
    let reason = |mark: &str, end: &str| {
        let text = log.rsplit("<< Timeline").next().unwrap_or(log);
        let after = text.split_once(mark).map_or("", |(_, after)| after);
        let why = after.split(end).next().unwrap_or(after);
        why.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(REASON_CHARS_MAX).collect::<String>()
    };
    if log.contains("SUCCESS! -- 1 Passed") {
        (Outcome::Pass, String::new())
    } else if log.contains("Ran 0 of") && !log.contains("[SKIPPED]") {
        (Outcome::Fail, "the suite has no test with this name".to_owned())
    } else if log.contains("0 Passed | 0 Failed") {
        (Outcome::Skip, reason("[SKIPPED]", "\n\n"))
    } else {
        let marks = ["[FAILED]", "[PANICKED]", "[TIMEDOUT]"];
        let mark = marks.into_iter().find(|mark| log.contains(mark)).unwrap_or("[FAILED]");
        (Outcome::Fail, reason(mark, "In ["))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_whatever_the_order_of_their_tags() {
        let list = "  a.go:1: [sig-x] DNS should work [Provider:Y]\n  b.go:2: [sig-x] DNS should work [Conformance]\n\
                    noise: no test\n";
        let names = listed(list);
        assert_eq!(names["[sig-x] DNS should work"], "[sig-x] DNS should work [Conformance]");
        assert_eq!(plain("[sig-x] DNS [Slow] should [Serial] work [Conformance]"), "[sig-x] DNS should work");
        assert_eq!(names.len(), 1);
    }

    #[test]
    fn a_name_is_no_pattern() {
        assert_eq!(escaped("[a] b.c (d)"), r"\[a\] b\.c \(d\)");
    }

    #[test]
    fn outcomes_are_read_from_logs() {
        for (log, outcome, why) in [
            ("Ran 1 of 7 Specs\nSUCCESS! -- 1 Passed | 0 Failed", Outcome::Pass, ""),
            (
                "Ran 0 of 7 Specs\nSUCCESS! -- 0 Passed | 0 Failed",
                Outcome::Fail,
                "the suite has no test with this name",
            ),
            ("[SKIPPED] needs\n two nodes\n\nRan 0 of 7\n0 Passed | 0 Failed", Outcome::Skip, "needs two nodes"),
            ("<< Timeline\n[FAILED] timed\nout\nIn [It] at: x\n0 Passed | 1 Failed", Outcome::Fail, "timed out"),
        ] {
            assert_eq!(judge(log), (outcome, why.to_owned()), "{log}");
        }
    }
}
