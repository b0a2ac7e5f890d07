//! The calls that change a copy's files or make them durable. Tests inject faults and power cuts here.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{CWD, FallocateFlags, RenameFlags, SeekFrom};

#[cfg(test)]
use super::tests::power::step;
use crate::PAGE_BYTES;
use crate::reading::next_data;

/// Above this many files or directories, one `syncfs` replaces their individual syncs. It also waits for unrelated data.
pub(super) const SINGLE_SYNCS_MAX: usize = 256;

/// A call that is about to be made.
#[cfg_attr(not(test), expect(dead_code, reason = "only the simulated disk reads the fields"))]
pub(super) enum Step<'a> {
    Change,
    Sync(&'a File),
    SyncFileSystem,
    Replaced(&'a Path),
}

#[cfg(not(test))]
fn step(_: Step<'_>) -> io::Result<()> {
    Ok(())
}

pub(super) fn write_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    step(Step::Change)?;
    file.write_all_at(bytes, offset)
}

/// Frees the pages that `zeros` cover, which start at a page and end at one or at the end of the file.
pub(super) fn write_hole(file: &File, zeros: &[u8], offset: u64) -> io::Result<()> {
    step(Step::Change)?;
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    let len = zeros.len() as u64;
    match rustix::io::retry_on_intr(|| rustix::fs::fallocate(file, flags, offset, len.next_multiple_of(PAGE_BYTES))) {
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => data_in(file, offset..offset + len)
            .try_for_each(|data| file.write_all_at(&zeros[..(data.end - data.start) as usize], data.start)),
        done => Ok(done?),
    }
}

pub(super) fn set_len(file: &File, len: u64) -> io::Result<()> {
    step(Step::Change)?;
    file.set_len(len)
}

pub(super) fn sync_data(file: &File) -> io::Result<()> {
    step(Step::Sync(file))?;
    file.sync_data()
}

pub(super) fn sync_dir(dir: &File) -> io::Result<()> {
    step(Step::Sync(dir))?;
    dir.sync_all()
}

pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_dir(&File::open(parent.unwrap_or(Path::new(".")))?)
}

/// Syncs the file system of `dir`. Reports the write errors since `dir` was opened.
pub(super) fn sync_file_system(dir: &File) -> io::Result<()> {
    step(Step::SyncFileSystem)?;
    Ok(rustix::fs::syncfs(dir)?)
}

/// Replaces a file atomically and durably.
pub(super) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    step(Step::Change)?;
    dhow_files::write(path, bytes, dhow_files::Access::Private)?;
    step(Step::Replaced(path))
}

/// Renames durably. Fails if `to` exists.
pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    step(Step::Change)?;
    match rustix::fs::renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // NFS and older ZFS lack the flag. A plain rename replaces at most an empty directory.
        Err(rustix::io::Errno::INVAL) => std::fs::rename(from, to)?,
        done => done?,
    }
    sync_parent(to)?;
    sync_parent(from)
}

/// Treats the removal of something that does not exist as a success.
pub(super) fn removed(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Returns the parts of a range that are not in a hole.
pub(super) fn data_in(file: &File, mut range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    std::iter::from_fn(move || {
        let start = next_data(file, range.start).filter(|start| range.contains(start))?;
        let hole = rustix::fs::seek(file, SeekFrom::Hole(start)).ok().filter(|hole| *hole > start);
        range.start = hole.map_or(range.end, |hole| hole.min(range.end));
        Some(start..range.start)
    })
}
