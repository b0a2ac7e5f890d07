//! Removes directories with untrusted contents.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use rustix::fs::{self as sys, AtFlags, CWD, Dir, Mode, OFlags};
use rustix::io::Errno;
use rustix::path::Arg;

/// How often a directory that was emptied may turn out not to be empty before it is given up: somebody fills it.
const SURPRISES_MAX: usize = 10_000;

/// Removes a directory with all that is in it, however deep: that of the standard library calls itself for each directory in
/// another, so that whoever makes enough of them ends the process. Links are removed, not followed. Others may remove it at the
/// same time.
pub fn remove_dir_all(path: &Path) -> io::Result<()> {
    let top = open(CWD, path)?;
    let mut names = 0;
    let mut surprises = 0;
    loop {
        let removed = match remove_level(&top, &mut names) {
            Ok(true) => continue,
            Ok(false) => sys::rmdir(path),
            Err(error) => Err(error),
        };
        match removed {
            // Somebody else removes it as well, and has moved something up, perhaps to the name of what was emptied here.
            Err(Errno::NOTEMPTY) if surprises < SURPRISES_MAX => surprises += 1,
            done => return Ok(done?),
        }
    }
}

/// Removes what is in `top`, after the directories within that have moved up; `false` if there was nothing. `names` counts the
/// names that they got.
fn remove_level(top: &OwnedFd, names: &mut u64) -> rustix::io::Result<bool> {
    let mut any = false;
    for entry in Dir::read_from(top)? {
        let entry = entry?;
        if is_dots(entry.file_name()) {
            continue;
        }
        any = true;
        match remove(top, entry.file_name(), names) {
            // Somebody else has removed it, or a part of it. What is left is found when this is done again.
            Err(Errno::NOENT) => {}
            done => done?,
        }
    }
    Ok(any)
}

fn remove(top: &OwnedFd, name: &CStr, names: &mut u64) -> rustix::io::Result<()> {
    if remove_file(top, name)? {
        return Ok(());
    }
    let dir = open(top, name)?;
    for entry in Dir::read_from(&dir)? {
        let entry = entry?;
        if !is_dots(entry.file_name()) && !remove_file(&dir, entry.file_name())? {
            move_up(&dir, entry.file_name(), top, names)?;
        }
    }
    sys::unlinkat(top, name, AtFlags::REMOVEDIR)
}

/// `false` if it is a directory.
fn remove_file(dir: &OwnedFd, name: &CStr) -> rustix::io::Result<bool> {
    match sys::unlinkat(dir, name, AtFlags::empty()) {
        Ok(()) => Ok(true),
        Err(Errno::ISDIR) => Ok(false),
        Err(error) => Err(error),
    }
}

fn move_up(dir: &OwnedFd, name: &CStr, top: &OwnedFd, names: &mut u64) -> rustix::io::Result<()> {
    loop {
        *names += 1;
        match sys::renameat(dir, name, top, names.to_string()) {
            // Something has that name already.
            Err(Errno::EXIST | Errno::NOTEMPTY | Errno::NOTDIR) => {}
            done => return done,
        }
    }
}

fn is_dots(name: &CStr) -> bool {
    name == c"." || name == c".."
}

fn open(dir: impl AsFd, path: impl Arg) -> rustix::io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    sys::openat(dir, path, flags, Mode::empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn all_goes_but_what_links_lead_to() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("d");
        fs::write(root.path().join("kept"), "").unwrap();
        // Names that directories get on their way up.
        for path in ["1", "2/x", "a/b/c", "a/d/e/f", "g"] {
            fs::create_dir_all(dir.join(path)).unwrap();
            fs::write(dir.join(path).join("file"), "").unwrap();
        }
        fs::write(dir.join("3"), "").unwrap();
        std::os::unix::fs::symlink(root.path(), dir.join("a/b/link")).unwrap();
        remove_dir_all(&dir).unwrap();
        assert!(!dir.exists() && root.path().join("kept").exists());
        assert_eq!(remove_dir_all(&dir).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn several_can_remove_the_same() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("d");
        for _ in 0..50 {
            for path in ["a/b/c", "a/d/e/f", "g/h"] {
                fs::create_dir_all(dir.join(path)).unwrap();
            }
            std::thread::scope(|threads| {
                for _ in 0..2 {
                    threads.spawn(|| match remove_dir_all(&dir) {
                        Err(error) if error.kind() != io::ErrorKind::NotFound => panic!("{error}"),
                        _ => {}
                    });
                }
            });
            assert!(!dir.exists());
        }
    }

    #[test]
    fn depth_costs_no_stack() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("d");
        fs::create_dir(&dir).unwrap();
        let mut at = open(CWD, &dir).unwrap();
        for _ in 0..3000 {
            sys::mkdirat(&at, "d", Mode::from_raw_mode(0o755)).unwrap();
            at = open(&at, "d").unwrap();
        }
        let gone = dir.clone();
        let small = std::thread::Builder::new().stack_size(128 * 1024).spawn(move || remove_dir_all(&gone));
        small.unwrap().join().unwrap().unwrap();
        assert!(!dir.exists());
    }
}
