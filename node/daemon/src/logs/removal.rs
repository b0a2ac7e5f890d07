//! Hands log files over to their readers before the node moves or removes them.
//!
//! Every removal from a Pod's log directory passes [`Readers::release`], except rotation.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use dhow_agent::exits::SavedExit;
use dhow_logs::plan_kept_runs;
use dhow_types::Time;
use parking_lot::Mutex;

use crate::layout::ContainerLogs;
use crate::logs::export::Exporter;
use crate::logs::files::{LogFile, first_stamp};
use crate::logs::reader::files_of;
use crate::parts::BUILT;

/// The export and the clients of `logs -f`.
#[derive(Default)]
pub(crate) struct Readers {
    exporter: Option<Arc<Exporter>>,
    /// Bounded by the kubelet API's limit on concurrent reads.
    followers: Mutex<Vec<(PathBuf, Weak<Handover>)>>,
}

/// The open files of a log, oldest first. It is set before the first of them is moved or removed.
pub(crate) type Handover = OnceLock<io::Result<Vec<File>>>;

impl Readers {
    pub(super) fn new(exporter: Option<Arc<Exporter>>) -> Self {
        Self { exporter, followers: Mutex::default() }
    }

    /// Registers a follower of the log at `path`, for as long as it holds the result.
    pub(crate) fn follow(&self, path: &Path) -> Arc<Handover> {
        let handover = Arc::default();
        let mut followers = self.followers.lock();
        followers.retain(|(_, other)| other.strong_count() > 0);
        followers.push((path.to_owned(), Arc::downgrade(&handover)));
        handover
    }

    /// Secures the unread part of logs whose containers have ended. `retain` may move files to the retained logs, and the
    /// caller removes the others afterwards. Blocks.
    pub(crate) fn release(&self, files: &[LogFile], retain: impl FnOnce()) {
        let logs: BTreeSet<_> = files.iter().map(|file| file.path.with_file_name(file.log_name())).collect();
        let followers: Vec<_> = self.followers.lock().iter().filter(|(path, _)| logs.contains(path)).cloned().collect();
        for (path, handover) in followers {
            if let Some(handover) = handover.upgrade() {
                handover.get_or_init(|| files_of(&path));
            }
        }
        retain();
        if let Some(exporter) = self.exporter.as_ref().filter(|_| BUILT.traces && !files.is_empty()) {
            exporter.release(files);
        }
    }

    /// Removes the files of the runs before `previous`, except the logs from the start of a crash loop. Blocks.
    pub(crate) fn prune_for_restart(&self, logs: &ContainerLogs, previous: u32, now: Time) {
        let older = list(logs).map(|file| file.attempt).filter(|attempt| *attempt < previous).collect();
        self.prune(logs, previous, &plan_kept_runs(older, run_ms(logs, previous, now).unwrap_or(0)));
    }

    /// Removes the files of the runs before `first_kept`, except the logs of the `spared` ones. Blocks.
    pub(crate) fn prune(&self, logs: &ContainerLogs, first_kept: u32, spared: &[u32]) {
        let removed = list(logs).filter(|file| file.attempt < first_kept && !spared.contains(&file.attempt));
        self.release(&removed.collect::<Vec<_>>(), || {});
        logs.prune(first_kept, spared);
    }
}

fn list(logs: &ContainerLogs) -> impl Iterator<Item = LogFile> {
    logs.entries().filter_map(|(_, entry)| LogFile::at(entry.path(), |_| true))
}

/// Returns the length of a run. If its exit was not saved, as after a power cut, the age of its log stands in.
fn run_ms(logs: &ContainerLogs, attempt: u32, now: Time) -> Option<u64> {
    let exit = std::fs::read(logs.exit(attempt)).ok().and_then(|text| serde_json::from_slice::<SavedExit>(&text).ok());
    exit.and_then(|exit| exit.run_ms()).or_else(|| {
        let stamp = first_stamp(files_of(&logs.file(attempt)).ok()?.first()?).ok()??;
        Some(now.ms_since(Time::parse(&stamp).ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Layout;
    use dhow_logs::record::stamp;
    use serde_json::json;
    use std::fs;

    #[test]
    fn the_start_of_the_latest_crash_loop_stays() {
        let dir = tempfile::tempdir().unwrap();
        let pod = json!({"metadata": {"namespace": "shop", "name": "web", "uid": "u1"}});
        let logs = Layout::new(dir.path()).logs(&serde_json::from_value(pod).unwrap(), "c").unwrap();
        fs::create_dir_all(logs.place().0).unwrap();
        let start = Time::from_secs(1000);
        // A run's seconds by its saved exit, the seconds from its start to the next one, and the logs that are left.
        for (attempt, (run, restart, expected)) in (0..).zip([
            (Some(1), 1, &[0][..]),
            (Some(1), 10, &[0, 1]),
            (None, 300, &[0, 1, 2]),
            (Some(599), 9000, &[0, 1, 3]),
            (Some(600), 600, &[4]),
            (Some(1), 10, &[4, 5]),
            (Some(1), 20, &[4, 5, 6]),
            (Some(1), 40, &[4, 5, 7]),
            (None, 9000, &[8]),
        ]) {
            fs::write(logs.file(attempt), stamp(start) + " stdout F a\n").unwrap();
            if let Some(seconds) = run {
                let [started, finished] = [start, start + seconds * 1000_u64].map(Time::to_rfc3339);
                let ended = json!({"exitCode": 1, "startedAt": started, "finishedAt": finished});
                let exit = json!({"uid": "u1", "container": "c", "attempt": attempt, "terminated": ended});
                fs::write(logs.exit(attempt), exit.to_string()).unwrap();
            }
            Readers::default().prune_for_restart(&logs, attempt, start + restart * 1000_u64);
            let left: BTreeSet<_> = list(&logs).map(|file| file.attempt).collect();
            assert_eq!(Vec::from_iter(left), expected, "after run {attempt}");
        }
    }
}
