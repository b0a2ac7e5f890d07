//! Creates the instances of an HTTP container, and reuses them if its Pod allows it.
//!
//! A WASI 0.2 instance handles one request at a time, because its calls run to completion. A 0.3 instance can handle
//! several; see [`crate::serve::concurrent_instances`].

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use dhow_host::{CallOrigin, Guest, IdleInstances, MemoryMeter, NodeMemory, StopNotice, Template};
use dhow_runtime_contract::{FaultReason, HttpServing};
use dhow_switch::PodNet;
use dhow_tasks::Share;
use http::uri::{Authority, Scheme};
use http::{Request, Response, header};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, SemaphorePermit, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};
use wasmtime::component::Accessor;
use wasmtime::{Store, Trap};
use wasmtime_wasi_http::p2::bindings::http::types::Scheme as SchemeP2;
use wasmtime_wasi_http::p2::body::HostOutgoingBody;
use wasmtime_wasi_http::p3::Request as RequestP3;
use wasmtime_wasi_http::p3::bindings::Service;
use wasmtime_wasi_http::{FieldMap, WasiBody, WasiHttpView};

use crate::command::{discard, new_store};
use crate::compile::dedicated_pool::PooledProgram;
use crate::compile::program::{Pre, Program};
use crate::container::Shared;
use crate::io::input::Input;
use crate::io::output::Sink;
use crate::serve::handler::{Proxy, ProxyPre};
use crate::serve::instance_slots::{InstanceSlot, Requester, SlotClaims, Ticket};
use crate::serve::probe_reserve::ProbeReserve;
use crate::serve::request_body::RequestBody;
use crate::serve::truncated_responses::OpenResponses;
use crate::serve::{request_copy, scheme, waiting};
use crate::trap::{describe, should_dump_core, write_core_dump};

/// How long an instance is kept after a client's request. Probes use a kept instance but never extend its life, so a
/// container without clients holds no guest memory.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(15);
/// How long after a core dump the next one is written at the earliest: a program may trap at every request.
const CORE_PAUSE: Duration = Duration::from_secs(60);
/// Memory up to which an instance of a dedicated pool is reset by the thread that ran it, at its container's cost. Its
/// pages are in that core's cache. A guest that has written to much of it has computed long enough to be in the slow lane.
const RESET_INLINE_BYTES_MAX: u64 = 16 << 20;

/// What comes of a request.
pub(crate) type Answer = Result<Response<WasiBody>, Failure>;

/// Why there is no answer.
pub(crate) enum Failure {
    /// The guest said so itself, with this error code.
    Refused(String),
    /// It returned without an answer, or trapped.
    NoAnswer,
    /// There was no room for an instance.
    NoRoom,
    /// Other requests use the memory that the container's limit allows.
    NoMemory,
    /// The program works on as many requests as it may.
    Busy,
    /// It took too long.
    Late,
    /// The instance ended before it was asked: another one is to be asked.
    Again(Box<Request<RequestBody>>),
}

/// The outcome of a handler's work on a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandlerEnd {
    /// The [`Answer`] tells whether the request has failed.
    Answered,
    /// The instance failed after its response had begun.
    FailedAfterResponse,
}

/// A request waited for memory until its deadline.
#[derive(Debug, thiserror::Error)]
#[error(
    "it waited {waited:?} for memory: an instance needs {} MiB, and other requests use the memory limit of {} MiB; \
     raise `resources.limits.memory` or add replicas",
    .needed.div_ceil(1 << 20),
    .limit.div_ceil(1 << 20)
)]
struct NoMemory {
    waited: Duration,
    needed: u64,
    limit: u64,
}

/// Where the answer to one request goes; the first one counts.
#[derive(Clone)]
pub(crate) struct Reply(Arc<Mutex<Option<oneshot::Sender<Answer>>>>);

impl Reply {
    pub(crate) fn new() -> (Self, oneshot::Receiver<Answer>) {
        let (sender, receiver) = oneshot::channel();
        (Self(Arc::new(Mutex::new(Some(sender)))), receiver)
    }

    pub(crate) fn send(&self, answer: Answer) {
        if let Some(sender) = self.take() {
            // The receiver is gone when the client is; then nobody wants the answer.
            sender.send(answer).ok();
        }
    }

    fn is_sent(&self) -> bool {
        self.0.lock().is_none()
    }

    /// Waits until the client has left without an answer.
    async fn abandoned(&self) {
        poll_fn(|cx| self.0.lock().as_mut().map_or(Poll::Pending, |sender| sender.poll_closed(cx))).await;
    }

    /// What the answer goes to, if there has been none.
    fn take(&self) -> Option<oneshot::Sender<Answer>> {
        self.0.lock().take()
    }
}

/// One instance with all that it holds.
pub(crate) struct Instance {
    pub(crate) store: Store<Guest>,
    pub(crate) proxy: Proxy,
    /// How many requests it has been given.
    served: u32,
    /// When it last finished a request that did not come from the node.
    used_at: Option<Instant>,
    /// Its place among the node's instances; given back after the rest is gone.
    _place: InstanceSlot,
    /// Its slot in the program's dedicated pool, if it is there. The store must be dropped first.
    dedicated: Option<Arc<PooledProgram>>,
    /// Its place among those that may be kept, once it has been.
    warm: Option<Share>,
    /// Set if its memory comes from the container's [`ProbeReserve`].
    reserve: Option<OwnedSemaphorePermit>,
}

/// The resources that a new instance needs.
struct Room {
    memory: MemoryMeter,
    place: InstanceSlot,
    reserve: Option<OwnedSemaphorePermit>,
}

/// An instance that waits for a request.
struct Idle {
    instance: Instance,
    /// The number of its program.
    program: usize,
    since: Instant,
}

/// The instances of a container that wait for a request. Its programs share them: one that finds no room ends those of the
/// others, which would keep it waiting for as long as they are used.
#[derive(Default)]
pub(crate) struct IdlePool {
    /// The youngest last: it is taken first, so that those which are not needed grow old.
    idle: Mutex<Vec<Idle>>,
    /// One more is idle: for who waits for room, and for who ends old ones.
    one_more: Notify,
    first: Notify,
}

/// The instances of one program.
pub(crate) struct Instances {
    /// It exports an HTTP handler.
    code: Program,
    /// The number of the program in its container.
    program: usize,
    template: Template,
    sink: Sink,
    serving: HttpServing,
    slot_claims: SlotClaims,
    /// The most memory that one instance has held: what the next one is expected to need.
    largest: AtomicU64,
    shared: Arc<Shared>,
    /// When the memory of an instance that trapped was written to a file last.
    cored: Mutex<Option<Instant>>,
    pool: Arc<IdlePool>,
    reserve: Arc<ProbeReserve>,
    node_memory: Arc<NodeMemory>,
}

impl Instances {
    pub(crate) fn new(
        (program, code): (usize, Program),
        template: Template,
        sink: Sink,
        serving: HttpServing,
        (slot_claims, pool, reserve): (SlotClaims, Arc<IdlePool>, Arc<ProbeReserve>),
        shared: Arc<Shared>,
        node_memory: Arc<NodeMemory>,
    ) -> Arc<Self> {
        Arc::new(Self {
            code,
            program,
            template,
            sink,
            serving,
            slot_claims,
            largest: AtomicU64::new(0),
            shared,
            cored: Mutex::default(),
            pool,
            reserve,
            node_memory,
        })
    }

    /// The code for new instances: optimized code as soon as it exists.
    fn pre(&self) -> &ProxyPre {
        match &self.code.current().inner.pre {
            Pre::Http(pre) => pre,
            _ => unreachable!("both compiles of a program have the same exports"),
        }
    }

    /// Returns the most memory that one instance has held, or 0 if there has been none.
    pub(crate) fn instance_bytes(&self) -> u64 {
        self.largest.load(Ordering::Relaxed)
    }

    /// Restores [`Self::instance_bytes`] after the container was dormant.
    pub(crate) fn expect_instance_bytes(&self, bytes: u64) {
        self.largest.fetch_max(bytes, Ordering::Relaxed);
    }

    pub(crate) fn serving(&self) -> HttpServing {
        self.serving
    }

    /// What tells the guests that they are to stop.
    pub(crate) fn stop_notice(&self) -> &Arc<StopNotice> {
        self.template.stop_notice()
    }

    /// Whether one instance answers several requests at a time.
    pub(crate) fn are_shared(&self) -> bool {
        self.serving.concurrency > 1 && self.serving.reuse > 1 && matches!(self.pre(), ProxyPre::P3(_))
    }

    /// Returns the mounted volumes whose changes a response must wait for, if there are any.
    pub(crate) fn held_volumes(&self) -> Option<Arc<[Arc<dhow_volume::Volume>]>> {
        self.template.held_volumes()
    }

    pub(crate) fn memory(&self) -> &Arc<dhow_host::MemoryAccount> {
        self.template.memory()
    }

    /// The network of the container's pod.
    pub(crate) fn net(&self) -> &PodNet {
        self.template.net()
    }

    /// The ticket of a request that arrives now.
    pub(crate) fn ticket(&self, requester: Requester) -> Ticket {
        self.slot_claims.ticket(requester)
    }

    /// Waits until the program may work on one more request; not for ever.
    pub(crate) async fn slot(&self, ticket: Ticket) -> Option<SemaphorePermit<'_>> {
        self.slot_claims.request(ticket).await
    }

    /// Says why a request found no slot.
    pub(crate) fn note_busy(&self) -> Failure {
        let requests = self.serving.requests;
        let waited = self.slot_claims.queue_max();
        let why = format!(
            "it was queued for {waited:?} while the program handled {requests} other requests; the annotation \
             `dhow.dev/http-requests` sets the limit"
        );
        self.note_fault(FaultReason::NoRoom, &why);
        Failure::Busy
    }

    /// Works on one request, from before its instance is there until that is given back.
    ///
    /// Each request allocates and moves this future, so the large futures of its branches are boxed.
    pub(crate) async fn work(
        self: Arc<Self>,
        request: Request<RequestBody>,
        requester: Requester,
        reply: Reply,
    ) -> HandlerEnd {
        let ticket = self.ticket(requester);
        let (_slot, mut instance) = tokio::select! {
            biased;
            admitted = async { Some((self.slot(ticket).await?, self.obtain(ticket).await)) } => match admitted {
                Some((slot, Ok(instance))) => (slot, instance),
                Some((_, Err(error))) => {
                    self.note_start_failure(&error, &reply);
                    return HandlerEnd::Answered;
                }
                None => {
                    reply.send(Err(self.note_busy()));
                    return HandlerEnd::Answered;
                }
            },
            // The handler has not started, so nothing is left half done.
            () = reply.abandoned() => return HandlerEnd::Answered,
        };
        instance.served += 1;
        let owner = instance.store.data().memory.owner();
        let reservation = instance.store.engine().get_memory_reservation();
        let result = match instance.store.data_mut().memory.watch_pages(reservation) {
            None => owner.clone().scope(instance.call(request, &reply)).await,
            Some(pages) => {
                let has_responded = || reply.is_sent();
                Box::pin(waiting::releasing(&pages, has_responded, owner.clone().scope(instance.call(request, &reply))))
                    .await
            }
        };
        let held = instance.store.data().memory.held();
        self.largest.fetch_max(held, Ordering::Relaxed);
        match result {
            Ok(()) => {
                if let Some(unanswered) = reply.take() {
                    self.note_fault(FaultReason::NoAnswer, "the program returned without a response");
                    unanswered.send(Err(Failure::NoAnswer)).ok();
                }
                if requester == Requester::Node && instance.served == 1 && instance.store.data().is_self_contained() {
                    self.shared.requests().self_contained.fetch_add(1, Ordering::Relaxed);
                }
                // Freeing is cheaper in the scope of the owner.
                match self.keep(instance, requester) {
                    Some(instance) if instance.dedicated.is_some() && held <= RESET_INLINE_BYTES_MAX => {
                        // SAFETY: the instance has returned, and this task is no coroutine.
                        unsafe { dhow_heap::with_owner(Some(&owner), || drop(instance)) };
                    }
                    Some(instance) => owner.scope(discard(instance, held)).await,
                    None => {}
                }
                HandlerEnd::Answered
            }
            Err(error) => {
                self.note_failure(&error);
                let end = if reply.is_sent() { HandlerEnd::FailedAfterResponse } else { HandlerEnd::Answered };
                reply.send(Err(Failure::NoAnswer));
                Box::pin(self.give_back(instance, error)).await;
                end
            }
        }
    }

    pub(crate) fn note_start_failure(&self, error: &wasmtime::Error, reply: &Reply) {
        if let Some(no_memory) = error.downcast_ref::<NoMemory>() {
            self.note_fault(FaultReason::NoRoom, &no_memory.to_string());
            return reply.send(Err(Failure::NoMemory));
        }
        let why = describe(error);
        self.sink.note(&format!("starting an instance failed: {why}"));
        self.shared.requests().note_fault(reason(error, FaultReason::NoRoom), &why);
        reply.send(Err(Failure::NoRoom));
    }

    pub(crate) fn note_failure(&self, error: &wasmtime::Error) {
        self.note_fault(reason(error, FaultReason::NoAnswer), &describe(error));
    }

    /// Says why a request failed: in the container's log, and to who asks for its state.
    pub(crate) fn note_fault(&self, reason: FaultReason, why: &str) {
        let what = if reason == FaultReason::OomKilled { "ran out of memory" } else { "failed" };
        self.sink.note(&format!("a request {what}: {why}"));
        self.shared.requests().note_fault(reason, why);
    }

    pub(crate) fn note_linger_timeout(&self, max: Duration) {
        let computation = self.shared.computation().read();
        let cause = computation.as_ref().map(|it| format!("; an instance {it}")).unwrap_or_default();
        self.sink
            .note(&format!("terminated a handler that was still running {max:?} after its client had left{cause}"));
        // A handler that only waits may be a long poll.
        if computation.is_some() {
            self.shared.requests().clients.count_spinning();
        }
    }

    /// Reports a handler that is terminated because it still works long after its complete response.
    pub(crate) fn note_later_timeout(&self) {
        let max = self.serving.later_work_max();
        let computation = self.shared.computation().read();
        let cause = computation.map(|it| format!("; an instance {it}")).unwrap_or_default();
        let why = format!(
            "the handler was still running {max:?} after its response, and was terminated; the annotation \
             `dhow.dev/handler-timeout` sets the limit{cause}"
        );
        self.note_fault(FaultReason::TimedOut, &why);
        self.count_later_failure();
    }

    /// Counts work that failed after its response was complete. Its fault has been noted.
    pub(crate) fn count_later_failure(&self) {
        self.shared.requests().failed.fetch_add(1, Ordering::Relaxed);
        self.shared.requests().clients.count_unfinished();
    }

    /// Gives back an instance that failed, after keeping what a debugger may want of it.
    pub(crate) async fn give_back(&self, instance: Instance, error: wasmtime::Error) {
        let held = instance.store.data().memory.held();
        match self.shared.core_dump() {
            Some(path) if should_dump_core(&error, held) && self.may_core() => {
                write_core_dump(instance.store, error, path.clone(), &self.sink).await;
            }
            _ => discard(instance, held).await,
        }
    }

    /// Whether it is time for a core dump; if so, the next one has to wait.
    fn may_core(&self) -> bool {
        let mut last = self.cored.lock();
        let may = last.is_none_or(|last| last.elapsed() >= CORE_PAUSE);
        if may {
            *last = Some(Instant::now());
        }
        may
    }

    /// An instance: an idle one, or a new one as soon as there is room.
    pub(crate) async fn obtain(&self, ticket: Ticket) -> wasmtime::Result<Instance> {
        let is_size_known = || self.largest.load(Ordering::Relaxed) > 0;
        let was_size_known = is_size_known();
        match self.obtain_once(ticket).await {
            // The first requests of a burst could not wait for memory, but one of them has shown how much is needed.
            Err(error) if !was_size_known && is_size_known() && crate::trap::out_of_memory(&error).is_some() => {
                Box::pin(self.obtain_once(ticket)).await
            }
            obtained => obtained,
        }
    }

    async fn obtain_once(&self, ticket: Ticket) -> wasmtime::Result<Instance> {
        if self.serving.reuse <= 1 {
            return Box::pin(async { self.make_in(self.room(ticket).await?).await }).await;
        }
        if let Some(instance) = self.pool.take(self.program) {
            return Ok(instance);
        }
        Box::pin(self.make_or_reuse(ticket)).await
    }

    /// Waits for room for a new instance, or for one to become idle.
    async fn make_or_reuse(&self, ticket: Ticket) -> wasmtime::Result<Instance> {
        if self.largest.load(Ordering::Relaxed) == 0 && self.template.memory().is_limited() {
            // How much it needs is not known yet, so it cannot be waited for.
            while let Some(other) = self.pool.take_other(self.program) {
                other.end().await;
            }
        }
        loop {
            let mut one_more = pin!(self.pool.one_more.notified());
            one_more.as_mut().enable();
            if let Some(instance) = self.pool.take(self.program) {
                return Ok(instance);
            }
            // Who waits for memory or a place also waits for others of this container that hold theirs.
            tokio::select! {
                biased;
                room = self.room(ticket) => return self.make_in(room?).await,
                Some(other) = async { self.pool.take_other(self.program) } => other.end().await,
                () = one_more => {}
            }
        }
    }

    /// Waits for memory and a slot until the ticket's deadline.
    async fn room(&self, ticket: Ticket) -> wasmtime::Result<Room> {
        let account = self.template.memory();
        let needed = self.largest.load(Ordering::Relaxed);
        // Clients must not be able to fail a probe through responses that they do not read.
        let needs_reserve = ticket.requester == Requester::Node && account.is_host_memory_scarce();
        let memory = async {
            tokio::select! {
                biased;
                memory = account.meter(needed), if !needs_reserve => (memory, None),
                (memory, permit) = self.reserve.meter(account, needed), if ticket.requester == Requester::Node => {
                    (memory, Some(permit))
                }
            }
        };
        let (memory, reserve) = timeout_at(ticket.deadline, memory).await.map_err(|_| NoMemory {
            waited: self.slot_claims.queue_max(),
            needed,
            limit: account.effective_limit().unwrap_or_default(),
        })?;
        let place = self.slot_claims.take(ticket).await;
        let place = place.ok_or_else(|| wasmtime::Error::msg(self.slot_claims.refusal()))?;
        Ok(Room { memory, place, reserve })
    }

    async fn make_in(&self, Room { memory, place, reserve }: Room) -> wasmtime::Result<Instance> {
        let dedicated = self.code.current().inner.dedicated.as_ref();
        let dedicated = dedicated.and_then(|pool| pool.reserve(self.instance_bytes(), &self.node_memory));
        let pre = dedicated.as_ref().map_or_else(|| self.pre(), |program| &program.pre);
        let (stdout, stderr) = self.sink.outputs();
        let owner = memory.owner();
        let guest = self.template.guest(memory, Input::empty(), stdout, stderr);
        let mut store = new_store(pre.engine(), guest, &self.shared);
        let proxy = owner.scope(pre.instantiate_async(&mut store)).await?;
        self.largest.fetch_max(store.data().memory.held(), Ordering::Relaxed);
        Ok(Instance { store, proxy, served: 0, used_at: None, _place: place, dedicated, warm: None, reserve })
    }

    /// Keeps an instance for a next request; gives it back if it has served its time or there are enough.
    fn keep(&self, mut instance: Instance, requester: Requester) -> Option<Instance> {
        if instance.served >= self.serving.reuse || instance.is_in_reserve() {
            return Some(instance);
        }
        if !self.memory().leaves_room_to_wake(self.instance_bytes(), 0) {
            return Some(instance);
        }
        let now = Instant::now();
        if requester != Requester::Node {
            instance.used_at = Some(now);
        }
        let Some(since) = instance.used_at.filter(|at| now < *at + IDLE_MAX) else { return Some(instance) };
        if instance.warm.is_none() {
            instance.warm = self.slot_claims.take_warm();
            instance.store.data().memory.share_with(Arc::<IdlePool>::downgrade(&self.pool));
        }
        if instance.warm.is_none() {
            return Some(instance);
        }
        self.pool.put(Idle { instance, program: self.program, since });
        None
    }
}

impl IdlePool {
    fn put(&self, one: Idle) {
        let mut idle = self.idle.lock();
        let at = idle.partition_point(|other| other.since <= one.since);
        idle.insert(at, one);
        let is_first = idle.len() == 1;
        drop(idle);
        self.one_more.notify_one();
        if is_first {
            self.first.notify_one();
        }
    }

    /// The youngest of a program.
    fn take(&self, program: usize) -> Option<Instance> {
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|one| one.program == program)?;
        Some(idle.remove(at).instance)
    }

    /// The oldest of all other programs.
    fn take_other(&self, program: usize) -> Option<Instance> {
        let mut idle = self.idle.lock();
        let at = idle.iter().position(|one| one.program != program)?;
        Some(idle.remove(at).instance)
    }

    /// Ends instances that nobody has needed for long. Never returns.
    pub(crate) async fn end_idle(self: Arc<Self>) {
        loop {
            let oldest = self.idle.lock().first().map(|idle| idle.since);
            let Some(oldest) = oldest else {
                self.first.notified().await;
                continue;
            };
            sleep_until(oldest + IDLE_MAX).await;
            let old: Vec<Idle> = {
                let mut idle = self.idle.lock();
                let now = Instant::now();
                let old = idle.iter().take_while(|idle| now >= idle.since + IDLE_MAX).count();
                idle.drain(..old).collect()
            };
            for idle in old {
                idle.instance.end().await;
            }
        }
    }
}

impl IdleInstances for IdlePool {
    fn remove_one(&self) -> Option<Box<dyn Send>> {
        let mut idle = self.idle.lock();
        if idle.is_empty() { None } else { Some(Box::new(idle.remove(0))) }
    }
}

impl Instance {
    /// Whether it runs outside the container's memory limit, and so must not serve clients.
    pub(crate) fn is_in_reserve(&self) -> bool {
        self.reserve.is_some()
    }

    async fn end(self) {
        let held = self.store.data().memory.held();
        discard(self, held).await;
    }

    /// Answers one request, and returns when the guest has nothing more to do for it.
    async fn call(&mut self, mut request: Request<RequestBody>, reply: &Reply) -> wasmtime::Result<()> {
        if self.served > 1 {
            request_copy::for_reused_instance(&mut request, self.store.data_mut());
        }
        let answers = OpenResponses::default();
        self.store.data_mut().follow_trace(request.headers());
        self.store.data_mut().set_call_depth(request.extensions().get::<CallOrigin>().map_or(0, |call| call.depth));
        let result = match &self.proxy {
            Proxy::P2(proxy) => {
                let mut http = self.store.data_mut().http();
                let scheme = if scheme::of(&request) == Scheme::HTTPS { SchemeP2::Https } else { SchemeP2::Http };
                let request = http.new_incoming_request(scheme, request)?;
                let for_guest = reply.clone();
                let adopt = answers.adopt();
                let out = http.new_response_outparam_from_callback(move |answer| {
                    for_guest.send(answer.map(adopt).map_err(|code| Failure::Refused(code.to_string())));
                })?;
                proxy.wasi_http_incoming_handler().call_handle(&mut self.store, request, out).await
            }
            Proxy::Spin(handler) => {
                Box::pin(handler.handle(&mut self.store, request)).await.map(|answer| reply.send(Ok(answer)))
            }
            Proxy::Wagi(wagi) => {
                // A command runs once, whatever reuse its Pod allows.
                self.served = u32::MAX;
                Box::pin(wagi.handle(&mut self.store, request)).await.map(|answer| reply.send(Ok(answer)))
            }
            Proxy::P3(service) => Box::pin(self.store.run_concurrent(async |accessor| {
                respond(accessor, service, request, reply, &answers).await?;
                done(accessor).await;
                Ok(())
            }))
            .await
            .flatten(),
        };
        self.store.data_mut().set_call_depth(0);
        answers.end(result.is_ok() || self.has_said_all());
        result
    }

    /// Whether an instance that failed had ended its answer before. Of one of WASI 0.3 that is not known.
    fn has_said_all(&mut self) -> bool {
        let mut held = self.store.data_mut().http().table.iter_mut();
        matches!(self.proxy, Proxy::P2(_)) && !held.any(|it| it.is::<HostOutgoingBody>())
    }
}

/// In one word, why an instance ended; `other` if it neither trapped nor lacked memory.
fn reason(error: &wasmtime::Error, other: FaultReason) -> FaultReason {
    if crate::trap::out_of_memory(error).is_some() {
        FaultReason::OomKilled
    } else if error.is::<Trap>() || error.is::<wasmtime::ThrownException>() {
        FaultReason::Trapped
    } else {
        other
    }
}

/// Waits until the guest has finished what it goes on doing after its answers, such as sending their bodies.
pub(crate) async fn done(accessor: &Accessor<Guest>) {
    poll_fn(|cx| accessor.poll_no_interesting_tasks(cx)).await;
}

/// Asks a guest of WASI 0.3 and passes its answer on, of which the body may still be on its way.
pub(crate) async fn respond(
    accessor: &Accessor<Guest>,
    service: &Service,
    request: Request<RequestBody>,
    reply: &Reply,
    answers: &OpenResponses,
) -> wasmtime::Result<()> {
    let scheme = Some(scheme::of(&request));
    let (parts, body) = request.into_parts();
    let uri = parts.uri.into_parts();
    // A guest looks for the host that it is asked for in the address.
    let host = parts.headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let authority = uri.authority.or(host);
    let headers = accessor.with(|mut access| FieldMap::new_immutable(access.data_mut().http().hooks, parts.headers));
    let (request, processed) = RequestP3::new(parts.method, scheme, authority, uri.path_and_query, headers, None, body);
    match service.handle(accessor, request).await? {
        Ok(response) => {
            let response = accessor.with(|access| response.into_http(access, processed))?;
            reply.send(Ok(answers.adopt()(response)));
        }
        Err(code) => reply.send(Err(Failure::Refused(code.to_string()))),
    }
    Ok(())
}
