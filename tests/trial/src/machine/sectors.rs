//! Bad sectors in the files of a machine.

use anyhow::{Context as _, ensure};
use dhow_testing::SectorFault;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use super::Machine;
use super::files::list_files;
use crate::event::DatabaseFile;
use crate::host::Host;

const SECTOR_BYTES: usize = 4096;

/// A sector that has been damaged below the file system.
pub(crate) struct BadSector {
    pub(crate) host: Host,
    /// The file, below the data directory.
    pub(crate) path: PathBuf,
    offset: usize,
    fault: SectorFault,
    /// The content before the damage.
    pub(crate) original: Vec<u8>,
}

impl Machine {
    /// Returns the files with data below a folder of the data directory that pass a test.
    pub(crate) fn find_files(&self, folder: &Path, is_wanted: impl Fn(&Path) -> bool) -> anyhow::Result<Vec<PathBuf>> {
        let _mounted = self.state.lock();
        let mut files = Vec::new();
        list_files(&self.data().join(folder), &mut files);
        let mut paths: Vec<PathBuf> = files.into_iter().map(|(path, _)| path).filter(|path| is_wanted(path)).collect();
        ensure!(!paths.is_empty(), "{} has no such file below `{}`", self.host, folder.display());
        paths.sort_unstable();
        Ok(paths)
    }

    /// Damages a sector of a file from [`Self::find_files`]. `number` counts the sectors that have data, and then the
    /// bytes in it that are not zero.
    pub(crate) fn damage_sector(&self, path: &Path, fault: SectorFault, number: u64) -> anyhow::Result<BadSector> {
        let _mounted = self.state.lock();
        let content = fs::read(path).with_context(|| format!("reading `{}`", path.display()))?;
        let sectors = content.chunks(SECTOR_BYTES).enumerate();
        let used: Vec<_> = sectors.filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0)).collect();
        let (index, bytes) = used[(number as usize).checked_rem(used.len()).context("the file has no data")?];
        let places: Vec<usize> = (0..bytes.len()).filter(|place| bytes[*place] != 0).collect();
        let offset = index * SECTOR_BYTES + places[number as usize / used.len() % places.len()];
        self.disk.damage(path, offset as u64, fault)?;
        let path = path.strip_prefix(self.data())?.to_owned();
        Ok(BadSector { host: self.host, path, offset, fault, original: bytes.to_vec() })
    }

    /// Returns true until the sector has been written, or its file replaced or removed.
    pub(crate) fn still_has(&self, sector: &BadSector) -> bool {
        let _mounted = self.state.lock();
        let read = || {
            let mut file = File::open(self.data().join(&sector.path))?;
            file.seek(io::SeekFrom::Start((sector.offset - sector.offset % SECTOR_BYTES) as u64))?;
            let mut bytes = vec![0; sector.original.len()];
            file.read_exact(&mut bytes).map(|()| bytes)
        };
        match read() {
            Ok(bytes) => sector.content() == Some(bytes),
            Err(error) => error.raw_os_error() == Some(libc::EIO),
        }
    }
}

impl BadSector {
    pub(crate) fn file_name(&self) -> String {
        self.path.file_name().unwrap_or_default().display().to_string()
    }

    /// Returns the bytes that a read of the damaged sector yields.
    fn content(&self) -> Option<Vec<u8>> {
        let mut bytes = self.original.clone();
        match self.fault {
            SectorFault::Flipped => bytes[self.offset % SECTOR_BYTES] ^= 1,
            SectorFault::Zeroed => bytes.fill(0),
            SectorFault::Unreadable => return None,
        }
        Some(bytes)
    }
}

impl fmt::Display for BadSector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, path, offset, fault, .. } = self;
        write!(f, "{host}: {fault:?} at byte {offset}, in sector {} of {}", offset / SECTOR_BYTES, path.display())
    }
}

impl DatabaseFile {
    /// Returns true if the path has the extension of such a file.
    pub(crate) fn matches(self, path: &Path) -> bool {
        let extensions: &[&str] = if self == DatabaseFile::Log { &["db-wal", "db-journal"] } else { &["db"] };
        path.extension().is_some_and(|it| extensions.iter().any(|wanted| it == *wanted))
    }
}

/// Recognizes a database in a copy, whose files have numbers for names.
pub(crate) fn is_database(path: &Path) -> bool {
    let mut magic = [0; 16];
    File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *b"SQLite format 3\0"
}

pub(crate) fn has_data(path: &Path) -> bool {
    fs::read(path).is_ok_and(|bytes| bytes.iter().any(|byte| *byte != 0))
}
