//! Stores a write-ahead log in the format of SQLite's rollback journal. All calls block.
//!
//! The file is a header of one sector, and a record for each frame: the page's number, the page and a checksum. Playback
//! sets the database's length to that in the header, and applies the records in order until one has the number zero.
//!
//! Invariants:
//! * A page is written with zeros for its own number and for the next. A commit sets all its numbers but the first,
//!   syncs, and then sets that one.
//! * A record that playback would reach is never overwritten.
//! * The length in the header is at least that of the database after each commit.

use dhow_files::if_found;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use dhow_host::SpaceNeeded;
use dhow_volume::{Flush, Offset, PAGE_BYTES};
use parking_lot::Mutex;
use rustix::fs::{self as sys, FallocateFlags, OFlags, XattrFlags};
use rustix::io::Errno;

use super::super::file::{DATABASE, JOURNAL, open_regular, path, try_exclude, write_within_quota};
use super::{checkpoint_pages, overdraft};
use crate::stores::Dir;

const MAGIC: [u8; 8] = [0xd9, 0xd5, 0x05, 0xf9, 0x20, 0xa1, 0x63, 0xd7];
/// Follows SQLite's fields of the header, and tells a log from a real rollback journal.
const TAG: &[u8; 8] = b"dhow-log";
/// The name under which a damaged log is kept.
const DAMAGED: &str = "main.db-journal.damaged";
/// An extended attribute of a database whose log has commits. It reveals the loss of the log, and stays on this disk.
const LOGGED: &str = "user.dhow.logged";
const HEADER_BYTES: u32 = 512;
const NUMBER_BYTES: u64 = 4;
/// The most zeros that are written ahead. A sync within the file's length needs no commit of the file system's journal.
const GROWTH_BYTES_MAX: u64 = 256 << 10;

#[derive(Default)]
pub(super) struct Journal {
    /// Created by the first write.
    file: OnceLock<(Arc<File>, Layout)>,
    /// Used only by the holder of SQLite's write lock.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of records that playback applies.
    committed: u64,
    /// The length of the database in the header.
    pages: u32,
    len: u64,
    /// Whether [`LOGGED`] has been set.
    is_marked: bool,
}

/// The sizes that follow from the size of a page.
#[derive(Clone, Copy)]
pub(super) struct Layout(pub(super) u32);

impl Layout {
    fn page_bytes(self) -> u64 {
        self.0.into()
    }

    fn record(self, frame: u64) -> u64 {
        u64::from(HEADER_BYTES) + frame * (self.page_bytes() + 2 * NUMBER_BYTES)
    }

    pub(super) fn page(self, frame: u64) -> u64 {
        self.record(frame) + NUMBER_BYTES
    }

    fn header(self, pages: u32) -> Vec<u8> {
        // The number of records follows from the file's length, and checksums start at zero.
        [&MAGIC, [u32::MAX, 0, pages, HEADER_BYTES, self.0].map(u32::to_be_bytes).as_flattened(), TAG].concat()
    }

    /// The length that the file keeps between checkpoints.
    fn kept_bytes(self, dir: &Dir) -> u64 {
        self.record(checkpoint_pages(dir) + 1)
    }
}

/// The end of a transaction.
pub(super) struct Commit {
    /// The frame after its last.
    pub(super) end: u64,
    /// Ends with the page numbers of its frames.
    pub(super) numbers: Vec<u32>,
    /// The length of the database.
    pub(super) pages: u32,
}

impl Journal {
    pub(super) fn file(&self) -> Option<&(Arc<File>, Layout)> {
        self.file.get()
    }

    /// Writes a page of the current transaction, without its number.
    pub(super) fn write(&self, dir: &Dir, database: &File, frame: u64, page: &[u8], syncs: bool) -> io::Result<()> {
        let mut state = self.state.lock();
        let (file, layout) = match self.file.get() {
            Some(open) => open,
            None => {
                let created = state.create(dir, database, Layout(page.len() as u32))?;
                self.file.get_or_init(|| created)
            }
        };
        state.cut(dir, (file, *layout), frame, syncs)?;
        let mut record = [&[0; 4], page, &[0; 8]].concat();
        let (page, end) = record[4..].split_at_mut(page.len());
        // The first page keeps the file format "rollback journal", which `VACUUM` would set to WAL.
        if page.starts_with(b"SQLite format 3\0") {
            page[18..20].fill(1);
        }
        end[..4].copy_from_slice(&checksum(page).to_be_bytes());
        state.write(dir, (file, *layout), record, layout.record(frame))
    }

    /// Completes a transaction. It is durable after the next sync, and atomic at a power cut if `syncs`.
    pub(super) fn commit(
        &self,
        dir: &Dir,
        database: &File,
        Commit { end, numbers, pages }: &Commit,
        syncs: bool,
    ) -> io::Result<()> {
        let mut state = self.state.lock();
        let first = state.committed;
        let start = end.checked_sub(first).and_then(|count| numbers.len().checked_sub(count as usize));
        let (Some((file, layout)), Some([number, others @ ..])) =
            (self.file.get(), start.map(|start| &numbers[start..]))
        else {
            return Err(io::Error::other("SQLite has skipped frames of the write-ahead log"));
        };
        let set_number =
            |frame, number: &u32| dir.volume.write(file, Offset::At(layout.record(frame)), &number.to_be_bytes());
        (first + 1..).zip(others).try_for_each(|(frame, number)| set_number(frame, number))?;
        state.reserve(dir, database, (file, *layout), *pages)?;
        if file.metadata()?.nlink() == 0 {
            return Err(io::Error::other("`main.db-journal` was removed while the database was open"));
        }
        if syncs {
            dir.volume.sync_local(file, Flush::Data)?;
        }
        // A replicated volume is compared with its copies instead. Not every file system has extended attributes.
        if !std::mem::replace(&mut state.is_marked, true) && !dir.volume.is_replicated() {
            let _unsupported = sys::fsetxattr(database, LOGGED, b"1", XattrFlags::empty());
        }
        state.committed = *end;
        set_number(first, number)
    }

    /// Empties the log, after a complete checkpoint.
    pub(super) fn clear(&self, dir: &Dir, syncs: bool) -> io::Result<()> {
        let Some((file, layout)) = self.file.get() else { return Ok(()) };
        let mut state = self.state.lock();
        state.cut(dir, (file, *layout), 0, syncs)?;
        state.shorten(dir, file, layout.page(0))
    }

    pub(super) fn has_commits(&self) -> bool {
        self.state.lock().committed > 0
    }

    /// Returns the length to which [`trim`](Self::trim) would cut the file, if any.
    pub(super) fn excess(&self, dir: &Dir) -> Option<u64> {
        let ((_, layout), state) = (self.file.get()?, self.state.lock());
        Some(layout.kept_bytes(dir).max(layout.page(state.committed))).filter(|len| *len < state.len)
    }

    /// Frees the space that an earlier large transaction has taken.
    pub(super) fn trim(&self, dir: &Dir) -> io::Result<()> {
        let Some(((file, _), len)) = self.file.get().zip(self.excess(dir)) else { return Ok(()) };
        self.state.lock().shorten(dir, file, len)
    }
}

impl State {
    fn create(&mut self, dir: &Dir, database: &File, layout: Layout) -> io::Result<(Arc<File>, Layout)> {
        // SQLite has applied any journal that was hot.
        remove(dir)?;
        dir.take_beyond(SpaceNeeded::Name, overdraft(dir))?;
        let file = open_regular(dir, JOURNAL, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        *self = Self { pages: pages_in(database, layout)?, ..Self::default() };
        self.write(dir, (&file, layout), layout.header(self.pages), 0)?;
        dir.volume.sync_local(dir, Flush::All)?;
        Ok((Arc::new(file), layout))
    }

    /// Ends playback before `frame`. SQLite writes there again after a checkpoint, or after a commit that has failed.
    fn cut(&mut self, dir: &Dir, (file, layout): (&File, Layout), frame: u64, syncs: bool) -> io::Result<()> {
        if frame < self.committed {
            dir.volume.write(file, Offset::At(layout.record(frame)), &[0; 4])?;
            if syncs {
                dir.volume.sync_local(file, Flush::Data)?;
            }
            self.committed = frame;
        }
        Ok(())
    }

    fn write(&mut self, dir: &Dir, (file, layout): (&File, Layout), mut bytes: Vec<u8>, at: u64) -> io::Result<()> {
        let end = at + bytes.len() as u64;
        if end > self.len {
            let ahead = (self.len + self.len.min(GROWTH_BYTES_MAX)).min(layout.kept_bytes(dir));
            let len = end.max(ahead).next_multiple_of(PAGE_BYTES).min(end.max(layout.kept_bytes(dir)));
            let added = len.div_ceil(PAGE_BYTES) - self.len.div_ceil(PAGE_BYTES);
            dir.take_beyond(SpaceNeeded::Bytes((added * PAGE_BYTES) as usize), overdraft(dir))?;
            bytes.resize((len - at) as usize, 0);
        }
        dir.volume.write(file, Offset::At(at), &bytes)?;
        self.len = self.len.max(at + bytes.len() as u64);
        Ok(())
    }

    fn shorten(&mut self, dir: &Dir, file: &File, len: u64) -> io::Result<()> {
        dir.volume.set_len(file, len).map(|()| self.len = len)
    }

    /// Takes the space by which a commit lets the database grow, so that its checkpoint cannot run out of it.
    fn reserve(&mut self, dir: &Dir, database: &File, (file, layout): (&File, Layout), pages: u32) -> io::Result<()> {
        let before = if self.committed == 0 { pages_in(database, layout)? } else { self.pages };
        if pages > before {
            let [start, bytes] = [before, pages - before].map(|pages| u64::from(pages) * layout.page_bytes());
            dir.take_beyond(SpaceNeeded::Bytes(bytes as usize), overdraft(dir).min(self.len))?;
            // It changes no content, so copies need not know. Not every file system supports it.
            if let Err(full @ (Errno::NOSPC | Errno::DQUOT)) =
                sys::fallocate(database, FallocateFlags::KEEP_SIZE, start, bytes)
            {
                return Err(full.into());
            }
        }
        let pages = pages.max(before);
        if pages != self.pages {
            dir.volume.write(file, Offset::At(0), &layout.header(pages))?;
            self.pages = pages;
        }
        Ok(())
    }
}

fn checksum(page: &[u8]) -> u32 {
    (1..).map_while(|step| page.len().checked_sub(200 * step).filter(|at| *at > 0)).map(|at| u32::from(page[at])).sum()
}

fn pages_in(database: &File, layout: Layout) -> io::Result<u32> {
    u32::try_from(database.metadata()?.len().div_ceil(layout.page_bytes())).map_err(io::Error::other)
}

/// Applies the log to a database that no connection uses, and removes it. Leaves a real rollback journal to SQLite.
pub(super) fn apply(dir: &Dir) -> io::Result<()> {
    if open(dir)?.is_none() {
        if open_regular(dir, DATABASE, OFlags::RDONLY).is_ok_and(|database| unmark(&database)) {
            let why = "a database's log is missing or empty: unless another SQLite has applied it, commits are lost";
            tracing::warn!(dir = %place(dir).display(), "{why}");
        }
        return Ok(());
    }
    let database = open_regular(dir, DATABASE, OFlags::RDWR)?;
    if !try_exclude(&database)? || database.metadata()?.len() == 0 {
        return Ok(());
    }
    let Some((journal, fields)) = open(dir)? else { return Ok(()) };
    let mut header = [0; 100];
    database.read_exact_at(&mut header, 0)?;
    // The database's header stores a size of 65,536 as 1.
    let own = Some(u32::from(header[16]) << 8 | u32::from(header[17]) << 16);
    let is_valid = |bytes: &u32| bytes.is_power_of_two() && (512..=65_536).contains(bytes);
    let layout = Layout(own.filter(is_valid).or(Some(u32_at(&fields, 24)).filter(is_valid)).ok_or(Errno::INVAL)?);
    let mut is_damaged = fields[..] != layout.header(u32_at(&fields, 16));
    let mut record = vec![0; (2 * NUMBER_BYTES + layout.page_bytes()) as usize];
    for frame in 0.. {
        let mut number = [0; 4];
        // A log without a complete header has had no commit, unless it was cut. Any other ends with the number zero.
        let Some(()) = read(&journal, &mut number, layout.record(frame))? else {
            is_damaged |= frame > 0 || is_marked(&database);
            break;
        };
        let Some(index) = u32::from_be_bytes(number).checked_sub(1) else { break };
        if read(&journal, &mut record, layout.record(frame))?.is_none() {
            is_damaged = true;
            break;
        }
        let (page, sum) = record[NUMBER_BYTES as usize..].split_at(layout.page_bytes() as usize);
        is_damaged |= checksum(page) != u32_at(sum, 0);
        if index >= u32_at(&fields, 16) && u64::from(index) > frame + u64::from(pages_in(&database, layout)?) {
            is_damaged = true;
            continue;
        }
        write_within_quota(dir, &database, page, u64::from(index) * layout.page_bytes(), 2 * overdraft(dir))?;
    }
    // The database's header has its length, if its two change counters agree.
    database.read_exact_at(&mut header, 0)?;
    if u32_at(&header, 24) == u32_at(&header, 92) && u32_at(&header, 28) > 0 {
        dir.volume.set_len(&database, u64::from(u32_at(&header, 28)) * layout.page_bytes())?;
    }
    dir.volume.sync_local(&database, Flush::Data)?;
    unmark(&database);
    if is_damaged {
        let kept = place(dir).join(DAMAGED);
        tracing::warn!(kept = %kept.display(), "a database's log is damaged and commits may be lost: check its data");
        dir.volume.rename(dir, path(JOURNAL), dir, DAMAGED)?;
    } else {
        remove(dir)?;
    }
    dir.volume.sync_local(dir, Flush::All)
}

/// Returns whether the database had [`LOGGED`].
fn unmark(database: &File) -> bool {
    is_marked(database) && sys::fremovexattr(database, LOGGED).is_ok()
}

fn is_marked(database: &File) -> bool {
    sys::fgetxattr(database, LOGGED, &mut [0; 1]).is_ok()
}

/// Returns the directory's path, for messages.
fn place(dir: &Dir) -> PathBuf {
    std::fs::read_link(format!("/proc/self/fd/{}", dir.as_fd().as_raw_fd())).unwrap_or_default()
}

/// Returns `None` if the file ends too soon.
fn read(file: &File, buffer: &mut [u8], at: u64) -> io::Result<Option<()>> {
    match file.read_exact_at(buffer, at) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(Some),
    }
}

/// Removes the log of a database that has been replaced or deleted.
pub(super) fn discard(dir: &Dir) -> io::Result<()> {
    open(dir)?.map_or(Ok(()), |_| remove(dir).and_then(|()| dir.volume.sync_local(dir, Flush::All)))
}

/// Opens the journal if it is a log, and returns it with its header.
fn open(dir: &Dir) -> io::Result<Option<(File, [u8; 36])>> {
    let Some(file) = if_found(open_regular(dir, JOURNAL, OFlags::RDONLY))? else { return Ok(None) };
    let mut header = [0; 36];
    let is_log = file.read_exact_at(&mut header, 0).is_ok() && header.ends_with(TAG);
    Ok(is_log.then_some((file, header)))
}

fn remove(dir: &Dir) -> io::Result<()> {
    if_found(dir.volume.remove_file(dir, path(JOURNAL))).map(drop)
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes[at..].first_chunk().map_or(0, |field| u32::from_be_bytes(*field))
}
