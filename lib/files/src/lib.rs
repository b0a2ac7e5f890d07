//! Atomic file writes that survive a power failure.
//!
//! Data is written to a temporary file next to the target, synced and renamed; then the directory is synced. A reader
//! sees the old content or the new, never a mix. [`write`] is for data that fits in memory, [`NewFile`] for streamed
//! data. Keys and backups are read back first, by [`NewFile::commit_verified`]. [`Lock`] keeps a second process out of a directory. [`Found`] is an entry of a directory that others can write
//! to, [`walk`] lists such a directory recursively, and [`remove_dir_all`] removes it. [`read_pieces`] reads past the
//! page cache, and [`read_user_text`] reads a file that a user saved.
//!
//! Invariants: a file never has wider permissions than requested, not even briefly. All calls block, so async callers
//! use a blocking thread. Knows nothing about the content.

mod beneath;
mod lock;
pub mod mirrored;
mod read;
mod remove;
mod text;
mod walk;

pub use beneath::Found;
pub use lock::{Lock, LockError};
pub use read::{Origin, Pace, has_digest, is_damage, read_pieces};
pub use remove::remove_dir_all;
pub use text::read_user_text;
pub use walk::{Entries, Entry, walk};

use sha2::{Digest as _, Sha256};
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Tells the files apart that one process writes at a time.
static COUNTER: AtomicU64 = AtomicU64::new(0);

/// How much of a file is read at a time.
const PIECE_BYTES: usize = 64 << 10;

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Its owner only: keys, tokens, backups.
    Private,
    /// Everybody.
    Public,
}

impl Access {
    fn mode(self) -> u32 {
        match self {
            Self::Private => 0o600,
            Self::Public => 0o644,
        }
    }
}

/// Writes a file, in place of the one that may be there.
pub fn write(path: &Path, bytes: &[u8], access: Access) -> io::Result<()> {
    let mut file = NewFile::create(path, access)?;
    file.write_all(bytes)?;
    file.commit()
}

/// Writes a file, and replaces the one that may be there only if the disk returns the same bytes.
pub fn write_verified(path: &Path, bytes: &[u8], access: Access) -> io::Result<()> {
    let mut file = NewFile::create(path, access)?;
    file.write_all(bytes)?;
    file.commit_verified(|stored| require_digest(stored, &Sha256::digest(bytes)))
}

/// Fails unless a file has this SHA-256.
pub fn require_digest(file: File, expected: &[u8]) -> io::Result<()> {
    let differs = || io::Error::new(io::ErrorKind::InvalidData, "the disk returns other data than was written");
    (digest(file)? == expected).then_some(()).ok_or_else(differs)
}

/// Writes several files of one directory, given by name. That costs one sync of the directory instead of one for each; a power
/// cut may leave some of them.
pub fn write_all(dir: &Path, files: &[(&str, &[u8], Access)]) -> io::Result<()> {
    let begin = |(name, bytes, access): &(&str, &[u8], Access)| -> io::Result<NewFile> {
        let mut file = NewFile::create(&dir.join(name), *access)?;
        file.write_all(bytes)?;
        Ok(file)
    };
    // All before the first sync, which then takes the others along.
    let begun = files.iter().map(begin).collect::<io::Result<Vec<_>>>()?;
    begun.into_iter().try_for_each(NewFile::take_name)?;
    sync_directory(dir)
}

/// The SHA-256 of a file's content, in hex: 64 digits.
pub fn sha256(path: &Path) -> io::Result<String> {
    digest(File::open(path)?).map(hex::encode)
}

fn digest(mut file: File) -> io::Result<Vec<u8>> {
    let mut hash = Sha256::new();
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        match file.read(&mut piece)? {
            0 => return Ok(hash.finalize().to_vec()),
            read => hash.update(&piece[..read]),
        }
    }
}

/// A file that is being written, and not there yet. Dropped, it never was.
#[derive(Debug)]
pub struct NewFile {
    file: File,
    /// Where it is until it is complete; nothing once it has its name.
    temporary: Option<PathBuf>,
    path: PathBuf,
}

impl NewFile {
    /// Begins a file in a directory that is there.
    pub fn create(path: &Path, access: Access) -> io::Result<Self> {
        let name = path.file_name().ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        let number = COUNTER.fetch_add(1, Ordering::Relaxed);
        let temporary = directory(path).join(format!(".{}.{}.{number}", name.to_string_lossy(), std::process::id()));
        // What a killed process of the same number left: its access rights may be others.
        if_found(std::fs::remove_file(&temporary))?;
        let file = OpenOptions::new().write(true).create_new(true).mode(access.mode()).open(&temporary)?;
        Ok(Self { file, temporary: Some(temporary), path: path.to_owned() })
    }

    /// The same file for somebody else to write to, such as another process; [`commit`](Self::commit) is for when they
    /// have.
    pub fn try_clone(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Syncs the file and gives it its name.
    pub fn commit(self) -> io::Result<()> {
        let path = self.path.clone();
        self.take_name()?;
        sync_directory(directory(&path))
    }

    /// Commits the file only if `verify` accepts what the disk has stored. Until then, an earlier file stays as it is.
    pub fn commit_verified(self, verify: impl FnOnce(File) -> io::Result<()>) -> io::Result<()> {
        self.file.sync_all()?;
        // Without this, the check would read the page cache.
        let _unsupported = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::DontNeed);
        self.temporary.as_ref().map(File::open).transpose()?.map(verify).transpose()?;
        self.commit()
    }

    /// The same as [`commit`](Self::commit), but for the directory, whose sync makes the name last.
    fn take_name(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        if let Some(temporary) = &self.temporary {
            std::fs::rename(temporary, &self.path)?;
        }
        self.temporary = None;
        Ok(())
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if let Some(temporary) = &self.temporary {
            // What cannot be removed is found and removed by the next process of this number, and harms nobody.
            let _removed = std::fs::remove_file(temporary);
        }
    }
}

/// Removes what killed processes left of files that they never completed. Only for a directory that one process at a
/// time writes to.
pub fn remove_unfinished(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(is_temporary) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Whether [`NewFile`] gives such a name: `.<name>.<process>.<number>`.
fn is_temporary(name: &str) -> bool {
    let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let mut parts = name.rsplitn(3, '.');
    let numbered = [parts.next(), parts.next()].into_iter().all(|part| part.is_some_and(number));
    numbered && parts.next().is_some_and(|rest| rest.len() > 1 && rest.starts_with('.'))
}

/// Turns the error for a missing file into `None`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Makes names in a directory last: those that were added, and those that were removed.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Makes everything last that was written to the file system of `path`: for more files than could be synced one by one.
pub fn sync_file_system(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(path)?)?)
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn names(dir: &Path) -> Vec<String> {
        let entries = std::fs::read_dir(dir).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn a_file_that_does_not_read_back_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        write_verified(&path, b"old", Access::Private).unwrap();
        let mut file = NewFile::create(&path, Access::Private).unwrap();
        file.write_all(b"nev").unwrap();
        let error = file.commit_verified(|stored| require_digest(stored, &Sha256::digest(b"new"))).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert_eq!((std::fs::read(&path).unwrap(), names(dir.path())), (b"old".to_vec(), vec!["key".to_owned()]));
    }

    #[test]
    fn a_file_is_replaced_with_its_rights_and_nothing_is_left_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        for (text, access, mode) in [("one", Access::Public, 0o644), ("two", Access::Private, 0o600)] {
            write(&path, text.as_bytes(), access).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
            // The process's mask may take rights away.
            assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777 & !mode, 0);
        }
        assert_eq!(names(dir.path()), ["key"]);
    }

    #[test]
    fn files_that_are_written_together_have_their_own_content_and_rights() {
        let dir = tempfile::tempdir().unwrap();
        write(&dir.path().join("key"), b"old", Access::Private).unwrap();
        write_all(dir.path(), &[("key", b"secret", Access::Private), ("cert", b"known", Access::Public)]).unwrap();
        let mut found = names(dir.path());
        found.sort();
        assert_eq!(found, ["cert", "key"]);
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!((read("cert").as_str(), read("key").as_str()), ("known", "secret"));
        assert_eq!(std::fs::metadata(dir.path().join("key")).unwrap().permissions().mode() & 0o077, 0);
        assert!(write_all(dir.path(), &[("new", b"", Access::Public), ("none/new", b"", Access::Public)]).is_err());
        assert_eq!(names(dir.path()).len(), 2, "none of them is there");
    }

    #[test]
    fn a_file_that_is_not_completed_never_was() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        write(&path, b"old", Access::Private).unwrap();
        let mut file = NewFile::create(&path, Access::Private).unwrap();
        file.write_all(b"half").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
        drop(file);
        assert_eq!((names(dir.path()), std::fs::read(&path).unwrap()), (vec!["backup".to_owned()], b"old".to_vec()));
    }

    #[test]
    fn what_a_killed_process_left_goes_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let file = NewFile::create(&dir.path().join("a.wasm"), Access::Public).unwrap();
        // As if the process had been killed.
        std::mem::forget(file);
        for name in ["a.wasm", ".hidden", "a.1.2", ".1.2", ".a.1.x"] {
            write(&dir.path().join(name), b"", Access::Public).unwrap();
        }
        remove_unfinished(dir.path()).unwrap();
        let mut left = names(dir.path());
        left.sort();
        assert_eq!(left, [".1.2", ".a.1.x", ".hidden", "a.1.2", "a.wasm"]);
    }

    #[test]
    fn two_writers_of_one_file_do_not_mix() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let mut files = ["a", "b"].map(|text| (text, NewFile::create(&path, Access::Private).unwrap()));
        for _ in 0..2 {
            files.iter_mut().for_each(|(text, file)| file.write_all(text.as_bytes()).unwrap());
        }
        for (text, file) in files {
            file.commit().unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text.repeat(2));
        }
    }

    #[test]
    fn a_path_without_a_name_or_directory_is_refused() {
        assert!(write(Path::new("/"), b"", Access::Private).is_err());
        assert!(write(Path::new("/nowhere/at/all"), b"", Access::Private).is_err());
    }
}
