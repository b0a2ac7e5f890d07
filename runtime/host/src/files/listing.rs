//! Reads a directory for all versions of WASI. The listing of `wasmtime-wasi` would count toward no limit.

use std::fs::File;

use rustix::fs::{AtFlags, Dir, DirEntry, FileType, Mode, OFlags, openat, statat};
use rustix::io::{Errno, Result};

/// A name and its type.
pub(crate) type Entry = (String, FileType);

/// Returns all entries but `.` and `..`. Blocks, and fails with `ENOMEM` at the container's memory limit.
pub(crate) fn read(dir: &File) -> Result<Vec<Result<Entry>>> {
    // A preopened directory is an `O_PATH` descriptor, which cannot be read.
    let readable = openat(dir, ".", OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    let mut entries = Vec::new();
    for entry in Dir::new(readable)? {
        if dhow_heap::is_over_limit() {
            return Err(Errno::NOMEM);
        }
        entries.extend(entry.and_then(|entry| describe(dir, &entry)).transpose());
    }
    Ok(entries)
}

fn describe(dir: &File, entry: &DirEntry) -> Result<Option<Entry>> {
    let name = entry.file_name().to_str().map_err(|_| Errno::ILSEQ)?;
    if [".", ".."].contains(&name) {
        return Ok(None);
    }
    // Not every file system tells the type along with the name.
    let kind = match entry.file_type() {
        FileType::Unknown => match statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            // It was removed meanwhile.
            Err(Errno::NOENT) => return Ok(None),
            stat => FileType::from_raw_mode(stat?.st_mode),
        },
        known => known,
    };
    Ok(Some((name.to_owned(), kind)))
}
