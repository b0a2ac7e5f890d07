//! A copy of a volume: accepts frames, makes them durable, and checks its files.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use dhow_files::{Lock, LockError};

use super::CopyError::{Damaged, Refused};
use super::checkpoint::{self, Checkpoint, Head};
use super::files::{BLOCK_BYTES, Files};
use super::log::{self, Log};
use super::tree::{Effect, Stored, Tree};
use super::{CopyError, Frame, Limits, MANIFEST_BYTES_MAX, Position, Result, check_limit, disk, plain};
use crate::health::is_disk_fault;
use crate::reading::{CACHE_UNIT_BYTES, uncache};
use crate::{Change, FileId, Record};

/// The log is applied to the files when this much of it is unapplied, which bounds the work of a promotion.
const APPLY_BYTES: u64 = if cfg!(test) { 192 << 10 } else { 4 << 20 };
/// It is also applied when it modifies this many files, because each costs a sync while confirmations wait.
const APPLY_FILES: usize = if cfg!(test) { 4 } else { 64 };
/// A catch-up syncs new files after this many bytes, so that its `Commit` is quick.
const SETTLE_BYTES: u64 = 8 * APPLY_BYTES;
/// A catch-up may log this much more than the volume's limit. Beyond that, it fails.
const STAGED_LOG_EXTRA_BYTES: u64 = 16 * APPLY_BYTES;

const CHECKPOINT: &str = "checkpoint";
/// Holds a plain directory on its way in or out.
const SCRATCH: &str = "scratch";
const DAMAGED_FILE: CopyError = Damaged("a file of the copy");

/// The progress of a scrub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrub {
    /// Some blocks are still to be checked.
    More,
    /// All blocks were checked. The next call starts again.
    Done,
}

/// A copy of a volume, open for one connection at a time.
#[derive(Debug)]
pub struct Replica {
    dir: PathBuf,
    limits: Limits,
    phase: Phase,
    /// The committed state, with every change in the log.
    tree: Tree,
    /// Position of `tree`.
    appended: Option<Position>,
    durable: Option<Position>,
    files: Files,
    log: Log,
    /// Length of the log that is applied to the files.
    applied: u64,
    /// Contents that the rest of the log modifies, and that still have a name.
    modified: BTreeSet<Stored>,
    checkpoint_bytes: u64,
    /// The next block to scrub.
    cursor: (Stored, u64),
    accepts_damage: bool,
    _lock: Lock,
}

#[derive(Debug)]
enum Phase {
    /// Waiting for `Begin`.
    Idle,
    /// Between `Begin` and `Commit`.
    Staging(Staged),
    /// After `Commit`. A refused frame or a new manifest leads back to `Idle`.
    Following,
    /// After an I/O error, which leaves the disk in an unknown state. Final.
    Failed,
}

/// The state that a catch-up builds. Its new files are written directly. Changes to files that it shares with the
/// committed state wait in the log, under a salt that the committed checkpoint does not name.
#[derive(Debug)]
struct Staged {
    tree: Tree,
    reused: BTreeSet<Stored>,
    unsettled_bytes: u64,
}

impl Replica {
    /// Opens a copy and replays its log. Creates an incomplete copy if there is none.
    pub fn open(dir: &Path, limits: Limits) -> Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        disk::sync_parent(dir)?;
        let lock = lock(dir)?;
        let Checkpoint { head, tree, contents } = read_checkpoint(dir)?;
        let log = Log::open(&dir.join("log"), head.salt)?;
        std::fs::create_dir_all(dir.join("files"))?;
        // Both must be durable before the first checkpoint. Also, a killed process may have left a checkpoint unsynced.
        disk::sync_dir(&File::open(dir)?)?;
        dhow_files::remove_unfinished(dir)?;
        disk::removed(dhow_files::remove_dir_all(&dir.join(SCRATCH)))?;
        let mut replica = Self {
            dir: dir.to_owned(),
            limits,
            phase: Phase::Idle,
            tree,
            appended: head.position,
            durable: head.position,
            files: Files::open(&dir.join("files"), contents)?,
            log,
            applied: 0,
            modified: BTreeSet::new(),
            checkpoint_bytes: 0,
            cursor: (Stored(0), 0),
            accepts_damage: false,
            _lock: lock,
        };
        if head.position.is_some() {
            replica.recover(head)?;
        }
        Ok(replica)
    }

    /// Changes the limits for later frames.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Returns the durable position, or `None` if the copy has never completed a catch-up.
    pub fn position(&self) -> Option<Position> {
        self.durable
    }

    /// Returns the sum of the lengths of the files, without their holes.
    pub fn bytes(&self) -> u64 {
        self.tree.bytes()
    }

    /// Ends the previous connection, and describes the copy for [`catch_up`](super::catch_up).
    pub fn manifest(&mut self) -> Result<Vec<u8>> {
        self.guarded(Self::disconnect)?;
        // The salt stays on this node.
        let head = Head { position: self.durable, ..Head::default() };
        let manifest = checkpoint::encode(head, &self.tree, &self.files.contents);
        if manifest.len() <= MANIFEST_BYTES_MAX && self.tree.names() <= self.limits.names {
            return Ok(manifest);
        }
        // The primary would refuse it. It sends everything instead.
        let Checkpoint { tree, contents, .. } = Checkpoint::empty();
        Ok(checkpoint::encode(head, &tree, &contents))
    }

    /// Checks and stores a frame. A `Commit` is durable at once, a `Change` after [`sync`](Self::sync). After an error,
    /// only `Begin` is accepted.
    pub fn append(&mut self, frame: &Frame) -> Result<()> {
        let result = self.guarded(|replica| replica.accept(frame));
        if result.is_err() && !matches!(self.phase, Phase::Failed) {
            self.guarded(Self::disconnect)?;
        }
        result
    }

    /// Makes all appended changes durable. Returns their position, or `None` before this connection's `Commit`.
    pub fn sync(&mut self) -> Result<Option<Position>> {
        self.check_usable()?;
        if !matches!(self.phase, Phase::Following) {
            return Ok(None);
        }
        self.guarded(Self::sync_log)?;
        self.check_intact().map(|()| self.durable)
    }

    /// Reads about `bytes` from the disk and compares them with their checksums. Damaged blocks are marked, and the next
    /// catch-up replaces them. Does nothing during a catch-up.
    pub fn scrub(&mut self, bytes: u64) -> Result<Scrub> {
        if matches!(self.phase, Phase::Staging(_)) {
            return Ok(Scrub::More);
        }
        let progress = self.guarded(|replica| {
            let progress = replica.verify_blocks(bytes.div_ceil(BLOCK_BYTES))?;
            // The state in memory replaces a damaged checkpoint, and a log that could become damaged.
            let is_due = || replica.log.len() > 0 || read_checkpoint(&replica.dir).is_err();
            if (progress == Scrub::Done && is_due()) || replica.files.is_damaged() {
                replica.checkpoint()?;
            }
            Ok(progress)
        })?;
        self.check_intact().map(|()| progress)
    }

    /// Returns the pages of the file `path` at these offsets, for the repair of a primary. They are not checked, because a
    /// damaged block can have good pages, and the primary has their checksums.
    pub fn pages(&mut self, path: &Path, offsets: &[u64]) -> Result<Vec<Vec<u8>>> {
        if !matches!(self.phase, Phase::Staging(_)) {
            self.guarded(Self::apply_log)?;
        }
        let file = path.iter().try_fold(self.tree.root, |dir, name| self.tree.lookup(dir, name));
        let Some(stored) = file.map(|file| self.tree.node(file)).filter(|node| node.is_file()).map(|node| node.stored)
        else {
            return Ok(Vec::new());
        };
        offsets.iter().map(|offset| Ok(self.files.read_page(stored, *offset)?)).collect()
    }

    /// Lets [`promote`](Self::promote) succeed with damaged blocks, which keep their wrong contents.
    pub fn accept_damage(&mut self) {
        self.accepts_damage = true;
    }

    /// Turns the copy into the plain directory `plain`, by links. `plain` must not exist, and must be on the same file
    /// system. It appears atomically: if it exists after a crash, [`remove`](Self::remove) the rest of the copy.
    pub fn promote(mut self, plain: &Path) -> Result<Position> {
        let (built, position) = self.build_plain()?;
        disk::rename(&built, plain)?;
        remove_locked(&self.dir)?;
        Ok(position)
    }

    /// Lets `read` see the copy as a plain directory, which it must not change.
    pub fn lend<T>(&mut self, read: impl FnOnce(&Path, Position) -> Result<T>) -> Result<T> {
        let result = self.build_plain().and_then(|(built, position)| read(&built, position));
        disk::removed(dhow_files::remove_dir_all(&self.dir.join(SCRATCH)))?;
        result
    }

    /// Checks all blocks, and links the files into a plain directory.
    fn build_plain(&mut self) -> Result<(PathBuf, Position)> {
        self.check_usable()?;
        match self.phase {
            Phase::Staging(_) => self.disconnect()?,
            _ => self.apply_log()?,
        }
        let position = self.durable.ok_or(CopyError::Incomplete)?;
        self.files.close();
        for (_, node) in self.tree.nodes().filter(|(_, node)| node.is_file()) {
            self.files.check_len(node.stored)?;
        }
        if !self.accepts_damage {
            self.cursor = (Stored(0), 0);
            self.verify_blocks(u64::MAX)?;
        }
        if !self.accepts_damage && self.files.is_damaged() {
            self.checkpoint()?;
            return Err(DAMAGED_FILE);
        }
        Ok((plain::build(&self.tree, &self.files, &self.dir.join(SCRATCH))?, position))
    }

    /// Turns a plain directory that nothing writes to into a copy at `dir`, which replaces any copy there. Reads all
    /// data. `plain` disappears atomically: if it still exists after a crash, it is intact and the copy is void.
    pub fn demote(plain: &Path, dir: &Path, at: Position, limits: Limits) -> Result<Self> {
        // Without the plain directory, the copy may be the only data.
        plain.symlink_metadata()?;
        Self::remove(dir)?;
        let mut replica = Self::open(dir, limits)?;
        let adopted = plain::adopt(plain, &mut replica.files).and_then(|tree| {
            (replica.tree, replica.appended) = (tree, Some(at));
            replica.checkpoint()
        });
        if let Err(error) = adopted {
            remove_locked(dir)?;
            return Err(error);
        }
        disk::rename(plain, &dir.join(SCRATCH))?;
        dhow_files::remove_dir_all(&dir.join(SCRATCH))?;
        Ok(replica)
    }

    /// Removes a copy that is not open, if it exists.
    pub fn remove(dir: &Path) -> io::Result<()> {
        disk::removed(lock(dir).and_then(|_lock| remove_locked(dir)))
    }

    /// Runs an operation, and retires the copy if it fails in any way other than by refusing its input.
    fn guarded<T>(&mut self, operation: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.check_usable()?;
        let result = operation(self);
        if matches!(result, Err(CopyError::Io(_) | Damaged(_))) {
            self.phase = Phase::Failed;
        }
        result
    }

    fn check_usable(&self) -> Result<()> {
        match self.phase {
            Phase::Failed => Err(io::Error::other("the copy failed earlier and must be opened again").into()),
            _ => Ok(()),
        }
    }

    fn check_intact(&mut self) -> Result<()> {
        if self.files.is_damaged() { Err(DAMAGED_FILE) } else { Ok(()) }
    }

    fn recover(&mut self, head: Head) -> Result<()> {
        let tree = &mut self.tree;
        let appended = &mut self.appended;
        self.log.recover(|frame| match frame {
            Frame::Change(record) => advance(tree, appended, record, Limits::NONE).map(drop),
            // The checkpoint's tree already includes the changes of a catch-up.
            _ => Ok(()),
        })?;
        if self.log.len() < head.log_bytes {
            return Err(log::DAMAGED);
        }
        self.modified = live(&self.tree);
        self.files.recovering = true;
        self.checkpoint()?;
        self.files.recovering = false;
        self.tree.measure(|stored, len| self.files.pages(stored, len))
    }

    fn accept(&mut self, frame: &Frame) -> Result<()> {
        match (frame, &mut self.phase) {
            (Frame::Begin { root, mode }, _) => {
                self.disconnect()?;
                self.log.restart(Log::new_salt()?, u64::MAX)?;
                let tree = Tree::new(*root, *mode, self.tree.next_stored);
                self.phase = Phase::Staging(Staged { tree, reused: BTreeSet::new(), unsettled_bytes: 0 });
                Ok(())
            }
            (Frame::Reuse { file, base }, Phase::Staging(staged)) => {
                let replaced = staged.reuse(*file, &self.tree, *base)?;
                Ok(staged.discard(replaced, &mut self.files)?)
            }
            (Frame::Fill { modified, change }, Phase::Staging(staged)) => {
                match staged.tree.apply(change, *modified, self.limits)? {
                    Effect::Modified(stored) if staged.reused.contains(&stored) => {
                        let limit = self.limits.bytes.saturating_add(STAGED_LOG_EXTRA_BYTES);
                        check_limit(self.log.len(), limit, "bytes of changes during a catch-up")?;
                        self.log.append(frame, Some(stored))?;
                    }
                    Effect::Modified(stored) => staged.write(stored, change, &mut self.files)?,
                    Effect::Released(_, stored) => staged.discard(stored, &mut self.files)?,
                    Effect::None => {}
                }
                Ok(())
            }
            (Frame::Commit { epoch, seq }, Phase::Staging(_)) => self.commit(Position { epoch: *epoch, seq: *seq }),
            (Frame::Change(record), Phase::Following) => self.follow(frame, record),
            _ => Err(Refused("a frame is out of order")),
        }
    }

    fn commit(&mut self, position: Position) -> Result<()> {
        if let Phase::Staging(staged) = std::mem::replace(&mut self.phase, Phase::Following) {
            (self.tree, self.appended) = (staged.tree, Some(position));
        }
        self.files.settle()?;
        self.log.sync()?;
        self.write_checkpoint(self.log.salt(), self.log.len())?;
        if self.log.len() > 0 {
            self.modified = live(&self.tree);
            self.checkpoint()?;
        }
        Ok(())
    }

    fn follow(&mut self, frame: &Frame, record: &Record) -> Result<()> {
        let mut target = None;
        match advance(&mut self.tree, &mut self.appended, record, self.limits)? {
            Effect::Modified(stored) => self.modified.insert(*target.insert(stored)),
            Effect::Released(_, stored) => self.modified.remove(&stored),
            Effect::None => false,
        };
        self.log.append(frame, target)?;
        if self.log.len() >= self.log_bytes_max() {
            self.checkpoint()
        } else if self.log.len() - self.applied >= APPLY_BYTES || self.modified.len() >= APPLY_FILES {
            self.apply_log()
        } else {
            Ok(())
        }
    }

    /// Grows with the checkpoint, so that rewriting it costs a bounded share of the writes.
    fn log_bytes_max(&self) -> u64 {
        APPLY_BYTES.max(2 * self.checkpoint_bytes)
    }

    /// Drops an unfinished catch-up, and leaves the files level with the tree.
    fn disconnect(&mut self) -> Result<()> {
        if matches!(std::mem::replace(&mut self.phase, Phase::Idle), Phase::Staging(_)) {
            self.log.restart(Log::new_salt()?, 2 * self.log_bytes_max())?;
            self.sweep()?;
        }
        if self.log.len() > 0 { self.checkpoint() } else { Ok(()) }
    }

    fn sync_log(&mut self) -> Result<()> {
        self.log.sync()?;
        self.durable = self.appended;
        Ok(())
    }

    fn apply_log(&mut self) -> Result<()> {
        // The files must never be ahead of the durable log.
        self.sync_log()?;
        while self.applied < self.log.len() && !self.modified.is_empty() {
            let record = self.log.read(self.applied)?.ok_or(log::DAMAGED)?;
            if let Some((stored, change)) = record.target.zip(record.frame.change())
                && self.modified.contains(&stored)
            {
                self.files.apply(stored, change)?;
            }
            self.applied = record.end;
        }
        self.applied = self.log.len();
        self.modified.clear();
        Ok(self.files.settle()?)
    }

    fn checkpoint(&mut self) -> Result<()> {
        self.apply_log()?;
        let salt = Log::new_salt()?;
        self.write_checkpoint(salt, 0)?;
        self.applied = 0;
        Ok(self.log.restart(salt, 2 * self.log_bytes_max())?)
    }

    fn write_checkpoint(&mut self, salt: u64, log_bytes: u64) -> Result<()> {
        let head = Head { position: self.appended, salt, log_bytes };
        let bytes = checkpoint::encode(head, &self.tree, &self.files.contents);
        disk::replace(&self.dir.join(CHECKPOINT), &bytes)?;
        (self.checkpoint_bytes, self.durable) = (bytes.len() as u64, self.appended);
        Ok(self.sweep()?)
    }

    /// Removes the contents that have no name. The checkpoint on disk must not refer to them.
    fn sweep(&mut self) -> io::Result<()> {
        let live = live(&self.tree);
        let dead: Vec<Stored> = self.files.contents.keys().filter(|stored| !live.contains(stored)).copied().collect();
        dead.into_iter().try_for_each(|stored| self.files.remove(stored))
    }

    fn verify_blocks(&mut self, blocks: u64) -> Result<Scrub> {
        for _ in 0..blocks {
            let Some((&stored, _)) = self.files.contents.range(self.cursor.0..).next() else {
                self.cursor = (Stored(0), 0);
                return Ok(Scrub::Done);
            };
            let from = if stored == self.cursor.0 { self.cursor.1 } else { 0 };
            if from == 0 {
                self.files.check_len(stored)?;
            }
            let mut next = self.files.next_block(stored, from)?;
            if let Some(block) = next {
                if from == 0 || (block * BLOCK_BYTES).is_multiple_of(CACHE_UNIT_BYTES) {
                    uncache(self.files.file(stored)?, block * BLOCK_BYTES, BLOCK_BYTES);
                }
                self.files.verify(stored, block)?;
                next = self.files.next_block(stored, block + 1)?;
            }
            self.cursor = next.map_or((Stored(stored.0 + 1), 0), |block| (stored, block));
        }
        Ok(Scrub::More)
    }
}

impl Staged {
    /// Returns the contents that `file` had before.
    fn reuse(&mut self, file: FileId, committed: &Tree, base: FileId) -> Result<Stored> {
        let base = committed.get(base).filter(|node| node.is_file()).ok_or(Refused("an unknown file is reused"))?;
        if !self.reused.insert(base.stored) {
            return Err(Refused("a file is reused twice"));
        }
        self.tree.assign(file, base.stored, base.pages.clone())
    }

    fn write(&mut self, stored: Stored, change: &Change, files: &mut Files) -> io::Result<()> {
        files.apply(stored, change)?;
        if let Change::Write { bytes, .. } = change {
            self.unsettled_bytes += bytes.len() as u64;
        }
        if self.unsettled_bytes >= SETTLE_BYTES {
            self.unsettled_bytes = 0;
            files.settle()?;
        }
        Ok(())
    }

    fn discard(&self, stored: Stored, files: &mut Files) -> io::Result<()> {
        if self.reused.contains(&stored) { Ok(()) } else { files.remove(stored) }
    }
}

/// Returns the checkpoint as the disk has it, or an empty one if there is none.
fn read_checkpoint(dir: &Path) -> Result<Checkpoint> {
    const DAMAGED: CopyError = Damaged("the copy's checkpoint");
    let mut bytes = Vec::new();
    let read = File::open(dir.join(CHECKPOINT)).and_then(|mut file| {
        uncache(&file, 0, 0);
        file.read_to_end(&mut bytes)
    });
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Checkpoint::empty()),
        Err(error) if is_disk_fault(&error) => Err(DAMAGED),
        Err(error) => Err(error.into()),
        Ok(_) => Checkpoint::decode(&bytes, Limits::NONE)
            .map_err(|error| if let CopyError::Version(_) = error { error } else { DAMAGED }),
    }
}

/// Applies the primary's next change to a tree.
fn advance(tree: &mut Tree, position: &mut Option<Position>, record: &Record, limits: Limits) -> Result<Effect> {
    let position = position.as_mut().filter(|position| position.seq.checked_add(1) == Some(record.seq));
    let position = position.ok_or(Refused("a change is out of sequence"))?;
    let effect = tree.apply(&record.change, record.modified, limits)?;
    position.seq = record.seq;
    Ok(effect)
}

fn live(tree: &Tree) -> BTreeSet<Stored> {
    tree.nodes().filter(|(_, node)| node.is_file()).map(|(_, node)| node.stored).collect()
}

fn lock(dir: &Path) -> io::Result<Lock> {
    Lock::take(dir).map_err(|error| match error {
        LockError::InUse(_) => {
            io::Error::new(io::ErrorKind::ResourceBusy, format!("the copy `{}` is already open", dir.display()))
        }
        LockError::Io(error) => error,
    })
}

/// Removes the checkpoint first, so that a partly removed copy opens as an incomplete one.
fn remove_locked(dir: &Path) -> io::Result<()> {
    disk::removed(std::fs::remove_file(dir.join(CHECKPOINT)))?;
    disk::sync_dir(&File::open(dir)?)?;
    dhow_files::remove_dir_all(dir)
}
