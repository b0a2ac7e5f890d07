//! A node's data of one volume, which is either a plain directory or a copy. All calls block.
//!
//! If both exist, a promotion or demotion was interrupted, and the plain directory is the data.

use std::fs;
use std::io;
use std::path::PathBuf;

use dhow_replication::{Content, Seq, StreamId};
use dhow_volume::{CopyError, Frame, Limits, Position, Replica, Scrub};

use super::state_file::State;
use crate::layout::Layout;
use crate::volumes::reclaim::{if_there, remove_dir};

/// The part of a copy that one step of a scrub checks. Confirmations wait meanwhile.
const SCRUB_BYTES: u64 = 4 << 20;

#[derive(Clone, Debug)]
pub(super) struct Paths {
    pub(super) plain: PathBuf,
    pub(super) copy: PathBuf,
    pub(super) state: PathBuf,
}

impl Paths {
    pub(super) fn new(layout: &Layout, handle: &str) -> Option<Self> {
        let plain = layout.local_volume(handle).filter(|_| !handle.starts_with('.'))?;
        Some(Self { plain, copy: layout.volume_copies().join(handle), state: layout.replication_states().join(handle) })
    }
}

#[derive(Debug)]
pub(super) struct Disk {
    paths: Paths,
    limits: Limits,
    replica: Option<Replica>,
}

/// The result of a periodic look at the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inspection {
    Missing,
    Directory,
    Copy(Scrub),
}

impl Disk {
    pub(super) fn new(paths: Paths, limits: Limits) -> Self {
        Self { paths, limits, replica: None }
    }

    /// Judges the data that an earlier process has left.
    pub(super) fn examine(&mut self, state: Option<&State>, boot: &str) -> Result<Content, CopyError> {
        self.replica = None;
        if self.paths.plain.try_exists()? {
            let Some(state) = state.filter(|state| !state.settings.is_local) else {
                // Only a `local` or restored volume has a directory before it has a state.
                let has_lost_state = state.is_none() && self.paths.state.try_exists()?;
                return Ok(if has_lost_state { Content::Suspect } else { Content::Whole });
            };
            let lost_power = state.dirty_boot.as_ref().is_some_and(|dirty| dirty != boot || boot.is_empty());
            // An empty directory may have replaced the real one. If it has not, taking a copy's word costs nothing.
            let is_empty = fs::read_dir(&self.paths.plain)?.next().is_none();
            return Ok(if lost_power || is_empty { Content::Suspect } else { Content::Whole });
        }
        if !self.paths.copy.try_exists()? {
            return Ok(Content::Missing);
        }
        match self.replica().map(|replica| replica.position()) {
            Ok(Some(_)) => Ok(Content::Whole),
            Ok(None) => Ok(Content::Missing),
            Err(CopyError::Damaged(_)) => Ok(Content::Damaged),
            Err(error) => Err(error),
        }
    }

    /// Turns the data into a plain directory. Never creates an empty one.
    pub(super) fn promote(&mut self, is_forced: bool) -> Result<(), CopyError> {
        if self.paths.plain.try_exists()? {
            self.replica = None;
            return Ok(Replica::remove(&self.paths.copy)?);
        }
        let mut replica = self.take_replica()?;
        if is_forced {
            replica.accept_damage();
        }
        replica.promote(&self.paths.plain).map(drop)
    }

    /// Turns the data into a copy, and returns its manifest. A copy that cannot be opened starts again from nothing.
    pub(super) fn follow(&mut self, content: Content) -> Result<Vec<u8>, CopyError> {
        let Paths { plain, copy, .. } = &self.paths;
        if plain.try_exists()? {
            self.replica = None;
            self.replica = Some(Replica::demote(plain, copy, Position::default(), self.limits)?);
        }
        if content <= Content::Damaged && matches!(self.replica(), Err(CopyError::Damaged(_))) {
            Replica::remove(&self.paths.copy)?;
        }
        self.with_replica(Replica::manifest)
    }

    /// Appends frames. If `flush`, makes them durable and returns the last change, once the copy has caught up.
    pub(super) fn append(&mut self, frames: &[Frame], flush: bool) -> Result<Option<Seq>, CopyError> {
        self.with_replica(|replica| {
            frames.iter().try_for_each(|frame| replica.append(frame))?;
            Ok(if flush { replica.sync()?.map(|position| position.seq) } else { None })
        })
    }

    /// Checks that the data is still there, and the next part of a copy if `scrub`.
    pub(super) fn inspect(&mut self, scrub: bool) -> Result<Inspection, CopyError> {
        if self.paths.plain.try_exists()? {
            Ok(Inspection::Directory)
        } else if !self.paths.copy.try_exists()? {
            self.replica = None;
            Ok(Inspection::Missing)
        } else if scrub {
            self.with_replica(|replica| replica.scrub(SCRUB_BYTES)).map(Inspection::Copy)
        } else {
            Ok(Inspection::Copy(Scrub::More))
        }
    }

    pub(super) fn remove(&mut self) -> io::Result<()> {
        self.replica = None;
        Replica::remove(&self.paths.copy)?;
        remove_dir(&self.paths.plain)
    }

    /// Ends the replication of a deleted volume. Unless `remove`, the data stays as a plain directory.
    pub(super) fn release(&mut self, remove: bool) -> Result<(), CopyError> {
        if remove {
            self.remove()?;
        } else if self.paths.copy.try_exists()? {
            match self.promote(false) {
                Err(CopyError::Incomplete) => self.remove()?,
                // The copy stays as it is, and is reported with the other directories that have no volume.
                Err(CopyError::Damaged(_)) => {}
                promoted => promoted?,
            }
        }
        Ok(if_there(fs::remove_file(&self.paths.state))?)
    }

    fn replica(&mut self) -> Result<&mut Replica, CopyError> {
        let open = self.take_replica()?;
        Ok(self.replica.insert(open))
    }

    fn take_replica(&mut self) -> Result<Replica, CopyError> {
        self.replica.take().map_or_else(|| Replica::open(&self.paths.copy, self.limits), Ok)
    }

    fn with_replica<T>(&mut self, work: impl FnOnce(&mut Replica) -> Result<T, CopyError>) -> Result<T, CopyError> {
        let result = work(self.replica()?);
        self.replica.take_if(|_| result.is_err());
        result
    }
}

/// The data of a volume, shared between its tasks.
#[derive(Debug)]
pub(super) struct SharedDisk {
    pub(super) disk: parking_lot::Mutex<Disk>,
    /// The only stream that may write. Cancelling a task does not stop the work that it has given to a thread.
    pub(super) writer: parking_lot::Mutex<Option<StreamId>>,
}

impl SharedDisk {
    /// Runs `work` unless the stream has been closed.
    pub(super) fn write<T>(
        &self,
        stream: StreamId,
        work: impl FnOnce(&mut Disk) -> Result<T, CopyError>,
    ) -> Result<T, CopyError> {
        let mut disk = self.disk.lock();
        if *self.writer.lock() != Some(stream) {
            return Err(CopyError::Refused("the stream was closed"));
        }
        work(&mut disk)
    }
}

#[cfg(test)]
mod tests {
    use dhow_replication::{Record, Stored};
    use dhow_types::NodeName;

    use super::*;
    use crate::volumes::replication::Settings;

    fn disk(root: &std::path::Path) -> Disk {
        Disk::new(Paths::new(&Layout::new(root), "pvc-1").unwrap(), Limits::new(1 << 20))
    }

    #[test]
    fn a_directory_is_suspect_after_a_power_cut_or_when_it_is_empty() {
        for (has_file, dirty_boot, is_local, expected) in [
            (true, Some("this"), false, Content::Whole),
            (true, None, false, Content::Whole),
            (true, Some("earlier"), false, Content::Suspect),
            (false, None, false, Content::Suspect),
            (true, Some("earlier"), true, Content::Whole),
        ] {
            let root = tempfile::tempdir().unwrap();
            let mut disk = disk(root.path());
            let record = Record::new(NodeName::new("a"), [], 1, 0);
            let state = State {
                settings: Settings { volume: "pv".to_owned(), is_local, hold_responses: false },
                stored: Stored { record, asked: [].into(), content: Content::Whole },
                dirty_boot: dirty_boot.map(str::to_owned),
                synced_at: None,
            };
            assert_eq!(disk.examine(Some(&state), "this").unwrap(), Content::Missing);
            fs::create_dir_all(&disk.paths.plain).unwrap();
            if has_file {
                fs::write(disk.paths.plain.join("file"), "x").unwrap();
            }
            assert_eq!(disk.examine(Some(&state), "this").unwrap(), expected, "{has_file} {dirty_boot:?} {is_local}");
        }
    }

    #[test]
    fn missing_data_is_not_promoted_to_an_empty_directory() {
        let root = tempfile::tempdir().unwrap();
        let mut disk = disk(root.path());
        assert!(matches!(disk.promote(true), Err(CopyError::Incomplete)));
        assert!(!disk.paths.plain.exists());
    }

    #[test]
    fn a_closed_stream_cannot_demote_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let shared = SharedDisk { disk: disk(root.path()).into(), writer: Some(StreamId(2)).into() };
        let plain = shared.disk.lock().paths.plain.clone();
        fs::create_dir_all(&plain).unwrap();
        fs::write(plain.join("file"), "kept").unwrap();
        assert!(shared.write(StreamId(1), |disk| disk.follow(Content::Whole)).is_err() && plain.exists());
        assert!(shared.write(StreamId(2), |disk| disk.follow(Content::Whole)).is_ok() && !plain.exists());
        shared.disk.lock().release(false).unwrap();
        assert_eq!(fs::read_to_string(plain.join("file")).unwrap(), "kept", "the policy Retain leaves a directory");
    }
}
