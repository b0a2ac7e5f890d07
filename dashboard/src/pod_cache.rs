//! Keeps the rows of all Pods, so that a page gets 10,000 of them without waiting for a list.
//!
//! The cache is empty for a caller who may not watch the Pods of all namespaces. That caller's pages watch the API
//! directly.

use crate::outbox::{Item, Sink};
use crate::pod_row::{PodRow, workload};
use crate::response::Failure;
use crate::watch::{self, Form, Update};
use dhow_api::{Tree, meta};
use dhow_client::Client;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;

/// Maximum updates that a page's stream may lag behind. Beyond it, the stream starts again with all rows.
const UPDATES_MAX: usize = 16_384;
/// The time until a refused watch is tried again, in case the caller's rights have changed.
const REFUSED_RETRY: Duration = Duration::from_secs(60);

pub(crate) struct CachedPod {
    pub(crate) namespace: String,
    pub(crate) workload: String,
    pub(crate) labels: Vec<(String, String)>,
    item: Item,
}

pub(crate) struct PodCache(Mutex<State>);

struct State {
    phase: Phase,
    pods: BTreeMap<Arc<str>, Arc<CachedPod>>,
    /// `None` while the API refuses the watch.
    updates: Option<broadcast::Sender<Update<Arc<CachedPod>>>>,
}

enum Phase {
    Listing,
    Synced,
    Interrupted(Failure),
}

impl Default for PodCache {
    fn default() -> Self {
        let updates = Some(broadcast::Sender::new(UPDATES_MAX));
        Self(Mutex::new(State { phase: Phase::Listing, pods: BTreeMap::new(), updates }))
    }
}

impl PodCache {
    pub(crate) async fn fill(&self, client: &Client) -> Infallible {
        loop {
            let failure = watch::follow(client, "/api/v1/pods", Form::Objects, |update| self.apply(update)).await;
            tracing::debug!(failure.message, "not caching Pods");
            *self.0.lock() = State { phase: Phase::Listing, pods: BTreeMap::new(), updates: None };
            tokio::time::sleep(REFUSED_RETRY).await;
        }
    }

    /// Returns all Pods by UID, or `None` if the caller may not watch them.
    pub(crate) fn all(&self) -> Option<BTreeMap<Arc<str>, Arc<CachedPod>>> {
        let state = self.0.lock();
        state.updates.as_ref().map(|_| state.pods.clone())
    }

    /// Sends the rows of one namespace, or of all if it is empty, and then their changes. Returns if the caller may not
    /// watch all Pods.
    pub(crate) async fn replay(&self, namespace: &str, sink: &mut Sink) {
        let mut forward = |update: Update<Arc<CachedPod>>| {
            let wanted =
                |pod: Arc<CachedPod>| (namespace.is_empty() || pod.namespace == namespace).then(|| pod.item.clone());
            if let Some(update) = update.filter_map(wanted) {
                sink.update(update);
            }
        };
        loop {
            let mut updates = {
                let state = self.0.lock();
                let Some(updates) = &state.updates else { return };
                state.snapshot().into_iter().for_each(&mut forward);
                updates.subscribe()
            };
            while let Ok(update) = updates.recv().await {
                forward(update);
            }
        }
    }

    fn apply(&self, update: Update<Tree>) {
        let Some(update) = update.filter_map(|pod| Some(Arc::new(CachedPod::of(&pod)))) else { return };
        let mut state = self.0.lock();
        match &update {
            Update::Reset(_) => (state.phase, state.pods) = (Phase::Listing, BTreeMap::new()),
            Update::Put(pods) => state.pods.extend(pods.iter().map(|pod| (pod.item.uid.clone(), pod.clone()))),
            Update::Removed(pod) => drop(state.pods.remove(&pod.item.uid)),
            Update::Synced => state.phase = Phase::Synced,
            Update::Interrupted(failure) => state.phase = Phase::Interrupted(failure.clone()),
        }
        // Sending fails only if no page is open.
        let _receivers = state.updates.get_or_insert_with(|| broadcast::Sender::new(UPDATES_MAX)).send(update);
    }
}

impl State {
    /// Returns the updates that lead to this state.
    fn snapshot(&self) -> Vec<Update<Arc<CachedPod>>> {
        let rows = || vec![Update::Reset(None), Update::Put(self.pods.values().cloned().collect())];
        match &self.phase {
            Phase::Listing => rows(),
            Phase::Synced => rows().into_iter().chain([Update::Synced]).collect(),
            Phase::Interrupted(failure) => vec![Update::Interrupted(failure.clone())],
        }
    }
}

impl CachedPod {
    fn of(pod: &Tree) -> Self {
        Self {
            namespace: meta::namespace(pod).to_owned(),
            workload: workload(pod),
            labels: meta::labels(pod).map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            item: PodRow::of(pod).item(),
        }
    }
}
