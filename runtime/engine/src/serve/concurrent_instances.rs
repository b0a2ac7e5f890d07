//! Instances that handle several requests concurrently, for WASI 0.3 programs.
//!
//! Each instance is a task with a queue. A request goes to the first instance that has capacity and has not reached the
//! end of its lifetime; if there is none, a new one is created. A trap fails only the instance's in-flight requests;
//! queued requests move to another instance. A request keeps running when its client disconnects, because it cannot be
//! canceled on its own; an instance that keeps running without any client is terminated.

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
        let (mut open, mut kept_until) = (true, Instant::now());
        while open || !working.is_empty() {
            tokio::select! {
                biased;
                Some(result) = working.next() => {
                    if result? != Requester::Node {
                        kept_until = Instant::now() + IDLE_MAX;
                    }
                }
                job = queue.recv(), if open => match job {
                    Some(mut job) => {
                        accessor.with(|mut store| request_copy::for_reused_instance(&mut job.request, store.data_mut()));
                        working.push(answer(job));
                    }
                    None => open = false,
                },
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
        () = deserted(&load, linger_max) => {
            instances.note_linger_timeout(linger_max);
            Ok(())
        }
    };
    answers.end(ended.is_ok());
    if let Err(error) = &ended {
        instances.note_failure(error);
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

/// Waits until an instance has had no client for so long. It takes up to twice that time to notice, and costs a busy
/// instance no more than a look now and then.
async fn deserted(load: &Load, max: Duration) {
    let mut last = None;
    loop {
        sleep(max).await;
        let taken = load.taken.load(Ordering::Relaxed);
        let now = (load.clients.load(Ordering::Relaxed) == 0).then_some(taken);
        if now.is_some() && now == last {
            return;
        }
        last = now;
    }
}
