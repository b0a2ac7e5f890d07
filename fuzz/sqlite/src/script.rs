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
//! | `.db N BYTES`, `.journal N BYTES` | writes to that file at the offset N; without bytes, sets its length |

use std::fs::{self, File};
use std::future::poll_fn;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use dhow_host::{MemoryBounds, Template};

use crate::guest::{Error, Instance, LABEL, Value, container};

const MIGRATIONS: &str = "data-migrations";
const FILES: &str = "data/.dhow/sqlite";
const STEPS_MAX: usize = 48;
const MEMORY_KIB_MAX: u64 = 8 << 10;

/// Returns how many statements succeeded. Panics if a call traps, memory stays charged, a third file appears, or the
/// database ends up locked or damaged although only plain SQL has touched it.
pub(crate) async fn run(input: &[u8], timeout: &str) -> usize {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a temporary directory");
    let root = dir.path();
    for path in [FILES, MIGRATIONS] {
        fs::create_dir_all(root.join(path)).expect("the directory is writable");
    }
    let container = container(root, &[LABEL, MIGRATIONS], timeout);
    let memory = container.memory().clone();
    let succeeded = run_steps(root, container, input).await;

    // An abandoned statement ends on its own thread.
    let deadline = Instant::now() + Duration::from_secs(30);
    while memory.held() > 0 {
        assert!(Instant::now() < deadline, "{} bytes stay charged", memory.held());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for entry in fs::read_dir(root.join(FILES)).expect("the directory is readable").flatten() {
        assert!(matches!(entry.file_name().to_str(), Some("main.db" | "main.db-journal")), "{entry:?}");
    }
    let text = String::from_utf8_lossy(input).to_ascii_lowercase();
    if !text.contains(".db") && !text.contains("journal") {
        check_database(root).await;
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
    for line in input.split(|byte| *byte == b'\n').take(STEPS_MAX) {
        let mut words = line.splitn(3, |byte| *byte == b' ');
        let [command, number, rest] = [(); 3].map(|()| words.next().unwrap_or_default());
        let number: u64 = String::from_utf8_lossy(number).parse().unwrap_or(0);
        match command {
            b".swap" => connections.reverse(),
            b".close" => instance.close(connections[0].take().unwrap_or(u32::MAX)).await,
            b".memory" => limit_memory(number),
            b".migrate" => write(&root.join(MIGRATIONS).join(format!("{number}.sql")), 0, rest),
            b".db" => write(&root.join(FILES).join("main.db"), number, rest),
            b".journal" => write(&root.join(FILES).join("main.db-journal"), number, rest),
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

fn write(path: &Path, offset: u64, bytes: &[u8]) {
    let file = File::options().write(true).create(true).truncate(false).open(path).expect("the file opens");
    let offset = offset % (1 << 40);
    if bytes.is_empty() { file.set_len(offset) } else { file.write_all_at(bytes, offset) }
        .expect("the file is written");
}

/// Other failures are allowed, because SQL can make a constraint or a virtual table fail the check.
async fn check_database(root: &Path) {
    let mut instance = Instance::new(&container(root, &[LABEL], "30s")).await;
    let connection = instance.open().await.expect("the database opens");
    for sql in ["BEGIN EXCLUSIVE", "PRAGMA quick_check"] {
        match instance.execute(connection, sql, &[]).await {
            Ok(rows) => assert!(!format!("{rows:?}").contains("*** in database"), "{rows:?}"),
            Err(Error::Io(error)) => assert!(!error.contains("is locked") && !error.contains("disk I/O"), "{error}"),
            Err(_) => {}
        }
    }
}
