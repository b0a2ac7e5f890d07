//! Records this control node's problems, for its handlers and its status.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

#[derive(Default)]
pub(crate) struct Health {
    /// The reason, if this member cannot serve current data. Its watches end meanwhile.
    pub(crate) outage: watch::Sender<Option<String>>,
    /// Signals that the clock has stepped, or that its verdict has changed.
    pub(crate) clock_changed: watch::Sender<()>,
    /// The last error of each background task that is failing.
    failures: Mutex<BTreeMap<&'static str, String>>,
    /// Each open watch holds a clone.
    watches: Arc<()>,
}

impl Health {
    /// Records how the latest attempt of a task ended.
    pub(crate) fn report(&self, task: &'static str, failure: Option<String>) {
        let mut failures = self.failures.lock();
        match failure {
            Some(why) => failures.insert(task, why),
            None => failures.remove(task),
        };
    }

    pub(crate) fn failures(&self) -> BTreeMap<&'static str, String> {
        self.failures.lock().clone()
    }

    /// Counts a watch until the result is dropped.
    pub(crate) fn count_watch(&self) -> Arc<()> {
        self.watches.clone()
    }

    pub(crate) fn watches(&self) -> usize {
        Arc::strong_count(&self.watches) - 1
    }
}
