//! The primary's end of a catch-up: sends a copy the differences from its manifest while guests go on writing.
//!
//! A block can be read in the middle of a change. Every change that the read may have missed is sent after the block,
//! and repeating one that it saw is harmless. The copy is therefore exact once the last read is followed by all changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use rustix::fs::OFlags;

use super::checkpoint::Checkpoint;
use super::files::{BLOCK_BYTES, Content, DAMAGED, checksum};
use super::pages::runs;
use super::source::{Block, Source, differs};
use super::survey::{PASSES_MAX, Step, Walk, open_root, survey, unstable};
use super::tree::{Effect, Tree};
use super::{CopyError, Frame, Limits, Position, Result};
use crate::subscription::{DEFERRED_BLOCK_BYTES, Deferred};
use crate::{Change, Entry, FileId, Record, Seq, Volume};

/// After it has forwarded changes, the scan reads about as much before it takes more, up to this many blocks or files.
/// Otherwise a guest that writes as fast as the copy accepts would keep it from ever finishing.
const BURST_READS_MAX: u64 = 64;
/// The cost of forwarding a change, apart from its data, in bytes of data.
const CHANGE_COST_BYTES: u64 = 4096;
const _: () = assert!(DEFERRED_BLOCK_BYTES == BLOCK_BYTES, "both are read into one buffer");

/// Sends the frames from `Begin` to `Commit` that make a copy equal to the directory `plain`. Returns the number of the
/// last change that they include.
///
/// `from` holds the primary's epoch and the change after which `changes` starts. `changes` must return every change that
/// was made since its last call, as [`Subscription::take_all`](crate::Subscription::take_all) does.
pub fn catch_up(
    plain: &Path,
    manifest: &[u8],
    from: Position,
    limits: Limits,
    mut changes: impl FnMut() -> io::Result<Vec<Record>>,
    mut send: impl FnMut(Frame) -> io::Result<()>,
) -> Result<Seq> {
    let mut base = Checkpoint::from_manifest(manifest, limits)?;
    base.head.position = None;
    send_differences(Source::Plain(plain), base, from, limits, &mut changes, &mut |frame| Ok(send(frame)?))
}

/// The same as [`catch_up`] for a volume, whose pages it verifies. New damage is recorded, and fails the call.
///
/// The volume is known to be at the positions `level` when `changes` starts. If the
/// copy is at one of them, any difference in its files is damage to the directory. The call then fails with
/// [`CopyError::Differs`], unless a guest has made a change before the difference was found.
pub fn catch_up_checked(
    volume: &Volume,
    manifest: &[u8],
    (from, level): (Position, &[Position]),
    limits: Limits,
    mut changes: impl FnMut() -> io::Result<Vec<Record>>,
    mut send: impl FnMut(Frame) -> io::Result<()>,
) -> Result<Seq> {
    let mut base = Checkpoint::from_manifest(manifest, limits)?;
    base.head.position.take_if(|position| !level.contains(position));
    send_differences(Source::Primary(volume), base, from, limits, &mut changes, &mut |frame| Ok(send(frame)?))
}

/// Returns the position of the copy with this manifest, or `None` if it has no data yet.
pub fn position_of(manifest: &[u8], limits: Limits) -> Result<Option<Position>> {
    Ok(Checkpoint::from_manifest(manifest, limits)?.head.position)
}

/// A `base` with a position must match the directory. Not generic, so that hashing is compiled once, at this crate's optimization level.
pub(super) fn send_differences(
    source: Source<'_>,
    base: Checkpoint,
    from: Position,
    limits: Limits,
    changes: &mut dyn FnMut() -> io::Result<Vec<Record>>,
    send: &mut dyn FnMut(Frame) -> Result<()>,
) -> Result<Seq> {
    send_with_deferred(source, base, from, limits, changes, &mut BTreeMap::new, send)
}

/// The same as [`send_differences`], for `changes` that leave out the contents of files until `take_deferred` is called.
pub(super) fn send_with_deferred(
    mut source: Source<'_>,
    base: Checkpoint,
    from: Position,
    limits: Limits,
    changes: &mut dyn FnMut() -> io::Result<Vec<Record>>,
    take_deferred: &mut dyn FnMut() -> BTreeMap<FileId, Deferred>,
    send: &mut dyn FnMut(Frame) -> Result<()>,
) -> Result<Seq> {
    let root = open_root(source.dir())?;
    let mut feed = Feed { changes, last: from.seq };
    let tree = survey(&root, limits, || feed.take(), &mut |dir, name, error| source.lose(dir, name, error))?;
    let mut sender = Sender {
        unsent: tree.nodes().map(|(file, _)| file).collect(),
        deferred: BTreeMap::new(),
        level_at: base.head.position.map(|_| from.seq),
        different: None,
        burst: 0,
        buffer: vec![0; BLOCK_BYTES as usize],
        source,
        feed,
        send,
        limits,
        tree,
        base,
    };
    sender.send_names()?;
    sender.send_passes(&root)?;
    sender.deferred = take_deferred();
    if !sender.deferred.is_empty() {
        sender.forward_changes()?;
        sender.send_passes(&root)?;
    }
    let seq = sender.feed.last;
    (sender.send)(Frame::Commit { epoch: from.epoch, seq })?;
    Ok(seq)
}

/// The changes of the volume, checked for gaps.
struct Feed<C> {
    changes: C,
    last: Seq,
}

impl<C: FnMut() -> io::Result<Vec<Record>>> Feed<C> {
    fn take(&mut self) -> Result<Vec<Record>> {
        let records = (self.changes)()?;
        for record in &records {
            if self.last.checked_add(1) != Some(record.seq) {
                return Err(CopyError::Refused("a change is out of sequence"));
            }
            self.last = record.seq;
        }
        Ok(records)
    }
}

struct Sender<'a, C, S> {
    source: Source<'a>,
    feed: Feed<C>,
    send: S,
    limits: Limits,
    /// The state that the copy has been sent.
    tree: Tree,
    /// Nodes whose contents and time are still to be read.
    unsent: BTreeSet<FileId>,
    /// Files that have been sent, apart from these blocks.
    deferred: BTreeMap<FileId, Deferred>,
    /// The copy's old state. Contents are taken out of it as they are reused.
    base: Checkpoint,
    /// The change at which the directory should equal `base`.
    level_at: Option<Seq>,
    /// The name of a file that does not.
    different: Option<OsString>,
    /// Reads that are left before changes are taken again.
    burst: u64,
    buffer: Vec<u8>,
}

impl<C: FnMut() -> io::Result<Vec<Record>>, S: FnMut(Frame) -> Result<()>> Sender<'_, C, S> {
    fn send_names(&mut self) -> Result<()> {
        (self.send)(Frame::Begin { root: self.tree.root, mode: self.tree.node(self.tree.root).mode })?;
        let mut seen = BTreeSet::new();
        for (dir, name, file) in self.tree.walk() {
            let entry = Entry { dir, name: name.to_owned() };
            let node = self.tree.node(file);
            let change = if seen.insert(file) {
                Change::Create { entry, file, kind: node.kind.clone(), mode: node.mode }
            } else {
                Change::Link { entry, file }
            };
            (self.send)(Frame::Fill { modified: UNIX_EPOCH, change })?;
        }
        Ok(())
    }

    /// Sends all contents, and then all changes that the reads may have missed.
    fn send_passes(&mut self, root: &File) -> Result<()> {
        for _ in 0..PASSES_MAX {
            self.send_contents(root)?;
            self.note_missing();
            self.forward_changes()?;
            self.deferred.retain(|file, _| self.tree.get(*file).is_some_and(|node| node.is_file()));
            if self.unsent.is_empty() && self.deferred.is_empty() {
                return Ok(());
            }
        }
        Err(unstable().into())
    }

    /// Makes one pass over the tree. Nodes that have moved since it started stay unsent.
    fn send_contents(&mut self, root: &File) -> Result<()> {
        let mut walk = Walk::new(root, self.tree.root);
        // Numbers differ between primaries, so files are matched by path first, and by number if they were renamed.
        let mut matches = BTreeMap::from([(self.tree.root, self.base.tree.root)]);
        while let Some(step) = walk.next() {
            let by_path = matches.get(&step.dir).and_then(|dir| self.base.tree.lookup(*dir, &step.name));
            let base = by_path.unwrap_or(step.file);
            if self.tree.get(step.file).is_some_and(|node| node.is_dir()) {
                matches.entry(step.file).or_insert(base);
            }
            if self.unsent.contains(&step.file) {
                self.send_node(&mut walk, &step, base, by_path.is_some())?;
                self.count_read()?;
            } else if self.deferred.contains_key(&step.file) {
                self.send_deferred(&mut walk, &step)?;
            }
            if let Some(node) = self.tree.get(step.file) {
                walk.descend(&step, &node.entries);
            }
        }
        Ok(())
    }

    fn send_node(&mut self, walk: &mut Walk<'_>, step: &Step, base: FileId, is_expected: bool) -> Result<()> {
        let file = step.file;
        let is_file = self.tree.node(step.file).is_file();
        let opened = walk.open(step, if is_file { OFlags::RDONLY } else { OFlags::PATH })?;
        let Some((opened, metadata)) = opened.filter(|(_, metadata)| metadata.is_file() == is_file) else {
            return Ok(());
        };
        self.unsent.remove(&file);
        if is_file {
            let old = self.reuse(file, base)?;
            let name = is_expected.then_some(step.name.as_os_str());
            self.note_difference(name.filter(|_| old.len != metadata.len()));
            self.fill(Change::SetLen { file, len: metadata.len() }, UNIX_EPOCH)?;
            self.send_blocks(step, name, &opened, metadata.len(), &old)?;
        }
        self.fill(Change::Touch { file }, opened.metadata()?.modified()?)
    }

    fn send_deferred(&mut self, walk: &mut Walk<'_>, step: &Step) -> Result<()> {
        let file = step.file;
        let is_file = self.tree.get(file).is_some_and(|node| node.is_file());
        let opened = if is_file { walk.open(step, OFlags::RDONLY)? } else { None };
        let Some((opened, metadata)) = opened.filter(|(_, metadata)| metadata.is_file()) else { return Ok(()) };
        self.fill(Change::SetLen { file, len: metadata.len() }, UNIX_EPOCH)?;
        for block in self.deferred.remove(&file).unwrap_or_default().blocks {
            let offset = block * DEFERRED_BLOCK_BYTES;
            let len = self
                .source
                .read(Block { file: &opened, name: &step.name, start: offset, replaces: false }, &mut self.buffer)?;
            if len > 0 {
                self.fill(
                    Change::Write { file, offset, bytes: Bytes::copy_from_slice(&self.buffer[..len]) },
                    UNIX_EPOCH,
                )?;
            }
            self.count_read()?;
            if self.tree.get(file).is_none() {
                return Ok(());
            }
        }
        self.fill(Change::Touch { file }, opened.metadata()?.modified()?)
    }

    /// Returns the contents that `file` starts from on the copy.
    fn reuse(&mut self, file: FileId, base: FileId) -> Result<Content> {
        let stored = self.base.tree.get(base).filter(|node| node.is_file()).map(|node| node.stored);
        let Some(content) = stored.and_then(|stored| self.base.contents.remove(&stored)) else {
            return Ok(Content::default());
        };
        (self.send)(Frame::Reuse { file, base })?;
        Ok(content)
    }

    fn note_difference(&mut self, name: Option<&OsStr>) {
        self.different = self.different.take().or_else(|| name.map(OsStr::to_owned));
    }

    /// Looks for a file of the copy that no file of the directory has matched.
    fn note_missing(&mut self) {
        if self.level_at == Some(self.feed.last) && !self.base.contents.is_empty() {
            let Checkpoint { tree, contents, .. } = &self.base;
            let is_left = |file| tree.node(file).is_file() && contents.contains_key(&tree.node(file).stored);
            let missing = tree.walk().find(|(.., file)| is_left(*file)).map(|(_, name, _)| name.to_owned());
            self.note_difference(missing.as_deref());
        }
    }

    fn send_blocks(&mut self, step: &Step, name: Option<&OsStr>, opened: &File, len: u64, old: &Content) -> Result<()> {
        let file = step.file;
        let mut from = 0;
        while let Some(block) = old.next_block(opened, from, len) {
            from = block + 1;
            let start = block * BLOCK_BYTES;
            let old_sum = old.sums.get(&block).copied();
            let replaces = old_sum.is_some_and(|sum| sum != DAMAGED);
            let read = self.source.read(Block { file: opened, name: &step.name, start, replaces }, &mut self.buffer)?;
            let bytes = &self.buffer[..read];
            if !bytes.is_empty() && checksum(bytes) != old_sum {
                let bytes = Bytes::copy_from_slice(bytes);
                self.note_difference(name.filter(|_| old_sum != Some(DAMAGED)));
                // A block that the copy has is replaced in one write, which also repairs it if it is damaged.
                let parts: Vec<_> = match old_sum {
                    Some(_) => std::iter::once(0..bytes.len()).collect(),
                    None => runs(0, &bytes, 0).into_iter().filter(|run| run.is_data).map(|run| run.part).collect(),
                };
                for part in parts {
                    let offset = start + part.start as u64;
                    self.fill(Change::Write { file, offset, bytes: bytes.slice(part) }, UNIX_EPOCH)?;
                }
            }
            self.count_read()?;
            if self.tree.get(file).is_none() {
                break;
            }
        }
        Ok(())
    }

    fn count_read(&mut self) -> Result<()> {
        self.burst = self.burst.saturating_sub(1);
        if self.burst == 0 { self.forward_changes() } else { Ok(()) }
    }

    fn forward_changes(&mut self) -> Result<()> {
        let mut cost = 0;
        for record in self.feed.take()? {
            let data = if let Change::Write { bytes, .. } = &record.change { bytes.len() as u64 } else { 0 };
            cost += CHANGE_COST_BYTES + data;
            match record.change {
                // The file will be read after this change.
                Change::Write { file, .. } | Change::SetLen { file, .. } if self.unsent.contains(&file) => {}
                change => self.fill(change, record.modified)?,
            }
        }
        self.burst = cost.div_ceil(BLOCK_BYTES).min(BURST_READS_MAX);
        let damaged = self.different.as_ref().filter(|_| self.level_at == Some(self.feed.last));
        damaged.map_or(Ok(()), |name| Err(differs(name)))
    }

    fn fill(&mut self, change: Change, modified: SystemTime) -> Result<()> {
        if let Effect::Released(file, _) = self.tree.apply(&change, modified, self.limits)? {
            self.unsent.remove(&file);
        }
        (self.send)(Frame::Fill { modified, change })
    }
}
