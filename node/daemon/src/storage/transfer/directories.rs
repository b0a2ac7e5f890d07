//! Creates, reads and removes the directories of volumes and snapshots for a transfer. All calls block.
//!
//! A directory is built in `transfers/` on its destination's disk and then renamed, so it appears complete or not at all.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use dhow_replication::transfer::{Outcome, Place, Request, Source};
use dhow_volume::{CopyError, Limits, SpoolFile, Volumes};
use parking_lot::Mutex;
use rustix::fs::{CWD, RenameFlags};

use crate::layout::{Layout, remove};
use crate::storage::replication::aside::move_aside;
use crate::volumes::identity::{self, Identity};
use crate::volumes::open_to_all;
use crate::volumes::removal::if_there;

/// The file that a replica has from the end of its first catch-up on. Without it, the replica has no data.
const REPLICA_MARK: &str = "checkpoint";

/// Returns the bytes that may still be used on the disk of a path, which need not exist.
type Room<'a> = &'a dyn Fn(&Path) -> u64;

/// The checksums of a new directory.
type Manifest = Vec<u8>;

/// The directories of one node.
pub(super) struct Directories {
    layout: Layout,
    volumes: Volumes,
    /// The destinations that are being written or removed.
    busy: Mutex<BTreeSet<Place>>,
    /// Held during a copy on this disk. Concurrent ones would all count on the same free space.
    copying: Mutex<()>,
    next_scratch: AtomicU64,
}

#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("{0} has an invalid name")]
    BadName(Place),
    #[error("the data of {0} is missing")]
    Missing(Place),
    #[error("{0} was moved or removed during the copy")]
    Moved(Place),
    #[error("an earlier copy to {0} is still running")]
    Busy(Place),
    #[error("a Pod still uses {0}: stop it first")]
    InUse(Place),
    #[error("the directory of {0} was replaced; once it has all data, accept it by deleting {1:?}")]
    Replaced(Place, PathBuf),
    #[error("{0} cannot be used: {1}; to use it as it is, delete {2:?}")]
    Damaged(Place, CopyError, PathBuf),
    #[error("the disk has no room for a copy")]
    NoRoom,
    #[error(transparent)]
    Copy(CopyError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<CopyError> for Fault {
    fn from(error: CopyError) -> Self {
        match error {
            CopyError::TooLarge { unit: "bytes", .. } => Self::NoRoom,
            error => Self::Copy(error),
        }
    }
}

impl Directories {
    /// Starts to remove what an earlier run has left unfinished.
    pub(super) fn new(layout: Layout, volumes: Volumes) -> Self {
        let entries = [layout.transfers(), layout.volume_transfers()].into_iter().flat_map(fs::read_dir).flatten();
        let left: Vec<PathBuf> = entries.flatten().map(|it| it.path()).collect();
        let last = left.iter().filter_map(|dir| dir.file_name()?.to_str()?.parse::<u64>().ok()).max();
        if !left.is_empty() {
            std::thread::spawn(move || left.into_iter().for_each(|dir| drop(Scratch(dir))));
        }
        let next_scratch = AtomicU64::new(last.map_or(0, |last| last.wrapping_add(1)));
        Self { layout, volumes, busy: Mutex::default(), copying: Mutex::default(), next_scratch }
    }

    /// Carries out a request.
    pub(super) fn run(
        &self,
        request: &Request,
        room: Room<'_>,
        input: impl Read,
        output: impl Write,
    ) -> Result<Outcome, String> {
        let outcome = match request {
            Request::Check(place) => self.check(place),
            Request::Copy { from, to } => self.create(to, |new| self.copy(from, new, room)),
            Request::Import(to) => self.create(to, |new| import(input, new, room)),
            Request::Export(from) => self.export(from, output, room),
            Request::RemoveSnapshot(name) => self.remove(&Place::Snapshot(name.clone())),
            Request::SetAside { .. } | Request::Replace(_) => {
                return Err("the request is not for a volume or snapshot".to_owned());
            }
        };
        outcome.map_err(|fault| fault.to_string())
    }

    /// Creates a snapshot of a directory that no volume uses.
    pub(super) fn recover(&self, dir: &Path, snapshot: String, room: Room<'_>) -> Result<Outcome, String> {
        let source = Place::Volume(dir.file_name().unwrap_or_default().display().to_string());
        let fill = |to: &Path| {
            let _turn = self.copying.lock();
            Self::read_at(dir, &source, |from| dhow_volume::clone_dir(from, to, Limits::new(room(to))))
        };
        self.create(&Place::Snapshot(snapshot), fill).map_err(|fault| fault.to_string())
    }

    /// Imports a volume. Its present directory is set aside once the new one has been read back.
    pub(super) fn replace(
        &self,
        handle: &str,
        is_used: &dyn Fn(&Path) -> bool,
        room: Room<'_>,
        input: impl Read,
    ) -> Result<Outcome, String> {
        let place = Place::Volume(handle.to_owned());
        let replace = || {
            let to = self.path(&place)?;
            let _reserved = self.reserve(&place)?;
            let require_unused = || if is_used(&to) { Err(Fault::InUse(place.clone())) } else { Ok(()) };
            require_unused()?;
            self.build(&place, &to, |new| {
                let manifest = import(input, new, room)?;
                require_unused()?;
                move_aside(&to, &self.layout.set_aside_copies().join(handle), dhow_tasks::now().as_ms() / 1000)?;
                Ok(manifest)
            })
        };
        replace().map_err(|fault: Fault| fault.to_string())
    }

    fn check(&self, place: &Place) -> Result<Outcome, Fault> {
        let replica = match place {
            Place::Volume(handle) => self.layout.replica(handle).map(|dir| dir.join(REPLICA_MARK)),
            Place::Snapshot(_) => None,
        };
        // A promotion or a demotion creates one directory before it removes the other, so the first is checked twice.
        let plain = self.path(place)?;
        for dir in [&plain].into_iter().chain(&replica).chain([&plain]) {
            if dir.try_exists()? {
                return Ok(Outcome::Present);
            }
        }
        Ok(Outcome::Missing)
    }

    /// Has `fill` create a directory, and moves that to its place unless there is one.
    fn create(&self, place: &Place, fill: impl FnOnce(&Path) -> Result<Manifest, Fault>) -> Result<Outcome, Fault> {
        let to = self.path(place)?;
        let _reserved = self.reserve(place)?;
        if self.check(place)? == Outcome::Present {
            return Ok(Outcome::Present);
        }
        self.build(place, &to, fill)
    }

    fn build(
        &self,
        place: &Place,
        to: &Path,
        fill: impl FnOnce(&Path) -> Result<Manifest, Fault>,
    ) -> Result<Outcome, Fault> {
        let scratch = self.scratch(&self.transfers_for(place))?;
        let manifest = fill(&scratch.data())?;
        match self.checksums(place) {
            Some(file) if !manifest.is_empty() => {
                file.parent().map(fs::create_dir_all).transpose()?;
                dhow_files::write(&file, &manifest, dhow_files::Access::Private)?;
            }
            Some(file) => if_there(fs::remove_file(file))?,
            None => {}
        }
        if matches!(place, Place::Volume(_)) && dhow_volume::remove_sqlite_locks(&scratch.data())? > 0 {
            dhow_files::sync_file_system(&scratch.0)?;
        }
        to.parent().map(fs::create_dir_all).transpose()?;
        identity::install(to, || {
            rustix::fs::renameat_with(CWD, scratch.data(), CWD, to, RenameFlags::NOREPLACE).map_err(io::Error::from)
        })?;
        to.ancestors().skip(1).take(2).try_for_each(dhow_files::sync_directory)?;
        Ok(Outcome::Done)
    }

    /// Creates `to` with the content that the source has at one instant.
    fn copy(&self, source: &Source, to: &Path, room: Room<'_>) -> Result<Manifest, Fault> {
        if source.is_unused && self.check(&source.place)? == Outcome::Missing {
            fs::create_dir(to)?;
            return Ok(open_to_all(to).map(|_| Manifest::new()).map_err(io::Error::other)?);
        }
        let _turn = self.copying.lock();
        let limits = Limits::new(room(to));
        self.read(&source.place, |from| match source.place {
            Place::Volume(_) => dhow_volume::snapshot(&self.volumes.open(from), to, limits),
            Place::Snapshot(_) => dhow_volume::clone_dir(from, to, limits),
        })
    }

    fn export(&self, source: &Source, output: impl Write, room: Room<'_>) -> Result<Outcome, Fault> {
        let unlimited = Limits::new(u64::MAX);
        if matches!(source.place, Place::Snapshot(_)) {
            self.read(&source.place, |from| dhow_volume::write_archive(from, output, unlimited))?;
            return Ok(Outcome::Done);
        } else if source.is_unused && self.check(&source.place)? == Outcome::Missing {
            let scratch = self.scratch(&self.layout.transfers())?;
            self.copy(source, &scratch.data(), room)?;
            dhow_volume::write_archive(&scratch.data(), output, unlimited)?;
            return Ok(Outcome::Done);
        }
        let open_spool = || {
            let roomier =
                std::cmp::max_by_key(self.layout.volume_transfers(), self.layout.transfers(), |dir| room(dir));
            // The file outlives its name.
            let scratch = self.scratch(&roomier)?;
            Ok(SpoolFile { file: fs::File::create_new(scratch.data())?, room: room(&roomier) })
        };
        let damaged =
            self.read(&source.place, |from| dhow_volume::export(&self.volumes.open(from), output, &open_spool))?;
        let paths: Vec<String> = damaged.iter().map(|path| path.display().to_string()).collect();
        Ok(if paths.is_empty() { Outcome::Done } else { Outcome::Damaged(paths) })
    }

    /// Reads a directory, and fails if it has left its place meanwhile. Every removal and demotion starts with that
    /// rename, and what was read after it may be incomplete.
    fn read<T>(&self, place: &Place, read: impl FnOnce(&Path) -> Result<T, CopyError>) -> Result<T, Fault> {
        let dir = self.path(place)?;
        match self.checksums(place) {
            Some(file) if file.exists() => {
                let verify = |dir: &Path| Ok(dhow_volume::verify_dir(dir, &fs::read(&file)?, &mut |_| Ok(())));
                Self::read_at(&dir, place, verify)?.map_err(|error| Fault::Damaged(place.clone(), error, file))?;
            }
            // A replicated volume has no identity.
            None if identity::file_of(&dir).exists() && identity::check(&dir)? == Identity::Other => {
                return Err(Fault::Replaced(place.clone(), identity::file_of(&dir)));
            }
            _ => {}
        }
        Self::read_at(&dir, place, read)
    }

    fn checksums(&self, place: &Place) -> Option<PathBuf> {
        if let Place::Snapshot(name) = place { self.layout.snapshot_checksums(name) } else { None }
    }

    fn read_at<T>(dir: &Path, place: &Place, read: impl FnOnce(&Path) -> Result<T, CopyError>) -> Result<T, Fault> {
        // While it is open, no other directory can get its number.
        let opened = fs::File::open(dir).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Fault::Missing(place.clone()),
            _ => error.into(),
        })?;
        let number = opened.metadata()?.ino();
        let result = read(dir);
        if !fs::metadata(dir).is_ok_and(|now| now.ino() == number) {
            return Err(Fault::Moved(place.clone()));
        }
        Ok(result?)
    }

    fn remove(&self, place: &Place) -> Result<Outcome, Fault> {
        let dir = self.path(place)?;
        let _reserved = self.reserve(place)?;
        if dir.try_exists()? {
            let scratch = self.scratch(&self.transfers_for(place))?;
            fs::rename(&dir, scratch.data())?;
            dir.parent().map(dhow_files::sync_directory).transpose()?;
        }
        self.checksums(place).map(|file| if_there(fs::remove_file(file))).transpose()?;
        Ok(Outcome::Done)
    }

    fn path(&self, place: &Place) -> Result<PathBuf, Fault> {
        let path = match place {
            // The agent's own directories begin with a dot.
            Place::Volume(handle) => self.layout.local_volume(handle).filter(|_| !handle.starts_with('.')),
            Place::Snapshot(name) => self.layout.snapshot(name),
        };
        path.ok_or_else(|| Fault::BadName(place.clone()))
    }

    fn reserve<'a>(&'a self, place: &'a Place) -> Result<Reserved<'a>, Fault> {
        let is_free = self.busy.lock().insert(place.clone());
        is_free.then(|| Reserved(self, place)).ok_or_else(|| Fault::Busy(place.clone()))
    }

    fn transfers_for(&self, place: &Place) -> PathBuf {
        match place {
            Place::Volume(_) => self.layout.volume_transfers(),
            Place::Snapshot(_) => self.layout.transfers(),
        }
    }

    fn scratch(&self, transfers: &Path) -> io::Result<Scratch> {
        let dir = transfers.join(self.next_scratch.fetch_add(1, Ordering::Relaxed).to_string());
        fs::create_dir_all(&dir).map(|()| Scratch(dir))
    }
}

/// Unpacks an archive, and waits for the end of the input: its sender may yet find a fault in it.
fn import(mut input: impl Read, to: &Path, room: Room<'_>) -> Result<Manifest, Fault> {
    let manifest = dhow_volume::read_archive(WhileRoom(&mut input, &|| room(to)), to, Limits::new(room(to)))?;
    match input.read(&mut [0])? {
        0 => Ok(manifest),
        _ => Err(CopyError::Refused("data follows the archive").into()),
    }
}

/// An input that fails once the disk has no room. An import lasts as long as its sender likes, so it holds no lock.
struct WhileRoom<'a, R>(R, &'a dyn Fn() -> u64);

impl<R: Read> Read for WhileRoom<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if (self.1)() == 0 { Err(io::Error::other(Fault::NoRoom)) } else { self.0.read(buffer) }
    }
}

/// A directory that is removed when this is dropped.
struct Scratch(PathBuf);

impl Scratch {
    fn data(&self) -> PathBuf {
        self.0.join("data")
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        remove(dhow_files::remove_dir_all(&self.0), &self.0);
    }
}

/// Keeps a destination in [`Directories::busy`].
struct Reserved<'a>(&'a Directories, &'a Place);

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.0.busy.lock().remove(self.1);
    }
}

#[cfg(test)]
mod tests;
