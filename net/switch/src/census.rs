//! Bounds the buffers of all connections of a node, wherever they are: in pipes, links, the kernel or a server.
//!
//! A connection is listed once, with the namespace that it counts for. A background task measures the list, and resets
//! connections if the sum exceeds the budget. Reads and writes do no accounting, so the sum can overshoot between passes.

mod plan;
mod socket;
#[cfg(test)]
mod tests;

use crate::stream::{Breaker, Stream};
use crate::switch::Switch;
use parking_lot::Mutex;
use socket::WeakSocket;
use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The owner of the node's own connections, such as probes. No namespace can have this name.
pub(crate) const NODE: &str = "(node)";
/// The budget is a quarter of the node's memory, but at least this.
const BUDGET_BYTES_MIN: u64 = 64 << 20;
/// The state of a connection without any buffers.
const CONNECTION_BYTES: u64 = 2048;
/// By default, Linux gives TCP about 9 % of the memory. With this weight, the budget is reached first.
const KERNEL_WEIGHT: u64 = 3;
/// Fewer connections are not measured, so that an idle node does not wake up.
const MEASURED_MIN: usize = 16;
/// The shortest pause between passes.
const PAUSE_MIN: Duration = Duration::from_millis(200);
/// The longest one. Up to it, passes take a fiftieth of one thread.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The shortest time between two warnings about resets.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The connections of one node.
#[derive(Default)]
pub(crate) struct Census {
    /// Without one, nothing is listed.
    budget: OnceLock<u64>,
    list: Mutex<List>,
    crowded: Notify,
}

#[derive(Default)]
struct List {
    entries: BTreeMap<Key, Entry>,
    /// Their number when closed connections were last removed.
    open: usize,
    warned: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    /// The entry's weak pointer keeps the address from being reused.
    Memory(usize),
    Socket(RawFd),
}

#[derive(Clone)]
struct Entry {
    owner: Arc<str>,
    transport: Transport,
    gauge: BufferGauge,
}

#[derive(Clone)]
enum Transport {
    Stream(Breaker),
    Socket(WeakSocket),
}

/// The bytes that a server or relay holds for one connection. They count until that is closed.
#[derive(Clone, Debug, Default)]
pub struct BufferGauge(Arc<AtomicU64>);

/// A listed host socket. It stays listed until it is closed, whether or not this is kept.
pub struct CountedSocket {
    census: Arc<Census>,
    socket: Option<WeakSocket>,
    gauge: BufferGauge,
}

impl Switch {
    /// Starts to bound the buffers of new connections, for a node with this much memory.
    pub fn limit_buffers(&self, memory_bytes: u64) {
        if self.census().budget.set((memory_bytes / 4).max(BUDGET_BYTES_MIN)).is_ok() {
            self.spawn(self.census().clone().run());
        }
    }

    /// Counts a connection that the node has made for the namespace that it serves.
    pub fn count_stream(&self, stream: &Stream, namespace: &str) {
        self.census().add(&stream.breaker(), namespace);
    }

    /// Counts the kernel's buffers of a socket for `owner`, and `bytes` that the caller holds for it.
    pub fn count_socket(&self, socket: &impl AsRawFd, owner: &str, bytes: usize) -> CountedSocket {
        let census = self.census().clone();
        let socket = WeakSocket::new(socket.as_raw_fd());
        let counted = CountedSocket { census, socket, gauge: BufferGauge::default() };
        counted.gauge.add(bytes);
        if let Some(socket) = socket {
            counted.census.insert(Key::Socket(socket.fd), owner, Transport::Socket(socket), Some(&counted.gauge));
        }
        counted
    }
}

impl CountedSocket {
    /// Counts it for another owner from now on.
    pub fn assign(&self, owner: &str) {
        if let Some(socket) = self.socket
            && let Some(entry) = self.census.list.lock().entries.get_mut(&Key::Socket(socket.fd))
            && entry.gauge.is(&self.gauge)
        {
            entry.owner = owner.into();
        }
    }
}

impl BufferGauge {
    pub fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Takes back bytes that were added.
    pub fn remove(&self, bytes: usize) {
        self.0.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Census {
    /// Lists one end of a stream. A pipe counts for the end that is listed last, which is its caller's.
    pub(crate) fn add(&self, stream: &Breaker, owner: &str) {
        if let Some(key) = Key::of(stream) {
            self.insert(key, owner, Transport::Stream(stream.clone()), None);
        }
    }

    pub(crate) fn gauge(&self, stream: &Breaker) -> Option<BufferGauge> {
        let key = Key::of(stream)?;
        self.list.lock().entries.get(&key).map(|entry| entry.gauge.clone())
    }

    fn insert(&self, key: Key, owner: &str, transport: Transport, gauge: Option<&BufferGauge>) {
        if self.budget.get().is_none() {
            return;
        }
        // The list is the node's, so the guest whose call grows it does not pay.
        // SAFETY: changing the list suspends no coroutine.
        let len = unsafe {
            dhow_heap::with_owner(None, || {
                let mut list = self.list.lock();
                // A weak pointer keeps its allocation, which counts toward a container's socket buffers.
                if list.entries.len() >= 2 * list.open.max(MEASURED_MIN) {
                    list.entries.retain(|_, entry| !entry.transport.is_dropped());
                    list.open = list.entries.len();
                }
                let other_end = list.entries.get(&key).filter(|_| matches!(key, Key::Memory(_)));
                let gauge = gauge.or(other_end.map(|entry| &entry.gauge)).cloned().unwrap_or_default();
                list.entries.insert(key, Entry { owner: owner.into(), transport, gauge });
                list.entries.len()
            })
        };
        if len == MEASURED_MIN {
            self.crowded.notify_one();
        }
    }

    async fn run(self: Arc<Self>) {
        loop {
            while self.list.lock().entries.len() < MEASURED_MIN {
                self.crowded.notified().await;
            }
            let census = self.clone();
            let began = Instant::now();
            if let Err(error) = dhow_tasks::spawn_blocking(move || census.pass()).await {
                tracing::error!(%error, "measuring connection buffers failed");
            }
            tokio::time::sleep((began.elapsed() * 50).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Measures all connections, forgets the closed ones, and resets those that do not fit.
    fn pass(&self) {
        let Some(&budget) = self.budget.get() else { return };
        let entries: Vec<(Key, Entry)> = self.list.lock().entries.iter().map(|(key, it)| (*key, it.clone())).collect();
        let sizes: Vec<(&str, u64)> = entries.iter().map(|(_, it)| (&*it.owner, it.bytes().unwrap_or(0))).collect();
        let resets = plan::plan_resets(&sizes, budget);
        resets.iter().for_each(|index| entries[*index].1.transport.reset());
        let closed = (0..sizes.len()).filter(|index| sizes[*index].1 == 0);
        let mut list = self.list.lock();
        for (key, entry) in closed.chain(resets.iter().copied()).map(|index| &entries[index]) {
            // A new socket may have the same descriptor by now.
            if list.entries.get(key).is_some_and(|current| current.gauge.is(&entry.gauge)) {
                list.entries.remove(key);
            }
        }
        list.open = list.entries.len();
        if let Some(first) = resets.first()
            && list.warned.is_none_or(|at| at.elapsed() >= WARN_EVERY)
        {
            list.warned = Some(Instant::now());
            drop(list);
            let owner = sizes[*first].0;
            let connections = resets.len();
            let limit_mib = budget >> 20;
            tracing::warn!(owner, connections, limit_mib, "reset connections: their buffers exceed the node's limit");
        }
    }
}

impl Key {
    fn of(stream: &Breaker) -> Option<Self> {
        Some(match stream {
            Breaker::Pipe(pipe) => Self::Memory(pipe.as_ptr().addr()),
            Breaker::Remote(remote) => Self::Memory(remote.as_ptr().addr()),
            Breaker::Host(socket) => Self::Socket(socket.upgrade()?.fd()),
        })
    }
}

impl Entry {
    /// Returns `None` if the connection is closed.
    fn bytes(&self) -> Option<u64> {
        let queued = match &self.transport {
            Transport::Stream(Breaker::Pipe(pipe)) => pipe.upgrade()?.queued_bytes() as u64,
            Transport::Stream(Breaker::Remote(remote)) => remote.upgrade()?.queued_bytes() as u64,
            Transport::Stream(Breaker::Host(socket)) => {
                let socket = socket.upgrade()?;
                socket.queued_bytes() as u64 + KERNEL_WEIGHT * socket::kernel_bytes(socket.fd()).unwrap_or(0)
            }
            Transport::Socket(socket) => KERNEL_WEIGHT * socket.bytes()?,
        };
        Some(CONNECTION_BYTES + queued + self.gauge.0.load(Ordering::Relaxed))
    }
}

impl Transport {
    /// Whether it is known to be closed, without a system call.
    fn is_dropped(&self) -> bool {
        match self {
            Self::Stream(Breaker::Pipe(pipe)) => pipe.strong_count() == 0,
            Self::Stream(Breaker::Remote(remote)) => remote.strong_count() == 0,
            Self::Stream(Breaker::Host(socket)) => socket.strong_count() == 0,
            Self::Socket(_) => false,
        }
    }

    fn reset(&self) {
        match self {
            Self::Stream(stream) => stream.reset(),
            Self::Socket(socket) => socket.reset(),
        }
    }
}
