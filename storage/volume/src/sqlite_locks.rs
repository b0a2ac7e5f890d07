//! Removes the locks that a program's own SQLite has left behind.
//!
//! WASI has no file locks, so SQLite locks `NAME` by creating the directory `NAME.lock`. That directory is copied like
//! any other, and would keep the database locked after a failover.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::io::Errno;

const HEADER: &[u8; 16] = b"SQLite format 3\0";

/// Removes each empty directory `NAME.lock` below `dir` that lies beside an SQLite database `NAME`, and returns their
/// number. No program may be using `dir`. Symbolic links are not followed.
pub fn remove_sqlite_locks(dir: &Path) -> io::Result<usize> {
    let (mut pending, mut removed) = (vec![dir.to_owned()], 0);
    while let Some(parent) = pending.pop() {
        let entries = match fs::read_dir(&parent) {
            // A program can nest directories deeper than a path can name. That must not prevent a failover.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NAMETOOLONG) => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                continue;
            }
            let path = entry.path();
            if is_lock(&path) && fs::remove_dir(&path).is_ok() {
                tracing::info!(path = %path.display(), "removed a stale SQLite lock");
                removed += 1;
            } else {
                pending.push(path);
            }
        }
    }
    Ok(removed)
}

fn is_lock(dir: &Path) -> bool {
    let Some(database) = dir.as_os_str().as_bytes().strip_suffix(b".lock").map(OsStr::from_bytes) else { return false };
    if !fs::symlink_metadata(database).is_ok_and(|meta| meta.is_file()) {
        return false;
    }
    let mut start = Vec::new();
    // A database is empty until its first commit.
    File::open(database).and_then(|file| file.take(HEADER.len() as u64).read_to_end(&mut start)).is_ok()
        && (start.is_empty() || start == HEADER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_empty_lock_directories_of_databases_are_removed() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let database = [&HEADER[..], b"pages"].concat();
        let cases: [(&str, Option<&[u8]>, bool); 6] = [
            ("app.db", Some(&database), true),
            ("deep/er/app", Some(&database), true),
            ("new.db", Some(b""), true),
            ("notes.txt", Some(b"some other program's file"), false),
            ("alone", None, false),
            ("full.db", Some(&database), false),
        ];
        for (name, content, _) in cases {
            fs::create_dir_all(root.path().join(format!("{name}.lock"))).unwrap();
            content.inspect(|content| fs::write(root.path().join(name), content).unwrap());
        }
        fs::write(root.path().join("full.db.lock/owner"), "").unwrap();
        fs::write(outside.path().join("other.db"), &database).unwrap();
        fs::create_dir(outside.path().join("other.db.lock")).unwrap();
        std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();

        assert_eq!(remove_sqlite_locks(root.path()).unwrap(), 3);
        for (name, _, is_removed) in cases {
            assert_eq!(root.path().join(format!("{name}.lock")).exists(), !is_removed, "{name}");
        }
        assert!(outside.path().join("other.db.lock").exists());
    }
}
