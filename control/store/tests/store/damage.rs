//! Tests of starting and salvaging a single member whose log or object database is damaged.

use dhow_state::{Expect, Key, Op, State, Txn};
use dhow_store::{Alone, Config, DataKey, Encryption, Gap, OpenError, Replica, Stopped, Verified};
use dhow_testing::{Disk, FileSystem, Namespace, SectorFault};
use dhow_types::Revision;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Returns the settings of an encrypted store that flushes only when it is closed.
fn config(dir: &Path) -> Config {
    let encryption = Encryption::new(vec![DataKey::from_bytes([7; 32])], &["secrets"]);
    Config { segment_bytes: 8 << 10, flush_every: Duration::from_secs(600), encryption, ..Config::new(dir) }
}

/// Opens off the async thread, as the store asks for.
fn open(dir: &Path) -> Result<Replica, OpenError> {
    std::thread::scope(|scope| scope.spawn(|| Replica::open(config(dir), Arc::new(Alone))).join().unwrap())
}

fn key(number: u64) -> Key {
    Key::new("secrets", "default", format!("s{number}"))
}

async fn write(replica: &Replica, numbers: Range<u64>) {
    for number in numbers {
        let value = format!(r#"{{"metadata":{{}},"data":"{}"}}"#, "x".repeat(600)).into();
        let put = Op::Put { key: key(number), value, expect: Expect::Absent, expires: None };
        replica.write(Txn::one(put)).await.unwrap();
    }
}

fn missing(state: &State, numbers: Range<u64>) -> Vec<u64> {
    numbers.filter(|number| state.get(&key(*number)).is_none()).collect()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for path in fs::read_dir(from).unwrap().map(|entry| entry.unwrap().path()) {
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &target);
        } else if path.extension().is_none_or(|extension| extension != "tmp") {
            fs::copy(&path, target).unwrap();
        }
    }
}

fn segments(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.join("wal")).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|path| path.extension().unwrap() == "log").collect();
    paths.sort();
    paths
}

fn change(path: &Path, how: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    how(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn end(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).unwrap()
}

/// Leaves a copy of a store as after a crash: the writes up to `flushed` are in its database, those up to `all` only in
/// its log.
async fn crashed(root: &Path, flushed: u64, all: u64) -> PathBuf {
    let live = root.join("live");
    let replica = open(&live).unwrap();
    write(&replica, 0..flushed).await;
    replica.close().await;
    let replica = open(&live).unwrap();
    write(&replica, flushed..all).await;
    copy(&live, &root.join("crashed"));
    replica.close().await;
    root.join("crashed")
}

#[tokio::test]
async fn damage_before_the_checkpoint_costs_nothing_and_is_removed() {
    let root = tempfile::tempdir().unwrap();
    let original = crashed(root.path(), 20, 23).await;
    let faults: [fn(&mut Vec<u8>); 5] = [
        |bytes| bytes[20] ^= 1,
        |bytes| bytes[1_000] ^= 1,
        |bytes| bytes[..512].fill(0),
        |bytes| bytes[4_096..].fill(0),
        Vec::clear,
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let dir = root.path().join(number.to_string());
        copy(&original, &dir);
        let damaged = &segments(&dir)[0];
        change(damaged, fault);
        let replica = open(&dir).unwrap_or_else(|error| panic!("fault {number}: {error}"));
        assert!(!damaged.exists(), "fault {number}");
        // The new log alone must hold the writes that the database lacks.
        let again = root.path().join(format!("{number}-again"));
        copy(&dir, &again);
        replica.close().await;
        let replica = open(&again).unwrap();
        assert_eq!(missing(&replica.state(), 0..23), [0; 0], "fault {number}");
        replica.close().await;
    }
}

#[tokio::test]
async fn a_read_error_is_damage_like_any_other() {
    if let Err(missing) = Namespace::check_support().and_then(|()| Disk::check_flash_support()) {
        return missing.skip();
    }
    let root = tempfile::tempdir().unwrap();
    let namespace = Arc::new(Namespace::with_mounts().unwrap());
    let disk = Disk::create_flash(namespace, &root.path().join("disk"), FileSystem::Ext4, 300).unwrap();
    let original = crashed(root.path(), 10, 13).await;
    // The first segment is older than the checkpoint. The second has all later writes in its first sector.
    let cases = [
        ("wal/0000000000000001.log", 4_096, true),
        ("wal/0000000000000002.log", 0, false),
        ("wal/0000000000000002.log", 4_096, true),
        ("objects/engine-format", 0, true),
    ];
    for (number, (file, offset, starts)) in cases.into_iter().enumerate() {
        let dir = disk.path().join(number.to_string());
        copy(&original, &dir);
        disk.damage(&dir.join(file), offset, SectorFault::Unreadable).unwrap();
        match open(&dir) {
            Ok(replica) if starts => {
                assert_eq!(missing(&replica.state(), 0..13), [0; 0], "{file}");
                replica.close().await;
            }
            Err(OpenError::Damaged { .. }) if !starts => {
                let stopped = Stopped::read(&config(&dir), || None).unwrap();
                assert_eq!(missing(stopped.state(), 0..13), [10, 11, 12]);
                assert!(matches!(stopped.salvage().gaps[..], [Gap { last: None, .. }]));
            }
            other => panic!("byte {offset} of {file}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn entries_after_a_restore_survive_the_loss_of_the_database_or_the_first_record() {
    let root = tempfile::tempdir().unwrap();
    let replica = open(&root.path().join("old")).unwrap();
    write(&replica, 0..2).await;
    backup(&replica).await.restore(&root.path().join("live"), 1, config(root.path()).encryption).unwrap();
    let restored_from = backup(&replica).await;
    replica.close().await;
    let replica = open(&root.path().join("live")).unwrap();
    write(&replica, 2..4).await;
    let dir = root.path().join("crashed");
    copy(&root.path().join("live"), &dir);
    replica.close().await;
    fs::remove_dir_all(root.path().join("live/objects")).unwrap();
    let stopped = Stopped::read(&config(&root.path().join("live")), || Some(restored_from)).unwrap();
    assert_eq!((stopped.state().len(), &stopped.salvage().gaps[..]), (4, &[][..]));

    change(&segments(&dir)[0], |bytes| bytes[100] ^= 1);
    let replica = open(&dir).unwrap();
    assert_eq!(missing(&replica.state(), 0..4), [0; 0]);
    replica.close().await;
}

#[tokio::test]
async fn later_damage_stops_the_member_and_a_salvage_names_the_gap() {
    let root = tempfile::tempdir().unwrap();
    let dir = crashed(root.path(), 2, 7).await;
    let [segment] = &segments(&dir)[..] else { panic!("the writes fit into one segment") };
    let intact = fs::read(segment).unwrap();
    let seen = Stopped::read(&config(&dir), || None).unwrap().state().revision();
    // The entries 2 and 5 begin a term, so write 5 is entry 9. Each write takes about 800 bytes.
    for (from_end, lost, gap) in [(1_200, 5, Gap { first: 9, last: Some(9) }), (1, 6, Gap { first: 10, last: None })] {
        let mut bytes = intact.clone();
        bytes[end(&intact) - from_end] ^= 1;
        fs::write(segment, &bytes).unwrap();
        assert!(matches!(open(&dir), Err(OpenError::Damaged { .. })));
        let stopped = Stopped::read(&config(&dir), || None).unwrap();
        assert_eq!(missing(stopped.state(), 0..7), [lost]);
        assert_eq!((&stopped.salvage().gaps[..], stopped.salvage().intact), (&[gap][..], Revision(lost)));
        assert!(stopped.state().get(&key(6)).is_none_or(|later| later.revision > seen), "a revision is reused");
        assert_eq!(fs::read(segment).unwrap(), bytes);
    }
    fs::write(segment, intact).unwrap();
    fs::write(dir.join("condemned"), "its log was longer").unwrap();
    let gaps = Stopped::read(&config(&dir), || None).unwrap().salvage().gaps.clone();
    assert_eq!(gaps, [Gap { first: 11, last: None }]);
    fs::remove_file(dir.join("condemned")).unwrap();
    fs::remove_dir_all(dir.join("wal")).unwrap();
    let stopped = Stopped::read(&config(&dir), || None).unwrap();
    assert_eq!((stopped.state().len(), &stopped.salvage().gaps[..]), (2, &[Gap { first: 5, last: None }][..]));
}

async fn backup(replica: &Replica) -> Verified {
    let bytes = replica.snapshot().await.collect::<Vec<_>>().concat();
    Verified::read(&bytes[..], None).unwrap()
}

#[tokio::test]
async fn a_backup_takes_the_place_of_a_damaged_object_database() {
    let dir = tempfile::tempdir().unwrap();
    let replica = open(dir.path()).unwrap();
    write(&replica, 0..2).await;
    let old = backup(&replica).await;
    write(&replica, 2..45).await;
    let recent = backup(&replica).await;
    write(&replica, 45..50).await;
    let hash = replica.state().hash();
    replica.close().await;
    fs::write(dir.path().join("objects/engine-format"), "damaged").unwrap();
    assert!(matches!(open(dir.path()), Err(OpenError::Damaged { .. })));

    let read = |backup| Stopped::read(&config(dir.path()), || backup);
    assert!(matches!(read(None), Err(OpenError::Damaged { .. })), "the log has dropped its beginning");
    let stopped = read(Some(recent)).unwrap();
    assert_eq!((stopped.state().hash(), &stopped.salvage().gaps[..]), (hash, &[][..]));
    drop(stopped);
    let stopped = read(Some(old)).unwrap();
    let [Gap { first: 5, last: Some(last) }] = stopped.salvage().gaps[..] else { panic!("{:?}", stopped.salvage()) };
    assert_eq!(missing(stopped.state(), 0..50), (2..=last - 3).collect::<Vec<_>>());
}
