//! Lets the updater ask the Pod loop which Pods are ready. The list is built only on request.

use dhow_agent::Agent;
use dhow_fleet::update::updater::Pod;
use parking_lot::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct PodCensus {
    pub(crate) asked: Notify,
    answered: Notify,
    pods: Mutex<Option<Vec<Pod>>>,
}

impl PodCensus {
    /// Returns the long-running Pods, the ready ones sorted by UID, or `None` while the node starts or stops.
    pub(crate) async fn take(&self) -> Option<Vec<Pod>> {
        let answered = self.answered.notified();
        self.asked.notify_one();
        answered.await;
        self.pods.lock().take()
    }

    pub(crate) fn answer(&self, agent: Option<&Agent>) {
        *self.pods.lock() = agent.map(|agent| {
            let pods = agent.long_running().map(|(uid, pod, ready)| {
                let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
                let name = format!("{namespace}/{}", pod.metadata.name.as_deref().unwrap_or_default());
                Pod { uid: uid.to_string(), name, ready }
            });
            pods.collect()
        });
        self.answered.notify_waiters();
    }
}
