//! The state of one volume: the order of its changes, its subscribers, confirmations and the fence.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Condvar, Mutex, RwLock, RwLockWriteGuard};
use rustix::io::Errno;
use tokio::sync::{Notify, watch};

use crate::change::{Change, FileId, Record, Seq};
use crate::checksums::Checksums;
use crate::crossing::Crossed;
use crate::damage::{Comparison, DamageRecord};
use crate::health::{DiskCalls, is_disk_fault, is_out_of_space};
use crate::hold::Hold;
use crate::registry::NodeSettings;
use crate::shape::{Names, TooManyNames};
use crate::subscription::{Ended, QUEUE_BYTES_MAX, Queue, Subscription};

/// The longest wait for a confirmation or for room in a queue, the same as for a guest's file operation. Beyond it, the
/// operation fails.
pub const WAIT_MAX: Duration = Duration::from_secs(30);

/// The settings of a replicated volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replicated {
    /// HTTP responses wait until the changes before them are durable; see [`Volume::settle`].
    pub hold_responses: bool,
}

/// The part of a file that a sync makes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flush {
    /// `fdatasync`.
    Data,
    /// `fsync`.
    All,
}

/// The directory of a claim on a node. All changes to its files pass this value.
#[derive(Debug)]
pub struct Volume {
    this: Weak<Self>,
    dir: PathBuf,
    is_replicated: bool,
    pub(crate) node: Arc<NodeSettings>,
    allows_new_formats: AtomicBool,
    /// Read at its first use. Taken before `order`.
    pub(crate) damage: Mutex<Option<DamageRecord>>,
    /// `None` for a directory that is not one of the node's volumes.
    pub(crate) checksums: Option<Arc<Checksums>>,
    pub(crate) hold: Option<Hold>,
    /// Shared by [crossings](Self::cross), and held exclusively to attach a subscriber. Taken before `order`.
    pub(crate) boundary: RwLock<()>,
    /// Held during each change: exclusively if it is recorded, else shared. Taken before `state`.
    order: RwLock<()>,
    /// Set only while `order` is held exclusively, so that no unrecorded change overlaps a subscription.
    is_recording: AtomicBool,
    /// Mirrors `state.access`, for reads.
    is_open: AtomicBool,
    /// Never held during I/O.
    pub(crate) state: Mutex<State>,
    /// Subscribers that wait for records.
    pub(crate) readers: Notify,
    /// Writers that wait for room or for a confirmation.
    pub(crate) writers: Waiters,
    wanted: watch::Sender<Option<Seq>>,
    failure: watch::Sender<Option<String>>,
    is_disk_full: AtomicBool,
    has_synced: AtomicBool,
    disk_calls: DiskCalls,
    /// The file and offset of [`keep_last_in`](Self::keep_last_in).
    last_file: OnceLock<(File, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    access: Access,
    last: Seq,
    confirmed: Option<Seq>,
    in_doubt: BTreeSet<FileId>,
    pub(crate) queues: BTreeMap<u64, Queue>,
    next_queue: u64,
    pub(crate) has_copies: bool,
    pub(crate) comparison: Comparison,
    /// Exact only for a replicated volume.
    pub(crate) names: Names,
    pub(crate) crossed: Crossed,
}

/// `Open ⇄ Fenced`, and from both to `Closed` and `Failed`, which are final.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Access {
    #[default]
    Open,
    Fenced,
    Closed,
    Failed,
}

/// Tasks and threads that wait for a change of [`State`].
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    pub(crate) tasks: Notify,
    pub(crate) threads: Condvar,
}

impl Waiters {
    pub(crate) fn wake(&self) {
        self.tasks.notify_waiters();
        self.threads.notify_all();
    }
}

impl Volume {
    pub(crate) fn new(dir: PathBuf, replicated: Option<Replicated>) -> Arc<Self> {
        Self::on_node(dir, replicated, Arc::default())
    }

    pub(crate) fn on_node(dir: PathBuf, replicated: Option<Replicated>, node: Arc<NodeSettings>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            checksums: node.checksums_of(&dir),
            dir,
            is_replicated: replicated.is_some(),
            node,
            allows_new_formats: AtomicBool::new(true),
            damage: Mutex::default(),
            hold: replicated.filter(|options| options.hold_responses).map(|_| Hold::default()),
            boundary: RwLock::default(),
            order: RwLock::default(),
            is_recording: AtomicBool::new(replicated.is_some()),
            is_open: AtomicBool::new(true),
            state: Mutex::default(),
            readers: Notify::new(),
            writers: Waiters::default(),
            wanted: watch::Sender::new(None),
            failure: watch::Sender::new(None),
            is_disk_full: AtomicBool::new(false),
            has_synced: AtomicBool::new(false),
            disk_calls: DiskCalls::default(),
            last_file: OnceLock::new(),
        })
    }

    /// Returns the writer for directories that belong to no claim. It must not be fenced or subscribed to.
    pub fn unmanaged() -> Arc<Self> {
        static UNMANAGED: LazyLock<Arc<Volume>> = LazyLock::new(|| Volume::new(PathBuf::new(), None));
        UNMANAGED.clone()
    }

    /// Returns the volume's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Tells whether the volume may get formats that earlier releases cannot read: no such agent can get it, and this
    /// agent's update is final.
    pub fn allows_new_formats(&self) -> bool {
        self.allows_new_formats.load(Ordering::Relaxed) && !self.node.keeps_old_formats.load(Ordering::Relaxed)
    }

    /// Sets whether all agents that can get the volume read the new formats, which is true at first.
    pub fn set_allows_new_formats(&self, allows: bool) {
        self.allows_new_formats.store(allows, Ordering::Relaxed);
    }

    /// Tells whether a `sync` needs a confirmation.
    pub fn is_replicated(&self) -> bool {
        self.is_replicated
    }

    /// Returns the number of the latest recorded change.
    pub fn last(&self) -> Seq {
        self.state.lock().last
    }

    /// Writes the number of each later change to `file` before a subscriber can see the change: eight bytes at `offset`,
    /// little-endian and not synced. Only the first call has an effect.
    pub fn keep_last_in(&self, file: File, offset: u64) {
        self.last_file.get_or_init(|| (file, offset));
    }

    /// Writes to the file of [`keep_last_in`](Self::keep_last_in). A failure other than a full disk fails the volume.
    pub(crate) fn store_last(&self, last: Seq) -> io::Result<()> {
        match self.last_file.get().map(|(file, offset)| file.write_all_at(&last.to_le_bytes(), *offset)) {
            Some(Err(error)) if !is_out_of_space(&error) => {
                self.fail(&error);
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Attaches a subscriber. Blocks until the changes in progress have ended.
    pub fn subscribe(&self) -> io::Result<Subscription> {
        let _boundary = self.boundary.write();
        self.admit_subscriber()?;
        self.pause().subscribe()
    }

    /// Stops all changes while the guard lives. Blocks until those in progress have ended.
    pub fn pause(&self) -> Paused<'_> {
        Paused { volume: self, _order: self.order.write() }
    }

    pub(crate) fn unsubscribe(&self, id: u64) {
        let mut state = self.state.lock();
        state.queues.remove(&id);
        if state.queues.is_empty() && !self.is_replicated {
            self.is_recording.store(false, Ordering::Relaxed);
        }
        self.writers.wake();
    }

    /// Fails with `EIO` if the volume is fenced, closed or has failed.
    pub fn check(&self) -> io::Result<()> {
        if self.is_open.load(Ordering::Acquire) { Ok(()) } else { Err(Errno::IO.into()) }
    }

    /// Fails all further reads and changes, and the syncs that are waiting. A change in progress is still recorded.
    pub fn fence(&self) {
        self.set_access(Access::Fenced);
    }

    /// Ends [`fence`](Self::fence), unless the volume is closed or has failed.
    pub fn unfence(&self) {
        self.set_access(Access::Open);
    }

    /// Fences the volume permanently, and returns the number of its final change. Blocks until that has ended.
    pub fn close(&self) -> Seq {
        self.set_access(Access::Closed);
        let _paused = self.pause();
        self.end_queues()
    }

    /// Closes the volume, but waits at most `patience` for a change in progress. After `None`, that change can still
    /// reach the directory, which must not be reused until a later call succeeds.
    pub fn close_within(&self, patience: Duration) -> Option<Seq> {
        self.set_access(Access::Closed);
        let _order = self.order.try_write_for(patience)?;
        Some(self.end_queues())
    }

    fn end_queues(&self) -> Seq {
        let mut state = self.state.lock();
        for queue in state.queues.values_mut() {
            queue.ended.get_or_insert(Ended::Closed);
        }
        self.readers.notify_waiters();
        state.last
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().access == Access::Closed
    }

    fn set_access(&self, access: Access) {
        let mut state = self.state.lock();
        if matches!(state.access, Access::Open | Access::Fenced) {
            state.access = access;
            self.is_open.store(access == Access::Open, Ordering::Release);
            self.writers.wake();
        }
    }

    /// Watches for the error after which the directory of a replicated volume can no longer be trusted.
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }

    /// Records the error of a system call if it means that the disk has no room.
    pub fn note_if_full(&self, error: &io::Error) {
        if is_out_of_space(error) {
            self.is_disk_full.store(true, Ordering::Relaxed);
            self.node.out_of_space.lock().insert(self.dir.clone());
        }
    }

    /// Tells whether the disk has had no room for a change or a sync since the last call. Such a change does not
    /// fail the volume, because guests must be able to delete files in its last copy.
    pub fn take_disk_full(&self) -> bool {
        self.is_disk_full.swap(false, Ordering::Relaxed)
    }

    /// Returns how long the oldest change or sync in progress on a replicated volume has been waiting for the local disk.
    /// Never blocks.
    pub fn stalled_for(&self) -> Duration {
        self.disk_calls.longest()
    }

    /// Ends all subscriptions, because the directory may differ from their records. A replicated volume also fails all
    /// further operations, and those that wait for copies. Never blocks.
    pub fn fail(&self, error: &io::Error) {
        tracing::warn!(dir = %self.dir.display(), %error, "a volume's disk failed");
        self.note_if_full(error);
        if self.is_replicated {
            self.set_access(Access::Failed);
            self.failure.send_modify(|failure| _ = failure.get_or_insert_with(|| error.to_string()));
        }
        self.fail_queues(&mut self.state.lock());
    }

    pub(crate) fn fail_queues(&self, state: &mut State) {
        state.queues.values_mut().for_each(Queue::fail);
        self.readers.notify_waiters();
        self.writers.wake();
    }

    /// Tells whether all subscribers are keeping up, and no comparison holds changes.
    pub fn has_room(&self) -> bool {
        !self.is_recording.load(Ordering::Relaxed) || self.state.lock().has_room(QUEUE_BYTES_MAX)
    }

    /// Waits until all subscribers are keeping up. Async callers do this before a change, so that they occupy no thread
    /// while they wait and can still be cancelled.
    pub async fn room(&self) -> io::Result<()> {
        self.wait(|| self.has_room()).await
    }

    /// Runs one change, which gets a [`Recorder`] if it is to be recorded. A fault of the disk fails a replicated
    /// volume, so that another node can take over.
    pub(crate) fn change<T>(&self, apply: impl FnOnce(Option<Recorder<'_>>) -> io::Result<T>) -> io::Result<T> {
        // The lock may be held by a change that hangs.
        self.check()?;
        let shared = self.order.read();
        if !self.is_recording.load(Ordering::Relaxed) {
            self.check()?;
            // The checksums outlive the writer, and must not count toward its memory.
            // SAFETY: `apply` makes system calls; it may block, but suspends no coroutine.
            return unsafe { dhow_heap::with_owner(None, || apply(None)) }
                .inspect_err(|error| self.note_if_full(error));
        }
        drop(shared);
        let _order = loop {
            self.wait_blocking(|state| state.has_room(2 * QUEUE_BYTES_MAX))?;
            let order = self.order.write();
            if !self.comparison().holds_changes {
                break order;
            }
        };
        self.check()?;
        let _call = self.is_replicated.then(|| self.disk_calls.begin());
        // The queue has its own limit. A slow copy must not push the writer over its memory limit.
        // SAFETY: `apply` makes system calls and records them; it may block, but suspends no coroutine.
        unsafe { dhow_heap::with_owner(None, || apply(Some(Recorder(self)))) }.map_err(|error| {
            if self.is_replicated && is_disk_fault(&error) {
                self.fail(&error);
            }
            self.note_if_full(&error);
            error.downcast::<TooManyNames>().map_or_else(|other| other, |_| Errno::NOSPC.into())
        })
    }

    /// Syncs a file or directory on this node's disk. Blocks.
    pub fn sync_local(&self, file: impl AsFd, flush: Flush) -> io::Result<()> {
        self.check()?;
        self.sync_with(|| match flush {
            Flush::Data => rustix::fs::fdatasync(file),
            Flush::All => rustix::fs::fsync(file),
        })
    }

    /// Runs a local sync. Linux reports a failed write-back once and drops the pages, so a second attempt
    /// would succeed without the data.
    pub(crate) fn sync_with(&self, sync: impl FnOnce() -> Result<(), Errno>) -> io::Result<()> {
        let _call = self.is_replicated.then(|| self.disk_calls.begin());
        match sync() {
            Ok(()) => self.check(),
            // The file cannot be synced at all, such as a pipe.
            Err(errno @ (Errno::INVAL | Errno::BADF)) => Err(errno.into()),
            Err(errno) => {
                self.fail(&errno.into());
                Err(errno.into())
            }
        }
    }

    /// Asks for the confirmation of all changes so far, and returns the number to pass to [`confirmed`](Self::confirmed).
    /// Call it before [`sync_local`](Self::sync_local), so that all disks work at the same time.
    pub fn request_sync(&self) -> Seq {
        self.has_synced.store(true, Ordering::Relaxed);
        if !self.is_replicated {
            return 0;
        }
        // The lock keeps a slower caller from lowering the number.
        let state = self.state.lock();
        self.wanted.send_if_modified(|wanted| wanted.replace(state.last) != Some(state.last));
        state.last
    }

    /// Tells whether any user of the volume has asked for durability since it was opened.
    pub fn has_synced(&self) -> bool {
        self.has_synced.load(Ordering::Relaxed)
    }

    /// Watches the highest number whose confirmation was requested.
    pub fn wanted(&self) -> watch::Receiver<Option<Seq>> {
        self.wanted.subscribe()
    }

    /// Reports that all copies that are in sync have the changes up to `seq` durably.
    pub fn confirm(&self, seq: Seq) {
        let mut state = self.state.lock();
        // A number from the future must not confirm changes that have not happened.
        state.confirmed = state.confirmed.max(Some(seq.min(state.last)));
        self.writers.wake();
    }

    /// Tells whether [`confirmed`](Self::confirmed) has nothing to wait for.
    pub fn is_confirmed(&self, seq: Seq) -> bool {
        !self.is_replicated || self.state.lock().confirmed >= Some(seq)
    }

    /// Waits for the confirmation of `seq`. A local volume needs none.
    pub async fn confirmed(&self, seq: Seq) -> io::Result<()> {
        self.wait(|| self.is_confirmed(seq)).await
    }

    /// Sets whether the database in the directory `dir` may show a commit that is not confirmed. The mark outlives a writer
    /// that fails or is cancelled.
    pub fn set_in_doubt(&self, dir: FileId, is_in_doubt: bool) {
        let in_doubt = &mut self.state.lock().in_doubt;
        if is_in_doubt {
            in_doubt.insert(dir)
        } else {
            in_doubt.remove(&dir)
        };
    }

    /// Returns the mark of [`set_in_doubt`](Self::set_in_doubt).
    pub fn is_in_doubt(&self, dir: FileId) -> bool {
        self.state.lock().in_doubt.contains(&dir)
    }

    pub(crate) fn wait_blocking(&self, is_done: impl Fn(&State) -> bool) -> io::Result<()> {
        let mut state = self.state.lock();
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            self.check()?;
            if is_done(&state) {
                return Ok(());
            }
            if self.writers.threads.wait_until(&mut state, deadline).timed_out() {
                return Err(timed_out());
            }
        }
    }

    async fn wait(&self, is_done: impl Fn() -> bool) -> io::Result<()> {
        if is_done() {
            return self.check();
        }
        let waiting = async {
            loop {
                let woken = self.writers.tasks.notified();
                self.check()?;
                if is_done() {
                    return Ok(());
                }
                woken.await;
            }
        };
        tokio::time::timeout(WAIT_MAX, waiting).await.unwrap_or_else(|_| Err(timed_out()))
    }
}

pub(crate) fn timed_out() -> io::Error {
    let why = format!("timed out after {} s waiting for the volume's copies", WAIT_MAX.as_secs());
    io::Error::new(io::ErrorKind::TimedOut, why)
}

impl State {
    fn has_room(&self, bytes_max: usize) -> bool {
        !self.comparison.holds_changes && self.queues.values().all(|queue| queue.bytes < bytes_max)
    }
}

/// Keeps a volume unchanged.
#[derive(Debug)]
pub struct Paused<'a> {
    volume: &'a Volume,
    _order: RwLockWriteGuard<'a, ()>,
}

impl Paused<'_> {
    /// Returns the number of the latest recorded change.
    pub fn last(&self) -> Seq {
        self.volume.last()
    }

    /// Attaches a subscriber. The subscription of a closed volume has ended from the start.
    fn subscribe(&self) -> io::Result<Subscription> {
        let volume = self.volume.this.upgrade().expect("a volume lives in an `Arc`");
        let mut state = self.volume.state.lock();
        let mut queue = Queue::default();
        match state.access {
            Access::Failed => return Err(io::Error::other("the volume's disk failed")),
            Access::Closed => queue.ended = Some(Ended::Closed),
            Access::Open | Access::Fenced => {}
        }
        let id = state.next_queue;
        state.next_queue += 1;
        state.queues.insert(id, queue);
        volume.is_recording.store(true, Ordering::Relaxed);
        Ok(Subscription { volume, id, start: state.last })
    }
}

/// The right to number changes, which exists while `order` is held exclusively.
#[derive(Clone, Copy)]
pub(crate) struct Recorder<'a>(pub(crate) &'a Volume);

impl Recorder<'_> {
    /// Makes a call that adds names, unless the copies of a replicated volume would refuse them.
    pub(crate) fn add_names<T>(self, more: Names, call: impl FnOnce() -> Result<T, Errno>) -> io::Result<T> {
        let names = self.0.state.lock().names;
        if self.0.is_replicated && !names.has_room_for(more) {
            return Err(io::Error::other(TooManyNames));
        }
        let done = call()?;
        self.0.state.lock().names = names.plus(more);
        Ok(done)
    }

    pub(crate) fn remove_names(self, removed: Names) {
        let mut state = self.0.state.lock();
        state.names = state.names.minus(removed);
    }

    /// Records a change that has been applied. If `describe` fails, the history has a gap and the volume fails.
    pub(crate) fn record(self, describe: impl FnOnce() -> io::Result<Option<(SystemTime, Change)>>) -> io::Result<()> {
        let Some((modified, change)) = describe().inspect_err(|error| self.0.fail(error))? else { return Ok(()) };
        self.0.store_last(self.0.last() + 1)?;
        let mut state = self.0.state.lock();
        state.last += 1;
        let record = Arc::new(Record { seq: state.last, modified, change });
        state.queues.values_mut().for_each(|queue| queue.push(record.clone()));
        drop(state);
        self.0.readers.notify_waiters();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
