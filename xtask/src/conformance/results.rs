//! The table of outcomes: one line per test, with its class, its duration, its name and, if it cannot pass, the reason.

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
    /// The approximate duration, by which the longest tests start first.
    pub(super) seconds: u64,
    pub(super) name: String,
    /// Why it cannot pass, written by hand. It goes when the test passes.
    pub(super) note: String,
}

impl Row {
    /// Returns whether the test is recorded with a reason why it cannot pass.
    pub(super) fn has_reason(&self) -> bool {
        self.outcome != Outcome::Pass && !self.note.is_empty()
    }

    /// Returns the row with a new result. A similar duration is ignored, so that the record changes little.
    pub(super) fn after_run(self, outcome: Outcome, seconds: u64) -> Row {
        let is_similar = self.seconds.abs_diff(seconds) <= self.seconds / 2 + 15;
        Row { outcome, seconds: if is_similar { self.seconds } else { seconds }, ..self }
    }
}

/// Outcomes by name.
#[derive(Clone, Debug, Default)]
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
            let [Some(outcome), Some(class), Some(seconds), Some(name)] = [(); 4].map(|()| cells.next()) else {
                anyhow::bail!("`{line}` does not have four columns");
            };
            let seconds = seconds.parse().with_context(|| format!("`{seconds}` is not a number of seconds"))?;
            let known = Outcome::ALL.into_iter().find(|known| known.name() == outcome);
            let outcome = known.with_context(|| format!("`{outcome}` is not a known outcome"))?;
            results.insert(Row { outcome, class, seconds, name, note: cells.next().unwrap_or_default() });
        }
        Ok(results)
    }

    /// Replaces the file in one step, so that an interrupted run leaves a whole table.
    pub(super) fn write(&self, path: &Path) -> anyhow::Result<()> {
        let draft = path.with_extension("new");
        let written = std::fs::write(&draft, self.to_string()).and_then(|()| std::fs::rename(&draft, path));
        written.with_context(|| format!("writing `{}`", path.display()))
    }

    /// Adds a test as failing, unless it is in the table.
    pub(super) fn add(&mut self, class: &str, name: &str) {
        let (class, name) = (class.to_owned(), name.to_owned());
        let row = Row { outcome: Outcome::Fail, class, seconds: 0, name: name.clone(), note: String::new() };
        self.0.entry(name).or_insert(row);
    }

    /// Returns this table with the rows of a run in place of its own.
    pub(super) fn updated(&self, found: &Results) -> Results {
        Results(self.0.clone().into_iter().chain(found.0.clone()).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Row> {
        self.0.get(name)
    }

    pub(super) fn passes(&self, name: &str) -> bool {
        self.get(name).is_some_and(|row| row.outcome == Outcome::Pass)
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
        let broken = self.rows().filter(|row| row.outcome != Outcome::Pass && before.passes(&row.name));
        broken.map(|row| row.name.as_str()).collect()
    }
}

/// The file's text, in the order of classes and names.
impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows: Vec<&Row> = self.rows().collect();
        rows.sort_unstable_by_key(|row| (&row.class, &row.name));
        for Row { outcome, class, seconds, name, note } in rows {
            write!(f, "{outcome}\t{class}\t{seconds}\t{name}")?;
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
        let before = "pass\tA1\t0\tone\nFAIL\tA1\t0\ttwo\tno kernel\npass\tB1\t0\tthree\n";
        let recorded = Results::parse(before).unwrap();
        assert_eq!(recorded.to_string(), before);
        let found =
            Results::parse("FAIL\tA1\t0\tone\npass\tA1\t0\ttwo\nskip\tB1\t0\tthree\nFAIL\tB1\t0\tnew\n").unwrap();
        assert_eq!(found.worse_than(&recorded), ["one", "three"]);
        assert_eq!(found.summary(), "A1\t1 of 2 pass\nB1\t0 of 2 pass\nall\t1 of 4 pass");
    }

    #[test]
    fn a_reason_goes_when_its_test_passes() {
        let mut rows = Results::parse("FAIL\tA1\t0\ttwo\tno kernel\n").unwrap();
        let row = rows.rows().next().unwrap().clone();
        rows.insert(Row { outcome: Outcome::Pass, ..row });
        assert_eq!(rows.to_string(), "pass\tA1\t0\ttwo\n");
    }

    #[test]
    fn a_run_changes_only_its_own_rows() {
        let mut recorded = Results::parse("pass\tO\t100\tone\nFAIL\tO\t100\ttwo\tno kernel\n").unwrap();
        recorded.add("O", "two");
        recorded.add("O", "new");
        assert_eq!(recorded.rows().map(Row::has_reason).collect::<Vec<_>>(), [false, false, true]);
        let mut found = Results::default();
        found.insert(recorded.get("one").unwrap().clone().after_run(Outcome::Fail, 120));
        found.insert(recorded.get("new").unwrap().clone().after_run(Outcome::Pass, 60));
        let expected = "pass\tO\t60\tnew\nFAIL\tO\t100\tone\nFAIL\tO\t100\ttwo\tno kernel\n";
        assert_eq!(recorded.updated(&found).to_string(), expected);
    }

    #[test]
    fn a_broken_record_is_refused() {
        for text in ["pass\tA1", "good\tA1\t0\tone", "pass\tA1\tlong\tone"] {
            assert!(Results::parse(text).is_err(), "{text}");
        }
    }
}
