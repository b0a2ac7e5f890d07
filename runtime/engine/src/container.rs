//! Handle to one container: its state, requests to stop it, its usage, and its exit status.

mod connect;
mod dormancy;
mod end;
pub(crate) mod faults;
mod guest_spec;
mod packed;

use std::convert::Infallible;
use std::io;
use std::iter;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use dhow_host::{Accounts, ContainerScope, FileAccount, MemoryBounds, Setup, SetupError, Template};
use dhow_interfaces::{Departure, Outage};
use dhow_runtime_contract::{
    Bounds, Computation, ContainerSpec, EntryPoint, Exit, ExitReason, FaultReason, Finished, HttpServing, MemoryInUse,
    PodLimits, RequestFault, SpinComponent, Usage,
};
use dhow_switch::{ClientRecord, PodNet};
use dhow_tasks::now;
use dhow_types::Time;
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::compile::program::{Pre, Program};
use crate::container::faults::{FaultReport, Faults};
use crate::cpu::computation::ComputationSlot;
use crate::cpu::meter::Cpu;
use crate::engine::Engine;
use crate::host_file_threads::FileThreads;
use crate::io::logs::LogPipe;
use crate::io::output::{Capture, Channel, Sink};
use crate::io::pipe::BytePipe;
use crate::io::tee::Tee;
use crate::serve::wagi::Wagi;
use crate::{command, serve, triggers};
use connect::{InputSource, StdioEnds, connect};
use dormancy::{Activity, Record, SavedProgram};
use end::CODE_KILLED;
use guest_spec::GuestSpec;
use packed::{PackedEnv, PackedSpec};

pub use connect::Io;
pub(crate) use end::End;
pub(crate) use packed::EnvBlocks;

/// How long the last lines of a container may take to reach their log before its end is reported all the same.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// The warning for a command with ports on a claim that holds responses.
const NOT_HELD: &str = "warning: the volume holds only responses of `wasi:http` handlers; this program must call `sync` before it responds";

/// The state requested for a container. A later request is never weaker than an earlier one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum DesiredState {
    Run,
    /// End in order, until then.
    Stop(Instant),
    Kill,
}

enum Phase {
    /// It has not ended. `ran` is set once its instance runs or its ports listen.
    Live {
        ran: bool,
        on_exit: Option<Box<dyn FnOnce(Exit) + Send>>,
    },
    Ended {
        exit: Box<Exit>,
        ran: bool,
    },
}

/// The environment that a container was started with.
enum Env {
    /// Shared with its template.
    Whole(Arc<[(String, String)]>),
    Packed(PackedEnv),
}

/// A container. Handles are cheap to clone; dropping them does not stop it.
#[derive(Clone)]
pub struct Container {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    entry: EntryPoint,
    env: Env,
    started_at: Time,
    /// Not a watch channel, which would take a tenth of a dormant container's memory.
    phase: Mutex<Phase>,
    phase_changed: Notify,
    activity: Mutex<Activity>,
    on_wake: Mutex<Option<Box<dyn Fn() + Send + Sync>>>,
    /// Commands of `exec` that run in it.
    commands: AtomicU32,
    commands_ended: AtomicU32,
    /// See [`Container::mark_unresponsive`].
    is_unresponsive: AtomicBool,
    /// Whether it is a command of `exec`.
    is_command: bool,
    cpu: Arc<Cpu>,
    computation: ComputationSlot,
    accounts: Accounts,
    /// See [`Setup::scope`]. A command of `exec` has that of its container.
    scope: Option<Arc<ContainerScope>>,
    requests: Requests,
    /// One for each subscription at a broker.
    outages: Mutex<Box<[Outage]>>,
    /// Where the lines of a logged container go.
    log: Option<Arc<LogPipe>>,
    capture: Option<Arc<Capture>>,
    /// Whom the output of a logged container reaches besides its log.
    tee: Option<Arc<Tee>>,
    /// Boxed, because most containers have none.
    core_dump: Option<Box<PathBuf>>,
    /// The standard input that attached clients write to, until it is closed. Boxed, because most containers have none.
    stdin: Option<Box<tokio::sync::Mutex<Option<DuplexStream>>>>,
}

/// An attached client was disconnected from a running container because it read too slowly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the container's output was not read in time; the full output is in its log")]
pub struct AttachLagged;

/// The requests and events of a container so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestCounts {
    /// Requests of the node that a new instance has answered without using a volume, the network or a service.
    pub self_contained: u64,
    /// All others, also those in progress, with the commands that have run in it and its writes to files.
    pub others: u64,
}

/// The HTTP requests of one container.
#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) asked: AtomicU64,
    /// See [`RequestCounts`].
    pub(crate) self_contained: AtomicU64,
    /// Those that the program did not answer.
    pub(crate) failed: AtomicU64,
    pub(crate) clients: Arc<ClientRecord>,
    pub(crate) events: OutcomeCounter,
    calls: OutcomeCounter,
    last_failed_call: Mutex<Option<Box<str>>>,
    /// Why it did not answer the last one of them.
    faults: Mutex<Option<Box<Faults>>>,
}

#[derive(Default)]
pub(crate) struct OutcomeCounter {
    succeeded: AtomicU64,
    failed: AtomicU64,
}

impl OutcomeCounter {
    pub(crate) fn count(&self, has_failed: bool) {
        if has_failed { &self.failed } else { &self.succeeded }.fetch_add(1, Ordering::Relaxed);
    }

    fn read(&self) -> Finished {
        Finished { succeeded: self.succeeded.load(Ordering::Relaxed), failed: self.failed.load(Ordering::Relaxed) }
    }
}

impl Requests {
    fn called(&self, failure: Option<String>) {
        let has_failed = failure.is_some();
        if let Some(failure) = failure {
            *self.last_failed_call.lock() = Some(failure.into());
        }
        self.calls.count(has_failed);
    }

    /// Notes why a request is not answered.
    pub(crate) fn note_fault(&self, reason: FaultReason, why: &str) {
        let mut faults = self.faults.lock();
        let earlier = faults.take().map(|faults| faults.report);
        *faults = Some(Box::new(Faults::after(earlier, reason, why, now())));
    }
}

impl Container {
    /// How its program is entered.
    pub fn entry(&self) -> EntryPoint {
        self.shared.entry
    }

    /// The environment that it was started with.
    pub fn env(&self) -> Arc<[(String, String)]> {
        match &self.shared.env {
            Env::Whole(env) => env.clone(),
            Env::Packed(env) => env.unpack(),
        }
    }

    /// Whether it has no task and no open file, and waits for a connection. Only HTTP containers go dormant.
    pub fn is_dormant(&self) -> bool {
        matches!(*self.shared.activity.lock(), Activity::Dormant(_))
    }

    /// Calls `notify` from its new task each time it is woken, until it ends. `notify` must not block or use this container, and
    /// replaces an earlier one.
    pub fn on_wake(&self, notify: impl Fn() + Send + Sync + 'static) {
        let mut on_wake = self.shared.on_wake.lock();
        if matches!(*self.shared.phase.lock(), Phase::Live { .. }) {
            *on_wake = Some(Box::new(notify));
        }
    }

    /// Calls `notify` when it has ended, or now if it already has. Unlike [`wait`](Self::wait), this needs no task. `notify`
    /// must not block, and replaces an earlier one.
    pub fn on_exit(&self, notify: impl FnOnce(Exit) + Send + 'static) {
        let exit = match &mut *self.shared.phase.lock() {
            Phase::Live { on_exit, .. } => return *on_exit = Some(Box::new(notify)),
            Phase::Ended { exit, .. } => Exit::clone(exit),
        };
        notify(exit);
    }

    /// Wakes it, and keeps it awake until the guard is dropped. Its task then watches the memory that a command shares.
    pub(crate) fn keep_awake(&self) -> KeepAwake {
        self.shared.commands.fetch_add(1, Ordering::Relaxed);
        self.shared.wake_with(|_| false);
        KeepAwake(self.shared.clone())
    }

    /// Waits until its instance runs, or its HTTP ports listen. `Err` if it ended without ever getting there.
    pub async fn running(&self) -> Result<(), Exit> {
        let outcome = |phase: &Phase| match phase {
            Phase::Live { ran: false, .. } => None,
            Phase::Ended { exit, ran: false } => Some(Err(Exit::clone(exit))),
            _ => Some(Ok(())),
        };
        self.shared.wait_for_phase(outcome).await
    }

    /// Ends it in order. An HTTP container takes no more connections and has `grace` to answer what it has begun, as has a
    /// command that expects the stop notice to end by itself. Any other ends as soon as it serves no request.
    pub fn stop(&self, grace: Duration) {
        let deadline = Instant::now() + grace;
        self.shared.wake_with(|desired| match *desired {
            DesiredState::Kill => false,
            DesiredState::Stop(earlier) if earlier <= deadline => false,
            _ => {
                *desired = DesiredState::Stop(deadline);
                true
            }
        });
    }

    /// Tells its MQTT triggers whether to leave their shared subscriptions at [`Self::stop`].
    pub fn depart(&self, departure: Departure) {
        self.shared.outages.lock().iter().for_each(|outage| outage.depart(departure));
    }

    /// Makes [`Self::stop`] ignore the open requests of a command that does not expect the stop notice.
    pub fn mark_unresponsive(&self) {
        self.shared.is_unresponsive.store(true, Ordering::Relaxed);
    }

    /// Ends it at once.
    pub fn kill(&self) {
        self.shared.kill();
    }

    /// Waits for its end.
    pub async fn wait(&self) -> Exit {
        let exit = |phase: &Phase| match phase {
            Phase::Live { .. } => None,
            Phase::Ended { exit, .. } => Some(Exit::clone(exit)),
        };
        self.shared.wait_for_phase(exit).await
    }

    /// When it was started.
    pub fn started_at(&self) -> Time {
        self.shared.started_at
    }

    pub(crate) fn cpu(&self) -> &Arc<Cpu> {
        self.shared.cpu()
    }

    /// Returns the number of bytes that have been written to its log.
    pub fn log_bytes(&self) -> u64 {
        self.shared.log.as_ref().map_or(0, |log| log.written_bytes())
    }

    /// What it has used so far.
    pub fn usage(&self) -> Usage {
        let Shared { cpu, accounts: Accounts { memory, files }, requests, .. } = &*self.shared;
        let throttling = cpu.throttling();
        let files = files.used();
        Usage {
            cpu_ns: cpu.used_ns(),
            memory_bytes: memory.used(),
            memory_limit: memory.limit(),
            cpu_periods: throttling.periods,
            cpu_throttled_periods: throttling.throttled,
            cpu_throttled_ns: throttling.throttled_ns,
            http_requests: requests.asked.load(Ordering::Relaxed),
            http_failures: requests.failed.load(Ordering::Relaxed),
            events: requests.events.read(),
            calls: requests.calls.read(),
            log_bytes: self.log_bytes(),
            fs_reads: files.reads,
            fs_read_bytes: files.read_bytes,
            fs_writes: files.writes,
            fs_written_bytes: files.written_bytes,
        }
    }

    /// Returns its requests and events so far, or `None` while a command runs in it.
    pub fn request_counts(&self) -> Option<RequestCounts> {
        let Shared { requests: Requests { asked, self_contained, .. }, commands_ended, accounts, .. } = &*self.shared;
        let self_contained = self_contained.load(Ordering::Relaxed);
        let changes = u64::from(commands_ended.load(Ordering::Relaxed)) + accounts.files.used().writes;
        let others = asked.load(Ordering::Relaxed).saturating_sub(self_contained) + changes;
        (!self.shared.has_commands()).then_some(RequestCounts { self_contained, others })
    }

    /// Gives it other bounds while it runs. If it has more memory than it would be allowed, nothing changes.
    pub fn resize(&self, bounds: &Bounds) -> Result<(), MemoryInUse> {
        let Shared { cpu, accounts, .. } = &*self.shared;
        accounts.memory.set_bounds(memory_terms(bounds))?;
        cpu.resize(bounds.cpu_request_m, bounds.cpu_limit_m);
        Ok(())
    }

    /// Changes the limits that it shares with the other containers of its Pod, if it was started with any. Call
    /// [`resize`](Self::resize) afterwards for each of them.
    pub fn resize_pod(&self, limits: PodLimits) -> Result<(), MemoryInUse> {
        self.shared.cpu.pod().map_or(Ok(()), |pod| pod.resize(limits))
    }

    /// Why it did not answer the last request that it did not answer. May come a moment after that was counted.
    pub fn last_fault(&self) -> Option<RequestFault> {
        self.shared.requests.faults.lock().as_ref().map(|faults| faults.last.clone())
    }

    /// Returns the computation of an instance that has not called the host for a while.
    pub fn computation(&self) -> Option<Computation> {
        self.shared.computation.read()
    }

    /// Adds a note of the node to its log, if it has one.
    pub fn note(&self, text: &str) {
        if let Some((pipe, tee)) = self.shared.log.clone().zip(self.shared.tee.clone()) {
            Sink::Log { pipe, tee, tty: false }.note(text);
        }
    }

    /// Returns the record of its clients.
    pub fn clients(&self) -> &ClientRecord {
        &self.shared.requests.clients
    }

    /// Describes the last outgoing HTTP request that failed.
    pub fn last_failed_call(&self) -> Option<String> {
        self.shared.requests.last_failed_call.lock().as_deref().map(str::to_owned)
    }

    /// Returns the name and last error of the first subscription that is without its broker.
    pub fn lost_subscription(&self) -> Option<String> {
        self.shared.outages.lock().iter().find_map(Outage::reason)
    }

    /// Lists the folders in which it has written files outside its volumes, if they have changed since the previous call.
    pub fn take_unsaved_folders(&self) -> Option<String> {
        self.shared.accounts.files.take_unsaved_folders()
    }

    /// Returns why a path of its program may not have started in its working directory, once.
    pub fn take_working_dir_notice(&self) -> Option<dhow_host::WorkingDirNotice> {
        self.shared.accounts.files.take_working_dir_notice()
    }

    /// Likewise, for the built-in stores outside volumes that it has written to.
    pub fn take_unsaved_stores(&self) -> Option<String> {
        self.shared.accounts.files.take_unsaved_stores()
    }

    /// Describes the messages that its triggers have set aside, if there are any.
    pub fn set_aside_messages(&self) -> Option<String> {
        self.shared.outages.lock().iter().find_map(Outage::set_aside)
    }

    /// Returns the last trap of a handler, or else its last failure.
    pub fn fault_report(&self) -> Option<FaultReport> {
        self.shared.requests.faults.lock().as_ref().map(|faults| faults.report.clone())
    }

    /// Returns the most memory that its instances have held in the current interval.
    pub fn peak_memory(&self) -> u64 {
        self.shared.accounts.memory.peak()
    }

    /// Returns the same, and starts a new interval.
    pub fn take_peak_memory(&self) -> u64 {
        self.shared.accounts.memory.take_peak()
    }

    /// Passes on what it writes from now on, until it ends, or until the future is dropped. Its guests wait until they are
    /// heard, but not for ever.
    pub async fn attach(
        &self,
        stdout: Box<dyn AsyncWrite + Send + Unpin>,
        stderr: Box<dyn AsyncWrite + Send + Unpin>,
    ) -> Result<(), AttachLagged> {
        let Some(tee) = &self.shared.tee else { return Ok(()) };
        let pipes = [Channel::Stdout, Channel::Stderr].map(|channel| Listening(tee.listen(channel)));
        let [out, err] = &pipes;
        let pumps = async { tokio::join!(out.0.clone().pump(stdout), err.0.clone().pump(stderr)) };
        tokio::select! {
            _ended = pumps => Ok(()),
            () = out.0.stuck() => Err(AttachLagged),
            () = err.0.stuck() => Err(AttachLagged),
        }
    }

    /// Gives the program something to read; waits while it does not.
    pub async fn write_stdin(&self, bytes: &[u8]) -> io::Result<()> {
        let mut stdin = self.shared.stdin.as_ref().ok_or(io::ErrorKind::BrokenPipe)?.lock().await;
        stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write_all(bytes).await
    }

    /// Ends the program's input.
    pub async fn close_stdin(&self) {
        if let Some(stdin) = &self.shared.stdin {
            stdin.lock().await.take();
        }
    }

    /// What an [`Io::Capture`] container wrote; complete after [`wait`](Self::wait).
    pub fn captured(&self) -> Vec<u8> {
        self.shared.capture.as_ref().map(|capture| capture.bytes()).unwrap_or_default()
    }
}

impl Shared {
    async fn wait_for_phase<T>(&self, outcome: impl Fn(&Phase) -> Option<T>) -> T {
        loop {
            let mut changed = pin!(self.phase_changed.notified());
            changed.as_mut().enable();
            let outcome = outcome(&self.phase.lock());
            match outcome {
                Some(outcome) => return outcome,
                None => changed.await,
            }
        }
    }

    fn kill(&self) {
        self.wake_with(|desired| std::mem::replace(desired, DesiredState::Kill) != DesiredState::Kill);
    }

    /// Ends the container at once if its node runs out of memory and it is the one to go.
    async fn kill_when_doomed(&self) -> Infallible {
        self.accounts.memory.wait_for_oom_kill().await;
        self.kill();
        std::future::pending().await
    }

    /// Names the node's memory as the cause of a kill, if it was.
    fn with_oom_kill(&self, end: End) -> End {
        match self.accounts.memory.oom_kill() {
            Some(oom_kill) if end.reason == ExitReason::Killed => {
                End { code: CODE_KILLED, reason: ExitReason::OomKilled, message: oom_kill.to_string() }
            }
            _ => end,
        }
    }

    pub(crate) fn set_running(&self) {
        if let Phase::Live { ran, .. } = &mut *self.phase.lock() {
            *ran = true;
        }
        self.phase_changed.notify_waiters();
    }

    /// Subscribes the container's own tasks to its desired state.
    pub(crate) fn desired_state(&self) -> watch::Receiver<DesiredState> {
        match &*self.activity.lock() {
            Activity::Awake(desired) => desired.subscribe(),
            Activity::Dormant(_) => unreachable!("a dormant container has no task"),
        }
    }

    pub(crate) fn watch_outages(&self, outages: Box<[Outage]>) {
        *self.outages.lock() = outages;
    }

    pub(crate) fn has_commands(&self) -> bool {
        self.commands.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn requests(&self) -> &Requests {
        &self.requests
    }

    /// Where the memory of an instance that traps is written to, if anywhere.
    pub(crate) fn core_dump(&self) -> Option<&PathBuf> {
        self.core_dump.as_deref()
    }

    pub(crate) fn cpu(&self) -> &Arc<Cpu> {
        &self.cpu
    }

    /// Returns whether it has requests that it can be expected to finish.
    pub(crate) fn is_serving(&self) -> bool {
        !self.is_unresponsive.load(Ordering::Relaxed) && self.requests.clients.is_serving()
    }

    pub(crate) fn computation(&self) -> &ComputationSlot {
        &self.computation
    }

    fn end(&self, End { code, reason, message }: End) {
        let mut phase = self.phase.lock();
        let Phase::Live { ran, on_exit } = &mut *phase else { return };
        let ran = *ran;
        let on_exit = on_exit.take();
        let exit = Exit { code, reason, message, started_at: self.started_at, finished_at: now() };
        *phase = Phase::Ended { exit: Box::new(exit.clone()), ran };
        drop(phase);
        self.phase_changed.notify_waiters();
        self.on_wake.lock().take();
        if let Some(notify) = on_exit {
            notify(exit);
        }
    }
}

/// Keeps a container from going dormant.
pub(crate) struct KeepAwake(Arc<Shared>);

impl Drop for KeepAwake {
    fn drop(&mut self) {
        self.0.commands_ended.fetch_add(1, Ordering::Relaxed);
        self.0.commands.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Waits until the desired state is no longer running.
pub(crate) async fn stop_requested(desired_state: &mut watch::Receiver<DesiredState>) -> DesiredState {
    // The reference that the wait gives holds a lock and must be gone before the next wait.
    let desired = desired_state.wait_for(|desired| *desired != DesiredState::Run).await.map(|desired| *desired);
    match desired {
        Ok(desired) => desired,
        // Nobody is left who could wish anything.
        Err(_) => std::future::pending().await,
    }
}

/// Waits until the container is to end at once.
pub(crate) async fn killed(desired_state: &mut watch::Receiver<DesiredState>) {
    let gone = desired_state.wait_for(|desired| *desired == DesiredState::Kill).await.is_err();
    if gone {
        std::future::pending().await
    }
}

/// A program of a container, and its routes and triggers if it is a Spin component.
#[derive(Clone)]
pub(crate) struct Routed {
    pub(crate) program: Program,
    pub(crate) spin: Option<Arc<SpinComponent>>,
}

pub(crate) fn start(
    engine: &Engine,
    (program, spec): (&Program, ContainerSpec),
    others: Vec<(Program, ContainerSpec)>,
    io: Io,
    net: PodNet,
    within: Option<&Container>,
) -> Container {
    let StdioEnds { sink, input, pumps, capture, tee, stdin } = connect(io, engine.logs(), (spec.stdin, spec.tty));
    let aside = aside(engine, &spec, within);
    let (cpu, accounts) = match within {
        Some(Container { shared }) => (shared.cpu.clone(), shared.accounts.clone()),
        None => {
            let file_threads = aside.as_ref().ok().and_then(Option::as_ref).map(Arc::downgrade);
            let pod = engine.pods().open(&spec.pod_uid, spec.pod_limits);
            let memory = pod.as_ref().map(|pod| pod.memory.clone());
            let files = FileAccount::new(engine.quotas(), &spec.size_limits)
                .with_volumes(engine.volumes().clone())
                .with_list(engine.written_files(&spec.pod))
                .in_namespace(&net.identity().namespace);
            let cpu = Cpu::new((spec.bounds.cpu_request_m, spec.bounds.cpu_limit_m), pod, file_threads);
            cpu.set_namespace(files.namespace());
            #[expect(clippy::disallowed_methods, reason = "this is the container's account")]
            let accounts = Accounts::new(engine.memory(), memory_terms(&spec.bounds), memory, files);
            (cpu, accounts)
        }
    };
    let scope = match within {
        Some(Container { shared }) => shared.scope.clone(),
        None => engine.scopes().open_container(&net.identity().uid),
    };
    let ports = spec.http_ports.clone();
    let serving = spec.http;
    let core_dump = spec.core_dump.clone();
    let count = 1 + others.len();
    let mut programs = Vec::with_capacity(count);
    let mut specs = Vec::with_capacity(count);
    for (program, spec) in iter::once((program.clone(), spec)).chain(others) {
        programs.push(Routed { program: Wagi::wrap(program, spec.spin.as_deref(), &sink), spin: spec.spin.clone() });
        specs.push(GuestSpec::from(spec));
    }
    let has_own_tasks = within.is_some() || !pumps.is_empty() || !matches!(aside, Ok(None));
    let saved: Option<Box<[_]>> = (!has_own_tasks && dormancy::has_only_http_handlers(&programs))
        .then(|| specs.iter().map(|spec| SavedProgram::new(PackedSpec::new(spec, engine.env_blocks()))).collect());
    let shared = Arc::new(Shared {
        entry: programs[0].program.entry(),
        env: match &saved {
            Some(saved) => Env::Packed(saved[0].spec.env().clone()),
            None => Env::Whole(specs[0].env.clone()),
        },
        started_at: now(),
        phase: Mutex::new(Phase::Live { ran: false, on_exit: None }),
        phase_changed: Notify::new(),
        activity: Mutex::new(Activity::awake()),
        on_wake: Mutex::new(None),
        commands: AtomicU32::new(0),
        commands_ended: AtomicU32::new(0),
        is_unresponsive: AtomicBool::new(false),
        is_command: within.is_some(),
        cpu,
        computation: ComputationSlot::default(),
        accounts,
        scope,
        requests: Requests::default(),
        outages: Mutex::default(),
        log: match &sink {
            Sink::Log { pipe, .. } => Some(pipe.clone()),
            Sink::Capture(_) | Sink::Streams { .. } => None,
        },
        capture,
        tee,
        core_dump: core_dump.map(Box::new),
        stdin: stdin.map(|stdin| Box::new(tokio::sync::Mutex::new(Some(stdin)))),
    });
    let net = net.with_record(shared.requests.clients.clone());
    let container = Container { shared: shared.clone() };
    let id = engine.register(container.clone());
    let setups = specs.into_iter().map(|spec| spec.into_setup(engine, &net, &shared, &sink)).collect();
    // Whatever happens below, also a panic or the end of the runtime, the container has an end.
    let guard = EndGuard { shared, engine: engine.clone(), id };
    if let Some(saved) = saved {
        let programs = programs.into();
        let listeners = Box::default();
        let record = Record { programs, saved, serving, net, sink, _input: input, listeners, guard };
        engine.runtime().spawn(dormancy::start(Box::new(record), setups, ports));
        return container;
    }
    // Not in the task itself, here and below, because that keeps room for all that it ever moves: for ten thousand idle
    // containers each kilobyte counts.
    engine.runtime().spawn(async move {
        let EndGuard { shared, engine, .. } = &guard;
        let pumps: Vec<_> = pumps.into_iter().map(|(pipe, writer)| tokio::spawn(pipe.pump(writer))).collect();
        let end = match &aside {
            Ok(aside) => match Box::pin(templates(setups, aside.as_deref(), shared)).await {
                Ok(templates) => run(engine, &programs, templates, (&ports, serving), input, &sink, shared).await,
                Err(end) => end,
            },
            Err(why) => End::cannot_run(why.clone()),
        };
        guard.finish(end, &sink, pumps).await;
    });
    container
}

fn memory_terms(bounds: &Bounds) -> MemoryBounds {
    MemoryBounds { request: bounds.memory_request, limit: bounds.memory_limit }
}

/// Threads of its own for a container that needs them; a command in it shares them.
fn aside(
    engine: &Engine,
    spec: &ContainerSpec,
    within: Option<&Container>,
) -> Result<Option<Arc<FileThreads>>, String> {
    // A large write to a replicated volume keeps its thread while it waits for a slow copy.
    let is_replicated =
        |mount: &dhow_runtime_contract::Mount| engine.volumes().find(&mount.host).is_some_and(|it| it.is_replicated());
    if !spec.foreign_files && !spec.mounts.iter().any(is_replicated) {
        return Ok(None);
    }
    match within {
        Some(Container { shared }) if !spec.foreign_files => Ok(shared.cpu.file_threads()),
        Some(Container { shared }) => {
            let aside = shared.cpu.file_threads();
            aside.map(Some).ok_or_else(|| "the container has exited".to_owned())
        }
        None => {
            let dirs = spec.mounts.iter().map(|mount| mount.host.join(&mount.below)).collect();
            engine.file_threads().open(&spec.namespace, dirs).map(|aside| Some(Arc::new(aside)))
        }
    }
}

async fn run(
    engine: &Engine,
    programs: &[Routed],
    mut templates: Vec<Template>,
    http: (&[u16], HttpServing),
    input: InputSource,
    sink: &Sink,
    shared: &Arc<Shared>,
) -> End {
    set_working_dir_sources(programs, &mut templates);
    watch_requests(&templates, sink, shared);
    tokio::select! {
        end = async {
            match programs {
                // Boxed, so that other containers do not keep room for it.
                _ if triggers::are_used(programs) => {
                    Box::pin(triggers::run(engine, programs, templates, http, sink, shared)).await
                }
                [Routed { program, .. }] if let Pre::Command(program) = &program.inner.pre => {
                    if matches!(sink, Sink::Log { .. }) && !http.0.is_empty() && templates[0].held_volumes().is_some() {
                        sink.note(NOT_HELD);
                    }
                    command::run(engine, program, &templates[0], input.open(), sink, shared).await
                }
                [routed] if routed.program.inner.is_service => {
                    let input = input.open();
                    Box::pin(serve::resident::run(engine, routed, &templates[0], http, input, sink, shared)).await
                }
                _ => Box::pin(serve::run(engine, programs, templates, http, sink, shared)).await,
            }
        } => end,
        never = shared.kill_when_doomed() => match never {},
    }
}

fn set_working_dir_sources(programs: &[Routed], templates: &mut [Template]) {
    for (routed, template) in programs.iter().zip(templates) {
        template.set_working_dir_source(routed.program.working_dir_source());
    }
}

fn watch_requests(templates: &[Template], sink: &Sink, shared: &Arc<Shared>) {
    // The output of probes and `exec` commands is read by programs, so nothing is added to it.
    if let Sink::Log { .. } = sink {
        for template in templates {
            let sink = sink.clone();
            let shared = Arc::downgrade(shared);
            let observe = move |failure| _ = shared.upgrade().map(|shared| shared.requests.called(failure));
            template.watch_requests(move |line| sink.note(line), observe);
        }
    }
}

/// Opens the mounts, which may touch a slow disk. One that hangs does not keep the container from its end.
async fn templates(setups: Vec<Setup>, aside: Option<&FileThreads>, shared: &Shared) -> Result<Vec<Template>, End> {
    let open = |setups: Vec<Setup>| {
        let mut templates = Vec::with_capacity(setups.len());
        for setup in setups {
            templates.push(Template::new(setup)?);
        }
        Ok::<_, SetupError>(templates)
    };
    let opened = if setups.iter().all(|setup| setup.mounts.is_empty()) {
        open(setups)
    } else {
        let threads = aside.map_or_else(Handle::current, |aside| aside.handle().clone());
        let mut desired_state = shared.desired_state();
        tokio::select! {
            desired = stop_requested(&mut desired_state) => return Err(End::requested(desired)),
            opened = threads.spawn_blocking(move || open(setups)) => {
                opened.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
            }
        }
    };
    opened.map_err(|error| End::cannot_run(error.to_string()))
}

/// Reports an end even if the task never comes to it.
struct EndGuard {
    shared: Arc<Shared>,
    engine: Engine,
    id: u64,
}

impl EndGuard {
    fn own_scope(&self) -> Option<&ContainerScope> {
        self.shared.scope.as_deref().filter(|_| !self.shared.is_command)
    }

    /// Lets interfaces clean up, delivers the remaining output, and then reports the end.
    async fn finish(self, end: End, sink: &Sink, pumps: Vec<JoinHandle<()>>) {
        if let Some(scope) = self.own_scope() {
            Box::pin(scope.end()).await;
        }
        let end = self.shared.with_oom_kill(end);
        if end.reason == ExitReason::Error && !end.message.is_empty() {
            sink.note(&end.message);
        }
        if tokio::time::timeout(FLUSH_MAX, sink.flushed()).await.is_err() {
            tracing::warn!("a container's remaining output was not delivered in time");
        }
        sink.close();
        for pump in pumps {
            if tokio::time::timeout(FLUSH_MAX, pump).await.is_err() {
                tracing::debug!("an output stream was not closed in time");
            }
        }
        self.shared.end(end);
    }
}

impl Drop for EndGuard {
    fn drop(&mut self) {
        if let Some(scope) = self.own_scope() {
            scope.begin_end();
        }
        let message = "the node stopped running the container".to_owned();
        self.shared.end(End { code: CODE_KILLED, reason: ExitReason::Killed, message });
        self.engine.unregister(self.id);
    }
}

/// A pipe that nobody listens to any more once this is gone.
struct Listening(Arc<BytePipe>);

impl Drop for Listening {
    fn drop(&mut self) {
        self.0.abandon();
    }
}
