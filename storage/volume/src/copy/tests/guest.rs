//! A guest that makes random file operations, and the observable state of a directory.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dhow_types::Rng;
use rustix::fs::{AtFlags, OFlags};

use super::LIMITS;
use crate::copy::files::BLOCK_BYTES;
use crate::{Frame, Offset, Position, Record, Subscription, Times, Volume, Volumes, catch_up};

/// Above this size of the tree, the guest only removes.
const PATHS_MAX: usize = 14;

/// The mode, link target, first name, time and contents of each path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State(BTreeMap<PathBuf, (String, Option<SystemTime>, Data)>);

#[derive(Clone, PartialEq, Eq)]
struct Data(Vec<u8>);

impl fmt::Debug for Data {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} bytes, CRC {:x}", self.0.len(), crc32c::crc32c(&self.0))
    }
}

impl State {
    pub(super) fn read(root: &Path) -> Self {
        let (mut state, mut first_names) = (Self::default(), BTreeMap::new());
        for (path, is_dir) in paths(root) {
            let full = root.join(&path);
            let metadata = full.symlink_metadata().unwrap();
            let first = first_names.entry(metadata.ino()).or_insert(path.clone());
            let bytes = if metadata.is_file() { fs::read(&full).unwrap() } else { Vec::new() };
            // A record has one time, but the kernel's times of a new file and its directory can differ by a tick.
            let time = metadata.modified().ok().filter(|_| !is_dir || metadata.mtime() < 1_000_000);
            let text = format!("{:o} {:?} {first:?}", metadata.mode(), full.read_link().ok());
            state.0.insert(path, (text, time, Data(bytes)));
        }
        state
    }

    /// Returns the state of one path.
    pub(super) fn of(&self, path: &str) -> Self {
        Self([(path.into(), self.0[Path::new(path)].clone())].into())
    }

    pub(super) fn without_times(mut self) -> Self {
        self.0.values_mut().for_each(|(_, time, _)| *time = None);
        self
    }
}

/// Lists a tree in sorted order, starting with the root as the empty path. `true` marks a directory.
fn paths(root: &Path) -> Vec<(PathBuf, bool)> {
    let (mut paths, mut next) = (vec![(PathBuf::new(), true)], 0);
    while let Some((path, is_dir)) = paths.get(next).cloned() {
        if is_dir {
            let entries = fs::read_dir(root.join(&path)).unwrap().map(Result::unwrap);
            paths.extend(entries.map(|entry| (path.join(entry.file_name()), entry.file_type().unwrap().is_dir())));
        }
        next += 1;
    }
    paths.sort();
    paths
}

pub(super) struct Guest {
    pub(super) volume: Arc<Volume>,
    pub(super) root: File,
    rng: Rng,
    /// A file that stays open across renames and removals.
    held: Option<File>,
    subscription: Option<Subscription>,
    epoch: u64,
}

impl Guest {
    pub(super) fn new(dir: &Path, seed: u64) -> Self {
        fs::create_dir_all(dir).unwrap();
        let (volume, root) = (Volumes::default().open(dir), File::open(dir).unwrap());
        Self::of(volume, root, seed)
    }

    pub(super) fn of(volume: Arc<Volume>, root: File, seed: u64) -> Self {
        Self { volume, root, rng: Rng::new(seed), held: None, subscription: None, epoch: 0 }
    }

    /// Starts a connection, in a new epoch.
    pub(super) fn subscribe(&mut self) -> Position {
        self.epoch += 1;
        Position { epoch: self.epoch, seq: self.subscription.insert(self.volume.subscribe().unwrap()).start() }
    }

    pub(super) fn records(&mut self) -> Vec<Record> {
        self.subscription.as_ref().unwrap().take_all().unwrap()
    }

    pub(super) fn frames(&mut self) -> Vec<Frame> {
        self.records().into_iter().map(|record| Frame::Change(record.into())).collect()
    }

    /// Starts a connection, and returns its frames up to `Commit`.
    pub(super) fn catch_up(&mut self, manifest: &[u8]) -> Vec<Frame> {
        let (from, dir, mut frames) = (self.subscribe(), self.volume.dir().to_owned(), Vec::new());
        let send = |frame| {
            frames.push(frame);
            Ok(())
        };
        catch_up(&dir, manifest, from, LIMITS, || Ok(self.records()), send).unwrap();
        frames
    }

    pub(super) fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        self.volume.open(&self.root, path, OFlags::RDWR | OFlags::CREATE)
    }

    pub(super) fn write(&mut self, path: &str, offset: u64, len: u64) {
        let bytes = self.bytes(len);
        self.volume.write(self.open(path).unwrap(), Offset::At(offset), &bytes).unwrap();
    }

    /// Attempts random operations, each of which makes at most one change.
    pub(super) fn run(&mut self, operations: u32) {
        for _ in 0..operations {
            let _refused = self.step();
        }
    }

    fn step(&mut self) -> io::Result<()> {
        let (volume, root, paths) = (self.volume.clone(), self.root.try_clone()?, paths(self.volume.dir()));
        let dirs: Vec<_> = paths.iter().filter_map(|(path, is_dir)| is_dir.then_some(path)).collect();
        let old = &paths[self.rng.below(paths.len() as u64) as usize].0;
        let new = dirs[self.rng.below(dirs.len() as u64) as usize].join(["a", "b", "c"][self.rng.below(3) as usize]);
        let file = || volume.open(&root, old, OFlags::RDWR);
        let (offset, len) = (self.size(), self.size().min(BLOCK_BYTES + 9));
        match if paths.len() > PATHS_MAX { 10 } else { self.rng.below(20) } {
            0..3 => self.open(new).map(|file| self.held = Some(file)),
            3..5 => volume.create_dir(&root, new),
            5 => volume.symlink(["a", "../b", "missing"][self.rng.below(3) as usize], &root, new),
            6 => volume.link(&root, old, &root, new),
            7..10 => volume.rename(&root, old, &root, new),
            10..12 => volume.remove_file(&root, old).or_else(|_| volume.remove_dir(&root, old)),
            12 => volume.set_len(file()?, offset),
            13 => {
                let modified = UNIX_EPOCH - Duration::from_secs(1000) + Duration::from_millis(offset * 99);
                let times = Times { accessed: None, modified: Some(modified) };
                volume.set_times_at(&root, old, AtFlags::SYMLINK_NOFOLLOW, times)
            }
            14 => volume.write(file()?, Offset::At(offset), &vec![0; len as usize]),
            15..17 => {
                let bytes = self.bytes(len);
                self.held.iter().try_for_each(|held| volume.write(held, Offset::End, &bytes))
            }
            _ => volume.write(file()?, Offset::At(offset), &self.bytes(len)),
        }
    }

    /// Returns a size that is small, or at or near the end of a block.
    fn size(&mut self) -> u64 {
        [0, 0, 0, 0, 0, 1, 1, 2][self.rng.below(8) as usize] * BLOCK_BYTES + self.rng.below(2) * self.rng.below(3000)
    }

    fn bytes(&mut self, len: u64) -> Vec<u8> {
        let mut bytes = (self.rng.next_u64() | 0x0101_0101_0101_0101).to_le_bytes().repeat(len.div_ceil(8) as usize);
        bytes.truncate(len as usize);
        bytes
    }
}
