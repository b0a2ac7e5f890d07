//! Walks a directory tree of any depth and width, with a bounded number of descriptors.

use std::collections::VecDeque;
use std::ffi::CStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{self as sys, AtFlags, Dir, DirEntry, FileType, Mode, OFlags, SeekFrom, Stat};
use rustix::io::Errno;

/// Nested directories that are open at a time. Those above them are closed, and opened again on the way back.
const OPEN_MAX: usize = 100;

const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// Returns the metadata of each of the [`Entries`] below a directory.
pub fn walk(root: &Path) -> impl Iterator<Item = io::Result<Metadata>> + use<> {
    let mut entries = Entries::new(root);
    let all = std::iter::from_fn(move || Some(entries.next_entry()?.and_then(|entry| entry.metadata())));
    all.filter(|found| !found.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound))
}

/// The names below a directory, which others may be changing. No link is followed, and a missing root is empty.
#[derive(Debug)]
pub struct Entries {
    /// The directory to read next: the root, or the one that was returned last.
    entering: Option<rustix::io::Result<Dir>>,
    /// The innermost directories, each with the position of its next entry.
    open: VecDeque<(Dir, u64)>,
    closed: Vec<Closed>,
}

#[derive(Debug)]
struct Closed {
    /// Device and inode number.
    id: (u64, u64),
    position: u64,
}

/// A name in an open directory.
#[derive(Debug)]
pub struct Entry<'a> {
    pub dir: BorrowedFd<'a>,
    pub kind: FileType,
    listed: DirEntry,
}

impl Entry<'_> {
    /// Returns the name, which is one path component.
    pub fn name(&self) -> &CStr {
        self.listed.file_name()
    }

    /// Describes the named object. `None` if it has vanished.
    pub fn stat(&self) -> io::Result<Option<Stat>> {
        match sys::statat(self.dir, self.name(), AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => Ok(None),
            stat => Ok(Some(stat?)),
        }
    }

    fn metadata(&self) -> io::Result<Metadata> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        File::from(sys::openat(self.dir, self.name(), flags, Mode::empty())?).metadata()
    }
}

impl Entries {
    /// Starts a walk.
    pub fn new(root: &Path) -> Self {
        let entering = Some(sys::open(root, DIRECTORY, Mode::empty()).and_then(Dir::new));
        Self { entering, open: VecDeque::new(), closed: Vec::new() }
    }

    /// Returns the next name; a directory comes before its contents. An error stands for a part that cannot be read, and
    /// the walk can go on after it.
    pub fn next_entry(&mut self) -> Option<io::Result<Entry<'_>>> {
        self.advance().transpose()
    }

    fn advance(&mut self) -> io::Result<Option<Entry<'_>>> {
        self.enter()?;
        let listed = loop {
            let Some((dir, position)) = self.open.back_mut() else { return Ok(None) };
            match dir.read().transpose()? {
                None => self.leave()?,
                Some(listed) if [c".", c".."].contains(&listed.file_name()) => {}
                Some(listed) => {
                    *position = listed.offset().cast_unsigned();
                    break listed;
                }
            }
        };
        let (dir, _) = self.open.back().expect("the entry was read from it");
        let mut entry = Entry { dir: dir.fd()?, kind: listed.file_type(), listed };
        if entry.kind == FileType::Unknown {
            entry.kind = entry.stat()?.map_or(FileType::Unknown, |stat| FileType::from_raw_mode(stat.st_mode));
        }
        if entry.kind == FileType::Directory {
            self.entering = match sys::openat(entry.dir, entry.name(), DIRECTORY | OFlags::NOFOLLOW, Mode::empty()) {
                // Something else has taken its name.
                Err(Errno::NOTDIR | Errno::LOOP) => None,
                opened => Some(opened.and_then(Dir::new)),
            };
        }
        Ok(Some(entry))
    }

    fn enter(&mut self) -> io::Result<()> {
        match self.entering.take() {
            None | Some(Err(Errno::NOENT)) => return Ok(()),
            Some(dir) => self.open.push_back((dir?, 0)),
        }
        if self.open.len() > OPEN_MAX {
            let (dir, position) = &self.open[0];
            let id = id(&dir.fd()?.try_clone_to_owned()?.into())?;
            self.closed.push(Closed { id, position: *position });
            self.open.pop_front();
        }
        Ok(())
    }

    fn leave(&mut self) -> io::Result<()> {
        if let Some((dir, _)) = self.open.pop_back()
            && self.open.is_empty()
            && let Some(closed) = self.closed.pop()
        {
            let parent = File::from(sys::openat(dir.fd()?, c"..", DIRECTORY, Mode::empty())?);
            if id(&parent)? != closed.id {
                return Err(io::Error::other("a deeply nested directory was moved while it was being read"));
            }
            sys::seek(&parent, SeekFrom::Start(closed.position))?;
            self.open.push_back((Dir::new(parent)?, closed.position));
        }
        Ok(())
    }
}

fn id(dir: &File) -> io::Result<(u64, u64)> {
    dir.metadata().map(|meta| (meta.dev(), meta.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_is_seen_once_and_no_link_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        std::fs::create_dir(dir.path().join("c")).unwrap();
        for file in ["a/b/1", "a/2", "3"] {
            std::fs::write(dir.path().join(file), file).unwrap();
        }
        std::os::unix::fs::symlink(dir.path(), dir.path().join("c/loop")).unwrap();
        let count = |of: fn(&Metadata) -> bool| walk(dir.path()).map(Result::unwrap).filter(of).count();
        assert_eq!((count(Metadata::is_dir), count(Metadata::is_file), count(Metadata::is_symlink)), (3, 3, 1));
        assert_eq!(walk(&dir.path().join("never")).count(), 0);
    }

    #[test]
    fn what_takes_the_place_of_a_directory_is_not_looked_into() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        let inner = dir.path().join("root/a/b");
        std::fs::create_dir_all(&inner).unwrap();
        let wanted = std::fs::metadata(&inner).unwrap().ino();
        let mut found = walk(&root);
        assert!(found.next().unwrap().unwrap().is_dir());
        std::fs::rename(root.join("a"), root.join("z")).unwrap();
        std::os::unix::fs::symlink("..", root.join("a")).unwrap();
        assert_eq!(found.next().unwrap().unwrap().ino(), wanted);
    }

    #[test]
    fn a_deep_tree_is_seen_once_with_few_descriptors() {
        for root in [tempfile::tempdir().unwrap(), tempfile::tempdir_in("/dev/shm").unwrap()] {
            let mut dir = root.path().to_owned();
            for level in 0..3 * OPEN_MAX {
                let below = dir.join(level.to_string());
                std::fs::write(dir.join("before"), "").unwrap();
                std::fs::create_dir(&below).unwrap();
                std::fs::create_dir(dir.join("after")).unwrap();
                dir = below;
            }
            let mut entries = Entries::new(root.path());
            let mut seen = std::collections::BTreeSet::new();
            while let Some(entry) = entries.next_entry() {
                assert!(seen.insert(entry.unwrap().metadata().unwrap().ino()));
                assert!(entries.open.len() <= OPEN_MAX);
            }
            assert_eq!(seen.len(), 9 * OPEN_MAX);
        }
    }

    #[test]
    fn a_walk_does_not_follow_a_moved_directory_out_of_its_root() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        std::fs::create_dir_all(root.join("d/".repeat(2 * OPEN_MAX))).unwrap();
        let mut found = walk(&root);
        found.nth(2 * OPEN_MAX - 1).unwrap().unwrap();
        std::fs::rename(root.join("d/d"), dir.path().join("outside")).unwrap();
        assert_eq!(found.map(|found| found.is_ok()).collect::<Vec<_>>(), [false]);
    }
}
