//! Runs SQLite as a coroutine within the guest's task.
//!
//! SQLite's callbacks suspend the coroutine when its time slice is over and when it has to wait for a disk or a lock.
//! To the engine this looks like any other future: its time is charged to the container, which can be throttled, and a
//! short statement needs no other thread. Once a statement has run for a while or handles a large value, it is
//! expensive, and each of its further slices runs on one of the container's [`Threads`](super::threads::Threads).
//!
//! A coroutine may resume on another thread. That is sound because connections are opened without a mutex, SQLite holds
//! none of its global mutexes in the callbacks that suspend, and thread-local storage is read only in [`current`] and
//! [`Context::enter`].

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::ptr::null;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use corosensei::stack::{DefaultStack, Stack};
use corosensei::{Coroutine, CoroutineResult, Yielder};
use dhow_host::Charge;
use tokio::sync::oneshot;

use super::Error;
use super::container::Container;
use super::database::{Database, Raw};
use super::heap::Heap;
use super::names::{Access, Name};
use super::place::{Found, Place};
use super::rules::Rules;

/// How long a statement computes, in total, before it counts as expensive.
const CHEAP_MAX: Duration = Duration::from_millis(2);
/// How long an expensive statement computes before it yields.
const SLICE: Duration = Duration::from_millis(10);
/// How long a slice may go on after the statement's deadline. Beyond it, the connection is closed.
const GRACE: Duration = Duration::from_secs(2);
/// Address space for a connection's stack. The heap refuses allocations long before it is used up.
const STACK_BYTES: usize = 8 << 20;

type Wait = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The state of a connection that SQLite's callbacks use.
pub(super) struct Context {
    pub(super) container: Arc<Container>,
    /// The databases that SQLite has opened, from the connection's own on.
    places: RefCell<Vec<Weak<Place>>>,
    /// The database that SQLite is about to open.
    pub(super) opening: RefCell<Option<Found>>,
    /// The directory of relative file names.
    pub(super) working_dir: RefCell<Arc<str>>,
    /// Set to end the current statement.
    pub(super) interrupted: Arc<AtomicBool>,
    pub(super) heap: Heap,
    pub(super) rules: Rules,
    /// An empty in-memory database with SQLite's original functions.
    pub(super) builtins: RefCell<Option<Raw>>,
    /// The reason that a callback failed, which SQLite's error codes cannot express.
    reason: Cell<Option<String>>,
    /// The current statement runs on the container's threads.
    is_expensive: Cell<bool>,
    timeout: Duration,
    deadline: Cell<Instant>,
    slice_end: Cell<Instant>,
    /// The connection is being closed. Nothing may suspend or touch a file any more, as if its process had been killed:
    /// the next connection rolls back what is unfinished.
    abandoned: AtomicBool,
    /// Null outside the coroutine.
    yielder: Cell<*const Yielder<(), Wait>>,
    stack_base: usize,
}

// SAFETY: all references belong to one `Connection` and its coroutine, which run on one thread at a time. While
// that is one of the container's threads, the guest's task uses only the atomic fields and the fields that never change.
unsafe impl Send for Context {}
// SAFETY: as above.
unsafe impl Sync for Context {}

thread_local! {
    static CURRENT: Cell<*const Context> = const { Cell::new(null()) };
}

/// The context of the connection that this thread runs. It must not be kept beyond the callback that asks for it.
// Inlining would let the compiler reuse the thread-local's address after a suspension.
#[inline(never)]
pub(super) fn current<'a>() -> Option<&'a Context> {
    // SAFETY: `enter` sets it only while the context is borrowed.
    unsafe { CURRENT.get().as_ref() }
}

/// The same for callers that fail without one.
pub(super) fn context<'a>() -> io::Result<&'a Context> {
    current().ok_or_else(closed)
}

pub(super) fn closed() -> io::Error {
    io::Error::other("the connection is closed")
}

impl Context {
    /// Finds a further database for the connection.
    pub(super) fn find(&self, name: Name, access: Access) -> Result<Found, Error> {
        self.wait_for(self.container.clone().find(name, access, self.heap.charge()))?
    }

    pub(super) fn add_place(&self, place: &Rc<Place>) {
        let mut places = self.places.borrow_mut();
        places.retain(|place| place.strong_count() > 0);
        places.push(Rc::downgrade(place));
    }

    /// Returns the open databases, from the connection's own on.
    pub(super) fn places(&self) -> Vec<Rc<Place>> {
        self.places.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the connection's database, if the current statement cannot have read another.
    pub(super) fn only_place(&self) -> Option<Rc<Place>> {
        if let [place] = &self.places.borrow()[..] { place.upgrade() } else { None }
    }

    /// Makes this the current context during `work`, which must return on the same thread.
    #[inline(never)]
    pub(super) fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Restore(*const Context);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0);
            }
        }
        let _restore = Restore(CURRENT.replace(self));
        work()
    }

    pub(super) fn abandon(&self) {
        self.abandoned.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::Relaxed)
    }

    pub(super) fn explain(&self, reason: String) {
        self.reason.set(Some(reason));
    }

    pub(super) fn take_reason(&self) -> Option<String> {
        self.reason.take()
    }

    /// Gives the next statement the full timeout.
    pub(super) fn restart_clock(&self) {
        self.deadline.set(Instant::now() + self.timeout);
    }

    /// The bytes of the coroutine's stack that are in use.
    pub(super) fn stack_depth(&self) -> usize {
        let here = 0u8;
        if self.yielder.get().is_null() { 0 } else { self.stack_base.saturating_sub((&raw const here).addr()) }
    }

    /// Yields if the time slice is over. Returns `false` if the statement must stop.
    pub(super) fn checkpoint(&self) -> bool {
        let now = Instant::now();
        if now >= self.slice_end.get() {
            self.wait(tokio::task::yield_now());
        }
        let late = now >= self.deadline.get();
        if late {
            self.explain(self.timeout_message());
        }
        !late && !self.is_abandoned() && !self.interrupted.load(Ordering::Relaxed)
    }

    fn timeout_message(&self) -> String {
        format!("the statement did not finish within {:?}: see `DHOW_SQLITE_TIMEOUT`", self.timeout)
    }

    /// Moves the rest of the statement off the threads that containers share. Returns `false` if it must stop.
    pub(super) fn leave_shared_thread(&self) -> bool {
        if !self.is_expensive.replace(true) {
            self.wait(std::future::ready(()));
        }
        !self.is_abandoned()
    }

    pub(super) fn has_own_thread(&self) -> bool {
        self.is_expensive.get() && !self.is_abandoned()
    }

    /// Suspends SQLite until `future` has its result. Fails if the connection is abandoned.
    pub(super) fn wait_for<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, mut receiver) = oneshot::channel();
        self.wait(async { _ = sender.send(future.await) });
        receiver.try_recv().ok().filter(|_| !self.is_abandoned()).ok_or_else(closed)
    }

    /// Suspends SQLite until `future` is ready, or the connection is abandoned.
    pub(super) fn wait(&self, future: impl Future<Output = ()> + Send + 'static) {
        // SAFETY: it is set only while the coroutine runs, and lives on its stack.
        if let Some(yielder) = unsafe { self.yielder.get().as_ref() }
            && !self.is_abandoned()
        {
            yielder.suspend(Box::pin(future));
        }
    }
}

/// A database with the stack that it runs on. It is closed if a call is dropped before it finishes.
pub(super) struct Connection(Option<(Box<Database>, DefaultStack)>);

// SAFETY: the stack is plain memory, and an SQLite connection may move between threads.
unsafe impl Send for Connection {}

impl Connection {
    /// A connection whose database is not open yet.
    pub(super) fn new(container: Arc<Container>, charge: Charge, timeout: Duration) -> Result<Self, Error> {
        let stack = DefaultStack::new(STACK_BYTES)?;
        let now = Instant::now();
        let context = Context {
            working_dir: container.working_dir.clone().into(),
            container,
            places: RefCell::default(),
            opening: RefCell::default(),
            interrupted: Arc::default(),
            heap: Heap::new(charge),
            rules: Rules::default(),
            builtins: RefCell::default(),
            reason: Cell::default(),
            is_expensive: Cell::new(false),
            timeout,
            deadline: Cell::new(now),
            slice_end: Cell::new(now),
            abandoned: AtomicBool::new(false),
            yielder: Cell::new(null()),
            stack_base: stack.base().get(),
        };
        Ok(Self(Some((Box::new(Database::new(Arc::new(context))), stack))))
    }

    pub(super) fn database(&mut self) -> Option<&mut Database> {
        self.0.as_mut().map(|(database, _)| &mut **database)
    }

    pub(super) async fn run<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Database) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let mut resumed = Instant::now();
        let mut cheap_left = CHEAP_MAX;
        let mut running = self.start(resumed, work)?;
        let mut step = running.resume(resumed + cheap_left);
        loop {
            let wait = match step {
                Step::Wait(wait) => wait,
                Step::Done(connection, result) => {
                    *self = connection;
                    return result;
                }
            };
            cheap_left = cheap_left.saturating_sub(resumed.elapsed());
            wait.await;
            resumed = Instant::now();
            if cheap_left.is_zero() || running.context.is_expensive.get() {
                // Boxing keeps the future of a cheap statement small.
                (running, step) = Box::pin(running.resume_on_own_thread()).await?;
            } else {
                step = running.resume(resumed + cheap_left);
            }
        }
    }

    fn start<T: 'static>(
        &mut self,
        now: Instant,
        work: impl FnOnce(&mut Database) -> T + 'static,
    ) -> Result<Running<T>, Error> {
        let (mut database, stack) = self.0.take().ok_or(Error::InvalidConnection)?;
        let context = database.context.clone();
        context.deadline.set(now + context.timeout);
        context.is_expensive.set(false);
        context.take_reason();
        context.interrupted.store(false, Ordering::Relaxed);
        context.places.borrow_mut().retain(|place| place.strong_count() > 0);
        let coroutine = Coroutine::with_stack(stack, move |yielder, ()| {
            database.context.yielder.set(yielder);
            let result = work(&mut database);
            database.context.opening.take();
            database.context.yielder.set(null());
            database.context.heap.trim();
            (database, result)
        });
        Ok(Running { coroutine: Some(coroutine), context })
    }
}

type Finished<T> = (Box<Database>, T);

enum Step<T> {
    Wait(Wait),
    Done(Connection, T),
}

struct Running<T> {
    coroutine: Option<Coroutine<(), Wait, Finished<T>, DefaultStack>>,
    context: Arc<Context>,
}

// SAFETY: see the module's documentation. `run` requires that the work and its result are `Send`.
unsafe impl<T: Send> Send for Running<T> {}

impl<T> Running<T> {
    fn resume(&mut self, slice_end: Instant) -> Step<T> {
        let coroutine = self.coroutine.as_mut().expect("a finished coroutine is not resumed");
        self.context.slice_end.set(slice_end);
        match self.context.enter(|| coroutine.resume(())) {
            CoroutineResult::Yield(wait) => Step::Wait(wait),
            CoroutineResult::Return((database, result)) => {
                let parts = self.coroutine.take().map(|coroutine| (database, coroutine.into_stack()));
                Step::Done(Connection(parts), result)
            }
        }
    }
}

impl<T: Send + 'static> Running<T> {
    async fn resume_on_own_thread(mut self) -> Result<(Self, Step<T>), Error> {
        /// Tells a slice that nobody waits for it any more.
        struct Abandon(Option<Arc<Context>>);
        impl Drop for Abandon {
            fn drop(&mut self) {
                self.0.take().inspect(|context| context.abandon());
            }
        }
        let context = self.context.clone();
        context.is_expensive.set(true);
        let mut abandon = Abandon(Some(context.clone()));
        let deadline = context.deadline.get().max(Instant::now());
        let slice = move || {
            let step = self.resume(Instant::now() + SLICE);
            (self, step)
        };
        let resumed = context.container.threads.run(deadline + GRACE, slice).await?;
        let resumed = resumed.ok_or_else(|| Error::Io(context.timeout_message()))?;
        abandon.0 = None;
        Ok(resumed)
    }
}

impl<T> Drop for Running<T> {
    /// C frames cannot be unwound, so SQLite runs on until it notices that all its callbacks fail.
    fn drop(&mut self) {
        if self.coroutine.as_ref().is_some_and(|coroutine| !coroutine.done()) {
            self.context.abandon();
            while let Step::Wait(_) = self.resume(Instant::now()) {}
        }
    }
}
