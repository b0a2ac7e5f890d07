//! Work that a worker thread does when it has run out of tasks, just before it sleeps.
//!
//! A link to another node uses this to send what the worker's tasks have written. Their writes share packets, and no
//! other thread has to wake up for them.

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;
use tokio::runtime::Handle;

/// Work that can be deferred. It must be short, and must not panic.
pub trait Deferred: Send + Sync {
    /// Does the work.
    fn run(self: Arc<Self>);
}

struct Worker {
    runtime: Handle,
    /// Holds each piece of work once.
    deferred: RefCell<Vec<Arc<dyn Deferred>>>,
    is_parking: Cell<bool>,
}

/// Maximum pieces of work that wait for one thread. A worker that never sleeps would keep them all, so more are refused.
const DEFERRED_MAX: usize = 32;

thread_local! {
    /// Set on the threads that call [`before_park`].
    static WORKER: OnceCell<Worker> = const { OnceCell::new() };
}

/// Runs the deferred work of this thread. Pass it to Tokio's `Builder::on_thread_park`.
pub fn before_park() {
    WORKER.with(|worker| {
        let worker = worker.get_or_init(|| Worker {
            runtime: Handle::current(),
            deferred: RefCell::default(),
            is_parking: Cell::default(),
        });
        let next = || worker.deferred.borrow_mut().pop();
        worker.is_parking.set(true);
        while let Some(work) = next() {
            work.run();
        }
        worker.is_parking.set(false);
    });
}

/// Defers work until this thread is idle, which on a busy one may be never. Returns false if the thread refuses it.
pub fn defer<T: Deferred + 'static>(work: &Arc<T>) -> bool {
    let deferred = with_worker(|worker| {
        let mut deferred = worker.deferred.borrow_mut();
        if deferred.iter().any(|known| std::ptr::addr_eq(Arc::as_ptr(known), Arc::as_ptr(work))) {
            return true;
        }
        let has_room = deferred.len() < DEFERRED_MAX;
        deferred.extend(has_room.then(|| work.clone() as Arc<dyn Deferred>));
        has_room
    });
    deferred.unwrap_or(false)
}

/// Returns the runtime of this thread, if it is a worker that runs deferred work.
pub(crate) fn runtime() -> Option<Handle> {
    with_worker(|worker| worker.runtime.clone())
}

/// Returns the runtime of this thread while it runs deferred work.
pub fn parking_runtime() -> Option<Handle> {
    with_worker(|worker| worker.is_parking.get().then(|| worker.runtime.clone())).flatten()
}

fn with_worker<T>(read: impl FnOnce(&Worker) -> T) -> Option<T> {
    WORKER.try_with(|worker| worker.get().map(read)).ok().flatten()
}
