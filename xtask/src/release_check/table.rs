//! Turns the logs of a release's runs into one table.

/// What the trial must add up to.
pub(super) const SEEDS_MIN: usize = 6;
const HOURS_MIN: f64 = 3.0;

/// Each suite, with the first word of the line that has its count. The release test has a line for each step instead.
pub(super) const SUITES: [(&str, Option<&str>); 4] =
    [("conformance", Some("all")), ("gateway", Some("total")), ("install", None), ("cargo-install", None)];

/// A benchmark behind figures of the manual.
#[derive(Clone, Copy)]
pub(super) struct Benchmark {
    pub(super) name: &'static str,
    /// Separated by spaces.
    pub(super) arguments: &'static str,
    /// A part of the lines that the table shows.
    shown: &'static str,
}

pub(super) const BENCHMARKS: [Benchmark; 21] = [
    Benchmark { name: "startup", arguments: "", shown: "dhow up, " },
    Benchmark { name: "latency", arguments: "", shown: "to pod Ready" },
    Benchmark { name: "replicas", arguments: "", shown: "all Ready" },
    Benchmark { name: "code", arguments: "", shown: "ten nodes" },
    Benchmark { name: "sockets", arguments: "--seconds 1 --rounds 3", shown: "and 0 idle, Dhow" },
    Benchmark { name: "express", arguments: "", shown: "of an answer" },
    Benchmark { name: "fastapi", arguments: "", shown: "POST, uvicorn" },
    Benchmark { name: "templates", arguments: "--seconds 2 --rounds 3", shown: "of a request" },
    Benchmark { name: "languages", arguments: "--seconds 1", shown: ", wasmtime serve   " },
    Benchmark { name: "ingress", arguments: "--seconds 2", shown: "through an Ingress" },
    Benchmark { name: "links", arguments: "--seconds 1 --rounds 3 --only kept", shown: "times the rate" },
    Benchmark { name: "api", arguments: "--seconds 2", shown: "creates   " },
    Benchmark { name: "store", arguments: "--seconds 1 --callers 128", shown: "puts inside" },
    Benchmark { name: "failover", arguments: "--rounds 20", shown: "SIGKILL" },
    Benchmark { name: "recovery", arguments: "", shown: "recovery of" },
    Benchmark { name: "volumes", arguments: "--seconds 3", shown: "commits with" },
    Benchmark { name: "dormant", arguments: "--programs 1 --rounds 1", shown: "each Pod with its share" },
    Benchmark { name: "chain", arguments: "--only free,edits", shown: "500 devices" },
    Benchmark { name: "traffic", arguments: "--agents 10 --members 1 --idle-seconds 250", shown: "a month of" },
    Benchmark { name: "edges", arguments: "", shown: "from an edge" },
    Benchmark { name: "small-agent", arguments: "", shown: "requests, resident" },
];

/// A run of one part.
pub(super) struct Record {
    pub(super) name: String,
    /// By its exit status.
    pub(super) has_succeeded: bool,
    /// Its command line, and then its output.
    pub(super) log: String,
}

impl Record {
    /// Returns true if it is not run again. A repeated seed could hide what the trial has found.
    pub(super) fn is_final(&self) -> bool {
        let is_complete = !self.figures().is_empty() && self.skips().next().is_none();
        self.trial_figures().is_some() || (self.has_succeeded && is_complete)
    }

    /// Returns the lines that the table shows for a suite or a benchmark.
    fn figures(&self) -> Vec<String> {
        if let Some(benchmark) = BENCHMARKS.iter().find(|it| it.name == self.name) {
            return self.log.lines().filter(|line| line.contains(benchmark.shown)).map(figure).collect();
        }
        let count = SUITES.iter().find(|(name, _)| *name == self.name).and_then(|(_, label)| self.count(*label));
        let left_out = self.log.lines().filter(|line| line.contains(" of these were not run"));
        count.into_iter().chain(left_out.map(str::to_owned)).collect()
    }

    /// Returns the minutes, events, confirmed writes, lost writes and minutes with a wrong status.
    fn trial_figures(&self) -> Option<[f64; 5]> {
        let line = self.log.lines().rfind(|line| line.starts_with("seed ") && line.ends_with("with a wrong status"))?;
        let figures = line.split_once(": ")?.1.split(", ").map(|figure| figure.split(' ').next()?.parse().ok());
        figures.collect::<Option<Vec<f64>>>()?.try_into().ok()
    }

    /// Returns the reports of a benchmark that lacks a tool or a peer.
    fn skips(&self) -> impl Iterator<Item = &str> {
        self.log.lines().filter(|line| line.starts_with("SKIPPED: "))
    }

    fn has_option(&self, option: &str) -> bool {
        self.log.lines().next().is_some_and(|command| command.contains(&format!("\"{option}\"")))
    }

    fn count(&self, label: Option<&str>) -> Option<String> {
        let Some(label) = label else {
            let outcomes = self.log.lines().filter(|line| !line.ends_with("(not selected)"));
            let outcomes = outcomes.filter_map(|line| line.get(11..)?.strip_prefix(' ')?.split(' ').next());
            let outcomes: Vec<&str> = outcomes.filter(|word| ["passed", "FAILED", "SKIPPED"].contains(word)).collect();
            let passed = outcomes.iter().filter(|word| **word == "passed").count();
            return (!outcomes.is_empty()).then(|| format!("{passed} of {} steps pass", outcomes.len()));
        };
        let counts = self.log.lines().filter_map(|line| line.strip_prefix(label));
        counts.map(str::trim).rfind(|count| count.ends_with(" pass")).map(str::to_owned)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed,
    Incomplete,
    NotRun,
}

/// Returns the table in Markdown, and whether every part has passed.
pub(super) fn render(records: &[Record]) -> (String, bool) {
    let row = |name: &'static str| {
        let Some(record) = records.iter().find(|record| record.name == name) else {
            return (name, (Outcome::NotRun, Vec::new()));
        };
        let outcome = if !record.has_succeeded {
            Outcome::Failed
        } else if record.is_final() {
            Outcome::Passed
        } else {
            Outcome::Incomplete
        };
        (name, (outcome, record.figures().into_iter().chain(record.skips().map(str::to_owned)).collect()))
    };
    let mut rows = vec![("trial", trial(records))];
    rows.extend(SUITES.map(|(name, _)| row(name)));
    rows.extend(BENCHMARKS.map(|benchmark| row(benchmark.name)));

    let mut table = "| Part | Outcome | Result |\n|---|---|---|".to_owned();
    for (name, (outcome, figures)) in &rows {
        let outcome = match outcome {
            Outcome::Passed => "passed",
            Outcome::Failed => "FAILED",
            Outcome::Incomplete => "incomplete",
            Outcome::NotRun => "not run",
        };
        table += &format!("\n| {name} | {outcome} | {} |", figures.first().map_or("", String::as_str));
        table.extend(figures.iter().skip(1).flat_map(|figure| ["\n| | | ", figure, " |"]));
    }
    (table, rows.iter().all(|(_, (outcome, _))| *outcome == Outcome::Passed))
}

/// Removes the padding between a benchmark's columns.
fn figure(line: &str) -> String {
    let columns: Vec<&str> = line.split("  ").map(str::trim).filter(|column| !column.is_empty()).collect();
    columns.join(", ").replacen(&format!("{}, ", columns[0]), &format!("{}: ", columns[0]), 1)
}

fn trial(records: &[Record]) -> (Outcome, Vec<String>) {
    let seed = |record: &Record| record.name.strip_prefix("trial-").map(str::to_owned);
    let runs: Vec<&Record> = records.iter().filter(|record| seed(record).is_some()).collect();
    if runs.is_empty() {
        return (Outcome::NotRun, Vec::new());
    }
    let sum = |at: usize| runs.iter().filter_map(|run| run.trial_figures()).fold(0.0, |sum, figures| sum + figures[at]);
    let (hours, [events, writes, lost, wrong]) = (sum(0) / 60.0, [1, 2, 3, 4].map(sum));
    let mut lines = vec![format!(
        "{hours:.2} hours, {events} events, {writes} confirmed writes, {lost} lost, {wrong:.1} minutes with a wrong status"
    )];
    let mut list = |title: &str, is_listed: &dyn Fn(&Record) -> bool| {
        let seeds: Vec<String> = runs.iter().filter(|run| is_listed(run)).filter_map(|run| seed(run)).collect();
        lines.extend((!seeds.is_empty()).then(|| format!("{title}: {}", seeds.join(", "))));
        seeds.len()
    };
    let seeds = list("seeds", &|run| run.trial_figures().is_some());
    let systemd = list("with systemd", &|run| run.has_option("--systemd"));
    let upgrades = list("with an upgrade", &|run| run.has_option("--from"));
    list("without `clock` events", &|run| run.log.contains("has no `clock` events"));
    list("without gateways", &|run| run.log.contains("has no gateways"));
    let failures = list("failed or unfinished", &|run| !run.has_succeeded || run.trial_figures().is_none())
        + list("with a known failure", &|run| run.log.contains("\n- known failure "));
    let needs = [
        (hours < HOURS_MIN, format!("{HOURS_MIN} hours in all")),
        (seeds < SEEDS_MIN, format!("{SEEDS_MIN} seeds")),
        (systemd == 0, "a seed with systemd".to_owned()),
        (upgrades == 0, "a seed with `--from`".to_owned()),
    ];
    let missing: Vec<String> = needs.into_iter().filter_map(|(is_missing, need)| is_missing.then_some(need)).collect();
    lines.extend((!missing.is_empty()).then(|| format!("not run: {}", missing.join(", "))));
    let outcome = match (failures, missing.len()) {
        (0, 0) => Outcome::Passed,
        (0, _) => Outcome::Incomplete,
        _ => Outcome::Failed,
    };
    (outcome, lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEED: &str =
        "seed 1 passed: 30.0 minutes, 40 events, 1000 confirmed writes, 0 lost, 0.5 minutes with a wrong status";

    fn record(name: &str, has_succeeded: bool, log: &str) -> Record {
        Record { name: name.to_owned(), has_succeeded, log: log.to_owned() }
    }

    fn complete() -> Vec<Record> {
        let options = ["\"--systemd\"", "", "\"--from\"", "", "", ""];
        let trials =
            (1..).zip(options).map(|(n, option)| record(&format!("trial-{n}"), true, &format!("{option}\n{SEED}")));
        let benchmarks =
            BENCHMARKS.map(|it| record(it.name, true, &format!("other 1\n{:<58} 5 ms   ratio 2", it.shown)));
        let suites = [
            record("conformance", true, "C\t6 of 12 pass\nall\t439 of 446 pass\n7 of these were not run"),
            record("gateway", true, "GATEWAY-HTTP:core      3 of 3 pass\ntotal                  4 of 5 pass"),
            record("install", true, "script      passed in 4 s\ncargo       SKIPPED (not selected)"),
            record("cargo-install", true, "cargo       passed in 4 s"),
        ];
        trials.chain(benchmarks).chain(suites).collect()
    }

    #[test]
    fn the_table_adds_up_the_runs() {
        let (table, has_passed) = render(&complete());
        for expected in [
            "| trial | passed | 3.00 hours, 240 events, 6000 confirmed writes, 0 lost, 3.0 minutes with a wrong status |",
            "| | | with systemd: 1 |\n| | | with an upgrade: 3 |\n| conformance | passed | 439 of 446 pass |",
            "| | | 7 of these were not run |",
            "| gateway | passed | 4 of 5 pass |\n| install | passed | 1 of 1 steps pass |",
            "| api | passed | creates: 5 ms, ratio 2 |\n| store",
        ] {
            assert!(has_passed && table.contains(expected), "{expected} in\n{table}");
        }
        assert_eq!(render(&[]).0.matches("| not run |").count(), 1 + SUITES.len() + BENCHMARKS.len());
        assert!(super::super::release_steps().any(|step| step == "cargo"));
    }

    #[test]
    fn one_failed_or_missing_run_fails_the_release() {
        let (short, lossy) = (SEED.replace("30.0", "29.0"), SEED.replace("0 lost", "2 lost"));
        let steps = "script      passed in 4 s\nchart       FAILED\nflux        SKIPPED (chart did not pass)";
        for (name, run, is_final, expected) in [
            ("gateway", None, false, "| gateway | not run |"),
            ("trial-3", None, false, "not run: 3 hours in all, 6 seeds, a seed with `--from` |"),
            ("trial-1", Some((true, SEED)), true, "not run: a seed with systemd |"),
            ("trial-2", Some((true, &short)), true, "| trial | incomplete | 2.98 hours"),
            (
                "trial-2",
                Some((false, &lossy)),
                true,
                "| trial | FAILED | 3.00 hours, 240 events, 6000 confirmed writes, 2 lost",
            ),
            ("trial-7", Some((false, "the trial cannot run")), false, "| failed or unfinished: 7 |"),
            ("trial-2", Some((true, &format!("{SEED}\n- known failure cut"))), true, "| with a known failure: 2 |"),
            ("conformance", Some((false, "all\t438 of 446 pass")), false, "| FAILED | 438 of 446 pass |"),
            ("install", Some((false, steps)), false, "| FAILED | 1 of 3 steps pass |"),
            (
                "api",
                Some((true, "SKIPPED: etcd\ncreates    9/s")),
                false,
                "| incomplete | creates: 9/s |\n| | | SKIPPED: etcd",
            ),
            ("startup", Some((true, "")), false, "| startup | incomplete |"),
        ] {
            let run = run.map(|(has_succeeded, log)| record(name, has_succeeded, log));
            assert_eq!(run.as_ref().is_some_and(Record::is_final), is_final, "{expected}");
            let records: Vec<Record> = complete().into_iter().filter(|it| it.name != name).chain(run).collect();
            let (table, has_passed) = render(&records);
            assert!(!has_passed && table.contains(expected), "{expected} in\n{table}");
        }
    }
}
