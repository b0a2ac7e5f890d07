//! Reads a log in the [form of 0.5](super::journal). All calls block.
//!
//! It has no boundaries of transactions and weak checksums. So it is applied either whole or not at all, and after a crash
//! only if SQLite finds the result consistent.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::sync::Arc;

use dhow_volume::Damage;

use super::super::frames::Frames;
use super::super::index::FRAMES_MAX;
use super::super::{exclude, head, is_page_size, page_bytes, recovery, u32_at};
use super::journal;
use crate::services::sqlite::file::JOURNAL;
use crate::stores::databases::DatabaseFile;

const SECTOR_BYTES: usize = 4096;

pub(in crate::services::sqlite) struct Records {
    file: Arc<File>,
    page_bytes: u64,
    /// The offset of the latest content of each page, by its number.
    pages: BTreeMap<u32, u64>,
    database_pages: u32,
    pub(in super::super) count: u64,
    /// Its own checksums and fields show no damage.
    pub(in crate::services::sqlite) is_whole: bool,
}

/// Tells whether the journal is such a log, rather than a real rollback journal.
pub(in super::super) fn is_log(at: &DatabaseFile) -> io::Result<bool> {
    Ok(head(at, JOURNAL)?.get(28..36) == Some(journal::TAG))
}

/// Tells whether the end of a log after `count` records is a zeroed sector, behind which the records go on.
pub(in super::super) fn has_gap(at: &DatabaseFile, file: &File, page_bytes: u64, count: u64) -> io::Result<bool> {
    let start = |frame| journal::page(page_bytes, frame) - 4;
    let len = page_bytes as usize;
    if at.read(file, SECTOR_BYTES, start(count) / SECTOR_BYTES as u64 * SECTOR_BYTES as u64)? != [0; SECTOR_BYTES] {
        return Ok(false);
    }
    let record = at.read(file, len + 8, start(count + 1 + (SECTOR_BYTES / len) as u64))?;
    let number = u32_at(&record, 0);
    let sum = u32_at(&record, 4 + len);
    Ok(number != 0
        && record
            .get(4..4 + len)
            .is_some_and(|page| journal::checksum(page) == sum && page.iter().any(|byte| *byte != 0)))
}

impl Records {
    pub(in super::super) fn read(at: &DatabaseFile, file: Arc<File>, database: &File) -> io::Result<Self> {
        let header = at.read(&file, 28, 0)?;
        let stated = Some(u64::from(u32_at(&header, 24))).filter(is_page_size);
        let page_bytes = page_bytes(at, database)?.or(stated).unwrap_or(dhow_volume::PAGE_BYTES);
        let mut pages = BTreeMap::new();
        let mut count = 0;
        let mut database_pages = u32_at(&header, 16);
        let is_whole = loop {
            let offset = journal::page(page_bytes, count);
            let len = page_bytes as usize;
            let record = at.read(&file, len + 8, offset - 4)?;
            match u32_at(&record, 0) {
                // A log without a complete header has had no commit, unless it was cut.
                _ if record.len() < 4 => break count == 0 && !recovery::is_marked(database),
                0 => break true,
                number if number > database_pages || record.len() < len + 8 || count == FRAMES_MAX => break false,
                _ if journal::checksum(&record[4..4 + len]) != u32_at(&record, 4 + len) => break false,
                number => pages.insert(number, offset),
            };
            count += 1;
        };
        // The database's header has its length, if its two change counters agree.
        let first = pages.get(&1).map_or_else(|| at.read(database, 100, 0), |offset| at.read(&file, 100, *offset))?;
        if u32_at(&first, 24) == u32_at(&first, 92) && u32_at(&first, 28) > 0 {
            database_pages = u32_at(&first, 28);
        }
        Ok(Self { file, page_bytes, pages, database_pages, count, is_whole })
    }

    /// Returns where the log has the byte at this offset of the database. Does not block.
    pub(in crate::services::sqlite) fn find(&self, offset: u64) -> Option<(&Arc<File>, u64)> {
        let page = self.pages.get(&u32::try_from(offset / self.page_bytes + 1).ok()?)?;
        Some((&self.file, page + offset % self.page_bytes))
    }

    pub(in crate::services::sqlite) fn database_bytes(&self) -> u64 {
        u64::from(self.database_pages) * self.page_bytes
    }

    pub(in crate::services::sqlite) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Tells whether the log still waits to be applied.
    pub(in crate::services::sqlite) fn is_pending(&self, at: &DatabaseFile) -> io::Result<bool> {
        at.names(JOURNAL, &self.file)
    }

    /// Applies a verified log or sets it aside, unless another container has done so. The caller holds the database's slot.
    pub(in crate::services::sqlite) fn conclude(&self, at: &DatabaseFile, is_good: bool) -> io::Result<()> {
        let database = if self.is_pending(at)? { exclude(at)? } else { None };
        // Pages of zeros can look like a gap, so that must not cost the records before it.
        let is_damaged = !is_good || has_gap(at, &self.file, self.page_bytes, self.count)?;
        database.map_or(Ok(()), |database| self.finish(at, &database.0, is_good, is_damaged))
    }

    pub(in super::super) fn finish(
        &self,
        at: &DatabaseFile,
        database: &File,
        applies: bool,
        is_damaged: bool,
    ) -> io::Result<()> {
        if is_damaged {
            at.report(Damage::Log);
        }
        if applies {
            let len = if self.is_empty() { 0 } else { self.database_pages };
            recovery::copy_pages(
                Frames { at, file: &self.file, page_bytes: self.page_bytes },
                database,
                &self.pages,
                len,
            )?;
            recovery::announce_change(at, database)?;
        }
        if self.is_pending(at)? { recovery::end(at, database, JOURNAL, is_damaged) } else { Ok(()) }
    }
}
