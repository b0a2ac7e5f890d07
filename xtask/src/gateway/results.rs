//! The table of outcomes: one line per test, with its name, its profiles and, if it cannot pass, the reason.

use anyhow::bail;
use std::collections::BTreeMap;
use std::fmt;

const PASS: &str = "pass";

/// The result of one test.
#[derive(Debug)]
pub(super) struct Row {
    /// `pass`, `FAIL` or `skip`.
    pub(super) outcome: String,
    pub(super) name: String,
    /// The profiles that count the test, each with its level: `GATEWAY-HTTP:core,GATEWAY-TLS:extended`.
    profiles: String,
    /// The reason for a failure. It is not generated, and it is kept until the test passes.
    reason: Option<String>,
}

impl Row {
    pub(super) fn parse(line: &str) -> anyhow::Result<Row> {
        let mut cells = line.split('\t').map(str::to_owned);
        match (cells.next(), cells.next(), cells.next()) {
            (Some(outcome), Some(name), Some(profiles)) if [PASS, "FAIL", "skip"].contains(&outcome.as_str()) => {
                Ok(Row { outcome, name, profiles, reason: cells.next() })
            }
            _ => bail!("`{line}` is not an outcome, a name and a list of profiles"),
        }
    }

    fn passes(&self) -> bool {
        self.outcome == PASS
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\t{}\t{}", self.outcome, self.name, self.profiles)?;
        self.reason.iter().try_for_each(|reason| write!(f, "\t{reason}"))
    }
}

/// Results by the names of their tests.
#[derive(Debug, Default)]
pub(super) struct Results(BTreeMap<String, Row>);

impl Results {
    pub(super) fn parse(text: &str) -> anyhow::Result<Results> {
        let rows = text.lines().map(|line| Row::parse(line).map(|row| (row.name.clone(), row)));
        rows.collect::<anyhow::Result<_>>().map(Results)
    }

    pub(super) fn insert(&mut self, row: Row) {
        self.0.insert(row.name.clone(), row);
    }

    /// Takes over the outcomes of a run.
    pub(super) fn update(&mut self, run: Results) {
        for row in run.0.into_values() {
            let reason = self.0.remove(&row.name).and_then(|old| old.reason).filter(|_| !row.passes());
            self.insert(Row { reason, ..row });
        }
    }

    /// Returns the names of the tests that do not pass.
    pub(super) fn failing(&self) -> impl Iterator<Item = &str> {
        self.0.values().filter(|row| !row.passes()).map(|row| row.name.as_str())
    }

    /// Returns the names of the tests that pass in `before` but not here.
    pub(super) fn worse_than(&self, before: &Results) -> Vec<&str> {
        self.failing().filter(|name| before.0.get(*name).is_some_and(Row::passes)).collect()
    }

    /// Counts the passing tests of each profile and level.
    pub(super) fn summary(&self) -> String {
        let mut counts: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for row in self.0.values() {
            for profile in row.profiles.split(',').chain(["total"]) {
                let (passed, run) = counts.entry(profile).or_default();
                *passed += usize::from(row.passes());
                *run += 1;
            }
        }
        let lines = counts.iter().map(|(profile, (passed, run))| format!("{profile:22} {passed} of {run} pass"));
        lines.collect::<Vec<_>>().join("\n")
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.values().try_for_each(|row| writeln!(f, "{row}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_compared_with_the_record_and_updates_it() {
        let record = "pass\tA\tX:core\nFAIL\tB\tX:core\tnot built\nFAIL\tC\tY:core\tno kernel\npass\tD\tY:core\n";
        let mut recorded = Results::parse(record).unwrap();
        let run = Results::parse("skip\tA\tX:core\npass\tB\tX:core,Y:core\nFAIL\tC\tY:core\n").unwrap();
        assert_eq!(run.worse_than(&recorded), ["A"]);
        let summary = run.summary().split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(summary, "X:core 1 of 2 pass Y:core 1 of 2 pass total 1 of 3 pass");
        recorded.update(run);
        let updated = "skip\tA\tX:core\npass\tB\tX:core,Y:core\nFAIL\tC\tY:core\tno kernel\npass\tD\tY:core\n";
        assert_eq!(recorded.to_string(), updated);
    }

    #[test]
    fn only_a_well_formed_record_is_read() {
        for text in ["pass\tA", "good\tA\tX:core"] {
            assert!(Results::parse(text).is_err(), "{text}");
        }
        Results::parse(include_str!("../../../tests/conformance/gateway/results.tsv")).unwrap();
    }
}
