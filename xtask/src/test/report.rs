//! Summarizes the JUnit report of a test run.

use anyhow::Context as _;

const SLOWEST_SHOWN: usize = 10;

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
    times.sort_by(|a, b| b.0.total_cmp(&a.0));
    times.truncate(SLOWEST_SHOWN);
    let mut lines = vec!["slowest tests:".to_owned()];
    lines.extend(times.iter().map(|(seconds, program, name)| format!("{seconds:7.1} s  {program} {name}")));
    lines.extend(skipped.into_iter().map(str::to_owned));
    Ok(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ten_slowest_tests_and_all_skipped_ones_are_listed() {
        let cases: String =
            (1..=12).map(|n| format!(r#"<testcase name="t{n}" classname="e2e" time="{n}.5"/>"#)).collect();
        let skipped = "<testcase name='s' classname='e2e' time='0'><system-err>log\nSKIPPED s: no &lt;oar></system-err></testcase>";
        let text = summary(&format!("<testsuites><testsuite>{skipped}{cases}</testsuite></testsuites>")).unwrap();
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        assert_eq!(lines[1], "12.5 s  e2e t12");
        assert_eq!(lines[10..], ["3.5 s  e2e t3", "SKIPPED s: no <oar>"]);
    }
}
