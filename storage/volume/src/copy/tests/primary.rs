//! Damage to the directory of a primary that has checksums.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::export::unpacked;
use super::guest::{Guest, State};
use super::{BLOCK_BYTES, LIMITS, deliver, in_memory, level, promoted, seeds};
use crate::{CopyError, Damage, PAGE_BYTES, Replica, Replicated, Volumes, catch_up_checked, export, snapshot};

fn start(root: &Path) -> Volumes {
    let volumes = Volumes::default();
    volumes.keep_records_in(root.to_owned(), 1);
    volumes
}

fn guest_on(volumes: &Volumes, dir: &Path, seed: u64) -> Guest {
    fs::create_dir_all(dir).unwrap();
    Guest::of(volumes.open_replicated(dir, Replicated::default()).unwrap(), File::open(dir).unwrap(), seed)
}

/// Returns a primary with the file `db` of three blocks, and its copy.
fn pair() -> (TempDir, Guest, Replica) {
    let root = in_memory();
    let mut guest = guest_on(&start(root.path()), &root.path().join("v"), 0);
    let mut replica = Replica::open(&root.path().join("copy"), LIMITS).unwrap();
    guest.write("db", 0, 3 * BLOCK_BYTES);
    level(&mut guest, &mut replica);
    (root, guest, replica)
}

fn flip(path: &Path, offset: u64) {
    let byte = fs::read(path).unwrap()[offset as usize];
    File::options().write(true).open(path).unwrap().write_all_at(&[byte ^ 1], offset).unwrap();
}

fn catch_up(guest: &mut Guest, replica: &mut Replica) -> Result<u64, CopyError> {
    let from = guest.subscribe();
    let volume = guest.volume.clone();
    let manifest = replica.manifest().unwrap();
    let send = |frame| deliver(replica, &frame).map_err(io::Error::other);
    catch_up_checked(&volume, &manifest, (from, &[]), LIMITS, || Ok(guest.records()), send)
}

fn repair(guest: &Guest, replica: &mut Replica) -> bool {
    let [mut repair] = guest.volume.repairs().try_into().unwrap();
    repair.offer(replica.pages(&repair.path, &repair.offsets()).unwrap());
    guest.volume.repair(&repair).unwrap()
}

fn stored_file(root: &Path) -> PathBuf {
    fs::read_dir(root.join("copy/files")).unwrap().next().unwrap().unwrap().path()
}

#[test]
fn a_page_that_is_bad_in_both_does_not_stop_the_repair_of_others() {
    let (root, mut guest, mut replica) = pair();
    let file = root.path().join("v/db");
    flip(&file, 5);
    flip(&stored_file(root.path()), 9);
    let expected = fs::read(&file).unwrap();
    flip(&file, 2 * BLOCK_BYTES);
    catch_up(&mut guest, &mut replica).unwrap_err();
    assert!(!repair(&guest, &mut replica) && fs::read(&file).unwrap() == expected);
}

#[test]
fn a_copy_that_is_behind_repairs_the_primary_unless_it_lacks_that_very_page() {
    // The flipped byte, a page that the copy has missed, and a byte that is flipped on the copy.
    for (flipped, missed, on_copy, is_repaired) in [
        (5, 20, None, true),
        (5, 1, None, true),
        (5, 0, None, false),
        (5, 20, Some(2 * BLOCK_BYTES), true),
        (5, 20, Some(3 * PAGE_BYTES), true),
        (5, 20, Some(9), false),
    ] {
        let (root, mut guest, mut replica) = pair();
        let file = root.path().join("v/db");
        guest.write("db", missed * PAGE_BYTES, PAGE_BYTES);
        let intact = State::read(guest.volume.dir());
        flip(&file, flipped);
        let stored = stored_file(root.path());
        if let Some(offset) = on_copy {
            flip(&stored, offset);
            replica.scrub(u64::MAX).unwrap_err();
            assert_eq!(fs::read_dir(root.path().join("copy/replaced")).unwrap().count(), 1);
        }
        let damaged = [&file, &stored].map(|path| fs::read(path).unwrap());

        catch_up(&mut guest, &mut replica).unwrap_err();
        assert!(guest.volume.has_uncompared_damage());
        assert_eq!(repair(&guest, &mut replica), is_repaired, "{flipped} {missed} {on_copy:?}");
        if !is_repaired {
            assert!([&file, &stored].map(|path| fs::read(path).unwrap()) == damaged);
            assert_eq!(guest.volume.damage(), [("db".into(), Damage::File)]);
            continue;
        }
        guest.volume.end_repair();
        assert!(guest.volume.damage().is_empty() && !guest.volume.has_uncompared_damage());
        let kept = fs::read_dir(root.path().join(".replication/replaced/v")).unwrap().next().unwrap().unwrap();
        assert!(fs::read(kept.path()).unwrap() == damaged[0][..PAGE_BYTES as usize]);
        catch_up(&mut guest, &mut replica).unwrap();
        for state in [State::read(guest.volume.dir()), promoted(replica)] {
            assert_eq!(state.of("db").without_times(), intact.of("db").without_times());
        }
    }
}

#[test]
fn a_file_whose_length_is_wrong_is_not_repaired_in_place() {
    let (root, mut guest, mut replica) = pair();
    guest.write("short", 0, 3);
    level(&mut guest, &mut replica);
    fs::write(root.path().join("v/short"), "longer").unwrap();
    catch_up(&mut guest, &mut replica).unwrap_err();
    assert!(!repair(&guest, &mut replica));
}

#[test]
fn a_backup_saves_a_damaged_file_and_names_it_also_after_a_restore() {
    let (root, mut guest, _) = pair();
    guest.write("other", 0, 10);
    flip(&root.path().join("v/db"), BLOCK_BYTES);
    let mut archive = Vec::new();
    let damaged = export(&guest.volume, &mut archive, &|| Err(io::ErrorKind::StorageFull.into())).unwrap();
    assert_eq!(damaged, [PathBuf::from("db")]);
    let (restored_root, restored) = unpacked(&archive);
    assert_eq!(State::read(&restored).without_times(), State::read(guest.volume.dir()).without_times());

    let volumes = start(restored_root.path());
    volumes.scrub(&restored, &mut |_| Ok(())).unwrap();
    assert_eq!(volumes.damage(&restored), [("db".into(), Damage::File)]);
    let refusal = snapshot(&guest.volume, &root.path().join("snapshot"), LIMITS).unwrap_err();
    assert!(matches!(refusal, CopyError::Differs(_)), "{refusal}");
}

#[test]
fn no_operation_and_no_crash_looks_like_damage() {
    for seed in seeds(8) {
        // The disk, because ext4 reuses inode numbers at once.
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("v");
        for life in 0..3 {
            let volumes = start(root.path());
            let mut guest = guest_on(&volumes, &dir, 10 * seed + life);
            for _ in 0..2 {
                guest.run(10);
                let pace = &mut |_| {
                    guest.run(2);
                    Ok(())
                };
                volumes.scrub(&dir, pace).unwrap();
                assert_eq!(volumes.damage(&dir), [], "seed {seed}, life {life}");
                guest.run(60);
            }
        }
    }
}
