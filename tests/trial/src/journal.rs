//! Prints the progress of a run, and saves it next to the logs.

use anyhow::Context as _;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

pub(super) struct Journal<'a> {
    file: File,
    say: &'a (dyn Fn(&str) + Sync),
    started: Instant,
}

impl<'a> Journal<'a> {
    pub(super) fn create(path: &Path, say: &'a (dyn Fn(&str) + Sync)) -> anyhow::Result<Self> {
        let file = File::create(path).with_context(|| format!("creating `{}`", path.display()))?;
        Ok(Self { file, say, started: Instant::now() })
    }

    /// Returns the time since the start of the run.
    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    pub(super) fn note(&self, text: &str) {
        (self.say)(&self.record(text));
    }

    /// Saves a line without printing it. It gets the time of day in UTC, as the machines' logs have it.
    pub(super) fn record(&self, text: &str) -> String {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let (hour, minute, second) = (now / 3600 % 24, now / 60 % 60, now % 60);
        let line = format!("{hour:02}:{minute:02}:{second:02} {:4} s  {text}", self.now().as_secs()).replace('\n', " ");
        // The verdict does not depend on the file.
        let _saved = (&self.file).write_all(format!("{line}\n").as_bytes());
        line
    }
}
