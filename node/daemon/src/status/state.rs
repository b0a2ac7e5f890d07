//! Tells an embedding program about the node's link and its Pods. The list is built only while it is watched.

use std::sync::atomic::{AtomicBool, Ordering};

use dhow_agent::Agent;
use tokio::sync::{Notify, watch};

/// A snapshot of a node, as the node itself sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeState {
    /// Whether the node has a link to a control node.
    pub online: bool,
    /// The node's Pods, sorted by UID. It is empty until the node has their list, from the cluster or from its disk.
    pub pods: Vec<PodState>,
}

/// A Pod on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PodState {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its `metadata.uid`, by which [`EventQueue::send`](crate::EventQueue::send) addresses it.
    pub uid: String,
    /// `Pending`, `Running`, `Succeeded` or `Failed`. A Pod whose container is restarting is `Running`, but not ready.
    pub phase: &'static str,
    /// Whether it is ready.
    pub ready: bool,
}

/// The states of a node, from [`Node::watch`](crate::Node::watch). A slow reader skips states and delays nothing.
#[derive(Debug)]
pub struct NodeWatch {
    links: watch::Receiver<usize>,
    pods: watch::Receiver<Option<Vec<PodState>>>,
    last: Option<NodeState>,
}

impl NodeWatch {
    /// Returns the latest state once it differs from the last one returned; the first call returns the current one.
    /// Returns `None` when the node has stopped. It is safe to cancel.
    pub async fn next(&mut self) -> Option<NodeState> {
        loop {
            self.pods.has_changed().ok()?;
            let online = *self.links.borrow_and_update() > 0;
            let state = self.pods.borrow_and_update().clone().map(|pods| NodeState { online, pods });
            if state.is_some() && state != self.last {
                self.last.clone_from(&state);
                return state;
            }
            tokio::select! {
                changed = self.links.changed() => changed.ok()?,
                changed = self.pods.changed() => changed.ok()?,
            }
        }
    }
}

/// The Pod loop's side of the watches.
#[derive(Default)]
pub(crate) struct PodStates {
    /// Wakes the loop for a new watch.
    pub(crate) asked: Notify,
    /// False while the node waits for its first registration or its saved state.
    has_loop: AtomicBool,
    /// `None` until the loop has answered a new watch.
    list: watch::Sender<Option<Vec<PodState>>>,
}

impl PodStates {
    pub(crate) fn watch(&self, links: watch::Receiver<usize>) -> NodeWatch {
        self.list.send_replace((!self.has_loop.load(Ordering::SeqCst)).then(Vec::new));
        let pods = self.list.subscribe();
        self.asked.notify_one();
        NodeWatch { links, pods, last: None }
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.list.receiver_count() > 0
    }

    pub(crate) fn publish(&self, agent: &Agent) {
        self.has_loop.store(true, Ordering::SeqCst);
        if !self.is_watched() {
            return;
        }
        let list = Vec::from_iter(agent.states().map(|(uid, pod, phase, ready)| PodState {
            namespace: pod.metadata.namespace.as_deref().unwrap_or_default().to_owned(),
            name: pod.metadata.name.as_deref().unwrap_or_default().to_owned(),
            uid: uid.to_string(),
            phase,
            ready,
        }));
        self.list.send_if_modified(|known| known.replace(list) != *known);
    }
}
