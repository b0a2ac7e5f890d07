//! Quotas for memory-backed volumes, and for claims whose size is enforced.
//!
//! Memory and disk are shared by all containers, so writing past a volume's size takes from the neighbors faster than a
//! periodic check could detect. The write therefore fails, as on a full disk.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use dhow_volume::{NAME_BYTES, Offset, PAGE_BYTES, Usage, pages_of};
use parking_lot::Mutex;
use rustix::io::Errno;
use wasmtime_wasi::p2::{DynOutputStream, OutputStream, Pollable, StreamError, StreamResult};

use crate::accounts::file_account::Open;

/// The volumes with a quota that containers write to now, by their directories. All containers of a pod
/// that mount one draw on the same room.
#[derive(Debug, Default)]
pub struct Quotas {
    by_dir: Mutex<HashMap<PathBuf, Weak<Quota>>>,
    refused: Refused,
}

/// The directories in which a write was refused. They outlast a container that exits because of that.
type Refused = Arc<Mutex<BTreeSet<PathBuf>>>;

impl Quotas {
    /// The room in a directory that may hold `max` bytes, for a container that has these files open.
    pub(crate) fn join(&self, dir: &Path, max: u64, open: &Arc<Mutex<Open>>) -> Arc<Quota> {
        // Open files are known by paths without links.
        let dir = std::fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        let mut quotas = self.by_dir.lock();
        // Only when it would grow, so that a start costs the same however many there are.
        if quotas.len() == quotas.capacity() {
            quotas.retain(|_, quota| quota.strong_count() > 0);
            // Otherwise a table that stays nearly full would be swept at every start.
            let room = quotas.len() / 2;
            quotas.reserve(room);
        }
        let quota = quotas.get(&dir).and_then(Weak::upgrade).unwrap_or_else(|| {
            let refused = self.refused.clone();
            let quota = Arc::new(Quota { dir: dir.clone(), room: UNCOUNTED.into(), refused, ..Quota::default() });
            quotas.insert(dir, Arc::downgrade(&quota));
            quota
        });
        quota.join(max, open);
        quota
    }

    /// Returns the directories in which a write was refused since the previous call.
    pub fn take_refused(&self) -> BTreeSet<PathBuf> {
        std::mem::take(&mut self.refused.lock())
    }

    /// Raises the limit of a directory for the containers that are using it.
    pub fn grow(&self, dir: &Path, max: u64) {
        let dir = std::fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        if let Some(quota) = self.by_dir.lock().get(&dir).and_then(Weak::upgrade) {
            quota.max.fetch_max(max, Ordering::Relaxed);
        }
    }
}

/// An operation that takes space in a volume.
#[derive(Clone, Copy, Debug)]
pub enum SpaceNeeded {
    /// So many bytes in a file.
    Bytes(usize),
    /// A file, or another name of one.
    Name,
    /// A directory, which takes a page on most disks.
    Directory,
    /// A symbolic link. If it leads far, that takes a page.
    Link,
}

impl SpaceNeeded {
    /// Returns the most that a write can take. In a hole, two bytes can take two pages.
    pub fn write(at: Offset, len: usize) -> Self {
        let offset = if let Offset::At(offset) = at { offset } else { PAGE_BYTES - 1 };
        Self::Bytes(pages_of(offset, len).count() * PAGE_BYTES as usize)
    }
}

/// The value of [`Quota::room`] until it is counted.
const UNCOUNTED: i64 = i64::MIN;

/// The room of one volume.
#[derive(Debug, Default)]
pub struct Quota {
    dir: PathBuf,
    /// How much it may hold, as the container knows it that was started last.
    max: AtomicU64,
    /// The free bytes at the last count, minus those taken since. Negative if the size is exceeded.
    room: AtomicI64,
    /// What each container has open: a file that was removed takes its room until it is closed.
    open: Mutex<Vec<Weak<Mutex<Open>>>>,
    /// Held by the thread that counts.
    counting: Mutex<()>,
    /// Whose turn it is to count. Guests can make it count again and again, and are to have one thread for that.
    turn: Arc<tokio::sync::Mutex<()>>,
    refused: Refused,
}

impl Quota {
    fn join(&self, max: u64, open: &Arc<Mutex<Open>>) {
        let mut all = self.open.lock();
        all.retain(|open| open.strong_count() > 0);
        all.push(Arc::downgrade(open));
        if self.max.swap(max, Ordering::Relaxed) != max {
            self.room.store(UNCOUNTED, Ordering::Relaxed);
        }
    }

    /// Whether something with this path lies in the volume.
    pub(crate) fn covers(&self, path: &Path) -> bool {
        path.starts_with(&self.dir)
    }

    /// Takes room; `false` if there is none.
    pub async fn take(self: Arc<Self>, need: SpaceNeeded) -> bool {
        if self.take_known(need) {
            return true;
        }
        // It goes along: who asks may be gone before the counting ends.
        let turn = self.turn.clone().lock_owned().await;
        let count = move || {
            let _turn = turn;
            self.take_counted(need)
        };
        dhow_tasks::spawn_blocking(count).await.unwrap_or_default()
    }

    /// The same. Blocks while it counts, which takes as long as there are files.
    pub fn take_counted(&self, need: SpaceNeeded) -> bool {
        self.take_beyond(need, 0)
    }

    /// Returns the volume's size.
    pub fn max(&self) -> u64 {
        self.max.load(Ordering::Relaxed)
    }

    /// The same as [`take_counted`](Self::take_counted), up to `excess` bytes beyond the volume's size.
    pub fn take_beyond(&self, need: SpaceNeeded, excess: u64) -> bool {
        self.take_within(need, excess) || {
            let _counting = self.counting.lock();
            // Somebody else may have counted meanwhile.
            self.take_within(need, excess) || {
                // Nobody takes any while it is counted: what is not yet written would be free for all.
                self.room.store(UNCOUNTED, Ordering::Relaxed);
                let held = self.count().unwrap_or_else(|error| {
                    tracing::debug!(%error, "measuring a volume failed; treating it as full");
                    u64::MAX
                });
                let max = i64::try_from(self.max()).unwrap_or(i64::MAX);
                self.room.store(max.saturating_sub_unsigned(held), Ordering::Relaxed);
                let fits = self.take_within(need, excess);
                self.refused.lock().extend((!fits).then(|| self.dir.clone()));
                fits
            }
        }
    }

    /// Takes room that is known to be there.
    pub(crate) fn take_known(&self, need: SpaceNeeded) -> bool {
        self.take_within(need, 0)
    }

    fn take_within(&self, need: SpaceNeeded, excess: u64) -> bool {
        let bytes = match need {
            SpaceNeeded::Bytes(bytes) => (bytes as u64).next_multiple_of(PAGE_BYTES),
            SpaceNeeded::Name => NAME_BYTES,
            SpaceNeeded::Directory | SpaceNeeded::Link => NAME_BYTES + PAGE_BYTES,
        };
        let fits = |left: &i64| bytes == 0 || left.saturating_add_unsigned(excess) >= 0;
        let left = |room: i64| room.checked_sub_unsigned(bytes).filter(fits);
        self.room.try_update(Ordering::Relaxed, Ordering::Relaxed, left).is_ok()
    }

    /// What all files take now: each once, however many names it has, and each of its names.
    fn count(&self) -> io::Result<u64> {
        let all: Vec<_> = self.open.lock().iter().filter_map(Weak::upgrade).collect();
        let open: Vec<_> = all.iter().flat_map(|open| open.lock().files.clone()).collect();
        let mut usage = Usage::of(&self.dir)?;
        // A file whose path is too long to tell may be in the volume.
        let inside = open
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|file| path_of(&**file).ok().is_none_or(|path| self.covers(&path)));
        let removed = inside.filter_map(|file| file.metadata().ok()).filter(|meta| meta.nlink() == 0);
        removed.for_each(|meta| usage.include(&meta));
        Ok(usage.size())
    }
}

/// Where an open file or directory lies now. Fails if that has too long a path.
pub(crate) fn path_of(file: &impl AsRawFd) -> io::Result<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// Whether there is room, once that is known.
type Answer = Pin<Box<dyn Future<Output = bool> + Send>>;

/// A stream into a volume that may be full.
pub(crate) struct Bounded {
    inner: DynOutputStream,
    quota: Arc<Quota>,
    /// The place of the next write.
    at: Offset,
    /// What is to be written when there is room.
    waiting: Option<(Bytes, Answer)>,
    failed: Option<StreamError>,
}

impl Bounded {
    pub(crate) fn new(inner: DynOutputStream, quota: Arc<Quota>, at: Offset) -> Self {
        Self { inner, quota, at, waiting: None, failed: None }
    }

    /// Moves past a write that has got its room.
    fn advance(&mut self, bytes: &Bytes) {
        if let Offset::At(offset) = &mut self.at {
            *offset = offset.saturating_add(bytes.len() as u64);
        }
    }

    /// Tells once what became of the last write.
    fn check(&mut self) -> StreamResult<()> {
        self.failed.take().map_or(Ok(()), Err)
    }
}

fn full() -> StreamError {
    StreamError::LastOperationFailed(io::Error::from(Errno::NOSPC).into())
}

#[async_trait::async_trait]
impl Pollable for Bounded {
    async fn ready(&mut self) {
        if let Some((_, room)) = &mut self.waiting {
            let fits = room.await;
            if let Some((bytes, _)) = self.waiting.take() {
                self.failed = if fits {
                    self.advance(&bytes);
                    self.inner.write(bytes).err()
                } else {
                    Some(full())
                };
            }
        }
        self.inner.ready().await;
    }
}

#[async_trait::async_trait]
impl OutputStream for Bounded {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if self.waiting.is_some() {
            return Err(StreamError::trap("write not permitted: check_write not called first"));
        }
        self.check()?;
        let need = SpaceNeeded::write(self.at, bytes.len());
        if self.quota.take_known(need) {
            self.advance(&bytes);
            return self.inner.write(bytes);
        }
        let room = Box::pin(self.quota.clone().take(need));
        self.waiting = Some((bytes, room));
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.check()?;
        self.inner.flush()
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.check()?;
        if self.waiting.is_some() { Ok(0) } else { self.inner.check_write() }
    }

    async fn blocking_write_and_flush(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.ready().await;
        self.check()?;
        if !self.quota.clone().take(SpaceNeeded::write(self.at, bytes.len())).await {
            return Err(full());
        }
        self.advance(&bytes);
        self.inner.blocking_write_and_flush(bytes).await
    }

    async fn cancel(&mut self) {
        // Who writes and closes at once has written.
        if self.waiting.is_some() {
            self.ready().await;
        }
        self.inner.cancel().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use wasmtime_wasi::p2::pipe::MemoryOutputPipe;

    const PAGE: usize = PAGE_BYTES as usize;

    /// A volume for 16 pages and two names, with a file of 8.
    fn volume(root: &Path) -> (PathBuf, Arc<Mutex<Open>>, Arc<Quota>) {
        let dir = root.join("v");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("f"), [1; 8 * PAGE]).unwrap();
        let open = Arc::<Mutex<Open>>::default();
        let quota = Quotas::default().join(&dir, 16 * PAGE_BYTES + 2 * NAME_BYTES, &open);
        (dir.join("f"), open, quota)
    }

    fn takes(quota: &Quota, pages: usize) -> bool {
        quota.take_counted(SpaceNeeded::Bytes(pages * PAGE))
    }

    #[test]
    fn a_volume_is_full_until_something_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (file, _, quota) = volume(dir.path());
        // The first is for what was there.
        for (bytes, fits) in [(9 * PAGE, false), (4 * PAGE, true), (1, true), (3 * PAGE, true), (8 * PAGE + 1, false)] {
            assert_eq!(quota.take_counted(SpaceNeeded::Bytes(bytes)), fits, "{bytes}");
        }
        std::fs::write(&file, "").unwrap();
        assert!(takes(&quota, 16) && !takes(&quota, 17));
        std::fs::write(dir.path().join("other"), "").unwrap();
        for (path, covered) in [("v/f", true), ("v", true), ("other", false)] {
            let file = File::open(dir.path().join(path)).unwrap();
            assert_eq!(quota.covers(&path_of(&file).unwrap()), covered, "{path}");
        }
        // A file counts at any depth.
        let deep = dir.path().join("deep");
        let below = "d/".repeat(200);
        std::fs::create_dir_all(deep.join(&below)).unwrap();
        let has_room = || takes(&Quotas::default().join(&deep, 2 << 20, &Arc::default()), 1);
        assert!(has_room());
        std::fs::write(deep.join(below).join("f"), vec![1; 2 << 20]).unwrap();
        assert!(!has_room());
    }

    #[test]
    fn a_file_counts_once_and_until_nobody_can_read_it_any_more() {
        let dir = tempfile::tempdir().unwrap();
        let (file, open, quota) = volume(dir.path());
        std::fs::hard_link(&file, file.with_file_name("g")).unwrap();
        assert!(takes(&quota, 8), "it has two names");
        let held = [(); 2].map(|()| Arc::new(File::open(&file).unwrap()));
        open.lock().files.extend(held.iter().map(Arc::downgrade));
        for name in ["f", "g"] {
            std::fs::remove_file(file.with_file_name(name)).unwrap();
        }
        assert!(!takes(&quota, 9), "it is open");
        assert!(takes(&quota, 8), "it is open twice");
        drop(held);
        assert!(takes(&quota, 16));
    }

    #[test]
    fn files_without_content_fill_a_volume_as_well() {
        let dir = tempfile::tempdir().unwrap();
        let quota = Quotas::default().join(dir.path(), 4 * NAME_BYTES, &Arc::default());
        let make =
            |name: &str| quota.take_counted(SpaceNeeded::Name) && std::fs::write(dir.path().join(name), "").is_ok();
        assert_eq!(["a", "b", "c", "d", "e"].map(make), [true, true, true, true, false]);
        std::fs::remove_file(dir.path().join("a")).unwrap();
        assert_eq!(["e", "f"].map(make), [true, false]);
    }

    #[test]
    fn the_containers_of_a_pod_share_the_room_of_a_volume() {
        let root = tempfile::tempdir().unwrap();
        let shared = root.path().join("shared");
        let other = root.path().join("other");
        for dir in [&shared, &other] {
            std::fs::create_dir(dir).unwrap();
        }
        let quotas = Quotas::default();
        let max = 16 * PAGE_BYTES;
        let open = [(); 3].map(|()| Arc::<Mutex<Open>>::default());
        let [one, two] = [&open[0], &open[1]].map(|open| quotas.join(&shared, max, open));
        assert!(takes(&one, 10));
        std::fs::write(shared.join("f"), [1; 10 * PAGE]).unwrap();
        assert!(!takes(&two, 7), "six are left, but for the file's name");
        assert!(takes(&two, 5) && !one.take_known(SpaceNeeded::Bytes(PAGE)));
        assert!(takes(&quotas.join(&other, max, &open[2]), 16));
        // What one has removed and holds open is not free for the other.
        let held = Arc::new(File::open(shared.join("f")).unwrap());
        open[0].lock().files.push(Arc::downgrade(&held));
        std::fs::remove_file(shared.join("f")).unwrap();
        assert!(!takes(&two, 6));
        drop(held);
        assert!(takes(&two, 16));
        // Who is started last knows how much it may hold.
        let larger = quotas.join(&shared, 2 * max, &open[2]);
        assert!(takes(&one, 32) && !takes(&larger, 33));
    }

    #[tokio::test]
    async fn a_stream_fails_while_its_volume_is_full_and_goes_on_when_there_is_room() {
        let dir = tempfile::tempdir().unwrap();
        let (file, _, quota) = volume(dir.path());
        let written = MemoryOutputPipe::new(64 * PAGE);
        let mut stream = Bounded::new(Box::new(written.clone()), quota, Offset::At(0));
        let full = |result: StreamResult<usize>| matches!(result, Err(StreamError::LastOperationFailed(_)));
        stream.write(vec![2; 9 * PAGE].into()).unwrap();
        assert_eq!(stream.check_write().unwrap(), 0, "nobody has counted yet");
        stream.ready().await;
        assert!(full(stream.check_write()));
        assert!(full(stream.blocking_write_and_flush(vec![2; 9 * PAGE].into()).await.map(|()| 0)));
        assert!(written.contents().is_empty());
        std::fs::remove_file(file).unwrap();
        stream.write(vec![2; 9 * PAGE].into()).unwrap();
        stream.cancel().await;
        assert_eq!(written.contents().len(), 9 * PAGE);
    }
}
