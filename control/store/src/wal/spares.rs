//! Prepares empty log segments on a separate thread, so that no frame waits for one.
//!
//! Obsolete segments are recycled as spares: overwriting one with zeros allocates no blocks, does not use the file
//! system's journal, and avoids freeing its blocks. A busy log therefore cycles through the same few files.
//!
//! Zeros are written gradually, at the rate at which the log grows. Writing them at full speed makes each of the log's
//! own syncs five times slower.

use super::{Closed, sync_dir};
use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// How many spares are kept at most, however fast the log grows.
const SPARES_MAX: usize = 4;

/// The name of one that is made anew.
const MADE: &str = "spare.tmp";

/// How many zeros are given to the disk at once: what it writes in the time of a few of the log's own syncs; more when
/// the log waits for them.
const ZEROS_BETWEEN_SYNCS: u64 = 128 << 10;
const ZEROS_IN_A_HURRY: u64 = 1 << 20;

/// So many bytes of zeros are written for each of the log. A spare is begun when half of a segment is used, so twice as
/// many are just enough.
const ZEROS_PER_BYTE: u64 = 3;

/// How often, and how many times, who writes zeros looks whether the log has gone on. If it has not, there is nobody to
/// disturb. It looks, and is not told: the log's thread would pay a system call for each frame.
const LOOK: Duration = Duration::from_millis(1);
const LOOKS_MAX: u32 = 10;

/// A file of zeros that are durable; its name is not.
#[derive(Debug)]
pub(super) struct Spare {
    pub(super) file: File,
    pub(super) path: PathBuf,
}

/// The spares, and the segments that shall become some or go.
#[derive(Debug)]
pub(super) struct Spares {
    dir: PathBuf,
    segment_bytes: u64,
    ready: VecDeque<Spare>,
    /// Oldest first; the first stays here until it is gone from the disk.
    retired: VecDeque<Closed>,
    work: Option<Work>,
    /// Why the last work failed.
    failed: Option<String>,
    /// How many to keep: as many as were taken between the last two notes, or one less than before.
    wanted: usize,
    taken: usize,
    pace: Arc<Pace>,
}

/// What the log does meanwhile, for those who write zeros.
#[derive(Debug, Default)]
struct Pace {
    /// Bytes that it has written.
    log: AtomicU64,
    /// It waits for them.
    hurry: AtomicBool,
}

impl Pace {
    /// Rests until it is time for more, who has written `done` zeros since the log was `begun` bytes long; says how
    /// many.
    fn keep(&self, begun: u64, done: u64) -> u64 {
        for _ in 0..LOOKS_MAX {
            if self.hurry.load(Ordering::Relaxed) {
                return ZEROS_IN_A_HURRY;
            }
            if done <= (self.log.load(Ordering::Relaxed) - begun) * ZEROS_PER_BYTE {
                break;
            }
            std::thread::sleep(LOOK);
        }
        ZEROS_BETWEEN_SYNCS
    }
}

#[derive(Debug)]
struct Work {
    /// It deals with the first of those that are retired.
    retires: bool,
    thread: JoinHandle<io::Result<Option<Spare>>>,
}

impl Spares {
    pub(super) fn new(dir: &Path, segment_bytes: u64) -> Self {
        Self {
            dir: dir.to_owned(),
            segment_bytes,
            ready: VecDeque::new(),
            retired: VecDeque::new(),
            work: None,
            failed: None,
            wanted: 1,
            taken: 0,
            pace: Arc::default(),
        }
    }

    /// The log has written so many bytes more.
    pub(super) fn keep_pace(&self, bytes: u64) {
        self.pace.log.fetch_add(bytes, Ordering::Relaxed);
    }

    /// How many bytes of log fit into those that are there.
    pub(super) fn room(&self) -> u64 {
        self.ready.len() as u64 * self.segment_bytes
    }

    /// What all of it takes on the disk.
    pub(super) fn bytes(&self) -> u64 {
        self.room() + self.retired.iter().map(|segment| segment.bytes).sum::<u64>()
    }

    /// Takes over a segment that nobody needs any more; later ones come later.
    pub(super) fn retire(&mut self, segment: Closed) {
        self.retired.push_back(segment);
    }

    /// The object database has flushed: as many segments as were taken since the last time are likely to be taken
    /// until the next.
    pub(super) fn note(&mut self) {
        self.wanted = self.taken.max(self.wanted - 1).clamp(1, SPARES_MAX);
        self.taken = 0;
    }

    /// Begins what is to be done; makes a new file only if one is `needed`. `true`: look again soon. An error: there is
    /// no room, or a file does not go.
    pub(super) fn maintain_spares(&mut self, needed: bool) -> Result<bool, String> {
        if self.work.as_ref().is_some_and(|work| work.thread.is_finished()) {
            self.wait();
        }
        if self.work.is_none() && self.failed.is_none() {
            self.begin(needed);
        }
        match &self.failed {
            Some(why) => Err(why.clone()),
            None => Ok(self.work.is_some()),
        }
    }

    /// Tries again what failed.
    pub(super) fn retry(&mut self) {
        self.failed = None;
    }

    /// One of those that are ready, or about to be.
    pub(super) fn take(&mut self) -> Option<Spare> {
        self.failed = None;
        while self.ready.is_empty() && self.failed.is_none() {
            if self.work.is_none() {
                self.begin(false);
            }
            if self.work.is_none() {
                break;
            }
            self.wait();
        }
        let spare = self.ready.pop_front()?;
        self.taken += 1;
        Some(spare)
    }

    fn begin(&mut self, needed: bool) {
        let dir = self.dir.clone();
        let bytes = self.segment_bytes;
        let pace = self.pace.clone();
        pace.hurry.store(false, Ordering::Relaxed);
        if let Some(Closed { path, bytes: size, .. }) = self.retired.front() {
            let old = path.clone();
            if *size == bytes && self.ready.len() < self.wanted {
                self.spawn(true, move || recycle(&dir, &old, bytes, &pace));
            } else {
                self.spawn(true, move || remove(&dir, &old).map(|()| None));
            }
        } else if self.ready.is_empty() && needed {
            self.spawn(false, move || fill(dir.join(MADE), bytes, Some(&pace)).map(Some));
        } else if self.ready.len() > self.wanted
            && let Some(Spare { path, .. }) = self.ready.pop_back()
        {
            self.spawn(false, move || fs::remove_file(path).map(|()| None));
        }
    }

    fn spawn(&mut self, retires: bool, work: impl FnOnce() -> io::Result<Option<Spare>> + Send + 'static) {
        match std::thread::Builder::new().name("dhow-wal-spare".into()).spawn(work) {
            Ok(thread) => self.work = Some(Work { retires, thread }),
            Err(error) => self.failed = Some(error.to_string()),
        }
    }

    /// Removes all that were retired, at once.
    pub(super) fn purge(&mut self) -> io::Result<()> {
        self.wait();
        while let Some(Closed { path, .. }) = self.retired.front() {
            remove(&self.dir, path)?;
            self.retired.pop_front();
        }
        Ok(())
    }

    /// Waits for what is being done, if anything is.
    fn wait(&mut self) {
        let Some(Work { retires, thread }) = self.work.take() else { return };
        self.pace.hurry.store(true, Ordering::Relaxed);
        let done = thread.join().unwrap_or_else(|_| Err(io::Error::other("the segment preallocation thread panicked")));
        match done {
            Ok(spare) => {
                self.ready.extend(spare);
                if retires {
                    self.retired.pop_front();
                }
            }
            Err(error) => self.failed = Some(error.to_string()),
        }
    }
}

impl Drop for Spares {
    fn drop(&mut self) {
        self.wait();
        for Closed { path, .. } in self.retired.drain(..) {
            // What does not go is found again by the next start, with all that came after it.
            if remove(&self.dir, &path).is_err() {
                break;
            }
        }
        for Spare { path, .. } in self.ready.drain(..) {
            let _ = fs::remove_file(path);
        }
    }
}

/// A new file of zeros, as soon as the disk can; none if there is no room for all of it.
pub(super) fn make(path: PathBuf, bytes: u64) -> io::Result<Spare> {
    fill(path, bytes, None)
}

fn fill(path: PathBuf, bytes: u64, pace: Option<&Pace>) -> io::Result<Spare> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
    if let Err(error) = zeros(&file, bytes, pace) {
        // Half a file would take the room that someone may be about to free.
        let _ = fs::remove_file(&path);
        return Err(error);
    }
    Ok(Spare { file, path })
}

/// Makes a spare of a segment, or none if it cannot be written. Its name is durably gone before its content goes: a
/// power cut leaves it as it was, or no segment.
fn recycle(dir: &Path, old: &Path, bytes: u64, pace: &Pace) -> io::Result<Option<Spare>> {
    let path = old.with_extension("tmp");
    fs::rename(old, &path)?;
    let file = sync_dir(dir).and_then(|()| OpenOptions::new().read(true).write(true).open(&path));
    let spare = file.and_then(|file| {
        zeros(&file, bytes, Some(pace))?;
        Ok(Spare { file, path: path.clone() })
    });
    match spare {
        Ok(spare) => Ok(Some(spare)),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "recycling a log segment failed");
            remove(dir, &path).map(|()| None)
        }
    }
}

/// One after the other: a power cut that undoes one removal and not a later one would leave a hole.
fn remove(dir: &Path, path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => sync_dir(dir),
    }
}

/// Piece by piece, so that a group commit that comes in between waits for no more than one. Without a `pace` the log
/// waits for all of it, and nothing comes in between.
fn zeros(file: &File, bytes: u64, pace: Option<&Pace>) -> io::Result<()> {
    let block = vec![0; ZEROS_IN_A_HURRY.min(bytes) as usize];
    let begun = pace.map_or(0, |pace| pace.log.load(Ordering::Relaxed));
    let mut at = 0;
    while at < bytes {
        let part = pace.map_or(ZEROS_IN_A_HURRY, |pace| pace.keep(begun, at)).min(bytes - at);
        file.write_all_at(&block[..part as usize], at)?;
        if pace.is_some() {
            file.sync_data()?;
        }
        at += part;
    }
    file.sync_all()
}
