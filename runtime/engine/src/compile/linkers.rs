//! The Wasmtime engines of a node, each with a linker for the imports of its programs.
//!
//! Commands are allocated on demand so that their memory is released; HTTP programs use a pool because each request
//! gets an instance. WASI 0.3 support adds 15% to each instantiation, so 0.2 programs use engines without it. Engines
//! for 0.3, and for targets other than the node's own, are created on first use.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dhow_host::{Guest, Interface, Wasi};
use dhow_runtime_contract::EntryPoint;
use dhow_runtime_contract::code::CodeFormat;
use wasmtime::component::{Component, InstancePre, Linker};
use wasmtime::{
    Enabled, Engine, InstanceAllocationStrategy, PoolingAllocationConfig, WasmBacktraceDetails, WasmFeatures,
};

use crate::compile::address_space::{AddressSpace, Reservation, SMALL_GUARD_BYTES, SMALL_RESERVATION_BYTES};
use crate::compile::dedicated_pool::DedicatedPools;
use crate::compile::program::{Linked, Pre};
use crate::compile::target::{Code, Processor, Target};
use crate::cpu::ticker::Ticker;
use crate::trap::FRAMES_FOUND_MAX;

/// Instances that all HTTP containers have at a time; further requests wait.
const HTTP_INSTANCES_MAX: u32 = 512;
/// The same limit without the pool, which is mostly on boards with a small address space and little memory.
const HTTP_INSTANCES_UNPOOLED_MAX: u32 = 64;
/// A component is several core instances (the program and its adapters), with a table each.
const CORE_INSTANCES_MAX: u32 = 4 * HTTP_INSTANCES_MAX;
/// Most components have one memory, and a second for the heap if they use garbage collection or exceptions. Each slot
/// reserves 4 GiB of address space, so a pool takes 4 TiB of the 128 TiB that a process has.
const MEMORIES_MAX: u32 = 2 * HTTP_INSTANCES_MAX;
/// What a program may need of the pool, as Spin has it. Programs of .NET, Kotlin and Go need more than Wasmtime's defaults.
/// All of it is address space that is touched only if it is used; a larger program runs without the pool.
const TABLE_ELEMENTS_MAX: usize = 100_000;
const TABLES_MAX: u32 = 20;
const MEMORIES_OF_MODULE_MAX: u32 = 32;
const INSTANCE_BYTES_MAX: usize = 10 << 20;
/// Memory that a slot keeps for its next instance: zeroing it is far cheaper than giving it back and faulting it in
/// again (1.6 to 2.5 times the requests a second). Wasmtime never releases it, so it costs up to this for each slot that
/// has been used: about 100, or as many as were in use at once. Busy programs keep more in a dedicated pool.
const KEEP_RESIDENT_BYTES: usize = 256 * 1024;
/// The same for tables, up to 8,192 functions. Unmapping even one page interrupts the other cores, which costs a handler
/// with axum a third of its requests.
const TABLE_KEEP_RESIDENT_BYTES: usize = 64 * 1024;

/// The stack of a command, as large as that of a Linux process. Go's own limits on nesting, such as 10,000 levels of JSON,
/// are then reached first. It is no part of the compiled code, and only its used pages take memory.
const COMMAND_STACK_BYTES: usize = 8 << 20;
/// The additional stack for host functions, as with Wasmtime's defaults.
const HOST_STACK_BYTES: usize = 1536 << 10;

/// Maps and labeled imports. Agents before 0.6 load no code that was compiled with these.
pub(crate) const OF_WASI_0_3_1: WasmFeatures = WasmFeatures::CM_MAP.union(WasmFeatures::CM_IMPLEMENTS);

/// Wasmtime enables it by default since version 49. Agents before 0.7 load no code that was compiled with it.
pub(crate) const WIDE_ARITHMETIC: WasmFeatures = WasmFeatures::WIDE_ARITHMETIC;

/// What decides which engine a program is compiled for and runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EngineFamily {
    pub(crate) entry: EntryPoint,
    pub(crate) wasi: Wasi,
    pub(crate) code: Code,
}

impl EngineFamily {
    /// All there are.
    pub(crate) const ALL: [EngineFamily; 8] = [
        EngineFamily { entry: EntryPoint::Command, wasi: Wasi::P2, code: Code::Native },
        EngineFamily { entry: EntryPoint::Http, wasi: Wasi::P2, code: Code::Native },
        EngineFamily { entry: EntryPoint::Command, wasi: Wasi::P3, code: Code::Native },
        EngineFamily { entry: EntryPoint::Http, wasi: Wasi::P3, code: Code::Native },
        EngineFamily { entry: EntryPoint::Command, wasi: Wasi::P2, code: Code::Pulley },
        EngineFamily { entry: EntryPoint::Http, wasi: Wasi::P2, code: Code::Pulley },
        EngineFamily { entry: EntryPoint::Command, wasi: Wasi::P3, code: Code::Pulley },
        EngineFamily { entry: EntryPoint::Http, wasi: Wasi::P3, code: Code::Pulley },
    ];

    /// What the names of its compiled files end in.
    pub(crate) fn suffix(self) -> &'static str {
        match (self.entry, self.wasi, self.code) {
            (EntryPoint::Command, Wasi::P2, Code::Native) => "command.cwasm",
            (EntryPoint::Http | EntryPoint::Events, Wasi::P2, Code::Native) => "http.cwasm",
            (EntryPoint::Command, Wasi::P3, Code::Native) => "command3.cwasm",
            (EntryPoint::Http | EntryPoint::Events, Wasi::P3, Code::Native) => "http3.cwasm",
            (EntryPoint::Command, Wasi::P2, Code::Pulley) => "command-pulley.cwasm",
            (EntryPoint::Http | EntryPoint::Events, Wasi::P2, Code::Pulley) => "http-pulley.cwasm",
            (EntryPoint::Command, Wasi::P3, Code::Pulley) => "command3-pulley.cwasm",
            (EntryPoint::Http | EntryPoint::Events, Wasi::P3, Code::Pulley) => "http3-pulley.cwasm",
        }
    }

    /// Whether instances get [`COMMAND_STACK_BYTES`] instead of Wasmtime's 512 KiB. Those of WASI 0.3 have a stack for each
    /// suspended call, a 32-bit address space has no room, and Pulley's stack would count in full toward the memory limit.
    fn has_large_stack(self) -> bool {
        (self.entry, self.wasi, self.code) == (EntryPoint::Command, Wasi::P2, Code::Native) && usize::BITS == 64
    }

    pub(crate) fn of_suffix(suffix: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|family| family.suffix() == suffix)
    }
}

/// The linkers, and with each its engine.
pub(crate) struct Linkers {
    /// In the order of [`EngineFamily::ALL`].
    made: [OnceLock<Made>; EngineFamily::ALL.len()],
    /// For quickly compiled programs, in the order of the native families. That code is short-lived, so it gets no pool.
    quick: [OnceLock<Made>; 4],
    ticker: Arc<Ticker>,
    code: Code,
    /// What the machine itself offers.
    interfaces: Vec<Interface>,
    dedicated: Arc<DedicatedPools>,
}

/// A linker, or why it could not be made.
type Made = Result<Linker<Guest>, String>;

impl Linkers {
    /// Makes those of WASI 0.2 for this kind of code.
    pub(crate) fn new(
        ticker: Arc<Ticker>,
        code: Code,
        interfaces: Vec<Interface>,
        busy_interval: Duration,
    ) -> wasmtime::Result<Self> {
        let dedicated = DedicatedPools::new(ticker.clone(), interfaces.clone(), busy_interval);
        let linkers = Self { made: Default::default(), quick: Default::default(), ticker, code, interfaces, dedicated };
        for (family, made) in EngineFamily::ALL.into_iter().zip(&linkers.made) {
            if !linkers.is_lazy(family) {
                let linker = make(family, &Target::here(family.code), &linkers.ticker)?;
                made.get_or_init(|| Ok(linker));
            }
        }
        Ok(linkers)
    }

    /// Returns the number of HTTP instances that the address space has room for.
    pub(crate) fn http_instances_max(&self) -> u32 {
        let linker = self.get(EngineFamily { entry: EntryPoint::Http, wasi: Wasi::P2, code: self.code });
        let has_pool = linker.is_ok_and(|linker| linker.engine().pooling_allocator_metrics().is_some());
        if has_pool { HTTP_INSTANCES_MAX } else { HTTP_INSTANCES_UNPOOLED_MAX }
    }

    /// Lets an HTTP program from the shared pool have a dedicated one while it is busy. `code` is its file in the cache.
    pub(crate) fn allow_dedicated_pool(&self, mut linked: Linked, family: EngineFamily, code: PathBuf) -> Linked {
        if matches!(&linked.pre, Pre::Http(pre) if pre.engine().pooling_allocator_metrics().is_some()) {
            linked.dedicated = self.dedicated.for_program(family, code);
        }
        linked
    }

    /// Whether the engine is created on first use.
    fn is_lazy(&self, family: EngineFamily) -> bool {
        family.wasi != Wasi::P2 || family.code != self.code
    }

    /// What the machine itself offers.
    pub(crate) fn interfaces(&self) -> &[Interface] {
        &self.interfaces
    }

    /// The linker of this family. Takes some milliseconds the first time, for those that are late.
    pub(crate) fn get(&self, family: EngineFamily) -> Result<&Linker<Guest>, String> {
        let mut all = EngineFamily::ALL.into_iter().zip(&self.made);
        let (_, made) = all.find(|(one, _)| *one == family).expect("all families are listed");
        self.get_or_make(made, family, &Target::here(family.code))
    }

    /// The linker for quickly compiled code. Wasmtime loads it only into an engine that is configured for Winch.
    pub(crate) fn get_quick(&self, family: EngineFamily) -> Result<&Linker<Guest>, String> {
        let mut all = EngineFamily::ALL.into_iter().zip(&self.quick);
        let (_, made) = all.find(|(one, _)| *one == family).ok_or("quick code is native")?;
        self.get_or_make(made, family, &Target::quick())
    }

    fn get_or_make<'a>(
        &self,
        made: &'a OnceLock<Made>,
        family: EngineFamily,
        target: &Target,
    ) -> Result<&'a Linker<Guest>, String> {
        made.get_or_init(|| make(family, target, &self.ticker).map_err(|error| format!("{error:#}")))
            .as_ref()
            .map_err(Clone::clone)
    }
}

/// What decides how the code of a program looks.
pub(crate) fn settings(wasi: Wasi, target: &Target) -> wasmtime::Result<wasmtime::Config> {
    let mut config = wasmtime::Config::new();
    if let Some(triple) = target.triple() {
        config.target(&triple)?;
    }
    #[cfg(feature = "compiler")]
    if target.processor == Processor::HostQuick {
        config.strategy(wasmtime::Strategy::Winch);
    }
    #[cfg(feature = "compiler")]
    if target.processor == Processor::X86V3 {
        // SAFETY: the code records these features, and Wasmtime refuses to load it on a processor that lacks one.
        unsafe { config.cranelift_flag_enable("x86-64-v3") };
    }
    config.wasm_features(OF_WASI_0_3_1 | WIDE_ARITHMETIC, true);
    if target.format == CodeFormat::First {
        // Those agents were built without the runtime functions that these features call.
        let missing = WasmFeatures::GC | WasmFeatures::GC_TYPES | WasmFeatures::EXCEPTIONS | WasmFeatures::THREADS;
        config.wasm_features(missing | WIDE_ARITHMETIC, false);
    }
    if target.reservation == Reservation::Small {
        // Garbage-collected heaps follow these settings.
        config.memory_reservation(SMALL_RESERVATION_BYTES);
        if !matches!(target.processor, Processor::Pulley(_)) {
            config.memory_guard_size(SMALL_GUARD_BYTES);
        }
    }
    // Traps and backtraces use frame pointers. The unwinder of musl builds takes quadratic time to drop these tables.
    config.native_unwind_info(false);
    config.epoch_interruption(true);
    config.concurrency_support(wasi == Wasi::P3);
    // What a dump needs is noted when a guest traps; it is written only for those that want it.
    config.coredump_on_trap(true);
    config.wasm_backtrace_max_frames(Some(FRAMES_FOUND_MAX));
    // A backtrace then has the lines of a program that was built with debug information.
    config.wasm_backtrace_details(WasmBacktraceDetails::Enable);
    Ok(config)
}

fn make(family: EngineFamily, target: &Target, ticker: &Ticker) -> wasmtime::Result<Linker<Guest>> {
    let mut config = settings(family.wasi, target)?;
    if family.has_large_stack() {
        config.max_wasm_stack(COMMAND_STACK_BYTES).async_stack_size(COMMAND_STACK_BYTES + HOST_STACK_BYTES);
    }
    let engine = if target.reservation == Reservation::Small {
        // No pool: its memories cannot move, so they could not outgrow their reservation.
        Engine::new(config.memory_reservation_for_growth(AddressSpace::of_process().growth_bytes()))?
    } else if family.entry == EntryPoint::Http && target.processor != Processor::HostQuick {
        Engine::new(config.allocation_strategy(pool_settings())).or_else(|error| {
            tracing::warn!(%error, "no address space for the instance pool; HTTP programs get fewer, slower instances");
            Engine::new(config.allocation_strategy(InstanceAllocationStrategy::OnDemand))
        })?
    } else {
        Engine::new(&config)?
    };
    link_imports(&engine, family.wasi, ticker)
}

/// Returns the linker of a new engine, and lets the ticker interrupt its guests.
pub(crate) fn link_imports(engine: &Engine, wasi: Wasi, ticker: &Ticker) -> wasmtime::Result<Linker<Guest>> {
    ticker.add(engine.weak());
    let mut linker = Linker::new(engine);
    dhow_interfaces::add_to_linker(&mut linker, wasi)?;
    Ok(linker)
}

/// Resolves the imports of a component, also those from the machine's own interfaces.
pub(crate) fn resolve_imports(
    linker: &Linker<Guest>,
    component: &Component,
    interfaces: &[Interface],
) -> Result<InstancePre<Guest>, String> {
    let extended = dhow_host::linker_for_interfaces(linker, component, interfaces)
        .map_err(|error| format!("an import differs from the node's interface; build both from one WIT: {error:#}"))?;
    dhow_interfaces::instantiate_pre(extended.as_ref().unwrap_or(linker), component)
        .map_err(|error| format!("an import differs from the node's; rebuild it with a current SDK: {error:#}"))
}

/// Returns the settings of the shared pool.
pub(crate) fn pool_settings() -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(HTTP_INSTANCES_MAX)
        .total_stacks(HTTP_INSTANCES_MAX)
        .total_core_instances(CORE_INSTANCES_MAX)
        .total_tables(CORE_INSTANCES_MAX)
        .total_memories(MEMORIES_MAX)
        .total_gc_heaps(HTTP_INSTANCES_MAX)
        .table_elements(TABLE_ELEMENTS_MAX)
        .max_tables_per_module(TABLES_MAX)
        .max_memories_per_module(MEMORIES_OF_MODULE_MAX)
        .max_core_instance_size(INSTANCE_BYTES_MAX)
        .max_component_instance_size(INSTANCE_BYTES_MAX)
        .linear_memory_keep_resident(KEEP_RESIDENT_BYTES)
        .table_keep_resident(TABLE_KEEP_RESIDENT_BYTES)
        .pagemap_scan(Enabled::Auto);
    pool
}
