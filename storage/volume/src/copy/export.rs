//! Writes the archive of a volume that is in use, for a receiver that may be slow.
//!
//! The files go straight to the receiver, while the volume notes only which blocks change. Those blocks are then read
//! again into a spool, with the changes during that time. So no guest waits for the receiver, and an idle volume costs its
//! disk no write.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Write};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use super::catch_up::send_with_deferred;
use super::checkpoint::Checkpoint;
use super::clone::ArchiveWriter;
use super::source::Source;
use super::{Limits, Position, Result};
use crate::{Damage, Volume};

/// The part of a spool that is kept in memory.
const MEMORY_BYTES: usize = if cfg!(test) { 64 << 10 } else { 4 << 20 };

/// An empty file without a name, and the bytes that it may take.
#[derive(Debug)]
pub struct SpoolFile {
    pub file: File,
    pub room: u64,
}

/// Writes the archive of a volume as it is at one instant during the call, and returns the paths of its damaged files.
/// Pages that cannot be read are zeros in it. If the spool has no room, guests wait for `out` instead.
pub fn export(
    volume: &Volume,
    out: impl Write,
    open_spool: &dyn Fn() -> io::Result<SpoolFile>,
) -> Result<Vec<PathBuf>> {
    let is_spooling = Cell::new(false);
    let spool = Spool { out, is_spooling: &is_spooling, open: open_spool, file: None, stored: 0, memory: Vec::new() };
    let mut archive = ArchiveWriter::new(spool)?;
    let mut damaged = BTreeSet::new();
    // This also brings the volume's own list up to date, which a restore reads.
    volume.damage();
    loop {
        let subscription = volume.subscribe()?;
        let is_first = !is_spooling.get();
        if is_first {
            subscription.defer_contents();
        }
        let mut has_ended = false;
        let mut last = 0;
        let changes = &mut || {
            let mut records = subscription.take_all().inspect_err(|_| has_ended = true).map_err(io::Error::other)?;
            for record in &mut records {
                last += 1;
                record.seq = last;
            }
            Ok(records)
        };
        let take_deferred = &mut || {
            is_spooling.set(true);
            subscription.take_deferred()
        };
        let source = Source::Backup(volume, &mut damaged);
        let send = &mut |frame| archive.write(&frame);
        match send_with_deferred(
            source,
            Checkpoint::empty(),
            Position::default(),
            Limits::new(u64::MAX),
            changes,
            take_deferred,
            send,
        ) {
            Ok(_) => break,
            // A guest has changed names faster than the receiver took them, or has moved a file across the volume's
            // boundary. An archive may begin again.
            Err(_) if is_first && has_ended => is_spooling.set(true),
            Err(error) => return Err(error),
        }
    }
    // A fenced primary may have been replaced.
    volume.check()?;
    damaged.extend(volume.damage().into_iter().filter(|(_, damage)| *damage != Damage::Log).map(|(path, _)| path));
    archive.out.flush()?;
    Ok(damaged.into_iter().collect())
}

/// Passes bytes on, or holds them back until it is flushed or full.
struct Spool<'a, W> {
    out: W,
    is_spooling: &'a Cell<bool>,
    open: &'a dyn Fn() -> io::Result<SpoolFile>,
    file: Option<SpoolFile>,
    /// The bytes in `file`. They precede those in `memory`.
    stored: u64,
    memory: Vec<u8>,
}

impl<W: Write> Spool<'_, W> {
    fn store(&mut self) -> io::Result<()> {
        let spool = self.file.take().map_or_else(self.open, Ok)?;
        let SpoolFile { file, room } = self.file.insert(spool);
        let end = self.stored + self.memory.len() as u64;
        if end > *room {
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.write_all_at(&self.memory, self.stored)?;
        self.stored = end;
        self.memory.clear();
        Ok(())
    }
}

impl<W: Write> Write for Spool<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_spooling.get() {
            return self.out.write(bytes);
        }
        if self.memory.len() + bytes.len() > MEMORY_BYTES && self.store().is_err() {
            self.flush()?;
        }
        self.memory.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(SpoolFile { file, .. }) = self.file.take() {
            io::copy(&mut file.take(std::mem::take(&mut self.stored)), &mut self.out)?;
        }
        self.out.write_all(&self.memory)?;
        self.memory.clear();
        self.out.flush()
    }
}
