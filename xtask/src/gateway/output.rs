//! Splits the verbose output of the Go test program into one log for each test.

use anyhow::Context as _;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use super::results::Row;

/// The name of the log that has all lines.
const SUITE: &str = "suite";

pub(super) struct Output {
    logs: PathBuf,
    /// The test that printed last. Go names it whenever it changes.
    current: Option<String>,
}

impl Output {
    pub(super) fn new(logs: &Path) -> Output {
        Output { logs: logs.to_owned(), current: None }
    }

    pub(super) fn suite_log(&self) -> PathBuf {
        self.log(SUITE)
    }

    /// Logs a line, and returns the result that it states, if any.
    pub(super) fn handle(&mut self, line: &str) -> anyhow::Result<Option<Row>> {
        self.append(SUITE, line)?;
        if let Some(row) = line.strip_prefix("RESULT\t") {
            return Row::parse(row).map(Some);
        }
        let mut words = line.split_whitespace();
        if let (Some("===" | "---"), Some(path)) = (words.next(), words.nth(1))
            && path.starts_with("TestConformance")
        {
            self.current = path.split('/').nth(1).map(str::to_owned);
        }
        if let Some(test) = &self.current {
            self.append(test, line)?;
        }
        Ok(None)
    }

    fn log(&self, name: &str) -> PathBuf {
        self.logs.join(format!("{name}.log"))
    }

    fn append(&self, name: &str, line: &str) -> anyhow::Result<()> {
        let path = self.log(name);
        let file = File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| writeln!(file, "{line}")).with_context(|| format!("writing `{}`", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interleaved_lines_go_to_the_logs_of_their_tests() {
        let lines = [
            "=== RUN   TestConformance",
            "    setup",
            "=== CONT  TestConformance/One",
            "    first",
            "=== RUN   TestConformance/Two/a_case",
            "    second",
            "=== NAME  TestConformance/One",
            "    third",
            "RESULT\tFAIL\tOne\tGATEWAY-HTTP:core",
        ];
        let dir = tempfile::tempdir().unwrap();
        let mut output = Output::new(dir.path());
        let rows: Vec<Row> = lines.iter().filter_map(|line| output.handle(line).unwrap()).collect();
        assert_eq!(rows.iter().map(ToString::to_string).collect::<Vec<_>>(), ["FAIL\tOne\tGATEWAY-HTTP:core"]);
        let read = |name| std::fs::read_to_string(output.log(name)).unwrap();
        assert_eq!(read("One").lines().collect::<Vec<_>>(), [lines[2], lines[3], lines[6], lines[7]]);
        assert_eq!(read("Two").lines().collect::<Vec<_>>(), lines[4..6]);
        assert_eq!(read(SUITE).lines().collect::<Vec<_>>(), lines);
    }
}
