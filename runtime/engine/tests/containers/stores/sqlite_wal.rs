//! Tests the write-ahead log of databases in claims.

use std::path::Path;
use std::sync::Arc;

use dhow_engine::RecoveredClaim;
use dhow_host::sqlite_locks::{lower, try_exclude};
use dhow_host::sqlite_logs::{Notice, contend, notify};
use dhow_runtime_contract::ContainerSpec;
use dhow_volume::{Change, Volume};
use tempfile::TempDir;

use super::sqlite::{check, file, fill, sql, started, statements, with_timeout};
use super::with;
use crate::rig::{Net, load, output, rig, start, until};

/// SQLite's own log, and that of 0.5.
const LOGS: [&str; 2] = ["main.db-wal", "main.db-journal"];

fn claim_with(log: &str) -> (TempDir, Arc<Volume>) {
    let (dir, volume) = claim();
    volume.set_allows_new_formats(log == LOGS[0]);
    (dir, volume)
}

/// A directory whose volume `data` is a claim while the second value lives.
pub(super) fn claim() -> (TempDir, Arc<Volume>) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("data")).unwrap();
    let volume = rig().engine.volumes().open(&dir.path().join("data"));
    (dir, volume)
}

/// Copies the files of a database, as a crash would leave them.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(file(to, "")).unwrap();
    for name in ["main.db", "main.db-wal"] {
        std::fs::copy(file(from, name), file(to, name)).unwrap();
    }
}

#[tokio::test]
async fn sql_behaves_as_usual_and_the_log_ends_with_the_last_connection() {
    for log in LOGS {
        let (dir, _volume) = claim_with(log);
        let cases = [
            ("PRAGMA page_size = 1024", "[]"),
            ("PRAGMA journal_mode = WAL", "[wal]"),
            ("CREATE TABLE t (n)", "[]"),
            (&fill(3000), "[]"),
            ("PRAGMA journal_mode = DELETE", "[wal]"),
            ("PRAGMA journal_mode", "[wal]"),
            ("PRAGMA page_size", "[1024]"),
            ("PRAGMA cache_size = 1", "[]"),
            ("BEGIN", "[]"),
            // Pages are written to the log several times within the transaction.
            ("UPDATE t SET n = zeroblob(900)", "[]"),
            ("SAVEPOINT s", "[]"),
            ("DELETE FROM t WHERE rowid > 5", "[]"),
            ("ROLLBACK TO s", "[]"),
            ("UPDATE t SET n = 1", "[]"),
            ("COMMIT", "[]"),
            ("PRAGMA wal_checkpoint(TRUNCATE)", "[0,0,0]"),
            ("PRAGMA synchronous = OFF", "[]"),
            ("DELETE FROM t WHERE rowid > 10", "[]"),
            ("PRAGMA synchronous = NORMAL", "[]"),
            ("VACUUM", "[]"),
            ("PRAGMA integrity_check", "[ok]"),
        ];
        check(|all| statements(dir.path(), all), &cases).await;
        until(|| !file(dir.path(), log).exists()).await;
        let bytes = std::fs::read(file(dir.path(), "main.db")).unwrap();
        assert_eq!((bytes.len(), bytes[19]), (2048, if log == LOGS[0] { 2 } else { 1 }));
        assert_eq!(sql(dir.path(), &["SELECT sum(n) FROM t"]).await, ["[10]"]);
    }
}

/// Outside a claim, SQLite itself plays a log of 0.5 back, as in the releases before that.
#[tokio::test]
async fn a_crash_after_any_write_leaves_a_prefix_of_the_commits_for_every_sqlite() {
    for log in LOGS {
        let (dir, volume) = claim_with(log);
        let root = dir.path();
        sql(root, &["CREATE TABLE t (n)"]).await;
        let inode = |name| std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(file(root, name)).unwrap());
        let mut files = [std::fs::read(file(root, "main.db")).unwrap(), Vec::new()];
        let (changes, (two, ten)) = (volume.subscribe().unwrap(), (fill(2), fill(10)));
        let all = [&two, &ten, "PRAGMA wal_checkpoint", &two, "BEGIN", &ten, "ROLLBACK", "VACUUM", ".hang"];
        let writer = started(statements(root, &all), 8).await;
        let (database, mut counts) = (inode("main.db"), Vec::new());
        for record in changes.take_all().unwrap() {
            match record.change {
                Change::Write { file, offset, bytes } => {
                    let (file, end) = (&mut files[usize::from(file.0 != database)], offset as usize + bytes.len());
                    file.resize(end.max(file.len()), 0);
                    file[offset as usize..end].copy_from_slice(&bytes);
                }
                Change::SetLen { file, len } => files[usize::from(file.0 != database)].resize(len as usize, 0),
                _ => continue,
            }
            let (plain, (recovered, _volume)) = (tempfile::tempdir().unwrap(), claim());
            let mut seen = Vec::new();
            for root in [plain.path(), recovered.path()] {
                std::fs::create_dir_all(file(root, "")).unwrap();
                std::fs::write(file(root, "main.db"), &files[0]).unwrap();
                std::fs::write(file(root, log), &files[1]).unwrap();
                seen.push(sql(root, &["SELECT count(*) FROM t", "PRAGMA integrity_check"]).await.concat());
                assert!(!file(root, &format!("{log}.damaged")).exists());
            }
            assert_eq!(seen[0], seen[1]);
            counts.push(seen.remove(0));
        }
        counts.dedup();
        assert_eq!(counts, ["[0][ok]", "[2][ok]", "[12][ok]", "[14][ok]"]);
        writer.kill();
    }
}

#[tokio::test]
async fn readers_do_not_wait_for_a_writer_and_see_nothing_of_one_that_is_killed() {
    let (dir, _volume) = claim();
    let root = dir.path();
    let all = ["CREATE TABLE t (n)", &fill(3), "PRAGMA cache_size = 1", "BEGIN", &fill(100), ".hang"];
    let writer = started(statements(root, &all), 5).await;
    let read_only = |root: &Path, all: &[&str]| with(root, "data", true, &[&["x", "sql", "data"], all].concat());
    let reads = [("SELECT count(*) FROM t", "[3]"), ("INSERT INTO t VALUES (1)", "readonly")];
    check(|all| read_only(root, all), &reads).await;
    check(|all| with_timeout(statements(root, all), "300ms"), &[(&fill(1), "database is locked")]).await;

    let (snapshot, _volume) = claim();
    copy(root, snapshot.path());
    check(|all| read_only(snapshot.path(), all), &reads).await;

    let reader = started(statements(root, &["SELECT count(*) FROM t", ".hang"]), 1).await;
    writer.kill();
    assert_eq!(sql(root, &[&fill(1), "SELECT count(*) FROM t", "PRAGMA integrity_check"]).await, ["[]", "[4]", "[ok]"]);
    reader.kill();
}

#[tokio::test]
async fn twenty_pods_lose_no_write_while_the_node_checkpoints_and_releases_their_log() {
    let (dir, _volume) = claim();
    let (root, net, program) = (dir.path(), Net::new(), load("spin_stores").await);
    let rows = fill(5);
    let all = [&["CREATE TABLE IF NOT EXISTS t (n)", "PRAGMA wal_autocheckpoint = 7"][..], &[&*rows; 10]].concat();
    let writers: Vec<_> = (0..20).map(|n| start(&program, statements(root, &all), net.pod(10 + n))).collect();
    let path = file(root, "main.db");
    let running = Arc::new(());
    let is_running = Arc::downgrade(&running);
    let disturber = std::thread::spawn(move || {
        for notice in [Notice::Opened, Notice::Wanted].into_iter().cycle().take_while(|_| is_running.strong_count() > 0)
        {
            // The file may be missing yet, or busy.
            std::fs::File::open(&path).and_then(|database| notify(&database, notice)).ok();
            std::thread::yield_now();
        }
    });
    for writer in writers {
        writer.wait().await;
        assert!(!output(&writer).contains("Error"), "{}", output(&writer));
    }
    drop(running);
    disturber.join().unwrap();
    assert_eq!(sql(root, &["SELECT count(*) FROM t", "PRAGMA integrity_check"]).await, ["[1000]", "[ok]"]);
}

#[tokio::test]
async fn rows_can_be_deleted_from_a_full_claim() {
    for log in LOGS {
        const SIZE: u64 = 512 << 10;
        let (dir, _volume) = claim_with(log);
        let (root, data) = (dir.path(), dir.path().join("data"));
        let small = |all: &[&str]| ContainerSpec { size_limits: vec![(data.clone(), SIZE)], ..statements(root, all) };
        check(small, &[("CREATE TABLE t (n)", "[]"), (&fill(400), "[]"), (&fill(400), "DatabaseFull")]).await;
        let (one, mut all) = (fill(1), Vec::new());
        all.resize(150, one.as_str());
        assert!(super::lines("spin_stores", small(&all)).await.last().unwrap().contains("DatabaseFull"));
        until(|| !file(root, log).exists()).await;
        assert!(dhow_volume::Usage::of(&data).unwrap().size() <= SIZE);
        let cases = [("DELETE FROM t WHERE rowid > 2", "[]"), (&fill(300), "[]"), ("PRAGMA integrity_check", "[ok]")];
        check(small, &cases).await;
    }
}

#[tokio::test]
async fn a_log_is_never_applied_to_another_database() {
    let ((dir, _volume), other) = (claim(), tempfile::tempdir().unwrap());
    let root = dir.path();
    sql(other.path(), &["CREATE TABLE restored (n)"]).await;
    let writer = started(statements(root, &["CREATE TABLE t (n)", &fill(30), ".hang"]), 2).await;
    std::fs::rename(file(other.path(), "main.db"), file(root, "main.db")).unwrap();
    let all = ["SELECT name FROM sqlite_schema", "PRAGMA integrity_check"];
    assert_eq!(sql(root, &all).await, ["[restored]", "[ok]"]);
    writer.kill();
}

/// Returns a database of 200 rows with an index, and its log of 30 more commits, as a crash would leave them.
async fn crashed(log: &str) -> [Vec<u8>; 2] {
    let (dir, _volume) = claim_with(log);
    sql(dir.path(), &["CREATE TABLE t (n UNIQUE)", &fill(200).replace("1000", "50")]).await;
    until(|| !file(dir.path(), log).exists()).await;
    let all = [&["INSERT INTO t VALUES (randomblob(50))"; 30][..], &[".hang"]].concat();
    let writer = started(statements(dir.path(), &all), 30).await;
    let files = ["main.db", log].map(|name| std::fs::read(file(dir.path(), name)).unwrap());
    writer.kill();
    files
}

/// Returns the rows that a recovery finds in a consistent database, and whether it has kept the log as damaged.
async fn recover(database: &[u8], log: &str, bytes: &[u8]) -> (u32, bool) {
    let (dir, _volume) = claim();
    let root = dir.path();
    std::fs::create_dir_all(file(root, "")).unwrap();
    std::fs::write(file(root, "main.db"), database).unwrap();
    std::fs::write(file(root, log), bytes).unwrap();
    let found = sql(root, &["PRAGMA integrity_check", "SELECT count(*) FROM t"]).await;
    assert_eq!(found[0], "[ok]");
    (found[1].trim_matches(['[', ']']).parse().unwrap_or(0), file(root, &format!("{log}.damaged")).exists())
}

fn with_zeros(bytes: &[u8], at: usize, len: usize) -> Vec<u8> {
    [&bytes[..at], &vec![0; len], &bytes[at + len..]].concat()
}

#[tokio::test]
async fn a_zeroed_sector_of_the_log_leaves_a_consistent_database_and_is_reported() {
    for log in LOGS {
        let [database, bytes] = crashed(log).await;
        assert_eq!(recover(&database, log, &bytes).await, (230, false));
        assert_eq!(recover(&[], log, &bytes).await, (0, true), "an orphaned {log}");
        let mut rows = Vec::new();
        for sector in 0..40 {
            let (count, is_kept) = recover(&database, log, &with_zeros(&bytes, sector * 4096, 4096)).await;
            assert!(is_kept && (200..230).contains(&count), "{log}, sector {sector}: {count} rows");
            rows.push(count);
        }
        assert!(rows.is_sorted() && (rows[39] > 210) == (log == LOGS[0]), "{log}: {rows:?}");
    }
}

#[tokio::test]
async fn the_commits_after_a_zeroed_sector_are_kept_in_a_second_database() {
    let [database, bytes] = crashed(LOGS[0]).await;
    let (dir, _volume) = claim();
    let root = dir.path();
    std::fs::create_dir_all(file(root, "")).unwrap();
    let sectors = [0, 1, 38];
    for sector in sectors {
        std::fs::write(file(root, "main.db"), &database).unwrap();
        std::fs::write(file(root, LOGS[0]), with_zeros(&bytes, sector * 4096, 4096)).unwrap();
        let attach = "ATTACH '/data/.dhow/sqlite/main.db-wal.recovered' AS r";
        let found = sql(root, &[attach, "SELECT max(rowid) FROM r.t", "SELECT count(*) < 230 FROM main.t"]).await;
        assert_eq!(found, ["[]", "[230]", "[1]"], "sector {sector}");
        until(|| !file(root, LOGS[0]).exists()).await;
    }
    // Later damage replaces none of the kept files.
    assert_eq!(std::fs::read_dir(file(root, "")).unwrap().count(), 1 + 2 * sectors.len());
}

#[tokio::test]
async fn an_idle_connection_releases_its_database_and_then_sees_what_others_did() {
    // Another SQLite commits 40 rows, and is killed in its next transaction.
    let other = tempfile::tempdir().unwrap();
    let all =
        ["CREATE TABLE t (n)", &fill(40), "PRAGMA cache_size = 1", "BEGIN", "UPDATE t SET n = 0", &fill(9), ".hang"];
    let killed = started(statements(other.path(), &all), 6).await;
    let left = ["main.db", LOGS[1]].map(|name| (name, std::fs::read(file(other.path(), name)).unwrap()));
    killed.kill();

    let case = async |log: &str, before: &str| {
        let (dir, _volume) = claim_with(log);
        let root = dir.path();
        sql(root, &["CREATE TABLE t (n)", &fill(2)]).await;
        until(|| !file(root, log).exists()).await;
        let count = "SELECT count(*), min(length(n)) FROM t";
        let all = [before, count, ".wait", count, &fill(1), count, "PRAGMA integrity_check"];
        let user = started(statements(root, &all), 2).await;
        let database = std::fs::File::options().write(true).open(file(root, "main.db")).unwrap();
        until(|| try_exclude(&database).unwrap()).await;
        assert!(!file(root, log).exists());
        left.iter().for_each(|(name, bytes)| std::fs::write(file(root, name), bytes).unwrap());
        std::fs::write(root.join("data/go"), "").unwrap();
        lower(&database, 0).unwrap();
        user.wait().await;
        assert!(output(&user).ends_with("[40,1000]\n[]\n[41,1000]\n[ok]\n"), "{log}, {before}: {}", output(&user));
    };
    let insert = "INSERT INTO t VALUES (1)";
    tokio::join!(case(LOGS[0], "SELECT 1"), case(LOGS[0], insert), case(LOGS[1], insert));
}

#[tokio::test]
async fn another_sqlite_gets_the_lock_between_transactions_and_makes_them_wait() {
    let (dir, _volume) = claim();
    let root = dir.path();
    let all = ["CREATE TABLE t (n)", &fill(2), "PRAGMA busy_timeout = 50", ".wait", "SELECT count(*) FROM t", ".hang"];
    let user = started(statements(root, &all), 3).await;
    let database = std::fs::File::options().write(true).open(file(root, "main.db")).unwrap();
    assert!(contend(&database, || try_exclude(&database)).unwrap());
    assert!(!file(root, LOGS[0]).exists());
    std::fs::write(root.join("data/go"), "").unwrap();
    until(|| output(&user).lines().count() == 4).await;
    assert!(output(&user).contains("database is locked"), "{}", output(&user));
    lower(&database, 0).unwrap();
    assert_eq!(sql(root, &["SELECT count(*) FROM t"]).await, ["[2]"]);
    user.kill();
}

#[tokio::test]
async fn leftover_logs_are_applied_to_databases_only_and_one_that_remains_guards_its_file() {
    let [database, bytes] = crashed(LOGS[0]).await;
    let (dir, volume) = claim();
    let root = dir.path();
    std::fs::create_dir_all(file(root, "")).unwrap();
    for (name, content) in [("main.db", &database[..]), ("locked.db", &database), ("notes", b"no database")] {
        std::fs::write(file(root, name), content).unwrap();
        std::fs::write(file(root, &format!("{name}-wal")), &bytes).unwrap();
    }
    let locked = std::fs::File::options().write(true).open(file(root, "locked.db")).unwrap();
    assert!(try_exclude(&locked).unwrap());
    let _recovered = RecoveredClaim::of(&volume, None).unwrap();
    let logs = || ["main.db-wal", "locked.db-wal", "notes-wal"].map(|log| file(root, log).exists());
    assert_eq!(logs(), [false, true, true]);
    assert_eq!(sql(root, &["SELECT count(*) FROM t"]).await, ["[230]"]);

    let read = || super::lines("tool", with(root, "data", true, &["x", "read", "/data/.dhow/sqlite/locked.db"]));
    assert_eq!(read().await, ["error: ResourceBusy"]);
    lower(&locked, 0).unwrap();
    read().await;
    assert_eq!(logs(), [false, false, true]);
}

#[tokio::test]
async fn a_copy_during_a_transaction_is_complete_or_refused() {
    let (dir, _volume) = claim();
    let root = dir.path();
    let whole_mount = with(root, "data", true, &["x", "read", "/data/.dhow/sqlite/main.db"]);
    let mut single_file = with(root, "data", true, &["x", "read", "/data"]);
    single_file.mounts[0].below = ".dhow/sqlite/main.db".into();
    let all = ["CREATE TABLE t (n)", "INSERT INTO t VALUES ('first row')", "BEGIN", "SELECT count(*) FROM t", ".hang"];
    let reader = started(statements(root, &all), 4).await;
    let copy = async |spec: &ContainerSpec| {
        let container = start(&load("tool").await, spec.clone(), Net::new().pod(4));
        let has_row = || std::fs::read(file(root, "main.db")).unwrap().ends_with(b"first row");
        container.wait().await;
        (output(&container), has_row())
    };
    let (log, has_row) = copy(&single_file).await;
    assert!(has_row && !log.contains("Busy"), "{log}");
    // The reader still needs the pages that this commit changes.
    sql(root, &["INSERT INTO t VALUES (1)"]).await;
    let (log, _) = copy(&whole_mount).await;
    assert!(log.contains("Busy"), "{log}");
    reader.kill();
}

#[tokio::test]
async fn a_torn_last_transaction_is_no_damage() {
    let [database, bytes] = crashed(LOGS[0]).await;
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    assert_eq!(recover(&database, LOGS[0], &with_zeros(&bytes, end - 5000, 1024)).await, (229, false));
}

#[tokio::test]
async fn a_log_of_0_5_that_ends_within_a_transaction_is_not_applied() {
    let [database, bytes] = crashed(LOGS[1]).await;
    // All its checksums are right, so only SQLite's check can tell.
    assert_eq!(recover(&database, LOGS[1], &with_zeros(&bytes, 512 + 4104, 4)).await, (200, true));
}

#[tokio::test]
async fn a_checkpoint_copies_no_damaged_frame() {
    let (dir, _volume) = claim();
    let (root, insert) = (dir.path(), "INSERT INTO t VALUES (1)");
    let all = ["CREATE TABLE t (n)", insert, insert, ".wait", "PRAGMA wal_checkpoint", ".reopen", "SELECT n FROM t"];
    let writer = started(statements(root, &all), 3).await;
    let bytes = std::fs::read(file(root, LOGS[0])).unwrap();
    std::fs::write(file(root, LOGS[0]), with_zeros(&bytes, bytes.len() - 4096, 4096)).unwrap();
    std::fs::write(root.join("data/go"), "").unwrap();
    writer.wait().await;
    assert!(output(&writer).ends_with("log is damaged: open it again\")\n[1]\n"), "{}", output(&writer));
    assert!(file(root, "main.db-wal.damaged").exists());
}

#[tokio::test]
async fn corruption_is_reported_until_the_database_is_intact_again() {
    for (sector, statement) in [(0, "SELECT max(n) FROM t"), (3, "SELECT max(n) FROM t"), (3, "PRAGMA quick_check")] {
        let (dir, volume) = claim();
        let root = dir.path();
        sql(root, &["CREATE TABLE t (n)", &fill(30)]).await;
        until(|| !file(root, LOGS[0]).exists()).await;
        let is_damaged = || volume.is_damaged(std::fs::File::open(file(root, "")).unwrap(), "main.db".as_ref());
        let bytes = std::fs::read(file(root, "main.db")).unwrap();
        std::fs::write(root.join("data/upload"), with_zeros(&bytes, 100, 100)).unwrap();
        assert!(sql(root, &["ATTACH '/data/upload' AS u"]).await[0].starts_with("Error::Io") && !is_damaged());
        std::fs::write(file(root, "main.db"), with_zeros(&bytes, sector * 4096, 4096)).unwrap();
        sql(root, &[statement]).await;
        assert!(is_damaged(), "{sector}: {statement}");
        std::fs::write(file(root, "main.db"), bytes).unwrap();
        let reader = started(statements(root, &["SELECT 1", ".hang"]), 1).await;
        until(|| !is_damaged()).await;
        reader.kill();
    }
}

#[tokio::test]
async fn the_start_of_a_damaged_log_does_not_undo_its_checkpoint() {
    let ((dir, _volume), rows) = (claim(), fill(5));
    let all = [&["CREATE TABLE t (n)"], &[&*rows; 10][..], &["PRAGMA wal_checkpoint", ".hang"]].concat();
    let writer = started(statements(dir.path(), &all), 12).await;
    let [database, bytes] = ["main.db", LOGS[0]].map(|name| std::fs::read(file(dir.path(), name)).unwrap());
    writer.kill();
    assert_eq!(recover(&database, LOGS[0], &with_zeros(&bytes, 15 * 4096, 4096)).await.0, 50);
}
