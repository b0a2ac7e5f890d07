//! Archives of volumes that are in use.

use std::cell::{Cell, RefCell};
use std::fs;
use std::io::{self, Write};

use super::guest::{Guest, State};
use super::{BLOCK_BYTES, LIMITS, in_memory, seeds};
use crate::{QUEUE_BYTES_MAX, SpoolFile, export, read_archive};

/// A receiver that lets something happen before it takes each piece.
struct Receiver<F>(Vec<u8>, F);

impl<F: FnMut()> Write for Receiver<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.1)();
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn spool(room: u64) -> io::Result<SpoolFile> {
    Ok(SpoolFile { file: tempfile::tempfile_in("/dev/shm")?, room })
}

pub(super) fn unpacked(archive: &[u8]) -> (tempfile::TempDir, std::path::PathBuf) {
    let root = in_memory();
    let dir = root.path().join("restored");
    read_archive(archive, &dir, LIMITS).unwrap();
    (root, dir)
}

#[test]
fn an_archive_shows_one_instant_whether_or_not_the_spool_has_room() {
    for seed in seeds(12) {
        // The disk, because ext4 reuses inode numbers at once.
        let disk = tempfile::tempdir().unwrap();
        let mut guest = Guest::new(disk.path(), seed);
        guest.run(80);
        let volume = guest.volume.clone();
        let mut states = vec![State::read(disk.path()).without_times()];
        let mut receiver = Receiver(Vec::new(), || {
            if states.len() < 200 {
                guest.run(1);
                states.push(State::read(disk.path()).without_times());
            }
        });
        let damaged = export(&volume, &mut receiver, &|| spool(seed % 3 * 100_000)).unwrap();
        let (_root, restored) = unpacked(&receiver.0);
        assert!(damaged.is_empty() && states.contains(&State::read(&restored).without_times()), "seed {seed}");
    }
}

#[test]
fn only_concurrent_changes_are_spooled_and_no_writer_waits_for_the_receiver() {
    for is_written in [false, true] {
        let memory = in_memory();
        let guest = RefCell::new(Guest::new(memory.path(), 0));
        guest.borrow_mut().write("db", 0, 20 * BLOCK_BYTES);
        let volume = guest.borrow().volume.clone();
        let mut pieces = 0;
        let mut receiver = Receiver(Vec::new(), || {
            pieces += 1;
            // With a record of each write, this thread would wait for itself.
            for _ in 0..if is_written && pieces == 20 { 3 * QUEUE_BYTES_MAX as u64 / (4 * BLOCK_BYTES) } else { 0 } {
                guest.borrow_mut().write("db", 0, 4 * BLOCK_BYTES);
            }
        });
        let is_spooled = Cell::new(false);
        let open = || spool(u64::MAX).inspect(|_| is_spooled.set(true));
        export(&volume, &mut receiver, &open).unwrap();
        let (_root, restored) = unpacked(&receiver.0);
        assert!(fs::read(restored.join("db")).unwrap() == fs::read(memory.path().join("db")).unwrap());
        assert!(is_spooled.get() == is_written && (receiver.0.len() as u64) < 25 * BLOCK_BYTES);
    }
}

#[test]
fn a_file_that_moves_into_the_volume_neither_waits_nor_fails_the_archive() {
    let memory = in_memory();
    let mut guest = Guest::new(memory.path(), 0);
    guest.write("db", 0, 3 * BLOCK_BYTES);
    let mut pieces = 0;
    let mut receiver = Receiver(Vec::new(), || {
        pieces += 1;
        if pieces == 10 {
            let _crossing = guest.volume.cross().unwrap();
            fs::write(memory.path().join("moved"), "in").unwrap();
        }
    });
    export(&guest.volume, &mut receiver, &|| spool(u64::MAX)).unwrap();
    let (_root, restored) = unpacked(&receiver.0);
    assert_eq!(State::read(&restored).without_times(), State::read(memory.path()).without_times());
}
