//! Shares the process's file descriptors among namespaces and the client addresses of the Ingress proxy.
//!
//! Files and sockets draw on one pool, because the shares of separate pools would add up to more than the limit.

use dhow_tasks::{Share, Shares};
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use std::fs::File;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Weak};
use std::time::{Duration, Instant};

/// The shortest list of files that is searched for closed ones without need.
const SWEEP_MIN: usize = 64;
/// The part of the pool that a namespace's mounts leave of its share, for the files and sockets of its running Pods.
const WORKING_DIVISOR: usize = 16;
/// The shortest time between two warnings about refusals.
const WARN_EVERY: Duration = Duration::from_secs(60);

static IS_SPLIT: AtomicBool = AtomicBool::new(false);
static POOL: LazyLock<Pool> = LazyLock::new(|| Pool::new(pool_size()));

/// A connection's place among those through the node's ports, and its descriptor.
pub(crate) type PortPermit = Box<[Share; 2]>;

struct Pool {
    shares: Shares,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Nothing reports that a guest's file has been closed, so its share is freed by a sweep.
    files: Vec<(Weak<File>, Share)>,
    /// Their number after the last sweep.
    open: usize,
    /// Until then a refusal causes no sweep, so that a flood of them takes a tenth of a thread at most.
    swept_until: Option<Instant>,
    warned: Option<Instant>,
}

/// The process's limit of open files.
pub fn open_files_max() -> usize {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(1 << 30) as usize
}

/// The descriptors in the pool. An eighth of the limit is left for the node itself.
pub fn pool_size() -> usize {
    open_files_max() / 8 * if IS_SPLIT.load(Ordering::Relaxed) { 4 } else { 7 }
}

/// Gives half of the limit to an API server in this process, which leaves an eighth of the whole unused by connections.
/// Call it before the server or a node starts.
pub fn split_with_server() {
    IS_SPLIT.store(true, Ordering::Relaxed);
}

/// The descriptors that an API server in this process may count on.
pub fn server_files_max() -> usize {
    open_files_max() - if IS_SPLIT.load(Ordering::Relaxed) { pool_size() } else { 0 }
}

/// Takes descriptors, unless their owner has used up its share. The node's log reports that.
pub fn take(owner: &str, count: usize) -> Option<Share> {
    POOL.take(owner, count)
}

/// Tells whether an owner could keep so many more descriptors for a container's lifetime, and still open files.
pub fn has_room_to_keep(owner: &str, count: usize) -> bool {
    POOL.has_room(owner, count + pool_size() / WORKING_DIVISOR)
}

/// The message for an owner that got no descriptors.
pub fn refusal(owner: &str) -> String {
    POOL.refusal(owner)
}

/// Keeps a share until the file is closed.
pub fn hold(share: Share, file: &Arc<File>) {
    // The list is the node's, so the guest whose call grows it does not pay.
    // SAFETY: changing the list suspends no coroutine.
    unsafe { dhow_heap::with_owner(None, || POOL.hold(share, file)) };
}

impl Pool {
    fn new(size: usize) -> Self {
        Self { shares: Shares::new(size), state: Mutex::default() }
    }

    fn take(&self, owner: &str, count: usize) -> Option<Share> {
        // One request could otherwise take all that is free.
        let take = || self.shares.take_many(owner, count).filter(|_| count == 1 || self.shares.take(owner).is_some());
        take().or_else(|| {
            let mut state = self.state.lock();
            let now = Instant::now();
            state.sweep_if_due(now);
            let share = take();
            if share.is_none() && state.warned.is_none_or(|at| at + WARN_EVERY <= now) {
                state.warned = Some(now);
                tracing::warn!(why = self.refusal(owner), "refused a file or socket");
            }
            share
        })
    }

    fn has_room(&self, owner: &str, count: usize) -> bool {
        self.shares.has_room(owner, count) || {
            self.state.lock().sweep_if_due(Instant::now());
            self.shares.has_room(owner, count)
        }
    }

    fn refusal(&self, owner: &str) -> String {
        format!("{}; raise the agent's limit of open files", self.shares.refusal(owner, "open files and sockets"))
    }

    fn hold(&self, share: Share, file: &Arc<File>) {
        let mut state = self.state.lock();
        if state.files.len() >= SWEEP_MIN.max(2 * state.open) {
            state.sweep();
        }
        state.files.push((Arc::downgrade(file), share));
    }
}

impl State {
    fn sweep_if_due(&mut self, now: Instant) {
        if self.swept_until.is_none_or(|until| until <= now) {
            self.sweep();
            self.swept_until = Some(now + now.elapsed() * 10);
        }
    }

    fn sweep(&mut self) {
        self.files.retain(|(file, _)| file.strong_count() > 0);
        self.open = self.files.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_has_room_for_what_it_could_take() {
        let pool = Pool::new(100);
        let _held = pool.take("a", 60).unwrap();
        for (owner, room) in [("a", 15), ("b", 30)] {
            assert!(pool.has_room(owner, room) && !pool.has_room(owner, room + 1), "{owner}");
            assert_eq!(std::iter::from_fn(|| pool.take(owner, 1)).collect::<Vec<_>>().len(), room, "{owner}");
        }
    }

    #[test]
    fn a_file_counts_until_it_is_closed() {
        let pool = Pool::new(100);
        let open = || Arc::new(File::open("/dev/null").unwrap());
        assert!(pool.take("a", 100).is_none());
        let kept = open();
        (0..74).for_each(|_| pool.hold(pool.take("a", 1).unwrap(), &kept));
        pool.hold(pool.take("a", 1).unwrap(), &open());
        pool.state.lock().swept_until = None;
        let _last = pool.take("a", 1).expect("one file is closed");
        assert!(pool.take("a", 1).is_none() && pool.take("b", 1).is_some());
    }
}
