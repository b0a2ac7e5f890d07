//! Runs the time slices of expensive statements on threads of their own.
//!
//! SQLite reports no progress during a sort or within one expression, which can take minutes on large values. No thread
//! that other containers share may be held for that long. If the guest stops waiting, the thread becomes an orphan: it
//! runs at the lowest priority until SQLite next checks whether to stop.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use dhow_host::add_delegated_cpu_ns;
use parking_lot::Mutex;
use rustix::process::{Pid, getpid, getpriority_process, setpriority_process};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{sleep, timeout_at};

use super::Error;

/// Threads of a container. Its other expensive statements take turns.
const THREADS_MAX: usize = 4;
/// Orphans of a namespace, beyond which its expensive statements wait. Restarting Pods thus cannot accumulate them.
const ORPHANS_MAX: usize = 4;
const ORPHANS_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The threads have the priority of the engine's slow lane.
const NICER: i32 = 5;
const NICEST: i32 = 19;

/// The ID of a thread, which it clears before it exits.
type ThreadId = Mutex<Option<Pid>>;

/// The orphans of the process, by namespace.
static ORPHANS: Mutex<Vec<(Arc<str>, Weak<ThreadId>)>> = Mutex::new(Vec::new());

/// The threads of one container.
pub(super) struct Threads {
    namespace: Arc<str>,
    slots: Arc<Semaphore>,
    /// Processor time that has not been charged to the container yet.
    owed_ns: Arc<AtomicU64>,
}

impl Threads {
    #[expect(clippy::disallowed_methods, reason = "one for each container")]
    pub(super) fn new(namespace: &str) -> Self {
        Self { namespace: namespace.into(), slots: Arc::new(Semaphore::new(THREADS_MAX)), owed_ns: Arc::default() }
    }

    /// Returns `None` if `work` has not finished by the deadline.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<Option<T>, Error> {
        let slot = async {
            while self.orphans() >= ORPHANS_MAX {
                sleep(ORPHANS_POLL_INTERVAL).await;
            }
            self.slots.clone().acquire_owned().await
        };
        let Ok(Ok(slot)) = timeout_at(deadline.into(), slot).await else {
            return Err(Error::Io("timed out waiting for other expensive statements to end".to_owned()));
        };
        let (sender, receiver) = oneshot::channel();
        let id = Arc::<ThreadId>::default();
        let owed_ns = self.owed_ns.clone();
        let mut waiting = Waiting { namespace: &self.namespace, thread: Some(Arc::downgrade(&id)) };
        let owner = dhow_heap::Owner::current();
        std::thread::Builder::new().name("dhow-sqlite".to_owned()).spawn(move || {
            let _slot = slot;
            // A thread inherits the priority of the one that starts it, which may have been lowered already.
            getpriority_process(Some(getpid())).and_then(|nice| setpriority_process(None, nice + NICER)).ok();
            // SAFETY: this system call has no arguments and cannot fail.
            *id.lock() = Pid::from_raw(unsafe { libc::syscall(libc::SYS_gettid) } as i32);
            // SAFETY: this new thread calls it from no coroutine.
            let result = unsafe { dhow_heap::with_owner(owner.as_ref(), work) };
            let spent = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
            owed_ns.fetch_add(spent.as_nanos() as u64, Ordering::Relaxed);
            sender.send(result).ok();
            *id.lock() = None;
        })?;
        let result = timeout_at(deadline.into(), receiver).await.ok().and_then(Result::ok);
        if result.is_some() {
            waiting.thread = None;
        }
        add_delegated_cpu_ns(self.owed_ns.swap(0, Ordering::Relaxed));
        Ok(result)
    }

    fn orphans(&self) -> usize {
        let mut orphans = ORPHANS.lock();
        orphans.retain(|(_, thread)| thread.strong_count() > 0);
        orphans.iter().filter(|(namespace, _)| *namespace == self.namespace).count()
    }
}

/// Runs the blocking part of a destructor. A statement's own thread has no runtime, but may block.
pub(super) fn clean_up(work: impl FnOnce() + Send + 'static) {
    if tokio::runtime::Handle::try_current().is_err() {
        return work();
    }
    let mut work = CleanUp(Some(Box::new(work)));
    drop(dhow_tasks::spawn_blocking(move || work.run()));
}

/// Work that gets its own thread if it is dropped, which a runtime that is shutting down does with its tasks.
struct CleanUp(Option<Box<dyn FnOnce() + Send>>);

impl CleanUp {
    fn run(&mut self) {
        self.0.take().into_iter().for_each(|work| work());
    }
}

impl Drop for CleanUp {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.0.take().map(|work| std::thread::Builder::new().spawn(work)) {
            tracing::warn!(%error, "starting a thread to close a database failed");
        }
    }
}

/// Dropping it makes its thread an orphan.
struct Waiting<'a> {
    namespace: &'a Arc<str>,
    thread: Option<Weak<ThreadId>>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take().and_then(|thread| thread.upgrade()) else { return };
        ORPHANS.lock().push((self.namespace.clone(), Arc::downgrade(&thread)));
        // The lock keeps the thread from exiting, after which its ID could be reused.
        let id = thread.lock();
        if id.is_some() {
            setpriority_process(*id, NICEST).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clean_up_runs_after_its_runtime_has_shut_down() {
        let handle = tokio::runtime::Builder::new_current_thread().build().unwrap().handle().clone();
        let _entered = handle.enter();
        let (done, wait) = std::sync::mpsc::channel();
        clean_up(move || done.send(()).unwrap());
        wait.recv().unwrap();
    }

    fn after(millis: u64) -> Instant {
        Instant::now() + Duration::from_millis(millis)
    }

    #[tokio::test]
    async fn orphans_hold_up_only_their_own_namespace_and_only_until_they_end() {
        let mut releases = Vec::new();
        for _ in 0..ORPHANS_MAX {
            let (release, released) = std::sync::mpsc::channel::<()>();
            releases.push(release);
            assert!(Threads::new("a").run(after(20), move || released.recv()).await.unwrap().is_none());
        }
        assert!(Threads::new("a").run(after(50), || ()).await.is_err());
        assert_eq!(Threads::new("b").run(after(60_000), || 1).await.unwrap(), Some(1));
        drop(releases);
        assert_eq!(Threads::new("a").run(after(60_000), || 1).await.unwrap(), Some(1));
    }
}
