//! Records this control node's problems, for its handlers and its status.

use dhow_tasks::Duties;
use std::fmt::Display;
use std::sync::Arc;
use tokio::sync::watch;

/// The duties of automatic backups.
pub(crate) const WRITING_BACKUP: &str = "writing a backup";
pub(crate) const UPLOADING_BACKUP: &str = "uploading a backup";
pub(crate) const CHECKING_UPLOADS: &str = "verifying and pruning uploads";
pub(crate) const FETCHING_SKIPPED: &str = "fetching skipped volumes";
const BACKUP_DUTIES: [&str; 4] = [WRITING_BACKUP, UPLOADING_BACKUP, CHECKING_UPLOADS, FETCHING_SKIPPED];

pub(crate) struct Health {
    /// The reason, if this member cannot serve current data. Its watches end meanwhile.
    pub(crate) outage: watch::Sender<Option<String>>,
    /// Signals that the clock has stepped, or that its verdict has changed.
    pub(crate) clock_changed: watch::Sender<()>,
    pub(crate) duties: Duties,
    /// Each open watch holds a clone.
    watches: Arc<()>,
}

impl Health {
    pub(crate) fn new(duties: Duties) -> Self {
        Self {
            outage: watch::Sender::default(),
            clock_changed: watch::Sender::default(),
            duties,
            watches: Arc::default(),
        }
    }

    /// Returns the messages of the failing duties of backups.
    pub(crate) fn backup_problems(&self) -> Vec<String> {
        let mut failing = self.duties.failing();
        BACKUP_DUTIES.iter().filter_map(|duty| failing.remove(*duty)).collect()
    }

    /// Shows the message of a task's failure at once, or ends it.
    pub(crate) fn report(&self, task: &'static str, failure: Option<String>) {
        match failure {
            Some(message) => self.duties.raise(task, message),
            None => self.duties.clear(task),
        }
    }

    /// Like [`Duties::note_failure`], for a duty that needs the store. An outage explains its failure, and is shown itself.
    pub(crate) fn note_failure(&self, duty: &str, why: impl Display) {
        if self.outage.borrow().is_some() {
            tracing::debug!(%why, "{duty} failed during an outage");
        } else {
            self.duties.note_failure(duty, why);
        }
    }

    /// Counts a watch until the result is dropped.
    pub(crate) fn count_watch(&self) -> Arc<()> {
        self.watches.clone()
    }

    pub(crate) fn watches(&self) -> usize {
        Arc::strong_count(&self.watches) - 1
    }
}
