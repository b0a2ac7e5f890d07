//! The queue of changes for one subscriber.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::change::{Change, FileId, Kind, Record, Seq};
use crate::volume::{State, Volume};

/// Queued bytes at which writers wait for a subscriber: about an eighth of a second at 1 Gbit/s. Writes that were
/// already admitted may fill the queue to twice this size.
pub const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The memory of a record with two short names, without its content.
const RECORD_BYTES: usize = 256;

/// The unit in which a queue remembers writes without their bytes.
pub(crate) const DEFERRED_BLOCK_BYTES: u64 = 64 << 10;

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
    /// Takes the place of the records of writes and new lengths. Such a queue fails instead of making writers wait.
    deferred: Option<BTreeMap<FileId, Deferred>>,
}

/// The changes to a file's contents that a queue has left out.
#[derive(Debug, Default)]
pub(crate) struct Deferred {
    /// The numbers of the blocks of [`DEFERRED_BLOCK_BYTES`] that were written to.
    pub(crate) blocks: BTreeSet<u64>,
    /// The shortest length that was set.
    cut_to: Option<u64>,
}

impl Queue {
    pub(crate) fn push(&mut self, record: Arc<Record>) {
        if self.ended.is_some() || self.deferred.as_mut().is_some_and(|deferred| defer(deferred, &record.change)) {
            return;
        }
        self.bytes += weight(&record);
        self.records.push_back(record);
        if self.is_deferring() && self.bytes >= QUEUE_BYTES_MAX {
            self.fail();
        }
    }

    pub(crate) fn is_deferring(&self) -> bool {
        self.deferred.is_some()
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

/// Returns whether the change needs no record.
fn defer(deferred: &mut BTreeMap<FileId, Deferred>, change: &Change) -> bool {
    match change {
        Change::Write { file, offset, bytes } => {
            let end = (offset + bytes.len() as u64).div_ceil(DEFERRED_BLOCK_BYTES);
            deferred.entry(*file).or_default().blocks.extend(offset / DEFERRED_BLOCK_BYTES..end);
        }
        Change::SetLen { file, len } => {
            let cut_to = &mut deferred.entry(*file).or_default().cut_to;
            *cut_to = Some(cut_to.unwrap_or(u64::MAX).min(*len));
        }
        Change::Create { file, .. } => _ = deferred.remove(file),
        _ => {}
    }
    matches!(change, Change::Write { .. } | Change::SetLen { .. })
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
        let mut state = self.volume.state.lock();
        let mut records = Vec::new();
        loop {
            match self.pop(&mut state) {
                Ok(Some(record)) => records.push(Arc::unwrap_or_clone(record)),
                Err(ended) if records.is_empty() => return Err(ended),
                Ok(None) | Err(_) => return Ok(records),
            }
        }
    }

    /// Leaves out further changes to the contents of files, so that no writer waits for this subscriber. The numbers of
    /// its records then have gaps.
    #[cfg(feature = "copy")]
    pub(crate) fn defer_contents(&self) {
        self.queue(&mut self.volume.state.lock()).deferred = Some(BTreeMap::new());
    }

    /// Ends [`defer_contents`](Self::defer_contents). Queues a record for each truncation, and returns the files that must
    /// be read again.
    #[cfg(feature = "copy")]
    pub(crate) fn take_deferred(&self) -> BTreeMap<FileId, Deferred> {
        let _paused = self.volume.pause();
        let mut state = self.volume.state.lock();
        let queue = self.queue(&mut state);
        let deferred = queue.deferred.take().unwrap_or_default();
        for (file, len) in deferred.iter().filter_map(|(file, deferred)| Some((*file, deferred.cut_to?))) {
            let change = Change::SetLen { file, len };
            queue.push(Arc::new(Record { seq: 0, modified: std::time::UNIX_EPOCH, change }));
        }
        deferred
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
        let before = queue.bytes;
        let record = queue.pop();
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
