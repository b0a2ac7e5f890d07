//! Runs an input, which has one step on each line.
//!
//! | line | meaning |
//! |---|---|
//! | `SQL`, then parameters after tabs | runs on the current connection, which is opened if necessary |
//! | `.swap` | changes to the other of two connections |
//! | `.close` | returns the current connection to the pool |
//! | `.kill N SQL` | drops the instance when the statement has been polled N times |
//! | `.memory N` | limits the container to N KiB |
//! | `.migrate N SQL` | adds the migration N |
//! | `.db N BYTES`, `.journal N BYTES`, `.wal N BYTES` | writes to that file at the offset N; without bytes, sets its length |
//! | `.claim`, `.older` | as the first line, makes the volume a claim; the second has the log of 0.5 |
//! | `.save`, `.restore` | remembers the three files; writes them over those that are there, open or not |
//! | `.crash` | replaces the database with a copy of its files, as a crash leaves them |

use std::fs::{self, File};
use std::future::poll_fn;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use dhow_host::{MemoryBounds, Template};
use dhow_volume::Volumes;

use crate::guest::{Error, Instance, LABEL, Value, container};

const MIGRATIONS: &str = "data-migrations";
const FILES: &str = "data/.dhow/sqlite";
const NAMES: [&str; 3] = ["main.db", "main.db-journal", "main.db-wal"];
const STEPS_MAX: usize = 48;
const MEMORY_KIB_MAX: u64 = 8 << 10;

/// Returns how many statements succeeded. Panics if a call traps, memory stays charged, a file appears outside
/// the container, or the database ends up locked or damaged although only plain SQL has touched it.
pub(crate) async fn run(input: &[u8], timeout: &str) -> usize {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a temporary directory");
    let root = dir.path();
    for path in [FILES, MIGRATIONS] {
        fs::create_dir_all(root.join(path)).expect("the directory is writable");
    }
    let claims = Volumes::default();
    let claim = (input.starts_with(b".claim") || input.starts_with(b".older")).then(|| claims.open(&root.join(LABEL)));
    claim.iter().for_each(|claim| claim.set_allows_new_formats(input.starts_with(b".claim")));
    let container = container(root, &claims, &[LABEL, MIGRATIONS], timeout);
    let memory = container.memory().clone();
    let succeeded = run_steps(root, container, input).await;

    // An abandoned statement ends on its own thread.
    let deadline = Instant::now() + Duration::from_secs(30);
    while memory.held() > 0 {
        assert!(Instant::now() < deadline, "{} bytes stay charged", memory.held());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for entry in fs::read_dir(root).expect("the directory is readable").flatten() {
        assert!(matches!(entry.file_name().to_str(), Some(LABEL | MIGRATIONS | "own")), "{entry:?}");
    }
    let text = String::from_utf8_lossy(input).to_ascii_lowercase();
    if ![".db", "journal", ".wal", ".restore", ".crash"].iter().any(|word| text.contains(word)) {
        check_database(root, &claims).await;
    }
    succeeded
}

async fn run_steps(root: &Path, container: Template, input: &[u8]) -> usize {
    let limit_memory = |kib: u64| {
        let bounds = MemoryBounds { request: None, limit: Some(kib.clamp(64, MEMORY_KIB_MAX) << 10) };
        let _refused_below_usage = container.memory().set_bounds(bounds);
    };
    limit_memory(MEMORY_KIB_MAX);
    let (mut instance, mut connections, mut succeeded) = (Instance::new(&container).await, [None; 2], 0);
    let (files, mut saved) = (root.join(FILES), Vec::new());
    for line in input.split(|byte| *byte == b'\n').take(STEPS_MAX) {
        let mut words = line.splitn(3, |byte| *byte == b' ');
        let [command, number, rest] = [(); 3].map(|()| words.next().unwrap_or_default());
        let number: u64 = String::from_utf8_lossy(number).parse().unwrap_or(0);
        match command {
            b".swap" => connections.reverse(),
            b".close" => instance.close(connections[0].take().unwrap_or(u32::MAX)).await,
            b".memory" => limit_memory(number),
            b".migrate" => write(&root.join(MIGRATIONS).join(format!("{number}.sql")), 0, rest),
            b".db" => write(&files.join(NAMES[0]), number, rest),
            b".journal" => write(&files.join(NAMES[1]), number, rest),
            b".wal" => write(&files.join(NAMES[2]), number, rest),
            b".claim" | b".older" => {}
            b".save" => saved = save(&files),
            b".restore" => restore(&saved),
            b".crash" => {
                let copies = save(&files);
                copies.iter().for_each(|(path, _)| _ = fs::remove_file(path));
                restore(&copies);
                (instance, connections) = (Instance::new(&container).await, [None; 2]);
            }
            b".kill" => {
                poll_at_most(number, execute(&mut instance, &mut connections[0], rest)).await;
                (instance, connections) = (Instance::new(&container).await, [None; 2]);
            }
            _ => succeeded += usize::from(execute(&mut instance, &mut connections[0], line).await.is_ok()),
        }
    }
    succeeded
}

async fn execute(instance: &mut Instance, connection: &mut Option<u32>, line: &[u8]) -> Result<(), Error> {
    let connection = match *connection {
        Some(open) => open,
        None => *connection.insert(instance.open().await?),
    };
    let mut fields = line.split(|byte| *byte == b'\t');
    let sql = String::from_utf8_lossy(fields.next().unwrap_or_default());
    let result = instance.execute(connection, &sql, &fields.map(parameter).collect::<Vec<_>>()).await?;
    assert!(result.rows.iter().all(|row| row.values.len() == result.columns.len()), "a row lacks columns");
    Ok(())
}

/// A number, `null`, a blob after `#`, or text.
fn parameter(field: &[u8]) -> Value {
    let text = String::from_utf8_lossy(field).into_owned();
    match (field, text.parse(), text.parse()) {
        (b"null", ..) => Value::Null,
        ([b'#', bytes @ ..], ..) => Value::Blob(bytes.to_vec()),
        (_, Ok(integer), _) => Value::Integer(integer),
        (.., Ok(real)) => Value::Real(real),
        _ => Value::Text(text),
    }
}

async fn poll_at_most(mut polls: u64, future: impl Future) {
    let mut future = pin!(future);
    poll_fn(|context| {
        polls = polls.saturating_sub(1);
        if future.as_mut().poll(context).is_ready() || polls == 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Reads the files of the database, except huge sparse ones.
fn save(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths =
        NAMES.iter().map(|name| dir.join(name)).filter(|path| path.metadata().is_ok_and(|it| it.len() < 8 << 20));
    paths.filter_map(|path| fs::read(&path).ok().map(|bytes| (path, bytes))).collect()
}

fn restore(files: &[(PathBuf, Vec<u8>)]) {
    files.iter().for_each(|(path, bytes)| fs::write(path, bytes).expect("the file is written"));
}

fn write(path: &Path, offset: u64, bytes: &[u8]) {
    let file = File::options().write(true).create(true).truncate(false).open(path).expect("the file opens");
    let offset = offset % (1 << 40);
    if bytes.is_empty() { file.set_len(offset) } else { file.write_all_at(bytes, offset) }
        .expect("the file is written");
}

/// Other failures are allowed, because SQL can make a constraint or a virtual table fail the check.
async fn check_database(root: &Path, claims: &Volumes) {
    let mut instance = Instance::new(&container(root, claims, &[LABEL], "30s")).await;
    let connection = instance.open().await.expect("the database opens");
    for sql in ["BEGIN EXCLUSIVE", "PRAGMA quick_check"] {
        match instance.execute(connection, sql, &[]).await {
            Ok(rows) => assert!(!format!("{rows:?}").contains("*** in database"), "{rows:?}"),
            Err(Error::Io(error)) => assert!(!error.contains("is locked") && !error.contains("disk I/O"), "{error}"),
            Err(_) => {}
        }
    }
}
