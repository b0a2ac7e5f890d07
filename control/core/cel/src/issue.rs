//! Compilation errors, with the wording and source snippet that clients expect.

use dhow_types::ColdSort;
use std::fmt;

/// More faults than these are counted and not told.
const SHOWN_MAX: usize = 100;
/// A longer line is not shown.
const LINE_MAX: usize = 16384;

/// One fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Issue {
    /// Where, in characters from the beginning; nothing if it is the whole text.
    pub(crate) at: Option<u32>,
    pub(crate) message: String,
}

/// All faults of a text, as `kubectl` shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issues {
    text: String,
    found: Vec<Issue>,
}

impl Issues {
    pub(crate) fn new(text: &str, mut found: Vec<Issue>) -> Issues {
        found.cold_sort_by_key(|issue| issue.at);
        Issues { text: text.to_owned(), found }
    }

    /// The messages alone.
    pub fn messages(&self) -> impl Iterator<Item = &str> {
        self.found.iter().map(|issue| issue.message.as_str())
    }

    fn show(&self, f: &mut fmt::Formatter<'_>, issue: &Issue) -> fmt::Result {
        let Some(at) = issue.at else {
            // A place that is none has these numbers upstream.
            return write!(f, "ERROR: <input>:-1:0: {}", issue.message);
        };
        let mut row = 1;
        let mut column = 0;
        for c in self.text.chars().take(at as usize) {
            (row, column) = if c == '\n' { (row + 1, 0) } else { (row, column + 1) };
        }
        write!(f, "ERROR: <input>:{row}:{}: {}", column + 1, issue.message)?;
        let line = self.text.split('\n').nth(row - 1).unwrap_or_default();
        if line.len() > LINE_MAX {
            return Ok(());
        }
        write!(f, "\n | {}\n | ", line.replace('\t', " "))?;
        let wide = |c: Option<char>| c.is_some_and(|c| c.len_utf8() > 1);
        let mut chars = line.chars();
        for _ in 0..column {
            let Some(c) = chars.next() else { break };
            f.write_str(if wide(Some(c)) { "\u{ff0e}" } else { "." })?;
        }
        f.write_str(if wide(chars.next()) { "\u{ff3e}" } else { "^" })
    }
}

impl fmt::Display for Issues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, issue) in self.found.iter().take(SHOWN_MAX).enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            self.show(f, issue)?;
        }
        match self.found.len().saturating_sub(SHOWN_MAX) {
            0 => Ok(()),
            more => write!(f, "\n{more} more errors were truncated"),
        }
    }
}

impl std::error::Error for Issues {}
