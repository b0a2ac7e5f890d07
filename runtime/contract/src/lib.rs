//! Plain data types exchanged between a node agent and a container runtime.
//!
//! Invariants: types only. Nothing here does I/O, reads a clock or depends on an engine, so the pure agent can refer to
//! containers and the simulator can stand in for the runtime.

pub mod bundle;
pub mod code;
mod spin;

use dhow_types::{Time, Uid};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

pub use spin::{MqttHome, MqttTrigger, SpinComponent, SpinTrigger, StaticResponse};

/// The port that an HTTP container serves when its Pod names none.
pub const HTTP_PORT_DEFAULT: u16 = 8080;
/// The port on which a Pod receives the messages of `wasmcloud:messaging` from other Pods.
pub const MESSAGING_PORT: u16 = 4223;

/// One start of one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerSpec {
    /// The Pod's `metadata.uid`.
    pub pod_uid: Uid,
    /// The Pod's namespace.
    pub namespace: String,
    /// The Pod's name.
    pub pod: String,
    /// The container's name in the Pod.
    pub name: String,
    /// How many starts came before this one.
    pub attempt: u32,
    /// The full argument list, program name first.
    pub args: Vec<String>,
    /// The environment, in order; of two equal names the later one holds.
    pub env: Arc<[(String, String)]>,
    /// Host directories that the guest sees.
    pub mounts: Vec<Mount>,
    /// Whether some of these directories are not the node's own but the machine's (`hostPath`, `local`), where files may
    /// be pipes or lie on a disk that hangs.
    pub foreign_files: bool,
    /// Directories of the host among them whose size is limited, and how many bytes each may hold, of all containers that
    /// see it.
    pub size_limits: Vec<(PathBuf, u64)>,
    /// Directories of the container's own that the guest sees.
    pub scratch: Vec<Scratch>,
    /// The files of its image, which show through those directories.
    pub image: Vec<ImageDir>,
    /// The absolute path at which the guest finds what it needs to call the API server, if it may. The node makes these files
    /// when a guest first looks for them.
    pub api_access: Option<String>,
    /// `workingDir` of the container, if the Pod names one.
    pub working_dir: Option<String>,
    /// What it may use.
    pub bounds: Bounds,
    /// The extended resources of which it requests at least one unit.
    pub extended_resources: Vec<String>,
    /// What it may use together with the other containers of its Pod.
    pub pod_limits: PodLimits,
    /// TCP ports that an HTTP container serves; empty means [`HTTP_PORT_DEFAULT`].
    pub http_ports: Vec<u16>,
    /// How the instances of an HTTP container are used.
    pub http: HttpServing,
    /// The manifest's settings for its program, if that is a component of a Spin application.
    pub spin: Option<Arc<SpinComponent>>,
    /// The node's name.
    pub node: String,
    /// The Pod's labels when the container was started.
    pub labels: Vec<(String, String)>,
    /// Where this start of the container may keep what it stores in no volume; made when it is first needed.
    pub stores: Option<PathBuf>,
    /// Whether the buckets that it opens, and mounts no volume for, are the cluster's: those of the Pod's namespace.
    pub cluster_buckets: bool,
    /// Where the memory of an instance that traps is written to, if somebody wants to look at it.
    pub core_dump: Option<PathBuf>,
    /// The Pod's host name.
    pub hostname: String,
    /// Whether a client may attach to the program's standard input, which else is at its end.
    pub stdin: bool,
    /// Whether the program is told that it talks to a terminal.
    pub tty: bool,
}

/// What a container asks for and the most that it may use. Can change while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Bytes of linear memory and tables that the container asks for: who has most beyond that ends first when the node runs
    /// out of memory.
    pub memory_request: Option<u64>,
    /// Bytes of linear memory and tables that the container may have.
    pub memory_limit: Option<u64>,
    /// Thousandths of a CPU that the container asks for: its weight when there is not enough for all.
    pub cpu_request_m: Option<u32>,
    /// Thousandths of a CPU that the container may use.
    pub cpu_limit_m: Option<u32>,
}

/// The most that the containers of a Pod may use together, if there is a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PodLimits {
    /// Bytes of linear memory and tables.
    pub memory: Option<u64>,
    /// Thousandths of a CPU.
    pub cpu_m: Option<u32>,
}

/// A container has more memory than it would be allowed from now on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryInUse {
    /// Bytes that it would be allowed.
    pub limit: u64,
    /// Bytes that it has.
    pub used: u64,
}

/// A directory or regular file of the host that a container sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// A directory of the host that no guest can replace.
    pub host: PathBuf,
    /// What is meant in it; empty for the directory itself. Guests may write there, so no link on this way may lead out of
    /// `host`, at whatever moment it is looked at.
    pub below: PathBuf,
    /// The absolute path at which the guest sees it.
    pub guest: String,
    /// Whether writes fail.
    pub read_only: bool,
    /// The Pod's name for the volume, if it is one.
    pub volume: Option<String>,
    /// Whether its files can outlive the Pod: it is a claim or a `hostPath`.
    pub is_persistent: bool,
}

/// How the instances of an HTTP container are used. By default each request gets an instance of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpServing {
    /// Requests that one instance answers before another takes its place.
    pub reuse: u32,
    /// Requests that one instance answers at a time; more than one only in WASI 0.3.
    pub concurrency: u32,
    /// Requests that the container works on at a time; more wait, and are refused after a while.
    pub requests: u32,
    /// Whether requests say which pod they come from.
    pub client_identity: bool,
    /// The time in which a handler must begin its response, or finish an event.
    pub response_max_ms: u32,
    /// The time for which a handler may go on once its response is complete.
    pub later_work_max_ms: u32,
}

impl HttpServing {
    /// Requests that a container works on at a time if its Pod does not say: a quarter of a node's instances, so that one
    /// container cannot take them all.
    pub const REQUESTS_DEFAULT: u32 = 128;
    /// Both time limits of a handler if its Pod does not say: ten minutes.
    pub const TIMEOUT_DEFAULT_MS: u32 = 600_000;

    /// Returns [`Self::response_max_ms`].
    pub fn response_max(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.response_max_ms.into())
    }

    /// Returns [`Self::later_work_max_ms`].
    pub fn later_work_max(self) -> std::time::Duration {
        std::time::Duration::from_millis(self.later_work_max_ms.into())
    }
}

impl Default for HttpServing {
    fn default() -> Self {
        Self {
            reuse: 1,
            concurrency: 1,
            requests: Self::REQUESTS_DEFAULT,
            client_identity: false,
            response_max_ms: Self::TIMEOUT_DEFAULT_MS,
            later_work_max_ms: Self::TIMEOUT_DEFAULT_MS,
        }
    }
}

/// A directory that a container has for itself. It is made, with these files, when a guest first needs it: most
/// never do, and a node runs thousands of containers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scratch {
    /// Where it is to lie on the host.
    pub host: PathBuf,
    /// The absolute path at which the guest sees it.
    pub guest: String,
    /// Names and contents of its files at first.
    pub files: Vec<(String, String)>,
    /// Whether writes fail.
    pub read_only: bool,
}

/// A directory that an image provides: all its files, or those of one layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageDir {
    /// A directory of the host that has the files under their full paths, and that nobody changes.
    pub root: PathBuf,
    /// The absolute path of the directory that it provides.
    pub guest: String,
}

/// How a program is entered, told from what it exports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EntryPoint {
    /// `wasi:cli/run`, or `_start` of a preview 1 module: runs once, to its end.
    Command,
    /// `wasi:http/incoming-handler` (0.2) or `wasi:http/handler` (0.3): the node listens and calls it for each request.
    Http,
    /// A Redis, cron or messaging handler, and no HTTP handler: the node calls it for each event.
    Events,
}

/// Why a container ended, in the words of a Pod's container status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ExitReason {
    /// Ended by itself with code 0.
    Completed,
    /// Ended by itself with another code, or trapped.
    Error,
    /// Was refused memory and could not go on.
    OomKilled,
    /// Was stopped or killed by the node.
    Killed,
    /// Never ran: it could not be instantiated or its port is taken.
    ContainerCannotRun,
}

impl ExitReason {
    /// The `reason` that clients read in `state.terminated`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Completed => "Completed",
            // Kubernetes reports a killed container as `Error`; the exit code (137, 143) tells them apart.
            Self::Error | Self::Killed => "Error",
            Self::OomKilled => "OOMKilled",
            Self::ContainerCannotRun => "ContainerCannotRun",
        }
    }
}

impl fmt::Display for ExitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Why an HTTP container did not answer a request, in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultReason {
    /// The program trapped, as it does when it panics.
    Trapped,
    /// It was refused memory and could not go on.
    OomKilled,
    /// It ended or returned without an answer.
    NoAnswer,
    /// It took too long.
    TimedOut,
    /// There was no room for another instance of it.
    NoRoom,
    /// It answered with an error instead of a response.
    Refused,
}

impl FaultReason {
    /// The `reason` that clients read in a Pod's conditions.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Trapped => "Trapped",
            Self::OomKilled => ExitReason::OomKilled.as_str(),
            Self::NoAnswer => "NoAnswer",
            Self::TimedOut => "TimedOut",
            Self::NoRoom => "NoRoom",
            Self::Refused => "Refused",
        }
    }
}

/// Why an HTTP container did not answer a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestFault {
    /// In one word.
    pub reason: FaultReason,
    /// One line for people, of bounded length: of a trap what it was, not where.
    pub message: String,
}

/// A computation of one instance that has not called the host for a second or more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Computation {
    /// Its CPU time so far.
    pub cpu_ms: u64,
    /// The innermost function of a recent backtrace.
    pub function: Option<String>,
    /// That backtrace, of bounded length, with a line break before each line. Empty if there is none.
    pub backtrace: String,
}

impl fmt::Display for Computation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "has computed for {} s without calling the host{}", self.cpu_ms / 1000, self.backtrace)
    }
}

/// The end of one container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// The exit code: 128 plus a signal's number where Linux would have sent one.
    pub code: i32,
    /// Why it ended.
    pub reason: ExitReason,
    /// What a person should know about it; empty for an ordinary end.
    pub message: String,
    /// When it was started.
    pub started_at: Time,
    /// When it had ended.
    pub finished_at: Time,
}

/// When an image is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PullPolicy {
    /// Ask the registry at every start.
    Always,
    /// Only if the node has none under that name.
    IfNotPresent,
    /// Never: the node must have it.
    Never,
}

/// Where a container's output goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The file; rotated ones lie beside it with `.1`, `.2`… appended, 1 the youngest.
    pub path: PathBuf,
    /// The size at which the file is rotated.
    pub max_bytes: u64,
    /// How many files are kept, the current one included.
    pub max_files: u32,
}

/// Counts of work that has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finished {
    pub succeeded: u64,
    pub failed: u64,
}

/// What a container has used so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// CPU time in nanoseconds since its start.
    pub cpu_ns: u64,
    /// Linear memory and tables that it holds now, in bytes.
    pub memory_bytes: u64,
    /// The most that it may hold, if it has a limit.
    pub memory_limit: Option<u64>,
    /// Periods of 100 ms in which a container with a CPU limit ran or was held back.
    pub cpu_periods: u64,
    /// Those of them in which it was held back.
    pub cpu_throttled_periods: u64,
    /// For how long it was held back.
    pub cpu_throttled_ns: u64,
    /// Calls of its handlers, including probes and events.
    pub http_requests: u64,
    /// Those of them that it did not answer: it failed, took too long, or there was no room for it.
    pub http_failures: u64,
    /// Events of triggers.
    #[serde(default)]
    pub events: Finished,
    /// Outgoing HTTP requests.
    #[serde(default)]
    pub calls: Finished,
    /// Bytes that it has written to its log.
    pub log_bytes: u64,
    /// Operations that read a file.
    pub fs_reads: u64,
    /// Bytes that it has read from files.
    pub fs_read_bytes: u64,
    /// Operations that wrote to a file.
    pub fs_writes: u64,
    /// Bytes that it has written to files.
    pub fs_written_bytes: u64,
}
