//! Queues of events from an embedding program to its Pods.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::call::Call;
use crate::pod::StopNotice;

/// Events that wait for one Pod: some seconds of a fast sensor. Further ones are refused.
const EVENTS_MAX: usize = 1024;
/// Their total size, which fits a camera's frame. It counts toward no container's limit until the event is read.
const BYTES_MAX: u32 = 4 << 20;
/// The longest wait in a container that has been asked to stop. With none, a loop that goes on would spin.
const STOPPING_WAIT: Duration = Duration::from_millis(100);

/// Sends events to Pods, which read them through [`HostInterface::events`](crate::HostInterface::events). Cheap to clone.
///
/// A Pod gets its own queue when it first asks for an event, and keeps it while its containers restart. Each event is
/// returned once, in order. Queues are in memory, and end with their Pod.
#[derive(Clone, Default)]
pub struct EventQueue(Arc<Mutex<BTreeMap<String, Arc<Inbox>>>>);

/// The reason why an event was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The Pod has not asked for an event yet, or is no longer on this node.
    #[error("the Pod has not asked for events, or is gone")]
    NotListening,
    /// The Pod has not read its earlier events.
    #[error("the Pod's queue is full: it holds {EVENTS_MAX} events or {BYTES_MAX} bytes")]
    Full,
    /// The event would not fit into an empty queue.
    #[error("the event is larger than {BYTES_MAX} bytes")]
    TooLarge,
}

/// An event, with its share of the queue's bytes.
type Queued = (Vec<u8>, OwnedSemaphorePermit);

/// The queue of one Pod.
pub(super) struct Inbox {
    pod: Weak<dyn Any + Send + Sync>,
    room: Arc<Semaphore>,
    sender: mpsc::Sender<Queued>,
    receiver: tokio::sync::Mutex<mpsc::Receiver<Queued>>,
}

impl EventQueue {
    /// Creates a queue to which no Pod listens yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Queues an event for the Pod with this UID. It never waits, and can be called from any thread.
    ///
    /// # Errors
    ///
    /// Fails if the Pod does not listen, or its queue would exceed 1,024 events or 4 MiB. Earlier events stay.
    pub fn send(&self, pod_uid: &str, event: impl Into<Vec<u8>>) -> Result<(), SendError> {
        let event = event.into();
        let bytes = u32::try_from(event.len()).ok().filter(|bytes| *bytes <= BYTES_MAX).ok_or(SendError::TooLarge)?;
        let mut inboxes = self.0.lock();
        inboxes.retain(|_, inbox| inbox.has_pod());
        let inbox = inboxes.get(pod_uid).ok_or(SendError::NotListening)?;
        let room = inbox.room.clone().try_acquire_many_owned(bytes).map_err(|_| SendError::Full)?;
        inbox.sender.try_send((event, room)).map_err(|_| SendError::Full)
    }

    /// Returns the queue of a Pod, and creates it if necessary.
    #[expect(clippy::disallowed_methods, reason = "the embedding program fills it, not a tenant")]
    pub(super) fn listen(&self, call: &Call) -> Arc<Inbox> {
        let uid = call.caller().uid.as_str();
        let pod = call.0.pod_lifetime.clone();
        let mut inboxes = self.0.lock();
        // A Pod that is set up again keeps its UID.
        if let Some(inbox) = inboxes.get(uid).filter(|inbox| inbox.pod.ptr_eq(&pod)) {
            return inbox.clone();
        }
        inboxes.retain(|_, inbox| inbox.has_pod());
        let (sender, receiver) = mpsc::channel(EVENTS_MAX);
        let room = Arc::new(Semaphore::new(BYTES_MAX as usize));
        let inbox = Arc::new(Inbox { pod, room, sender, receiver: receiver.into() });
        inboxes.insert(uid.to_owned(), inbox.clone());
        inbox
    }
}

impl fmt::Debug for EventQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventQueue").finish_non_exhaustive()
    }
}

impl Inbox {
    fn has_pod(&self) -> bool {
        self.pod.strong_count() > 0
    }

    /// Returns the next event, or `None` after the timeout. A canceled call takes no event.
    pub(super) async fn next(&self, timeout: Duration, stop: &StopNotice) -> Option<Vec<u8>> {
        let stopping = async {
            stop.given().await;
            tokio::time::sleep(STOPPING_WAIT).await;
        };
        // The lock makes the Pod's instances take turns.
        let event = async { self.receiver.lock().await.recv().await };
        tokio::select! {
            biased;
            event = event => event.map(|(bytes, _room)| bytes),
            () = tokio::time::sleep(timeout) => None,
            () = stopping => None,
        }
    }
}
