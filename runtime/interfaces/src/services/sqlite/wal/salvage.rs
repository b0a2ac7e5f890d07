//! Keeps a damaged log, and writes the commits after its damage to a second database. All calls block.
//!
//! They are not applied to the database itself, because a frame that is skipped can hide a lost update.

use std::fs::File;
use std::io;

use dhow_volume::{Flush, Offset};

use super::super::file::{MAGIC, copy_within_quota};
use super::frames::Frames;
use super::recovery::write_pages;
use crate::stores::databases::DatabaseFile;

/// The suffix of the second database.
pub(in super::super) const RECOVERED: &str = "-wal.recovered";
const UNFINISHED: &str = "-wal.recovering";

/// Writes a copy of the database with all valid frames from `start` on, if they include a commit. A failure only leaves
/// the owner with the log, and must not keep the database closed.
pub(super) fn write_recovered(frames: Frames<'_>, database: &File, start: u64) {
    let at = frames.at;
    let write = || {
        let later = frames.salvage(start)?;
        if later.database_pages == 0 {
            return Ok(());
        }
        let volume = &at.dir.volume;
        let copy = at.create(UNFINISHED, 0)?;
        copy_within_quota((at, database), (at, &copy))?;
        write_pages(frames, &copy, &later.pages, later.database_pages, 0)?;
        // The header's length is too short if its latest frame is lost. In rollback mode, every SQLite reads the file.
        if at.read(&copy, MAGIC.len(), 0)? == MAGIC {
            volume.write(&copy, Offset::At(18), &[1, 1])?;
            volume.write(&copy, Offset::At(28), &later.database_pages.to_be_bytes())?;
        }
        volume.sync_local(&copy, Flush::All)?;
        keep(at, UNFINISHED, RECOVERED)
    };
    if let Err(error) = write() {
        let _overwritten_next_time = at.remove(UNFINISHED);
        let volume = at.dir.volume.dir().display();
        tracing::warn!(%volume, path = &*at.path, %error, "saving the commits after the damage to a log failed");
    }
}

/// Renames a file. One that earlier damage has left under the new name gets a number.
pub(super) fn keep(at: &DatabaseFile, suffix: &str, kept: &str) -> io::Result<()> {
    if at.stat(kept)?.is_some() {
        let mut number = 1u64;
        while at.stat(&format!("{kept}.{number}"))?.is_some() {
            number += 1;
        }
        at.rename(kept, at, &format!("{kept}.{number}"))?;
    }
    at.rename(suffix, at, kept)
}
