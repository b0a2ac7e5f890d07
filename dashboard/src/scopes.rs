//! Keeps one value for each namespace that a page has recently asked about.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum values, more than a user has tabs open. The least recently used one is dropped, and starts afresh.
const SCOPES_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct Scopes<T>(Mutex<VecDeque<(String, Arc<T>)>>);

impl<T: Default> Scopes<T> {
    /// Returns the value of a namespace, or of the whole cluster.
    pub(crate) fn get(&self, namespace: Option<&str>) -> Arc<T> {
        let mut all = self.0.lock();
        let key = namespace.unwrap_or_default();
        let position = all.iter().position(|(other, _)| other == key);
        let value = position.and_then(|at| all.remove(at)).map(|(_, value)| value).unwrap_or_default();
        all.push_front((key.to_owned(), value.clone()));
        all.truncate(SCOPES_MAX);
        value
    }
}
