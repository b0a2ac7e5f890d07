//! An open database, journal or temporary file: never mapped, and within the volume's quota.

use std::ffi::c_int;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::rc::Rc;
use std::sync::Arc;

use dhow_host::{SpaceNeeded, sqlite_locks as locks};
use dhow_sqlite::{SQLITE_LOCK_NONE, SQLITE_LOCK_SHARED};
use dhow_volume::{Flush, Offset, PAGE_BYTES, pages_of};
use rustix::fs::{self as sys, OFlags, SeekFrom};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use super::place::Place;
use super::task::context;
use super::wal;
use crate::stores::databases::DatabaseFile;

/// The suffixes of a database's files.
pub(super) const DATABASE: &str = "";
pub(super) const JOURNAL: &str = "-journal";
pub(super) const WAL: &str = "-wal";

/// Begins a database.
pub(super) const MAGIC: &[u8] = b"SQLite format 3\0";
/// Begins a rollback journal, and ends the name of a super-journal in it.
pub(super) const JOURNAL_MAGIC: [u8; 8] = [0xd9, 0xd5, 0x05, 0xf9, 0x20, 0xa1, 0x63, 0xd7];
/// The bytes of a file that are copied at a time.
const COPY_BYTES: usize = 256 << 10;

pub(super) struct OpenFile {
    file: Arc<File>,
    pub(super) place: Rc<Place>,
    suffix: &'static str,
    /// One of `SQLITE_LOCK_*`.
    lock: c_int,
    /// Its directory entry may not be on disk yet.
    is_new: bool,
}

impl OpenFile {
    pub(super) fn open(place: Rc<Place>, suffix: &'static str, flags: OFlags) -> io::Result<Self> {
        if place.found.read_only && flags != OFlags::RDONLY {
            return Err(Errno::ROFS.into());
        }
        let permit = context()?.container.account.room().ok_or(Errno::MFILE)?;
        let is_new = flags.contains(OFlags::CREATE);
        let file = Arc::new(place.slow(move |at| match at.open(suffix, flags - OFlags::CREATE) {
            Err(error) if is_new && error.kind() == io::ErrorKind::NotFound => {
                at.dir.take(SpaceNeeded::Name).and_then(|()| at.open(suffix, flags))
            }
            opened => opened,
        })?);
        permit.hold(&file);
        if suffix == DATABASE {
            place.set_main(file.clone())?;
        }
        Ok(Self { is_new, ..Self::of(place, suffix, file) })
    }

    pub(super) fn of(place: Rc<Place>, suffix: &'static str, file: Arc<File>) -> Self {
        Self { file, place, suffix, lock: SQLITE_LOCK_NONE, is_new: false }
    }

    /// Returns how many bytes there were.
    pub(super) fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let context = context()?;
        let len = buffer.len();
        // Some statements read a whole database without reporting progress. Only the yield matters here, because a
        // rollback must be able to read after the deadline.
        if len >= 512 {
            context.checkpoint();
        }
        self.place.dir().volume.check()?;
        let (file, offset) = self.place.preview().and_then(|log| log.find(offset)).unwrap_or((&self.file, offset));
        let is_direct = self.place.found.is_local && !context.is_abandoned();
        let cached = if is_direct { self.read_cached(file, buffer, offset) } else { None };
        let read = if cached == Some(len) {
            len
        } else {
            let file = file.clone();
            let bytes = self.place.transfer(move |at| at.read(&file, len, offset))?;
            buffer[..bytes.len()].copy_from_slice(&bytes);
            bytes.len()
        };
        context.container.account.count_read(read);
        Ok(read)
    }

    /// Reads what is in the page cache, if the file system can tell.
    fn read_cached(&self, file: &File, buffer: &mut [u8], offset: u64) -> Option<usize> {
        if self.place.has_nowait.get() {
            match preadv2(file, &mut [IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) {
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.place.has_nowait.set(false),
                read => return read.ok(),
            }
        }
        file.read_at(buffer, offset).ok()
    }

    pub(super) fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let file = self.file.clone();
        let mut copy = bytes.to_vec();
        let log = self.place.active_log().cloned();
        // SQLite skips the rollback of a journal whose super-journal it cannot find, and another container has other
        // paths. Without the reference, a transaction is atomic in each file, as in WAL mode.
        if self.suffix == JOURNAL && bytes == JOURNAL_MAGIC {
            copy.fill(0);
        }
        self.place.write(bytes.len(), move |at| {
            // A checkpoint writes pages that have got their space at their commit, while the log still takes its own.
            let excess = log.map_or(Ok(0), |log| log.check().map(|()| 2 * wal::overdraft(&at.dir)))?;
            write_within_quota(at, &file, &copy, offset, excess)
        })
    }

    pub(super) fn truncate(&self, len: u64) -> io::Result<()> {
        let file = self.file.clone();
        self.place.slow(move |at| at.dir.volume.set_len(&file, len))
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        let file = self.file.clone();
        let is_new = std::mem::take(&mut self.is_new);
        self.place.note_sync();
        self.place.slow(move |at| {
            at.dir.volume.sync_local(&file, Flush::Data)?;
            if is_new { at.dir.volume.sync_local(&*at.dir, Flush::All) } else { Ok(()) }
        })
    }

    pub(super) fn len(&self) -> io::Result<u64> {
        let file = self.file.clone();
        let logged = self.place.preview().map_or(0, wal::Records::database_bytes);
        self.place.quick(move |_| Ok(file.metadata()?.len().max(logged)))
    }

    /// Raises the lock. Returns `false` if another connection is in the way.
    pub(super) fn lock(&mut self, level: c_int) -> io::Result<bool> {
        let file = self.file.clone();
        let held = self.lock;
        if held == SQLITE_LOCK_NONE && !self.place.begin()? {
            return Ok(false);
        }
        if level > held {
            self.lock = match self.place.active_log() {
                // The log has locked the file for all its connections. SQLite asks for more only to remove the log.
                Some(_) => SQLITE_LOCK_SHARED,
                None => self.place.quick(move |_| locks::raise(&file, held, level))?,
            };
            if self.lock == level
                && let Err(error) = self.place.resolve_doubt(level)
            {
                return self.unlock(held).and(Err(error));
            }
        }
        Ok(self.lock >= level)
    }

    pub(super) fn unlock(&mut self, level: c_int) -> io::Result<()> {
        let file = self.file.clone();
        if level < self.lock {
            self.place.quick(move |_| locks::lower(&file, level))?;
            self.lock = level;
        }
        Ok(())
    }

    /// Whether any connection is writing.
    pub(super) fn is_reserved(&self) -> io::Result<bool> {
        let file = self.file.clone();
        Ok(self.lock > SQLITE_LOCK_SHARED || self.place.quick(move |_| locks::is_reserved(&file))?)
    }
}

/// Takes room for the pages that a write adds, up to `excess` beyond the volume's size. Overwriting needs none, so a
/// rollback works on a full volume.
pub(super) fn write_within_quota(
    at: &DatabaseFile,
    file: &File,
    bytes: &[u8],
    offset: u64,
    excess: u64,
) -> io::Result<()> {
    let dir = &at.dir;
    let meta = file.metadata()?;
    let mut added = pages_of(offset, bytes.len());
    // Blocks include the file system's index, so they do not tell whether a page beyond the end is allocated.
    let has_holes = meta.blocks() * 512 < meta.len();
    if !has_holes {
        added.start = added.start.max(meta.len().div_ceil(PAGE_BYTES));
    }
    if let Err(full) = dir.take_beyond(SpaceNeeded::Bytes(added.clone().count() * PAGE_BYTES as usize), excess) {
        // A rollback also restores pages that are still holes.
        if at.read(file, bytes.len(), offset)? == bytes {
            return Ok(());
        }
        // Holes are looked up only now, because some file systems flush the file for it.
        if added.map(|page| page * PAGE_BYTES).any(|start| sys::seek(file, SeekFrom::Data(start)) != Ok(start)) {
            return Err(full);
        }
    }
    dir.volume.write(file, Offset::At(offset), bytes)
}

/// Copies the content of a file to an empty one, each given with its database.
pub(super) fn copy_within_quota(
    (from, source): (&DatabaseFile, &File),
    (to, copy): (&DatabaseFile, &File),
) -> io::Result<()> {
    let mut offsets = (0..source.metadata()?.len()).step_by(COPY_BYTES);
    offsets.try_for_each(|offset| write_within_quota(to, copy, &from.read(source, COPY_BYTES, offset)?, offset, 0))
}
