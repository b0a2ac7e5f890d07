//! Reduces an HTTP container without connections to a record, and wakes it for the next one.
//!
//! The record keeps the listeners, so clients connect to a dormant container as to any other. Its [`Waker`] waits in
//! their queues and spawns a task, which builds templates and server from the packed specification. A request to stop
//! and a command of `exec` wake it too. See `docs/internals/dormant-pods.md`.

use std::mem;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use dhow_host::{History, Setup, Template};
use dhow_runtime_contract::HttpServing;
use dhow_switch::{Listener, PodIdentity, PodNet};
use tokio::sync::watch;
use tokio::time::Instant;

use super::connect::InputSource;
use super::packed::PackedSpec;
use super::{DesiredState, End, EndGuard, Routed, Shared, set_working_dir_sources, templates, watch_requests};
use crate::compile::program::{Pre, Program};
use crate::io::output::Sink;
use crate::serve::Service;
use crate::serve::instance_slots::Requester;
use crate::serve::ports::{Ports, listen};
use crate::triggers;

/// Multiplies the idle timeout of a container that keeps state for its next request. With the default of
/// [`Config::dormant_after`](crate::Config::dormant_after) that is a minute, the idle timeout of database connections.
const KEEPING_FACTOR: u32 = 12;
/// Divides the idle timeout of a container that only the node has called: 100 ms by default. Otherwise periodic
/// probes would keep most Pods of a node awake.
const PROBE_DIVISOR: u32 = 50;
/// Attempts to wake a container, a minute in all, and the pause between them. A shortage of file descriptors may pass in
/// that time. After it the container exits.
const WAKE_ATTEMPTS_MAX: u32 = 600;
const WAKE_PAUSE: Duration = Duration::from_millis(100);

/// The state of a container's task.
pub(super) enum Activity {
    /// It has a task, or has ended.
    Awake(watch::Sender<DesiredState>),
    /// It has no task, and its desired state is [`DesiredState::Run`].
    Dormant(Box<Record>),
}

impl Activity {
    pub(super) fn awake() -> Self {
        Self::Awake(watch::Sender::new(DesiredState::Run))
    }
}

/// All that is needed to serve a container again. Its task owns it while it is awake.
pub(super) struct Record {
    pub(super) programs: Box<[Routed]>,
    /// One for each program.
    pub(super) saved: Box<[SavedProgram]>,
    pub(super) serving: HttpServing,
    pub(super) net: PodNet,
    pub(super) sink: Sink,
    /// Handlers do not read it, but clients may write to it until the container ends.
    pub(super) _input: InputSource,
    pub(super) listeners: Box<[Listener]>,
    pub(super) guard: EndGuard,
}

impl Record {
    async fn finish(mut self: Box<Self>, end: End) {
        // The next attempt binds the same ports as soon as it hears of the exit.
        self.listeners = Box::default();
        self.guard.finish(end, &self.sink, Vec::new()).await;
    }
}

/// The specification of one program, and what it has learned or done while it was awake.
pub(super) struct SavedProgram {
    pub(super) spec: PackedSpec,
    history: History,
    instance_bytes: u64,
}

impl SavedProgram {
    pub(super) fn new(spec: PackedSpec) -> Self {
        Self { spec, history: History::default(), instance_bytes: 0 }
    }
}

/// Whether a container of these programs acts only when it gets a connection.
pub(super) fn has_only_http_handlers(programs: &[Routed]) -> bool {
    let is_handler = |program: &Program| matches!(program.inner.pre, Pre::Http(_)) && !program.has_one_instance();
    programs.iter().all(|routed| is_handler(&routed.program)) && !triggers::are_used(programs)
}

/// Starts a container. It opens its mounts and listeners once, so that errors appear now, and goes dormant if it can.
pub(super) async fn start(mut record: Box<Record>, setups: Vec<Setup>, ports: Vec<u16>) {
    let shared = record.guard.shared.clone();
    let opened = templates(setups, None, &shared).await;
    let templates = match opened.and_then(|templates| Ok((listen(&record.net, &ports)?, templates))) {
        Ok((listeners, templates)) => {
            record.listeners = listeners.into();
            templates
        }
        Err(end) => return record.finish(end).await,
    };
    if templates.iter().all(Template::can_be_rebuilt) {
        drop(templates);
        return sleep(&shared, record);
    }
    shared.set_running();
    if let Some(end) = Box::pin(serve(&shared, &mut record, templates)).await {
        record.finish(end).await;
    }
}

/// Runs a container from its wake-up until it ends or is dormant again.
async fn run(mut record: Box<Record>) {
    let shared = record.guard.shared.clone();
    if let Some(notify) = &*shared.on_wake.lock() {
        notify();
    }
    let end = match rebuild(&mut record).await {
        // Boxed, so that stopping all containers of a node takes little memory.
        Ok(templates) => Box::pin(serve(&shared, &mut record, templates)).await,
        Err(end) => Some(end),
    };
    match end {
        Some(end) => record.finish(end).await,
        None => sleep(&shared, record),
    }
}

/// Builds the templates of a woken container, unless it is to end and no connection waits for it.
///
/// Its mounts are directories of the node, and are opened on this thread: on the threads for files, a probe would wait
/// behind the file operations of other containers.
async fn rebuild(record: &mut Record) -> Result<Vec<Template>, End> {
    let Record { saved, net, sink, listeners, guard: EndGuard { shared, engine, .. }, .. } = record;
    let desired_state = shared.desired_state();
    let mut attempts = 0;
    loop {
        let desired = *desired_state.borrow();
        match desired {
            DesiredState::Kill => return Err(End::requested(desired)),
            DesiredState::Stop(_) if listeners.iter().all(Listener::end_if_idle) => return Err(End::completed()),
            DesiredState::Stop(deadline) if attempts > 0 && Instant::now() >= deadline => {
                return Err(End::requested(DesiredState::Kill));
            }
            _ => {}
        }
        let setups = saved.iter().map(|saved| saved.spec.unpack().into_setup(engine, net, shared, sink));
        let error = match setups.map(Template::new).collect::<Result<_, _>>() {
            Ok(templates) => return Ok(templates),
            Err(error) => error.to_string(),
        };
        attempts += 1;
        match attempts {
            1 => {
                // The container's log may need a file descriptor too.
                let PodIdentity { namespace, name: pod, .. } = net.identity();
                tracing::warn!(namespace, pod, error, "a dormant container cannot wake, retrying");
                sink.note(&format!("connections wait, because the container cannot wake: {error}"));
            }
            WAKE_ATTEMPTS_MAX => return Err(End::cannot_run(error)),
            _ => {}
        }
        tokio::time::sleep(WAKE_PAUSE).await;
    }
}

/// Serves connections until the container ends. Returns `None` when it has been idle for long enough, which a container
/// whose templates cannot be rebuilt never is.
async fn serve(shared: &Arc<Shared>, record: &mut Record, mut templates: Vec<Template>) -> Option<End> {
    let Record { programs, saved, serving, sink, listeners, guard: EndGuard { engine, .. }, .. } = record;
    let mut ports = Ports::new(mem::take(listeners).into());
    set_working_dir_sources(programs, &mut templates);
    watch_requests(&templates, sink, shared);
    templates.iter().zip(&*saved).for_each(|(template, saved)| template.restore(&saved.history));
    let service = match Service::new(engine, programs, templates.clone(), *serving, sink, shared) {
        Ok(service) => service,
        Err(end) => return Some(end),
    };
    for (instances, saved) in service.instances().iter().zip(&*saved) {
        instances.expect_instance_bytes(saved.instance_bytes);
    }
    let idle_max = |requester: Requester| {
        let keeps_instances = serving.reuse > 1 && requester != Requester::Node;
        let keeps = keeps_instances || shared.core_dump.is_some() || templates.iter().any(Template::keeps_state);
        idle_max(engine.dormant_after(), requester, keeps)
    };
    let idle_max = templates.iter().all(Template::can_be_rebuilt).then_some(idle_max);
    let served =
        async { if service.accept(&mut ports, idle_max).await { Ok(ports) } else { Err(service.finish(ports).await) } };
    let ports = tokio::select! {
        served = served => match served {
            Ok(ports) => ports,
            Err(end) => return Some(end),
        },
        never = shared.kill_when_doomed() => match never {},
    };
    *listeners = ports.into_listeners().into();
    for ((saved, template), instances) in saved.iter_mut().zip(&templates).zip(service.instances()) {
        (saved.history, saved.instance_bytes) = (template.history(), instances.instance_bytes());
    }
    None
}

/// Returns the time without connections after which a container goes dormant.
fn idle_max(dormant_after: Duration, requester: Requester, keeps_state: bool) -> Duration {
    match requester {
        _ if keeps_state => dormant_after.saturating_mul(KEEPING_FACTOR),
        Requester::Node => dormant_after / PROBE_DIVISOR,
        Requester::Client | Requester::Component => dormant_after,
    }
}

/// Makes a container dormant. If something has come for it meanwhile, it gets a new task instead.
fn sleep(shared: &Arc<Shared>, record: Box<Record>) {
    if let Some(log) = &shared.log {
        log.close_if_used();
    }
    let waker = Waker::from(shared.clone());
    // Everything that wakes a container takes this lock after it has made its change. So it is either seen here, or finds
    // the record in place.
    let mut activity = shared.activity.lock();
    let is_idle = matches!(&*activity, Activity::Awake(desired) if *desired.borrow() == DesiredState::Run)
        && !shared.has_commands()
        && shared.accounts.memory.oom_kill().is_none()
        && record.listeners.iter().all(|listener| listener.park(&waker));
    if is_idle {
        record.guard.engine.note_dormant(record.guard.id);
    }
    // At the start, under this lock: a waiting caller finds the container dormant, and it cannot have ended yet.
    shared.set_running();
    if is_idle {
        *activity = Activity::Dormant(record);
    } else {
        drop(activity);
        spawn(record);
    }
}

fn spawn(record: Box<Record>) {
    record.guard.engine.runtime().clone().spawn(run(record));
}

impl Shared {
    /// Wakes the container if it is dormant, and lets `change` set its desired state before the new task reads it.
    pub(super) fn wake_with(&self, change: impl FnOnce(&mut DesiredState) -> bool) {
        let mut activity = self.activity.lock();
        if let Activity::Awake(desired) = &*activity {
            desired.send_if_modified(change);
            return;
        }
        let mut desired = DesiredState::Run;
        change(&mut desired);
        let Activity::Dormant(record) = mem::replace(&mut *activity, Activity::Awake(watch::Sender::new(desired)))
        else {
            unreachable!("the container is not awake")
        };
        drop(activity);
        self.cpu.reset_balance();
        record.guard.engine.note_awake(record.guard.id, &self.cpu);
        spawn(record);
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_with(|_| false);
    }
}
