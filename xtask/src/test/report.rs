//! Summarizes the reports of a test run.

use anyhow::Context as _;
use std::collections::BTreeMap;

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

/// Lists the slowest tests, and the notices of skipped ones, which nextest hides with all output of passing tests.
pub(super) fn summary(junit: &str) -> anyhow::Result<String> {
    let document = roxmltree::Document::parse(junit)?;
    let (mut times, mut skipped) = (Vec::new(), Vec::new());
    for case in document.descendants().filter(|node| node.has_tag_name("testcase")) {
        let attribute = |name: &str| case.attribute(name).with_context(|| format!("a test has no `{name}`"));
        times.push((attribute("time")?.parse::<f64>()?, attribute("classname")?, attribute("name")?));
        let output = case.children().filter(|node| node.has_tag_name("system-err")).filter_map(|node| node.text());
        skipped.extend(output.flat_map(str::lines).filter(|line| line.starts_with("SKIPPED ")));
    }
    times.sort_unstable_by(|a, b| b.0.total_cmp(&a.0));
    times.truncate(SLOWEST_SHOWN);
    let mut lines = vec!["slowest tests:".to_owned()];
    lines.extend(times.iter().map(|(seconds, program, name)| format!("{seconds:7.1} s  {program} {name}")));
    lines.push(format!("skipped tests: {}", skipped.len()));
    lines.extend(skipped.into_iter().map(str::to_owned));
    Ok(lines.join("\n"))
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
    fn the_ten_slowest_tests_and_all_skipped_ones_are_listed() {
        let cases: String =
            (1..=12).map(|n| format!(r#"<testcase name="t{n}" classname="e2e" time="{n}.5"/>"#)).collect();
        let skipped = "<testcase name='s' classname='e2e' time='0'><system-err>log\nSKIPPED s: no &lt;oar></system-err></testcase>";
        let text = summary(&format!("<testsuites><testsuite>{skipped}{cases}</testsuite></testsuites>")).unwrap();
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        assert_eq!(lines[1], "12.5 s  e2e t12");
        assert_eq!(lines[10..], ["3.5 s  e2e t3", "skipped tests: 1", "SKIPPED s: no <oar>"]);
    }
}
