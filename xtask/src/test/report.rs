//! Summarizes the reports of a test run.

use anyhow::Context as _;
use std::collections::{BTreeMap, BTreeSet};

const SLOWEST_SHOWN: usize = 10;

/// Adds up the lines of [`timed`](super::timed) for each test program, the most expensive first.
pub(super) fn processor_times(log: &str) -> anyhow::Result<String> {
    let mut programs: BTreeMap<&str, (f64, usize)> = BTreeMap::new();
    for line in log.lines() {
        let mut fields = line.split('\t');
        let seconds: f64 = fields.next().unwrap_or_default().parse()?;
        let (sum, count) = programs.entry(fields.next().context("a line names no program")?).or_default();
        (*sum, *count) = (*sum + seconds, *count + 1);
    }
    let total = programs.values().fold((0.0, 0), |total, program| (total.0 + program.0, total.1 + program.1));
    let mut rows = Vec::from_iter(programs);
    rows.sort_unstable_by(|a, b| b.1.0.total_cmp(&a.1.0));
    rows.push(("total", total));
    let rows = rows.iter().map(|(name, (seconds, count))| format!("\n{seconds:7.1} s {count:5} tests  {name}"));
    Ok(format!("processor time of each test program:{}", rows.collect::<String>()))
}

/// Lists the slowest tests.
pub(super) fn slowest(junit: &str) -> anyhow::Result<String> {
    let document = roxmltree::Document::parse(junit)?;
    let mut times = Vec::new();
    for case in document.descendants().filter(|node| node.has_tag_name("testcase")) {
        let attribute = |name: &str| case.attribute(name).with_context(|| format!("a test has no `{name}`"));
        times.push((attribute("time")?.parse::<f64>()?, attribute("classname")?, attribute("name")?));
    }
    times.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
    times.truncate(SLOWEST_SHOWN);
    let mut lines = vec!["slowest tests:".to_owned()];
    lines.extend(times.iter().map(|(seconds, program, name)| format!("{seconds:7.1} s  {program} {name}")));
    Ok(lines.join("\n"))
}

/// Counts the tests in [`dhow_testing::SKIP_LOG`] by reason and in all, and says how to run them.
pub(super) fn skipped(log: &str) -> String {
    let mut by_reason: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let (mut all, mut unsupported) = (BTreeSet::new(), BTreeSet::new());
    for (cause, rest) in log.lines().filter_map(|line| line.split_once('\t')) {
        let (test, reason) = rest.split_once('\t').unwrap_or((rest, ""));
        by_reason.entry(reason).or_default().insert(test);
        all.insert(test);
        unsupported.extend((cause == "machine").then_some(test));
    }
    let mut text = String::new();
    for (reason, tests) in by_reason {
        text += &format!("SKIPPED: {reason}\n");
        text.extend(tests.iter().map(|test| format!("    {test}\n")));
    }
    text += &format!("skipped tests: {}", all.len());
    if !unsupported.is_empty() {
        text += &format!("\n{:5} for lack of root or a feature of this machine", unsupported.len());
    }
    if all.len() > unsupported.len() {
        text += &format!(
            "\n{:5} for lack of a tool; to install all tools, run: .ci/install",
            all.len() - unsupported.len()
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_times_are_added_up_by_program() {
        let text = processor_times("1.5\te2e\ta\n3\tgate\tb\n2.0\te2e\tc\n").unwrap();
        let rows: Vec<&str> = text.lines().skip(1).map(str::trim).collect();
        assert_eq!(rows, ["3.5 s     2 tests  e2e", "3.0 s     1 tests  gate", "6.5 s     3 tests  total"]);
    }

    #[test]
    fn the_ten_slowest_tests_are_listed() {
        let cases: String =
            (1..=12).map(|n| format!(r#"<testcase name="t{n}" classname="e2e" time="{n}.5"/>"#)).collect();
        let text = slowest(&format!("<testsuites><testsuite>{cases}</testsuite></testsuites>")).unwrap();
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        assert_eq!(lines[1], "12.5 s  e2e t12");
        assert_eq!(lines[10..], ["3.5 s  e2e t3"]);
    }

    #[test]
    fn each_skipped_test_counts_once_and_the_installer_is_named_only_if_it_helps() {
        let (machine, tool) = (
            "for lack of root or a feature of this machine",
            "for lack of a tool; to install all tools, run: .ci/install",
        );
        for (log, expected) in [
            ("", "skipped tests: 0".to_owned()),
            ("machine\ta\tno root\n", format!("SKIPPED: no root|a|skipped tests: 1|1 {machine}")),
            (
                "tool\ta\tno oar\ntool\ta\tno oar\ntool\tb\tno oar\ntool\ta\tno sail\nmachine\tc\tno root\n",
                format!(
                    "SKIPPED: no oar|a|b|SKIPPED: no root|c|SKIPPED: no sail|a|skipped tests: 3|1 {machine}|2 {tool}"
                ),
            ),
        ] {
            assert_eq!(skipped(log).lines().map(str::trim).collect::<Vec<_>>().join("|"), expected);
        }
    }
}
