//! Counts the memory of a container's guests, and enforces the limits of the container, its pod and the node.

mod calls;
mod charge;
mod host;
mod idle;
mod pages;

use std::iter;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use dhow_health::phrase::Phrase;
use dhow_heap::{Kind, Owner};
use dhow_runtime_contract::MemoryInUse;
use parking_lot::Mutex;
use tokio::sync::{Notify, SetOnce};
use wasmtime::ResourceLimiterAsync;

pub use calls::HeldByHost;
pub use charge::{Charge, Purpose};
use host::{Budget, HostMemory};
pub use idle::IdleInstances;
pub use pages::{Pages, written_bytes};

/// Bytes that one table element takes in this host.
const TABLE_ELEMENT_BYTES: u64 = size_of::<usize>() as u64;
/// What the node does not count of each Store: a program of Rust or C declares a memory of one or two MiB and touches some ten
/// KiB of it, so that ten thousand of them have room where what they declare would not.
const UNCOUNTED_BYTES: u64 = 2 << 20;
/// The polling interval of a request that waits for host memory. The allocator wakes no task.
const HOST_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a shortage of host memory counts. Every stalled response checks for one within this time.
const SHORTAGE_LASTS: Duration = Duration::from_secs(2);

/// Core instances that one Store may have. A component is a handful of them, a composed one some dozens; each costs the
/// host memory that is not the guest's own. Beyond it the program cannot be started.
const INSTANCES_MAX: usize = 256;
/// Linear memories that one Store may have. Each reserves 4 GiB of the 128 TiB of addresses that the node has, and takes
/// two of its mappings.
const MEMORIES_MAX: usize = 32;
/// Tables that one Store may have, each with host memory of its own.
const TABLES_MAX: usize = 256;

/// A guest wanted more memory than its container may have. It traps with this, as a process meets the OOM killer: a
/// refusal that the guest could catch would leave many programs running in a state that nobody has tested.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("memory limit of {limit} bytes reached: {held} bytes in use, {wanted} more requested")]
pub struct OutOfMemory {
    /// The container's limit.
    pub limit: u64,
    /// What all its instances held.
    pub held: u64,
    /// What was asked for in addition.
    pub wanted: u64,
}

/// The node has not enough memory for all, and this container has to end for the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: the container was using {held} bytes, and its request is {request}", Phrase::NodeOutOfMemory)]
pub struct NodeOutOfMemory {
    /// What its instances held, with what they waited for.
    pub held: u64,
    /// What it asks for.
    pub request: u64,
}

/// The memory of all guests of a node. They live in one process, which the kernel would end with all of them if they took
/// more than the machine has.
///
/// When there is not enough, growing guests wait, and the container ends that is most over its request, as the kernel
/// chooses on a node of processes. Who keeps to its request thus loses nothing but a moment.
#[derive(Debug)]
pub struct NodeMemory {
    max: AtomicU64,
    /// What the containers hold beyond [`UNCOUNTED_BYTES`] for each Store, with what their guests wait for.
    held: AtomicU64,
    /// There is room again, or less is missing.
    freed: Notify,
    accounts: Mutex<Vec<Weak<MemoryAccount>>>,
    allows_results: AtomicBool,
}

impl Default for NodeMemory {
    fn default() -> Self {
        Self {
            max: AtomicU64::new(u64::MAX),
            held: AtomicU64::default(),
            freed: Notify::default(),
            accounts: Mutex::default(),
            allows_results: AtomicBool::default(),
        }
    }
}

impl NodeMemory {
    /// What all containers may hold together from now on.
    pub fn set_max(&self, bytes: u64) {
        self.max.store(bytes, Ordering::Relaxed);
        self.freed.notify_waiters();
    }

    /// Lets the host's copy of a [`Charge`], such as a query's result, exceed a container's limit. The node still counts it.
    pub fn allow_results(&self, is_allowed: bool) {
        self.allows_results.store(is_allowed, Ordering::Relaxed);
    }

    /// Returns the bytes that the containers may still take.
    pub fn spare(&self) -> u64 {
        self.max.load(Ordering::Relaxed).saturating_sub(self.held())
    }

    /// Bytes that count of what the containers hold now.
    pub fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    fn open(&self, account: &Arc<MemoryAccount>) {
        let mut accounts = self.accounts.lock();
        // Only when it would grow, so that a start costs the same however many there are.
        if accounts.len() == accounts.capacity() {
            accounts.retain(|account| account.strong_count() > 0);
            // Otherwise a table that stays nearly full would be swept at every start.
            let room = accounts.len() / 2;
            accounts.reserve(room);
        }
        accounts.push(Arc::downgrade(account));
    }

    /// Counts `bytes` at once, and waits until there is room for them.
    async fn take(&self, bytes: u64) {
        if bytes == 0 {
            return;
        }
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        if before.saturating_add(bytes) > self.max.load(Ordering::Relaxed) {
            self.room().await;
        }
    }

    /// Counts memory that cannot wait for room.
    fn take_now(&self, bytes: u64) {
        self.held.fetch_add(bytes, Ordering::Relaxed);
        self.reclaim_excess();
    }

    fn reclaim_excess(&self) {
        let missing = self.held().saturating_sub(self.max.load(Ordering::Relaxed));
        if missing > 0 {
            self.reclaim(missing);
        }
    }

    fn give_back(&self, bytes: u64) {
        if bytes == 0 {
            return;
        }
        let before = self.held.fetch_sub(bytes, Ordering::Relaxed);
        if before > self.max.load(Ordering::Relaxed) {
            self.freed.notify_waiters();
        }
    }

    async fn room(&self) {
        loop {
            let mut freed = pin!(self.freed.notified());
            freed.as_mut().enable();
            let missing = self.held().saturating_sub(self.max.load(Ordering::Relaxed));
            if missing == 0 {
                return;
            }
            self.reclaim(missing);
            freed.await;
        }
    }

    /// Has a container end, unless those that do so already give enough back.
    fn reclaim(&self, missing: u64) {
        let accounts = self.accounts.lock();
        let holders = accounts.iter().filter_map(Weak::upgrade).filter(|account| account.blamed() > 0);
        let (ending, going_on): (Vec<_>, Vec<_>) = holders.partition(|account| account.oom_kill.initialized());
        if ending.iter().map(|account| account.blamed()).sum::<u64>() >= missing {
            return;
        }
        let beyond = |account: &Arc<MemoryAccount>| i128::from(account.blamed()) - i128::from(account.request());
        if let Some(account) = going_on.iter().max_by_key(|account| beyond(account)) {
            let oom_kill = NodeOutOfMemory { held: account.blamed(), request: account.request() };
            // Nobody else sets it: the accounts are locked.
            account.oom_kill.set(oom_kill).ok();
        }
    }
}

/// More than anybody has.
const UNLIMITED: u64 = u64::MAX;

/// Memory that is counted within a limit: a container's, or what the containers of a pod have together.
#[derive(Debug)]
pub struct MemoryTally {
    /// [`UNLIMITED`], if there is none.
    limit: AtomicU64,
    held: AtomicU64,
    /// What of it is held by instances for which nobody waits: commands, which may run for long.
    lasting: AtomicU64,
    /// Less is held, or more may be.
    freed: Notify,
}

impl MemoryTally {
    /// An empty one.
    pub fn new(limit: Option<u64>) -> Self {
        let limit = AtomicU64::new(limit.unwrap_or(UNLIMITED));
        Self { limit, held: AtomicU64::default(), lasting: AtomicU64::default(), freed: Notify::default() }
    }

    /// Changes the limit, unless more than that is in use.
    pub fn set_limit(&self, limit: Option<u64>) -> Result<(), MemoryInUse> {
        let limit = limit.unwrap_or(UNLIMITED);
        let used = self.held();
        if self.limit.load(Ordering::Relaxed) == limit {
            return Ok(());
        }
        if limit < used {
            return Err(MemoryInUse { limit, used });
        }
        self.limit.store(limit, Ordering::Relaxed);
        self.freed.notify_waiters();
        Ok(())
    }

    fn limit(&self) -> Option<u64> {
        Some(self.limit.load(Ordering::Relaxed)).filter(|limit| *limit != UNLIMITED)
    }

    fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    /// Whether waiting for so much cannot help, because only commands hold something.
    fn is_stuck(&self, bytes: u64) -> bool {
        let held = self.held();
        held.saturating_add(bytes) > self.limit.load(Ordering::Relaxed) && held <= self.lasting.load(Ordering::Relaxed)
    }

    fn take(&self, bytes: u64) -> Result<(), OutOfMemory> {
        let before = self.held.fetch_add(bytes, Ordering::Relaxed);
        let limit = self.limit.load(Ordering::Relaxed);
        if before.saturating_add(bytes) > limit {
            self.held.fetch_sub(bytes, Ordering::Relaxed);
            return Err(OutOfMemory { limit, held: before, wanted: bytes });
        }
        Ok(())
    }

    fn give_back(&self, bytes: u64) {
        self.held.fetch_sub(bytes, Ordering::Relaxed);
        self.freed.notify_waiters();
    }
}

/// All memory of one container. It is the container's only account: what may exceed the limit has one of the fixed
/// [`Budget`]s within it.
#[derive(Debug)]
pub struct MemoryAccount {
    node: Arc<NodeMemory>,
    request: AtomicU64,
    own: MemoryTally,
    /// The bytes that the instances of [`Budget::Probes`] hold.
    probes: AtomicU64,
    /// The bytes that waiting instances have released, and need again to run.
    released: AtomicU64,
    /// The most that was held since [`Self::take_peak`].
    peak: AtomicU64,
    /// What all containers of its pod draw on, if that has a limit as a whole.
    pod: Option<Arc<MemoryTally>>,
    oom_kill: Box<SetOnce<NodeOutOfMemory>>,
    host: Mutex<Weak<HostMemory>>,
}

/// A container's memory request and limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemoryBounds {
    /// Who states only a limit requests as much.
    pub request: Option<u64>,
    /// The most that it may have, if that is not what the node has.
    pub limit: Option<u64>,
}

impl MemoryBounds {
    fn request(self) -> u64 {
        self.request.or(self.limit).unwrap_or(0)
    }
}

impl MemoryAccount {
    /// An empty account of a container of this node.
    pub(crate) fn new(node: &Arc<NodeMemory>, terms: MemoryBounds, pod: Option<Arc<MemoryTally>>) -> Arc<Self> {
        let account = Arc::new(Self {
            node: node.clone(),
            request: AtomicU64::new(terms.request()),
            own: MemoryTally::new(terms.limit),
            probes: AtomicU64::default(),
            released: AtomicU64::default(),
            peak: AtomicU64::default(),
            pod,
            oom_kill: Box::default(),
            host: Mutex::default(),
        });
        node.open(&account);
        account
    }

    /// The lower of the container's limit and its Pod's.
    pub fn effective_limit(&self) -> Option<u64> {
        self.tallies().filter_map(MemoryTally::limit).min()
    }

    /// Waits until the container must be killed because the node is out of memory.
    pub async fn wait_for_oom_kill(&self) {
        self.oom_kill.wait().await;
    }

    /// Returns the reason if the container must be killed.
    pub fn oom_kill(&self) -> Option<NodeOutOfMemory> {
        self.oom_kill.get().copied()
    }

    /// Sets the bounds for future allocations. A limit below current usage is rejected and nothing changes. A
    /// concurrent allocation is not taken into account, and the container keeps it.
    pub fn set_bounds(&self, terms: MemoryBounds) -> Result<(), MemoryInUse> {
        let limit = terms.limit.unwrap_or(UNLIMITED);
        let used = self.held();
        if limit < used {
            return Err(MemoryInUse { limit, used });
        }
        self.request.store(terms.request(), Ordering::Relaxed);
        self.own.limit.store(limit, Ordering::Relaxed);
        self.outer().freed.notify_waiters();
        Ok(())
    }

    /// Of the tallies that it draws on, the one that is told whatever is given back.
    fn outer(&self) -> &MemoryTally {
        self.pod.as_deref().unwrap_or(&self.own)
    }

    fn tallies(&self) -> impl Iterator<Item = &MemoryTally> {
        iter::once(&self.own).chain(self.pod.as_deref())
    }

    fn request(&self) -> u64 {
        self.request.load(Ordering::Relaxed)
    }

    /// The most that may be held.
    pub fn limit(&self) -> Option<u64> {
        self.own.limit()
    }

    /// Whether there is a most that may be held: its own, or that of its pod.
    pub fn is_limited(&self) -> bool {
        self.tallies().any(|tally| tally.limit().is_some())
    }

    /// Bytes that are held or set aside now.
    pub fn held(&self) -> u64 {
        self.own.held()
    }

    /// Returns all memory that the container uses: [`Self::held`], socket buffers and all other budgets.
    pub fn used(&self) -> u64 {
        self.host().map_or(0, |host| host.additional()) + self.held() + self.probes.load(Ordering::Relaxed)
    }

    /// Returns the most that was [held](Self::held) in the current interval.
    pub fn peak(&self) -> u64 {
        self.peak.load(Ordering::Relaxed)
    }

    /// Returns the peak, and starts a new interval.
    pub fn take_peak(&self) -> u64 {
        self.peak.swap(self.held(), Ordering::Relaxed)
    }

    /// Whether handlers hold so much host memory that clients could soon exhaust it.
    pub fn is_host_memory_scarce(&self) -> bool {
        self.host().is_some_and(|host| host.uncharged() > host.limit() / 4)
    }

    /// Whether host memory is scarce, and a new request has just needed it.
    pub fn is_host_memory_wanted(&self) -> bool {
        self.is_host_memory_scarce() && self.host().is_some_and(|host| host.was_short_within(SHORTAGE_LASTS))
    }

    /// Returns the bytes that are compared with its request when the node is out of memory. Peers can fill its socket
    /// buffers, so those are not added: that would let them make the container the node's victim.
    fn blamed(&self) -> u64 {
        let (others, sockets) = self.host().map_or((0, 0), |host| host.blamed());
        (self.held() + self.probes.load(Ordering::Relaxed) + others).max(sockets)
    }

    fn host(&self) -> Option<Arc<HostMemory>> {
        self.host.lock().upgrade()
    }

    /// A meter for one more instance that is expected to need `bytes`: waits until that much is free, or nothing is
    /// held any more but by commands (then waiting cannot help), and sets it aside.
    pub async fn meter(self: &Arc<Self>, bytes: u64) -> MemoryMeter {
        let host = HostMemory::of(self);
        let set_aside = self.set_aside(bytes, &host).await;
        let mut meter = MemoryMeter::empty(host, if self.is_limited() { Budget::Separate } else { Budget::Shared });
        meter.set_aside = set_aside;
        meter
    }

    /// A meter for an instance of the node's probes and hooks. Together those may hold the limit once more.
    pub fn probe_meter(self: &Arc<Self>) -> MemoryMeter {
        MemoryMeter::empty(HostMemory::of(self), Budget::Probes)
    }

    fn take_for_probe(&self, wanted: u64) -> Result<(), OutOfMemory> {
        let limit = self.effective_limit().unwrap_or(UNLIMITED);
        let add = |held: u64| held.checked_add(wanted).filter(|sum| *sum <= limit);
        let taken = self.probes.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        taken.map(drop).map_err(|held| OutOfMemory { limit, held, wanted })
    }

    async fn set_aside(&self, bytes: u64, host: &HostMemory) -> u64 {
        if bytes == 0 || !self.is_limited() {
            return 0;
        }
        loop {
            let mut freed = pin!(self.outer().freed.notified());
            freed.as_mut().enable();
            if self.waits_for_host_memory(bytes, host) {
                Box::pin(tokio::time::timeout(HOST_POLL_INTERVAL, freed)).await.ok();
                continue;
            }
            if self.leaves_room_to_wake(bytes, bytes) && self.take(bytes).is_ok() {
                return bytes;
            }
            if self.tallies().any(|tally| tally.is_stuck(bytes)) {
                return 0;
            }
            freed.await;
        }
    }

    /// Whether a waiting instance of `instance_bytes` could still run if the container held `more`.
    pub fn leaves_room_to_wake(&self, instance_bytes: u64, more: u64) -> bool {
        let needed = self.released.load(Ordering::Relaxed).min(instance_bytes);
        needed == 0 || self.tallies().all(|tally| tally.limit().is_none_or(|max| tally.held() + more + needed <= max))
    }

    /// Whether the host memory of handlers leaves no room for another instance. Some of it, such as idle connections,
    /// outlasts all requests, so a single instance may run until it takes the whole limit.
    fn waits_for_host_memory(&self, bytes: u64, host: &HostMemory) -> bool {
        let uncharged = host.uncharged();
        let limit = host.limit();
        let held = self.held();
        let has_instances = held > self.own.lasting.load(Ordering::Relaxed);
        let waits = uncharged > 0 && uncharged + if has_instances { held + bytes } else { 0 } > limit;
        // Near the limit, an instance can start but has no room for a large response.
        if waits || uncharged > limit / 4 * 3 {
            host.note_shortage();
        }
        waits
    }

    fn add_lasting(&self, bytes: u64) {
        for tally in self.tallies() {
            tally.lasting.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn remove_lasting(&self, bytes: u64) {
        for tally in self.tallies() {
            tally.lasting.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    fn take(&self, bytes: u64) -> Result<(), OutOfMemory> {
        self.own.take(bytes)?;
        if let Some(pod) = &self.pod
            && let Err(error) = pod.take(bytes)
        {
            // Not given back aloud: who waits for the pod would wake itself by trying.
            self.own.held.fetch_sub(bytes, Ordering::Relaxed);
            return Err(error);
        }
        // Only a new peak is written, so a steady load pays for no atomic update.
        let held = self.held();
        if held > self.peak() {
            self.peak.fetch_max(held, Ordering::Relaxed);
        }
        Ok(())
    }

    fn give_back(&self, bytes: u64) {
        self.tallies().for_each(|tally| tally.give_back(bytes));
    }
}

/// One Store's share of its container's account; given back when it is dropped.
#[derive(Debug)]
pub struct MemoryMeter {
    host: Arc<HostMemory>,
    budget: Budget,
    owner: Owner,
    /// Whether the last check found much host memory, so that the next one must notice if it has been freed.
    was_large: bool,
    /// Unfinished calls into the instance, and the stacks that `held` includes for them.
    stacks: u32,
    counted_stacks: u32,
    held: u64,
    /// Taken from the account and not used yet.
    set_aside: u64,
    /// The last growth that was allowed, to be undone if the host cannot deliver it.
    last: u64,
    /// Whether it is a command's.
    lasting: bool,
    pages: Option<Arc<Pages>>,
}

impl MemoryMeter {
    /// A command's meter, which holds nothing yet.
    pub fn new(account: Arc<MemoryAccount>) -> Self {
        let mut meter = Self::empty(HostMemory::of(&account), Budget::Shared);
        meter.lasting = true;
        meter
    }

    fn empty(host: Arc<HostMemory>, budget: Budget) -> Self {
        let owner = Owner::new(host.ledger(budget).clone(), Kind::Guest);
        Self {
            host,
            budget,
            owner,
            was_large: false,
            stacks: 0,
            counted_stacks: 0,
            held: 0,
            set_aside: 0,
            last: 0,
            lasting: false,
            pages: None,
        }
    }

    /// An empty meter on the same account, for a buffer that the host holds for this Store.
    pub fn for_buffer(&self) -> Self {
        let mut meter = Self::empty(self.host.clone(), self.budget);
        meter.lasting = self.lasting;
        meter
    }

    /// Bytes that this Store holds.
    pub fn held(&self) -> u64 {
        self.held
    }

    async fn grow(&mut self, bytes: u64) -> wasmtime::Result<bool> {
        // Host memory may have been freed since the last check. An excess is for the next check to report.
        self.host.settle(self.budget).ok();
        // All is counted before the wait for the node: a guest that is dropped during it gives back what it has not got yet.
        let counted = match self.take(bytes) {
            Err(_) if self.budget != Budget::Probes => Box::pin(self.take_from_idle(bytes)).await?,
            taken => taken?,
        };
        self.host.update_limits(self.budget);
        self.host.account.node.take(counted).await;
        Ok(true)
    }

    /// Takes `bytes` from the container's account, and returns how many of them the caller must count in the node's.
    fn take(&mut self, bytes: u64) -> Result<u64, OutOfMemory> {
        let from_aside = bytes.min(self.set_aside);
        match self.budget {
            Budget::Probes => self.host.account.take_for_probe(bytes)?,
            _ => self.host.account.take(bytes - from_aside)?,
        }
        self.set_aside -= from_aside;
        let counted = self.counted();
        self.held += bytes;
        self.last = bytes;
        self.update_pages();
        if self.lasting {
            self.host.account.add_lasting(bytes);
        }
        Ok(self.counted() - counted)
    }

    fn undo(&mut self) {
        let bytes = std::mem::take(&mut self.last);
        let counted = self.counted();
        self.held -= bytes;
        self.update_pages();
        self.give_back(bytes);
        self.host.account.node.give_back(counted - self.counted());
    }

    /// What the node counts of this Store.
    fn counted(&self) -> u64 {
        self.held.saturating_sub(UNCOUNTED_BYTES)
    }

    fn give_back(&self, bytes: u64) {
        if self.budget == Budget::Probes {
            self.host.account.probes.fetch_sub(bytes, Ordering::Relaxed);
            return;
        }
        if self.lasting {
            self.host.account.remove_lasting(bytes);
        }
        self.host.account.give_back(bytes);
    }
}

#[async_trait]
impl ResourceLimiterAsync for MemoryMeter {
    async fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        // Beyond the memory's own maximum the growth fails anyway; that is the guest's affair, not our limit's.
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        self.pages.iter().for_each(|pages| pages.note_growth(desired));
        self.grow(desired.saturating_sub(current) as u64).await
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        tracing::debug!(%error, "memory growth failed");
        self.undo();
        Ok(())
    }

    async fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if maximum.is_some_and(|maximum| desired > maximum) {
            return Ok(false);
        }
        self.grow(desired.saturating_sub(current) as u64 * TABLE_ELEMENT_BYTES).await
    }

    fn table_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        // Wasmtime reports this only for growth that was not counted: the new size overflows or exceeds the maximum.
        tracing::debug!(%error, "table growth failed");
        Ok(())
    }

    fn instances(&self) -> usize {
        INSTANCES_MAX
    }

    fn memories(&self) -> usize {
        MEMORIES_MAX
    }

    fn tables(&self) -> usize {
        TABLES_MAX
    }
}

impl Drop for MemoryMeter {
    fn drop(&mut self) {
        let released = self.pages.as_ref().map(|pages| pages.end_release()).unwrap_or_default();
        // A command has nothing set aside.
        self.give_back(self.held + self.set_aside - released.container);
        self.host.account.node.give_back(self.counted() - released.node);
        if self.was_large {
            // The instance's resources have been dropped before its meter.
            self.host.settle(self.budget).ok();
        }
    }
}

#[cfg(test)]
mod tests;
