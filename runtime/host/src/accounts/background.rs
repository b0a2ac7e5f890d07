//! Attributes work on other tasks and threads to the container that causes it: its CPU time, and its namespace's share of
//! the threads for files.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::ptr::NonNull;
use std::sync::{Arc, LazyLock};
use std::task::{Poll, ready};
use std::time::Duration;

use dhow_tasks::{Share, Shares, boxed, spawn_blocking};
use tokio::sync::oneshot;
use tokio::time::sleep;

const GENERAL_THREADS: usize = 32;
const CONCURRENT_THREADS: usize = 16;
/// Threads for guests' file operations. A slow disk fills them and then makes guests wait, not the node.
pub const FILE_THREADS_MAX: usize = GENERAL_THREADS + CONCURRENT_THREADS;

pub(crate) static GENERAL: LazyLock<Shares> = LazyLock::new(|| Shares::new(GENERAL_THREADS));
/// For the calls of WASI 0.3. They are not polled during a blocking call of their guest, which must not wait for them.
pub(crate) static CONCURRENT: LazyLock<Shares> = LazyLock::new(|| Shares::new(CONCURRENT_THREADS));

tokio::task_local! {
    /// The share of the innermost [`in_turn`].
    static TURN: Option<Arc<Share>>;
}

/// The container that pays for work. The engine implements it.
pub trait Sponsor: Send + Sync {
    /// Returns its namespace, unless it has file threads of its own.
    fn file_owner(&self) -> Option<&str>;

    /// Runs `work` and charges its CPU time. Returns how long the container must then pause.
    fn pay_for(&self, work: &mut dyn FnMut()) -> Option<Duration>;
}

/// Returns a sponsor on demand, so that a poll without background work changes no reference count.
type Lender<'a> = &'a (dyn Fn() -> Arc<dyn Sponsor> + 'a);

thread_local! {
    /// Points to the [`Lender`] of the innermost [`with_sponsor`].
    static CURRENT: Cell<Option<NonNull<()>>> = const { Cell::new(None) };
}

/// Sets the sponsor of the background work that `work` starts. The caller charges for `work` itself.
///
/// # Safety
///
/// `work` may run a guest, but must not suspend the one that it is called from.
pub unsafe fn with_sponsor<T>(lender: Lender<'_>, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<NonNull<()>>);

    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }

    let _restore = Restore(CURRENT.replace(Some(NonNull::from(&lender).cast())));
    work()
}

// A guest moves between threads, so the thread-local's address must not be reused by the caller.
#[inline(never)]
fn current() -> Option<Arc<dyn Sponsor>> {
    // SAFETY: the pointer is set only while `with_sponsor`, whose argument it points to, is running on this thread.
    CURRENT.get().map(|lender| unsafe { lender.cast::<Lender<'_>>().read() }).map(|lender| lender())
}

/// Makes the current container pay for the memory and CPU time of a future that another task will poll.
pub fn sponsored<F: Future>(future: F) -> impl Future<Output = F::Output> {
    metered(dhow_heap::inherit(future))
}

/// The same for only its CPU time. This is for work that outlives the instance that starts it, such as a subscription.
pub fn metered<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let sponsor = current();
    let mut future = Box::pin(future);
    async move {
        let Some(sponsor) = sponsor else { return future.await };
        let mut pause = pin!(None::<tokio::time::Sleep>);
        poll_fn(|cx| {
            if current().is_some() {
                // The guest's own poll is metered already.
                return future.as_mut().poll(cx);
            }
            if let Some(pause) = pause.as_mut().as_pin_mut() {
                ready!(pause.poll(cx));
            }
            let mut polled = Poll::Pending;
            // SAFETY: a poll that waits returns, and suspends no guest.
            let mut poll = || polled = unsafe { with_sponsor(&|| sponsor.clone(), || future.as_mut().poll(cx)) };
            let owed = sponsor.pay_for(&mut poll);
            pause.set(owed.map(sleep));
            polled
        })
        .await
    }
}

/// Runs a future that uses one file thread at a time, within the current namespace's share of `threads`.
pub(crate) async fn in_turn<F: Future>(threads: &Shares, operation: F) -> F::Output {
    let sponsor = current();
    let share = match sponsor.as_ref().and_then(|sponsor| sponsor.file_owner()) {
        Some(owner) => Some(Arc::new(threads.wait(owner).await)),
        None => None,
    };
    TURN.scope(share, operation).await
}

/// Makes the work of an operation [`in_turn`] keep that turn until it ends, even if the operation is dropped first.
/// Otherwise a namespace could start and abandon slow calls until they hold all threads.
pub(crate) fn keeping_turn<T, W: FnOnce() -> T>(work: W) -> impl FnOnce() -> T + use<T, W> {
    let turn = TURN.try_with(Clone::clone).ok();
    move || {
        let _turn = turn;
        work()
    }
}

/// The result of [`spawn_file_work`], or an error if it panicked. Dropping it cancels work that has not started.
pub type FileWork<T> = oneshot::Receiver<T>;

/// Runs `work` on a file thread in the current namespace's turn, whether or not its result is polled.
pub fn spawn_file_work<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> FileWork<T> {
    let (done, result) = oneshot::channel();
    start(Box::new(move || {
        if !done.is_closed() {
            done.send(work()).ok();
        }
    }));
    result
}

fn start(work: Box<dyn FnOnce() + Send>) {
    let Some(sponsor) = current() else { return drop(spawn_blocking(work)) };
    let payer = sponsor.clone();
    let mut work = Some(work);
    let run = move |share: Option<Share>| {
        drop(spawn_blocking(move || {
            // The guest pauses for it before it starts more.
            payer.pay_for(&mut || work.take().into_iter().for_each(|work| work()));
            drop(share);
        }));
    };
    let Some(owner) = sponsor.file_owner() else { return run(None) };
    if let Some(share) = GENERAL.take(owner) {
        return run(Some(share));
    }
    let owner = owner.to_owned();
    tokio::spawn(boxed(dhow_heap::inherit(async move {
        let share = GENERAL.wait(&owner).await;
        run(Some(share));
    })));
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    const PAUSE: Duration = Duration::from_secs(1);

    struct Namespace(&'static str, AtomicU32);

    impl Sponsor for Namespace {
        fn file_owner(&self) -> Option<&str> {
            Some(self.0)
        }

        fn pay_for(&self, work: &mut dyn FnMut()) -> Option<Duration> {
            self.1.fetch_add(1, Ordering::Relaxed);
            work();
            Some(PAUSE)
        }
    }

    fn of<T>(namespace: &Arc<Namespace>, work: impl FnOnce() -> T) -> T {
        // SAFETY: these tests run no guest.
        unsafe { with_sponsor(&|| namespace.clone() as Arc<dyn Sponsor>, work) }
    }

    #[tokio::test]
    async fn a_backlog_of_file_work_leaves_threads_for_other_namespaces() {
        let [a, b] = ["a", "b"].map(|name| Arc::new(Namespace(name, AtomicU32::new(0))));
        let block = |_| {
            let (release, released) = oneshot::channel::<()>();
            (release, of(&a, || spawn_file_work(move || released.blocking_recv().is_err())))
        };
        let (releases, results): (Vec<_>, Vec<_>) = (0..100).map(block).unzip();
        assert_eq!(of(&b, || spawn_file_work(|| GENERAL.held("a"))).await, Ok(24));
        drop(releases);
        for result in results {
            assert_eq!(result.await, Ok(true));
        }
        assert_eq!(a.1.load(Ordering::Relaxed), 100);
    }

    #[tokio::test]
    async fn an_abandoned_operation_keeps_its_turn_while_its_work_runs() {
        let threads = Shares::new(4);
        let a = Arc::new(Namespace("a", AtomicU32::new(0)));
        let mut work = None;
        let operation = in_turn(&threads, async {
            work = Some(keeping_turn(|| {}));
            std::future::pending::<()>().await;
        });
        assert!(of(&a, || futures_util::FutureExt::now_or_never(operation)).is_none());
        assert_eq!(threads.held("a"), 1);
        work.unwrap()();
        assert_eq!(threads.held("a"), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_background_task_pauses_for_what_its_container_owes() {
        let a = Arc::new(Namespace("a", AtomicU32::new(0)));
        let began = tokio::time::Instant::now();
        of(&a, || sponsored(tokio::task::yield_now())).await;
        assert_eq!((a.1.load(Ordering::Relaxed), began.elapsed().as_secs()), (2, PAUSE.as_secs()));
    }
}
