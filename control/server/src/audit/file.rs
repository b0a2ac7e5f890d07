//! The audit log's file. A full file is renamed with a timestamp, and the oldest rotated files are deleted.

use super::AuditConfig;
use dhow_types::{ColdSort as _, Time};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const DAY_MS: u64 = 24 * 3600 * 1000;

/// A log that is written line by line.
#[derive(Debug)]
pub(crate) struct LogFile {
    /// `None`: the standard output.
    file: Option<File>,
    bytes: u64,
    config: AuditConfig,
}

impl LogFile {
    pub(crate) fn open(config: &AuditConfig, now: Time) -> io::Result<LogFile> {
        let config = config.clone();
        if config.path == Path::new("-") {
            return Ok(LogFile { file: None, bytes: 0, config });
        }
        if let Some(dir) = config.path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
            fs::create_dir_all(dir)?;
        }
        let file = append(&config.path)?;
        let log = LogFile { bytes: file.metadata()?.len(), file: Some(file), config };
        log.forget(now)?;
        Ok(log)
    }

    pub(crate) fn write_line(&mut self, line: &str, now: Time) -> io::Result<()> {
        let line = [line, "\n"].concat();
        let max = self.config.bytes_max;
        if self.file.is_none() {
            return io::stdout().lock().write_all(line.as_bytes());
        }
        if max > 0 && self.bytes > 0 && self.bytes + line.len() as u64 > max {
            fs::rename(&self.config.path, self.former(now))?;
            self.file = Some(append(&self.config.path)?);
            self.bytes = 0;
            self.forget(now)?;
        }
        let Some(file) = &mut self.file else { return Ok(()) };
        file.write_all(line.as_bytes())?;
        self.bytes += line.len() as u64;
        Ok(())
    }

    /// What a full file is called: `audit-2026-01-02T15-04-05.678.log`.
    fn former(&self, now: Time) -> PathBuf {
        let time = now.to_rfc3339_micro().replace(':', "-");
        let (stem, end) = self.name();
        self.config.path.with_file_name(format!("{stem}-{}{end}", &time[..23]))
    }

    fn name(&self) -> (String, String) {
        let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let end = self.config.path.extension().map(|end| format!(".{}", end.to_string_lossy()));
        (text(self.config.path.file_stem()), end.unwrap_or_default())
    }

    /// Removes former files that are too many or too old.
    fn forget(&self, now: Time) -> io::Result<()> {
        let AuditConfig { path, days_max, files_max, .. } = &self.config;
        let (stem, end) = self.name();
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut former = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let time = name.strip_prefix(&stem).and_then(|rest| rest.strip_prefix('-')?.strip_suffix(&*end));
            if let Some(time) = time.and_then(read_time) {
                former.push((time, entry.path()));
            }
        }
        former.cold_sort();
        let too_many = if *files_max == 0 { 0 } else { former.len().saturating_sub(*files_max) };
        let is_old = |time: Time| *days_max > 0 && now.ms_since(time) > u64::from(*days_max) * DAY_MS;
        for (_, path) in
            former.iter().enumerate().filter(|(at, (time, _))| *at < too_many || is_old(*time)).map(|(_, one)| one)
        {
            fs::remove_file(path)?;
        }
        Ok(())
    }
}

fn append(path: &Path) -> io::Result<File> {
    // It tells who does what, and may hold objects.
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

/// The time in the name of a former file.
fn read_time(text: &str) -> Option<Time> {
    let (day, time) = text.split_once('T')?;
    Time::parse(&format!("{day}T{}Z", time.replace('-', ":"))).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn a_full_file_is_set_aside_and_old_ones_go() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs/audit.log");
        let config = AuditConfig { policy: None, path: path.clone(), bytes_max: 10, days_max: 3, files_max: 2 };
        let day = |day: u64| Time::parse("2026-01-02T15:04:05.678Z").unwrap() + day * DAY_MS;
        let mut log = LogFile::open(&config, day(0)).unwrap();
        for (line, at) in [("one", 0), ("two", 0), ("three", 0), ("four", 1), ("five", 1)] {
            log.write_line(line, day(at)).unwrap();
        }
        let logs = path.parent().unwrap();
        assert_eq!(
            names(logs),
            ["audit-2026-01-02T15-04-05.678.log", "audit-2026-01-03T15-04-05.678.log", "audit.log"]
        );
        assert_eq!(fs::read_to_string(&path).unwrap(), "four\nfive\n");
        log.write_line("a line that is longer than a file", day(2)).unwrap();
        assert_eq!(
            names(logs),
            ["audit-2026-01-03T15-04-05.678.log", "audit-2026-01-04T15-04-05.678.log", "audit.log"]
        );
        fs::write(logs.join("audit-notes.log"), "not ours").unwrap();
        drop(LogFile::open(&config, day(5)).unwrap());
        assert_eq!(names(logs), ["audit-2026-01-04T15-04-05.678.log", "audit-notes.log", "audit.log"]);
    }
}
