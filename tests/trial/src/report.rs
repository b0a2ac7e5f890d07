//! The result of a run, and its verdict.

use anyhow::{Context as _, ensure};
use std::fmt::Write as _;
use std::path::PathBuf;

use super::judge::Violation;
use super::known::{self, KnownFailure};
use super::run::Trial;
use super::writes::Writes;

pub(super) struct Report {
    title: String,
    /// The options that repeat its events.
    replay: String,
    figures: String,
    violations: Vec<Violation>,
    /// The texts of the events between each two checks.
    rounds: Vec<Vec<String>>,
    /// The reason why the run has ended early.
    error: Option<anyhow::Error>,
    dir: PathBuf,
    keeps_logs: bool,
}

impl Report {
    /// Ends the deployment.
    pub(super) fn new(
        title: String,
        replay: String,
        trial: Trial,
        outcome: anyhow::Result<()>,
        keeps_logs: bool,
    ) -> Self {
        let (violations, wrong_status) = {
            let judge = trial.judge.lock();
            (judge.violations.clone(), judge.wrong_status)
        };
        if outcome.is_err() || !violations.is_empty() {
            trial.dump("end");
        }
        let rounds = trial.rounds.lock().clone();
        let figures = format!(
            "{:.1} minutes, {} events, {} confirmed writes, {} lost, {:.1} minutes with a wrong status",
            trial.journal.now().as_secs_f32() / 60.0,
            rounds.concat().len(),
            trial.writes.values().map(Writes::count).sum::<usize>(),
            trial.lost.lock(),
            wrong_status.as_secs_f32() / 60.0,
        );
        Self {
            title,
            replay,
            figures,
            violations,
            rounds,
            error: outcome.err(),
            dir: trial.testbed.dir.clone(),
            keeps_logs,
        }
    }

    /// Fails unless every violation is a known failure and `expected` is among them. Only then are the logs removed.
    pub(super) fn verdict(self, known: &[KnownFailure], expected: Option<&KnownFailure>) -> anyhow::Result<String> {
        let (has_passed, mut text) = self.describe(known, expected);
        if !has_passed || self.keeps_logs {
            write!(text, "\nthe logs are in {}; to repeat the events, pass {}", self.dir.display(), self.replay)?;
        } else {
            std::fs::remove_dir_all(&self.dir).with_context(|| format!("removing `{}`", self.dir.display()))?;
        }
        ensure!(has_passed, "{text}");
        Ok(text)
    }

    fn describe(&self, known: &[KnownFailure], expected: Option<&KnownFailure>) -> (bool, String) {
        let explains = |failure: &KnownFailure, violation: &Violation| {
            failure.patterns.iter().any(|pattern| pattern.matches(violation, &self.rounds))
        };
        let (mut seen, mut faults) = (Vec::new(), Vec::new());
        for failure in known {
            let count = self.violations.iter().filter(|violation| explains(failure, violation)).count();
            let KnownFailure { name, issue, fault, .. } = failure;
            seen.extend(
                (count > 0).then(|| format!("\n- known failure {name} (issue {issue}; violations: {count}): {fault}")),
            );
        }
        for violation in self.violations.iter().filter(|it| !known.iter().any(|failure| explains(failure, it))) {
            let events = self.rounds.iter().take(violation.round + 1).rfind(|events| !events.is_empty());
            faults.push(format!(
                "\n- {violation}\n  after: {}",
                events.map_or("no event".to_owned(), |it| it.join("; "))
            ));
        }
        if let Some(error) = &self.error {
            let events = self.rounds.last().map(|events| events.join("; ")).filter(|events| !events.is_empty());
            faults.push(format!(
                "\n- the run could not go on: {error:#}\n  after: {}",
                events.as_deref().unwrap_or("no event")
            ));
        } else if let Some(failure) = expected
            && !self.violations.iter().any(|violation| failure.patterns[0].matches(violation, &self.rounds))
        {
            faults.push(format!(
                "\n- `{}` no longer occurs: if it is fixed, remove it from {}",
                failure.name,
                known::FILE
            ));
        }
        let outcome = if faults.is_empty() { "passed" } else { "failed" };
        (faults.is_empty(), format!("{} {outcome}: {}{}{}", self.title, self.figures, seen.concat(), faults.concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::judge::Rule;
    use super::*;

    #[test]
    fn a_run_fails_for_an_unknown_violation_and_for_a_known_one_that_is_gone() {
        let text = "[{name: cut, issue: 81, fault: lost, replay: '', patterns: [{broken: kept, after: [power-cut]}]}]";
        let known = known::parse(text).unwrap();
        for (event, is_broken, is_replay, passes, expected) in [
            ("night all", false, false, true, "seed 1 passed: figures"),
            ("power-cut all", true, true, true, "known failure cut (issue 81; violations: 1): lost"),
            ("night all", true, false, false, "seed 1 failed: figures\n- kept: sales: gone\n  after: night all"),
            ("power-cut all", false, true, false, "`cut` no longer occurs"),
        ] {
            let violation = Violation { rule: Rule::Kept, subject: "sales".into(), detail: "gone".into(), round: 0 };
            let report = Report {
                title: "seed 1".into(),
                replay: String::new(),
                figures: "figures".into(),
                violations: is_broken.then_some(violation).into_iter().collect(),
                rounds: vec![vec![event.into()]],
                error: None,
                dir: PathBuf::new(),
                keeps_logs: false,
            };
            let (has_passed, text) = report.describe(&known, is_replay.then_some(&known[0]));
            assert!(has_passed == passes && text.contains(expected), "{text}");
        }
    }
}
