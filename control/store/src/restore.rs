//! Creates a data directory from a snapshot, and moves a damaged one out of the way.

use crate::encryption::{Encryption, Owner};
use crate::error::{OpenError, SnapshotError};
use crate::image::{Image, ImageError, Reader};
use crate::objects::Objects;
use crate::wal::{Checkpoint, Wal, failed, sync_dir};
use dhow_consensus::{Members, Position};
use dhow_state::{HistoryMax, Object, State};
use dhow_types::Revision;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// How far a restored state's revision is ahead of the snapshot's at least, whatever the clock says.
const REVISIONS_AHEAD: u64 = 1_000_000_000;

/// The revision at which a restored state goes on. Clients have seen revisions that came after the snapshot was taken, in
/// the cluster that it was taken from or in one that was restored from it before. None of them may come again with
/// another content, and who resumes from one must be told to list anew. So a restored state counts on from the
/// microseconds since 1970: no cluster writes a million times a second, so a later restore is always ahead.
pub(crate) fn revision_after(snapshot: Revision, now: SystemTime) -> Revision {
    let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_micros();
    let now = u64::try_from(now).unwrap_or_default();
    Revision(if now > snapshot.0 { now } else { snapshot.0 + REVISIONS_AHEAD })
}

/// The first log segment of a restored directory; the next ones are as its store is configured.
const SEGMENT_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    pub objects: usize,
    /// The revision that the snapshot shows.
    pub snapshot: Revision,
    /// The revision at which the restored store goes on.
    pub revision: Revision,
}

/// Writes a data directory that holds what the snapshot shows, as a cluster of one member. The directory may be there
/// if it is empty. Whatever fails, nothing is changed.
pub fn restore(snapshot: impl Read, dir: &Path, member: u64) -> Result<Restored, SnapshotError> {
    Verified::read(snapshot, None)?.restore(dir, member, None)
}

/// The content of a snapshot that has passed all checks.
#[derive(Debug)]
pub struct Verified {
    pub objects: Vec<Arc<Object>>,
    pub revision: Revision,
    pub(crate) position: Position,
}

impl Verified {
    /// Reads a snapshot. The keys open one whose key was kept apart.
    pub fn read(mut snapshot: impl Read, encryption: Option<Encryption>) -> Result<Self, SnapshotError> {
        let mut reader = Reader::with(encryption);
        let mut piece = vec![0; 256 << 10];
        loop {
            let len = match snapshot.read(&mut piece) {
                Ok(0) => break,
                Ok(len) => len,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(SnapshotError::Read(error)),
            };
            reader.feed(&piece[..len])?;
        }
        let Image { position, state, is_bare, .. } = reader.finish(HistoryMax::default())?;
        if is_bare {
            return Err(ImageError::Bare.into());
        }
        Ok(Self { objects: state.iter().cloned().collect(), revision: state.revision(), position })
    }

    /// Writes a data directory with these keys, as [`restore`] does.
    pub fn restore(self, dir: &Path, member: u64, encryption: Option<Encryption>) -> Result<Restored, SnapshotError> {
        assert!(member > 0, "member IDs start at 1");
        check_empty(dir)?;
        let Self { objects, revision: shown, position } = self;
        let revision = revision_after(shown, SystemTime::now());
        // Beside its place until it is whole.
        let making = beside(dir, "restoring");
        if making.exists() {
            fs::remove_dir_all(&making).map_err(failed("removing", &making))?;
        }
        let kept = objects.iter().map(|object| (**object).clone());
        let hash = State::restore(HistoryMax::default(), position.index, revision, kept).hash();
        let members = Members::founded_by(member);
        let checkpoint = Checkpoint { applied: position, revision: revision.0, hash, members };
        let owner = Owner { member, encryption };
        let made = make(&making, &owner, &objects, checkpoint).and_then(|()| put_in_place(&making, dir));
        if let Err(error) = made {
            // What is left of it would be taken away by the next attempt, too.
            let _ = fs::remove_dir_all(&making);
            return Err(error.into());
        }
        Ok(Restored { objects: objects.len(), snapshot: shown, revision })
    }
}

fn make(making: &Path, owner: &Owner, objects: &[Arc<Object>], checkpoint: Checkpoint) -> Result<(), OpenError> {
    fs::create_dir_all(making).map_err(failed("creating", making))?;
    drop(Objects::install(making, owner, None, objects, &checkpoint)?);
    let log = making.join("wal");
    let (mut wal, _) = Wal::open(&log, owner, SEGMENT_BYTES, 0)?;
    wal.reset(Default::default(), checkpoint).map_err(failed("writing", &log))?;
    sync_dir(making).map_err(failed("syncing", making))
}

fn put_in_place(making: &Path, dir: &Path) -> Result<(), OpenError> {
    // An empty directory gives way to a rename.
    fs::rename(making, dir).map_err(failed("renaming", making))?;
    match dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => sync_dir(parent).map_err(failed("syncing", parent)),
        None => Ok(()),
    }
}

fn check_empty(dir: &Path) -> Result<(), SnapshotError> {
    let read = |error| SnapshotError::Write(failed("reading", dir)(error));
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) else { return Ok(()) };
            fs::create_dir_all(parent).map_err(|error| SnapshotError::Write(failed("creating", parent)(error)))
        }
        Err(error) => Err(read(error)),
        Ok(mut entries) => match entries.next() {
            None => Ok(()),
            Some(_) => Err(SnapshotError::Occupied { dir: dir.to_owned() }),
        },
    }
}

fn beside(dir: &Path, what: &str) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(".");
    name.push(what);
    dir.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn revisions_never_come_again() {
        let day = |day: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(20_000 * 86_400 + day * 86_400);
        let snapshot = Revision(9_475);
        let first = revision_after(snapshot, day(1));
        assert!(first > Revision(snapshot.0 + REVISIONS_AHEAD));
        // The restored cluster wrote for a day, also a backup of its own; then each of the two backups is restored.
        let written = Revision(first.0 + 86_400 * 10_000);
        for backup in [snapshot, written] {
            assert!(revision_after(backup, day(2)) > written, "{backup}");
        }
        assert!(revision_after(written, SystemTime::UNIX_EPOCH) > written, "whatever the clock says");
    }
}
