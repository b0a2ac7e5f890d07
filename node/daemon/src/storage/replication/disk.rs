//! A node's data of one volume, which is either a plain directory or a copy. All calls block.
//!
//! If both exist, a promotion, a demotion or a replacement is unfinished, and the plain directory is the data.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use dhow_replication::{Content, Point, Seq, StreamId};
use dhow_switch::descriptors;
use dhow_tasks::Share;
use dhow_volume::{CopyError, Frame, Limits, Position, Replica, Scrub};

use super::position::{self, Origin};
use super::state_file::State;
use super::status::Stopwatch;
use crate::layout::Layout;
use crate::volumes::identity;
use crate::volumes::removal::{if_there, remove_dir};

/// The part of a copy that one step of a scrub checks. Confirmations wait meanwhile.
const SCRUB_BYTES: u64 = 4 << 20;
/// The limits of an open copy, until [`Disk::append`] sets them.
const NO_GROWTH: Limits = Limits::new(0);
/// The descriptors of an open copy: its directory, log and lock.
const COPY_DESCRIPTORS: usize = 3;
/// The owner of the descriptors of all copies. No namespace can have this name.
const OWNER: &str = "copies of volumes";

#[derive(Clone, Debug)]
pub(super) struct Paths {
    pub(super) plain: PathBuf,
    pub(super) copy: PathBuf,
    pub(super) state: PathBuf,
    /// The path of data that is set aside, without the time that ends it.
    pub(super) aside: PathBuf,
}

impl Paths {
    pub(super) fn new(layout: &Layout, handle: &str) -> Option<Self> {
        let plain = layout.local_volume(handle).filter(|_| !handle.starts_with('.'))?;
        Some(Self {
            plain,
            copy: layout.volume_copies().join(handle),
            state: layout.replication_states().join(handle),
            aside: layout.set_aside_copies().join(handle),
        })
    }
}

/// The space for a copy at one moment, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    /// The size of the claim, which the scheduler has reserved on this node. A copy may always grow to it.
    pub(super) claimed: u64,
    /// The free space that a copy may take beyond that.
    pub(super) spare: u64,
}

pub(super) struct Disk {
    paths: Paths,
    space: Box<dyn Fn() -> Space + Send>,
    replica: Option<Replica>,
    /// Kept while the copy is closed, so that a shortage cannot keep it from opening again.
    descriptors: Option<Share>,
    /// The copy's data and the spare space when the stream began.
    ceiling: u64,
    /// True if the stream has caught up.
    is_level: bool,
    /// True if the plain directory is to be set aside when the stream has caught up.
    is_beside: bool,
    /// The device and inode of the state file. They change if a disk is mounted or unmounted while the agent runs.
    state_file: Option<(u64, u64)>,
}

/// The result of a periodic look at the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inspection {
    Missing,
    /// The disk is not the one that was examined.
    Replaced,
    Directory,
    Copy(Scrub),
}

impl Disk {
    pub(super) fn new(paths: Paths, space: impl Fn() -> Space + Send + 'static) -> Self {
        let space = Box::new(space);
        Self {
            paths,
            space,
            replica: None,
            descriptors: None,
            ceiling: 0,
            is_level: false,
            is_beside: false,
            state_file: None,
        }
    }

    /// Judges the data that an earlier process has left.
    pub(super) fn examine(&mut self, state: Option<&State>, boot: &str) -> Result<Content, CopyError> {
        (self.replica, self.state_file) = (None, None);
        if self.paths.plain.try_exists()? {
            let Some(state) = state.filter(|state| !state.settings.is_local) else {
                // Only a `local` or restored volume has a directory before it has a state.
                let has_lost_state = state.is_none() && self.paths.state.try_exists()?;
                return Ok(if has_lost_state { Content::Suspect } else { Content::Whole });
            };
            let lost_power = state.dirty_boot.as_ref().is_some_and(|dirty| dirty != boot || boot.is_empty());
            // An empty directory may have replaced the real one. If it has not, taking a copy's word costs nothing.
            let is_empty = fs::read_dir(&self.paths.plain)?.next().is_none();
            return Ok(match position::origin(&self.paths, lost_power)? {
                // There is nothing to set aside, and no Pod may get it in place of its data.
                Origin::Foreign if is_empty => {
                    position::write(&self.paths, Point::default()).map(|()| Content::Damaged)?
                }
                Origin::Foreign => self.forget_position().map(|()| Content::Suspect)?,
                Origin::Own if !lost_power && !is_empty => Content::Whole,
                Origin::Own | Origin::Copied => Content::Suspect,
            });
        }
        self.forget_position()?;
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

    /// Returns the position of the data, or `None` if there is none that can be read.
    pub(super) fn position(&mut self) -> Result<Option<Point>, CopyError> {
        if self.paths.plain.try_exists()? {
            return Ok(Some(position::read(&self.paths)?));
        } else if !self.paths.copy.try_exists()? {
            return Ok(None);
        }
        let durable = self.with_replica(|replica| match replica.sync() {
            Ok(_) | Err(CopyError::Damaged(_)) => Ok(replica.position()),
            Err(error) => Err(error),
        });
        match durable {
            Err(CopyError::Damaged(_)) => Ok(None),
            durable => Ok(durable?.map(|at| Point { run: at.epoch, seq: at.seq })),
        }
    }

    /// Returns the position of the data, and writes it where it survives a promotion.
    pub(super) fn keep_position(&mut self) -> Result<Point, CopyError> {
        let point = self.position()?.unwrap_or(Point::FOREIGN);
        Ok(position::write(&self.paths, point).map(|()| point)?)
    }

    /// Makes sure that a directory that appears later does not get the position of an earlier one.
    pub(super) fn forget_position(&self) -> io::Result<()> {
        position::write(&self.paths, Point::FOREIGN)
    }

    /// Moves the data out of the way, as a plain directory. Returns its new path.
    pub(super) fn set_aside(&mut self, now_s: i64) -> Result<PathBuf, CopyError> {
        self.promote(true)?;
        self.move_aside(now_s)
    }

    fn move_aside(&self, now_s: i64) -> Result<PathBuf, CopyError> {
        let to = super::aside::move_aside(&self.paths.plain, &self.paths.aside, now_s)?;
        tracing::warn!(path = %to.display(), "set aside a copy that has data that the volume lacks; see `dhow volume list`");
        Ok(self.forget_position().map(|()| to)?)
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
        identity::install(&self.paths.plain, || replica.promote(&self.paths.plain)).map(drop)
    }

    /// Turns the data into a copy, and returns its manifest. A copy that cannot be opened starts again from nothing.
    pub(super) fn follow(&mut self, content: Content) -> Result<Vec<u8>, CopyError> {
        let Paths { plain, copy, .. } = &self.paths;
        if plain.try_exists()? {
            self.replica = None;
            let Point { run, seq } = position::read(&self.paths)?;
            match Replica::demote(plain, copy, Position { epoch: run, seq }, NO_GROWTH) {
                // A rename needs none of the names that cannot be read.
                Err(CopyError::Damaged(_)) => _ = self.move_aside(dhow_tasks::now().as_ms() / 1000)?,
                demoted => self.replica = Some(demoted?),
            }
            self.forget_position()?;
        }
        if content <= Content::Damaged && matches!(self.replica(), Err(CopyError::Damaged(_))) {
            Replica::remove(&self.paths.copy)?;
        }
        self.begin_stream(false)
    }

    /// Turns the data into a plain directory, and returns the manifest of an empty copy that is to replace it.
    pub(super) fn follow_beside(&mut self, content: Content) -> Result<Vec<u8>, CopyError> {
        if self.position()?.is_none() {
            return self.follow(content);
        }
        self.keep_position()?;
        self.promote(content <= Content::Damaged)?;
        self.begin_stream(true)
    }

    fn begin_stream(&mut self, is_beside: bool) -> Result<Vec<u8>, CopyError> {
        let (manifest, bytes) = self.with_replica(|replica| Ok((replica.manifest()?, replica.bytes())))?;
        (self.ceiling, self.is_level, self.is_beside) = (bytes.saturating_add((self.space)().spare), false, is_beside);
        Ok(manifest)
    }

    /// Appends frames. If `flush`, makes them durable and returns the last change, once the copy has caught up.
    pub(super) fn append(&mut self, frames: &[Frame], flush: bool) -> Result<Option<Seq>, CopyError> {
        let Space { claimed, spare } = (self.space)();
        let ceiling = self.ceiling;
        let is_level = self.is_level;
        let durable = self.with_replica(|replica| {
            // During a catch-up, the limit applies to the new state, whose size `bytes` does not tell.
            let allowed = if is_level { ceiling.min(replica.bytes().saturating_add(spare)) } else { ceiling };
            replica.set_limits(Limits::new(claimed.max(allowed)));
            frames.iter().try_for_each(|frame| replica.append(frame))?;
            Ok(if flush { replica.sync()?.map(|position| position.seq) } else { None })
        });
        if matches!(durable, Err(CopyError::Io(_))) {
            // Opening the copy removes the files of a failed catch-up, which may have filled the disk.
            self.replica = self.take_replica().ok();
        }
        self.is_level |= matches!(durable, Ok(Some(_)));
        if self.is_level && std::mem::take(&mut self.is_beside) {
            self.move_aside(dhow_tasks::now().as_ms() / 1000)?;
        }
        durable.map_err(|error| match error {
            // The primary has made a change that its own history does not allow, such as creating a file that exists.
            CopyError::Refused(_) if is_level => CopyError::Differs("the primary's directory".to_owned()),
            error => error,
        })
    }

    /// Sends the frames that make the primary with this manifest equal to the data at `point`.
    pub(super) fn lend(
        &mut self,
        point: Point,
        manifest: &[u8],
        limits: Limits,
        send: &mut dyn FnMut(Frame) -> io::Result<()>,
    ) -> Result<(), CopyError> {
        self.follow(Content::Whole)?;
        self.with_replica(|replica| {
            replica.lend(|dir, at| match (at.epoch, at.seq) == (point.run, point.seq) {
                true => dhow_volume::catch_up(dir, manifest, at, limits, || Ok(Vec::new()), send).map(drop),
                false => Err(CopyError::Refused("the copy has changed")),
            })
        })
    }

    /// Returns pages of a file, or none if the node lacks that file.
    pub(super) fn pages(&mut self, path: &Path, offsets: &[u64]) -> Result<Vec<Vec<u8>>, CopyError> {
        if self.paths.plain.try_exists()? {
            // It is about to be set aside, and may have the only good pages.
            return Ok(dhow_volume::pages_of_file(&self.paths.plain, path, offsets).unwrap_or_default());
        } else if !self.paths.copy.try_exists()? {
            return Ok(Vec::new());
        }
        self.with_replica(|replica| replica.pages(path, offsets))
    }

    /// Checks that the data is still there, and the next part of a copy if `scrub`.
    pub(super) fn inspect(&mut self, scrub: bool) -> Result<Inspection, CopyError> {
        let file = self.paths.state.metadata().ok().map(|meta| (meta.dev(), meta.ino()));
        if std::mem::replace(&mut self.state_file, file).is_some_and(|before| file != Some(before)) {
            Ok(Inspection::Replaced)
        } else if self.paths.plain.try_exists()? {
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
        remove_dir(&self.paths.plain)?;
        identity::forget(&self.paths.plain)?;
        self.forget_position()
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
        if self.descriptors.is_none() {
            let taken = descriptors::take(OWNER, COPY_DESCRIPTORS);
            self.descriptors = Some(taken.ok_or_else(|| io::Error::other(descriptors::refusal(OWNER)))?);
        }
        let open = self.take_replica()?;
        Ok(self.replica.insert(open))
    }

    fn take_replica(&mut self) -> Result<Replica, CopyError> {
        self.replica.take().map_or_else(|| Replica::open(&self.paths.copy, NO_GROWTH), Ok)
    }

    fn with_replica<T>(&mut self, work: impl FnOnce(&mut Replica) -> Result<T, CopyError>) -> Result<T, CopyError> {
        let result = work(self.replica()?);
        if result.is_err() {
            // The stream's next change is then out of order, which says nothing about the primary.
            self.is_level = false;
            self.replica = None;
        }
        result
    }
}

/// The data of a volume, shared between its tasks.
pub(super) struct SharedDisk {
    pub(super) disk: parking_lot::Mutex<Disk>,
    /// The only stream that may write. Cancelling a task does not stop the work that it has given to a thread.
    pub(super) writer: parking_lot::Mutex<Option<StreamId>>,
    pub(super) busy: Stopwatch,
}

impl SharedDisk {
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Disk) -> T) -> T {
        let mut disk = self.disk.lock();
        self.busy.time(|| work(&mut disk))
    }

    /// Runs `work` unless the stream has been closed.
    pub(super) fn write<T>(
        &self,
        stream: StreamId,
        work: impl FnOnce(&mut Disk) -> Result<T, CopyError>,
    ) -> Result<T, CopyError> {
        self.with(|disk| {
            if *self.writer.lock() != Some(stream) {
                return Err(CopyError::Refused("the stream was closed"));
            }
            work(disk)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;
    use std::sync::Arc;
    use std::sync::atomic::AtomicU64;
    use std::sync::atomic::Ordering::Relaxed;
    use std::time::UNIX_EPOCH;

    use dhow_replication::{Record, Stored};
    use dhow_types::NodeName;
    use dhow_volume::{Change, FileId};

    use super::*;
    use crate::storage::replication::Settings;

    fn disk(root: &Path) -> Disk {
        Disk::new(Paths::new(&Layout::new(root), "pvc-1").unwrap(), || Space { claimed: 1 << 20, spare: 0 })
    }

    /// Catches a copy up with a volume of one file, of which `data` bytes are not a hole.
    fn catch_up(disk: &mut Disk, len: u64, data: usize) -> Result<FileId, CopyError> {
        let primary = tempfile::tempdir().unwrap();
        let path = primary.path().join("file");
        fs::write(&path, vec![1; data]).unwrap();
        fs::File::options().write(true).open(&path).unwrap().set_len(len).unwrap();
        let manifest = disk.follow(Content::Whole)?;
        let mut frames = Vec::new();
        let send = |frame| {
            frames.push(frame);
            Ok(())
        };
        let limits = Limits::new(u64::MAX);
        dhow_volume::catch_up(primary.path(), &manifest, Position::default(), limits, || Ok(Vec::new()), send)?;
        disk.append(&frames, true).map(|_| FileId(path.metadata().unwrap().ino()))
    }

    #[test]
    fn a_copy_outgrows_its_claim_only_into_spare_space() {
        const MIB: u64 = 1 << 20;
        let root = tempfile::tempdir().unwrap();
        let spare = Arc::new(AtomicU64::new(0));
        let paths = Paths::new(&Layout::new(root.path()), "pvc-1").unwrap();
        let free = spare.clone();
        let mut disk = Disk::new(paths, move || Space { claimed: 2 * MIB, spare: free.load(Relaxed) });
        for (spare_mib, len_mib, data_mib, fits) in [
            (0, 2, 2, true),
            (0, 3, 3, false),
            (1, 3, 3, true),
            (0, 3, 3, true),
            (9, 12, 3, true),
            (0, 1 << 20, 3, true),
            // The holes of the last row are no reason to allow more.
            (1, 20, 5, false),
            (0, 1, 1, true),
        ] {
            spare.store(spare_mib * MIB, Relaxed);
            let result = catch_up(&mut disk, len_mib * MIB, (data_mib * MIB) as usize);
            assert_eq!(result.is_ok(), fits, "{spare_mib} {len_mib} {data_mib}: {result:?}");
        }

        spare.store(100 * MIB, Relaxed);
        let file = catch_up(&mut disk, 9 * MIB, 2 * MIB as usize).unwrap();
        let mut grow = |seq, offset| {
            let change = Change::Write { file, offset, bytes: vec![1].into() };
            let record = dhow_volume::Record { seq, modified: UNIX_EPOCH, change };
            disk.append(&[Frame::Change(record.into())], true)
        };
        assert_eq!(grow(1, 5 * MIB).unwrap(), Some(1));
        spare.store(0, Relaxed);
        assert!(matches!(grow(2, 6 * MIB), Err(CopyError::TooLarge { .. })), "others have taken the space");
    }

    fn state(dirty_boot: Option<&str>, is_local: bool) -> State {
        let record = Record::new(NodeName::new("a"), [], 1, 0);
        State {
            settings: Settings { volume: "pv".to_owned(), is_local, hold_responses: false },
            stored: Stored { record, asked: [].into(), content: Content::Whole },
            dirty_boot: dirty_boot.map(str::to_owned),
            synced_at: None,
            lineage: Default::default(),
        }
    }

    #[test]
    fn a_directory_that_another_program_has_changed_loses_its_position() {
        let own = Point { run: u64::MAX, seq: 7 };
        for (case, expected) in [
            ("untouched", (Content::Whole, own)),
            ("replaced", (Content::Suspect, Point::FOREIGN)),
            ("replaced, empty", (Content::Damaged, Point::default())),
            ("replaced with its state", (Content::Suspect, own)),
            ("given to another user with its state", (Content::Whole, own)),
            ("edited", (Content::Suspect, Point::FOREIGN)),
            ("edited, empty", (Content::Damaged, Point::default())),
            ("edited before a power cut", (Content::Suspect, own)),
        ] {
            let root = tempfile::tempdir().unwrap();
            let mut disk = disk(root.path());
            let paths = disk.paths.clone();
            fs::create_dir_all(paths.state.parent().unwrap()).unwrap();
            fs::create_dir(&paths.plain).unwrap();
            if !case.ends_with("empty") {
                fs::write(paths.plain.join("file"), "x").unwrap();
            }
            let file = fs::File::create(&paths.state).unwrap();
            position::write(&paths, own).unwrap();
            // The position ends with the creation times of the directory and the state file.
            let misdate = |from_end| file.write_all_at(&[1; 8], file.metadata().unwrap().len() - from_end).unwrap();
            match case {
                "untouched" => {}
                "replaced" | "replaced, empty" => misdate(16),
                "replaced with its state" => [16, 8].into_iter().for_each(misdate),
                // This leaves what `chown -R` does: old mtimes and new ctimes.
                "given to another user with its state" => {
                    for path in [&paths.plain, &paths.plain.join("file"), &paths.state] {
                        fs::File::open(path).unwrap().set_modified(UNIX_EPOCH).unwrap();
                    }
                }
                _ => file.set_modified(UNIX_EPOCH).unwrap(),
            }
            let content =
                disk.examine(Some(&state(case.ends_with("cut").then_some("earlier"), false)), "this").unwrap();
            assert_eq!((content, disk.position().unwrap().unwrap()), expected, "{case}");
            if case.ends_with("empty") {
                fs::write(paths.plain.join("file"), "returns late").unwrap();
            } else if case == "untouched" {
                misdate(16);
            } else {
                continue;
            }
            assert_eq!(disk.position().unwrap(), Some(Point::FOREIGN), "{case}, and changed while the agent runs");
        }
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
            let state = state(dirty_boot, is_local);
            assert_eq!(disk.examine(Some(&state), "this").unwrap(), Content::Missing);
            fs::create_dir_all(&disk.paths.plain).unwrap();
            if has_file {
                fs::write(disk.paths.plain.join("file"), "x").unwrap();
            }
            assert_eq!(disk.examine(Some(&state), "this").unwrap(), expected, "{has_file} {dirty_boot:?} {is_local}");
        }
    }

    #[test]
    fn data_keeps_its_position_in_both_forms_and_is_set_aside_as_plain_files() {
        let root = tempfile::tempdir().unwrap();
        let mut disk = disk(root.path());
        let point = Point { run: u64::MAX, seq: 7 };
        let Paths { plain, state, .. } = disk.paths.clone();
        fs::create_dir_all(state.parent().unwrap()).unwrap();
        for name in ["pvc-1.5", "pvc-1.6"] {
            fs::create_dir(&plain).unwrap();
            fs::write(plain.join("file"), name).unwrap();
            assert_eq!(disk.position().unwrap(), Some(Point::FOREIGN));
            fs::write(&state, "").unwrap();
            position::write(&disk.paths, point).unwrap();
            disk.follow(Content::Whole).unwrap();
            assert_eq!(disk.position().unwrap(), Some(point));
            let aside = disk.set_aside(5).unwrap();
            assert!(aside.ends_with(name) && disk.position().unwrap().is_none());
            assert_eq!(fs::read_to_string(aside.join("file")).unwrap(), name);
        }
    }

    #[test]
    fn data_is_replaced_only_by_a_complete_copy() {
        let root = tempfile::tempdir().unwrap();
        let lender = tempfile::tempdir().unwrap();
        let mut disk = disk(root.path());
        let point = Point { run: u64::MAX, seq: 7 };
        let Paths { plain, state, aside, .. } = disk.paths.clone();
        fs::create_dir_all(state.parent().unwrap()).unwrap();
        fs::create_dir(&plain).unwrap();
        fs::write(&state, "").unwrap();
        position::write(&disk.paths, point).unwrap();
        fs::write(plain.join("file"), "own").unwrap();
        fs::write(lender.path().join("file"), "lent").unwrap();
        for (is_complete, expected) in [(false, "own"), (true, "lent")] {
            disk.follow(Content::Suspect).unwrap();
            let manifest = disk.follow_beside(Content::Suspect).unwrap();
            let mut frames = Vec::new();
            let send = |frame| {
                frames.push(frame);
                Ok(())
            };
            let at = Position::default();
            let limits = Limits::new(u64::MAX);
            dhow_volume::catch_up(lender.path(), &manifest, at, limits, || Ok(Vec::new()), send).unwrap();
            disk.append(&frames[..frames.len() - usize::from(!is_complete)], true).unwrap();
            assert_eq!(disk.position().unwrap() == Some(point), !is_complete);
            assert_eq!(disk.pages("file".as_ref(), &[0]).unwrap(), [expected.as_bytes()]);
            assert!(disk.pages("../.replication/states/pvc-1".as_ref(), &[0]).unwrap().is_empty());
            disk.promote(false).unwrap();
            assert_eq!(fs::read_to_string(plain.join("file")).unwrap(), expected);
        }
        let kept = aside.parent().unwrap().read_dir().unwrap().map(|it| fs::read(it.unwrap().path().join("file")));
        assert_eq!(kept.map(Result::unwrap).collect::<Vec<_>>(), [b"own"]);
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
        let shared =
            SharedDisk { disk: disk(root.path()).into(), writer: Some(StreamId(2)).into(), busy: Stopwatch::default() };
        let plain = shared.disk.lock().paths.plain.clone();
        fs::create_dir_all(&plain).unwrap();
        fs::write(plain.join("file"), "kept").unwrap();
        assert!(shared.write(StreamId(1), |disk| disk.follow(Content::Whole)).is_err() && plain.exists());
        assert!(shared.write(StreamId(2), |disk| disk.follow(Content::Whole)).is_ok() && !plain.exists());
        shared.disk.lock().release(false).unwrap();
        assert_eq!(fs::read_to_string(plain.join("file")).unwrap(), "kept", "the policy Retain leaves a directory");
    }
}
