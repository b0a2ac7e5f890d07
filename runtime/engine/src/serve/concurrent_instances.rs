//! Instances that handle several requests concurrently, for WASI 0.3 programs.
//!
//! Each instance is a task with a queue. A request goes to the first instance that has capacity and has not reached the
//! end of its lifetime; if there is none, a new one is created. A trap fails only the instance's in-flight requests;
//! queued requests move to another instance. A request keeps running when its client disconnects, because it cannot be
//! canceled on its own; an instance that keeps running without any client is terminated. Wasmtime does not tell which
//! request a task belongs to, so an instance gets the time for later work if any of its responses may have left some.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Request;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

use crate::command::discard;
use crate::serve::handler::Proxy;
use crate::serve::instance_slots::{Requester, Ticket};
use crate::serve::instances::{Failure, IDLE_MAX, Instances, Reply, done, respond};
use crate::serve::request_body::RequestBody;
use crate::serve::truncated_responses::OpenResponses;
use crate::serve::{all, request_copy};

/// For how many aftermaths an instance takes new requests: ten minutes. What hangs in it for a client that has gone ends
/// with it, however many others come.
const OPEN_LINGERS: u32 = 20;

/// The shared instances of one container. Dropping it ends them.
pub(crate) struct ConcurrentInstances {
    workers: Mutex<Workers>,
    /// Maximum time that an instance may keep running without any client.
    linger_max: Duration,
}

#[derive(Default)]
struct Workers {
    /// Those that take more requests.
    open: Vec<Worker>,
    tasks: JoinSet<()>,
}

/// An instance as those see it who have a request for it.
struct Worker {
    jobs: mpsc::Sender<Job>,
    since: Instant,
    load: Arc<Load>,
    task: AbortHandle,
}

/// What an instance is asked for.
#[derive(Default)]
struct Load {
    /// How many requests it has been given.
    taken: AtomicU32,
    /// How many of them it works on.
    busy: AtomicU32,
    /// How many clients wait for an answer, or read the rest of one.
    clients: AtomicU32,
    /// Set while it waits for memory or a slot on behalf of a client. Probes must not wait with it.
    is_queued: AtomicBool,
    /// Whether a response has become complete since the instance was last found idle.
    has_responded: AtomicBool,
    phase: Mutex<Phase>,
}

/// The current activity of an instance.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    /// Some request has no response yet.
    #[default]
    Answering,
    /// All responses have begun, and tasks may still run.
    Finishing,
    Idle,
}

/// A client's part in an instance.
pub(crate) struct InstanceClient {
    load: Arc<Load>,
    task: AbortHandle,
}

impl InstanceClient {
    fn new(load: &Arc<Load>, task: AbortHandle) -> Self {
        load.clients.fetch_add(1, Ordering::Relaxed);
        Self { load: load.clone(), task }
    }

    /// Leaves with a complete response.
    pub(crate) fn complete(self) {
        self.load.has_responded.store(true, Ordering::Relaxed);
    }

    /// Ends the instance, with all that it works on.
    pub(crate) fn end_instance(&self) {
        self.task.abort();
    }
}

impl Drop for InstanceClient {
    fn drop(&mut self) {
        self.load.clients.fetch_sub(1, Ordering::Relaxed);
    }
}

/// One request on its way to an instance.
struct Job {
    request: Request<RequestBody>,
    requester: Requester,
    reply: Reply,
    _busy: Busy,
}

/// Counts one request of an instance while it lives.
struct Busy(Arc<Load>);

impl Busy {
    fn new(load: &Arc<Load>) -> Self {
        load.busy.fetch_add(1, Ordering::Relaxed);
        Self(load.clone())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ConcurrentInstances {
    pub(crate) fn new(linger_max: Duration) -> Self {
        Self { workers: Mutex::default(), linger_max }
    }

    /// Gives a request to an instance. What comes back is kept until the client has its response, or has gone. `meter`
    /// wraps the task of a new one.
    pub(crate) fn give<F: Future<Output = ()> + Send + 'static>(
        &self,
        instances: &Arc<Instances>,
        (mut request, ticket): (Request<RequestBody>, Ticket),
        reply: Reply,
        meter: impl FnOnce(Work) -> F,
    ) -> InstanceClient {
        let serving = instances.serving();
        let mut workers = self.workers.lock();
        let Workers { open, tasks } = &mut *workers;
        while tasks.try_join_next().is_some() {}
        let open_max = self.linger_max * OPEN_LINGERS;
        open.retain(|worker| !worker.jobs.is_closed() && worker.since.elapsed() < open_max);
        let is_client = ticket.requester == Requester::Client;
        let has_room = |Worker { load, .. }: &Worker| {
            load.busy.load(Ordering::Relaxed) < serving.concurrency
                && (is_client || !load.is_queued.load(Ordering::Relaxed))
        };
        while let Some(at) = open.iter().position(has_room) {
            let worker = &open[at];
            let client = InstanceClient::new(&worker.load, worker.task.clone());
            // Counted before it is sent, so that the instance is not taken for one that nobody asks.
            let taken = worker.load.taken.fetch_add(1, Ordering::Relaxed) + 1;
            let job =
                Job { request, requester: ticket.requester, reply: reply.clone(), _busy: Busy::new(&worker.load) };
            match worker.jobs.try_send(job) {
                Ok(()) => {
                    if taken >= serving.reuse {
                        open.swap_remove(at);
                    }
                    return client;
                }
                // It ended in this moment.
                Err(error) => {
                    request = error.into_inner().request;
                    open.swap_remove(at);
                }
            }
        }
        let load =
            Arc::new(Load { taken: AtomicU32::new(1), is_queued: AtomicBool::new(is_client), ..Load::default() });
        let first = Job { request, requester: ticket.requester, reply, _busy: Busy::new(&load) };
        // No more are ever given than may be worked on at a time.
        #[expect(clippy::disallowed_methods, reason = "one for each instance")]
        let (jobs, queue) = mpsc::channel(serving.concurrency.min(serving.reuse) as usize);
        let work = work(instances.clone(), (first, ticket), queue, load.clone(), self.linger_max);
        let task = tasks.spawn(meter(Box::pin(work)));
        let client = InstanceClient::new(&load, task.clone());
        if serving.reuse > 1 {
            open.push(Worker { jobs, since: Instant::now(), load, task });
        }
        client
    }

    /// Whether all instances have ended.
    pub(crate) fn is_empty(&self) -> bool {
        let tasks = &mut self.workers.lock().tasks;
        while tasks.try_join_next().is_some() {}
        tasks.is_empty()
    }

    /// Waits until all instances have finished their requests, including those whose clients have left.
    pub(crate) async fn finish(&self) {
        let Workers { open, mut tasks } = std::mem::take(&mut *self.workers.lock());
        drop(open);
        all(&mut tasks).await;
    }
}

/// The life of one instance.
pub(crate) type Work = std::pin::Pin<Box<dyn Future<Output = ()> + Send>>;

async fn work(
    instances: Arc<Instances>,
    (first, ticket): (Job, Ticket),
    mut queue: mpsc::Receiver<Job>,
    load: Arc<Load>,
    linger_max: Duration,
) {
    let mut instance = match instances.obtain(ticket).await {
        Ok(instance) => instance,
        Err(error) => {
            instances.note_start_failure(&error, &first.reply);
            // They arrived later, so they may wait longer.
            return redirect(&mut queue).await;
        }
    };
    load.is_queued.store(false, Ordering::Relaxed);
    if instance.is_in_reserve() {
        redirect(&mut queue).await;
    }
    let Proxy::P3(service) = &instance.proxy else { return };
    let answers = OpenResponses::default();
    let owner = instance.store.data().memory.owner();
    let ended = instance.store.run_concurrent(async |accessor| {
        let answer = async |job: Job| {
            let requester = job.requester;
            respond(accessor, service, job.request, &job.reply, &answers).await.and(Ok(requester))
        };
        let mut working = FuturesUnordered::from_iter([answer(first)]);
        let mut open = true;
        let mut kept_until = Instant::now();
        let mut is_idle = false;
        while open || !working.is_empty() {
            tokio::select! {
                biased;
                Some(result) = working.next() => {
                    if result? != Requester::Node {
                        kept_until = Instant::now() + IDLE_MAX;
                    }
                    if working.is_empty() {
                        *load.phase.lock() = Phase::Finishing;
                    }
                }
                job = queue.recv(), if open => match job {
                    Some(mut job) => {
                        accessor.with(|mut store| request_copy::for_reused_instance(&mut job.request, store.data_mut()));
                        if std::mem::take(&mut is_idle) {
                            load.has_responded.store(false, Ordering::Relaxed);
                        }
                        *load.phase.lock() = Phase::Answering;
                        working.push(answer(job));
                    }
                    None => open = false,
                },
                () = done(accessor), if working.is_empty() && !is_idle => {
                    is_idle = true;
                    *load.phase.lock() = Phase::Idle;
                }
                // What has been sent until then is still received.
                () = sleep_until(kept_until), if working.is_empty() => queue.close(),
            }
        }
        drop(working);
        done(accessor).await;
        wasmtime::error::Ok(())
    });
    // Seen from outside, because a guest that spins lets nothing happen beside it.
    let ended = tokio::select! {
        biased;
        ended = owner.scope(ended) => ended.and_then(|result| result),
        desertion = deserted(&load, linger_max, instances.serving().later_work_max()) => {
            match desertion {
                Desertion::Idle => {}
                Desertion::Abandoned => instances.note_linger_timeout(linger_max),
                Desertion::Responded => instances.note_later_timeout(),
            }
            Ok(())
        }
    };
    // A request that is still open counts the failure itself.
    let is_unnoticed = *load.phase.lock() != Phase::Answering && load.clients.load(Ordering::Relaxed) == 0;
    answers.end(ended.is_ok());
    if let Err(error) = &ended {
        instances.note_failure(error);
        if is_unnoticed && load.has_responded.load(Ordering::Relaxed) {
            instances.count_later_failure();
        }
    }
    // Those that came while it ended have nothing to do with why.
    redirect(&mut queue).await;
    match ended {
        Ok(()) => {
            let held = instance.store.data().memory.held();
            discard(instance, held).await;
        }
        Err(error) => instances.give_back(instance, error).await,
    }
}

/// Closes the queue, and sends the requests in it to other instances.
async fn redirect(queue: &mut mpsc::Receiver<Job>) {
    queue.close();
    while let Some(Job { request, reply, .. }) = queue.recv().await {
        reply.send(Err(Failure::Again(Box::new(request))));
    }
}

/// The reason that an instance has no client.
enum Desertion {
    Idle,
    /// Its clients left before their responses were complete.
    Abandoned,
    /// It has completed a response, and still works.
    Responded,
}

/// Waits until an instance has had no client for the time that applies to it. It takes up to the shorter of the two
/// times longer to notice, and costs a busy instance no more than a look now and then.
async fn deserted(load: &Load, linger_max: Duration, later_work_max: Duration) -> Desertion {
    let period = linger_max.min(later_work_max);
    let mut last = None;
    let mut alone_for = Duration::ZERO;
    loop {
        sleep(period).await;
        let taken = load.taken.load(Ordering::Relaxed);
        let now = (load.clients.load(Ordering::Relaxed) == 0).then_some(taken);
        alone_for = if now.is_some() && now == last { alone_for + period } else { Duration::ZERO };
        last = now;
        let (desertion, max) = match *load.phase.lock() {
            Phase::Idle => (Desertion::Idle, linger_max),
            _ if load.has_responded.load(Ordering::Relaxed) => (Desertion::Responded, later_work_max),
            _ => (Desertion::Abandoned, linger_max),
        };
        if alone_for >= max {
            return desertion;
        }
    }
}
