//! Tests of copies against a real `Volume` and real directories.

mod crashes;
mod damage;
mod export;
mod guest;
mod hostile;
pub(super) mod power;
mod primary;
mod shapes;

use std::cell::RefCell;
use std::fs;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::atomic::{AtomicU64, Ordering};

use tempfile::TempDir;

use super::files::BLOCK_BYTES;
use super::*;
use crate::{Change, Offset};
use guest::{Guest, State};

const LIMITS: Limits = Limits::new(1 << 30);

/// Returns a directory whose syncs cost nothing.
fn in_memory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").unwrap()
}

/// Returns the number of seeds that a random test runs. `DHOW_COPY_SEEDS` overrides it.
fn seeds(default: u64) -> std::ops::Range<u64> {
    0..std::env::var("DHOW_COPY_SEEDS").map_or(default, |seeds| seeds.parse().unwrap())
}

/// Appends a frame by way of its encoding.
fn deliver(replica: &mut Replica, frame: &Frame) -> Result<()> {
    let mut body = Vec::new();
    frame.encode(&mut body);
    replica.append(&Frame::decode(&body)?)
}

/// Catches a copy up with an idle guest, and returns the bytes of data that were sent.
fn level(guest: &mut Guest, replica: &mut Replica) -> u64 {
    let frames = guest.catch_up(&replica.manifest().unwrap());
    frames.iter().for_each(|frame| deliver(replica, frame).unwrap());
    let data = |frame: &Frame| if let Some(Change::Write { bytes, .. }) = frame.change() { bytes.len() } else { 0 };
    frames.iter().map(data).sum::<usize>() as u64
}

fn follow(guest: &mut Guest, replica: &mut Replica) -> Result<Option<Position>> {
    guest.frames().iter().try_for_each(|frame| deliver(replica, frame))?;
    replica.sync()
}

fn promoted(replica: Replica) -> State {
    let root = in_memory();
    replica.promote(&root.path().join("plain")).unwrap();
    State::read(&root.path().join("plain"))
}

#[test]
fn a_copy_is_exact_although_the_guest_writes_during_the_catch_up() {
    for seed in seeds(4) {
        // The disk, because ext4 reuses inode numbers at once.
        let (disk, memory) = (tempfile::tempdir().unwrap(), in_memory());
        let (dir, plain) = (memory.path().join("copy"), memory.path().join("plain"));
        let guest = RefCell::new(Guest::new(disk.path(), seed));
        let mut replica = Replica::open(&dir, LIMITS).unwrap();
        for round in 0..4 {
            guest.borrow_mut().run(80);
            let from = guest.borrow_mut().subscribe();
            let (manifest, mut expected, mut budget) = (replica.manifest().unwrap(), State::default(), 60u32);
            let changes = || {
                let mut guest = guest.borrow_mut();
                let records = guest.records();
                if round % 2 == 0 {
                    expected = State::read(disk.path());
                }
                // The scan's next read is ahead of the records.
                budget = budget.saturating_sub(1);
                guest.run(budget.min(4));
                Ok(records)
            };
            let send = |frame| {
                guest.borrow_mut().run(1);
                deliver(&mut replica, &frame).map_err(io::Error::other)
            };
            let seq = catch_up(disk.path(), &manifest, from, LIMITS, changes, send).unwrap();
            assert_eq!(replica.position(), Some(Position { seq, ..from }));
            if round % 2 == 1 {
                guest.borrow_mut().run(80);
                follow(&mut guest.borrow_mut(), &mut replica).unwrap();
                expected = State::read(disk.path());
                drop(replica);
                replica = Replica::open(&dir, LIMITS).unwrap();
            }
            while replica.scrub(BLOCK_BYTES).unwrap() == Scrub::More {}
            let at = replica.promote(&plain).unwrap();
            assert_eq!(State::read(&plain), expected, "seed {seed}, round {round}");
            assert!(!dir.exists());
            replica = Replica::demote(&plain, &dir, at, LIMITS).unwrap();
            assert!(!plain.exists());
        }
    }
}

#[test]
fn a_catch_up_sends_only_the_blocks_that_differ() {
    let (primary, memory) = (in_memory(), in_memory());
    let mut guest = Guest::new(primary.path(), 0);
    let mut replica = Replica::open(&memory.path().join("copy"), LIMITS).unwrap();
    guest.write("db", 0, 5 * BLOCK_BYTES);
    guest.write("sparse", 40 * BLOCK_BYTES, 10);
    assert_eq!(level(&mut guest, &mut replica), 5 * BLOCK_BYTES + 10);
    assert_eq!(level(&mut guest, &mut replica), 0);
    guest.write("db", BLOCK_BYTES + 7, 1);
    fs::rename(primary.path().join("db"), primary.path().join("renamed")).unwrap();
    assert_eq!(level(&mut guest, &mut replica), BLOCK_BYTES);

    // Another primary has the same data under other numbers.
    let other = memory.path().join("other");
    clone_dir(primary.path(), &other, LIMITS).unwrap();
    assert!(fs::metadata(other.join("sparse")).unwrap().blocks() < 100, "the hole was filled");
    assert_eq!(level(&mut Guest::new(&other, 0), &mut replica), 0);
    assert_eq!(promoted(replica), State::read(primary.path()));
}

#[test]
fn a_fast_writer_does_not_starve_a_catch_up() {
    let (primary, memory) = (in_memory(), in_memory());
    let mut guest = Guest::new(primary.path(), 0);
    let mut replica = Replica::open(memory.path(), LIMITS).unwrap();
    guest.write("db", 0, 40 * BLOCK_BYTES);
    let (manifest, from, mut batches) = (replica.manifest().unwrap(), guest.subscribe(), 0);
    let changes = || {
        batches += 1;
        guest.write("db", 0, 10 * BLOCK_BYTES);
        Ok(guest.records())
    };
    let send = |frame| replica.append(&frame).map_err(io::Error::other);
    catch_up(primary.path(), &manifest, from, LIMITS, changes, send).unwrap();
    assert!(batches < 10, "{batches} batches of changes for 40 blocks");
    assert_eq!(promoted(replica), State::read(primary.path()));
}

#[test]
fn an_sqlite_commit_costs_one_write_and_one_sync_for_each_confirmation() {
    let (primary, memory) = (in_memory(), in_memory());
    let mut guest = Guest::new(primary.path(), 0);
    let mut replica = Replica::open(memory.path(), LIMITS).unwrap();
    level(&mut guest, &mut replica);
    power::watch(memory.path(), None);
    let mut log_lengths = Vec::new();
    for _ in 0..5 {
        guest.write("db-journal", 0, 8192);
        follow(&mut guest, &mut replica).unwrap();
        guest.write("db", 0, 8192);
        guest.volume.remove_file(&guest.root, "db-journal").unwrap();
        follow(&mut guest, &mut replica).unwrap();
        replica.sync().unwrap();
        log_lengths.push(fs::metadata(memory.path().join("log")).unwrap().len());
    }
    assert_eq!(power::calls(), power::Calls { changes: 10, syncs: 10 });
    assert_eq!(log_lengths, [log_lengths[0]; 5], "the log is not preallocated");
    replica.manifest().unwrap();
    assert_eq!(fs::read_dir(memory.path().join("files")).unwrap().count(), 1);
}

#[test]
fn a_snapshot_shows_one_instant_of_a_running_writer() {
    const FILES: u64 = 20;
    let memory = in_memory();
    let guest = Guest::new(&memory.path().join("volume"), 0);
    let files: Vec<_> = (0..FILES).map(|index| guest.open(index.to_string()).unwrap()).collect();
    let (volume, rounds, (start, started)) = (&guest.volume, AtomicU64::new(0), std::sync::mpsc::channel());
    let mut snapshots = Vec::new();
    std::thread::scope(|threads| {
        threads.spawn(|| {
            for _ in started.into_iter().flat_map(|()| 0..100) {
                let round = rounds.load(Ordering::Relaxed) + 1;
                files.iter().for_each(|file| volume.write(file, Offset::At(0), &round.to_le_bytes()).unwrap());
                rounds.store(round, Ordering::Relaxed);
            }
        });
        for index in 0..10 {
            let (to, before) = (memory.path().join(index.to_string()), rounds.load(Ordering::Relaxed));
            start.send(()).unwrap();
            snapshots.push((snapshot(volume, &to, LIMITS), to, before));
        }
        drop(start);
    });
    volume.fence();
    assert!(snapshot(volume, &memory.path().join("fenced"), LIMITS).is_err());
    for (result, dir, before) in snapshots {
        result.unwrap();
        let read = |index: u64| fs::read(dir.join(index.to_string())).unwrap().try_into().map_or(0, u64::from_le_bytes);
        let rounds: Vec<_> = (0..FILES).map(read).collect();
        let (first, last) = (rounds[0], rounds[rounds.len() - 1]);
        assert!(rounds.is_sorted_by(|a, b| a >= b) && first - last <= 1 && last >= before, "{rounds:?}");
    }
}

#[test]
fn an_archive_restores_its_directory_or_nothing() {
    let (primary, memory) = (in_memory(), in_memory());
    let to = memory.path().join("restored");
    Guest::new(primary.path(), 1).run(150);
    let mut archive = Vec::new();
    write_archive(primary.path(), &mut archive, LIMITS).unwrap();
    let flipped = |at: usize| archive.iter().enumerate().map(|(index, byte)| byte ^ u8::from(index == at)).collect();
    for (input, limits, error) in [
        (archive[..archive.len() - 1].to_vec(), LIMITS, "the volume's archive is damaged"),
        (flipped(archive.len() / 2), LIMITS, "the volume's archive is damaged"),
        (flipped(0), LIMITS, "invalid volume data: not an archive of a volume"),
        (flipped(8), LIMITS, "volume format `0` is not supported, this release reads format 1"),
        (archive.clone(), Limits::new(10), "the volume exceeds the limit of 10 bytes"),
    ] {
        assert_eq!(read_archive(&input[..], &to, limits).unwrap_err().to_string(), error);
        assert_eq!(fs::read_dir(memory.path()).unwrap().count(), 0);
    }
    archive.extend(b"next");
    let mut input = &archive[..];
    read_archive(&mut input, &to, LIMITS).unwrap();
    assert_eq!((input, State::read(&to)), (&b"next"[..], State::read(primary.path())));
    assert!(clone_dir(primary.path(), &to, LIMITS).unwrap_err().to_string().ends_with("exists"));
}

#[test]
fn deep_and_wide_trees_need_no_stack() {
    let memory = in_memory();
    let guest = Guest::new(&memory.path().join("volume"), 0);
    let descend =
        |dir: fs::File| crate::reading::open_beneath(&dir, "deep".as_ref(), rustix::fs::OFlags::RDONLY).unwrap();
    let mut dir = guest.root.try_clone().unwrap();
    for index in 0..1500 {
        guest.volume.create_dir(&dir, "deep").unwrap();
        dir = descend(dir);
        guest.open(index.to_string()).unwrap().write_all_at(b"x", 0).unwrap();
    }
    let (from, to) = (guest.volume.dir().to_owned(), memory.path().join("clone"));
    let small = std::thread::Builder::new().stack_size(128 << 10);
    let cloned =
        std::thread::scope(|threads| small.spawn_scoped(threads, || clone_dir(&from, &to, LIMITS)).unwrap().join());
    verify_dir(&to, &cloned.unwrap().unwrap(), &mut |_| Ok(())).unwrap();
    (0..1500).fold(fs::File::open(&to).unwrap(), |dir, _| descend(dir));
    dhow_files::remove_dir_all(memory.path()).unwrap();
}

#[test]
fn a_copy_is_guarded_against_its_callers_mistakes() {
    let (primary, memory) = (in_memory(), in_memory());
    let (dir, plain) = (memory.path().join("copy"), memory.path().join("plain"));
    let open = || Replica::open(&dir, LIMITS);
    assert!(matches!(open().unwrap().promote(&plain), Err(CopyError::Incomplete)));
    let (mut guest, mut replica) = (Guest::new(primary.path(), 0), open().unwrap());
    guest.write("file", 0, 10);
    level(&mut guest, &mut replica);
    assert!(open().unwrap_err().to_string().ends_with("is already open"));
    assert_eq!(Replica::remove(&dir).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
    assert!(replica.promote(memory.path()).is_err());
    assert!(Replica::demote(&plain, &dir, Position::default(), LIMITS).is_err());
    assert_eq!(promoted(open().unwrap()), State::read(primary.path()));
    Replica::remove(&dir).unwrap();
}
