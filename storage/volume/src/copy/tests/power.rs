//! A disk that fails at a chosen call, and then loses any part of what was not synced.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use dhow_types::Rng;
use rustix::io::Errno;

use crate::copy::disk::Step;

const SECTOR_BYTES: usize = 512;

thread_local! {
    static DISK: RefCell<Option<Disk>> = const { RefCell::new(None) };
}

#[derive(Clone, PartialEq)]
enum Object {
    File(u64),
    Dir(u64),
    Symlink(u64, PathBuf),
}

/// Contents by inode number. tmpfs does not reuse the numbers.
#[derive(Default)]
struct Image {
    files: BTreeMap<u64, Vec<u8>>,
    dirs: BTreeMap<u64, BTreeMap<OsString, Object>>,
}

impl Image {
    fn record(&mut self, path: &Path) {
        let metadata = fs::metadata(path).unwrap();
        if metadata.is_file() {
            self.files.insert(metadata.ino(), fs::read(path).unwrap());
            return;
        }
        let entries = fs::read_dir(path).unwrap().map(Result::unwrap).map(|entry| {
            let found = entry.metadata().unwrap();
            let object = match fs::read_link(entry.path()) {
                Ok(target) => Object::Symlink(found.ino(), target),
                Err(_) if found.is_dir() => Object::Dir(found.ino()),
                Err(_) => Object::File(found.ino()),
            };
            (entry.file_name(), object)
        });
        self.dirs.insert(metadata.ino(), entries.collect());
    }

    fn record_all(&mut self, path: &Path) {
        self.record(path);
        for entry in fs::read_dir(path).into_iter().flatten().map(Result::unwrap) {
            if !entry.file_type().unwrap().is_symlink() {
                self.record_all(&entry.path());
            }
        }
    }
}

struct Disk {
    root: PathBuf,
    durable: Image,
    calls: Calls,
    /// The one call that fails.
    fault: Option<(u64, Errno)>,
    /// The files at the moment of the fault.
    cached: Option<Image>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Calls {
    pub(super) changes: u64,
    pub(super) syncs: u64,
}

pub(in crate::copy) fn step(step: Step<'_>) -> io::Result<()> {
    DISK.with_borrow_mut(|disk| {
        let Some(disk) = disk else { return Ok(()) };
        let number = disk.calls.changes + disk.calls.syncs;
        *(if matches!(step, Step::Change) { &mut disk.calls.changes } else { &mut disk.calls.syncs }) += 1;
        if disk.cached.is_some() {
            return Ok(());
        }
        if let Step::Replaced(path) = step {
            disk.durable.record(path);
        }
        if let Some((_, errno)) = disk.fault.filter(|(at, _)| *at == number) {
            disk.cached.insert(Image::default()).record_all(&disk.root);
            return Err(errno.into());
        }
        match step {
            Step::Change => {}
            Step::Sync(file) => disk.durable.record(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd()))),
            Step::SyncFileSystem => disk.durable.record_all(&disk.root),
            Step::Replaced(path) => disk.durable.record(path.parent().unwrap()),
        }
        Ok(())
    })
}

/// Starts to watch this thread's calls. Everything under `root` counts as durable.
pub(super) fn watch(root: &Path, fault: Option<(u64, Errno)>) {
    let mut durable = Image::default();
    durable.record_all(root);
    DISK.set(Some(Disk { root: root.to_owned(), durable, calls: Calls::default(), fault, cached: None }));
}

pub(super) fn calls() -> Calls {
    DISK.with_borrow(|disk| disk.as_ref().unwrap().calls)
}

/// Stops watching, and writes to `to` what a power cut at the fault, or else now, could have left of the root.
pub(super) fn cut(to: &Path, rng: &mut Rng) {
    let Disk { root, durable, cached, .. } = DISK.take().unwrap();
    let cached = cached.unwrap_or_else(|| {
        let mut image = Image::default();
        image.record_all(&root);
        image
    });
    // None, some or all of the unsynced data has reached the disk.
    let percent = [0, 50, 95, 100][rng.below(4) as usize];
    let mut written = || rng.chance(percent, 100);
    let (mut pending, mut made) = (vec![(to.to_owned(), fs::metadata(root).unwrap().ino())], BTreeMap::new());
    while let Some((dir, number)) = pending.pop() {
        fs::create_dir_all(&dir).unwrap();
        let old = durable.dirs.get(&number).cloned().unwrap_or_default();
        let new = cached.dirs.get(&number).unwrap_or(&old);
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let path = dir.join(name);
            match if written() { new.get(name) } else { old.get(name) } {
                None => {}
                Some(Object::Dir(number)) => pending.push((path, *number)),
                Some(Object::File(number) | Object::Symlink(number, _)) if made.contains_key(number) => {
                    fs::hard_link(&made[number], path).unwrap();
                }
                Some(Object::Symlink(number, target)) => {
                    std::os::unix::fs::symlink(target, &path).unwrap();
                    made.insert(*number, path);
                }
                Some(Object::File(number)) => {
                    let old = durable.files.get(number).cloned().unwrap_or_default();
                    fs::write(&path, mix(&old, cached.files.get(number).unwrap_or(&old), &mut written)).unwrap();
                    made.insert(*number, path);
                }
            }
        }
    }
}

fn mix(old: &[u8], new: &[u8], mut written: impl FnMut() -> bool) -> Vec<u8> {
    let mut bytes = vec![0; if written() { new.len() } else { old.len() }];
    for (index, sector) in bytes.chunks_mut(SECTOR_BYTES).enumerate() {
        let source = if written() { new } else { old }.get(index * SECTOR_BYTES..).unwrap_or_default();
        let len = source.len().min(sector.len());
        sector[..len].copy_from_slice(&source[..len]);
    }
    bytes
}
