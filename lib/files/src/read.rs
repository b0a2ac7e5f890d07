//! Reads files past the page cache, which can hide damage on the disk for as long as the machine runs.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};

/// The alignment of buffers and lengths that direct reads need.
const ALIGNMENT: usize = 4096;
/// Maximum size of one read. Other users of a slow disk wait behind it.
const PIECE_BYTES_MAX: usize = 256 << 10;

/// A callback that gets the size of each read. It may sleep, and stops the reading with an error.
pub type Pace<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// The origin of the bytes that [`read_pieces`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The page cache, if it has them.
    Cache,
    Disk,
}

/// Tells whether a failed read means that stored data is lost. ext4 and XFS report damaged metadata as `EUCLEAN` or
/// `EBADMSG`.
pub fn is_damage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::UCLEAN | Errno::BADMSG))
}

/// Passes the content of a file to `each`, in order.
pub fn read_pieces(path: &Path, origin: Origin, each: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut file = File::open(path)?;
    let len = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
    let size = len.clamp(1, PIECE_BYTES_MAX).next_multiple_of(ALIGNMENT);
    let mut memory = vec![0; size + ALIGNMENT];
    let start = memory.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    let buffer = &mut memory[start..start + size];
    // Unlike dropping the cached pages, a direct read also works for pages that are mapped, and slows no other reader.
    let mut is_direct = origin == Origin::Disk && fcntl_setfl(&file, OFlags::DIRECT).is_ok();
    if origin == Origin::Disk && !is_direct {
        let _unsupported = fadvise(&file, 0, None, Advice::DontNeed);
    }
    loop {
        match file.read(buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => each(&buffer[..read])?,
            // Some file systems need a larger alignment, or refuse the unaligned offset at the end of a file.
            Err(error) if is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                fcntl_setfl(&file, OFlags::empty())?;
                let _unsupported = fadvise(&file, 0, None, Advice::DontNeed);
                is_direct = false;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Tells whether the disk returns a file with this SHA-256, in hex. An unreadable file does not have it.
pub fn has_digest(path: &Path, expected: &str, pace: Pace<'_>) -> io::Result<bool> {
    let mut hash = Sha256::new();
    let read = read_pieces(path, Origin::Disk, &mut |piece| {
        hash.update(piece);
        pace(piece.len() as u64)
    });
    match read {
        Err(error) if is_damage(&error) => Ok(false),
        read => read.map(|()| hex::encode(hash.finalize()) == expected),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_any_length_are_read_whole() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        for len in [0, 1, ALIGNMENT, PIECE_BYTES_MAX + 7] {
            std::fs::write(&path, Vec::from_iter((0..len).map(|at| (at % 251) as u8))).unwrap();
            let expected = crate::sha256(&path).unwrap();
            assert!(has_digest(&path, &expected, &mut |_| Ok(())).unwrap(), "{len}");
            assert!(!has_digest(&path, "00", &mut |_| Ok(())).unwrap(), "{len}");
        }
    }
}
