//! Starts the built `dhow` as a child process, runs commands against it, and locates the tools that tests need.

pub use dhow_testing::tool;
use dhow_testing::{ChildExt as _, CommandExt as _, Dhow, Node, ON_FULL_DISKS, SharedCode, require_programs, skip};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// How long anything may take before the test fails. Generous: the machine may be busy, and nothing waits for it
/// in a good run.
pub const TIMEOUT: Duration = Duration::from_secs(60);

const POLL_PAUSE_MIN: Duration = Duration::from_millis(20);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(750);

pub const DHOW: &str = env!("CARGO_BIN_EXE_dhow");

/// The oldest minor version of `kubectl` that the tests support.
const KUBECTL_MINOR_MIN: u32 = 30;

/// Keeps tests whose guests spin apart from tests that depend on timing, under `cargo test`.
static PROCESSORS: RwLock<()> = RwLock::new(());

/// For a test that keeps all processors busy. Hold the guard until its cluster has stopped, and name the test in
/// `.config/nextest.toml`, because nextest gives each test its own process.
pub fn saturate_processors() -> RwLockWriteGuard<'static, ()> {
    PROCESSORS.write()
}

/// For a test that depends on timing: no test saturates the processors while the guard is held.
pub fn reserve_processors() -> RwLockReadGuard<'static, ()> {
    PROCESSORS.read()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Checks that all of these programs are on `PATH`, and reports the test as skipped if one is not.
#[track_caller]
pub fn has_programs(programs: &[&str]) -> bool {
    let Err(missing) = require_programs(programs) else { return true };
    missing.skip();
    false
}

/// Returns `kubectl` and its minor version, or reports the test as skipped. `DHOW_TEST_KUBECTL` selects another program.
#[track_caller]
pub fn find_kubectl() -> Option<(String, u32)> {
    let program = std::env::var("DHOW_TEST_KUBECTL").unwrap_or_else(|_| tool("kubectl"));
    let output = Command::new(&program).args(["version", "--client", "-o", "json"]).output_in_time();
    let minor = output.ok().and_then(|output| {
        let version: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
        version["clientVersion"]["minor"].as_str()?.trim_end_matches('+').parse::<u32>().ok()
    });
    let found = minor.filter(|minor| *minor >= KUBECTL_MINOR_MIN).map(|minor| (program, minor));
    if found.is_none() {
        skip(format!("kubectl 1.{KUBECTL_MINOR_MIN} or newer is not installed: run `.ci/install kubectl`"));
    }
    found
}

/// An address of this machine for the cluster in `data` alone, where there are more than one: node ports are few, and two
/// clusters that run at a time may give out the same.
pub fn own_address(data: &Path) -> IpAddr {
    let mut hasher = DefaultHasher::new();
    data.hash(&mut hasher);
    let [a, b, ..] = if cfg!(target_os = "linux") { hasher.finish().to_be_bytes() } else { [0; 8] };
    Ipv4Addr::new(127, a, b, 1).into()
}

/// Returns the code that the built `dhow` has compiled in the tests that use this name.
pub fn shared_code(name: &str) -> SharedCode {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("code").join(name);
    SharedCode::new(root, &[Path::new(DHOW)]).unwrap()
}

/// Returns the launcher of the built binary, whose nodes share compiled code with those of all other tests.
pub fn launcher() -> Dhow<'static> {
    Dhow::new(DHOW).sharing(shared_code("nodes"))
}

/// Returns the command of a client of the control node in `data`. It runs in the root of the repository.
pub fn client_of(launcher: &Dhow<'_>, data: &Path) -> Command {
    let mut command = launcher.client(data.join("dhow.kubeconfig"));
    command.current_dir(root()).env("HOME", data);
    command
}

/// A running `dhow up`.
pub struct Cluster {
    node: Node,
    address: IpAddr,
    data: PathBuf,
}

impl Cluster {
    /// Starts a cluster in `data`, and waits until it is ready.
    pub fn start(data: &Path, more: &[&str]) -> Self {
        Self::start_with(&launcher(), own_address(data), data, more)
    }

    /// Starts a cluster that shares no code, for tests of the compiler or its cache, and for large programs.
    pub fn start_without_code(data: &Path, more: &[&str]) -> Self {
        Self::start_with(&Dhow::new(DHOW), own_address(data), data, more)
    }

    /// Starts a cluster on an address that others may have as well. `127.0.0.1` goes with one of IPv6.
    pub fn start_on(address: IpAddr, data: &Path, more: &[&str]) -> Self {
        Self::start_with(&launcher(), address, data, more)
    }

    /// Starts a cluster that writes its log to a file.
    pub fn start_logging(data: &Path, log: std::fs::File) -> Self {
        let address = own_address(data);
        let node = launcher().up(data, format!("{address}:0")).args(ON_FULL_DISKS).stderr(log).start().unwrap();
        Self { node, address, data: data.to_owned() }
    }

    /// Starts a cluster with a launcher of its own.
    pub fn start_with(launcher: &Dhow<'_>, address: IpAddr, data: &Path, more: &[&str]) -> Self {
        let calm: &[&str] = if more.contains(&ON_FULL_DISKS[0]) { &[] } else { &ON_FULL_DISKS };
        let node = launcher.up(data, format!("{address}:0")).args(calm).args(more).start().unwrap();
        Self { node, address, data: data.to_owned() }
    }

    /// Where the kubeconfig is.
    pub fn kubeconfig(&self) -> PathBuf {
        self.data.join("dhow.kubeconfig")
    }

    /// Kills the process without warning.
    pub fn kill(mut self) {
        self.node.signal(libc::SIGKILL).unwrap();
    }

    /// Asks the process to end and returns how it did.
    pub fn stop(mut self) -> std::process::ExitStatus {
        self.node.signal(libc::SIGTERM).unwrap();
        self.node.wait_in_time().unwrap()
    }

    /// Runs a command against the cluster and returns what it said.
    pub fn run(&self, program: impl AsRef<std::ffi::OsStr>, args: &[&str]) -> Output {
        client_of(&Dhow::new(program), &self.data).args(args).output_in_time().unwrap()
    }

    /// As [`Cluster::run`], and it must succeed; returns its standard output.
    #[track_caller]
    pub fn ok(&self, program: impl AsRef<std::ffi::OsStr>, args: &[&str]) -> String {
        let output = self.run(program, args);
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        assert!(output.status.success(), "{args:?} failed: {}\n{out}\n{err}", output.status);
        out
    }

    /// As [`Cluster::run`], and it must fail; returns its standard error.
    #[track_caller]
    pub fn refused(&self, program: impl AsRef<std::ffi::OsStr>, args: &[&str]) -> String {
        let output = self.run(program, args);
        assert!(!output.status.success(), "{args:?} succeeded: {}", text(&output.stdout));
        text(&output.stderr)
    }

    /// Returns the command of our own client, for a test that needs more than its output.
    pub fn client(&self) -> Command {
        client_of(&launcher(), &self.data)
    }

    /// Runs our own client.
    #[track_caller]
    pub fn dhow(&self, args: &[&str]) -> String {
        self.ok(DHOW, args)
    }

    /// Pushes the sample images.
    pub fn push_samples(&self) {
        for (file, image) in [
            ("samples/hello-http/hello-http.wasm", "hello-http:1.0"),
            ("samples/hello-p3/hello-p3.wasm", "hello-p3:1.0"),
            ("samples/counter/counter.wasm", "counter:1.0"),
            ("samples/echo-tcp/echo-tcp.wasm", "echo-tcp:1.0"),
            ("samples/echo-p3/echo-p3.wasm", "echo-p3:1.0"),
            ("samples/word-count/word-count.wasm", "word-count:1.0"),
            ("samples/guestbook/guestbook-frontend.wasm", "guestbook-frontend:1.0"),
            ("samples/guestbook/guestbook-store.wasm", "guestbook-store:1.0"),
            ("samples/visits/visits.wasm", "visits:1.0"),
        ] {
            self.dhow(&["push", file, image]);
        }
    }

    /// Keeps Deployments from replacing their Pods for optimized code, which would happen at any moment of a test.
    #[track_caller]
    pub fn keep_pods_on_quick_code(&self) {
        self.dhow(&["apply", "-f", &self.manifest("keep-pods.yaml", include_str!("keep-pods.yaml"))]);
    }

    /// Writes a manifest of the samples with its fixed node ports left out, so that tests do not share ports.
    pub fn sample(&self, path: &str) -> String {
        let text = std::fs::read_to_string(root().join(path)).unwrap();
        let text: String =
            text.lines().filter(|line| !line.contains("nodePort:")).map(|line| format!("{line}\n")).collect();
        self.manifest(&path.replace('/', "-"), &text)
    }

    /// Writes a manifest file and returns its path.
    pub fn manifest(&self, name: &str, text: &str) -> String {
        self.file(name, text.as_bytes())
    }

    /// Writes a file and returns its path.
    pub fn file(&self, name: &str, bytes: &[u8]) -> String {
        let file = self.data.join(name);
        std::fs::write(&file, bytes).unwrap();
        file.display().to_string()
    }

    /// Where its API is.
    pub fn url(&self) -> &str {
        self.node.ready()
    }

    /// The address that the cluster has for itself.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// A port that nobody has at the cluster's address.
    pub fn free_port(&self) -> u16 {
        dhow_testing::reserve_address(self.address).unwrap().port()
    }

    /// The node port that a service got, and the node's address.
    pub fn node_port(&self, service: &str) -> SocketAddr {
        let json: serde_json::Value =
            serde_json::from_str(&self.dhow(&["get", "service", service, "-o", "json"])).unwrap();
        let port = u16::try_from(json["spec"]["ports"][0]["nodePort"].as_u64().unwrap()).unwrap();
        (self.address, port).into()
    }
}

/// Bytes as text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Repeats `attempt` until it gives something; what it says last is the failure.
#[track_caller]
pub fn eventually<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        let attempted = Instant::now();
        match attempt() {
            Ok(value) => return value,
            Err(last) if start.elapsed() > TIMEOUT => panic!("timed out after {TIMEOUT:?}: {last}"),
            // Most attempts start a client, which must leave the processors to the work that it waits for.
            Err(_) => std::thread::sleep((4 * attempted.elapsed()).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX)),
        }
    }
}

/// The body of an HTTP GET at an address of this machine, once it answers 200.
#[track_caller]
pub fn http_get(at: SocketAddr, path: &str) -> String {
    eventually(|| {
        let answer = get_once(at, path)?;
        match answer.split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.1 200") => Ok(body.to_owned()),
            _ => Err(answer),
        }
    })
}

/// The whole answer to an HTTP GET that is sent once.
pub fn get_once(at: SocketAddr, path: &str) -> Result<String, String> {
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    converse(at, request.as_bytes(), AfterSending::Listen)
}

/// Sends bytes to an address of this machine, closes the sending side, and reads until the end.
pub fn exchange(at: SocketAddr, bytes: &[u8]) -> Result<String, String> {
    converse(at, bytes, AfterSending::Close)
}

/// What becomes of the sending side. Most clients of HTTP leave it open.
enum AfterSending {
    Close,
    Listen,
}

fn converse(at: SocketAddr, bytes: &[u8], then: AfterSending) -> Result<String, String> {
    let work = || -> std::io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect(at)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(bytes)?;
        if matches!(then, AfterSending::Close) {
            stream.shutdown(std::net::Shutdown::Write)?;
        }
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer)?;
        Ok(answer)
    };
    work().map(|answer| text(&answer)).map_err(|err| err.to_string())
}

/// Links `path` to a new pseudo-terminal, and returns the device's side.
pub fn plug(path: &Path) -> std::fs::File {
    let master = std::fs::File::options().read(true).write(true).open("/dev/ptmx").unwrap();
    let mut number: libc::c_uint = 0;
    // SAFETY: the descriptor is open, and TIOCGPTN writes one integer.
    unsafe {
        assert_eq!(libc::unlockpt(master.as_raw_fd()), 0);
        assert_eq!(libc::ioctl(master.as_raw_fd(), libc::TIOCGPTN, &mut number), 0);
    }
    std::os::unix::fs::symlink(format!("/dev/pts/{number}"), path).unwrap();
    master
}
