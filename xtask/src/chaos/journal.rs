//! Prints the progress of a run, and saves it next to the logs.

use anyhow::Context as _;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Instant, SystemTime};

pub(super) struct Journal<'a> {
    file: File,
    say: &'a dyn Fn(&str),
    started: Instant,
}

impl<'a> Journal<'a> {
    pub(super) fn create(path: &Path, say: &'a dyn Fn(&str)) -> anyhow::Result<Self> {
        let file = File::create(path).with_context(|| format!("creating `{}`", path.display()))?;
        Ok(Self { file, say, started: Instant::now() })
    }

    /// Adds the time of day in UTC, so that a line can be matched with the processes' logs.
    pub(super) fn note(&self, text: &str) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let (hour, minute, second) = (now / 3600 % 24, now / 60 % 60, now % 60);
        let line = format!("{hour:02}:{minute:02}:{second:02} {:4} s  {text}", self.started.elapsed().as_secs());
        (self.say)(&line);
        // The file is only a copy of the output.
        let _saved = writeln!(&self.file, "{line}");
    }
}
