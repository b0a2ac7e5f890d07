//! The output of a running process, line by line.

use std::io::{self, BufRead as _, BufReader, Read};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The time that a test waits for a line. Only a failing test waits this long.
pub(crate) const LINE_TIMEOUT: Duration = Duration::from_secs(60);

/// The lines of a pipe. A thread drains it even after this is dropped, so that the process never blocks on it.
pub struct Lines(mpsc::Receiver<String>);

impl Lines {
    /// Also prints each line after `name`, so that a failed test shows it.
    #[allow(clippy::print_stderr, reason = "the test harness captures it")]
    pub fn read(name: &'static str, pipe: impl Read + Send + 'static) -> Self {
        Self::inspected(pipe, move |line| eprintln!("{name}: {line}"))
    }

    pub(crate) fn inspected(pipe: impl Read + Send + 'static, inspect: impl Fn(&str) + Send + 'static) -> Self {
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                inspect(&line);
                let _sent = sender.send(line);
            }
        });
        Self(lines)
    }

    /// Waits up to a minute for the next line that contains `text`, and returns it. Panics if there is none.
    #[track_caller]
    pub fn line_with(&self, text: &str) -> String {
        self.line_within(text, LINE_TIMEOUT)
    }

    /// Like [`Lines::line_with`], with another timeout.
    #[track_caller]
    pub fn line_within(&self, text: &str, timeout: Duration) -> String {
        match self.find(text, timeout, |_| ()) {
            Ok(line) => line,
            Err(error) => panic!("{error}"),
        }
    }

    /// Like [`Lines::line_with`], but returns only what follows `text`.
    #[track_caller]
    pub fn after(&self, text: &str) -> String {
        rest_after(&self.line_with(text), text)
    }

    /// Returns the lines that have arrived, without waiting for more.
    pub fn try_iter(&self) -> impl Iterator<Item = String> {
        self.0.try_iter()
    }

    /// Passes each line to `show`, up to and including the one that it returns.
    pub(crate) fn find(&self, text: &str, timeout: Duration, show: impl Fn(&str)) -> io::Result<String> {
        let (started, mut seen) = (Instant::now(), Vec::new());
        loop {
            let line = self.0.recv_timeout(timeout.saturating_sub(started.elapsed()));
            let line = line.map_err(|why| io::Error::other(format!("no line contains `{text}` ({why}): {seen:?}")))?;
            show(&line);
            if line.contains(text) {
                return Ok(line);
            }
            seen.push(line);
        }
    }
}

pub(crate) fn rest_after(line: &str, text: &str) -> String {
    line.split_once(text).map_or("", |(_, rest)| rest).to_owned()
}
