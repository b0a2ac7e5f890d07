//! Tests SQLite: its interfaces, its limits, and what a guest can do to the files on its volume.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dhow_engine::Container;
use dhow_runtime_contract::{ContainerSpec, SpinComponent};

use super::{lines, with};
use crate::rig::{Net, Rig, load, memory_limit, output, start, until};

const ENDLESS: &str = "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT count(*) FROM r";

/// A container that runs these statements on the database of its volume `data`.
pub(super) fn statements(root: &Path, statements: &[&str]) -> ContainerSpec {
    with(root, "data", false, &[&["x", "sql", "data"], statements].concat())
}

pub(super) async fn sql(root: &Path, all: &[&str]) -> Vec<String> {
    lines("spin_stores", statements(root, all)).await
}

pub(super) fn file(root: &Path, name: &str) -> PathBuf {
    root.join("data/.dhow/sqlite").join(name)
}

pub(super) fn with_timeout(spec: ContainerSpec, timeout: &str) -> ContainerSpec {
    ContainerSpec { env: [("DHOW_SQLITE_TIMEOUT".to_owned(), timeout.to_owned())].into(), ..spec }
}

/// Starts a container and waits until it has printed this many lines.
pub(super) async fn started(spec: ContainerSpec, count: usize) -> Container {
    let container = start(&load("spin_stores").await, spec, Net::new().pod(3));
    until(|| output(&container).lines().count() >= count).await;
    container
}

/// Runs each statement on one connection, and checks that its line contains the text.
pub(super) async fn check(spec: impl FnOnce(&[&str]) -> ContainerSpec, cases: &[(&str, &str)]) {
    let all: Vec<&str> = cases.iter().map(|(statement, _)| *statement).collect();
    let mut output = lines("spin_stores", spec(&all)).await;
    output.retain(|line| !line.contains("warning: "));
    let printing = cases.iter().filter(|(statement, _)| *statement != ".reopen");
    assert_eq!(output.len(), printing.clone().count(), "{output:?}");
    for ((statement, expected), line) in printing.zip(output) {
        assert!(line.contains(expected), "{statement:.200}: expected {expected}, got {line:.300}");
    }
}

/// Inserts rows of 1,000 bytes into `t`.
pub(super) fn fill(rows: u32) -> String {
    format!(
        "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r LIMIT {rows}) INSERT INTO t SELECT randomblob(1000) FROM r"
    )
}

#[tokio::test]
async fn every_version_of_the_interface_works() {
    let root = tempfile::tempdir().unwrap();
    let expected = [
        r#"a ["-1", "0.5", "é\0x", "[]", "null"]"#,
        r#"[Value::Integer(2)] Some(Error::Io("the statement has 1 parameters, but got 0"))"#,
        "[Value::Integer(1)]",
        "Some(Error::InvalidConnection)",
    ];
    assert_eq!(lines("spin_stores", with(root.path(), "data", false, &["x", "sql-versions", "my_db"])).await, expected);
    assert!(root.path().join("own/.dhow/sqlite-named/my_db/main.db").exists());
    let expected = [
        ": Ok([])",
        r#"(": Ok([])", ": Ok([])", ": Ok([])")"#,
        "1 3",
        "n: Ok([Some(1), Some(2), Some(3)])",
        r#": Err(Error::Io("no such table: missing"))"#,
        "c: Ok([Some(3)])",
        ": Ok([])",
    ];
    assert_eq!(lines("async_stores", with(root.path(), "data", false, &["x", "sql", "data"])).await, expected);
}

#[tokio::test]
async fn drivers_get_declared_types_error_codes_and_databases_by_path() {
    let root = tempfile::tempdir().unwrap();
    let spec = |name, all: &[&str]| with(root.path(), "data", false, &[&["x", "sql-drivers", name], all].concat());
    let cases = [
        ("CREATE TABLE t (at DateTime UNIQUE)", "[] [] [] 0 false"),
        ("PRAGMA foreign_keys", "[[Value::Integer(0)]]"),
        ("BEGIN", "true"),
        ("INSERT INTO t VALUES (7)", "1 true"),
        ("SELECT at, 0 AS n FROM t", r#"["at", "n"] ["DateTime", ""] [[Value::Integer(7), Value::Integer(0)]]"#),
        ("INSERT OR ROLLBACK INTO t VALUES (7)", "2067 UNIQUE constraint failed: t.at false"),
        ("SELECT ?", "1 the statement has 1 parameters"),
    ];
    for (name, path) in [
        ("/data/a//b.db", "data/a/b.db"),
        ("/database", "own/.dhow/sqlite-named/%2fdatabase/main.db"),
        (":memory:1", "own/.dhow/sqlite-scratch/%3amemory%3a1/main.db"),
        ("data", "data/.dhow/sqlite/main.db"),
    ] {
        check(|all| spec(name, all), &cases).await;
        assert!(root.path().join(path).exists(), "{name}");
    }
}

#[tokio::test]
async fn a_cursor_returns_batches_between_other_statements() {
    let root = tempfile::tempdir().unwrap();
    let numbers = "CURSOR FOR WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SELECT";
    let [first, second] = [1, 2].map(|number| format!("DECLARE {number} {numbers} n FROM r LIMIT 1001"));
    let spec = |all: &[&str]| with(root.path(), "data", false, &[&["x", "sql-drivers", "data"], all].concat());
    let cases = [
        (&*first, "[Value::Integer(1000)]] 1 false"),
        (&second, "[Value::Integer(1000)]] 1 false"),
        ("CREATE TABLE t (n)", "0 false"),
        ("FETCH 1", "[[Value::Integer(1001)]] 0 false"),
        ("CLOSE 2", "false"),
        ("FETCH 2", "no such cursor"),
    ];
    check(spec, &cases).await;
    let cases = [
        (&*format!("DECLARE 1 {numbers} iif(n < 3, n, json('x' || n)) FROM r"), "[Value::Integer(2)]] 1 false"),
        ("FETCH 1", "1 malformed JSON"),
        (&format!("DECLARE 1 CURSOR FOR {} RETURNING rowid", fill(1001)), "[Value::Integer(1001)]] 0 false"),
    ];
    check(spec, &cases).await;
}

#[tokio::test]
async fn a_database_that_exceeds_the_memory_limit_can_be_indexed_and_vacuumed() {
    let dir = tempfile::tempdir().unwrap();
    let small = |all: &[&str]| ContainerSpec {
        bounds: memory_limit(16 << 20),
        ..with_timeout(statements(dir.path(), all), "5m")
    };
    let all = ["CREATE TABLE t (n)", &fill(20_000), "CREATE INDEX i ON t (substr(n, 100))", "VACUUM"];
    check(small, &all.map(|statement| (statement, "[]"))).await;
    until(|| std::fs::read_dir(dir.path().join("own/.dhow/sqlite-temporary")).unwrap().count() == 0).await;
}

#[tokio::test]
async fn sql_behaves_as_usual_and_a_pooled_connection_keeps_no_state() {
    let root = tempfile::tempdir().unwrap();
    let cases = [
        ("PRAGMA journal_mode = WAL", "[delete]"),
        ("PRAGMA foreign_keys", "[1]"),
        ("CREATE TABLE t (n); DROP TABLE t", "[]"),
        ("INSERT INTO t VALUES (1), (2) RETURNING n", "[1 2]"),
        ("VACUUM", "[]"),
        ("CREATE VIRTUAL TABLE f USING fts5(body)", "[]"),
        ("INSERT INTO f VALUES ('one two')", "[]"),
        ("SELECT * FROM f WHERE f MATCH 'two'", "[one two]"),
        ("SELECT 'Ab' LIKE 'a_', 'a%' LIKE 'a!%' ESCAPE '!', 'ab' GLOB 'A*', NULL LIKE 'a'", "[1,1,0,null]"),
        (
            "SELECT instr('aéb', 'b'), replace('aba', 'a', 'c'), trim('xax', 'x'), unhex('01-02', '-')",
            "[3,cbc,a,[1, 2]]",
        ),
        (r#"SELECT json_array(json_patch('{"a":1}', '{"b":2}'))"#, r#"[[{"a":1,"b":2}]]"#),
        ("SELECT length(randomblob(0)), length(randomblob(9)), randomblob(16) = randomblob(16)", "[1,9,0]"),
        ("SELECT 'a' LIKE 'a' ESCAPE 'ab'", "must be a single character"),
        ("SELECT floor(2.5), sqrt(9)", "[2.0,3.0]"),
        ("SELECT CAST(x'ff' AS TEXT)", "not valid UTF-8"),
        ("-- nothing", "the statement is empty"),
        (".reopen", ""),
        ("UPDATE t SET n = n", "[]"),
        ("INSERT INTO t VALUES (3)", "[]"),
        (".changes", "1 3"),
        (".reopen", ""),
        (".changes", "0 0"),
        // Only the same connection has counted these.
        ("SELECT total_changes()", "[3]"),
        ("CREATE TABLE temp.u (n)", "[]"),
        (".reopen", ""),
        ("SELECT * FROM u", "no such table"),
        ("PRAGMA query_only = 1", "[]"),
        (".reopen", ""),
        ("BEGIN", "[]"),
        ("DELETE FROM t", "[]"),
        (".reopen", ""),
        ("SELECT count(*) FROM t", "[3]"),
    ];
    check(|all| statements(root.path(), all), &cases).await;
}

#[tokio::test]
async fn grants_read_only_mounts_and_quotas_hold() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let read_only = |all: &[&str]| with(root, "data", true, &[&["x", "sql", "data"], all].concat());
    assert_eq!(lines("spin_stores", read_only(&[])).await, ["Error::NoSuchDatabase"]);
    for (granted, expected) in [("other", "Error::AccessDenied"), ("data", "[]")] {
        let spin = Some(Arc::new(SpinComponent { sqlite_databases: vec![granted.into()], ..Default::default() }));
        let spec = ContainerSpec { spin, ..statements(root, &["CREATE TABLE t (n)"]) };
        assert_eq!(lines("spin_stores", spec).await.last().unwrap(), expected);
    }
    check(read_only, &[("INSERT INTO t VALUES (1)", "readonly"), ("SELECT count(*) FROM t", "[0]")]).await;
    let small =
        |all: &[&str]| ContainerSpec { size_limits: vec![(root.join("data"), 256 << 10)], ..statements(root, all) };
    check(small, &[(&fill(20), "[]"), (&fill(400), "DatabaseFull"), ("SELECT count(*) FROM t", "[20]")]).await;
}

#[tokio::test]
async fn a_database_stops_at_the_size_of_its_volume_whatever_its_blocks_are() {
    use rustix::fs::{FallocateFlags, fallocate};
    const SIZE: u64 = 512 << 10;
    for has_holes in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let (root, data) = (dir.path(), dir.path().join("data"));
        let small = |all: &[&str]| ContainerSpec { size_limits: vec![(data.clone(), SIZE)], ..statements(root, all) };
        check(small, &[("CREATE TABLE t (n)", "[]"), (&fill(20), "[]")]).await;
        let file = std::fs::File::options().write(true).open(file(root, "main.db")).unwrap();
        if has_holes {
            file.set_len(1 << 30).unwrap();
        } else {
            // A block that holds no data, like the index of a fragmented file on ext4.
            fallocate(&file, FallocateFlags::KEEP_SIZE, 1 << 30, 4096).unwrap();
        }
        check(small, &[(&fill(1000), "DatabaseFull"), ("SELECT count(*) FROM t", "[20]"), (&fill(20), "[]")]).await;
        assert!(dhow_volume::Usage::of(&data).unwrap().size() <= SIZE);
    }
}

#[tokio::test]
async fn sql_cannot_reach_other_files_or_native_code() {
    let root = tempfile::tempdir().unwrap();
    let outside = root.path().join("outside.db").display().to_string();
    let denied = "unable to open";
    std::fs::create_dir(root.path().join("data")).unwrap();
    for (link, target) in [("up", ".."), ("absolute", &outside), ("relative", "../outside.db"), ("loop", "loop")] {
        symlink(target, root.path().join("data").join(link)).unwrap();
    }
    let cases = [
        (&*format!("ATTACH '{outside}' AS o"), denied),
        (&*format!("ATTACH 'file:{outside}' || '?vfs=unix' AS o"), denied),
        (&*format!("VACUUM INTO 'file:{outside}?vfs=unix'"), denied),
        ("VACUUM INTO '/data/../outside.db'", denied),
        ("VACUUM INTO '/data/up/outside.db'", "unable to open database"),
        ("ATTACH '/data/absolute' AS o", "unable to open database"),
        ("ATTACH '/data/relative' AS o", "unable to open database"),
        ("ATTACH '/data/loop' AS o", denied),
        ("ATTACH ':memory:' AS m", "[]"),
        ("PRAGMA temp_store_directory = '/tmp'", "is not allowed"),
        ("PRAGMA hard_heap_limit = 1", "is not allowed"),
        ("PRAGMA writable_schema = ON", "is not allowed"),
        ("PRAGMA locking_mode = EXCLUSIVE", "is not allowed"),
        ("PRAGMA case_sensitive_like = 1", "is not allowed"),
        ("SELECT * FROM pragma_threads", "is not allowed"),
        ("SELECT load_extension('missing')", "is not allowed"),
        ("SELECT FTS3_TOKENIZER('simple')", "is not allowed"),
    ];
    check(|all| statements(root.path(), all), &cases).await;
    assert!(!Path::new(&outside).exists());
}

#[tokio::test]
async fn links_that_appear_while_a_database_is_open_are_not_followed() {
    for name in ["main.db", "main.db-journal", "main.db-wal", "main.db-shm"] {
        let dir = tempfile::tempdir().unwrap();
        let (root, outside) = (dir.path(), dir.path().join("outside"));
        std::fs::write(&outside, "").unwrap();
        let all = ["CREATE TABLE t (n)", ".wait", ".reopen", "PRAGMA journal_mode = PERSIST", "CREATE TABLE u (n)"];
        let container = started(statements(root, &all), 1).await;
        std::fs::remove_file(file(root, name)).ok();
        symlink(&outside, file(root, name)).unwrap();
        std::fs::write(root.join("data/go"), "").unwrap();
        container.wait().await;
        let output = output(&container);
        assert_eq!(output.contains("symbolic links"), name != "main.db-shm", "{name}: {output}");
        assert_eq!(std::fs::read(&outside).unwrap(), b"", "{name}");
    }
}

#[tokio::test]
async fn a_file_that_is_damaged_while_it_is_open_gives_errors() {
    type Damage = fn(&mut Vec<u8>);
    let damages: [Damage; 3] =
        [|bytes| bytes.truncate(4096), |bytes| bytes[4096..].fill(0xff), |bytes| bytes[..100].fill(7)];
    for damage in damages {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let all = ["PRAGMA mmap_size = 100000000", "CREATE TABLE t (n)", &fill(30), "PRAGMA shrink_memory", ".wait"];
        let container = started(statements(root, &[&all[..], &["SELECT max(n) FROM t"]].concat()), 4).await;
        let mut bytes = std::fs::read(file(root, "main.db")).unwrap();
        damage(&mut bytes);
        std::fs::write(file(root, "main.db"), bytes).unwrap();
        std::fs::write(root.join("data/go"), "").unwrap();
        assert_eq!(container.wait().await.code, 0);
        assert!(output(&container).lines().last().unwrap().starts_with("Error::Io"), "{}", output(&container));
    }
}

#[tokio::test]
async fn sizes_and_memory_are_limited() {
    let root = tempfile::tempdir().unwrap();
    let rows = "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r) SELECT";
    let (huge_result, huge_sort) =
        (format!("{rows} zeroblob(1000000) FROM r"), format!("{rows} zeroblob(1000000) || n FROM r ORDER BY -n"));
    let cases = [
        (&*huge_result, "exceeds limit of 128 MiB"),
        ("SELECT zeroblob(40000000)", "too big"),
        ("SELECT randomblob(40000000)", "too big"),
        (&*format!("SELECT '{}'", "x".repeat(1 << 20)), "use parameters"),
        ("SELECT instr(zeroblob(1000000), zeroblob(10000))", "arguments of `instr` are too long"),
        ("SELECT hex(zeroblob(100000)) LIKE hex(zeroblob(1000))", "arguments of `like` are too long"),
        ("SELECT 1", "[1]"),
    ];
    check(|all| statements(root.path(), all), &cases).await;
    let small = |all: &[&str]| ContainerSpec { bounds: memory_limit(16 << 20), ..statements(root.path(), all) };
    let limit = "container's memory limit";
    check(
        small,
        &[
            (&huge_result, limit),
            ("PRAGMA temp_store = MEMORY", "[]"),
            (&huge_sort, limit),
            ("SELECT length(randomblob(8000000))", "[8000000]"),
        ],
    )
    .await;
}

#[tokio::test]
async fn endless_sql_is_stopped_and_charged_and_leaves_the_thread_to_others() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let hurried = |all: &[&str]| with_timeout(statements(root, all), "200ms");
    check(hurried, &[(ENDLESS, "did not finish within 200ms"), ("SELECT 1", "[1]")]).await;
    assert!(lines("spin_stores", with_timeout(statements(root, &[]), "soon")).await[0].contains("must be a duration"));

    let (rig, net) = (Rig::new(1), Net::new());
    let program = rig.load("spin_stores").await;
    let spinning = rig.start(&program, with_timeout(statements(root, &[ENDLESS]), "1h"), net.pod(2));
    until(|| spinning.usage().cpu_ns > 300_000_000).await;
    let neighbor = rig.start(&program, statements(root, &["SELECT 1"]), net.pod(3));
    until(|| output(&neighbor) == "[1]\n").await;
    spinning.kill();
    assert_eq!(spinning.wait().await.code, 137);
    until(|| spinning.usage().memory_bytes == 0).await;
}

#[tokio::test]
async fn an_expression_that_cannot_be_interrupted_ends_for_the_guest_and_holds_no_shared_thread() {
    let dir = tempfile::tempdir().unwrap();
    // Each comparison scans the trailing spaces: 24 GB in total, without a loop or an allocation.
    let scan = format!("SELECT CASE printf('%8000000s', '') COLLATE RTRIM {}END", "WHEN 'a' THEN 1 ".repeat(3000));
    let spec = with_timeout(statements(dir.path(), &[&scan, "SELECT 1", ".reopen", "SELECT 2"]), "2s");
    let output = lines("spin_stores", spec).await;
    assert!(output[0].contains("did not finish within 2s"), "{output:?}");
    assert_eq!(output[1..], ["Error::InvalidConnection", "[2]"]);
}

#[tokio::test]
async fn a_killed_instance_leaves_no_lock_and_no_partial_transaction() {
    for last in [".hang", ENDLESS] {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        // The small cache makes the transaction write to the database file.
        let all = ["CREATE TABLE t (n)", "PRAGMA cache_size = 1", "BEGIN", &fill(100), last];
        let writer = started(statements(root, &all), 4).await;
        assert!(std::fs::metadata(file(root, "main.db")).unwrap().len() > 50_000);
        check(|all| with_timeout(statements(root, all), "300ms"), &[("SELECT * FROM t", "database is locked")]).await;
        writer.kill();
        let after = ["INSERT INTO t VALUES (1)", "SELECT count(*) FROM t", "PRAGMA integrity_check"];
        assert_eq!(sql(root, &after).await, ["[]", "[1]", "[ok]"]);
    }
}

#[tokio::test]
async fn twenty_pods_migrate_once_and_lose_no_write() {
    let dir = tempfile::tempdir().unwrap();
    let (root, net, program) = (dir.path(), Net::new(), load("spin_stores").await);
    let migrating = |all: &[&str]| {
        let mut spec = statements(root, all);
        spec.mounts.extend(with(root, "data-migrations", true, &[]).mounts);
        spec
    };
    let increment = "UPDATE counter SET n = n + 1";
    let spec = migrating(&[increment, "BEGIN IMMEDIATE", increment, "COMMIT"]);
    let write = |name, script| std::fs::write(root.join("data-migrations").join(name), script).unwrap();
    write("2.sql", "INSERT INTO counter VALUES (0)");
    write("1.sql", "BEGIN; CREATE TABLE counter (n); COMMIT;");
    write("notes.txt", "not SQL");
    let writers: Vec<_> = (0..20).map(|n| start(&program, spec.clone(), net.pod(10 + n))).collect();
    for writer in writers {
        writer.wait().await;
        assert_eq!(output(&writer), "[]\n".repeat(4));
    }
    write("3.sql", "DELETE FROM counter; COMMIT; SELECT * FROM missing");
    let failed = lines("spin_stores", migrating(&[])).await;
    assert_eq!(failed, [r#"Error::Io("migration `3.sql` failed: no such table: missing")"#]);
    assert_eq!(
        sql(root, &["SELECT n FROM counter", "SELECT name FROM _dhow_migrations"]).await,
        ["[40]", "[1.sql 2.sql]"]
    );
}

#[tokio::test]
async fn a_migration_that_rebuilds_a_table_keeps_the_rows_that_refer_to_it() {
    const REBUILD: &str = "CREATE TABLE new (id INTEGER PRIMARY KEY, name NOT NULL DEFAULT 'é;');
        INSERT INTO new (id) SELECT id FROM customers; DROP TABLE customers; ALTER TABLE new RENAME TO customers;";
    const DELETE: &str = "DELETE FROM customers WHERE id = 1";
    const LEGACY: &str = "PRAGMA legacy_alter_table = ON; ALTER TABLE customers RENAME TO old;
        CREATE TABLE customers (id INTEGER PRIMARY KEY); INSERT INTO customers SELECT * FROM old; DROP TABLE old;";
    const BOTH: &str = "CREATE TABLE c (id INTEGER PRIMARY KEY); INSERT INTO c SELECT * FROM customers;
        DROP TABLE customers; CREATE TABLE o (customer REFERENCES customers); INSERT INTO o SELECT * FROM orders;
        DROP TABLE orders; ALTER TABLE c RENAME TO customers; ALTER TABLE o RENAME TO orders";
    const NO_KEY: &str = "CREATE TABLE c AS SELECT 1 AS id; DROP TABLE customers; ALTER TABLE c RENAME TO customers";
    const DEFER: &str = "PRAGMA defer_foreign_keys = ON; CREATE TABLE z (c REFERENCES customers);";
    let procedure = format!("PRAGMA foreign_keys=OFF; BEGIN; {REBUILD} COMMIT; PRAGMA foreign_keys=ON; -- end");
    let dangling = Err("rows of `orders` would refer to missing rows");
    for (action, scripts, expected) in [
        ("CASCADE", &[&*procedure][..], Ok("[1 2 9]")),
        ("NO ACTION", &[&procedure], Ok("[1 2 9]")),
        ("CASCADE", &[REBUILD], Ok("[1 2 9]")),
        ("SET NULL", &[REBUILD], Ok("[1 2 9]")),
        ("CASCADE", &["PRAGMA foreign_keys = 0; REPLACE INTO customers VALUES (1)"], Ok("[1 2 9]")),
        ("CASCADE", &[&format!("{REBUILD} {DELETE}")], Ok("[2 9]")),
        ("CASCADE", &[&format!("{procedure}\n{DELETE}")], Ok("[2 9]")),
        ("CASCADE", &["PRAGMA foreign_keys = OFF", DELETE], Ok("[2 9]")),
        ("CASCADE", &[&format!("PRAGMA foreign_keys = OFF; {DELETE}")], dangling),
        ("CASCADE", &["DROP TABLE customers"], dangling),
        ("CASCADE", &[LEGACY], Ok("[1 2 9]")),
        ("CASCADE", &["DELETE FROM orders", LEGACY, "INSERT INTO orders VALUES (2)"], Ok("[2]")),
        ("CASCADE", &["DROP TABLE customers; DELETE FROM orders"], Ok("[]")),
        ("CASCADE", &[BOTH], Ok("[1 2 9]")),
        ("CASCADE", &["CREATE VIRTUAL TABLE f USING fts5(a)", REBUILD, "DROP TABLE f"], Ok("[1 2 9]")),
        ("CASCADE", &[NO_KEY], Err("need a primary key or a unique index")),
        ("CASCADE", &["PRAGMA foreign_keys = OFF; DROP TABLE orphans; DROP TABLE customers"], dangling),
        ("CASCADE", &["PRAGMA foreign_keys = OFF; ALTER TABLE orphans RENAME TO kept"], Ok("[1 2 9]")),
        ("CASCADE", &[&format!("{DEFER} INSERT INTO z VALUES (7); DROP TABLE z")], Ok("[1 2 9]")),
        ("CASCADE", &[&format!("{DEFER} INSERT INTO z VALUES (1); {DELETE}; DROP TABLE z")], Ok("[2 9]")),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        // The database already has an order without a customer, and a key that cannot be checked.
        let schema = [
            "PRAGMA foreign_keys = OFF",
            "CREATE TABLE customers (id INTEGER PRIMARY KEY)",
            &format!("CREATE TABLE orders (customer REFERENCES customers ON DELETE {action})"),
            "CREATE TABLE mismatched (a, b REFERENCES mismatched (a))",
            "INSERT INTO customers VALUES (1), (2)",
            "INSERT INTO orders VALUES (1), (2), (9)",
            "CREATE TABLE orphans (customer REFERENCES customers)",
            "INSERT INTO orphans VALUES (8), (9)",
        ];
        assert_eq!(sql(root, &schema).await, ["[]"; 8]);
        let mut spec = statements(root, &["SELECT * FROM orders"]);
        spec.mounts.extend(with(root, "data-migrations", true, &[]).mounts);
        for (number, script) in scripts.iter().enumerate() {
            std::fs::write(root.join(format!("data-migrations/{number}.sql")), script).unwrap();
        }
        let (found, Ok(text) | Err(text)) = (lines("spin_stores", spec).await, expected);
        assert!(found[0].contains(text), "{action} {scripts:?}: {found:?}");
        if expected.is_err() {
            assert_eq!(sql(root, &["SELECT * FROM customers", "SELECT * FROM orders"]).await, ["[1 2]", "[1 2 9]"]);
        }
    }
}

#[tokio::test]
async fn the_migrations_of_a_new_database_can_rely_on_the_actions_of_a_drop() {
    const SEED: &str = "CREATE TABLE c (id PRIMARY KEY); CREATE TABLE o (c UNIQUE REFERENCES C ON DELETE CASCADE);
        INSERT INTO c VALUES (1), (2); INSERT INTO o VALUES (1), (2)";
    for (fill, expected) in [
        ("", "[]"),
        ("INSERT INTO c VALUES (1); INSERT INTO o VALUES (1)", "[1]"),
        ("INSERT INTO c SELECT * FROM copy", "[1 2]"),
        ("INSERT INTO o VALUES (3)", "FOREIGN KEY constraint failed"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let mut spec = statements(dir.path(), &["SELECT * FROM o"]);
        spec.mounts.extend(with(dir.path(), "data-migrations", true, &[]).mounts);
        let script =
            format!("CREATE TABLE copy AS SELECT * FROM c; DROP TABLE c; CREATE TABLE c (id PRIMARY KEY); {fill}");
        std::fs::write(dir.path().join("data-migrations/1.sql"), SEED).unwrap();
        std::fs::write(dir.path().join("data-migrations/2.sql"), script).unwrap();
        let found = lines("spin_stores", spec).await;
        assert!(found[0].contains(expected), "{fill}: {found:?}");
    }
}
