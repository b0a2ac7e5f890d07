//! Tests databases as files of the container, and the move of those that 0.5 has stored.

use std::fs;
use std::path::Path;

use dhow_runtime_contract::{ContainerSpec, ImageDir, Mount, Scratch};

use super::sqlite::{check, started, statements};
use super::sqlite_wal::claim;
use super::{lines, with};
use crate::rig::{output, rig, until};

const CREATE: [&str; 2] = ["CREATE TABLE t (n)", "INSERT INTO t VALUES (7)"];
const SELECT: [&str; 1] = ["SELECT n FROM t"];
const ROW: &str = "Integer(7)";

/// A volume's name, its directory below the root, a `subPath`, and its path in the container.
type Mounted = (&'static str, &'static str, &'static str, &'static str);
const DATA: Mounted = ("data", "data", "", "/data");
const DEFAULT: Mounted = ("default", "data", "", "/.claim");

/// Runs statements through `dhow:sqlite` in a new container, and returns its log.
async fn run(root: &Path, mounts: &[Mounted], name: &str, all: &[&str]) -> String {
    let mount = |(volume, dir, below, guest): &Mounted| {
        let (host, below, guest) = (root.join(dir), below.into(), guest.to_string());
        fs::create_dir_all(host.join(&below)).unwrap();
        Mount { host, below, guest, read_only: false, volume: Some(volume.to_string()), is_persistent: true }
    };
    let own = tempfile::tempdir().unwrap();
    let scratch = vec![Scratch { host: own.path().into(), guest: "/".into(), files: Vec::new(), read_only: false }];
    let spec = with(root, "data", false, &[&["x", "sql-drivers", name], all].concat());
    lines("spin_stores", ContainerSpec { mounts: mounts.iter().map(mount).collect(), scratch, ..spec }).await.join("\n")
}

async fn expect(root: &Path, mounts: &[Mounted], name: &str, expected: &str) {
    let log = run(root, mounts, name, &SELECT).await;
    assert!(log.contains(expected), "{name} in {mounts:?}: expected {expected}, got {log}");
}

#[tokio::test]
async fn a_change_of_rows_whose_foreign_keys_are_not_enforced_gets_one_note() {
    const SCHEMA: [&str; 3] =
        ["CREATE TABLE a (id PRIMARY KEY)", "CREATE TABLE b (a REFERENCES A ON DELETE CASCADE)", "CREATE TABLE c (n)"];
    let (dir, _volume) = claim();
    let cases = [
        (&["DELETE FROM a", "INSERT INTO b VALUES (1)"][..], 1),
        (&["BEGIN", "INSERT INTO b VALUES (1)", "COMMIT"], 1),
        (&["INSERT INTO c VALUES (1)", "ALTER TABLE c ADD a REFERENCES a", "UPDATE c SET a = 1"], 1),
        (&["INSERT INTO c VALUES (1)", "SELECT * FROM b", "DROP TABLE b"], 0),
        (&["PRAGMA foreign_keys = ON", "DELETE FROM a"], 0),
        (&["PRAGMA foreign_keys = OFF", "DELETE FROM a"], 0),
    ];
    for (number, (statements, notes)) in cases.into_iter().enumerate() {
        let all = [&SCHEMA, statements, &["SELECT 1"]].concat();
        let log = run(dir.path(), &[DATA], &format!("/data/{number}.db"), &all).await;
        assert_eq!(log.matches("no connection has turned foreign keys on").count(), notes, "{statements:?}: {log}");
    }
}

#[tokio::test]
async fn a_closed_database_is_one_ordinary_file() {
    let (dir, _volume) = claim();
    let (root, data) = (dir.path(), dir.path().join("data"));
    run(root, &[DATA], "/data/shop/../shop/a.db", &CREATE).await;
    assert_eq!(fs::read_dir(data.join("shop")).unwrap().count(), 1);
    fs::copy(data.join("shop/a.db"), data.join("copy.db")).unwrap();
    fs::rename(data.join("shop"), data.join("moved")).unwrap();
    std::os::unix::fs::symlink("moved/a.db", data.join("link.db")).unwrap();
    for name in ["/data/copy.db", "/data/moved/a.db", "/data/link.db"] {
        expect(root, &[DATA], name, ROW).await;
    }
    expect(root, &[DATA], "/data/shop/a.db", "no such table").await;
    expect(root, &[DATA], "/app.db", "is in no volume and ends with the container").await;
    assert!(!run(root, &[DEFAULT], "/tmp/work.db", &CREATE).await.contains("warning"));
    expect(root, &[DEFAULT], "/tmp/work.db", "no such table").await;

    // A connection in rollback mode drops its cache only if this counter changes.
    let counter = || fs::read(data.join("copy.db")).unwrap()[24..28].to_vec();
    let before = counter();
    run(root, &[DATA], "/data/copy.db", &["UPDATE t SET n = 8"]).await;
    assert_ne!(counter(), before);
}

#[tokio::test]
async fn attach_and_vacuum_into_use_the_files_of_the_container() {
    let ((claimed, _volume), plain) = (claim(), tempfile::tempdir().unwrap());
    for root in [claimed.path(), plain.path()] {
        let cases = [
            (CREATE[0], "[]"),
            (CREATE[1], "[]"),
            ("VACUUM INTO 'data/b.db'", "[]"),
            ("VACUUM INTO '/data/b.db'", "already exists"),
            ("ATTACH '/data/' || 'b.db' AS b", "[]"),
            ("SELECT file FROM pragma_database_list WHERE file != ''", "[/data/.dhow/sqlite/main.db /data/b.db]"),
            ("BEGIN", "[]"),
            ("INSERT INTO b.t VALUES (8)", "[]"),
            ("DELETE FROM main.t", "[]"),
            ("COMMIT", "[]"),
            ("ATTACH 'file:/data/b.db?mode=ro' AS r", "[]"),
            ("SELECT n FROM r.t", "[7 8]"),
            ("DELETE FROM r.t", "readonly"),
            ("ATTACH 'file:/data/c.db?mode=rw' AS c", "unable to open"),
            ("ATTACH '/data/missing/c.db' AS c", "unable to open"),
            ("DETACH b", "[]"),
            ("DETACH r", "[]"),
        ];
        check(|all| statements(root, all), &cases).await;
        assert_eq!(fs::read_dir(root.join("data")).unwrap().count(), 2);
    }
}

#[tokio::test]
async fn a_database_in_wal_mode_opens_outside_a_claim() {
    let ((claimed, _volume), plain) = (claim(), tempfile::tempdir().unwrap());
    run(claimed.path(), &[DATA], "/data/a.db", &[CREATE[0], "VACUUM"]).await;
    fs::rename(claimed.path().join("data"), plain.path().join("data")).unwrap();
    for (read_only, inserted) in [(false, "1 false"), (true, "readonly")] {
        let spec =
            |all: &[&str]| with(plain.path(), "data", read_only, &[&["x", "sql-drivers", "/data/a.db"], all].concat());
        check(spec, &[(CREATE[1], inserted), (SELECT[0], ROW), ("PRAGMA journal_mode", "wal")]).await;
    }
}

#[tokio::test]
async fn a_database_of_0_5_moves_to_its_path_once_no_older_agent_needs_it() {
    let cases: [(&[Mounted], &str, &[Mounted], &str); 4] = [
        (&[DATA], "shop%2fa.db", &[DATA], "data/shop/a.db"),
        (&[DATA], "shop%2fa.db", &[DATA, ("other", "other", "", "/data/shop")], "other/a.db"),
        (
            &[DEFAULT],
            "%2fdata%2fshop%2fa.db",
            &[DEFAULT, ("default", "data", "files", "/data")],
            "data/files/shop/a.db",
        ),
        (&[DEFAULT], "%2fdata%2fshop%2fa.db", &[DEFAULT], "data/.dhow/sqlite-named/%2fdata%2fshop%2fa.db/main.db"),
    ];
    for (before, hidden, after, place) in cases {
        let ((dir, volume), name) = (claim(), "/data/shop/a.db");
        let (root, _other) = (dir.path(), rig().engine.volumes().open(&dir.path().join("other")));
        let hidden = root.join("data/.dhow/sqlite-named").join(hidden).join("main.db");
        volume.set_allows_new_formats(false);
        assert!(run(root, before, name, &CREATE).await.contains("there is no file at its path"));
        // Its write shows when the pooled connection has ended.
        assert!(run(root, after, name, &["INSERT INTO t SELECT n FROM t RETURNING n"]).await.contains(ROW));
        until(|| !hidden.with_extension("db-journal").exists()).await;
        assert!(hidden.exists());

        volume.set_allows_new_formats(true);
        expect(root, after, name, ROW).await;
        assert!(root.join(place).exists() && hidden.exists() == (root.join(place) == hidden), "{place}");
        expect(root, before, name, if before == after { ROW } else { "the database has moved" }).await;
    }
}

#[tokio::test]
async fn a_database_of_0_5_is_neither_moved_while_it_is_in_use_nor_hidden_by_a_file() {
    let (dir, volume) = claim();
    let (root, path) = (dir.path(), dir.path().join("data/a.db"));
    volume.set_allows_new_formats(false);
    run(root, &[DATA], "/data/a.db", &CREATE).await;
    let user = started(statements(root, &["ATTACH '/data/a.db' AS a", "SELECT 1", ".hang"]), 2).await;
    volume.set_allows_new_formats(true);
    fs::write(&path, "").unwrap();
    expect(root, &[DATA], "/data/a.db", ROW).await;
    assert_eq!(fs::read(&path).unwrap(), b"");
    fs::write(&path, "imported").unwrap();
    expect(root, &[DATA], "/data/a.db", "both a file and the earlier database").await;
    user.kill();
}

#[tokio::test]
async fn an_open_database_is_complete_when_a_program_reads_it_and_loses_its_log_when_it_is_replaced() {
    let (dir, _volume) = claim();
    let (root, data) = (dir.path(), dir.path().join("data"));
    let all = ["ATTACH '/data/a.db' AS a", "CREATE TABLE a.t (n)", CREATE[1], ".wait", CREATE[1]];
    let user = started(statements(root, &all), 3).await;
    lines("tool", with(root, "data", false, &["x", "append", "/data/a.db", ""])).await;
    fs::copy(data.join("a.db"), data.join("copy.db")).unwrap();
    expect(root, &[DATA], "/data/copy.db", ROW).await;

    fs::copy(data.join("a.db-wal"), data.join("copy.db-wal")).unwrap();
    lines("tool", with(root, "data", false, &["x", "write", "/data/a.db", "other"])).await;
    fs::write(data.join("go"), "").unwrap();
    user.wait().await;
    assert!(output(&user).contains("open it again") && !data.join("a.db-wal").exists(), "{}", output(&user));
    assert_eq!(fs::read(data.join("a.db")).unwrap(), b"other");

    // After a crash, only a database that no program has removed is lost.
    fs::copy(data.join("copy.db-wal"), data.join("lost.db-wal")).unwrap();
    lines("tool", with(root, "data", false, &["x", "write", "/data/copy.db", ""])).await;
    for (name, is_lost) in [("copy.db", false), ("lost.db", true)] {
        expect(root, &[DATA], &format!("/data/{name}"), "no such table").await;
        assert_eq!(data.join(format!("{name}-wal.damaged")).exists(), is_lost);
    }
}

#[tokio::test]
async fn a_database_of_the_image_is_copied_and_reported_only_when_it_is_written() {
    let (dir, _volume) = claim();
    let root = dir.path();
    run(root, &[DATA], "/data/db/a.db", &CREATE).await;
    let original = fs::read(root.join("data/db/a.db")).unwrap();
    for (statements, expected) in [(&SELECT[..], None), (&["CREATE TABLE more (n)"], Some("`/db`"))] {
        let own = tempfile::tempdir().unwrap();
        let host = own.path().join("root");
        let scratch = vec![Scratch { host, guest: "/".into(), files: Vec::new(), read_only: false }];
        let image = vec![ImageDir { root: root.join("data"), guest: "/".into() }];
        let args = [&["x", "sql-drivers", "/db/a.db"], statements].concat();
        let spec = ContainerSpec { scratch, image, ..crate::rig::spec(&args) };
        let container = crate::rig::start(&crate::rig::load("spin_stores").await, spec, crate::rig::Net::new().pod(2));
        assert_eq!(container.wait().await.code, 0);
        assert_eq!(container.take_unsaved_folders().as_deref(), expected, "{statements:?}");
    }
    assert_eq!(fs::read(root.join("data/db/a.db")).unwrap(), original);
}
