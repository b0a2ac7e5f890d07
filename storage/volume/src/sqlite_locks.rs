//! Removes the locks that a program's own SQLite has left behind.
//!
//! WASI has no file locks, so SQLite locks `NAME` by creating the directory `NAME.lock`. That directory is copied like
//! any other, and would keep the database locked after a failover.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use dhow_files::{Entries, Entry};
use rustix::fs::FileType;

use crate::paths::path_of;

const MAGIC: &[u8; 16] = b"SQLite format 3\0";
/// The header ends with the version of the library that wrote the database last.
const HEADER_BYTES: u64 = 100;
/// With these locks, earlier versions do not roll an unfinished transaction back. Unlocking would corrupt the database.
const ROLLBACK_VERSION_MIN: u32 = 3_047_000;

/// Removes each empty directory `NAME.lock` below `dir` that lies beside an SQLite database `NAME`, and returns their
/// number. No program may be using `dir`. Symbolic links are not followed.
pub fn remove_sqlite_locks(dir: &Path) -> io::Result<usize> {
    let mut entries = Entries::new(dir);
    let mut removed = 0;
    while let Some(entry) = entries.next_entry().transpose()? {
        removed += usize::from(remove_if_lock(&entry));
    }
    Ok(removed)
}

/// Returns whether the entry was a lock, and is removed.
pub(crate) fn remove_if_lock(entry: &Entry<'_>) -> bool {
    if entry.kind != FileType::Directory {
        return false;
    }
    let dir = path_of(entry.dir);
    let name = OsStr::from_bytes(entry.name().to_bytes());
    let path = dir.join(name);
    let is_removed = is_lock(&path) && fs::remove_dir(&path).is_ok();
    if is_removed {
        tracing::info!(path = %dir.read_link().unwrap_or_default().join(name).display(), "removed a stale SQLite lock");
    }
    is_removed
}

fn is_lock(dir: &Path) -> bool {
    let Some(database) = dir.as_os_str().as_bytes().strip_suffix(b".lock").map(OsStr::from_bytes) else { return false };
    if !fs::symlink_metadata(database).is_ok_and(|meta| meta.is_file()) {
        return false;
    }
    let mut header = Vec::new();
    let mut journal = database.to_owned();
    journal.push("-journal");
    let has_journal = fs::symlink_metadata(journal).is_ok_and(|meta| meta.len() > 0);
    if File::open(database).and_then(|file| file.take(HEADER_BYTES).read_to_end(&mut header)).is_err() {
        return false;
    }
    if !header.starts_with(MAGIC) {
        // Until its first commit, a database has no header.
        return header.is_empty() || has_journal;
    }
    let version = header.last_chunk().map_or(0, |bytes| u32::from_be_bytes(*bytes));
    let is_safe = !has_journal || version >= ROLLBACK_VERSION_MIN;
    if !is_safe {
        let path = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        tracing::warn!(path = %path.display(), version, "kept an SQLite lock: versions before 3.47.0 skip the rollback");
    }
    is_safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_empty_lock_directories_of_databases_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let written_by = |version: u32| [&MAGIC[..], &[0; 80], &version.to_be_bytes(), b"pages"].concat();
        let database = written_by(3_047_000);
        let old = written_by(3_046_001);
        let cases: [(&str, Option<&[u8]>, bool); 9] = [
            ("app.db", Some(&database), true),
            ("deep/er/app", Some(&database), true),
            ("new.db", Some(b""), true),
            ("spilled.db", Some(&[0; 4096]), true),
            ("old.db", Some(&old), true),
            ("old-unfinished.db", Some(&old), false),
            ("notes.txt", Some(b"some other program's file"), false),
            ("alone", None, false),
            ("full.db", Some(&database), false),
        ];
        for (name, content, _) in cases {
            fs::create_dir_all(root.path().join(format!("{name}.lock"))).unwrap();
            content.inspect(|content| fs::write(root.path().join(name), content).unwrap());
        }
        for name in ["app.db", "spilled.db", "old-unfinished.db"] {
            fs::write(root.path().join(format!("{name}-journal")), "pages").unwrap();
        }
        fs::write(root.path().join("full.db.lock/owner"), "").unwrap();
        fs::write(outside.path().join("other.db"), &database).unwrap();
        fs::create_dir(outside.path().join("other.db.lock")).unwrap();
        std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();

        assert_eq!(remove_sqlite_locks(root.path()).unwrap(), 5);
        for (name, _, is_removed) in cases {
            assert_eq!(root.path().join(format!("{name}.lock")).exists(), !is_removed, "{name}");
        }
        assert!(outside.path().join("other.db.lock").exists());
    }
}
