//! Runs an embedder's code where it cannot stall or crash the node.
//!
//! Each poll of its futures, and each drop of its values, is a job for a blocking thread. Code that blocks then costs
//! one thread, and a future that waits costs none. The runtimes belong to the process and are never shut down, so that
//! clean-up outlasts a dropped node, and a thread that hangs delays neither a node's stop nor the program's exit.
//!
//! An embedder's code can still stall its whole runtime, by blocking in a task that it spawns. So the node's own devices,
//! and the tasks that order and time the clean-ups, have another [`Pool`].

use std::cell::Cell;
use std::io;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use dhow_tasks::{Blocking, BoxFuture, Shares, boxed};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::call::CallFailure;
use super::data::Data;

/// The blocking threads of a pool. Idle ones end after 10 s.
pub(super) const THREADS_MAX: usize = 256;
/// The time limit of a destructor, a clean-up or a health check.
pub(crate) const CHORE_MAX: Duration = Duration::from_secs(5);

/// Selects the runtime in which a driver's code runs.
#[derive(Clone, Copy)]
pub(super) enum Pool {
    Embedder,
    Node,
}

struct Threads {
    runtime: Runtime,
    /// Half of the threads, so that destructors that hang leave the rest to calls. Further ones wait.
    destructors: Shares,
}

static EMBEDDER: LazyLock<io::Result<Threads>> = LazyLock::new(|| Pool::Embedder.build("dhow-drivers"));
static NODE: LazyLock<io::Result<Threads>> = LazyLock::new(|| Pool::Node.build("dhow-devices"));

thread_local! {
    /// The pool of the values and clean-ups that this thread creates.
    static CURRENT: Cell<Pool> = const { Cell::new(Pool::Embedder) };
}

/// Starts the runtimes, if they do not run yet.
pub(super) fn start() -> Result<(), String> {
    let started = EMBEDDER.as_ref().and(NODE.as_ref());
    started.map(drop).map_err(|error| format!("starting the threads of the interfaces failed: {error}"))
}

/// Runs a task that neither polls nor drops a driver's code itself.
pub(super) fn spawn_chore(chore: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    Pool::Node.threads().runtime.spawn(boxed(chore))
}

impl Pool {
    fn build(self, name: &str) -> io::Result<Threads> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .max_blocking_threads(THREADS_MAX)
            .thread_name(name)
            .on_thread_start(move || CURRENT.set(self))
            .enable_all()
            .build()?;
        Ok(Threads { runtime, destructors: Shares::new(THREADS_MAX / 2) })
    }

    fn threads(self) -> &'static Threads {
        let threads = match self {
            Self::Embedder => &EMBEDDER,
            Self::Node => &NODE,
        };
        threads.as_ref().expect("a node with drivers has started their runtimes")
    }

    fn spawn_blocking<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
        let _entered = self.threads().runtime.enter();
        dhow_tasks::spawn_blocking(work)
    }
}

/// A value of the embedder, which is dropped on a blocking thread.
pub struct Offloaded<T: Send + 'static> {
    /// `None` only once it has been taken.
    value: Option<T>,
    pool: Pool,
    /// Tells a [`Scope`](super::scope::Scope) that the value still exists.
    pub(super) user: Option<watch::Receiver<()>>,
}

impl<T: Send + 'static> Offloaded<T> {
    /// Wraps a value of the driver that runs on this thread.
    pub(crate) fn new(value: T) -> Self {
        Self::in_pool(CURRENT.get(), value)
    }

    pub(super) fn in_pool(pool: Pool, value: T) -> Self {
        Self { value: Some(value), pool, user: None }
    }

    pub(crate) fn get_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("taking the value consumes the wrapper")
    }

    pub(super) fn into_inner(mut self) -> T {
        self.value.take().expect("taking the value consumes the wrapper")
    }

    /// Drops the value, and waits for that within [`CHORE_MAX`].
    pub(crate) async fn discard(mut self) {
        if let Some(dropped) = self.begin_drop()
            && tokio::time::timeout(CHORE_MAX, dropped).await.is_err()
        {
            tracing::warn!("a destructor of an interface did not return in time");
        }
    }

    fn begin_drop(&mut self) -> Option<JoinHandle<()>> {
        let held = (self.value.take()?, self.user.take());
        let pool = self.pool;
        Some(spawn_chore(async move {
            let share = pool.threads().destructors.wait("").await;
            let _ended = pool.spawn_blocking(move || drop((held, share))).await;
        }))
    }
}

impl<T: Send + 'static> Drop for Offloaded<T> {
    fn drop(&mut self) {
        self.begin_drop();
    }
}

/// A future of the embedder.
pub(crate) type Work = Offloaded<BoxFuture<'static, Data>>;

/// Runs a future on `owner`'s share of `threads`. A poll that hangs keeps its share beyond the timeout.
pub(super) async fn run(
    work: Work,
    threads: &Shares,
    owner: &str,
    timeout: Option<Duration>,
) -> Result<Data, CallFailure> {
    let polled = poll_to_end(work, threads, owner);
    match timeout {
        Some(limit) => tokio::time::timeout(limit, polled).await.unwrap_or(Err(CallFailure::TimedOut(limit))),
        None => polled.await,
    }
}

async fn poll_to_end(mut work: Work, threads: &Shares, owner: &str) -> Result<Data, CallFailure> {
    let woken = Arc::new(Woken(Notify::new()));
    loop {
        let share = threads.wait(owner).await;
        let waker = Waker::from(woken.clone());
        let polled = work.pool.spawn_blocking(move || {
            let _share = share;
            match work.get_mut().as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(data) => {
                    drop(work.into_inner());
                    Ok(data)
                }
                Poll::Pending => Err(work),
            }
        });
        match polled.await.map_err(|_| CallFailure::Panicked)? {
            Ok(data) => return Ok(data),
            Err(pending) => work = pending,
        }
        woken.0.notified().await;
    }
}

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}
