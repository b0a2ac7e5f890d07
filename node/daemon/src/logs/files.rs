//! Lists and copies log files, which are named `<namespace>_<pod>_<uid>_<container>.<attempt>.log[.<rotation>]`.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use dhow_logs::record::STAMP_BYTES;
use dhow_types::Time;

/// The size at which a log is rotated.
pub(crate) const FILE_BYTES_MAX: u64 = 10 << 20;
/// The number of files of a log. Rotation removes the oldest.
pub(crate) const FILES_MAX: u32 = 5;

/// The parts of a log file's name.
pub(super) struct LogName<'a> {
    pub(super) namespace: &'a str,
    /// The first 63 characters of the Pod's name.
    pub(super) pod: &'a str,
    pub(super) uid: &'a str,
    pub(super) container: &'a str,
    pub(super) attempt: u32,
    rotation: u32,
}

impl<'a> LogName<'a> {
    pub(super) fn parse(name: &'a str) -> Option<Self> {
        let mut fields = name.splitn(4, '_');
        let namespace = fields.next()?;
        let pod = fields.next()?;
        let uid = fields.next()?;
        let mut rest = fields.next()?.splitn(3, '.');
        let container = rest.next()?;
        let attempt = rest.next()?.parse().ok()?;
        let rotation = match rest.next()? {
            "log" => 0,
            extension => extension.strip_prefix("log.")?.parse().ok()?,
        };
        Some(Self { namespace, pod, uid, container, attempt, rotation })
    }
}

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
        let name = LogName::parse(path.file_name()?.to_str()?);
        let LogName { uid, container, attempt, rotation, .. } = name.filter(|name| is_wanted(name.uid))?;
        let metadata = fs::metadata(&path).ok()?;
        let uid = uid.to_owned();
        let container = container.to_owned();
        let modified = Time::from_secs(metadata.mtime());
        Some(Self { path, uid, container, attempt, rotation, bytes: metadata.len(), modified, inode: metadata.ino() })
    }

    /// Returns the name of its log, which is that of the log's newest file.
    pub(super) fn log_name(&self) -> &str {
        let name = if self.rotation == 0 { self.path.file_name() } else { self.path.file_stem() };
        name.and_then(|name| name.to_str()).expect("its name has been parsed")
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

/// Returns the name of one of a log's files.
pub(super) fn rotated_name(log: &str, rotation: u32) -> String {
    if rotation == 0 { log.to_owned() } else { format!("{log}.{rotation}") }
}

/// Returns the timestamp of a file's first line, unless the file is too short.
pub(super) fn first_stamp(file: &File) -> io::Result<Option<String>> {
    let mut stamp = [0; STAMP_BYTES];
    match file.read_exact_at(&mut stamp, 0) {
        Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        read => read.map(|()| Some(String::from_utf8_lossy(&stamp).into_owned())),
    }
}

/// Copies the lines of a file that start at an offset or later.
pub(super) fn copy_from(from: &Path, offset: u64, to: &Path) -> io::Result<()> {
    let mut from = BufReader::new(File::open(from)?);
    if offset > 0 {
        from.seek(SeekFrom::Start(offset - 1))?;
        from.skip_until(b'\n')?;
    }
    io::copy(&mut from, &mut File::create(to)?).map(drop)
}
