//! Resolves a guest's path to a directory and a name in it, by the rules of `wasmtime-wasi`.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Component, Path, PathBuf};

use dhow_files::Found;
use rustix::fs::{self as sys, AtFlags, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;

/// Symbolic links that one path may pass, as in Linux. Beyond it, the operation fails with `ELOOP`.
pub(crate) const LINKS_MAX: usize = 40;

/// The last component of a path, and the directory that holds it.
pub(crate) struct Place<'a> {
    base: BorrowedFd<'a>,
    /// `None` if the directory is `base`.
    below: Option<OwnedFd>,
    parent: PathBuf,
    /// `.` if the path can only name a directory, which is then the one that is open.
    pub(crate) name: OsString,
}

impl<'a> Place<'a> {
    /// Opens the directory. A path that leaves `base` fails with `EPERM`.
    pub(crate) fn find(base: BorrowedFd<'a>, path: &Path) -> io::Result<Self> {
        let bytes = path.as_os_str().as_bytes();
        let mut components = path.components();
        let (parent, name) = match components.next_back() {
            None => return Err(Errno::NOENT.into()),
            Some(Component::Normal(name)) if !has_trailing_slash(path) && !bytes.ends_with(b"/.") => {
                (components.as_path(), name)
            }
            Some(_) => (path, OsStr::new(".")),
        };
        let below = if parent.as_os_str().is_empty() { None } else { Some(open_dir(base, parent)?) };
        Ok(Self { base, below, parent: parent.to_owned(), name: name.to_owned() })
    }

    /// Finds the place that `path` leads to, which is not a symbolic link and need not exist.
    pub(crate) fn follow(base: BorrowedFd<'a>, path: &Path) -> io::Result<Self> {
        let mut place = Self::find(base, path)?;
        for _ in 0..LINKS_MAX {
            match place.link_target()? {
                Some(target) => place = Self::find(base, &target)?,
                None => return Ok(place),
            }
        }
        Err(Errno::LOOP.into())
    }

    /// Returns the path, from the base, that the name links to.
    pub(crate) fn link_target(&self) -> io::Result<Option<PathBuf>> {
        match sys::readlinkat(self, &self.name, Vec::new()) {
            Ok(target) => Ok(Some(self.parent.join(OsString::from_vec(target.into_bytes())))),
            Err(Errno::INVAL | Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Describes the named object, without following a link. `None` if the name does not exist.
    pub(crate) fn stat(&self) -> io::Result<Option<Stat>> {
        match sys::statat(self, &self.name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => Ok(Some(stat)),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

impl AsFd for Place<'_> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.below.as_ref().map_or(self.base, AsFd::as_fd)
    }
}

pub(crate) fn has_trailing_slash(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(b"/")
}

/// Removes trailing slashes.
pub(crate) fn trimmed(path: &Path) -> &Path {
    let mut bytes = path.as_os_str().as_bytes();
    while let [rest @ .., b'/'] = bytes
        && !rest.is_empty()
    {
        bytes = rest;
    }
    Path::new(OsStr::from_bytes(bytes))
}

/// Returns a path that leads to an open file, whatever its names are.
pub(crate) fn path_of(file: BorrowedFd<'_>) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

fn open_dir(base: BorrowedFd<'_>, path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let opened =
        match sys::openat2(base, path, flags, Mode::empty(), ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS) {
            // An old kernel, a seccomp filter, or a concurrent rename.
            Err(Errno::NOSYS | Errno::PERM | Errno::AGAIN) => {
                Found::open(&path_of(base), path).and_then(|found| Ok(sys::open(found.path(), flags, Mode::empty())?))
            }
            opened => opened.map_err(io::Error::from),
        };
    opened.map_err(|error| if error.kind() == io::ErrorKind::CrossesDevices { Errno::PERM.into() } else { error })
}
