//! Binary encoding of the values in frames and checkpoints. Integers are little-endian.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::BufMut as _;

use super::{CopyError, FORMAT, Result};
use crate::{Entry, FileId, Kind};

const NANOS_PER_SECOND: i128 = 1_000_000_000;
const TRUNCATED: CopyError = CopyError::Refused("it ends early");

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(u32::try_from(bytes.len()).expect("names and writes are shorter than 4 GiB"));
    out.put_slice(bytes);
}

pub(super) fn put_entry(out: &mut Vec<u8>, dir: FileId, name: &OsStr) {
    out.put_u64_le(dir.0);
    put_bytes(out, name.as_bytes());
}

pub(super) fn put_kind(out: &mut Vec<u8>, kind: &Kind) {
    match kind {
        Kind::File => out.put_u8(0),
        Kind::Directory => out.put_u8(1),
        Kind::Symlink { target } => {
            out.put_u8(2);
            put_bytes(out, target.as_bytes());
        }
    }
}

pub(super) fn put_time(out: &mut Vec<u8>, time: SystemTime) {
    let (seconds, nanos) = split_time(time);
    out.put_i64_le(seconds);
    out.put_u32_le(nanos);
}

/// Returns the fields of a `timespec`.
pub(super) fn split_time(time: SystemTime) -> (i64, u32) {
    let nanos = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    };
    (nanos.div_euclid(NANOS_PER_SECOND) as i64, nanos.rem_euclid(NANOS_PER_SECOND) as u32)
}

/// The unread part of an untrusted input.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(*head)
    }

    pub(super) fn u8(&mut self) -> Result<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn format(&mut self) -> Result<()> {
        match self.u8()? {
            FORMAT => Ok(()),
            other => Err(CopyError::Version(other)),
        }
    }

    pub(super) fn file(&mut self) -> Result<FileId> {
        self.u64().map(FileId)
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8]> {
        let len = self.u32()? as usize;
        self.0.split_off(..len).ok_or(TRUNCATED)
    }

    pub(super) fn entry(&mut self) -> Result<Entry> {
        Ok(Entry { dir: self.file()?, name: self.os_string()? })
    }

    pub(super) fn kind(&mut self) -> Result<Kind> {
        match self.u8()? {
            0 => Ok(Kind::File),
            1 => Ok(Kind::Directory),
            2 => Ok(Kind::Symlink { target: self.os_string()? }),
            _ => Err(CopyError::Refused("unknown kind of file")),
        }
    }

    pub(super) fn time(&mut self) -> Result<SystemTime> {
        let seconds = i64::from_le_bytes(self.array()?);
        let nanos = self.u32()?;
        let whole = Duration::from_secs(seconds.unsigned_abs());
        let time = if seconds < 0 { UNIX_EPOCH.checked_sub(whole) } else { UNIX_EPOCH.checked_add(whole) };
        time.filter(|_| i128::from(nanos) < NANOS_PER_SECOND)
            .and_then(|time| time.checked_add(Duration::from_nanos(nanos.into())))
            .ok_or(CopyError::Refused("a time is out of range"))
    }

    pub(super) fn finish(self) -> Result<()> {
        if self.0.is_empty() { Ok(()) } else { Err(CopyError::Refused("it has trailing bytes")) }
    }

    fn os_string(&mut self) -> Result<OsString> {
        Ok(OsStr::from_bytes(self.bytes()?).to_owned())
    }
}
