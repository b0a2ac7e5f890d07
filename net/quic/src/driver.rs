//! Lets the thread that writes to a Pod's stream send the packets itself.
//!
//! quinn sends from the task of a connection, which every write wakes. Waking a thread takes longer than a small request,
//! so a worker that has written polls that task's future itself when it runs out of other work. All that its tasks have
//! written until then shares packets. The task stays responsible: it handles input and timers, sends bulk data, and
//! steps in for a worker that stays busy. Workers never poll a link that has carried no Pod's stream, such as the one by
//! which a node counts as alive.

use dhow_switch::idle::{self, Deferred};
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep};

/// Unsent writes at which the task is woken, so that the peer can begin while this node goes on writing.
const WRITES_MAX: usize = 200;
/// Unsent bytes at which the task is woken. Encrypting more takes longer than waking it.
const BYTES_MAX: usize = 16 * 1024;
/// Interval at which the task sends what busy workers have deferred. Its timer runs only while they write.
const BACKSTOP: Duration = Duration::from_millis(1);
/// Maximum polls of one [`run_here`]. The futures' own tasks do the rest.
const POLLS_MAX: usize = 8;

pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

thread_local! {
    /// Set during a write whose caller decides who sends.
    static IS_WRITING: Cell<bool> = const { Cell::new(false) };
    /// The futures that were woken during [`run_here`].
    static WOKEN: RefCell<Option<VecDeque<Arc<Driver>>>> = const { RefCell::new(None) };
}

/// Calls `wake`, and polls the shared futures that it wakes on this thread, and those that they wake in turn.
pub(crate) fn run_here(wake: impl FnOnce()) {
    WOKEN.set(Some(VecDeque::new()));
    wake();
    let next = || WOKEN.with_borrow_mut(|woken| woken.as_mut()?.pop_front());
    std::iter::from_fn(next).take(POLLS_MAX).for_each(Deferred::run);
    WOKEN.take().into_iter().flatten().for_each(|driver| driver.wake_task());
}

/// One of quinn's futures, which its task and writers can poll.
pub(crate) struct Driver {
    /// `None` once it has ended.
    future: Mutex<Option<Task>>,
    /// Set if the future has been woken since its last poll.
    is_due: AtomicBool,
    /// Set if [`run_here`] may poll the future.
    is_shared: AtomicBool,
    task: Mutex<Option<Waker>>,
    /// The runtime of the task, which also has the future's timers.
    runtime: Handle,
    /// Writes and bytes since the last poll.
    writes: AtomicUsize,
    bytes: AtomicUsize,
    /// Set if a write was deferred since the task last looked.
    has_deferred: AtomicBool,
    /// Set while the task looks at intervals.
    is_watched: AtomicBool,
}

impl Driver {
    /// Runs a future as a task of a runtime.
    pub(crate) fn spawn(future: Task, runtime: Handle) -> Arc<Driver> {
        let driver = Arc::new(Driver {
            future: Mutex::new(Some(future)),
            is_due: AtomicBool::new(true),
            is_shared: AtomicBool::new(false),
            task: Mutex::default(),
            runtime,
            writes: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            has_deferred: AtomicBool::new(false),
            is_watched: AtomicBool::new(false),
        });
        let waker = Waker::from(driver.clone());
        driver.runtime.spawn(DriverTask { driver: driver.clone(), waker, timer: None, has_yielded: false });
        driver
    }

    /// Lets [`run_here`] poll the future from now on.
    pub(crate) fn share(&self) {
        self.is_shared.store(true, Ordering::Relaxed);
    }

    /// Calls `write`, which passes up to `len` bytes of a Pod to the connection, and arranges for them to be sent.
    pub(crate) fn write<T>(self: &Arc<Self>, len: usize, write: impl FnOnce() -> T) -> T {
        let written = without_waking(write);
        if !self.is_due.load(Ordering::SeqCst) {
            return written;
        }
        let writes = self.writes.fetch_add(1, Ordering::Relaxed) + 1;
        let bytes = self.bytes.fetch_add(len, Ordering::Relaxed) + len;
        if writes < WRITES_MAX && bytes < BYTES_MAX && idle::defer(self) {
            self.has_deferred.store(true, Ordering::SeqCst);
            if !self.is_watched.swap(true, Ordering::SeqCst) {
                self.wake_task();
            }
        } else {
            self.wake_task();
        }
        written
    }

    /// Calls `write` and wakes the task. quinn would not, if a deferred write has already used its waker.
    pub(crate) fn write_now<T>(&self, write: impl FnOnce() -> T) -> T {
        let written = without_waking(write);
        if self.is_due.load(Ordering::SeqCst) {
            self.writes.fetch_add(1, Ordering::Relaxed);
            self.wake_task();
        }
        written
    }

    fn wake_task(&self) {
        let task = self.task.lock().take();
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Polls the future if it has been woken.
    fn poll(&self, waker: &Waker) -> Poll<()> {
        if !self.is_due.load(Ordering::SeqCst) {
            return Poll::Pending;
        }
        let mut slot = self.future.lock();
        // Out of its place during the poll, so that a panic ends it.
        let Some(mut future) = slot.take() else { return Poll::Ready(()) };
        if self.is_due.swap(false, Ordering::SeqCst) {
            self.writes.store(0, Ordering::Relaxed);
            self.bytes.store(0, Ordering::Relaxed);
            if future.as_mut().poll(&mut Context::from_waker(waker)).is_ready() {
                return Poll::Ready(());
            }
        }
        *slot = Some(future);
        Poll::Pending
    }
}

impl Deferred for Driver {
    fn run(self: Arc<Self>) {
        if !self.is_due.load(Ordering::SeqCst) {
            return;
        }
        let _runtime = self.runtime.enter();
        let waker = Waker::from(self.clone());
        if !matches!(catch_unwind(AssertUnwindSafe(|| self.poll(&waker))), Ok(Poll::Pending)) {
            // The task finds the future gone, and ends.
            self.is_due.store(true, Ordering::SeqCst);
            self.wake_task();
        }
    }
}

impl Wake for Driver {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_due.store(true, Ordering::SeqCst);
        let collect = |woken: &RefCell<Option<VecDeque<_>>>| {
            let mut woken = woken.borrow_mut();
            let Some(woken) = woken.as_mut() else { return false };
            if !woken.iter().any(|known| Arc::ptr_eq(known, self)) {
                woken.push_back(self.clone());
            }
            true
        };
        if !IS_WRITING.get() && (!self.is_shared.load(Ordering::Relaxed) || WOKEN.try_with(collect) != Ok(true)) {
            self.wake_task();
        }
    }
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").finish_non_exhaustive()
    }
}

/// Calls `write`, which only marks its connection's driver as due.
fn without_waking<T>(write: impl FnOnce() -> T) -> T {
    struct Scope;
    impl Drop for Scope {
        fn drop(&mut self) {
            IS_WRITING.set(false);
        }
    }
    IS_WRITING.set(true);
    let _scope = Scope;
    write()
}

/// The task of a [`Driver`]. The future ends with it.
struct DriverTask {
    driver: Arc<Driver>,
    /// The waker of the future.
    waker: Waker,
    timer: Option<Pin<Box<Sleep>>>,
    has_yielded: bool,
}

impl DriverTask {
    /// Keeps a timer running for as long as writers defer their packets.
    fn watch(&mut self, cx: &mut Context<'_>) {
        let driver = &self.driver;
        while driver.is_watched.load(Ordering::SeqCst) {
            let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(BACKSTOP)));
            if timer.as_mut().poll(cx).is_pending() {
                return;
            }
            if driver.has_deferred.swap(false, Ordering::SeqCst) {
                timer.as_mut().reset(Instant::now() + BACKSTOP);
            } else {
                // A writer that still saw the flag has written before the poll that follows.
                driver.is_watched.store(false, Ordering::SeqCst);
                self.timer = None;
            }
        }
    }
}

impl Future for DriverTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.has_yielded = !self.has_yielded;
        if self.has_yielded && self.driver.writes.load(Ordering::Relaxed) > 0 {
            // The writes of all ready tasks then share packets. A task that woke itself instead would pass those that
            // other threads have woken.
            ready!(pin!(yield_now()).poll(cx));
        }
        self.has_yielded = false;
        *self.driver.task.lock() = Some(cx.waker().clone());
        self.watch(cx);
        self.driver.poll(&self.waker)
    }
}

impl Drop for DriverTask {
    fn drop(&mut self) {
        // The future holds its waker, and so the driver.
        let future = self.driver.future.lock().take();
        drop(future);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    /// Returns a driver that has had its first poll, and a message for each later one.
    async fn driver() -> (Arc<Driver>, UnboundedReceiver<()>) {
        let (polled, mut polls) = unbounded_channel();
        let future = poll_fn(move |_| {
            polled.send(()).unwrap();
            Poll::Pending
        });
        let driver = Driver::spawn(Box::pin(future), Handle::current());
        polls.recv().await;
        (driver, polls)
    }

    #[tokio::test]
    async fn a_link_without_pods_is_polled_only_by_its_own_task() {
        let (control, mut of_control) = driver().await;
        let (pods, of_pods) = driver().await;
        pods.share();
        run_here(|| [control, pods].into_iter().for_each(Wake::wake));
        assert_eq!((of_control.len(), of_pods.len()), (0, 1));
        of_control.recv().await.unwrap();
    }

    #[tokio::test]
    async fn the_backstop_sends_a_deferred_write_and_then_stops() {
        let (driver, mut polls) = driver().await;
        // This thread takes deferred work from now on, and never does it.
        idle::before_park();
        driver.write(1, || driver.wake_by_ref());
        assert!(driver.is_watched.load(Ordering::SeqCst));
        polls.recv().await;
        driver.write(1, || driver.wake_by_ref());
        polls.recv().await;
        let stopped = async {
            while driver.is_watched.load(Ordering::SeqCst) {
                yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), stopped).await.expect("an idle link keeps a timer");
    }

    #[tokio::test]
    async fn other_writes_do_not_wait_behind_a_deferred_one() {
        let (driver, _polls) = driver().await;
        without_waking(|| driver.wake_by_ref());
        assert!(driver.task.lock().is_some());
        // quinn has used its waker, so this write wakes nothing itself.
        driver.write_now(|| ());
        assert!(driver.task.lock().is_none(), "the task was not woken");
    }
}
