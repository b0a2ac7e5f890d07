//! Implements the imports of guests: the host side of `wit/`.
//!
//! A [`Template`] is built from a container's [`Setup`] when it starts or wakes, and creates a [`Guest`], the data of one
//! Store, for each instance. [`add_to_linker`] links every WASI 0.2 interface by name, and [`add_p3_to_linker`] adds those of 0.3.
//! Clocks, random and stdio come from `wasmtime-wasi`. Sockets, name lookup and outgoing HTTP are implemented here and
//! use the Pod's network. A program that embeds a node can provide its own interfaces ([`Interface`]). Core modules
//! get preview 1 from [`add_p1_to_linker`].
//!
//! The WASI drafts and the interfaces of Spin and wasmCloud are in `dhow-interfaces`, which keeps its state in
//! [`Services`].
//!
//! A module imports only modules of lower layers; `xtask/tests/repository/modules.rs` checks that.
//!
//! | layer | modules | purpose |
//! |---|---|---|
//! | 0 | `accounts`, `grants` | limits and permissions |
//! | 0 | `cluster`, `cluster_api` | the services of the node |
//! | 0 | `error`, `pod`, `state` | plain data |
//! | 0 | `sqlite_locks`, `sqlite_logs` | SQLite's locking protocol |
//! | 1 | `device` | the interfaces of an embedding program, and serial ports |
//! | 1 | `files`, `socket` | the file tree, claims, locks and sockets, for all versions of WASI |
//! | 2 | `descriptors`, `tls` | the descriptors of a module; the container's CAs and certificate |
//! | 3 | `dial` | outgoing connections |
//! | 4 | `http` | outgoing requests |
//! | 5 | `guest` | the state of a container and of an instance |
//! | 6 | `dhow`, `p1`, `p2`, `wasi_tls` | imports |
//! | 7 | `p3` | the imports of WASI 0.3 |
//! | 8 | `link` | the list of imports; the imports from an embedding program |
//!
//! Invariants:
//! * No guest ever gets a host socket: an interface that is not listed in [`link`] is a missing import, never a
//!   fallback.
//! * Linear memory, tables and all that the host allocates for a guest are counted in the container's [`MemoryAccount`]
//!   and the node's [`NodeMemory`]. Work on another task or thread uses [`sponsored`], [`metered`] or [`spawn_file_work`].
//! * Open files are counted in the container's [`FileAccount`], and every file operation has a timeout.
//! * Every change to the files of a claim passes its `dhow_volume::Volume`.
//! * Release builds optimize this crate for speed. A function that links imports outside the path of an HTTP request is
//!   `#[inline]`, so that Wasmtime's glue for them is compiled by its caller, `dhow-interfaces`, and for size.
//! * Nothing here decides when a guest runs; the engine does.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod accounts;
mod cluster;
mod cluster_api;
mod descriptors;
mod device;
mod dhow;
mod dial;
mod error;
mod files;
mod grants;
mod guest;
mod http;
mod link;
mod p1;
mod p2;
mod p3;
mod pod;
mod socket;
pub mod sqlite_locks;
pub mod sqlite_logs;
mod state;
mod tls;
#[cfg(feature = "tls")]
mod wasi_tls;

pub use accounts::background::{
    FILE_THREADS_MAX, FileWork, Sponsor, metered, spawn_file_work, sponsored, with_sponsor,
};
pub use accounts::cpu::{add_delegated_cpu_ns, take_delegated_cpu_ns};
pub use accounts::file_account::{FileAccount, FilePermit, FileUse, WrittenFiles};
pub use accounts::memory::{
    Charge, HeldByHost, IdleInstances, MemoryAccount, MemoryBounds, MemoryMeter, MemoryTally, NodeMemory,
    NodeOutOfMemory, OutOfMemory, Pages, Purpose, written_bytes,
};
pub use accounts::quota::{Quota, Quotas, SpaceNeeded};
pub use accounts::unsaved::WorkingDirNotice;
pub use cluster::{Answer, BucketId, Change, ClusterBuckets, Entry};
pub use cluster_api::{ApiAnswer, ApiCall, ApiEvent, ApiFailure, ApiKind, ApiPart, ApiSelection, ApiWatch, ClusterApi};
pub use device::call::{Call, CallFailure, Caller};
pub use device::data::{Borrowed, Own, WitType};
pub use device::events::{EventQueue, SendError};
pub use device::handler::Handler;
pub use device::health::health_checks;
pub use device::scope::{ContainerScope, PodLease, PodScopes, Scope};
pub use device::serial::SERIAL_RESOURCE_PREFIX;
pub use device::stream::{Stream, StreamClosed, StreamItem, StreamSender};
pub use device::value::{HostInterface, Value};
pub use device::versions::is_compatible;
pub use device::{Granted, Interface, check_interfaces};
pub use dial::route::Route;
pub use dial::{DialError, Dialer, handshake};
pub use error::SetupError;
pub use files::api_access::{ApiAccess, ApiFiles};
pub use files::reader::FileReader;
pub use files::working_dir::WorkingDirSource;
pub use files::{DatabaseLocation, Files};
pub use grants::{Grant, Grants, Notes};
pub use guest::{Accounts, Guest, History, Services, Setup, Template};
pub use http::Outgoing;
pub use http::local::{CallOrigin, LocalCall, LocalCalls};
pub use link::interfaces::linker_for_interfaces;
pub use link::{Wasi, add_to_linker, core_interfaces, imports_lifecycle, is_core_import, released_name};
pub use p1::{DHOW_MODULE, add_to_linker as add_p1_to_linker, imports_stop_notice, is_p1_extension, module_bytes};
pub use p2::candidate::linker_for_candidate;
pub use p2::environment::imports_working_dir;
pub use p3::add_to_linker as add_p3_to_linker;
pub use pod::{Environment, PodInfo, StopNotice};
pub use state::{Slot, State};
pub use tls::{Trust, explain_tls, trusting};

/// For the code that [`wit_types!`] generates.
#[doc(hidden)]
pub mod __wit {
    pub use crate::device::data::Data;
    pub use crate::device::types::{Kind, Type};
}
