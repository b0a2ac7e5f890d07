//! The Services that containers find in their environment variables.

use std::collections::BTreeMap;
use std::sync::Arc;

use dhow_agent::env::ServiceLink;
use dhow_api::Tree;
use parking_lot::RwLock;

/// The links by `namespace/name`. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct ServiceLinks(Arc<RwLock<BTreeMap<String, Arc<ServiceLink>>>>);

impl ServiceLinks {
    pub(crate) fn all(&self) -> Vec<Arc<ServiceLink>> {
        self.0.read().values().cloned().collect()
    }

    pub(super) fn put(&self, key: String, service: &Tree) {
        match ServiceLink::of(service) {
            Some(link) => _ = self.0.write().insert(key, Arc::new(link)),
            None => self.remove(&key),
        }
    }

    pub(super) fn remove(&self, key: &str) {
        self.0.write().remove(key);
    }
}
