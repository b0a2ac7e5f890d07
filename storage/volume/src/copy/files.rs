//! The contents of a copy's files, with a checksum for each block.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{self as sys, AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::disk;
use super::pages::{Pages, runs};
use super::tree::Stored;
use crate::health::is_disk_fault;
use crate::reading::{PAGE, next_data, read_pages, uncache};
use crate::{Change, PAGE_BYTES};

/// Unit of checksums, and of the differences that a catch-up sends.
pub(super) const BLOCK_BYTES: u64 = 64 << 10;

/// Replaces the checksum of a block that failed its check, until the block is written in full.
pub(super) const DAMAGED: u128 = 0;

/// Returns a block's checksum, or `None` if it is all zeros. Trailing zeros are left out, so extending a file keeps it.
pub(super) fn checksum(block: &[u8]) -> Option<u128> {
    static ZEROS: [u8; 512] = [0; 512];
    let zero_chunks = block.rchunks(ZEROS.len()).take_while(|chunk| **chunk == ZEROS[..chunk.len()]).count();
    let block = &block[..block.len().saturating_sub(zero_chunks * ZEROS.len())];
    let last = block.iter().rposition(|byte| *byte != 0)?;
    Some(xxhash_rust::xxh3::xxh3_128(&block[..=last]).max(DAMAGED + 1))
}

/// The expected state of a stored file.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) len: u64,
    /// Checksums by block number. Blocks of zeros have none.
    pub(super) sums: BTreeMap<u64, u128>,
}

impl Content {
    /// Returns the first block from `from` on in which `file` can differ from this state. Skips those that are holes in both,
    /// so that the cost of a comparison depends on the data, and not on the length.
    pub(super) fn next_block(&self, file: &File, from: u64, len: u64) -> Option<u64> {
        let expected = self.sums.range(from..).next().map(|(block, _)| *block);
        let found = (expected != Some(from)).then(|| next_data(file, from * BLOCK_BYTES)).flatten();
        let next = expected.into_iter().chain(found.map(|offset| offset / BLOCK_BYTES)).min();
        next.filter(|block| *block < len.div_ceil(BLOCK_BYTES))
    }

    fn set(&mut self, block: u64, sum: Option<u128>) {
        match sum {
            Some(sum) => self.sums.insert(block, sum),
            None => self.sums.remove(&block),
        };
    }
}

pub(super) type Contents = BTreeMap<Stored, Content>;

/// The directory `files/`. A file is created with its first write, so one that is removed soon never reaches it.
#[derive(Debug)]
pub(super) struct Files {
    pub(super) dir: File,
    /// The directory that keeps the bytes of damaged blocks, which a catch-up replaces.
    replaced: PathBuf,
    pub(super) contents: Contents,
    /// Files that are not synced, each with the blocks whose checksums are out of date.
    dirty: BTreeMap<Stored, BTreeSet<u64>>,
    /// Set while the log is replayed: the files can be ahead of their checksums.
    pub(super) recovering: bool,
    /// Cleared only when no block is marked as damaged.
    suspect: bool,
    is_dir_dirty: bool,
    current: Option<(Stored, File)>,
    buffer: Vec<u8>,
}

impl Files {
    /// Opens the directory and removes the files that `contents` does not list.
    pub(super) fn open(path: &Path, contents: Contents) -> io::Result<Self> {
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
            if !number.is_some_and(|number| contents.contains_key(&Stored(number))) {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(Self {
            dir: File::open(path)?,
            replaced: path.with_file_name("replaced"),
            contents,
            dirty: BTreeMap::new(),
            recovering: false,
            suspect: true,
            is_dir_dirty: true,
            current: None,
            buffer: vec![0; BLOCK_BYTES as usize],
        })
    }

    pub(super) fn name(stored: Stored) -> String {
        stored.0.to_string()
    }

    pub(super) fn is_damaged(&mut self) -> bool {
        let damaged = |content: &Content| content.sums.values().any(|sum| *sum == DAMAGED);
        self.suspect = self.suspect && self.contents.values().any(damaged);
        self.suspect
    }

    /// Applies a `Write` or a `SetLen`.
    pub(super) fn apply(&mut self, stored: Stored, change: &Change) -> io::Result<()> {
        if !self.dirty.contains_key(&stored) {
            if !self.recovering {
                self.check_len(stored)?;
            }
            self.dirty.insert(stored, BTreeSet::new());
        }
        let old_len = self.content(stored).len;
        let apply = |files: &mut Self| match change {
            Change::Write { offset, bytes, .. } => files.write(stored, *offset, bytes),
            Change::SetLen { len, .. } => files.set_len(stored, *len),
            _ => Ok(()),
        };
        let Err(error) = apply(self) else { return Ok(()) };
        // To change a part of a page, the kernel reads it.
        let edges = match change {
            Change::Write { offset, bytes, .. } => [*offset, offset + bytes.len() as u64 - 1, old_len],
            Change::SetLen { len, .. } => [*len, *len, old_len],
            _ => return Err(error),
        };
        let mut has_cleared = false;
        for block in edges.map(|offset| offset / BLOCK_BYTES).into_iter().filter(|_| is_disk_fault(&error)) {
            if self.read_sum(stored, block)? == Some(DAMAGED) {
                self.content(stored).set(block, Some(DAMAGED));
                self.dirty.entry(stored).or_default().remove(&block);
                has_cleared = true;
            }
        }
        self.content(stored).len = old_len;
        if has_cleared { apply(self) } else { Err(error) }
    }

    /// Links an existing file into the directory. Its checksums are computed by the next [`settle`](Self::settle).
    pub(super) fn adopt(&mut self, stored: Stored, dir: &File, name: &OsStr, len: u64) -> io::Result<()> {
        sys::linkat(dir, name, &self.dir, Self::name(stored), AtFlags::empty())?;
        self.is_dir_dirty = true;
        self.content(stored).len = len;
        let mut blocks = BTreeSet::new();
        let mut from = 0;
        while let Some(block) = self.next_block(stored, from)? {
            blocks.insert(block);
            from = block + 1;
        }
        self.dirty.insert(stored, blocks);
        Ok(())
    }

    /// Returns the first block from `from` on that has data or a checksum.
    pub(super) fn next_block(&mut self, stored: Stored, from: u64) -> io::Result<Option<u64>> {
        self.file(stored)?;
        let (_, file) = self.current.as_ref().expect("the file was just opened");
        Ok(self.contents.get(&stored).and_then(|content| content.next_block(file, from, content.len)))
    }

    /// Asks the file system which pages of a file hold data.
    pub(super) fn pages(&mut self, stored: Stored, len: u64) -> io::Result<Pages> {
        let file = self.file(stored)?;
        let mut pages = Pages::hole(len);
        for data in disk::data_in(file, 0..len) {
            pages.mark(data.start / PAGE_BYTES..data.end.div_ceil(PAGE_BYTES), true);
        }
        Ok(pages)
    }

    /// Updates the checksums and makes all changes durable.
    pub(super) fn settle(&mut self) -> io::Result<()> {
        let dirty = std::mem::take(&mut self.dirty);
        for (&stored, blocks) in &dirty {
            for &block in blocks {
                let sum = self.read_sum(stored, block)?;
                self.content(stored).set(block, sum);
            }
        }
        if dirty.len() > disk::SINGLE_SYNCS_MAX {
            disk::sync_file_system(&self.dir)?;
        } else {
            dirty.into_keys().try_for_each(|stored| disk::sync_data(self.file(stored)?))?;
        }
        if std::mem::take(&mut self.is_dir_dirty) { disk::sync_dir(&self.dir) } else { Ok(()) }
    }

    pub(super) fn remove(&mut self, stored: Stored) -> io::Result<()> {
        self.dirty.remove(&stored);
        self.current.take_if(|(current, _)| *current == stored);
        if self.contents.remove(&stored).is_none() {
            return Ok(());
        }
        self.is_dir_dirty = true;
        disk::removed(sys::unlinkat(&self.dir, Self::name(stored), AtFlags::empty()).map_err(io::Error::from))
    }

    /// Restores the length of a settled file, and marks the blocks that it lost.
    pub(super) fn check_len(&mut self, stored: Stored) -> io::Result<()> {
        let expected = self.content(stored).len;
        let file = self.file(stored)?;
        let found = file.metadata()?.len();
        if found != expected {
            disk::set_len(file, expected)?;
            disk::sync_data(file)?;
            let lost: Vec<u64> = self.content(stored).sums.range(found / BLOCK_BYTES..).map(|sum| *sum.0).collect();
            lost.into_iter().try_for_each(|block| self.verify(stored, block))?;
        }
        Ok(())
    }

    /// Marks a block as damaged if it does not match its checksum or cannot be read.
    pub(super) fn verify(&mut self, stored: Stored, block: u64) -> io::Result<()> {
        let found = self.read_sum(stored, block)?;
        let expected = self.content(stored).sums.get(&block).copied();
        if expected != found && expected != Some(DAMAGED) {
            // A full disk must not keep the damage from being marked.
            let _lost = self.keep_replaced(stored, block);
            self.content(stored).set(block, Some(DAMAGED));
            self.suspect = true;
        }
        Ok(())
    }

    /// Stores the block that was read last.
    fn keep_replaced(&self, stored: Stored, block: u64) -> io::Result<()> {
        let len = self.buffer.iter().rposition(|byte| *byte != 0).ok_or(io::ErrorKind::NotFound)? + 1;
        std::fs::create_dir_all(&self.replaced)?;
        std::fs::write(self.replaced.join(format!("{}.{}", stored.0, block * BLOCK_BYTES)), &self.buffer[..len])
    }

    /// Returns a page as the disk has it, without checking it.
    pub(super) fn read_page(&mut self, stored: Stored, offset: u64) -> io::Result<Vec<u8>> {
        let mut page = vec![0; PAGE];
        if self.contents.contains_key(&stored) {
            let read = read_pages(self.file(stored)?, &mut page, offset - offset % PAGE_BYTES)?;
            page.truncate(read.len);
        }
        Ok(page)
    }

    /// Closes the last file, so that its name is looked up again.
    pub(super) fn close(&mut self) {
        self.current = None;
    }

    /// Opens a stored file, and creates it if it is missing.
    pub(super) fn file(&mut self, stored: Stored) -> io::Result<&File> {
        let file = match self.current.take() {
            Some((current, file)) if current == stored => file,
            _ => self.open_file(stored)?,
        };
        Ok(&self.current.insert((stored, file)).1)
    }

    fn open_file(&mut self, stored: Stored) -> io::Result<File> {
        let name = Self::name(stored);
        let mode = Mode::RUSR | Mode::WUSR;
        let open =
            |flags| sys::openat(&self.dir, &name, OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC | flags, mode);
        let opened = match open(OFlags::empty()) {
            Err(Errno::NOENT) => {
                self.is_dir_dirty = true;
                open(OFlags::CREATE)
            }
            // A read-only file of a demoted directory. The tree has its mode.
            Err(Errno::ACCESS) => sys::chmodat(&self.dir, &name, mode, AtFlags::empty()).and(open(OFlags::empty())),
            opened => opened,
        };
        Ok(opened?.into())
    }

    fn write(&mut self, stored: Stored, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let end = offset + bytes.len() as u64;
        let len = self.content(stored).len;
        for block in offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES) {
            let start = block * BLOCK_BYTES;
            let block_end = (block + 1) * BLOCK_BYTES;
            if offset <= start && end >= block_end.min(len) {
                let whole = &bytes[(start - offset) as usize..(block_end.min(end) - offset) as usize];
                self.content(stored).set(block, checksum(whole));
                self.dirty.entry(stored).or_default().remove(&block);
            } else {
                self.change_part(stored, block)?;
            }
        }
        self.content(stored).len = len.max(end);
        let file = self.file(stored)?;
        let runs = runs(offset, bytes, len);
        if end > len && runs.last().is_some_and(|run| !run.is_data) {
            disk::set_len(file, end)?;
        }
        runs.into_iter().try_for_each(|run| {
            let write = if run.is_data { disk::write_at } else { disk::write_hole };
            write(file, &bytes[run.part.clone()], offset + run.part.start as u64)
        })
    }

    fn set_len(&mut self, stored: Stored, len: u64) -> io::Result<()> {
        if len < self.content(stored).len {
            if !len.is_multiple_of(BLOCK_BYTES) {
                self.change_part(stored, len / BLOCK_BYTES)?;
            }
            let blocks = len.div_ceil(BLOCK_BYTES);
            self.content(stored).sums.split_off(&blocks);
            self.dirty.entry(stored).or_default().split_off(&blocks);
        }
        self.content(stored).len = len;
        disk::set_len(self.file(stored)?, len)
    }

    /// Checks a block before a part of it changes. Otherwise its new checksum would cover up damage in the rest.
    fn change_part(&mut self, stored: Stored, block: u64) -> io::Result<()> {
        if self.dirty.get(&stored).is_some_and(|blocks| blocks.contains(&block)) {
            return Ok(());
        }
        if !self.recovering {
            self.verify(stored, block)?;
        }
        if self.content(stored).sums.get(&block) != Some(&DAMAGED) {
            self.dirty.entry(stored).or_default().insert(block);
        }
        Ok(())
    }

    /// Returns [`DAMAGED`] if a page cannot be read. That page becomes a hole, because it would fail every later write to
    /// a part of it.
    fn read_sum(&mut self, stored: Stored, block: u64) -> io::Result<Option<u128>> {
        self.file(stored)?;
        let (_, file) = self.current.as_ref().expect("the file was just opened");
        let read = read_pages(file, &mut self.buffer, block * BLOCK_BYTES)?;
        self.buffer[read.len..].fill(0);
        if read.unreadable.is_empty() {
            return Ok(checksum(&self.buffer[..read.len]));
        }
        self.suspect = true;
        uncache(file, block * BLOCK_BYTES, BLOCK_BYTES);
        read.unreadable.into_iter().try_for_each(|page| disk::write_hole(file, &[0; PAGE], page * PAGE_BYTES))?;
        Ok(Some(DAMAGED))
    }

    fn content(&mut self, stored: Stored) -> &mut Content {
        self.contents.entry(stored).or_default()
    }
}
