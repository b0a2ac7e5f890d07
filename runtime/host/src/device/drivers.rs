//! Runs an embedder's code where it cannot stall or crash the node.
//!
//! Each poll of its futures, and each drop of its values, is a job for a blocking thread. Code that blocks then costs
//! one thread, and a future that waits costs none. The runtime belongs to the process and is never shut down, so that
//! clean-up outlasts a dropped node, and a thread that hangs delays neither a node's stop nor the program's exit.

use std::io;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use dhow_tasks::{Blocking, BoxFuture, Shares};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, watch};

use super::call::CallFailure;
use super::data::Data;

/// The threads of all drivers. Idle ones end after 10 s.
const THREADS_MAX: usize = 256;
/// The time limit of a destructor, a clean-up or a health check.
pub(crate) const CHORE_MAX: Duration = Duration::from_secs(5);

static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).max_blocking_threads(THREADS_MAX).thread_name("dhow-drivers").enable_all().build()
});

/// Starts the runtime, if it does not run yet.
pub(super) fn start() -> Result<(), String> {
    RUNTIME.as_ref().map(drop).map_err(|error| format!("starting the threads of the interfaces failed: {error}"))
}

pub(super) fn runtime() -> &'static Runtime {
    RUNTIME.as_ref().expect("a node with drivers has started their runtime")
}

fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    let _entered = runtime().enter();
    dhow_tasks::spawn_blocking(work)
}

/// A value of the embedder, which is dropped on a blocking thread.
pub struct Offloaded<T: Send + 'static> {
    /// `None` only once it has been taken.
    value: Option<T>,
    /// Tells a [`Scope`](super::scope::Scope) that the value still exists.
    pub(super) user: Option<watch::Receiver<()>>,
}

impl<T: Send + 'static> Offloaded<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Some(value), user: None }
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

    fn begin_drop(&mut self) -> Option<Blocking<()>> {
        let held = (self.value.take()?, self.user.take());
        Some(spawn_blocking(move || drop(held)))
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
        let polled = spawn_blocking(move || {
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
