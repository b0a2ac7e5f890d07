//! The access log: one line of JSON for each request, written by its own thread so that no request waits for a disk.

use crate::downstream::client::Client;
use crate::request::exchange::REQUEST_ID;
use dhow_routes::Rule;
use dhow_tasks::{Duties, Share, Shares};
use http::{HeaderName, Request, header};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Instant;

/// Lines that wait for the writer. Further ones are dropped, and the node's log reports their number.
const QUEUED_MAX: usize = 4096;
/// Longer values from a request are cut off, which bounds the queue.
const VALUE_BYTES_MAX: usize = 2048;
/// The size at which the file is renamed to `FILE.1`, replacing the previous one.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The status that nginx logs for a client that left before the response.
const CLIENT_LEFT: u16 = 499;

/// A handle to the writer, which ends with the last handle.
#[derive(Clone, Debug)]
pub struct AccessLog {
    lines: SyncSender<(Value, Share)>,
    places: Shares,
    dropped: Arc<AtomicU64>,
    duties: Duties,
}

/// A line that is written when it is dropped.
pub(crate) struct Entry {
    log: AccessLog,
    /// `Null` if the route is not logged.
    line: Value,
    /// Whose share of the queue it uses. Requests without a route have one together.
    namespace: String,
    began: Instant,
    pub(crate) status: u16,
    /// The size of the response body so far.
    pub(crate) bytes: usize,
}

impl AccessLog {
    /// Appends to a file, or writes to standard output if the path is `-`.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = (path != Path::new("-")).then(|| open(path)).transpose()?;
        #[expect(clippy::disallowed_methods, reason = "each line holds a share")]
        let (lines, queued) = sync_channel(QUEUED_MAX);
        let dropped = Arc::<AtomicU64>::default();
        let writer = Writer { path: path.to_owned(), file, bytes_max: FILE_BYTES_MAX };
        let counter = dropped.clone();
        let duties = Duties::default();
        let failures = duties.clone();
        let write = move || writer.run(&queued, &counter, &failures);
        std::thread::Builder::new().name("access-log".to_owned()).spawn(write)?;
        Ok(Self { lines, places: Shares::new(QUEUED_MAX), dropped, duties })
    }

    /// Returns the record of the writer's failures.
    #[doc(hidden)]
    pub fn duties(&self) -> &Duties {
        &self.duties
    }

    pub(crate) fn begin<B>(&self, client: &Client, request: &Request<B>) -> Box<Entry> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(&bytes[..bytes.len().min(VALUE_BYTES_MAX)]).into_owned();
        let header = |name: &HeaderName| request.headers().get(name).map(|value| text(value.as_bytes()));
        let uri = request.uri();
        let line = json!({
            "time": dhow_tasks::now().to_rfc3339_micro(),
            "client": client.addr.ip().to_canonical().to_string(),
            "method": text(request.method().as_str().as_bytes()),
            "scheme": if client.is_tls { "https" } else { "http" },
            "host": uri.authority().map(|host| text(host.as_str().as_bytes())).or_else(|| header(&header::HOST)),
            "target": uri.path_and_query().map(|target| text(target.as_str().as_bytes())),
            "protocol": format!("{:?}", request.version()),
            "referer": header(&header::REFERER),
            "user_agent": header(&header::USER_AGENT),
            "request_id": header(&REQUEST_ID),
        });
        Box::new(Entry {
            log: self.clone(),
            line,
            namespace: String::new(),
            began: Instant::now(),
            status: CLIENT_LEFT,
            bytes: 0,
        })
    }
}

impl Entry {
    pub(crate) fn route(&mut self, rule: &Rule) {
        self.namespace.replace_range(.., &rule.origin.namespace);
        match rule.policy.skips_access_log {
            true => self.line = Value::Null,
            false => self.line["route"] = rule.origin.to_string().into(),
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut line = self.line.take();
        if line.is_null() {
            return;
        }
        line["status"] = self.status.into();
        line["bytes"] = self.bytes.into();
        line["duration_ms"] = (self.began.elapsed().as_micros() as f64 / 1000.0).into();
        if self.log.places.take(&self.namespace).is_none_or(|share| self.log.lines.try_send((line, share)).is_err()) {
            self.log.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

struct Writer {
    path: PathBuf,
    /// `None` for standard output.
    file: Option<File>,
    bytes_max: u64,
}

impl Writer {
    fn run(mut self, queued: &Receiver<(Value, Share)>, dropped: &AtomicU64, duties: &Duties) {
        let duty = format!("writing the access log `{}`", self.path.display());
        while let Ok(first) = queued.recv() {
            let lines = [first].into_iter().chain(queued.try_iter().take(QUEUED_MAX));
            let written =
                self.write(lines.map(|(line, _share)| line.to_string() + "\n").collect::<String>().as_bytes());
            duties.report(&duty, written);
            if let lines @ 1.. = dropped.swap(0, Ordering::Relaxed) {
                duties.note_failure("logging every request", format_args!("the access log dropped {lines} lines"));
            }
        }
    }

    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let Some(file) = &mut self.file else { return io::stdout().write_all(lines) };
        if file.metadata()?.len() >= self.bytes_max {
            // Another program may have moved the file already.
            if fs::symlink_metadata(&self.path).is_ok_and(|found| found.is_file() && found.len() >= self.bytes_max) {
                let mut previous = self.path.clone().into_os_string();
                previous.push(".1");
                fs::rename(&self.path, previous)?;
            }
            *file = open(&self.path)?;
        }
        file.write_all(lines)
    }
}

/// Queries can contain tokens, so only the owner may read the file.
fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "each line holds a share")]
    fn a_flood_drops_only_the_lines_of_its_namespace() {
        let (lines, queued) = sync_channel(4);
        let log = AccessLog { lines, places: Shares::new(4), dropped: Arc::default(), duties: Duties::default() };
        for namespace in ["a", "a", "a", "a", "a", "b"].map(str::to_owned) {
            drop(Entry { log: log.clone(), line: json!({}), namespace, began: Instant::now(), status: 200, bytes: 0 });
        }
        assert_eq!(queued.try_iter().map(|(_, share)| share.owner().to_owned()).collect::<String>(), "aaab");
    }

    #[test]
    fn a_full_file_replaces_the_previous_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut writer = Writer { file: Some(open(&path).unwrap()), path, bytes_max: 4 };
        ["a\n", "b\n", "c\n", "d\n", "e\n"].iter().for_each(|line| writer.write(line.as_bytes()).unwrap());
        assert_eq!(["log.1", "log"].map(|name| fs::read_to_string(dir.path().join(name)).unwrap()), ["c\nd\n", "e\n"]);
    }
}
