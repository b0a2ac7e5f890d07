//! Walks a directory tree.

use std::fs::{File, Metadata, ReadDir};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::{self as sys, Mode, OFlags};

/// Directories in one another that are looked into, each of which is open meanwhile. Programs have some ten; what lies deeper
/// is told as an error.
const DEPTH_MAX: usize = 100;

/// Everything below a directory, links not followed, whoever puts them there meanwhile. What vanishes is left out, as is all of a
/// directory that was never made; what cannot be looked into is an error.
pub fn walk(root: &Path) -> impl Iterator<Item = io::Result<Metadata>> + use<> {
    let mut first = Some(File::open(root).and_then(read));
    let mut open: Vec<(File, ReadDir)> = Vec::new();
    std::iter::from_fn(move || {
        loop {
            match first.take() {
                Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => return Some(Err(error)),
                found => open.extend(found.into_iter().flatten()),
            }
            let depth = open.len();
            let (dir, entries) = open.last_mut()?;
            let Some(entry) = entries.next() else {
                open.pop();
                continue;
            };
            let found = entry.and_then(|entry| {
                let meta = entry.metadata()?;
                if meta.is_dir() && depth == DEPTH_MAX {
                    return Err(io::Error::other(format!("directories are nested more than {DEPTH_MAX} levels deep")));
                }
                let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let below = || read(sys::openat(&*dir, entry.file_name(), flags, Mode::empty())?.into());
                let below = meta.is_dir().then(below).transpose()?;
                Ok((meta, below))
            });
            match found {
                Ok((meta, below)) => {
                    open.extend(below);
                    return Some(Ok(meta));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Some(Err(error)),
            }
        }
    })
}

/// What is in a directory, with the directory itself: by its path, another one might be found.
fn read(dir: File) -> io::Result<(File, ReadDir)> {
    let entries = std::fs::read_dir(format!("/proc/self/fd/{}", dir.as_raw_fd()))?;
    Ok((dir, entries))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;
    use std::path::PathBuf;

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
        let (root, inner) = (dir.path().join("root"), dir.path().join("root/a/b"));
        std::fs::create_dir_all(&inner).unwrap();
        let wanted = std::fs::metadata(&inner).unwrap().ino();
        let mut found = walk(&root);
        assert!(found.next().unwrap().unwrap().is_dir());
        std::fs::rename(root.join("a"), root.join("z")).unwrap();
        std::os::unix::fs::symlink("..", root.join("a")).unwrap();
        assert_eq!(found.next().unwrap().unwrap().ino(), wanted);
    }

    #[test]
    fn what_lies_too_deep_is_told() {
        let dir = tempfile::tempdir().unwrap();
        let deep = |depth: usize| dir.path().join(PathBuf::from_iter(vec!["d"; depth]));
        std::fs::create_dir_all(deep(DEPTH_MAX - 1)).unwrap();
        assert!(walk(dir.path()).all(|found| found.is_ok()));
        std::fs::create_dir_all(deep(DEPTH_MAX)).unwrap();
        assert!(walk(dir.path()).last().unwrap().is_err());
    }
}
