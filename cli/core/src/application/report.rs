//! Collects what `dhow init` leaves to the user.

use super::dockerfile::{Omission, Start};

use std::collections::BTreeSet;

/// The lines of one script that are shown. The others are counted.
const SCRIPT_LINES_MAX: usize = 12;

/// The lines that were not translated, and the guesses that were left out.
#[derive(Default)]
pub struct Report {
    omissions: BTreeSet<Omission>,
    pub questions: Vec<String>,
}

impl Report {
    pub(super) fn omit(&mut self, omission: Omission) {
        self.omissions.insert(omission);
    }

    pub(super) fn omit_step(&mut self, step: &Start, reason: &str) {
        self.omit(Omission::new(&step.file, step.line, &step.shown(), reason));
    }

    pub(super) fn ask(&mut self, question: String) {
        if !self.questions.contains(&question) {
            self.questions.push(question);
        }
    }

    /// The lines that were not translated, below a heading for each reason.
    pub fn untranslated(&self) -> Vec<String> {
        let all: Vec<_> = self.omissions.iter().collect();
        let mut lines = Vec::new();
        for group in all.chunk_by(|a, b| a.reason == b.reason) {
            lines.push(format!("{}:", group[0].reason));
            for of_file in group.chunk_by(|a, b| a.file == b.file) {
                let name = of_file[0].file.to_ascii_lowercase();
                let count = if name.contains("dockerfile") || name.contains("containerfile") {
                    of_file.len()
                } else {
                    SCRIPT_LINES_MAX
                };
                let (shown, rest) = of_file.split_at(count.min(of_file.len()));
                lines.extend(shown.iter().map(|it| format!("  {}:{}  {}", it.file, it.line, it.text)));
                let numbers: BTreeSet<_> = rest.iter().map(|it| it.line).collect();
                let numbers: Vec<_> = numbers.iter().map(usize::to_string).collect();
                lines.extend(rest.first().map(|it| format!("  {}: also lines {}", it.file, numbers.join(", "))));
            }
        }
        lines
    }
}
