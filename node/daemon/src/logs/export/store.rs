//! Saves the export's positions in a journal, which appends only what has changed. All calls block.
//!
//! ```text
//! version         1
//! log/<name>      the files of a log, and the progress in each
//! pod/<name>      the log's Pod; a key of its own, because it is large and rarely changes
//! ```
//!
//! A log without a usable entry is sent from its start, so damage causes duplicates but no loss.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use dhow_tasks::Duties;
use parking_lot::Mutex;

use super::backlog::Backlog;
use super::log::Log;
use crate::last_known::journal::{Batch, Journal};

const VERSION_KEY: &str = "version";
const VERSION: &str = "1";
const LOGS: &str = "log/";
const PODS: &str = "pod/";

pub(super) struct Store {
    dir: PathBuf,
    journal: Journal,
    /// The changes that the next save includes.
    unsaved: Mutex<Batch>,
    duties: Duties,
}

impl Store {
    /// Opens the store, and returns the saved logs by name. Returns none if the node has never saved positions.
    pub(super) fn open(dir: &Path, duties: Duties) -> (Self, Option<BTreeMap<String, Log>>) {
        let journal = Journal::open(&dir.join("positions"));
        let exists = dir.exists();
        let is_usable = journal.get(VERSION_KEY).as_deref() == Some(VERSION);
        if exists && !is_usable {
            tracing::warn!(dir = %dir.display(), "the export's positions are unreadable; sending all logs again");
        }
        let load = |key: String| {
            let name = key.strip_prefix(LOGS).filter(|_| is_usable)?;
            let mut log: Log = serde_json::from_str(&journal.get(&key)?).ok()?;
            log.source = serde_json::from_str(&journal.get(&format!("{PODS}{name}"))?).ok()?;
            log.files.iter_mut().for_each(|file| file.progress.taken = file.progress.confirmed);
            Some((name.to_owned(), log))
        };
        let logs = exists.then(|| journal.keys(LOGS).into_iter().filter_map(load).collect());
        // The first save has all logs, and removes whatever else there is.
        let mut unsaved: Batch = journal.keys("").into_iter().map(|key| (key, None)).collect();
        unsaved.insert(VERSION_KEY.to_owned(), Some(VERSION.to_owned()));
        if exists && let Err(err) = dhow_files::remove_unfinished(dir) {
            tracing::debug!(%err, "removing unfinished files of the log export failed");
        }
        (Self { dir: dir.to_owned(), journal, unsaved: Mutex::new(unsaved), duties }, logs)
    }

    /// Saves the logs that have changed. The backlog is not locked during the write.
    pub(super) fn save(&self, backlog: &Mutex<Backlog>) {
        let mut unsaved = self.unsaved.lock();
        for (name, log) in backlog.lock().take_changes() {
            let values = [log.map(serde_json::to_string), log.map(|log| serde_json::to_string(&log.source))];
            for (prefix, value) in [LOGS, PODS].into_iter().zip(values) {
                unsaved.insert(format!("{prefix}{name}"), value.map(|text| text.expect("it is serializable")));
            }
        }
        unsaved.retain(|key, value| value.is_some() || self.journal.contains(key));
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        let written = created.and_then(|()| self.journal.write(unsaved.clone(), |_| false));
        let duty = format!("saving the log export's positions in `{}`", self.dir.display());
        if self.duties.report(&duty, written).is_some() {
            unsaved.clear();
        }
    }
}
