//! Finds the descriptors of this process through which a moved file can still be written.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{self as sys, AtFlags, FileType, Mode, OFlags, StatxFlags};
use rustix::io::Errno;

use crate::paths::{Place, path_of, trimmed};

/// The ways to reach an object.
pub(super) enum Reach {
    /// It is a closed file with one name.
    Name,
    /// It is an open file with one name, or a directory.
    Descriptors { writers: Vec<Writer>, is_dir: bool },
    /// Another name or an open directory allows further descriptors.
    Unknown,
}

/// A descriptor that was open for writing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Writer {
    /// Its entry in `/proc`.
    link: PathBuf,
    file: Identity,
    pub(super) name: String,
}

/// A file's inode number and time of birth. The numbers of descriptors and inodes are both reused at once.
type Identity = (u64, i64, u32);

impl Reach {
    /// Blocks.
    pub(super) fn of(dir: BorrowedFd<'_>, path: &Path) -> io::Result<Self> {
        let place = Place::find(dir, trimmed(path))?;
        let file = sys::openat(&place, &place.name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())?;
        let stat = sys::fstat(&file)?;
        let own = path_of(file.as_fd());
        let is_dir = FileType::from_raw_mode(stat.st_mode) == FileType::Directory;
        if stat.st_nlink > 1 && !is_dir {
            return Ok(Self::Unknown);
        }
        let target = own.read_link()?;
        let mut writers = Vec::new();
        let mut is_open = false;
        for entry in std::fs::read_dir("/proc/self/fd")? {
            let link = entry?.path();
            // Paths are compared, because `stat` could wait for another Pod's file server.
            let Some(path) = link.read_link().ok().filter(|path| link != own && path.starts_with(&target)) else {
                continue;
            };
            if link.is_dir() {
                return Ok(Self::Unknown);
            }
            is_open = true;
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            writers.extend(written_by(&link)?.map(|file| Writer { link, file, name }));
        }
        Ok(if is_open || is_dir { Self::Descriptors { writers, is_dir } } else { Self::Name })
    }
}

impl Writer {
    pub(super) fn writes(&self, inode: u64) -> bool {
        self.file.0 == inode
    }

    pub(super) fn is_open(&self) -> bool {
        written_by(&self.link).map_or(true, |file| file == Some(self.file))
    }
}

/// Returns `None` if a descriptor is closed or read-only. Never asks a file server.
fn written_by(link: &Path) -> Result<Option<Identity>, Errno> {
    let identify = || {
        // The mode of the link is that of the descriptor.
        let writes = Mode::from_raw_mode(sys::lstat(link)?.st_mode).contains(Mode::WUSR);
        let file = sys::statx(sys::CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO | StatxFlags::BTIME)?;
        Ok(writes.then_some((file.stx_ino, file.stx_btime.tv_sec, file.stx_btime.tv_nsec)))
    };
    match identify() {
        Err(Errno::NOENT) => Ok(None),
        other => other,
    }
}
