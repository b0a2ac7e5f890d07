//! Copies whose files change behind their back.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::guest::{Guest, State};
use super::{BLOCK_BYTES, LIMITS, follow, in_memory, level, promoted};
use crate::{CopyError, Position, Replica, catch_up_checked};

/// Returns a primary with one file of three blocks, its copy in `copy`, and the path of the stored file.
fn pair() -> (TempDir, Guest, Replica, PathBuf) {
    let memory = in_memory();
    let mut guest = Guest::new(&memory.path().join("primary"), 0);
    let mut replica = Replica::open(&memory.path().join("copy"), LIMITS).unwrap();
    guest.write("db", 0, 3 * BLOCK_BYTES);
    level(&mut guest, &mut replica);
    let stored = fs::read_dir(memory.path().join("copy/files")).unwrap().next().unwrap().unwrap().path();
    (memory, guest, replica, stored)
}

fn open(path: &Path) -> File {
    File::options().read(true).write(true).open(path).unwrap()
}

fn flip(path: &Path, offset: u64) {
    let byte = fs::read(path).unwrap()[offset as usize];
    open(path).write_all_at(&[!byte], offset).unwrap();
}

type Damage = fn(&Path);
const DAMAGES: [Damage; 4] = [
    |path| flip(path, BLOCK_BYTES + 5),
    |path| open(path).set_len(BLOCK_BYTES).unwrap(),
    |path| open(path).set_len(0).unwrap(),
    |path| fs::remove_file(path).unwrap(),
];

#[test]
fn damage_reaches_neither_a_primary_nor_a_copy() {
    for damage in DAMAGES {
        for lends in [false, true] {
            let (memory, _guest, mut replica, stored) = pair();
            damage(&stored);
            let used = if lends { replica.lend(|_, at| Ok(at)) } else { replica.promote(&memory.path().join("plain")) };
            assert!(matches!(used, Err(CopyError::Damaged(_))), "{used:?}");
        }

        let (_memory, guest, mut replica, _) = pair();
        let (dir, at, manifest) = (guest.volume.dir(), replica.position().unwrap(), replica.manifest().unwrap());
        let send = |level: Position| {
            catch_up_checked(&guest.volume, &manifest, (at, &[level]), LIMITS, || Ok(Vec::new()), |_| Ok(()))
        };
        fs::write(dir.join("another"), "file").unwrap();
        send(at).unwrap();
        damage(&dir.join("db"));
        assert_eq!(
            send(at).unwrap_err().to_string(),
            r#"the file "db" was damaged, or changed by a program outside Dhow"#
        );
        // A copy that is behind cannot tell damage from a change.
        send(Position { seq: at.seq + 1, ..at }).unwrap();
    }
}

#[test]
fn a_scrub_finds_damage_and_a_catch_up_repairs_only_that() {
    let cases: [(Damage, u64); 3] = [
        (|path| flip(path, BLOCK_BYTES + 5), 1),
        (|path| open(path).set_len(BLOCK_BYTES + 5).unwrap(), 2),
        (|path| fs::remove_file(path).unwrap(), 3),
    ];
    for (damage, blocks) in cases {
        let (memory, mut guest, replica, stored) = pair();
        let reopen = || Replica::open(&memory.path().join("copy"), LIMITS).unwrap();
        drop(replica);
        damage(&stored);
        assert!(matches!(reopen().scrub(u64::MAX), Err(CopyError::Damaged(_))));
        assert!(matches!(reopen().promote(&memory.path().join("plain")), Err(CopyError::Damaged(_))));
        let mut replica = reopen();
        assert_eq!(level(&mut guest, &mut replica), blocks * BLOCK_BYTES);
        assert_eq!(promoted(replica), State::read(guest.volume.dir()));
    }
}

#[test]
fn a_write_to_a_damaged_block_does_not_hide_the_damage() {
    let (memory, mut guest, mut replica, stored) = pair();
    flip(&stored, 500);
    guest.write("db", 0, 10);
    // Enough to have the log applied.
    guest.write("other", 0, 4 * BLOCK_BYTES);
    assert!(matches!(follow(&mut guest, &mut replica), Err(CopyError::Damaged(_))));
    replica.accept_damage();
    replica.promote(&memory.path().join("plain")).unwrap();
    flip(&memory.path().join("plain/db"), 500);
    assert!(fs::read(memory.path().join("plain/db")).unwrap() == fs::read(guest.volume.dir().join("db")).unwrap());
}

#[test]
fn a_damaged_log_or_checkpoint_is_not_taken_for_an_older_state() {
    for (file, offset, error) in [
        ("log", 100, "the copy's log is damaged"),
        ("checkpoint", 100, "the copy's checkpoint is damaged"),
        ("checkpoint", 8, "volume format `254` is not supported, this release reads format 1"),
    ] {
        let (memory, mut guest, mut replica, _) = pair();
        for _ in 0..2 {
            guest.write("db", 0, 1000);
            follow(&mut guest, &mut replica).unwrap();
        }
        drop(replica);
        flip(&memory.path().join("copy").join(file), offset);
        assert_eq!(Replica::open(&memory.path().join("copy"), LIMITS).unwrap_err().to_string(), error);
    }
}
