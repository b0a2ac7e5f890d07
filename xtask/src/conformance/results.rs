//! The table of outcomes: one line per test, with its class, its name and, if it cannot pass, the reason.

use anyhow::Context as _;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// How a test ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Pass,
    Fail,
    /// The test itself found nothing to do.
    Skip,
}

impl Outcome {
    const ALL: [Outcome; 3] = [Outcome::Pass, Outcome::Fail, Outcome::Skip];

    fn name(self) -> &'static str {
        match self {
            Outcome::Pass => "pass",
            Outcome::Fail => "FAIL",
            Outcome::Skip => "skip",
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One test.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) outcome: Outcome,
    pub(super) class: String,
    pub(super) name: String,
    /// Why it cannot pass, written by hand. It goes when the test passes.
    pub(super) note: String,
}

/// Outcomes by name.
#[derive(Debug, Default)]
pub(super) struct Results(BTreeMap<String, Row>);

impl Results {
    pub(super) fn read(path: &Path) -> anyhow::Result<Results> {
        let text = std::fs::read_to_string(path).with_context(|| format!("reading `{}`", path.display()))?;
        Results::parse(&text).with_context(|| format!("reading `{}`", path.display()))
    }

    fn parse(text: &str) -> anyhow::Result<Results> {
        let mut results = Results::default();
        for line in text.lines() {
            let mut cells = line.split('\t').map(str::to_owned);
            let (Some(outcome), Some(class), Some(name)) = (cells.next(), cells.next(), cells.next()) else {
                anyhow::bail!("`{line}` does not have three columns");
            };
            let known = Outcome::ALL.into_iter().find(|known| known.name() == outcome);
            let outcome = known.with_context(|| format!("`{outcome}` is not a known outcome"))?;
            results.insert(Row { outcome, class, name, note: cells.next().unwrap_or_default() });
        }
        Ok(results)
    }

    pub(super) fn write(&self, path: &Path) -> anyhow::Result<()> {
        std::fs::write(path, self.to_string()).with_context(|| format!("writing `{}`", path.display()))
    }

    pub(super) fn insert(&mut self, row: Row) {
        self.0.insert(row.name.clone(), row);
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.0.values()
    }

    /// How many tests of each class pass.
    pub(super) fn summary(&self) -> String {
        let mut classes: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for row in self.rows() {
            for class in [row.class.as_str(), "all"] {
                let (passed, run) = classes.entry(class).or_default();
                *passed += usize::from(row.outcome == Outcome::Pass);
                *run += 1;
            }
        }
        let lines = classes.iter().map(|(class, (passed, run))| format!("{class}\t{passed} of {run} pass"));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// The tests that pass in `before` and no more.
    pub(super) fn worse_than(&self, before: &Results) -> Vec<&str> {
        let passed = |row: &&Row| before.0.get(&row.name).is_some_and(|row| row.outcome == Outcome::Pass);
        let broken = self.rows().filter(|row| row.outcome != Outcome::Pass).filter(passed);
        broken.map(|row| row.name.as_str()).collect()
    }
}

/// The file's text, in the order of classes and names.
impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows: Vec<&Row> = self.rows().collect();
        rows.sort_by_key(|row| (&row.class, &row.name));
        for Row { outcome, class, name, note } in rows {
            write!(f, "{outcome}\t{class}\t{name}")?;
            match outcome {
                Outcome::Fail | Outcome::Skip if !note.is_empty() => writeln!(f, "\t{note}")?,
                _ => writeln!(f)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_compared_with_the_record() {
        let before = "pass\tA1\tone\nFAIL\tA1\ttwo\tno kernel\npass\tB1\tthree\n";
        let recorded = Results::parse(before).unwrap();
        assert_eq!(recorded.to_string(), before);
        let found = Results::parse("FAIL\tA1\tone\npass\tA1\ttwo\nskip\tB1\tthree\nFAIL\tB1\tnew\n").unwrap();
        assert_eq!(found.worse_than(&recorded), ["one", "three"]);
        assert_eq!(found.summary(), "A1\t1 of 2 pass\nB1\t0 of 2 pass\nall\t1 of 4 pass");
    }

    #[test]
    fn a_reason_goes_when_its_test_passes() {
        let mut rows = Results::parse("FAIL\tA1\ttwo\tno kernel\n").unwrap();
        let row = rows.rows().next().unwrap().clone();
        rows.insert(Row { outcome: Outcome::Pass, ..row });
        assert_eq!(rows.to_string(), "pass\tA1\ttwo\n");
    }

    #[test]
    fn a_broken_record_is_refused() {
        for text in ["pass\tA1", "good\tA1\tone"] {
            assert!(Results::parse(text).is_err(), "{text}");
        }
    }
}
