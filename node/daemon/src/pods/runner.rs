//! The loop that runs Pods: it feeds inputs to the [`Agent`], which makes all decisions, and executes its actions.
//!
//! Each action becomes a task in this loop's task set, and its result is fed back to the agent.
//!
//! | task | on failure | on cancellation (at shutdown) |
//! |---|---|---|
//! | set up, tear down | reported to the agent, which retries | files remain; the next start continues or cleans up |
//! | pull, start | reported to the agent | the engine terminates the container; its object is unchanged |
//! | clean-up after an exit | logged | the next start removes the files |
//! | probe, hook | reported to the agent | its command is terminated |
//! | status, delete | reported to the agent, which retries | the next start writes again |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_agent::eviction::empty_dir_names;
use dhow_agent::exits::{self, SavedExit};
use dhow_agent::ipam::Ipam;
use dhow_agent::k8s::Pod;
use dhow_agent::{Agent, ContainerRef, In, InitResults, Out, PodRef, Written};
use dhow_client::Event;
use dhow_runtime_contract::Exit;
use dhow_tasks::{Shares, Stop, boxed};
use dhow_types::{Machine, NodeName, Time, Uid};
use futures_util::FutureExt;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use crate::cluster::feed::Feed;
use crate::containers::hooks::{self, Hook};
use crate::containers::mqtt_home::sessions::{self, begin_departure, follow_departure};
use crate::containers::panics::catch_panic;
use crate::containers::probes::{self, ProbeRequest};
use crate::containers::start::{Attempt, Exits, StartRequest, finish, pull, run_container};
use crate::containers::{limit_files, saved_exits};
use crate::housekeeping::eviction;
use crate::layout;
use crate::pod_views::compact_pod::CompactPod;
use crate::pods::clock::PodClock;
use crate::pods::keeper::{Keeper, Write};
use crate::pods::set_up_queue::SetUpQueue;
use crate::pods::{Pods, api};
use crate::sandbox::usage;

/// Answers that wait for the loop. A task that finds it full waits.
const ANSWERS_MAX: usize = 1024;
/// Changes of pods that wait for the loop; then the API server's flow control holds them back.
const PODS_QUEUE_MAX: usize = 256;
/// Statuses and deletions of kept Pods that wait for the keeper. A task that finds it full waits.
const KEPT_WRITES_MAX: usize = 256;
/// Pods in one page of a list. All Pods of a full node could exceed the size of one response.
const PAGE: usize = 10_000;
/// Containers that are being started at the same time: 64 for one namespace.
const STARTS_MAX: usize = 85;
/// Deletions at the API server that are under way at the same time; they share one HTTP/2 connection.
const WRITES_MAX: usize = 48;
/// Requests that tell how pods are, each with the news of many. While some are on their way, the next one gathers.
const TELLINGS_MAX: usize = 2;
/// Statuses in one of them; the control node takes no more.
const STATUSES_MAX: usize = 256;
/// Probes that are under way at the same time: 256 for one namespace.
const PROBES_MAX: usize = 341;
/// The pause after a panic of the loop, so that a pod that causes one each time does not keep the node busy.
const AFTER_PANIC: Duration = Duration::from_secs(5);
/// The longest time for which the Node keeps its allocatable Pods after a restart. Some Pods may never start.
const RESTART_MAX: Duration = Duration::from_secs(300);
/// Changes of readiness gather this long for each [`READINESS_PODS`] Pods, because publishing them reads all Pods.
const READINESS_DELAY: Duration = Duration::from_millis(50);
const READINESS_PODS: usize = 1_000;

/// How many things may be under way at once.
struct Limits {
    starts: Shares,
    writes: Shares,
    tellings: Arc<Semaphore>,
    probes: Shares,
}

/// The progress of stopping the node's containers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Drain {
    Running,
    /// Only Pods that serve until the end of a restart are left.
    SlowPodsEnded,
    ContainersEnded,
    /// The statuses are written too. This is also the state before the loop runs.
    Done,
}

/// The part of the shutdown that the loop is to execute. Only a restart has the first two.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum StopStep {
    SlowPods,
    Withdraw,
    #[default]
    All,
}

/// The loop.
pub(crate) struct Runner {
    pods: Arc<Pods>,
    limits: Arc<Limits>,
    agent: Agent,
    ipam: Ipam,
    answers: mpsc::Sender<In>,
    inbox: mpsc::Receiver<In>,
    exited: (Exits, mpsc::UnboundedReceiver<(Box<Attempt>, Exit)>),
    work: JoinSet<Option<In>>,
    set_ups: SetUpQueue<Arc<Pod>>,
    /// The pulls and starts that are under way. Who is taken from here is to give up.
    begun: BTreeMap<ContainerRef, oneshot::Sender<()>>,
    /// Statuses that wait to be told, one a pod at most.
    news: Vec<(PodRef, String)>,
    keeper: mpsc::Sender<Write>,
    clock: PodClock,
    listed: bool,
    /// Set once the saved Pods have been started.
    has_saved_pods: bool,
    /// The exits that an earlier agent saved, until their Pod is adopted.
    exits: BTreeMap<Uid, Vec<SavedExit>>,
    /// Since when Pods are being set up whose first container has not started.
    starting: BTreeMap<Uid, Instant>,
    /// The deadline for the Pods of the first list, until they have started.
    restarting_until: Option<Instant>,
    /// Set if the active Pods have reached the current `allocatable.pods`.
    was_full: bool,
}

/// Watches this node's pods. A task of its own: a list that takes its time must not be begun again whenever the loop
/// is woken by something else.
async fn watch_pods(feed: Feed, node: NodeName, events: mpsc::Sender<Event<CompactPod>>, stop: Stop) {
    let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
    let mut pods = feed.watch_as::<CompactPod>(&path, |pod| pod.0.metadata.resource_version.as_deref()).paged(PAGE);
    while let Some(event) = stop.or(pods.next()).await {
        if events.send(event).await.is_err() {
            return;
        }
    }
}

/// Runs pods until told to stop. If the loop panics, that is a fault of ours: everything that it started is ended, and
/// a new loop takes the pods up as after a restart of the agent, so that one bad pod does not leave the others without
/// care. The same happens when the node loses a Pod range.
pub(crate) async fn keep_running(pods: Arc<Pods>, mut ipam: Ipam, stop: Stop) {
    while !stop.is_stopped() {
        let mut work = JoinSet::new();
        #[expect(clippy::disallowed_methods, reason = "it buffers one ordered watch, and drops nothing")]
        let [(events, stored), (passed, changes)] = [(); 2].map(|()| mpsc::channel(PODS_QUEUE_MAX));
        #[expect(clippy::disallowed_methods, reason = "only the few kept Pods write to it")]
        let (keeper, writes) = mpsc::channel(KEPT_WRITES_MAX);
        work.spawn(boxed(Keeper::new(pods.clone()).run(stored, writes, passed, stop.clone())));
        work.spawn(boxed(watch_pods(pods.feed.clone(), pods.location.node.clone(), events, stop.clone())));
        let runner = Runner::new(pods.clone(), ipam.clone(), keeper);

        work.spawn(boxed(eviction::run(
            pods.eviction.clone(),
            pods.last_known.clone(),
            runner.answers.clone(),
            stop.clone(),
        )));
        work.spawn(boxed(usage::sample(pods.meters.clone(), runner.answers.clone(), stop.clone())));
        work.spawn(boxed(runner.run(changes, stop.clone())));
        let pause = tokio::select! {
            ended = work.join_next() => {
                if !matches!(ended, Some(Err(_))) {
                    // Told to stop: the others end as well.
                    while work.join_next().await.is_some() {}
                    return;
                }
                pods.duties.note_loss("running the Pods", "the agent panicked, and has restarted them all");
                AFTER_PANIC
            }
            () = follow_ranges(&pods, &mut ipam) => {
                tracing::warn!("the node's Pod range has changed; restarting all its Pods");
                Duration::ZERO
            }
        };
        work.shutdown().await;
        pods.containers.kill_all().await;
        pods.set_up.clear();
        if stop.or(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
    }
}

/// Keeps `ipam` up to date with the Node's ranges, and returns when one of them has been taken away.
async fn follow_ranges(pods: &Pods, ipam: &mut Ipam) {
    let mut stored = pods.pod_cidrs.clone();
    loop {
        let cidrs = stored.borrow_and_update().clone().unwrap_or_default();
        if let Ok(new) = Ipam::new(&cidrs) {
            pods.last_known.put_range(&cidrs);
            if !std::mem::replace(ipam, new).is_within(ipam) {
                return;
            }
        }
        if stored.changed().await.is_err() {
            // The feed has ended, as it does at the stop.
            return std::future::pending().await;
        }
    }
}

/// What the loop is woken by.
enum Woken {
    Pods(Event<CompactPod>),
    Answer(In),
    Exited(Box<Attempt>, Exit),
    Work(Result<Option<In>, tokio::task::JoinError>),
    Ranges,
    Contact,
    PublishReady,
    Census,
    Watched,
    Shutdown,
    Time,
    Stop,
}

impl Runner {
    fn new(pods: Arc<Pods>, ipam: Ipam, keeper: mpsc::Sender<Write>) -> Self {
        #[expect(clippy::disallowed_methods, reason = "the loop drains it without waiting for any Pod")]
        let (answers, inbox) = mpsc::channel(ANSWERS_MAX);
        let agent = Agent::new(dhow_agent::Config {
            host_ips: pods.location.host_ips,
            allocatable_cpu_m: pods.location.allocatable_cpu_m,
            allocatable_memory: pods.location.allocatable_memory,
        });
        let limits = Limits {
            starts: Shares::new(STARTS_MAX),
            writes: Shares::new(WRITES_MAX),
            #[expect(
                clippy::disallowed_methods,
                reason = "a request has statuses of all namespaces, one for each Pod"
            )]
            tellings: Arc::new(Semaphore::new(TELLINGS_MAX)),
            probes: Shares::new(PROBES_MAX),
        };
        let exits = saved_exits::load(&pods.layout);
        Self {
            pods,
            limits: Arc::new(limits),
            agent,
            ipam,
            answers,
            inbox,
            #[expect(clippy::disallowed_methods, reason = "at most one entry for each container")]
            exited: mpsc::unbounded_channel(),
            work: JoinSet::new(),
            set_ups: SetUpQueue::default(),
            begun: BTreeMap::new(),
            news: Vec::new(),
            keeper,
            clock: PodClock::new(),
            listed: false,
            has_saved_pods: false,
            exits,
            starting: BTreeMap::new(),
            restarting_until: None,
            was_full: false,
        }
    }

    /// Runs until told to stop. Its tasks end with it; what they did stays as it is.
    pub(crate) async fn run(mut self, mut changes: mpsc::Receiver<Event<CompactPod>>, stop: Stop) {
        let mut out = Vec::new();
        let mut ranges = self.pods.pod_cidrs.clone();
        let mut shutdown = self.pods.containers.shutdown.subscribe();
        ranges.mark_changed();
        shutdown.mark_changed();
        let mut is_stopping = false;
        self.pods.drain.send_replace(Drain::Running);
        let mut contact = self.pods.last_known.contact();
        let mut ready_at = None::<tokio::time::Instant>;
        contact.mark_changed();
        self.publish_ready();
        loop {
            let now = self.now();
            let wake = self.agent.next_wake().map(|at| Duration::from_millis(at.ms_since(now)));
            let restarted = self.restarting_until.map(|until| until.saturating_duration_since(Instant::now()));
            let wake = [wake, self.set_ups.due_in(Instant::now()), restarted].into_iter().flatten().min();
            let woken = tokio::select! {
                () = stop.stopped() => Woken::Stop,
                Some(event) = changes.recv() => Woken::Pods(event),
                Some(input) = self.inbox.recv() => Woken::Answer(input),
                Some((attempt, exit)) = self.exited.1.recv() => Woken::Exited(attempt, exit),
                Some(done) = self.work.join_next() => Woken::Work(done),
                Ok(()) = ranges.changed() => Woken::Ranges,
                Ok(()) = contact.changed() => Woken::Contact,
                () = sleep_until(ready_at.unwrap_or_else(tokio::time::Instant::now)), if ready_at.is_some() => Woken::PublishReady,
                () = self.pods.census.asked.notified() => Woken::Census,
                () = self.pods.states.asked.notified() => Woken::Watched,
                Ok(()) = shutdown.changed() => Woken::Shutdown,
                () = tokio::time::sleep(wake.unwrap_or(Duration::MAX)), if wake.is_some() => Woken::Time,
            };
            match woken {
                Woken::Stop => break,
                Woken::Pods(event) => self.handle_pods(event, &mut out),
                Woken::Answer(input) | Woken::Work(Ok(Some(input))) => self.feed(input, &mut out),
                Woken::Exited(mut attempt, exit) => {
                    attempt.is_interrupted = self.agent.is_shutting_down(&attempt.at.uid);
                    let exit = if self.agent.is_suspended(&attempt.at.uid) { exits::suspended(exit) } else { exit };
                    self.leave(finish(self.pods.containers.clone(), self.answers.clone(), *attempt, exit));
                }
                Woken::Work(Ok(None)) => {}
                Woken::Work(Err(err)) => tracing::error!(%err, "an agent task panicked"),
                Woken::Ranges => {
                    let stored = ranges.borrow().as_deref().and_then(|cidrs| Ipam::new(cidrs).ok());
                    if let Some(wider) = stored.filter(|stored| self.ipam.is_within(stored)) {
                        self.ipam.widen(&wider);
                    }
                }
                Woken::Contact => self.start_saved_pods(&mut out),
                Woken::PublishReady => {
                    ready_at = None;
                    self.publish_ready();
                    continue;
                }
                Woken::Census => self.pods.census.answer((self.listed && !is_stopping).then_some(&self.agent)),
                Woken::Watched => self.pods.states.publish(&self.agent),
                Woken::Shutdown => {
                    if let Some(grace) = *shutdown.borrow() {
                        self.stop_pods(grace, &mut out);
                        is_stopping = true;
                    }
                }
                Woken::Time => {
                    let now = self.now();
                    self.agent.wake(now, &mut out);
                }
            }
            self.fulfil_all(&mut out);
            self.tell();
            self.publish_allocatable();
            if (self.agent.take_readiness_change() || self.pods.states.is_watched()) && ready_at.is_none() {
                let rounds = u32::try_from(1 + self.agent.len() / READINESS_PODS).unwrap_or(u32::MAX);
                ready_at = Some(tokio::time::Instant::now() + READINESS_DELAY * rounds);
            }
            if is_stopping && self.inbox.is_empty() && !self.agent.is_stopping_pods() {
                self.pods.drain.send_replace(match self.agent.has_unwritten_status() {
                    _ if self.agent.is_busy() => Drain::SlowPodsEnded,
                    true => Drain::ContainersEnded,
                    false => Drain::Done,
                });
            }
        }
        self.work.shutdown().await;
    }

    fn stop_pods(&mut self, grace: Duration, out: &mut Vec<Out>) {
        let now = self.now();
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        let step = *self.pods.stop_step.lock();
        let listens = |uid: &Uid| self.pods.sandboxes.with(uid, |it| !it.net.listeners().is_empty()) == Some(true);
        match step {
            StopStep::SlowPods => self.agent.stop_slow_pods(now, grace_ms, &listens, out),
            StopStep::Withdraw => self.agent.withdraw_pods(now, grace_ms, out),
            StopStep::All => self.agent.shut_down(now, grace_ms, out),
        }
    }

    fn now(&mut self) -> Time {
        let (now, step_ms) = self.clock.read();
        if let Some(step_ms) = step_ms {
            self.agent.shift(now.shifted(-step_ms), step_ms);
        }
        now
    }

    fn handle_pods(&mut self, event: Event<CompactPod>, out: &mut Vec<Out>) {
        match event {
            Event::Restarted(list) => self.restarted(list.into_iter().map(|pod| pod.0).collect(), out),
            Event::Applied(pod) => self.pod(pod.0, out),
            Event::Deleted(CompactPod(pod)) => {
                if let Some(uid) = &pod.metadata.uid {
                    self.gone(&Uid::new(uid.as_str()), out);
                }
            }
        }
    }

    fn restarted(&mut self, pods: Vec<Arc<Pod>>, out: &mut Vec<Out>) {
        let present: BTreeSet<Uid> = pods.iter().filter_map(uid_of).collect();
        let gone: Vec<Uid> = self.agent.pods().filter(|uid| !present.contains(uid)).cloned().collect();
        for uid in gone {
            self.gone(&uid, out);
        }
        let is_first = !std::mem::replace(&mut self.listed, true);
        if is_first {
            self.restarting_until = Some(Instant::now() + RESTART_MAX);
            self.take_up(&pods, present);
        }
        for pod in pods {
            self.pod(pod, out);
        }
        if is_first {
            self.pods.sandboxes.set_listed();
            self.pods.last_known.answered();
        }
    }

    /// Runs the saved Pods on an offline node, until a control node says which ones there are.
    fn start_saved_pods(&mut self, out: &mut Vec<Out>) {
        if !self.pods.last_known.is_offline() || std::mem::replace(&mut self.has_saved_pods, true) {
            return;
        }
        let pods = self.pods.last_known.pods();
        self.reserve_addresses(&pods);
        self.pods.sandboxes.inherit(self.pods.layout.pods_with_files());
        for pod in pods {
            self.pod(pod, out);
        }
        self.pods.sandboxes.set_listed();
    }

    fn publish_ready(&self) {
        let view = self.agent.readiness();
        self.pods.last_known.ready.send_if_modified(|known| std::mem::replace(known, view) != *known);
        self.pods.states.publish(&self.agent);
    }

    fn publish_allocatable(&mut self) {
        let slots = &self.pods.containers.slots;
        let active = self.agent.active_pods() as u64;
        self.restarting_until.take_if(|until| slots.used().covers(active) || *until <= Instant::now());
        if !self.listed || self.restarting_until.is_some() || self.pods.containers.shutdown.borrow().is_some() {
            return;
        }
        self.pods.allocatable_pods.send_if_modified(|known| {
            let current = known.unwrap_or(slots.capacity.pods);
            let next = slots.capacity.allocatable(current, self.was_full, slots.used(), active, self.ipam.size());
            self.was_full = active >= next || (self.was_full && next == current);
            known.replace(next) != Some(next)
        });
    }

    /// Pods keep the addresses that they had.
    fn reserve_addresses(&mut self, pods: &[Arc<Pod>]) {
        for pod in pods {
            let status = pod.status.as_ref();
            let ended = matches!(status.and_then(|s| s.phase.as_deref()), Some("Succeeded" | "Failed"));
            let ip = status.and_then(|s| s.pod_ip.as_deref()?.parse().ok());
            if let (Some(uid), Some(ip), false) = (&pod.metadata.uid, ip, ended) {
                self.ipam.reserve(&Uid::new(uid.as_str()), ip);
            }
        }
    }

    /// At the first list of a control node: what deleted pods left goes.
    fn take_up(&mut self, pods: &[Arc<Pod>], present: BTreeSet<Uid>) {
        self.reserve_addresses(pods);
        // Found now, before new pods have files, and removed while they start.
        // Pods that ran offline lose their files when they are torn down.
        let known = present.iter().chain(self.agent.pods()).map(|uid| uid.as_str().to_owned()).collect();
        let orphans = self.pods.layout.orphans(&known);
        let logs = self.pods.logs.clone();
        let saved = (logs.retained.is_enabled() && !orphans.is_empty()).then(|| self.pods.last_known.saved());
        self.exits.retain(|uid, _| present.contains(uid));
        self.pods.sandboxes.inherit(&self.pods.layout.pods_with_files() & &present);
        self.work.spawn_blocking(move || {
            logs.release_orphans(&orphans, saved.as_ref());
            layout::remove_orphans(&orphans);
            None
        });
    }

    fn pod(&mut self, mut pod: Arc<Pod>, out: &mut Vec<Out>) {
        let Some(uid) = uid_of(&pod) else { return };
        self.pods.sandboxes.put_object(&uid, &pod);
        follow_departure(&self.pods.sandboxes, &uid, &pod);
        self.pods.set_up.update(&uid, &pod);
        self.pods.last_known.put_pod(uid.as_str(), &pod);
        self.pods.logs.exporter.iter().for_each(|exporter| exporter.update(&uid, &pod));
        let exits = self.exits.remove(&uid);
        exits.into_iter().flatten().for_each(|exit| exit.apply_to(Arc::make_mut(&mut pod)));
        if self.listed {
            return self.feed(In::Pod(pod), out);
        }
        // Offline, an init container might wait forever for something outside.
        let init_results =
            if self.pods.last_known.is_initialized(&uid) { InitResults::Kept } else { InitResults::Lost };
        let now = self.now();
        self.agent.restore(now, uid, pod, init_results, out);
    }

    fn gone(&mut self, uid: &Uid, out: &mut Vec<Out>) {
        self.starting.remove(uid);
        self.pods.sandboxes.forget(uid);
        self.pods.last_known.remove_pod(uid);
        self.feed(In::Gone(uid.clone()), out);
    }

    fn feed(&mut self, input: In, out: &mut Vec<Out>) {
        if let In::Started { at, .. } = &input
            && let Some(began) = self.starting.remove(&at.uid)
        {
            self.pods.counters.count_pod_start(began.elapsed());
        }
        match &input {
            In::Probed { kind, outcome, .. } => self.pods.counters.count_probe(*kind, outcome),
            In::SandboxRemoved(uid) => self.ipam.free(uid),
            // An address whose pod could not be set up is not kept, except offline: Services then know only that one.
            In::SandboxFailed { uid, .. } if self.listed => self.ipam.free(uid),
            In::Pulled { at, .. } | In::Started { at, .. } | In::StartFailed { at, .. } | In::Exited { at, .. } => {
                drop(self.begun.remove(at))
            }
            _ => {}
        }
        let now = self.now();
        self.agent.handle(now, input, out);
    }

    fn fulfil(&mut self, out: &mut Vec<Out>) {
        // A wish that cannot even be begun is answered at once, which may bring new wishes.
        while !out.is_empty() {
            let mut refused = Vec::new();
            for wish in out.drain(..) {
                if let Some(answer) = self.begin(wish) {
                    refused.push(answer);
                }
            }
            for answer in refused {
                self.feed(answer, out);
            }
        }
    }

    /// Executes the actions, and sets up the Pods whose turn has come.
    fn fulfil_all(&mut self, out: &mut Vec<Out>) {
        self.fulfil(out);
        for pod in self.set_ups.take(self.work.len(), self.inbox.is_empty(), Instant::now()) {
            if let Some(answer) = self.begin_set_up(pod) {
                self.feed(answer, out);
            }
        }
        self.fulfil(out);
    }

    /// Begins to fulfil a wish; answers it if that is all.
    fn begin(&mut self, wish: Out) -> Option<In> {
        let pods = self.pods.clone();
        let limits = self.limits.clone();
        match wish {
            Out::Event(event) => pods.events.record(event),
            Out::SetUp(pod) => {
                let uid = self.uid(pod.metadata.uid.as_deref().unwrap_or_default());
                self.starting.entry(uid).or_insert_with(Instant::now);
                self.set_ups.push(pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0), pod);
            }
            Out::Pull { at, image, policy } => {
                let answers = self.answers.clone();
                let given_up = self.may_give_up(&at);
                return self.work_on(async move {
                    tokio::select! {
                        biased;
                        _ = given_up => None,
                        pulled = pull(&pods.containers, &answers, at, &image, policy) => Some(pulled),
                    }
                });
            }
            Out::Start { at, attempt, pod } => {
                let request = StartRequest { given_up: self.may_give_up(&at), at, attempt, pod };
                let answers = self.answers.clone();
                let exits = self.exited.0.clone();
                self.leave(run_container(pods.containers.clone(), limits.starts.clone(), answers, exits, request));
            }
            Out::Stop { at, attempt, grace_ms, has_failed_probe } => {
                // Before it is looked for: a start that misses this word has its container where it is found.
                self.begun.remove(&at);
                let running = pods.sandboxes.running(&at.uid, &at.container);
                if let Some(running) = running.filter(|r| r.attempt == attempt) {
                    if has_failed_probe {
                        running.container.mark_unresponsive();
                    }
                    let grace = Duration::from_millis(grace_ms);
                    if let Some(pod) = pods.sandboxes.object(&at.uid) {
                        begin_departure(&pod, &running.container, grace);
                    }
                    running.container.stop(grace);
                }
            }
            Out::Resize { at, attempt, bounds, pod_limits } => {
                // One that has ended is told by another way.
                let running = pods.sandboxes.running(&at.uid, &at.container).filter(|r| r.attempt == attempt)?;
                let result = running.container.resize_pod(pod_limits).and_then(|()| running.container.resize(&bounds));
                if result.is_ok() {
                    limit_files::renew(&pods.sandboxes, &pods.layout, &at, attempt, &bounds);
                }
                return Some(In::Resized { at, attempt, result });
            }
            Out::Probe { at, attempt, kind, probe, timeout_ms, pod } => {
                let request =
                    ProbeRequest { at, attempt, kind, probe, timeout: Duration::from_millis(timeout_ms), pod };
                self.leave(async move {
                    let namespace = request.pod.metadata.namespace.as_deref().unwrap_or_default();
                    let _permit = limits.probes.wait(namespace).await;
                    Some(probes::run(&pods.containers, request).await)
                });
            }
            Out::Hook { at, attempt, hook, handler, timeout_ms, pod } => {
                let timeout = timeout_ms.map(Duration::from_millis);
                let hook = Hook { at, attempt, kind: hook, handler, timeout, pod };
                self.leave(async move { Some(hooks::run(&pods.containers, hook).await) });
            }
            Out::Clear(uid) => {
                if self.agent.object(&uid).is_some_and(|pod| empty_dir_names(pod).next().is_some()) {
                    pods.last_known.reinitialize(&uid);
                }
                self.leave(async move { Some(pods.set_up.clear_files(uid).await) });
            }
            Out::TearDown { pod, keep } => {
                pods.last_known.remove_initialized(&pod.uid);
                let object = self.agent.object(&pod.uid).cloned();
                self.leave(async move { Some(pods.set_up.tear_down(pod, object, keep).await) });
            }
            Out::WriteStatus { pod, status } => self.news.push((pod, status)),
            Out::DeletePod(pod) if pods.last_known.keeps(pod.uid.as_str()) => {
                let keeper = self.keeper.clone();
                self.leave(async move {
                    // The keeper ends only when the node stops.
                    let _stopping = keeper.send(Write::Deleted(pod.uid.clone())).await;
                    Some(In::Deleted { uid: pod.uid, outcome: Written::Ok })
                });
            }
            Out::DeletePod(pod) => {
                let is_leaving = self.agent.object(&pod.uid).is_some_and(|it| sessions::is_leaving(it));
                self.leave(async move {
                    if is_leaving {
                        Box::pin(sessions::report_now(&pods.containers, &pods.client, &pods.location.node)).await;
                    }
                    let _permit = limits.writes.wait(&pod.namespace).await;
                    let outcome = api::delete_pod(&pods.client, &pods.duties, &pod).await;
                    Some(In::Deleted { uid: pod.uid, outcome })
                });
            }
        }
        None
    }

    /// Tells the API server how pods are, unless it has enough to do with what it was told.
    fn tell(&mut self) {
        while !self.news.is_empty()
            && let Ok(permit) = self.limits.tellings.clone().try_acquire_owned()
        {
            let news: Vec<_> = self.news.drain(..self.news.len().min(STATUSES_MAX)).collect();
            let pods = self.pods.clone();
            let answers = self.answers.clone();
            let keeper = self.keeper.clone();
            self.leave(async move {
                let outcomes = api::write_statuses(&pods.client, &pods.duties, &news).await;
                pods.last_known.notice(*pods.client.generation().borrow());
                for ((pod, mut outcome), (_, status)) in outcomes.into_iter().zip(news) {
                    if matches!(outcome, Written::Gone) && pods.last_known.keeps(pod.uid.as_str()) {
                        let _stopping = keeper.send(Write::Status(pod.uid.clone(), status)).await;
                        outcome = Written::Ok;
                    }
                    // Without a loop nobody waits for the answer.
                    let _ = answers.send(In::StatusWritten { uid: pod.uid, outcome }).await;
                }
                drop(permit);
                None
            });
        }
    }

    /// Does what can be done without waiting, and leaves the rest to a task: most pods have no volumes, and most images
    /// are here.
    fn work_on(&mut self, work: impl Future<Output = Option<In>> + Send + 'static) -> Option<In> {
        let mut work = work.boxed();
        let done = work.as_mut().now_or_never();
        done.unwrap_or_else(|| {
            self.work.spawn(work);
            None
        })
    }

    /// Leaves work to a task. All tasks are of one type, as in [`dhow_tasks`].
    fn leave(&mut self, work: impl Future<Output = Option<In>> + Send + 'static) {
        self.work.spawn(work.boxed());
    }

    /// What a pull or start hears when it is to give up.
    fn may_give_up(&mut self, at: &ContainerRef) -> oneshot::Receiver<()> {
        let (sender, given_up) = oneshot::channel();
        self.begun.insert(at.clone(), sender);
        given_up
    }

    /// Returns a UID that shares its text with the Pod's other entries.
    fn uid(&self, text: &str) -> Uid {
        let uid = Uid::new(text);
        self.agent.uid(&uid).cloned().unwrap_or(uid)
    }

    fn begin_set_up(&mut self, pod: Arc<Pod>) -> Option<In> {
        let uid = self.uid(pod.metadata.uid.as_deref().unwrap_or_default());
        // It may have changed while it waited for its turn.
        let pod = self.agent.object(&uid).cloned().unwrap_or(pod);
        let ips = match self.ipam.assign(&uid) {
            Ok(ips) => ips,
            Err(err) => return Some(In::SandboxFailed { uid, message: err.to_string() }),
        };
        let pods = self.pods.clone();
        self.work_on(async move {
            Some(match catch_panic(pods.set_up.create(&uid, pod, ips), |why| why).await {
                Ok(()) => In::SandboxReady { uid, ips },
                Err(message) => In::SandboxFailed { uid, message },
            })
        })
    }
}

fn uid_of(pod: &Arc<Pod>) -> Option<Uid> {
    pod.metadata.uid.as_deref().map(Uid::new)
}
