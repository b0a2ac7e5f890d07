//! The checksums of a directory with unpacked files. All calls block.
//!
//! The stored form is `dhowsums`, a format byte, the entries, and the CRC-32C of all that. An entry is its kind (1 byte),
//! its length (8), its CRC-32C (4), and its path with a zero byte. Numbers are little-endian.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use dhow_files::{Origin, Pace, is_damage, read_pieces};

const HEADER: &[u8] = b"dhowsums\x01";

/// The entries of a directory by their relative paths, each after its parent.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Checksums(pub(super) Vec<(PathBuf, Sum)>);

/// The expected state of one entry. A link's content is its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sum {
    pub(super) kind: Kind,
    len: u64,
    crc: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    File = 0,
    Directory = 1,
    Link = 2,
}

#[derive(Debug)]
pub(super) enum Fault {
    /// The entry with this relative path differs, is missing, or cannot be read.
    Damaged(PathBuf),
    Io(io::Error),
}

impl Fault {
    fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| {
            let is_missing = matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory);
            if is_missing || is_damage(&error) { Self::Damaged(path.to_owned()) } else { Self::Io(error) }
        }
    }
}

impl Checksums {
    /// Reads files that were just unpacked. The page cache has what was written, whatever the disk has made of it.
    pub(crate) fn of_new(root: &Path) -> io::Result<Self> {
        Self::of(root, Origin::Cache, &mut |_| Ok(())).map_err(|fault| match fault {
            Fault::Damaged(path) => io::Error::other(format!("the unpacked file {path:?} cannot be read")),
            Fault::Io(error) => error,
        })
    }

    pub(super) fn of(root: &Path, origin: Origin, pace: Pace<'_>) -> Result<Self, Fault> {
        let mut entries = Vec::new();
        let mut pending = vec![PathBuf::new()];
        while let Some(dir) = pending.pop() {
            for entry in fs::read_dir(root.join(&dir)).map_err(Fault::at(&dir))? {
                let path = dir.join(entry.map_err(Fault::at(&dir))?.file_name());
                let sum = Sum::of(&root.join(&path), origin, pace).map_err(Fault::at(&path))?;
                if sum.kind == Kind::Directory {
                    pending.push(path.clone());
                }
                entries.push((path, sum));
            }
        }
        Ok(Self(entries))
    }

    /// Compares a directory on the disk, up to the first damaged entry.
    pub(super) fn verify(&self, root: &Path, pace: Pace<'_>) -> Result<(), Fault> {
        self.0.iter().try_for_each(|(path, sum)| sum.verify(root, path, pace))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = HEADER.to_vec();
        for (path, sum) in &self.0 {
            bytes.push(sum.kind as u8);
            bytes.extend(sum.len.to_le_bytes());
            bytes.extend(sum.crc.to_le_bytes());
            bytes.extend(path.as_os_str().as_bytes());
            bytes.push(0);
        }
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// Returns `None` for bytes that are damaged, incomplete or of another format.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk()?;
        let mut rest = body.strip_prefix(HEADER).filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*crc))?;
        let mut entries = Vec::new();
        while let Some((kind, fields)) = rest.split_first() {
            let kind = *[Kind::File, Kind::Directory, Kind::Link].get(usize::from(*kind))?;
            let (len, fields) = fields.split_first_chunk()?;
            let (crc, fields) = fields.split_first_chunk()?;
            let end = fields.iter().position(|byte| *byte == 0)?;
            let sum = Sum { kind, len: u64::from_le_bytes(*len), crc: u32::from_le_bytes(*crc) };
            entries.push((OsStr::from_bytes(&fields[..end]).into(), sum));
            rest = &fields[end + 1..];
        }
        Some(Self(entries))
    }
}

impl Sum {
    fn of(path: &Path, origin: Origin, pace: Pace<'_>) -> io::Result<Self> {
        pace(0)?;
        let found = path.symlink_metadata()?;
        let mut sum = Self { kind: Kind::File, len: 0, crc: 0 };
        if found.is_dir() {
            sum.kind = Kind::Directory;
        } else if found.is_symlink() {
            sum.kind = Kind::Link;
            sum.add(path.read_link()?.as_os_str().as_bytes());
        } else if found.is_file() {
            read_pieces(path, origin, &mut |piece| {
                sum.add(piece);
                pace(piece.len() as u64)
            })?;
        } else {
            // Images have no other kinds, and opening a pipe would block.
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(sum)
    }

    fn add(&mut self, bytes: &[u8]) {
        self.len += bytes.len() as u64;
        self.crc = crc32c::crc32c_append(self.crc, bytes);
    }

    pub(super) fn verify(self, root: &Path, path: &Path, pace: Pace<'_>) -> Result<(), Fault> {
        let found = Self::of(&root.join(path), Origin::Disk, pace).map_err(Fault::at(path))?;
        if found == self { Ok(()) } else { Err(Fault::Damaged(path.to_owned())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_stays_readable_and_no_part_of_it_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a"), "123456789").unwrap();
        let sums = Checksums::of_new(dir.path()).unwrap();
        let stored = sums.encode();
        assert_eq!(stored[..stored.len() - 4], *b"dhowsums\x01\0\x09\0\0\0\0\0\0\0\x83\x92\x06\xe3a\0");
        assert_eq!(Checksums::decode(&stored), Some(sums));
        for at in 0..stored.len() {
            let mut flipped = stored.clone();
            flipped[at] ^= 1;
            assert!(Checksums::decode(&stored[..at]).is_none() && Checksums::decode(&flipped).is_none(), "{at}");
        }
    }
}
