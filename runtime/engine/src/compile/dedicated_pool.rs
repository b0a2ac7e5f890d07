//! Gives a busy HTTP program with a large memory an instance pool of its own, for as long as it is busy.
//!
//! A request to a JavaScript program writes to hundreds of pages of its copy-on-write image. Restoring those
//! pages in place is several times cheaper than unmapping them and taking the page faults again. Wasmtime's pool can do
//! that, but it never releases the pages of an unused slot, so the node's shared pool keeps only a few. A dedicated
//! pool keeps many. It belongs to an engine of its own, and dropping that engine releases all of them.
//!
//! Instances are as fresh as those of the shared pool, and both map the same file of compiled code.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use dhow_host::{Interface, NodeMemory, Wasi};
use parking_lot::Mutex;
use wasmtime::{Engine, PoolingAllocationConfig};

use crate::compile::cache::map;
use crate::compile::linkers::{EngineFamily, link_imports, pool_settings, resolve_imports, settings};
use crate::compile::target::Target;
use crate::cpu::ticker::Ticker;
use crate::serve::handler::ProxyPre;

/// A program is busy if it starts this many instances within [`Config::busy_interval`](crate::Config::busy_interval).
/// They cost several times as much as opening a pool.
const BUSY_STARTS: u32 = 100;
/// The time that a program stays in the shared pool after its own failed to open.
const RETRY_PAUSE: Duration = Duration::from_secs(300);
/// The pause between checks for the end of a closed pool's last instance.
const RELEASE_PAUSE: Duration = Duration::from_millis(100);
/// Instances up to this size stay in the shared pool. That includes most programs in Rust and C, which write to few
/// pages.
const SMALL_INSTANCE_BYTES_MAX: u64 = 2 << 20;
/// Linear memories and tables of the instances in one pool. Further instances use the shared pool.
const MEMORIES_MAX: u32 = 32;
const TABLES_MAX: u32 = 4 * MEMORIES_MAX;
/// Written pages that a slot keeps for its next instance. The rest is unmapped.
const KEEP_RESIDENT_BYTES: usize = 4 << 20;
const TABLE_KEEP_RESIDENT_BYTES: usize = 128 << 10;
/// Pools of a node. Further busy programs use the shared pool.
const POOLS_MAX: u64 = 8;
/// Unused memory that the node must have for each pool, because kept pages count toward no limit. It is four times what
/// a pool can keep in its linear memories and garbage-collected heaps. With less, pools close.
const SPARE_BYTES_PER_POOL: u64 = 4 * 2 * MEMORIES_MAX as u64 * KEEP_RESIDENT_BYTES as u64;

/// State shared by the dedicated pools of a node.
pub(crate) struct DedicatedPools {
    ticker: Arc<Ticker>,
    interfaces: Vec<Interface>,
    /// The number of [`Place`]s.
    open: AtomicU64,
    busy_interval: Duration,
}

/// One of the node's [`POOLS_MAX`] places, which is free again when this is dropped.
struct Place(Arc<DedicatedPools>);

/// Opens and closes the dedicated pool of one program.
pub(crate) struct DedicatedPool {
    pools: Arc<DedicatedPools>,
    family: EngineFamily,
    /// The program's file in the cache of compiled code, which stays while the program is in use.
    code: PathBuf,
    /// Also the number of instances that have started in the current interval.
    state: Mutex<(State, u32)>,
}

enum State {
    /// Becomes `Opening` when the program is busy. The current interval began at `since`.
    Closed { since: Instant },
    /// Becomes `Open` or `Failed`.
    Opening,
    /// Becomes `Closed` after an interval in which the program was not busy, or when the node is short of memory.
    Open(Arc<PooledProgram>),
    /// Becomes `Closed` at `retry_at`, because a shortage of descriptors or mappings may pass.
    Failed { retry_at: Instant },
}

/// A program in its dedicated pool. Each instance holds one reference, which it must drop after its store.
pub(crate) struct PooledProgram {
    pub(crate) pre: ProxyPre,
    instances_max: usize,
    _place: Place,
}

impl DedicatedPools {
    pub(crate) fn new(ticker: Arc<Ticker>, interfaces: Vec<Interface>, busy_interval: Duration) -> Arc<Self> {
        Arc::new(Self { ticker, interfaces, open: AtomicU64::new(0), busy_interval })
    }

    /// Returns `None` if the kernel cannot list written pages (before Linux 6.7). Wasmtime would then restore all of
    /// [`KEEP_RESIDENT_BYTES`] after each request.
    ///
    /// Also returns `None` for WASI 0.3, whose instances take a stack for each suspended call. They could exhaust the
    /// stacks of a small pool, which would fail requests.
    pub(crate) fn for_program(self: &Arc<Self>, family: EngineFamily, code: PathBuf) -> Option<Arc<DedicatedPool>> {
        (family.wasi == Wasi::P2 && PoolingAllocationConfig::is_pagemap_scan_available())
            .then(|| DedicatedPool::new(self.clone(), family, code))
    }

    fn take_place(self: &Arc<Self>, memory: &NodeMemory) -> Option<Place> {
        let one_more = |open| (open < pools_max(memory)).then_some(open + 1);
        self.open.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more).ok().map(|_| Place(self.clone()))
    }
}

fn pools_max(memory: &NodeMemory) -> u64 {
    (memory.spare() / SPARE_BYTES_PER_POOL).min(POOLS_MAX)
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl DedicatedPool {
    fn new(pools: Arc<DedicatedPools>, family: EngineFamily, code: PathBuf) -> Arc<Self> {
        Arc::new(Self { pools, family, code, state: Mutex::new((State::Closed { since: Instant::now() }, 0)) })
    }

    /// Counts the start of an instance of about this size, and reserves a slot for it if the pool is open and has one.
    pub(crate) fn reserve(self: &Arc<Self>, bytes: u64, memory: &Arc<NodeMemory>) -> Option<Arc<PooledProgram>> {
        if bytes <= SMALL_INSTANCE_BYTES_MAX {
            return None;
        }
        let (state, starts) = &mut *self.state.lock();
        *starts = starts.saturating_add(1);
        match state {
            // One reference is the state's own, and others are made only under this lock.
            State::Open(pool) => return (Arc::strong_count(pool) <= pool.instances_max).then(|| pool.clone()),
            State::Closed { since } if since.elapsed() > self.pools.busy_interval => {
                (*since, *starts) = (Instant::now(), 1);
            }
            State::Closed { .. } if *starts >= BUSY_STARTS => {
                let place = self.pools.take_place(memory)?;
                let pool = Arc::downgrade(self);
                let memory = memory.clone();
                // A thread, because opening and closing block for milliseconds. It ends when the pool closes.
                let thread = thread::Builder::new().name("dhow-pool".to_owned());
                if thread.spawn(move || Self::run(&pool, place, &memory)).is_ok() {
                    *state = State::Opening;
                }
                *starts = 0;
            }
            State::Failed { retry_at } if Instant::now() >= *retry_at => {
                (*state, *starts) = (State::Closed { since: Instant::now() }, 1);
            }
            State::Closed { .. } | State::Opening | State::Failed { .. } => {}
        }
        None
    }

    /// Opens the pool, and closes it again. A program that is unloaded meanwhile takes its pool along.
    fn run(this: &Weak<Self>, place: Place, memory: &NodeMemory) {
        let interval = place.0.busy_interval;
        if !this.upgrade().is_some_and(|this| this.open(place)) {
            return;
        }
        let closed = loop {
            thread::sleep(interval);
            let Some(this) = this.upgrade() else { return };
            if let Some(closed) = this.close_unless_busy(memory) {
                break closed;
            }
        };
        // This thread drops the last reference, so that no guest's thread has to unmap the pool.
        while Arc::strong_count(&closed) > 1 {
            thread::sleep(RELEASE_PAUSE);
        }
    }

    /// Returns whether the pool is open.
    fn open(&self, place: Place) -> bool {
        let (state, is_open) = match self.load(place) {
            Ok(program) => (State::Open(Arc::new(program)), true),
            Err(error) => {
                let code = self.code.display();
                tracing::warn!(%code, %error, "opening a dedicated instance pool failed; the shared pool is used");
                (State::Failed { retry_at: Instant::now() + RETRY_PAUSE }, false)
            }
        };
        self.state.lock().0 = state;
        is_open
    }

    /// Returns the pool if it has closed it. Its memory is released when that and its last instance are dropped.
    fn close_unless_busy(&self, memory: &NodeMemory) -> Option<Arc<PooledProgram>> {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.1) >= BUSY_STARTS && self.pools.open.load(Ordering::Relaxed) <= pools_max(memory) {
            return None;
        }
        match std::mem::replace(&mut state.0, State::Closed { since: Instant::now() }) {
            State::Open(closed) => Some(closed),
            _ => unreachable!("only the thread that opened a pool closes it"),
        }
    }

    fn load(&self, place: Place) -> wasmtime::Result<PooledProgram> {
        let mut pool = pool_settings();
        // Twice the limits: a garbage-collected heap takes the slot of a memory, and a store that is being written to a
        // core dump can outlive its reference.
        pool.total_memories(2 * MEMORIES_MAX)
            .total_gc_heaps(2 * MEMORIES_MAX)
            .total_stacks(2 * MEMORIES_MAX)
            .total_tables(2 * TABLES_MAX)
            .total_core_instances(u32::MAX)
            .linear_memory_keep_resident(KEEP_RESIDENT_BYTES)
            .table_keep_resident(TABLE_KEEP_RESIDENT_BYTES);
        let engine =
            Engine::new(settings(self.family.wasi, &Target::here(self.family.code))?.allocation_strategy(pool))?;
        let linker = link_imports(&engine, self.family.wasi, &self.pools.ticker)?;
        let component = map(&linker, &self.code)?;
        let needs = component.resources_required().ok_or_else(|| wasmtime::Error::msg("it imports a core module"))?;
        let instances_max = (MEMORIES_MAX / needs.num_memories.max(1)).min(TABLES_MAX / needs.num_tables.max(1));
        let pre = resolve_imports(&linker, &component, &self.pools.interfaces).map_err(wasmtime::Error::msg)?;
        let pre = ProxyPre::new(pre, self.family.wasi)?;
        Ok(PooledProgram { pre, instances_max: instances_max as usize, _place: place })
    }
}

#[cfg(test)]
#[cfg(feature = "compiler")]
mod tests {
    use dhow_runtime_contract::EntryPoint;
    use dhow_testing::{Deadline, wait_until};
    use tempfile::NamedTempFile;

    use super::*;
    use crate::compile::target::Code;

    const LARGE: u64 = SMALL_INSTANCE_BYTES_MAX + 1;
    /// An interval that leaves the closing of pools to the test.
    const NEVER: Duration = Duration::from_secs(3600);

    /// A handler with two memories.
    const HANDLER: &str = r#"(component
        (import "wasi:http/types@0.2.0" (instance $types
            (export "incoming-request" (type (sub resource)))
            (export "response-outparam" (type (sub resource)))))
        (alias export $types "incoming-request" (type $request))
        (alias export $types "response-outparam" (type $out))
        (core module $module (memory 1) (memory 1) (func (export "handle") (param i32 i32)))
        (core instance $core (instantiate $module))
        (func $handle (param "request" (own $request)) (param "response-out" (own $out))
            (canon lift (core func $core "handle")))
        (instance $handler (export "handle" (func $handle)))
        (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#;

    struct Node {
        pools: Arc<DedicatedPools>,
        memory: Arc<NodeMemory>,
        code: NamedTempFile,
    }

    impl Node {
        fn new(busy_interval: Duration) -> Self {
            let engine = Engine::new(&settings(Wasi::P2, &Target::here(Code::Native)).unwrap()).unwrap();
            let code = NamedTempFile::new().unwrap();
            std::fs::write(&code, engine.precompile_component(&wat::parse_str(HANDLER).unwrap()).unwrap()).unwrap();
            let pools = DedicatedPools::new(Ticker::start().unwrap(), Vec::new(), busy_interval);
            Self { pools, memory: Arc::default(), code }
        }

        fn program(&self) -> Arc<DedicatedPool> {
            let family = EngineFamily { entry: EntryPoint::Http, wasi: Wasi::P2, code: Code::Native };
            DedicatedPool::new(self.pools.clone(), family, self.code.path().to_owned())
        }

        fn start(&self, program: &Arc<DedicatedPool>, instances: u32, bytes: u64) {
            (0..instances).for_each(|_| drop(program.reserve(bytes, &self.memory)));
        }

        fn start_until_open(&self, program: &Arc<DedicatedPool>) -> Arc<PooledProgram> {
            let deadline = Deadline::new("the pool to open");
            loop {
                deadline.check();
                if let Some(slot) = program.reserve(LARGE, &self.memory) {
                    return slot;
                }
            }
        }

        fn open(&self) -> u64 {
            self.pools.open.load(Ordering::Relaxed)
        }
    }

    impl Drop for Node {
        fn drop(&mut self) {
            self.pools.ticker.stop();
        }
    }

    #[test]
    fn a_pool_is_open_while_its_program_is_busy_or_has_instances() {
        let node = Node::new(NEVER);
        let program = node.program();
        node.start(&program, BUSY_STARTS, SMALL_INSTANCE_BYTES_MAX);
        node.start(&program, BUSY_STARTS - 1, LARGE);
        assert_eq!(node.open(), 0);
        node.start(&program, 1, LARGE);
        assert_eq!(node.open(), 1);

        let mut slots = vec![node.start_until_open(&program)];
        slots.extend((0..BUSY_STARTS).filter_map(|_| program.reserve(LARGE, &node.memory)));
        assert_eq!(slots.len(), MEMORIES_MAX as usize / 2);
        assert!(program.close_unless_busy(&node.memory).is_none());
        node.start(&program, BUSY_STARTS - 1, LARGE);
        assert!(program.close_unless_busy(&node.memory).is_some());

        let engine = slots[0].pre.engine().weak();
        slots.truncate(1);
        assert!(program.reserve(LARGE, &node.memory).is_none());
        assert_eq!(node.open(), 1);
        drop(slots);
        assert_eq!(node.open(), 0);
        // The ticker holds each engine for a moment.
        wait_until("the engine to be dropped", || engine.upgrade().is_none());
    }

    #[test]
    fn an_idle_pool_closes_by_itself_and_can_open_again() {
        let node = Node::new(Duration::from_millis(100));
        let program = node.program();
        for _ in 0..2 {
            let slot = node.start_until_open(&program);
            wait_until("the pool to close", || matches!(program.state.lock().0, State::Closed { .. }));
            assert_eq!(Arc::strong_count(&slot), 2, "the pool's thread outlasts its last instance");
            let engine = slot.pre.engine().weak();
            drop(slot);
            wait_until("the pool to be released", || node.open() == 0 && engine.upgrade().is_none());
        }
    }

    #[test]
    fn pools_need_spare_memory() {
        let node = Node::new(NEVER);
        let first = node.program();
        let second = node.program();
        node.memory.set_max(2 * SPARE_BYTES_PER_POOL - 1);
        node.start_until_open(&first);
        node.start(&second, BUSY_STARTS, LARGE);
        assert_eq!(node.open(), 1);

        node.memory.set_max(SPARE_BYTES_PER_POOL - 1);
        node.start(&first, BUSY_STARTS, LARGE);
        assert!(first.close_unless_busy(&node.memory).is_some());
        node.start(&first, BUSY_STARTS, LARGE);
        assert_eq!(node.open(), 0);
        assert_eq!(pools_max(&NodeMemory::default()), POOLS_MAX);
    }

    #[test]
    fn a_program_whose_pool_fails_to_open_stays_in_the_shared_one_for_a_while() {
        let node = Node::new(NEVER);
        let program = node.program();
        let code = std::fs::read(&node.code).unwrap();
        std::fs::remove_file(&node.code).unwrap();
        node.start(&program, BUSY_STARTS, LARGE);
        wait_until("the failure", || matches!(program.state.lock().0, State::Failed { .. }));
        std::fs::write(&node.code, code).unwrap();
        assert!((0..BUSY_STARTS).all(|_| program.reserve(LARGE, &node.memory).is_none()));
        assert_eq!(node.open(), 0);
        program.state.lock().0 = State::Failed { retry_at: Instant::now() };
        node.start_until_open(&program);
    }

    #[test]
    fn only_programs_of_wasi_0_2_get_a_pool() {
        let node = Node::new(NEVER);
        for (wasi, expected) in [(Wasi::P2, PoolingAllocationConfig::is_pagemap_scan_available()), (Wasi::P3, false)] {
            let family = EngineFamily { entry: EntryPoint::Http, wasi, code: Code::Native };
            assert_eq!(node.pools.for_program(family, PathBuf::new()).is_some(), expected);
        }
    }
}
