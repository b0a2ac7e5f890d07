//! Runs one test after another in a process of the suite, each with a time limit and a log.
//!
//! A start of the suite costs more than two seconds of processor time, which is more than most tests use. A worker
//! therefore acts as the server of a parallel Ginkgo run: the process asks it over HTTP for the position of the next
//! test, and posts a report after each. Serial tests have no position, so each of them gets its own process.

use anyhow::{Context as _, bail};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use super::catalog::{self, Catalog, ORDER};
use super::images::{REGISTRIES, REPOSITORY};
use super::results::Outcome;

/// Time that an aborted test has to clean up before its process is killed.
const GRACE: Duration = Duration::from_secs(45);

/// Bounds of the pause between two checks for a request. It doubles while the process is silent.
const PAUSE_MIN: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The longest reason that is shown.
const REASON_CHARS_MAX: usize = 400;

/// Settings that all workers share.
pub(super) struct Suite {
    program: PathBuf,
    catalog: Catalog,
    logs: PathBuf,
    registries: PathBuf,
    timeout: Duration,
    /// Held while a process starts. If all started at once, they would starve the cluster and the first tests.
    starting: Mutex<()>,
}

impl Suite {
    pub(super) fn new(program: PathBuf, catalog: Catalog, home: &Path, timeout: Duration) -> anyhow::Result<Suite> {
        let logs = home.join("logs");
        std::fs::create_dir_all(&logs).with_context(|| format!("making `{}`", logs.display()))?;
        let registries = home.join("registries.yaml");
        let text: String = REGISTRIES.iter().map(|registry| format!("{registry}: {REPOSITORY}\n")).collect();
        std::fs::write(&registries, text).with_context(|| format!("writing `{}`", registries.display()))?;
        Ok(Suite { program, catalog, logs, registries, timeout, starting: Mutex::default() })
    }
}

/// Runs tests against one cluster.
pub(super) struct Worker<'a> {
    suite: &'a Suite,
    kubeconfig: &'a Path,
    /// The file for the output that belongs to no test, such as a crash.
    output: PathBuf,
    /// The process of the last test, if it can run another.
    idle: Option<Process>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(suite: &'a Suite, kubeconfig: &'a Path, name: &str) -> Worker<'a> {
        Worker { suite, kubeconfig, output: suite.logs.join(format!("{name}.log")), idle: None }
    }

    /// Runs a test, and returns its outcome, the reason, and its duration in seconds.
    pub(super) fn run(&mut self, name: &str) -> anyhow::Result<(Outcome, String, u64)> {
        let position = self.suite.catalog.position(name)?;
        let idle = self.idle.take().filter(|_| position.is_some());
        let starting = idle.is_none().then(|| self.suite.starting.lock());
        let mut process = match (position, idle) {
            (_, Some(process)) => process,
            (Some(_), None) => self.start(&["--ginkgo.parallel.process=2"])?,
            // The first process runs the serial tests that match, once it gets a position past the end.
            (None, None) => {
                self.start(&["--ginkgo.parallel.process=1", &format!("--ginkgo.focus={}", pattern(name))])?
            }
        };
        let report = process.serve(name, position, self.suite.timeout, starting);
        let report = report.with_context(|| format!("see `{}`", self.output.display()))?;
        if position.is_some() && !process.is_aborted {
            self.idle = Some(process);
        }
        let text = |pointer| report.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let parts = ["/CapturedGinkgoWriterOutput", "/CapturedStdOutErr", "/Failure/Message"].map(text);
        let log = self.suite.logs.join(log_name(name));
        std::fs::write(&log, format!("{name}\n{}\n", parts.join("\n")))
            .with_context(|| format!("writing `{}`", log.display()))?;
        let ((outcome, why), nanos) = (judge(&report), report.get("RunTime").and_then(Value::as_u64));
        Ok((outcome, why, Duration::from_nanos(nanos.unwrap_or_default()).as_secs()))
    }

    fn start(&self, args: &[&str]) -> anyhow::Result<Process> {
        let listener = TcpListener::bind("127.0.0.1:0").context("listening for the test process")?;
        listener.set_nonblocking(true)?;
        let output = File::options().create(true).append(true).open(&self.output);
        let output = output.with_context(|| format!("opening `{}`", self.output.display()))?;
        // At equal priority, the many tests and their `kubectl` processes would starve the cluster until nodes time out.
        let child = Command::new("nice")
            .arg(&self.suite.program)
            .current_dir(&self.suite.logs)
            .env("KUBE_TEST_REPO_LIST", &self.suite.registries)
            .env("GINKGO_PARALLEL_PROTOCOL", "HTTP")
            .arg(format!("--kubeconfig={}", self.kubeconfig.display()))
            .args(["--provider=skeleton", "--num-nodes=2", "--disable-log-dump=true", "--ginkgo.no-color"])
            .args(["--ginkgo.parallel.total=2", "--ginkgo.timeout=24h", "--ginkgo.grace-period=15s"])
            .arg(format!("--ginkgo.parallel.host=http://{}", listener.local_addr()?))
            .args(ORDER)
            .args(args)
            .stdin(Stdio::null())
            .stderr(output.try_clone()?)
            .stdout(output)
            .spawn()
            .context("starting the test process")?;
        Ok(Process { child: child.into(), listener, is_aborted: false })
    }
}

/// A process of the suite, which is killed when this value is dropped.
struct Process {
    child: dhow_testing::Process,
    listener: TcpListener,
    is_aborted: bool,
}

impl Process {
    /// Answers the requests of the process until it reports the test.
    fn serve(
        &mut self,
        name: &str,
        position: Option<usize>,
        timeout: Duration,
        mut starting: Option<MutexGuard<'_, ()>>,
    ) -> anyhow::Result<Value> {
        let mut deadline = Instant::now() + timeout;
        let mut counter = Some(format!(r#"{{"Index":{}}}"#, position.unwrap_or(i32::MAX as usize)));
        loop {
            let mut stream = self.accept(deadline + GRACE)?;
            let (path, body) = read_request(BufReader::new(&stream)).context("reading the test process's request")?;
            let (status, answer) = match path.as_str() {
                "/suite-will-begin" => {
                    drop(starting.take());
                    (200, String::new())
                }
                "/counter" => {
                    deadline = Instant::now() + timeout;
                    (200, counter.take().context("the process ran another test than the requested one")?)
                }
                "/abort" if Instant::now() >= deadline => {
                    self.is_aborted = true;
                    (410, String::new())
                }
                "/report-before-suite-state" => (200, r#""passed""#.to_owned()),
                "/before-suite-state" => (200, r#"{"State":"passed"}"#.to_owned()),
                _ => (200, "{}".to_owned()),
            };
            let head = format!("HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {}\r\n\r\n", answer.len());
            stream.write_all((head + &answer).as_bytes()).context("answering the test process")?;
            if path == "/did-run" {
                let report: Value = serde_json::from_slice(&body).context("reading a report")?;
                match (catalog::name(&report), judge(&report)) {
                    (Some(found), _) if found == name => return Ok(report),
                    (None, (Outcome::Fail, why)) => bail!("the suite's setup failed: {why}"),
                    _ => {}
                }
            }
        }
    }

    fn accept(&mut self, deadline: Instant) -> anyhow::Result<TcpStream> {
        let mut pause = PAUSE_MIN;
        while Instant::now() < deadline {
            match self.listener.accept() {
                Ok((stream, _)) => {
                    stream.set_nonblocking(false)?;
                    stream.set_read_timeout(Some(GRACE))?;
                    return Ok(stream);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error).context("waiting for the test process"),
            }
            if let Some(status) = self.child.try_wait()? {
                bail!("the test process ended with {status}");
            }
            std::thread::sleep(pause);
            pause = (pause * 2).min(PAUSE_MAX);
        }
        bail!("timed out")
    }
}

/// Reads the path and the body of an HTTP request.
fn read_request(mut stream: impl BufRead) -> anyhow::Result<(String, Vec<u8>)> {
    let lines = stream.by_ref().lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let head = lines.collect::<Result<Vec<String>, _>>()?;
    let path = head.first().and_then(|line| line.split(' ').nth(1)).context("the request has no path")?;
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: "));
    let mut body = vec![0; length.map_or(Ok(0), str::parse)?];
    stream.read_exact(&mut body)?;
    Ok((path.to_owned(), body))
}

/// Returns a regular expression that matches only names that end in this one, whatever their spacing.
fn pattern(name: &str) -> String {
    let part = |char: char| match char {
        ' ' => " +".to_owned(),
        _ if char.is_ascii_punctuation() => format!("\\{char}"),
        _ => char.to_string(),
    };
    name.chars().map(part).chain([" *$".to_owned()]).collect()
}

/// Returns the name of a test's log. Long names often differ only at the end, so the middle is cut.
fn log_name(name: &str) -> String {
    let words: Vec<&str> = name.split(|char: char| !char.is_ascii_alphanumeric()).filter(|w| !w.is_empty()).collect();
    let mut words = words.join("-");
    if words.len() > 240 {
        words.replace_range(80..words.len() - 160, "-");
    }
    words + ".log"
}

/// Reads the outcome of a test from its report.
fn judge(report: &Value) -> (Outcome, String) {
    let text = |pointer| report.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let words = [text("/Failure/Message"), text("/Failure/ForwardedPanic")].into_iter().flat_map(str::split_whitespace);
    let why = words.collect::<Vec<_>>().join(" ").chars().take(REASON_CHARS_MAX).collect();
    match text("/State") {
        "passed" => (Outcome::Pass, String::new()),
        "skipped" | "pending" => (Outcome::Skip, why),
        "interrupted" => (Outcome::Fail, "timed out".to_owned()),
        _ => (Outcome::Fail, why),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_name_is_no_pattern() {
        assert_eq!(pattern("[a] b.c (d)"), r"\[a\] +b\.c +\(d\) *$");
    }

    #[test]
    fn long_names_get_different_logs() {
        let [one, two] = ["one", "two"].map(|end| log_name(&format!("[sig-x] {} {end}", "word ".repeat(80))));
        assert!(one != two && one.len() <= 255 && one.starts_with("sig-x-word"), "{one}");
    }

    #[test]
    fn a_request_is_read_to_the_end_of_its_body() {
        let request = read_request(&b"POST /did-run HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}rest"[..]).unwrap();
        assert_eq!(request, ("/did-run".to_owned(), b"{}".to_vec()));
        assert!(read_request(&b""[..]).is_err());
    }

    #[test]
    fn outcomes_are_read_from_reports() {
        for (report, outcome, why) in [
            (json!({"State": "passed"}), Outcome::Pass, ""),
            (
                json!({"State": "skipped", "Failure": {"Message": "needs\n two nodes"}}),
                Outcome::Skip,
                "needs two nodes",
            ),
            (json!({"State": "panicked", "Failure": {"ForwardedPanic": "nil"}}), Outcome::Fail, "nil"),
            (json!({"State": "interrupted"}), Outcome::Fail, "timed out"),
            (json!({}), Outcome::Fail, ""),
        ] {
            assert_eq!(judge(&report), (outcome, why.to_owned()), "{report}");
        }
    }
}
