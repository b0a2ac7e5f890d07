//! Small files that survive being emptied, truncated, removed or hit by a flipped bit, because `NAME.copy` has their content with a checksum.
//!
//! The file itself stays plain, so that earlier releases can read and replace it. A replaced file wins over its copy,
//! unless it differs in only one bit.

use std::io;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use crate::Access;

/// The first byte of a copy. The content's SHA-256 and the content follow.
const FORMAT: u8 = 1;
const HEAD_BYTES: usize = 33;

/// Writes a file and its copy.
pub fn write(path: &Path, bytes: &[u8], access: Access) -> io::Result<()> {
    // The copy is first, or a shorter content could look truncated after a power cut.
    crate::write(&copy_of(path), &encode(bytes), access)?;
    crate::write_verified(path, bytes, access)
}

/// Writes new files of one directory and their copies, as [`crate::write_all`] does.
pub fn write_all(dir: &Path, files: &[(&str, &[u8], Access)]) -> io::Result<()> {
    let copies: Vec<_> =
        files.iter().map(|(name, bytes, access)| (format!("{name}.copy"), encode(bytes), *access)).collect();
    let copies = copies.iter().map(|(name, bytes, access)| (name.as_str(), bytes.as_slice(), *access));
    crate::write_all(dir, &files.iter().copied().chain(copies).collect::<Vec<_>>())
}

/// Reads a file, and repairs it or its copy from the other. Logs the name of a damaged file.
///
/// # Errors
///
/// If neither is usable: the error of reading the file, or `InvalidData` if `is_valid` rejects it.
pub fn read(path: &Path, access: Access, is_valid: fn(&[u8]) -> bool) -> io::Result<Vec<u8>> {
    let copy_path = copy_of(path);
    let encoded = std::fs::read(&copy_path);
    let has_no_copy = encoded.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    let encoded = encoded.unwrap_or_default();
    let copy = encoded.get(HEAD_BYTES..).filter(|copy| encode(copy) == encoded && is_valid(copy));
    let is_damaged = |bytes: &[u8]| copy.is_some_and(|copy| is_damaged_form(bytes, copy));
    let repair = |path: &Path, bytes: &[u8]| {
        let error = crate::write(path, bytes, access).err().map(tracing::field::display);
        tracing::warn!(path = %path.display(), error, "rewriting a missing, damaged or outdated file from its mirror");
    };
    match (std::fs::read(path), copy) {
        (Ok(bytes), _) if is_valid(&bytes) && !is_damaged(&bytes) => {
            if has_no_copy {
                // Not a sign of damage: earlier releases wrote no copies.
                match crate::write(&copy_path, &encode(&bytes), access) {
                    Ok(()) => tracing::info!(path = %copy_path.display(), "added a copy of an intact file"),
                    Err(error) => tracing::warn!(path = %copy_path.display(), %error, "cannot add a copy of a file"),
                }
            } else if copy != Some(bytes.as_slice()) {
                repair(&copy_path, &encode(&bytes));
            }
            Ok(bytes)
        }
        (_, Some(copy)) => {
            repair(path, copy);
            Ok(copy.to_vec())
        }
        (Ok(_), None) => {
            tracing::warn!(path = %path.display(), "a file is damaged and has no usable copy");
            Err(io::Error::new(io::ErrorKind::InvalidData, "the file is damaged and has no usable copy"))
        }
        (Err(error), None) => Err(error),
    }
}

/// Reads a public text file in the same way.
pub fn read_text(path: &Path) -> io::Result<String> {
    let bytes = read(path, Access::Public, |bytes| str::from_utf8(bytes).is_ok() && !bytes.contains(&0))?;
    String::from_utf8(bytes).map_err(io::Error::other)
}

/// Removes a file and its copy, if they exist.
pub fn remove(path: &Path) -> io::Result<()> {
    [copy_of(path), path.to_owned()].iter().filter(|path| path.exists()).try_for_each(std::fs::remove_file)
}

/// Returns true if `bytes` is `whole` without its end, or with one flipped bit.
fn is_damaged_form(bytes: &[u8], whole: &[u8]) -> bool {
    let flipped: u32 = bytes.iter().zip(whole).map(|(one, other)| (one ^ other).count_ones()).sum();
    if bytes.len() == whole.len() { flipped == 1 } else { bytes.len() < whole.len() && flipped == 0 }
}

fn copy_of(path: &Path) -> PathBuf {
    let mut copy = path.as_os_str().to_owned();
    copy.push(".copy");
    copy.into()
}

fn encode(bytes: &[u8]) -> Vec<u8> {
    [&[FORMAT][..], &Sha256::digest(bytes)[..], bytes].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn either_file_is_repaired_from_the_other() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("name");
        write(&path, b"till-12", Access::Public).unwrap();
        for damaged in [path.clone(), copy_of(&path)] {
            let whole = fs::read(&damaged).unwrap();
            let (last, cut) = whole.split_last().unwrap();
            let flipped = [cut, &[last ^ 1]].concat();
            for content in [None, Some(&whole[..0]), Some(cut), Some(&flipped), Some(&[0; 7][..])] {
                content.map_or_else(|| fs::remove_file(&damaged), |bytes| fs::write(&damaged, bytes)).unwrap();
                assert_eq!(read_text(&path).unwrap(), "till-12", "{damaged:?} {content:?}");
                assert_eq!(fs::read(&damaged).unwrap(), whole);
            }
        }
        fs::write(&path, "replaced").unwrap();
        assert_eq!(read_text(&path).unwrap(), "replaced");
        let copy = fs::read(copy_of(&path)).unwrap();
        assert_eq!((copy[0], &copy[33..]), (1, &b"replaced"[..]));
        remove(&path).unwrap();
        assert_eq!(read_text(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
