//! The queue of changes for one subscriber.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::change::{Change, Kind, Record, Seq};
use crate::volume::{State, Volume};

/// Queued bytes at which writers wait for a subscriber: about an eighth of a second at 1 Gbit/s. Writes that were
/// already admitted may fill the queue to twice this size.
pub const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The memory of a record with two short names, without its content.
const RECORD_BYTES: usize = 256;

/// The reason that a subscription has no more records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ended {
    /// All changes have been delivered, and there will be no others.
    #[error("the volume was closed")]
    Closed,
    /// The directory may differ from the delivered changes.
    #[error(
        "changes to the volume were missed: its disk failed, or a Pod has mounted a single file of it for writing, \
         or has moved a file between it and another directory"
    )]
    Failed,
}

/// The records that a subscriber has not taken yet.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    records: VecDeque<Arc<Record>>,
    pub(crate) bytes: usize,
    pub(crate) ended: Option<Ended>,
}

impl Queue {
    pub(crate) fn push(&mut self, record: Arc<Record>) {
        if self.ended.is_none() {
            self.bytes += weight(&record);
            self.records.push_back(record);
        }
    }

    pub(crate) fn fail(&mut self) {
        *self = Self { ended: Some(Ended::Failed), ..Self::default() };
    }

    fn pop(&mut self) -> Result<Option<Arc<Record>>, Ended> {
        let Some(record) = self.records.pop_front() else { return self.ended.map_or(Ok(None), Err) };
        self.bytes -= weight(&record);
        Ok(Some(record))
    }
}

fn weight(record: &Record) -> usize {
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

    /// Waits for the next record. Cancelling the call loses none.
    pub async fn next(&self) -> Result<Arc<Record>, Ended> {
        loop {
            let woken = self.volume.readers.notified();
            if let Some(record) = self.try_next()? {
                return Ok(record);
            }
            woken.await;
        }
    }

    /// Returns the next record, if there is one.
    pub fn try_next(&self) -> Result<Option<Arc<Record>>, Ended> {
        self.pop(&mut self.volume.state.lock())
    }

    /// Takes the records of all changes whose effect a read may have seen so far. Blocks while a change is in progress
    /// or the volume is paused.
    pub fn take_all(&self) -> Result<Vec<Record>, Ended> {
        let _paused = self.volume.pause();
        let (mut state, mut records) = (self.volume.state.lock(), Vec::new());
        loop {
            match self.pop(&mut state) {
                Ok(Some(record)) => records.push(Arc::unwrap_or_clone(record)),
                Err(ended) if records.is_empty() => return Err(ended),
                Ok(None) | Err(_) => return Ok(records),
            }
        }
    }

    /// Returns the size of the queue, in the unit of [`QUEUE_BYTES_MAX`].
    pub fn queued_bytes(&self) -> usize {
        self.queue(&mut self.volume.state.lock()).bytes
    }

    fn queue<'a>(&self, state: &'a mut State) -> &'a mut Queue {
        state.queues.get_mut(&self.id).expect("a queue lives as long as its subscription")
    }

    fn pop(&self, state: &mut State) -> Result<Option<Arc<Record>>, Ended> {
        let queue = self.queue(state);
        let (before, record) = (queue.bytes, queue.pop());
        if before / QUEUE_BYTES_MAX != queue.bytes / QUEUE_BYTES_MAX {
            self.volume.writers.wake();
        }
        record
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.volume.unsubscribe(self.id);
    }
}
