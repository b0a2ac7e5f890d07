//! Lists log files, which are named `<namespace>_<pod>_<uid>_<container>.<attempt>.log[.<rotation>]`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use dhow_types::Time;

/// A log file, as it was when it was listed.
#[derive(Clone, Debug)]
pub(crate) struct LogFile {
    pub(crate) path: PathBuf,
    /// The Pod's UID.
    pub(crate) uid: String,
    pub(crate) container: String,
    pub(crate) attempt: u32,
    /// 0 for the newest file of a log.
    pub(crate) rotation: u32,
    pub(crate) bytes: u64,
    pub(crate) modified: Time,
    inode: u64,
}

impl LogFile {
    /// Describes the file at a path, if it is a log of a Pod whose UID is wanted.
    pub(crate) fn at(path: PathBuf, is_wanted: impl Fn(&str) -> bool) -> Option<Self> {
        let mut fields = path.file_name()?.to_str()?.splitn(4, '_').skip(2);
        let (uid, rest) = (fields.next().filter(|uid| is_wanted(uid))?, fields.next()?);
        let (container, attempt, rotation) = match rest.split('.').collect::<Vec<_>>()[..] {
            [container, attempt, "log"] => (container, attempt.parse().ok()?, 0),
            [container, attempt, "log", rotation] => (container, attempt.parse().ok()?, rotation.parse().ok()?),
            _ => return None,
        };
        let metadata = fs::metadata(&path).ok()?;
        let (uid, container, modified) = (uid.to_owned(), container.to_owned(), Time::from_secs(metadata.mtime()));
        Some(Self { path, uid, container, attempt, rotation, bytes: metadata.len(), modified, inode: metadata.ino() })
    }

    /// Opens the file, even if it has since been rotated or moved into `retained`. Returns `None` if it is gone.
    pub(crate) fn open(&self, retained: &Path) -> io::Result<Option<File>> {
        let extension = if self.rotation == 0 { "log.1".to_owned() } else { (self.rotation + 1).to_string() };
        let moved = retained.join(self.path.file_name().unwrap_or_default());
        for path in [&self.path, &self.path.with_extension(extension), &moved] {
            match File::open(path) {
                Ok(file) if file.metadata()?.ino() == self.inode => return Ok(Some(file)),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(None)
    }
}

/// Lists the logs in a directory that belong to the wanted Pods. Blocks.
pub(crate) fn list(dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Vec<LogFile> {
    paths(dir).filter_map(|path| LogFile::at(path, &is_wanted)).collect()
}

/// Lists a directory. One that cannot be read counts as empty.
pub(super) fn paths(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}
