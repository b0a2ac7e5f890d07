//! Owned tasks, ordered shutdown, failing duties ([`Duties`]), pools that tenants share ([`Shares`]), and the wall
//! clock ([`now`]).
//!
//! Every task that an I/O crate spawns belongs to a [`Tasks`] group; none is detached. To stop, a group signals its
//! tasks ([`Stop`]), waits until a deadline, then aborts and logs those still running. The owner stops its groups one
//! at a time, in the order that it chooses.
//!
//! Invariants: a panic ends only its task, and is a failing duty until the group starts another task of that kind.

mod clock;
mod duties;
mod erased;
mod fair_queue;
mod shares;

pub use clock::now;
pub use duties::Duties;
pub use erased::{Blocking, BoxFuture, boxed, spawn_blocking};
pub use fair_queue::FairQueue;
pub use shares::{Share, Shares};

use parking_lot::Mutex;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// A group of tasks with one owner.
#[derive(Clone)]
pub struct Tasks {
    inner: Arc<Inner>,
}

struct Inner {
    name: &'static str,
    duties: Duties,
    stop: watch::Sender<bool>,
    running: Mutex<Vec<(&'static str, JoinHandle<()>)>>,
}

/// Finished handles are swept out when the list has grown by this many since the last sweep.
const SWEEP_AT: usize = 64;

/// Tells a task when to end. Cheap to clone.
#[derive(Clone)]
pub struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Waits until the group is told to stop, or its owner is gone.
    pub async fn stopped(&self) {
        let mut receiver = self.0.clone();
        // An error means that the owner was dropped, which is a stop as well.
        let _ended = receiver.wait_for(|stopped| *stopped).await;
    }

    /// Whether the group has been told to stop.
    pub fn is_stopped(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }

    /// Runs `work` until it ends (`Some`) or the group stops (`None`).
    pub async fn or<F: Future>(&self, work: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            () = self.stopped() => None,
            output = work => Some(output),
        }
    }
}

impl Tasks {
    /// A new group; `name` appears in warnings.
    pub fn new(name: &'static str) -> Self {
        Self::with_duties(name, Duties::default())
    }

    /// Creates a group that records the panics of its tasks in `duties`.
    pub fn with_duties(name: &'static str, duties: Duties) -> Self {
        Self { inner: Arc::new(Inner { name, duties, stop: watch::Sender::new(false), running: Mutex::default() }) }
    }

    /// Returns the record in which the group's tasks report their failures.
    pub fn duties(&self) -> &Duties {
        &self.inner.duties
    }

    /// What the group's tasks watch to know when to end.
    pub fn stop_token(&self) -> Stop {
        Stop(self.inner.stop.subscribe())
    }

    /// Starts a task of the given kind on the current tokio runtime.
    pub fn spawn<F>(&self, kind: &'static str, work: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.start(kind, Box::pin(work));
    }

    /// All kinds of work are of one type for tokio, which makes 5 KB of code for each type that it is given.
    fn start(&self, kind: &'static str, work: BoxFuture<'static, ()>) {
        let duties = self.inner.duties.clone();
        duties.clear(kind);
        let inner = tokio::spawn(work);
        let abort = AbortOnDrop(inner.abort_handle());
        let handle = tokio::spawn(async move {
            let _abort = abort;
            if let Err(err) = inner.await
                && err.is_panic()
            {
                duties.report(kind, Err::<(), _>("its task panicked; restart the process, and report this bug"));
            }
        });
        let mut running = self.inner.running.lock();
        if running.len() >= SWEEP_AT && running.len().is_power_of_two() {
            running.retain(|(_, handle)| !handle.is_finished());
        }
        running.push((kind, handle));
    }

    /// Tells the tasks to end without waiting for them.
    pub fn signal(&self) {
        self.inner.stop.send_replace(true);
    }

    /// Tells the tasks to end, waits for them until `deadline` is over, then aborts the late ones and names them.
    pub async fn stop(&self, deadline: Duration) {
        self.signal();
        let end = tokio::time::Instant::now() + deadline;
        loop {
            let next = self.inner.running.lock().pop();
            let Some((kind, mut handle)) = next else { return };
            if tokio::time::timeout_at(end, &mut handle).await.is_err() {
                tracing::warn!(group = self.inner.name, kind, "task did not stop before the deadline");
                handle.abort();
            }
        }
    }
}

/// Ends the task that does the work when the task that watches it is aborted.
struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[tokio::test]
    async fn a_panic_is_a_failure_until_a_task_of_its_kind_starts() {
        let tasks = Tasks::new("test");
        let is_failing = || tasks.duties().failing_at(tokio::time::Instant::now() + Duration::from_secs(60)).len() == 1;
        tasks.spawn("duty", async { panic!("on purpose") });
        tasks.stop(Duration::from_secs(60)).await;
        tasks.spawn("other", async {});
        assert!(is_failing());
        tasks.spawn("duty", async {});
        assert!(!is_failing());
    }

    #[tokio::test]
    async fn stop_waits_for_the_willing_and_aborts_the_late() {
        let tasks = Tasks::new("test");
        let ended = Arc::new(AtomicBool::new(false));
        let stop = tasks.stop_token();
        let seen = ended.clone();
        tasks.spawn("willing", async move {
            stop.stopped().await;
            seen.store(true, Ordering::SeqCst);
        });
        let dropped = Arc::new(AtomicBool::new(false));
        struct Flag(Arc<AtomicBool>);
        impl Drop for Flag {
            fn drop(&mut self) {
                self.0.store(true, Ordering::SeqCst);
            }
        }
        let flag = Flag(dropped.clone());
        tasks.spawn("late", async move {
            let _flag = flag;
            std::future::pending::<()>().await;
        });
        tasks.spawn("panics", async { panic!("on purpose") });
        tasks.stop(Duration::from_millis(50)).await;
        assert!(ended.load(Ordering::SeqCst));
        while !dropped.load(Ordering::SeqCst) {
            tokio::task::yield_now().await;
        }
    }
}
