//! The log of a copy.
//!
//! The file is filled with zeros ahead of its end, and is overwritten from the start after each checkpoint. An append
//! therefore changes no metadata, and its `fdatasync` needs no commit of the file system's journal.
//!
//! | bytes | field of a record |
//! |---|---|
//! | 8 | salt: random, and named by the checkpoint, so neither old records nor a guest's data pass for a record |
//! | 4 | CRC-32C of the rest |
//! | 4 | length of the frame |
//! | 8 | length of the log that was durable when the record was written |
//! | 8 | number of the contents that the frame modifies, or 0 |
//! | | the frame |

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use bytes::BufMut as _;

use super::codec::Reader;
use super::tree::Stored;
use super::{CopyError, FRAME_BYTES_MAX, Frame, Result, disk};
use crate::health::is_disk_fault;
use crate::reading::{read_at, uncache};

const HEADER_BYTES: usize = 32;
/// Records are written out when this much is buffered, and the file grows in steps of this size.
const CHUNK_BYTES: usize = 256 << 10;
/// Distance after an invalid record that is searched for proof that the record was once durable.
const SEARCH_BYTES: usize = 2 << 20;

pub(super) const DAMAGED: CopyError = CopyError::Damaged("the copy's log");

/// A valid record.
pub(super) struct Logged {
    pub(super) frame: Frame,
    pub(super) target: Option<Stored>,
    /// Offset of the next record.
    pub(super) end: u64,
    synced: u64,
}

#[derive(Debug)]
pub(super) struct Log {
    file: File,
    salt: u64,
    buffer: Vec<u8>,
    written: u64,
    synced: u64,
    allocated: u64,
}

impl Log {
    pub(super) fn open(path: &Path, salt: u64) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        // After a failed sync, the cache can hold records that the disk does not.
        uncache(&file, 0, 0);
        Ok(Self { allocated: file.metadata()?.len(), file, salt, buffer: Vec::new(), written: 0, synced: 0 })
    }

    pub(super) fn new_salt() -> io::Result<u64> {
        // Never 0, which unused parts of the file hold.
        Ok(getrandom::u64().map_err(|error| io::Error::other(error.to_string()))? | 1)
    }

    pub(super) fn salt(&self) -> u64 {
        self.salt
    }

    pub(super) fn len(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Passes each record of a newly opened log to `replay`. The log must be restarted before the next append, because
    /// valid records can follow a torn one.
    pub(super) fn recover(&mut self, mut replay: impl FnMut(&Frame) -> Result<()>) -> Result<()> {
        while let Some(record) = self.read(self.written)? {
            replay(&record.frame).map_err(|_| DAMAGED)?;
            self.written = record.end;
        }
        let mut buffer = vec![0; SEARCH_BYTES];
        let rest = self.read_at(&mut buffer, self.written)?;
        let salt = self.salt.to_le_bytes();
        for (distance, _) in rest.array_windows().enumerate().filter(|(_, window)| **window == salt) {
            if self.read(self.written + distance as u64)?.is_some_and(|later| later.synced > self.written) {
                return Err(DAMAGED);
            }
        }
        Ok(())
    }

    /// Empties the log, and shortens the file if it is longer than `keep_bytes`.
    pub(super) fn restart(&mut self, salt: u64, keep_bytes: u64) -> io::Result<()> {
        self.buffer.clear();
        (self.salt, self.written, self.synced) = (salt, 0, 0);
        if self.allocated > keep_bytes {
            disk::set_len(&self.file, keep_bytes)?;
            self.allocated = keep_bytes;
        }
        Ok(())
    }

    pub(super) fn append(&mut self, frame: &Frame, target: Option<Stored>) -> io::Result<()> {
        let start = self.buffer.len();
        self.buffer.put_u64_le(self.salt);
        self.buffer.put_u64_le(0);
        self.buffer.put_u64_le(self.synced);
        self.buffer.put_u64_le(target.map_or(0, |stored| stored.0));
        frame.encode(&mut self.buffer);
        let record = &mut self.buffer[start..];
        let len = (record.len() - HEADER_BYTES) as u32;
        record[12..16].copy_from_slice(&len.to_le_bytes());
        let crc = crc32c::crc32c(&record[12..]);
        record[8..12].copy_from_slice(&crc.to_le_bytes());
        if self.buffer.len() >= CHUNK_BYTES { self.write_out() } else { Ok(()) }
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.write_out()?;
        if self.synced < self.written {
            disk::sync_data(&self.file)?;
            self.synced = self.written;
        }
        Ok(())
    }

    /// Reads the record at `offset`, if a valid one is there.
    pub(super) fn read(&self, offset: u64) -> Result<Option<Logged>> {
        let mut header = [0; HEADER_BYTES];
        let complete = self.read_at(&mut header, offset)?.len() == HEADER_BYTES;
        let mut fields = Reader(&header);
        let salt = fields.u64()?;
        let crc = fields.u32()?;
        let len = fields.u32()? as usize;
        if !complete || salt != self.salt || len > FRAME_BYTES_MAX {
            return Ok(None);
        }
        let mut buffer = vec![0; len];
        let body = self.read_at(&mut buffer, offset + HEADER_BYTES as u64)?;
        if body.len() < len || crc32c::crc32c_append(crc32c::crc32c(&header[12..]), body) != crc {
            return Ok(None);
        }
        let synced = fields.u64()?;
        let target = fields.u64()?;
        Ok(Some(Logged {
            frame: Frame::decode(body).map_err(|_| DAMAGED)?,
            target: (target != 0).then_some(Stored(target)),
            end: offset + (HEADER_BYTES + len) as u64,
            synced,
        }))
    }

    fn read_at<'a>(&self, buffer: &'a mut [u8], offset: u64) -> Result<&'a [u8]> {
        read_at(&self.file, buffer, offset).map_err(|error| if is_disk_fault(&error) { DAMAGED } else { error.into() })
    }

    fn write_out(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let end = self.len();
        if end > self.allocated {
            // Not `fallocate`: the first write to such an extent still changes metadata.
            self.allocated = end.next_multiple_of(CHUNK_BYTES as u64);
            self.buffer.resize((self.allocated - self.written) as usize, 0);
        }
        disk::write_at(&self.file, &self.buffer, self.written)?;
        self.written = end;
        self.buffer.clear();
        Ok(())
    }
}
