//! Runs containers: WebAssembly programs under Wasmtime.
//!
//! [`Engine::load`] turns a file into a [`Program`]: it distinguishes components from preview 1 modules, reports
//! missing imports, compiles each digest once and caches the native code on disk. [`Engine::start`] creates a
//! [`Container`] from a program and a spec: a command is one instance that runs to completion, and an HTTP program is a
//! listener that creates a fresh instance for each request, and is dormant while it has no connections.
//!
//! | folder | purpose |
//! |---|---|
//! | `compat` | convert compiled code for the agents of earlier releases |
//! | `compile` | inspect, adapt and compile a program, locally or remotely; cache its code |
//! | `serve` | serve HTTP requests with instances |
//! | `triggers` | call instances with Redis messages, scheduled times and `wasmcloud:messaging` |
//! | `cpu` | measure, limit and share CPU time |
//! | `io` | standard streams and logs |
//!
//! Invariants:
//! * Guests run on dedicated threads, and CPU-bound guests on a separate set (`cpu/lane`) that is shared according to
//!   CPU requests. A guest that spins, floods its log or traps delays other guests by one tick, once, and does not
//!   delay the rest of the node.
//! * A hung file operation blocks only its own container, and does not prevent it from exiting (`host_file_threads`).
//! * A runtime outlives every poll of a guest that may hold its timers (`owned_runtime`).
//! * Every container ends with exactly one [`Exit`](dhow_runtime_contract::Exit), whatever happens to it.
//! * Code is loaded only from files that this node wrote, with output from its own compiler or from a trusted control
//!   node (`remote_compiler`). Without the `compiler` feature only the latter is possible.
//! * An HTTP container without connections is a record with no task or open file, which its listeners wake. It is
//!   instantiated for each request, or keeps instances for a while if its Pod asks for that. Kept instances take at
//!   most half of the node's slots.
//! * Does not know about the Pod lifecycle, restarts, images or Kubernetes.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod command;
mod compat;
mod compile;
mod container;
mod cpu;
mod engine;
mod host_file_threads;
mod io;
mod owned_runtime;
mod serve;
mod trap;
mod triggers;

pub use compile::account::CompileAccount;
pub use compile::address_space::AddressSpace;
pub use compile::bundle::PARTS_MAX;
pub use compile::cache::CodeFile;
pub use compile::features::check;
pub use compile::inspect::{Description, describe};
pub use compile::limits::CompileLimits;
pub use compile::loader::LoadOptions;
pub use compile::loader::prepare::{CodeNeeds, PrepareError};
pub use compile::pod::{PodComponent, PodProgram, link_in_pod};
pub use compile::process::{Compiler, WASM_BYTES_MAX, Worker};
pub use compile::program::{LoadError, Program, explain_imports};
pub use compile::progress::CompileStage;
pub use compile::refusals::Refusals;
pub use compile::remote_compiler::{CodeRequest, CompiledCode, Need, NotCompiled, RemoteCompiler};
pub use compile::resident::compilers_memory_bytes;
pub use compile::target::{Code, CodeSettings, Target};
#[cfg(feature = "compiler")]
pub use compile::translate::{abandon_compile, compile_worker};
pub use container::faults::FaultReport;
pub use container::{AttachLagged, Container, Io, RequestCounts};
pub use dhow_host::{
    Answer, ApiAccess, ApiAnswer, ApiCall, ApiEvent, ApiFailure, ApiFiles, ApiKind, ApiPart, ApiSelection, ApiWatch,
    Borrowed, BucketId, Call, CallFailure, Caller, Change, ClusterApi, ClusterBuckets, Entry, EventQueue, Handler,
    HostInterface, Interface, NodeMemory, Own, PodLease, SERIAL_RESOURCE_PREFIX, Scope, SendError, Stream,
    StreamClosed, StreamItem, StreamSender, Value, WitType, check_interfaces, wit_types,
};
#[cfg(feature = "services")]
pub use dhow_interfaces::RecoveredClaim;
pub use dhow_interfaces::{Departure, SavedSession, SavedSubscriptions};
pub use engine::{Config, Engine, EngineError};

/// The version of Wasmtime that runs the guests.
pub const RUNTIME_VERSION: &str = wasmtime_environ::VERSION;
