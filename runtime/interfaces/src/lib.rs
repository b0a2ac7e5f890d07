//! Implements the optional imports of guests: the WASI drafts, and the services of Spin and wasmCloud.
//!
//! [`add_to_linker`] links them together with the imports of `dhow-host`. To add an interface, write its module, and give
//! it an entry in `optional.rs`. If it needs the Cargo feature `services`, list it in `origins.rs` too.
//!
//! A module imports only modules of lower layers; `xtask/tests/repository/modules.rs` checks that.
//!
//! | layer | modules | purpose |
//! |---|---|---|
//! | 0 | `calls`, `row`, `stores` | limits of calls; the description of an interface; directories for stored data |
//! | 1 | `events`, `origins` | sources of events; explanations of missing imports |
//! | 2 | `services` | databases, brokers, variables and secrets |
//! | 3 | `drafts` | `wasi:keyvalue`, `wasi:blobstore` and the other drafts |
//! | 4 | `handlers`, `optional` | the tables of exports and imports |
//! | 5 | `stubs` | the imports of one program: labels, and functions that trap |
//!
//! Invariants:
//! * Connections use the Pod's network, so Service names and network policies apply.
//! * Database and broker clients do not trust the server: its replies are bounded as they arrive.
//! * A pooled database connection behaves like a new one. It is reused only for a few seconds, while its address leads
//!   to its server, and if a reset restores its settings. One instance at a time may use the pools' reserves, so
//!   instances that open several connections do not deadlock (`services/pool/slots.rs`).
//! * SQLite sees only the container's files and holds no shared thread. It runs as a coroutine with Dhow's allocator and
//!   file system (`services/sqlite/`), so it is metered and maps no file. Only cheap statements run on the guest's thread.
//! * A store takes any Unicode name within its length limit, and a read lists no directory (`stores/names.rs`).
//! * An interface creates its state on first use.
//! * Release builds optimize this crate for size, so code that every `wasi:http` request runs belongs in `dhow-host`.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]

mod calls;
mod drafts;
#[cfg_attr(not(feature = "services"), allow(dead_code, unused_imports))]
mod events;
mod handlers;
mod optional;
mod origins;
mod row;
mod services;
mod stores;
mod stubs;

pub use events::{Departure, Event, Outage, Source};
pub use handlers::{Handler, Handlers, Triggered, event_export, open_mqtt_sources, open_sources};
pub use optional::{
    add_p1_to_linker, add_to_linker, depends_on_label, is_known_import, is_p1_extension, optional_interfaces,
    required_wasi,
};
pub use origins::{is_hardware_import, origin_of};
pub use services::mqtt::trigger::{SavedSession, SavedSubscriptions};
pub use services::spin_http::inbound::{SpinHandler, SpinHandlerPre};
pub use services::spin_http::wagi::WagiCall;
#[cfg(feature = "services")]
pub use services::sqlite::RecoveredClaim;
pub use stubs::{denied_name, instantiate_pre, is_stubbed_import};
