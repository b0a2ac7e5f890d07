//! The checksums of a volume's plain directory: one for each page of each file.
//!
//! A write makes the checksums of its pages unknown, and afterward sets them from its own bytes. It reads only a page
//! that it overwrites in part, which the kernel has to read anyway. It syncs no data for them.
//!
//! Invariants:
//! - A known checksum is that of the bytes that were last written to its page.
//! - That also holds after a power cut. A checksum is stored only after its data is durable, and a durable mark voids it
//!   before its page changes.
//! - In doubt, a checksum becomes unknown. That never looks like damage.

mod log;

use std::collections::BTreeMap;
use std::io;
use std::ops::{Range, RangeInclusive};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};

use crate::health::is_disk_fault;
use crate::reading::{PAGE, read_page};
use crate::{PAGE_BYTES, pages_of};
use log::{Header, Log};

/// The checksum of a page that has none.
pub(crate) const UNKNOWN: u32 = u32::MAX;
/// Pages whose checksums are stored together. The agent keeps about 60 bytes of memory for each such chunk.
const CHUNK_PAGES: u64 = 64;
/// The shortest time between two saves, which each cost a `syncfs`, and new marks afterward.
const SAVE_REST: Duration = Duration::from_secs(300);
/// Changed chunks, of up to 350 bytes each, above which a save does not wait for that time.
const CHANGED_CHUNKS_MAX: usize = 16_384;
/// Marks between two saves. Each costs a sync, so they cover ever more of their file, and the last covers the volume.
const MARKS_MAX: usize = 64;
/// Files whose writes can be in progress at once.
const FILE_LOCKS: usize = 16;

/// An inode's number and creation time. The number alone is used again at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Identity {
    pub(crate) number: u64,
    born_ns: u64,
}

/// The state of a regular file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Regular {
    pub(crate) id: Identity,
    pub(crate) len: u64,
    pub(crate) links: u32,
}

/// A locked file that is about to change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Edited<'a> {
    pub(crate) fd: BorrowedFd<'a>,
    pub(crate) state: Regular,
    /// True if a change to a part of a damaged page fails with [`DamagedPage`].
    pub(crate) stops_at_damage: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("a page of the file is damaged")]
pub(crate) struct DamagedPage;

/// A file, and the number of a chunk in it.
type Key = (Identity, u64);

/// The checksums of one directory. They outlive its [`Volume`](crate::Volume).
#[derive(Debug)]
pub(crate) struct Checksums {
    dir: PathBuf,
    generation: u64,
    /// Held from before a file changes until its checksums match again. Taken before `table`.
    files: [Mutex<()>; FILE_LOCKS],
    /// Held during a save. Taken before `table`.
    saving: Mutex<()>,
    table: Mutex<Table>,
}

#[derive(Debug)]
pub(crate) struct Table {
    /// The directory that the table describes. `None` until it exists.
    root: Option<Identity>,
    log: Log,
    /// Chunks that replace the stored ones.
    changed: BTreeMap<Key, Changed>,
    /// The number of saves that have begun.
    saves: u64,
    saved_at: Option<Instant>,
    /// True once a scrub has visited all files.
    pub(crate) is_complete: bool,
}

#[derive(Debug)]
struct Changed {
    /// Without unknown ones at the end.
    sums: Vec<u32>,
    /// The value of [`Table::saves`] at the last change.
    saves: u64,
}

/// Returns the checksum of a page that is zero apart from `bytes` at `start`. It is linear: that of a page is the
/// exclusive or of those of its parts, and that of zeros is 0.
pub(crate) fn checksum(start: usize, bytes: &[u8]) -> u32 {
    static ZEROS: [u8; PAGE] = [0; PAGE];
    static OF_ZEROS: LazyLock<u32> = LazyLock::new(|| crc32c::crc32c(&ZEROS));
    let parts = [&ZEROS[..start], bytes, &ZEROS[start + bytes.len()..]];
    parts.into_iter().fold(0, crc32c::crc32c_append) ^ *OF_ZEROS
}

/// Describes a name, or with an empty one an open file. Returns `None` if its file system has no creation times.
fn describe(dir: impl AsFd, name: &Path, kind: FileType) -> Option<Regular> {
    let wanted = StatxFlags::TYPE | StatxFlags::INO | StatxFlags::SIZE | StatxFlags::NLINK | StatxFlags::BTIME;
    let follow = if kind == FileType::Directory { AtFlags::empty() } else { AtFlags::SYMLINK_NOFOLLOW };
    let stat = statx(dir, name, AtFlags::EMPTY_PATH | follow, wanted).ok()?;
    let born_ns = stat.stx_btime.tv_sec.wrapping_mul(1_000_000_000).wrapping_add(stat.stx_btime.tv_nsec.into());
    let id = Identity { number: stat.stx_ino, born_ns: born_ns.cast_unsigned() };
    let is_usable =
        stat.stx_mask & StatxFlags::BTIME.bits() != 0 && FileType::from_raw_mode(stat.stx_mode.into()) == kind;
    is_usable.then_some(Regular { id, len: stat.stx_size, links: stat.stx_nlink })
}

impl Regular {
    /// Returns `None` for a file that cannot have checksums.
    pub(crate) fn of(file: impl AsFd) -> Option<Self> {
        Self::at(file, "")
    }

    pub(crate) fn at(dir: impl AsFd, name: impl AsRef<Path>) -> Option<Self> {
        describe(dir, name.as_ref(), FileType::RegularFile).filter(|file| file.links > 0)
    }
}

impl Checksums {
    /// Does not touch the disk. Stored checksums of another `generation` are void.
    pub(crate) fn new(dir: PathBuf, file: PathBuf, generation: u64) -> Self {
        let table = Table {
            root: None,
            log: Log::new(file),
            changed: BTreeMap::new(),
            saves: 0,
            saved_at: None,
            is_complete: false,
        };
        Self { dir, generation, files: Default::default(), saving: Mutex::default(), table: Mutex::new(table) }
    }

    /// Returns the table, which is loaded at its first use.
    pub(crate) fn table(&self) -> MutexGuard<'_, Table> {
        let mut table = self.table.lock();
        if table.root.is_none() {
            self.follow_directory(&mut table);
        }
        table
    }

    /// Tells whether the directory is still the one that the table describes. Otherwise the table starts again.
    pub(crate) fn is_current(&self) -> bool {
        self.follow_directory(&mut self.table())
    }

    fn follow_directory(&self, table: &mut Table) -> bool {
        let Some(root) = describe(CWD, &self.dir, FileType::Directory).map(|dir| dir.id) else { return false };
        let header = Header { generation: self.generation, root };
        match table.root.replace(root) {
            Some(known) if known == root => return true,
            // Writes may have reached the new directory without their marks.
            Some(_) => {
                table.changed.clear();
                table.is_complete = false;
                table.log.begin(header);
            }
            None => table.is_complete = table.log.load(header),
        }
        false
    }

    /// Keeps a file unchanged while the guard lives, and describes it.
    pub(crate) fn lock(&self, file: impl AsFd) -> Option<(MutexGuard<'_, ()>, Regular)> {
        let id = Regular::of(&file)?.id;
        let guard = self.files[(id.number % FILE_LOCKS as u64) as usize].lock();
        Some((guard, Regular::of(file)?))
    }

    /// Runs a write of `bytes` to a locked file. `write` returns the length that it has written.
    pub(crate) fn write(
        &self,
        file: Edited<'_>,
        offset: u64,
        bytes: &[u8],
        write: impl FnOnce() -> io::Result<usize>,
    ) -> io::Result<usize> {
        let id = file.state.id;
        let pages = pages_of(offset, bytes.len());
        let end = offset + bytes.len() as u64;
        self.table().forget_if_empty(file.state)?;
        let sum = |page: u64| {
            let start = page * PAGE_BYTES;
            let part = offset.max(start)..end.min(start + PAGE_BYTES);
            let own = &bytes[(part.start - offset) as usize..(part.end - offset) as usize];
            let rest = self.sum_without(file, part.clone())?;
            Ok(rest.map_or(UNKNOWN, |rest| rest ^ checksum((part.start - start) as usize, own)))
        };
        let sums = pages.clone().map(sum).collect::<io::Result<Vec<u32>>>()?;
        self.table().forget(id, pages.clone())?;
        let written = write()?;
        if written == bytes.len() {
            self.table().set(id, pages.start, &sums);
        }
        Ok(written)
    }

    /// Runs the call that gives a locked file the length `len`.
    pub(crate) fn set_len(
        &self,
        file: Edited<'_>,
        len: u64,
        set_len: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.table().forget_if_empty(file.state)?;
        if len >= file.state.len {
            return set_len();
        }
        let last = len / PAGE_BYTES;
        let sum =
            if len.is_multiple_of(PAGE_BYTES) { None } else { self.sum_without(file, len..(last + 1) * PAGE_BYTES)? };
        self.table().forget(file.state.id, last..u64::MAX)?;
        set_len()?;
        self.table().set(file.state.id, last, sum.as_slice());
        Ok(())
    }

    /// Returns the checksum that a page would have with zeros in `part`, or `None` if it cannot be read. Damage in the
    /// rest of the page stays a mismatch.
    fn sum_without(&self, file: Edited<'_>, part: Range<u64>) -> io::Result<Option<u32>> {
        let Regular { id, len, .. } = file.state;
        let number = part.start / PAGE_BYTES;
        let start = number * PAGE_BYTES;
        if len <= start || (part.start == start && part.end >= len.min(start + PAGE_BYTES)) {
            return Ok(Some(0));
        }
        let known = Some(self.table().sums(id, number..number + 1)[0]).filter(|sum| *sum != UNKNOWN);
        if part.start >= len && known.is_some() {
            return Ok(known);
        }
        let mut page = [0; PAGE];
        let found = match read_page(file.fd, &mut page, start) {
            Ok(()) => checksum(0, &page),
            Err(error) if is_disk_fault(&error) && file.stops_at_damage => return Err(io::Error::other(DamagedPage)),
            Err(_) => return Ok(None),
        };
        if file.stops_at_damage && known.is_some_and(|known| known != found) {
            return Err(io::Error::other(DamagedPage));
        }
        let part = (part.start - start) as usize..(part.end - start) as usize;
        Ok(Some(known.unwrap_or(found) ^ checksum(part.start, &page[part])))
    }

    /// Makes all checksums unknown, also after a power cut.
    pub(crate) fn forget_all(&self) -> io::Result<()> {
        let _files = self.files.each_ref().map(Mutex::lock);
        let mut table = self.table();
        table.changed.clear();
        table.is_complete = false;
        table.log.discard()
    }

    /// Tells whether a save is needed now.
    pub(crate) fn is_save_due(&self) -> bool {
        let table = self.table.lock();
        table.changed.len() > CHANGED_CHUNKS_MAX || table.saved_at.is_none_or(|at| at.elapsed() >= SAVE_REST)
    }

    pub(crate) fn is_saved(&self) -> bool {
        let table = self.table.lock();
        table.changed.is_empty() && table.log.is_settled(table.is_complete)
    }

    /// Stores the checksums whose data it can make durable. Blocks.
    pub(crate) fn save(&self) -> io::Result<()> {
        let _saving = self.saving.lock();
        if self.is_saved() || !self.is_current() {
            return Ok(());
        }
        let saves = {
            let mut table = self.table();
            table.saves += 1;
            table.saved_at = Some(Instant::now());
            table.saves
        };
        dhow_files::sync_file_system(&self.dir)?;
        let Table { log, changed, is_complete, .. } = &mut *self.table();
        // A chunk that has changed since the sync is stored as unknown, and so needs no mark.
        let chunks = changed.iter().map(|(key, it)| (*key, if it.saves < saves { &it.sums[..] } else { &[] }));
        log.save(chunks.collect(), *is_complete)?;
        changed.retain(|_, chunk| chunk.saves == saves);
        Ok(())
    }
}

impl Table {
    /// Returns the checksums of some pages.
    pub(crate) fn sums(&mut self, file: Identity, pages: Range<u64>) -> Vec<u32> {
        let mut sums = Vec::new();
        for chunk in chunks_of(&pages) {
            let stored;
            let known = match self.changed.get(&(file, chunk)) {
                Some(changed) => &changed.sums,
                None => {
                    stored = self.log.read((file, chunk));
                    &stored
                }
            };
            sums.extend(within(chunk, &pages).map(|index| known.get(index).copied().unwrap_or(UNKNOWN)));
        }
        sums
    }

    /// Sets the checksums from the page `first` on. They must be unknown in the log, or be marked there.
    pub(crate) fn set(&mut self, file: Identity, first: u64, mut sums: &[u32]) {
        let pages = first..first + sums.len() as u64;
        for chunk in chunks_of(&pages) {
            let part = within(chunk, &pages);
            let (own, rest) = sums.split_at(part.len());
            sums = rest;
            self.change((file, chunk), |known| {
                known.resize(known.len().max(part.end), UNKNOWN);
                known[part].copy_from_slice(own);
            });
        }
    }

    /// Makes checksums unknown, also after a power cut. Their pages may then change.
    pub(crate) fn forget(&mut self, file: Identity, pages: Range<u64>) -> io::Result<()> {
        let chunks = chunks_of(&pages);
        if chunks.is_empty() {
            return Ok(());
        }
        let keys = (file, chunks.start)..=(file, chunks.end - 1);
        if self.log.needs_mark(&keys) {
            let mark = widen(keys.clone(), self.log.marks());
            self.log.mark(mark)?;
        }
        for key in self.keys(keys) {
            let part = within(key.1, &pages);
            self.change(key, |known| known.iter_mut().take(part.end).skip(part.start).for_each(|sum| *sum = UNKNOWN));
        }
        Ok(())
    }

    /// `O_TRUNC` empties a file unseen, and a new file can get the identity of one that has lived for one clock tick.
    fn forget_if_empty(&mut self, file: Regular) -> io::Result<()> {
        if file.len == 0 { self.forget(file.id, 0..u64::MAX) } else { Ok(()) }
    }

    /// Frees the checksums of a file that was removed. That is harmless if it still exists.
    pub(crate) fn release(&mut self, file: Identity) {
        for key in self.keys((file, 0)..=(file, u64::MAX)) {
            self.change(key, Vec::clear);
        }
    }

    /// Returns the first page from `page` on whose chunk has checksums.
    pub(crate) fn next_known(&self, file: Identity, page: u64) -> Option<u64> {
        let keys = (file, page / CHUNK_PAGES)..=(file, u64::MAX);
        let changed = self.changed.range(keys.clone()).next().map(|(key, _)| *key);
        changed.into_iter().chain(self.log.keys(keys).next()).min().map(|(_, chunk)| page.max(chunk * CHUNK_PAGES))
    }

    /// Lists the files that have stored checksums, in order.
    pub(crate) fn stored_files(&self) -> Vec<Identity> {
        let mut files: Vec<Identity> = self.log.keys(ALL).map(|(file, _)| file).collect();
        files.dedup();
        files
    }

    fn keys(&self, keys: RangeInclusive<Key>) -> Vec<Key> {
        let stored = self.log.keys(keys.clone()).filter(|key| !self.changed.contains_key(key));
        stored.chain(self.changed.range(keys).map(|(key, _)| *key)).collect()
    }

    fn change(&mut self, key: Key, change: impl FnOnce(&mut Vec<u32>)) {
        let mut sums = self.changed.remove(&key).map_or_else(|| self.log.read(key), |chunk| chunk.sums);
        change(&mut sums);
        sums.truncate(sums.iter().rposition(|sum| *sum != UNKNOWN).map_or(0, |last| last + 1));
        if !sums.is_empty() || self.log.keys(key..=key).next().is_some() {
            self.changed.insert(key, Changed { sums, saves: self.saves });
        }
    }
}

const ALL: RangeInclusive<Key> =
    (Identity { number: 0, born_ns: 0 }, 0)..=(Identity { number: u64::MAX, born_ns: u64::MAX }, u64::MAX);

/// Returns the range to mark for some chunks of one file, after `marks` others since the last save.
fn widen(keys: RangeInclusive<Key>, marks: usize) -> RangeInclusive<Key> {
    if marks + 1 >= MARKS_MAX {
        return ALL;
    }
    let ((file, first), (_, last)) = keys.into_inner();
    let low_bits = (1 << (marks / 2)) - 1;
    (file, first & !low_bits)..=(file, last | low_bits)
}

fn chunks_of(pages: &Range<u64>) -> Range<u64> {
    if pages.is_empty() { 0..0 } else { pages.start / CHUNK_PAGES..pages.end.div_ceil(CHUNK_PAGES) }
}

/// Returns the indices in a chunk of those of `pages` that it holds.
fn within(chunk: u64, pages: &Range<u64>) -> Range<usize> {
    let index = |page: u64| page.saturating_sub(chunk * CHUNK_PAGES).min(CHUNK_PAGES) as usize;
    index(pages.start)..index(pages.end)
}
