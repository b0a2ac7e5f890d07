//! Safe access to files below a directory that other processes can write to.
//!
//! Such a process can replace any entry with a symlink between a check and its use. Every entry found here is therefore
//! held open, and each path component is resolved relative to the previous one. Symlinks are followed manually, and
//! none may escape the directory.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self as sys, FileType, Mode, OFlags};
use rustix::io::Errno;

/// Links on one way, as in Linux.
const LINKS_MAX: usize = 40;
/// Names the file or directory itself, and asks for no right to read it.
const PLACE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// A file or directory that stays the same one while this lives, whatever takes its name.
#[derive(Debug)]
pub struct Found(OwnedFd);

impl Found {
    /// What `below` names in the directory `root`, or `root` itself if it is empty. `root` is trusted, links on the way to
    /// it too. A way that leads out of it fails with [`io::ErrorKind::CrossesDevices`], as `openat2` has it
    /// (`RESOLVE_BENEATH`).
    pub fn open(root: &Path, below: &Path) -> io::Result<Self> {
        find(root, below, false)
    }

    /// The same, with the directories made that are not there.
    pub fn make(root: &Path, below: &Path) -> io::Result<Self> {
        find(root, below, true)
    }

    /// A path for those who take nothing else. It leads here as long as this lives.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/self/fd/{}", self.0.as_raw_fd()))
    }

    /// Whether it is a directory.
    pub fn is_dir(&self) -> io::Result<bool> {
        Ok(kind(&self.0)? == FileType::Directory)
    }

    /// Whether it is an ordinary file.
    pub fn is_file(&self) -> io::Result<bool> {
        Ok(kind(&self.0)? == FileType::RegularFile)
    }
}

impl AsFd for Found {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn find(root: &Path, below: &Path, make: bool) -> io::Result<Found> {
    let mut at = sys::open(root, PLACE, Mode::empty())?;
    // Where `..` leads back to, and the steps that are still to be taken, the next one last.
    let mut above = Vec::new();
    let mut steps = Vec::new();
    add(&mut steps, below)?;
    let mut links = 0;
    while let Some(step) = steps.pop() {
        let Some(name) = step else {
            at = above.pop().ok_or(Errno::XDEV)?;
            continue;
        };
        let next = match sys::openat(&at, &name, PLACE | OFlags::NOFOLLOW, Mode::empty()) {
            Err(Errno::NOENT) if make => {
                match sys::mkdirat(&at, &name, Mode::from_raw_mode(0o755)) {
                    Ok(()) | Err(Errno::EXIST) => {}
                    Err(error) => return Err(error.into()),
                }
                sys::openat(&at, &name, PLACE | OFlags::NOFOLLOW, Mode::empty())?
            }
            next => next?,
        };
        if kind(&next)? == FileType::Symlink {
            links += 1;
            if links > LINKS_MAX {
                return Err(Errno::LOOP.into());
            }
            let target = sys::readlinkat(&next, "", Vec::new())?;
            add(&mut steps, Path::new(&OsString::from_vec(target.into_bytes())))?;
            continue;
        }
        above.push(std::mem::replace(&mut at, next));
    }
    Ok(Found(at))
}

/// Adds the steps of a way that go before the others: a name, or nothing for one up.
fn add(steps: &mut Vec<Option<OsString>>, way: &Path) -> io::Result<()> {
    for part in way.components().rev() {
        match part {
            Component::Normal(name) => steps.push(Some(name.to_owned())),
            Component::ParentDir => steps.push(None),
            Component::CurDir => {}
            Component::RootDir | Component::Prefix(_) => return Err(Errno::XDEV.into()),
        }
    }
    Ok(())
}

fn kind(fd: &OwnedFd) -> io::Result<FileType> {
    Ok(FileType::from_raw_mode(sys::fstat(fd)?.st_mode))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::sync::atomic::{AtomicBool, Ordering};

    fn tree() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir_all(root.join("a/b")).unwrap();
        fs::write(root.join("a/file"), "inside").unwrap();
        fs::write(dir.path().join("secret"), "outside").unwrap();
        for (target, name) in [
            ("a/b", "in"),
            ("b/../file", "a/to-file"),
            ("..", "up"),
            ("a/../..", "far-up"),
            ("/etc", "absolute"),
            ("../../secret", "a/out"),
            ("loop", "loop"),
            ("gone", "dangling"),
        ] {
            symlink(target, root.join(name)).unwrap();
        }
        dir
    }

    #[test]
    fn links_are_followed_inside_and_never_lead_out() {
        let dir = tree();
        let root = dir.path().join("root");
        for (below, found) in
            [("", "dir"), ("a/b", "dir"), ("in", "dir"), ("a/to-file", "file"), ("in/../file", "file")]
        {
            let open = Found::open(&root, Path::new(below)).unwrap();
            assert_eq!((open.is_dir().unwrap(), open.is_file().unwrap()), (found == "dir", found == "file"), "{below}");
        }
        for below in ["..", "up", "up/secret", "far-up", "absolute", "/etc", "a/out", "in/../../.."] {
            for found in [Found::open(&root, Path::new(below)), Found::make(&root, Path::new(below))] {
                assert_eq!(found.unwrap_err().kind(), io::ErrorKind::CrossesDevices, "{below}");
            }
        }
        let kind = |below: &str| Found::open(&root, Path::new(below)).unwrap_err().kind();
        assert_eq!(kind("dangling"), io::ErrorKind::NotFound);
        assert_eq!(kind("a/file/x"), io::ErrorKind::NotADirectory);
        assert_eq!(Found::open(&root, Path::new("loop")).unwrap_err().raw_os_error(), Some(Errno::LOOP.raw_os_error()));
    }

    #[test]
    fn what_is_missing_is_made_inside() {
        let dir = tree();
        let root = dir.path().join("root");
        for below in ["new/deep", "in/made", "dangling/x"] {
            assert!(Found::make(&root, Path::new(below)).unwrap().is_dir().unwrap(), "{below}");
        }
        assert!(root.join("new/deep").is_dir() && root.join("a/b/made").is_dir() && root.join("gone/x").is_dir());
        assert!(Found::make(&root, Path::new("a/file")).unwrap().is_file().unwrap(), "a file is what it is");
    }

    #[test]
    fn what_was_found_stays_whatever_takes_its_name() {
        let dir = tree();
        let root = dir.path().join("root");
        let file = Path::new("a/file");
        let open = Found::open(&root, Path::new("a")).unwrap();
        let found = Found::open(&root, file).unwrap();
        fs::rename(root.join("a"), root.join("z")).unwrap();
        symlink("../..", root.join("a")).unwrap();
        assert_eq!(fs::read_to_string(open.path().join("file")).unwrap(), "inside");
        assert_eq!(fs::read_to_string(found.path()).unwrap(), "inside");
    }

    /// Somebody swaps a directory for a link that leads out, again and again.
    #[test]
    fn a_race_cannot_be_won() {
        let dir = tree();
        let root = dir.path().join("root");
        fs::create_dir(dir.path().join("file")).unwrap();
        let done = AtomicBool::new(false);
        std::thread::scope(|threads| {
            threads.spawn(|| {
                symlink("..", root.join("evil")).unwrap();
                while !done.load(Ordering::Relaxed) {
                    for (from, to) in [("a", "away"), ("evil", "a"), ("a", "evil"), ("away", "a")] {
                        fs::rename(root.join(from), root.join(to)).unwrap();
                    }
                }
            });
            for _ in 0..20_000 {
                if let Ok(found) = Found::open(&root, Path::new("a/file")) {
                    assert!(found.is_file().unwrap(), "the one outside is a directory");
                }
            }
            done.store(true, Ordering::Relaxed);
        });
    }
}
