//! The thread that writes the log, so that heartbeats and replication never wait for a slow disk.
//!
//! All pending records go into one frame and one `fdatasync`, and the next batch accumulates while that runs. A flush
//! of the object database is recorded with the next frame, because nothing waits for that record.
//!
//! A single member has no heartbeats to send, so its replica thread performs small writes itself if the queue is empty
//! and the disk is fast. This saves two thread switches.
//!
//! A full disk pauses the thread: queued records stay queued and are written as soon as there is space. A failed write
//! terminates it.

use crate::replica::panic_text;
use crate::wal::{Batch, Checkpoint, ENTRY_OVERHEAD, Wal};
use dhow_consensus::{HardState, Persist};
use dhow_metrics::Histogram;
use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// One frame's entries. Enough to use a disk's bandwidth, little enough that the first of them does not wait long for
/// the last.
const FRAME_BYTES_MAX: usize = 8 << 20;

/// A member that is alone writes up to this much on the replica's own thread: the writes of about 30 callers, to whom
/// two changes of threads matter more than that applying overlaps with the next sync.
const HERE_BYTES_MAX: u64 = 32 << 10;

/// And only on a disk whose last sync was no slower: the thread has other things to do meanwhile, and two changes of
/// threads are nothing beside a slow sync.
const HERE_SYNC_MAX: Duration = Duration::from_millis(5);

/// How often a spare segment that is being made is looked after.
const SPARE_LOOK: Duration = Duration::from_millis(20);

/// After a segment could not be made, the disk is tried again this often.
const FULL_DISK_RETRY: Duration = Duration::from_millis(500);

/// The buckets of sync times, in seconds.
const SYNC_BOUNDS: [f64; 10] = [0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0];

/// The replica's end. The queue behind it is bounded by what consensus leaves uncommitted.
#[derive(Debug)]
pub(crate) struct Log {
    shared: Arc<Shared>,
    writer: Arc<Mutex<Writer>>,
    jobs: Option<Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
enum Job {
    Persist(Persist),
    Reset {
        number: u64,
        hard_state: HardState,
        checkpoint: Box<Checkpoint>,
    },
    Note(Box<Checkpoint>),
    /// Begin a segment.
    Cut,
    /// Remove what was written before.
    Purge(Box<Checkpoint>, u64),
    /// Look after the spare segment.
    Tend,
}

/// What has happened since it was last asked for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    /// Everything up to this number is durable.
    pub(crate) persisted: Option<u64>,
    /// Something waits for room on the disk.
    pub(crate) stalled: Option<String>,
    /// Nothing is left that was written before the [`Log::cut`] of that rewrite.
    pub(crate) purged: Option<u64>,
    /// The log cannot be written any more.
    pub(crate) failed: Option<String>,
}

#[derive(Debug, Default)]
struct Shared {
    report: Mutex<Report>,
    done: Notify,
    /// Jobs that are queued or being done.
    jobs: AtomicU64,
    /// Bytes on their way.
    queued: AtomicU64,
    /// Bytes that can be written for certain.
    room: AtomicU64,
    /// What the log takes on the disk.
    bytes: AtomicU64,
    /// Why no further segment can be made, if so.
    full: Mutex<Option<String>>,
    closing: AtomicBool,
    /// The last write took longer than [`HERE_SYNC_MAX`].
    is_slow: AtomicBool,
    syncs: Mutex<Histogram>,
}

impl Log {
    /// Starts the thread, which owns the log from now on.
    pub(crate) fn start(wal: Wal) -> std::io::Result<Self> {
        let shared = Arc::new(Shared { syncs: Mutex::new(Histogram::new(&SYNC_BOUNDS)), ..Shared::default() });
        shared.room.store(wal.room(), Ordering::Relaxed);
        shared.bytes.store(wal.bytes(), Ordering::Relaxed);
        // No limit of its own, for whoever sends must not wait for the disk. Consensus is the limit: a leader keeps 64
        // MiB uncommitted, and sends a follower no more than 64 messages of 1 MiB that are not answered, which is after
        // they are durable.
        #[expect(clippy::disallowed_methods, reason = "only consensus sends, within its own limits")]
        let (jobs, queue) = mpsc::channel();
        let writer = Arc::new(Mutex::new(Writer { shared: shared.clone(), wal, noted: None }));
        let worker = writer.clone();
        let told = shared.clone();
        let work = move || {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| run(&worker, &queue))) {
                told.fail(format!("its thread panicked: {}", panic_text(&*panic)));
            }
        };
        let thread = std::thread::Builder::new().name("dhow-log".into()).spawn(work)?;
        Ok(Self { shared, writer, jobs: Some(jobs), thread: Some(thread) })
    }

    pub(crate) fn persist(&self, persist: Persist) {
        self.shared.queued.fetch_add(bytes(&persist), Ordering::Relaxed);
        self.send(Job::Persist(persist));
    }

    /// Writes on the caller's thread, if it is little, nothing is before it, the disk is fast, and there is room; gives
    /// it back otherwise.
    pub(crate) fn persist_here(&self, persist: Persist) -> Result<(), Persist> {
        let size = bytes(&persist);
        let is_slow = self.shared.is_slow.load(Ordering::Relaxed);
        if size > HERE_BYTES_MAX || is_slow || self.shared.jobs.load(Ordering::Acquire) > 0 {
            return Err(persist);
        }
        // The thread holds it for a moment when it looks after the spare segment.
        let mut writer = self.writer.lock();
        if writer.wal.reserve(size as usize).is_err() {
            return Err(persist);
        }
        if let Err(Ended::Failed(why)) = writer.write(std::slice::from_ref(&persist)) {
            self.shared.fail(why);
        }
        if writer.maintain_spares().is_some() {
            self.send(Job::Tend);
        }
        Ok(())
    }

    /// Begins the log anew behind an image that is durable; answered as a [`Persist`] of this number.
    pub(crate) fn reset(&self, number: u64, hard_state: HardState, checkpoint: Checkpoint) {
        self.send(Job::Reset { number, hard_state, checkpoint: Box::new(checkpoint) });
    }

    /// Notes, some time, what the object database has flushed.
    pub(crate) fn note(&self, checkpoint: Checkpoint) {
        self.send(Job::Note(Box::new(checkpoint)));
    }

    /// Writes into a new segment from now on.
    pub(crate) fn cut(&self) {
        self.send(Job::Cut);
    }

    /// Removes what was written before the [`cut`](Log::cut) of this rewrite, which the object database holds; answered by
    /// a report.
    pub(crate) fn purge(&self, checkpoint: Checkpoint, rewrite: u64) {
        self.send(Job::Purge(Box::new(checkpoint), rewrite));
    }

    fn send(&self, job: Job) {
        self.shared.jobs.fetch_add(1, Ordering::AcqRel);
        // A thread that has ended has said why.
        let _ = self.jobs.as_ref().map(|jobs| jobs.send(job));
    }

    /// Waits until there is something to [`report`](Log::report).
    pub(crate) async fn done(&self) {
        self.shared.done.notified().await;
    }

    pub(crate) fn report(&self) -> Report {
        std::mem::take(&mut *self.shared.report.lock())
    }

    /// Whether a failure waits to be reported.
    pub(crate) fn has_failed(&self) -> bool {
        self.shared.report.lock().failed.is_some()
    }

    /// Why this much more cannot be written, if that is known.
    pub(crate) fn refusal(&self, bytes: usize) -> Option<String> {
        let queued = self.shared.queued.load(Ordering::Relaxed);
        if queued + bytes as u64 <= self.shared.room.load(Ordering::Relaxed) {
            return None;
        }
        self.shared.full.lock().clone()
    }

    /// The reason, if the log cannot get another segment.
    pub(crate) fn why_full(&self) -> Option<String> {
        self.shared.full.lock().clone()
    }

    pub(crate) fn syncs(&self) -> Histogram {
        self.shared.syncs.lock().clone()
    }

    /// What the log takes on the disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Writes what is queued, if there is room, and ends the thread.
    pub(crate) fn close(&mut self) -> Report {
        self.shared.closing.store(true, Ordering::Relaxed);
        self.jobs = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            self.shared.report.lock().failed = Some("the log thread panicked".to_owned());
        }
        self.report()
    }
}

impl Shared {
    fn fail(&self, why: String) {
        self.report.lock().failed = Some(why);
        self.done.notify_one();
    }
}

#[derive(Debug)]
struct Writer {
    shared: Arc<Shared>,
    wal: Wal,
    noted: Option<Checkpoint>,
}

enum Ended {
    Closed,
    Failed(String),
}

fn run(writer: &Mutex<Writer>, queue: &Receiver<Job>) {
    let why = match work(writer, queue) {
        Ended::Failed(why) => Some(why),
        Ended::Closed => writer.lock().write_note().err().map(|error| error.to_string()),
    };
    if let Some(why) = why {
        writer.lock().shared.fail(why);
    }
}

fn work(writer: &Mutex<Writer>, queue: &Receiver<Job>) -> Ended {
    let shared = writer.lock().shared.clone();
    while let Some(job) = next(writer, queue) {
        let mut writer = writer.lock();
        let (ended, jobs) = writer.handle(queue, job);
        shared.jobs.fetch_sub(jobs, Ordering::AcqRel);
        if let Err(ended) = ended {
            return ended;
        }
    }
    Ended::Closed
}

/// Waits for a job, and looks after the spare segment meanwhile. `None`: nobody will send any more.
fn next(writer: &Mutex<Writer>, queue: &Receiver<Job>) -> Option<Job> {
    loop {
        let patience = writer.lock().maintain_spares();
        let received = match patience {
            Some(patience) => queue.recv_timeout(patience),
            None => queue.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        match received {
            Ok(job) => return Some(job),
            Err(RecvTimeoutError::Disconnected) => return None,
            Err(RecvTimeoutError::Timeout) => writer.lock().wal.retry_spare(),
        }
    }
}

impl Writer {
    /// Does a job and those that come with it; tells how many.
    fn handle(&mut self, queue: &Receiver<Job>, job: Job) -> (Result<(), Ended>, u64) {
        match job {
            Job::Tend => (Ok(()), 1),
            Job::Note(checkpoint) => {
                self.noted = Some(*checkpoint);
                (Ok(()), 1)
            }
            Job::Cut => (self.with_room(Wal::cut), 1),
            Job::Purge(checkpoint, rewrite) => (self.purge(*checkpoint, rewrite), 1),
            Job::Reset { number, hard_state, checkpoint } => (self.reset(number, hard_state, *checkpoint), 1),
            Job::Persist(first) => {
                let (persists, jobs, next) = self.gather(queue, first);
                let ended = self.persist(&persists);
                match (ended, next) {
                    (Ok(()), Some(next)) => {
                        let (ended, more) = self.handle(queue, next);
                        (ended, jobs + more)
                    }
                    (ended, _) => (ended, jobs),
                }
            }
        }
    }

    /// How soon the spare segment wants to be looked after.
    fn maintain_spares(&mut self) -> Option<Duration> {
        let tended = self.wal.maintain_spares();
        self.shared.room.store(self.wal.room(), Ordering::Relaxed);
        let mut full = self.shared.full.lock();
        match tended {
            Ok(busy) => {
                if full.is_some() && !busy {
                    tracing::info!("the log can grow again");
                    *full = None;
                }
                busy.then_some(SPARE_LOOK)
            }
            Err(error) => {
                if full.is_none() {
                    tracing::error!(%error, "the log cannot grow");
                }
                *full = Some(no_room(&error));
                Some(FULL_DISK_RETRY)
            }
        }
    }

    /// All that waits and fits into a frame, of how many jobs, and the one behind that does not.
    fn gather(&mut self, queue: &Receiver<Job>, first: Persist) -> (Vec<Persist>, u64, Option<Job>) {
        let mut size = bytes(&first) as usize;
        let mut persists = vec![first];
        let mut jobs = 1;
        while size < FRAME_BYTES_MAX {
            match queue.try_recv() {
                Ok(Job::Persist(persist)) => {
                    size += bytes(&persist) as usize;
                    persists.push(persist);
                }
                Ok(Job::Note(checkpoint)) => self.noted = Some(*checkpoint),
                Ok(Job::Tend) => {}
                Ok(other @ (Job::Reset { .. } | Job::Cut | Job::Purge(..))) => return (persists, jobs, Some(other)),
                Err(_) => break,
            }
            jobs += 1;
        }
        (persists, jobs, None)
    }

    fn persist(&mut self, persists: &[Persist]) -> Result<(), Ended> {
        let size = persists.iter().map(bytes).sum::<u64>();
        self.reserve(size as usize)?;
        self.write(persists)?;
        self.shared.queued.fetch_sub(size, Ordering::Relaxed);
        self.tell(persists.last().map_or(0, |persist| persist.number));
        Ok(())
    }

    fn write(&mut self, persists: &[Persist]) -> Result<(), Ended> {
        let batch = Batch {
            entries: persists.iter().map(|persist| &*persist.entries).collect(),
            hard_state: persists.last().map(|persist| persist.hard_state),
            checkpoint: self.noted.take(),
        };
        let began = Instant::now();
        self.wal.write(batch).map_err(|error| Ended::Failed(error.to_string()))?;
        let took = began.elapsed();
        self.shared.is_slow.store(took > HERE_SYNC_MAX, Ordering::Relaxed);
        self.shared.syncs.lock().observe(took.as_secs_f64());
        self.shared.bytes.store(self.wal.bytes(), Ordering::Relaxed);
        Ok(())
    }

    fn reset(&mut self, number: u64, hard_state: HardState, checkpoint: Checkpoint) -> Result<(), Ended> {
        self.reserve(0)?;
        self.noted = None;
        self.wal.reset(hard_state, checkpoint).map_err(|error| Ended::Failed(error.to_string()))?;
        self.tell(number);
        Ok(())
    }

    fn purge(&mut self, checkpoint: Checkpoint, rewrite: u64) -> Result<(), Ended> {
        self.reserve(0)?;
        self.noted = None;
        self.wal.purge(checkpoint).map_err(|error| Ended::Failed(error.to_string()))?;
        self.shared.report.lock().purged = Some(rewrite);
        self.shared.done.notify_one();
        Ok(())
    }

    fn tell(&self, number: u64) {
        self.shared.report.lock().persisted = Some(number);
        self.shared.done.notify_one();
    }

    fn reserve(&mut self, entry_bytes: usize) -> Result<(), Ended> {
        self.with_room(|wal| wal.reserve(entry_bytes))
    }

    /// Does what needs nothing but room on the disk, and waits for that; gives up only when the store is closed.
    fn with_room(&mut self, attempt: impl Fn(&mut Wal) -> std::io::Result<()>) -> Result<(), Ended> {
        let mut told = false;
        loop {
            let Err(error) = attempt(&mut self.wal) else { return Ok(()) };
            let why = no_room(&error.to_string());
            *self.shared.full.lock() = Some(why.clone());
            if !std::mem::replace(&mut told, true) {
                tracing::error!(%error, "the log cannot grow");
                self.shared.report.lock().stalled = Some(why.clone());
                self.shared.done.notify_one();
            }
            if self.shared.closing.load(Ordering::Relaxed) {
                return Err(Ended::Failed(why));
            }
            std::thread::sleep(FULL_DISK_RETRY);
        }
    }

    /// What was flushed last, if no frame came to carry the note.
    fn write_note(&mut self) -> std::io::Result<()> {
        match self.noted.take() {
            Some(checkpoint) => self.wal.write(Batch { checkpoint: Some(checkpoint), ..Batch::default() }),
            None => Ok(()),
        }
    }
}

fn no_room(error: &str) -> String {
    format!("the log cannot grow: {error}; free space on the disk of the data directory")
}

fn bytes(persist: &Persist) -> u64 {
    persist.entries.iter().map(|entry| (entry.data.len() + ENTRY_OVERHEAD) as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::Owner;
    use bytes::Bytes;
    use dhow_consensus::{Entry, EntryKind};

    #[test]
    fn a_little_is_written_here_unless_the_disk_is_slow_or_something_waits() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = Log::start(Wal::open(dir.path(), &Owner::plain(1), 1 << 20, 0).unwrap().0).unwrap();
        let mut written = 0;
        let mut here = |log: &Log, bytes: usize| {
            let index = written + 1;
            let data = Bytes::from(vec![7; bytes]);
            let entries = vec![Entry { index, term: 1, kind: EntryKind::Normal, tag: Bytes::new(), data }];
            let left = log.persist_here(Persist { number: index, entries, hard_state: HardState::default() });
            written += u64::from(left.is_ok());
            left.is_ok()
        };
        let slow = |is_slow: bool| log.shared.is_slow.store(is_slow, Ordering::Relaxed);
        slow(false);
        assert!(here(&log, 100));
        slow(false);
        assert!(!here(&log, HERE_BYTES_MAX as usize), "it would keep the thread too long");
        slow(true);
        assert!(!here(&log, 100), "the disk was slow");
        slow(false);
        log.shared.jobs.fetch_add(1, Ordering::AcqRel);
        assert!(!here(&log, 100), "it would come before what waits");
        log.shared.jobs.fetch_sub(1, Ordering::AcqRel);
        assert!(here(&log, 100));
        assert_eq!(log.close().failed, None);
        let (_, contents) = Wal::open(dir.path(), &Owner::plain(1), 1 << 20, 0).unwrap();
        assert_eq!(contents.entries.len(), 2);
    }
}
