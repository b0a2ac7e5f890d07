//! The messages from a primary to a copy, and their encoding.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::{BufMut as _, Bytes};

use super::codec::{Reader, put_bytes, put_entry, put_kind, put_time};
use super::{CopyError, FORMAT, Result, check_limit};
use crate::{Change, FileId, Record, Seq, WRITE_BYTES_MAX};

/// Maximum size of an encoded frame: the largest write and its fields. A larger one is refused.
pub const FRAME_BYTES_MAX: usize = WRITE_BYTES_MAX + 64;

/// A message from a primary to a copy. A connection carries `Begin`, any number of `Reuse` and `Fill`, `Commit`, and
/// then only `Change`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// Starts a new state, an empty directory, beside the copy's old one.
    Begin {
        /// Number of the root directory.
        root: FileId,
        /// Its permissions.
        mode: u32,
    },
    /// Gives a file of the new state the contents of a file of the old state.
    Reuse {
        /// Number in the new state.
        file: FileId,
        /// Number in the manifest.
        base: FileId,
    },
    /// Changes the new state.
    Fill {
        /// The modification time that the change sets.
        modified: SystemTime,
        /// The change.
        change: Change,
    },
    /// Replaces the old state with the new one.
    Commit {
        /// The primary's epoch.
        epoch: u64,
        /// The last change that the new state includes.
        seq: Seq,
    },
    /// The primary's next change.
    Change(Arc<Record>),
}

impl Frame {
    /// Appends the frame, without a length prefix.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Begin { root, mode } => {
                out.put_slice(&[0, FORMAT]);
                out.put_u64_le(root.0);
                out.put_u32_le(*mode);
            }
            Self::Reuse { file, base } => put_numbers(out, 1, &[file.0, base.0]),
            Self::Fill { modified, change } => {
                out.put_u8(2);
                put_time(out, *modified);
                put_change(out, change);
            }
            Self::Commit { epoch, seq } => put_numbers(out, 3, &[*epoch, *seq]),
            Self::Change(record) => {
                put_numbers(out, 4, &[record.seq]);
                put_time(out, record.modified);
                put_change(out, &record.change);
            }
        }
    }

    /// Decodes one whole frame. Its meaning is checked when it is appended to a copy.
    pub fn decode(body: &[u8]) -> Result<Self> {
        check_limit(body.len() as u64, FRAME_BYTES_MAX as u64, "bytes in a frame")?;
        let mut input = Reader(body);
        let frame = match input.u8()? {
            0 => {
                input.format()?;
                Self::Begin { root: input.file()?, mode: input.u32()? }
            }
            1 => Self::Reuse { file: input.file()?, base: input.file()? },
            2 => Self::Fill { modified: input.time()?, change: read_change(&mut input)? },
            3 => Self::Commit { epoch: input.u64()?, seq: input.u64()? },
            4 => {
                let record = Record { seq: input.u64()?, modified: input.time()?, change: read_change(&mut input)? };
                Self::Change(Arc::new(record))
            }
            _ => return Err(CopyError::Refused("unknown kind of frame")),
        };
        input.finish()?;
        Ok(frame)
    }

    /// Returns the change of a `Fill` or a `Change`.
    pub(super) fn change(&self) -> Option<&Change> {
        match self {
            Self::Fill { change, .. } => Some(change),
            Self::Change(record) => Some(&record.change),
            Self::Begin { .. } | Self::Reuse { .. } | Self::Commit { .. } => None,
        }
    }
}

fn put_numbers(out: &mut Vec<u8>, tag: u8, numbers: &[u64]) {
    out.put_u8(tag);
    numbers.iter().for_each(|number| out.put_u64_le(*number));
}

fn put_change(out: &mut Vec<u8>, change: &Change) {
    match change {
        Change::Create { entry, file, kind, mode } => {
            put_numbers(out, 0, &[file.0]);
            put_entry(out, entry.dir, &entry.name);
            put_kind(out, kind);
            out.put_u32_le(*mode);
        }
        Change::Link { entry, file } => {
            put_numbers(out, 1, &[file.0]);
            put_entry(out, entry.dir, &entry.name);
        }
        Change::Remove { entry, file } => {
            put_numbers(out, 2, &[file.0]);
            put_entry(out, entry.dir, &entry.name);
        }
        Change::Rename { from, to, file } => {
            put_numbers(out, 3, &[file.0]);
            put_entry(out, from.dir, &from.name);
            put_entry(out, to.dir, &to.name);
        }
        Change::Write { file, offset, bytes } => {
            put_numbers(out, 4, &[file.0, *offset]);
            put_bytes(out, bytes);
        }
        Change::SetLen { file, len } => put_numbers(out, 5, &[file.0, *len]),
        Change::Touch { file } => put_numbers(out, 6, &[file.0]),
    }
}

fn read_change(input: &mut Reader<'_>) -> Result<Change> {
    let tag = input.u8()?;
    let file = input.file()?;
    Ok(match tag {
        0 => Change::Create { file, entry: input.entry()?, kind: input.kind()?, mode: input.u32()? },
        1 => Change::Link { file, entry: input.entry()? },
        2 => Change::Remove { file, entry: input.entry()? },
        3 => Change::Rename { file, from: input.entry()?, to: input.entry()? },
        4 => Change::Write { file, offset: input.u64()?, bytes: Bytes::copy_from_slice(input.bytes()?) },
        5 => Change::SetLen { file, len: input.u64()? },
        6 => Change::Touch { file },
        _ => return Err(CopyError::Refused("unknown kind of change")),
    })
}
