//! Implements the imports of guests: the host side of `wit/`.
//!
//! A [`Template`] is built from a container's [`Setup`] when it starts or wakes, and creates a [`Guest`], the data of one
//! Store, for each instance. [`add_to_linker`] links every WASI 0.2 interface by name, and [`add_p3_to_linker`] adds those of 0.3.
//! Clocks, random, files (counted and limited by `filesystem`), environment and stdio come from `wasmtime-wasi`;
//! sockets, name lookup and outgoing HTTP are implemented here and use the Pod's network. In addition to WASI there are
//! the draft interfaces that guests of other hosts use, each with a module and a cargo feature (`config`, `logging`,
//! `keyvalue`, `blobstore`), and `dhow:pod`, `dhow:kubernetes` and `dhow:serial`. A program that embeds a node can provide
//! its own interfaces ([`HostInterface`]). Core modules get preview 1 from [`add_p1_to_linker`].
//!
//! Invariants:
//! * No guest ever gets a host socket: an interface that is not listed in [`link`] is a missing import, never a
//!   fallback.
//! * A guest's host-side memory is bounded: streams and tables have limits, linear memory and tables are counted in the
//!   container's [`MemoryAccount`] and the node's [`NodeMemory`], and open files in its [`FileAccount`]. Every file
//!   operation has a timeout.
//! * Every change to the files of a claim passes its `dhow_volume::Volume`.
//! * Nothing here decides when a guest runs; the engine does.

mod accounts;
mod api_access;
mod claims;
mod cluster;
mod cluster_api;
mod device;
mod drafts;
mod environment;
#[cfg_attr(not(all(feature = "messaging", feature = "redis")), allow(dead_code, unused_imports))]
mod events;
mod files;
mod guest;
mod http;
mod kubernetes;
mod link;
mod optional;
mod origins;
mod p1;
mod p2;
mod p3;
mod pod;
mod serial;
mod services;
mod socket;
mod stubs;
mod tls;

pub use accounts::cpu::take_delegated_cpu_ns;
pub use accounts::file_account::{FileAccount, FileUse};
pub use accounts::memory::{
    MemoryAccount, MemoryBounds, MemoryMeter, MemoryTally, NodeMemory, NodeOutOfMemory, OutOfMemory,
};
pub use accounts::quota::Quotas;
pub use api_access::{ApiAccess, ApiFiles};
pub use cluster::{Answer, BucketId, Change, ClusterBuckets, Entry};
pub use cluster_api::{ApiAnswer, ApiCall, ApiEvent, ApiFailure, ApiKind, ApiPart, ApiSelection, ApiWatch, ClusterApi};
pub use device::{HostInterface, Value};
pub use events::{Event, Handler, Handlers, Source, event_export, open_sources};
pub use guest::{Accounts, Guest, History, Notes, Setup, SetupError, Template};
pub use http::local::{CallOrigin, LocalCall, LocalCalls};
pub use link::{Wasi, add_interfaces_to_linker, add_to_linker, imports_lifecycle, is_known_import, released_name};
pub use optional::is_compatible;
pub use origins::origin_of;
pub use p1::add_to_linker as add_p1_to_linker;
pub use p3::add_to_linker as add_p3_to_linker;
pub use pod::{PodInfo, StopNotice};
pub use serial::SERIAL_RESOURCE_PREFIX;
pub use services::spin_http::inbound::{SpinHandler, SpinHandlerPre};
pub use stubs::{denied_name, instantiate_pre, is_stubbed_import};
