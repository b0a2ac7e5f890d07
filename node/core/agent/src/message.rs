//! The inputs and outputs of the agent.

use std::sync::Arc;

use dhow_health::phrase::Phrase;
use dhow_health::work::{Outcomes, Work};
use dhow_runtime_contract::{Bounds, Exit, MemoryInUse, PodLimits, PullPolicy, RequestFault};
use dhow_types::{IpPair, Time, Uid};

use crate::code::QuickCode;
use crate::k8s::{LifecycleHandler, Pod, Probe};

/// A container of a pod of this node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContainerRef {
    /// The pod.
    pub uid: Uid,
    /// The container's name.
    pub container: Arc<str>,
}

/// How the API knows a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodRef {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's identity.
    pub uid: Uid,
}

/// Which probe of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeKind {
    /// Holds the other two back until it succeeds once.
    Startup,
    /// Decides whether the pod gets traffic.
    Readiness,
    /// Decides whether the container is restarted.
    Liveness,
}

impl ProbeKind {
    /// Begins the message of a failure.
    pub(crate) fn failure(self) -> Phrase {
        match self {
            ProbeKind::Startup => Phrase::StartupProbeFailed,
            ProbeKind::Readiness => Phrase::ReadinessProbeFailed,
            ProbeKind::Liveness => Phrase::LivenessProbeFailed,
        }
    }

    /// As in `Readiness probe warning: …`.
    pub fn title(self) -> &'static str {
        match self {
            ProbeKind::Startup => "Startup",
            ProbeKind::Readiness => "Readiness",
            ProbeKind::Liveness => "Liveness",
        }
    }
}

/// Which lifecycle hook of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HookKind {
    /// After it was started; until then it does not count as running.
    PostStart,
    /// Before it is told to end.
    PreStop,
}

/// What a probe found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// The container answered as it should.
    Success,
    /// It did, but the user should know what the text says.
    Warning(String),
    /// It did not; the text says how.
    Failure(String),
}

/// An image that is on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PulledImage {
    /// What goes into `imageID`.
    pub image_id: String,
    /// The size in bytes.
    pub size: u64,
    /// Whether it was on the node before, and no registry was asked.
    pub already_present: bool,
    /// How long the pull took.
    pub took_ms: u64,
}

/// Why an image is not on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PullFault {
    /// The name is none: `InvalidImageName`.
    InvalidName(String),
    /// The policy is `Never` and it is not here: `ErrImageNeverPull`.
    NotPresent,
    /// It is not signed as the node wants it: `SignatureValidationFailed`.
    Unsigned(String),
    /// Anything else: `ErrImagePull`.
    Failed(String),
}

/// Why a container could not be started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartFault {
    /// A ConfigMap, a Secret or a key is missing: `CreateContainerConfigError`.
    Config(String),
    /// The image cannot be run: `CreateContainerError`.
    Create(String),
    /// The container was made but did not begin: `RunContainerError`.
    Run(String),
}

/// A problem of a running container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Degradation {
    /// Its CPU limit held it back.
    Throttled {
        /// For so many milliseconds.
        ms: u64,
    },
    /// It did not answer HTTP requests.
    Unanswered {
        /// How many.
        requests: u64,
        /// Why it did not answer the last one.
        fault: RequestFault,
    },
    /// It has finished work, and some has failed lately.
    Worked {
        work: Work,
        outcomes: Outcomes,
        /// Known only for requests.
        first_failure: Option<Time>,
        /// The reason of the last failure.
        error: String,
    },
    /// Its Pod has got connections, and has refused some lately.
    Connected {
        outcomes: Outcomes,
        first_refusal: Option<Time>,
        /// The port of the last refusal.
        port: u16,
        /// True if the Pod listened on that port, but only on its loopback address or without accepting.
        has_listener: bool,
        /// Whether the container is a handler, whose ports are all open from its start.
        is_handler: bool,
        /// The reason of the last refusal.
        error: String,
    },
    /// The verdict on its clients has changed, or new requests confirm it.
    Unconfirmed {
        /// With the share of abandoned requests in percent. `None` if there is no doubt any more.
        verdict: Option<(dhow_health::clients::Doubt, u64)>,
    },
    /// It has lost a subscription at a broker.
    Unsubscribed {
        /// The subscription and its last error.
        why: String,
    },
    /// It has written files that are in no volume. This is sent only when the folders change.
    WroteOutsideVolumes {
        /// Their list.
        folders: String,
    },
    /// It has written to built-in stores that are in no volume. This is sent only when the stores change.
    WroteUnsavedStores {
        /// Their list.
        stores: String,
    },
    /// One of its paths may not have started in its `workingDir`. This is sent at most twice.
    MissedWorkingDir {
        /// The path, and what to do.
        message: String,
        /// Whether the program has probably got the wrong file.
        is_warning: bool,
    },
    /// The verdict on whether its program is stuck has changed.
    Stuck {
        /// `None` if it has gone on.
        verdict: Option<dhow_health::stuck::Verdict>,
        /// The innermost function of its backtrace.
        function: Option<String>,
    },
    /// It keeps messages that its handlers failed on.
    SetAside {
        /// Their number and directory.
        messages: String,
    },
}

/// What the API server answered to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// It is done.
    Ok,
    /// That pod does not exist (any more).
    Gone,
    /// It may succeed later.
    Retry,
}

/// What happened.
#[derive(Clone, Debug)]
pub enum In {
    /// A pod of this node is new or changed.
    Pod(Arc<Pod>),
    /// A pod does not exist any more.
    Gone(Uid),
    /// The pod has an address and its volumes.
    SandboxReady {
        /// Which pod.
        uid: Uid,
        /// Its addresses.
        ips: IpPair,
    },
    /// The pod's address or volumes could not be made; the text says why.
    SandboxFailed {
        /// Which pod.
        uid: Uid,
        /// What to tell the user.
        message: String,
    },
    /// What [`Out::TearDown`] asked for is done.
    SandboxRemoved(Uid),
    /// A pull goes on to ask a registry: the image is not on the node, or may be another one now.
    PullBegan { at: ContainerRef },
    /// A pull ended.
    Pulled { at: ContainerRef, result: Result<PulledImage, PullFault> },
    /// The program of a container that is to be started waits for the compiler.
    CompileQueued { at: ContainerRef },
    /// The program of a container that is to be started is not just fetched or found, but compiled.
    CompileBegan { at: ContainerRef },
    /// That is done.
    Compiled {
        at: ContainerRef,
        /// How long it took.
        took_ms: u64,
        /// If not, it was a quick compile, and optimized code follows.
        is_optimized: bool,
    },
    /// A server lacks optimized code or, with `None`, has switched to it.
    QuickCode { at: ContainerRef, attempt: u32, state: Option<QuickCode> },
    /// The Pod listens on these TCP ports, not only at its loopback address.
    Listening { at: ContainerRef, attempt: u32, ports: Vec<u16> },
    /// A container runs.
    Started { at: ContainerRef, attempt: u32 },
    /// A container could not be started.
    StartFailed {
        at: ContainerRef,
        attempt: u32,
        /// Why.
        fault: StartFault,
    },
    /// A container ended, after [`In::Started`] or instead of it.
    Exited { at: ContainerRef, attempt: u32, exit: Exit },
    /// The answer to [`Out::Resize`].
    Resized {
        at: ContainerRef,
        attempt: u32,
        /// Whether it has its new bounds; if it has too much memory for them, it runs on as it was.
        result: Result<(), MemoryInUse>,
    },
    /// A container did badly since it was looked at last.
    Degraded {
        at: ContainerRef,
        /// In which way, and how much.
        strain: Degradation,
    },
    /// A probe ended.
    Probed {
        at: ContainerRef,
        attempt: u32,
        kind: ProbeKind,
        /// What it found.
        outcome: ProbeOutcome,
    },
    /// A lifecycle hook ended.
    Hooked {
        at: ContainerRef,
        attempt: u32,
        hook: HookKind,
        /// Whether it did what it should, or why not.
        result: Result<(), String>,
    },
    /// The Pod has to give up its memory or files.
    Evict {
        /// Which pod.
        uid: Uid,
        /// Why, for its status.
        message: String,
        /// How long its containers may take to end.
        grace_ms: u64,
        /// Whether it is for the node's sake, and not for a limit of the pod's own.
        disrupted: bool,
        /// Whether it fails, or starts again later.
        remedy: Remedy,
    },
    /// There is room for a Pod that an eviction has suspended.
    Resume(Uid),
    /// The answer to [`Out::Clear`].
    Cleared(Uid),
    /// The API server answered [`Out::WriteStatus`].
    StatusWritten {
        /// Of which pod.
        uid: Uid,
        /// What it answered.
        outcome: Written,
    },
    /// The API server answered [`Out::DeletePod`].
    Deleted {
        /// Of which pod.
        uid: Uid,
        /// What it answered.
        outcome: Written,
    },
}

/// The effect of an eviction on a Pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// It fails with the reason `Evicted`.
    End,
    /// Its containers stop until [`In::Resume`]. It keeps its address and volumes.
    Suspend,
    /// The same, but its logs and the contents of its `emptyDir` volumes are removed.
    SuspendAndClear,
}

/// What stays on the node when a sandbox is torn down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Its logs: the Pod has ended but still exists.
    Logs,
    /// Nothing: the Pod was evicted or is being removed.
    Nothing,
}

/// What the agent wishes.
#[derive(Clone, Debug)]
pub enum Out {
    /// Give the pod an address and make its volumes; answered by [`In::SandboxReady`] or [`In::SandboxFailed`].
    SetUp(Arc<Pod>),
    /// Remove the logs and empty the `emptyDir` volumes of a Pod in which nothing runs; answered by [`In::Cleared`].
    Clear(Uid),
    /// Have the image on this node; answered by [`In::Pulled`].
    Pull {
        at: ContainerRef,
        /// What the pod calls it.
        image: String,
        /// When to ask the registry.
        policy: PullPolicy,
    },
    /// Start the container; answered by [`In::Started`], [`In::StartFailed`] or [`In::Exited`].
    Start {
        at: ContainerRef,
        attempt: u32,
        /// The pod as it is now.
        pod: Arc<Pod>,
    },
    /// End a container; it is killed after the grace period. Answered by [`In::Exited`]. One that has not come to run is
    /// given up, whether its image is being fetched or its program made ready: then the answer is that of the pull or
    /// start.
    Stop {
        at: ContainerRef,
        attempt: u32,
        /// How long it may take to end by itself.
        grace_ms: u64,
        /// Whether it has failed its liveness or startup probe, so that its open requests are unlikely to end.
        has_failed_probe: bool,
    },
    /// Give a running container other bounds; answered by [`In::Resized`] while it runs.
    Resize {
        at: ContainerRef,
        attempt: u32,
        /// What it may use from now on.
        bounds: Bounds,
        /// The limits that it shares with the other containers of its Pod from now on.
        pod_limits: PodLimits,
    },
    /// Ask a running container; answered by [`In::Probed`] while it runs.
    Probe {
        at: ContainerRef,
        attempt: u32,
        kind: ProbeKind,
        /// How to ask.
        probe: Arc<Probe>,
        /// When to give up.
        timeout_ms: u64,
        /// The pod as it is now, for named ports.
        pod: Arc<Pod>,
    },
    /// Run a lifecycle hook; answered by [`In::Hooked`], which may come too late or, if the container ends, not at all.
    Hook {
        /// Which container's.
        at: ContainerRef,
        attempt: u32,
        hook: HookKind,
        /// What it does.
        handler: Box<LifecycleHandler>,
        /// When to give up; `None`: when the container ends.
        timeout_ms: Option<u64>,
        /// The pod as it is now, for named ports.
        pod: Arc<Pod>,
    },
    /// Release the pod's address (and files); answered by [`In::SandboxRemoved`].
    TearDown {
        pod: PodRef,
        /// What stays.
        keep: Keep,
    },
    /// Write this `status`; answered by [`In::StatusWritten`]. At most one a pod is under way.
    WriteStatus {
        pod: PodRef,
        /// The whole status that this agent owns, as JSON.
        status: String,
    },
    /// Delete the pod with grace period 0 if it still has this uid; answered by [`In::Deleted`].
    DeletePod(PodRef),
    /// Tell the user.
    Event(PodEvent),
}

/// The two types of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventKind {
    /// As planned.
    Normal,
    /// Something for the user to look at.
    Warning,
}

/// An event about a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodEvent {
    /// About which pod.
    pub pod: PodRef,
    /// About which part of it, as `spec.containers{web}`; empty for the pod.
    pub field: String,
    /// Its type.
    pub kind: EventKind,
    /// A word for programs.
    pub reason: &'static str,
    /// A sentence for people.
    pub message: String,
    /// When it happened.
    pub at: Time,
}
