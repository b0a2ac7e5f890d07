//! The queue of changes for one subscriber.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::change::{Change, Kind, Record, Seq};
use crate::volume::{State, Volume};

/// Queued bytes at which writers wait for a subscriber: about an eighth of a second at 1 Gbit/s. Writes that were
/// already admitted may fill the queue to twice this size.
pub const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The memory of a record with two short names, without its content.
const RECORD_BYTES: usize = 256;

/// An item of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Change(Arc<Record>),
    /// A `sync` waits for the changes up to this one, which have all been delivered.
    Sync(Seq),
}

/// The reason that a subscription has no more events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ended {
    /// All changes have been delivered, and there will be no others.
    #[error("the volume was closed")]
    Closed,
    /// The directory may differ from the delivered changes.
    #[error("changes to the volume were missed: its disk failed, or a Pod has mounted a single file of it for writing")]
    Failed,
}

/// The events that a subscriber has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    events: VecDeque<Event>,
    pub(crate) bytes: usize,
    pub(crate) ended: Option<Ended>,
}

impl Queue {
    pub(crate) fn push(&mut self, event: Event) {
        if self.ended.is_none() {
            self.bytes += weight(&event);
            self.events.push_back(event);
        }
    }

    pub(crate) fn fail(&mut self) {
        *self = Self { ended: Some(Ended::Failed), ..Self::default() };
    }

    fn pop(&mut self) -> Result<Option<Event>, Ended> {
        let Some(event) = self.events.pop_front() else { return self.ended.map_or(Ok(None), Err) };
        self.bytes -= weight(&event);
        Ok(Some(event))
    }
}

fn weight(event: &Event) -> usize {
    let Event::Change(record) = event else { return 0 };
    RECORD_BYTES
        + match &record.change {
            Change::Write { bytes, .. } => bytes.len(),
            Change::Create { kind: Kind::Symlink { target }, .. } => target.len(),
            _ => 0,
        }
}

/// Receives the changes of a volume in order. Dropping it releases the writers that wait for it.
#[derive(Debug)]
pub struct Subscription {
    pub(crate) volume: Arc<Volume>,
    pub(crate) id: u64,
    pub(crate) start: Seq,
}

impl Subscription {
    /// Returns the number of the last change before the subscription.
    pub fn start(&self) -> Seq {
        self.start
    }

    /// Waits for the next event. Cancelling the call loses none.
    pub async fn next(&self) -> Result<Event, Ended> {
        loop {
            let woken = self.volume.readers.tasks.notified();
            if let Some(event) = self.try_next()? {
                return Ok(event);
            }
            woken.await;
        }
    }

    /// Returns the next event, if there is one.
    pub fn try_next(&self) -> Result<Option<Event>, Ended> {
        self.pop(&mut self.volume.state.lock())
    }

    /// Blocks until there is an event. `None` after `timeout`.
    pub fn next_blocking(&self, timeout: Duration) -> Result<Option<Event>, Ended> {
        let (mut state, began) = (self.volume.state.lock(), Instant::now());
        loop {
            let (event, left) = (self.pop(&mut state)?, timeout.saturating_sub(began.elapsed()));
            if event.is_some() || left.is_zero() {
                return Ok(event);
            }
            self.volume.readers.threads.wait_for(&mut state, left);
        }
    }

    /// Takes the records of all changes whose effect a read may have seen so far. Blocks while a change is in progress
    /// or the volume is paused. The last [`Event::Sync`] stays in the queue.
    pub fn take_all(&self) -> Result<Vec<Record>, Ended> {
        let _paused = self.volume.pause();
        let (mut state, mut records, mut sync) = (self.volume.state.lock(), Vec::new(), None);
        loop {
            match self.pop(&mut state) {
                Ok(Some(Event::Change(record))) => records.push(Arc::unwrap_or_clone(record)),
                Ok(Some(event)) => sync = Some(event),
                Err(ended) if records.is_empty() => return Err(ended),
                Ok(None) | Err(_) => break,
            }
        }
        self.queue(&mut state).events.extend(sync);
        Ok(records)
    }

    /// Returns the size of the queue, in the unit of [`QUEUE_BYTES_MAX`].
    pub fn queued_bytes(&self) -> usize {
        self.queue(&mut self.volume.state.lock()).bytes
    }

    fn queue<'a>(&self, state: &'a mut State) -> &'a mut Queue {
        state.queues.get_mut(&self.id).expect("a queue lives as long as its subscription")
    }

    fn pop(&self, state: &mut State) -> Result<Option<Event>, Ended> {
        let queue = self.queue(state);
        let (before, event) = (queue.bytes, queue.pop());
        if before / QUEUE_BYTES_MAX != queue.bytes / QUEUE_BYTES_MAX {
            self.volume.writers.wake();
        }
        event
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.volume.unsubscribe(self.id);
    }
}
