//! Runs a Dhow node inside your own program.
//!
//! The node joins a cluster and runs the Pods that are scheduled to it, as `dhow agent` does. Start with a [`Builder`].
//! Your program can give the Pods access to its hardware through an [`Interface`], follow them with [`Node::watch`],
//! and let the cluster update it as [`Firmware`].
//!
//! # A first device
//!
//! Run `cargo new thermometer`, and add these dependencies. `URL` is the address of Dhow's repository, and `COMMIT` is
//! the release that your control nodes run.
//!
//! ```toml
//! [dependencies]
//! anyhow = "1"
//! dhow-node = { git = "URL", rev = "COMMIT", default-features = false, features = ["services", "snapshots"] }
//! tokio = { version = "1", features = ["fs", "macros", "rt-multi-thread"] }
//! tracing-subscriber = "0.3"
//! ```
//!
//! This `src/main.rs` offers a sensor to Pods, and stops in order at `SIGTERM` or Ctrl-C:
//!
//! ```no_run
//! use anyhow::Context as _;
//! use dhow_node::{Allocator, Builder, Call, Interface};
//! use std::alloc::System;
//!
//! /// Counts the memory that the node holds for a container toward that container's limit.
//! #[global_allocator]
//! static ALLOCATOR: Allocator<System> = Allocator(System);
//!
//! const WIT: &str = "
//!     package example:device@1.0.0;
//!     interface thermometer {
//!         celsius: func() -> result<f64, string>;
//!     }";
//!
//! async fn celsius(_: Call) -> Result<f64, String> {
//!     let text = tokio::fs::read_to_string("temperature").await.map_err(|error| error.to_string())?;
//!     text.trim().parse().map_err(|_| format!("the sensor sent {text:?}"))
//! }
//!
//! #[tokio::main]
//! async fn main() -> anyhow::Result<()> {
//!     tracing_subscriber::fmt().init();
//!     let server = std::env::args().nth(1).context("usage: thermometer https://HOST:PORT")?;
//!     let thermometer = Interface::new("example:device/thermometer@1.0.0").wit(WIT).function("celsius", celsius);
//!     Builder::new(server, "node-data")
//!         .name("thermometer-1")
//!         .token_file("join-token")
//!         .interface(thermometer)
//!         .run(dhow_node::termination()?)
//!         .await?;
//!     Ok(())
//! }
//! ```
//!
//! Start it with a token from your cluster. It then appears in `dhow get nodes`:
//!
//! ```sh
//! dhow token create --agent >join-token
//! echo 21.5 >temperature
//! cargo run -- https://192.168.1.10:6443
//! ```
//!
//! The guide `docs/operate/embedding.md` in the repository continues with a Pod that reads the sensor, and with
//! updates. [`Config`] and [`Node::start`] are the API of Dhow 0.1 to 0.6, which keeps its defaults.
//!
//! # Cargo features
//!
//! All except `minimal` are on by default. The small agent has `services` and `snapshots`.
//!
//! | feature | effect |
//! |---|---|
//! | `compiler` | Compiles programs on the node, after [`enable_compiler`]. Without it, the binary is much smaller. |
//! | `services` | Provides the interfaces of Spin and wasmCloud, such as databases and brokers. |
//! | `replication` | Holds replicated volumes, and moves local ones. |
//! | `snapshots` | Takes snapshots of volumes, and restores, clones and backs them up. Implies `replication`. |
//! | `minimal` | Leaves out each of the next four parts unless its feature is on. Otherwise all four are built. |
//! | `ingress` | Serves Ingresses, Gateways and the routes of Services. |
//! | `traces` | Exports spans and container logs by OTLP. |
//! | `proxy` | Serves a SOCKS5 and HTTP proxy to programs on the same machine. |
//! | `toolbox` | Includes the built-in shell and utilities. |

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests have no tenants"))]
// # Layers
//
// This crate drives the pure state machines (`dhow-agent`, `dhow-mesh`) with sockets, disks and the runtime. A module
// imports only modules of lower layers; `xtask/tests/repository/modules.rs` checks that. Each part has its own state,
// which `node/wiring.rs` builds.
//
// | layer | module | state | purpose |
// |---|---|---|---|
// | 0 | `code` | | compiles programs, or fetches their code from a control node |
// | 0 | `collections`, `parts` | | small data structures; the parts of a minimal build |
// | 0 | `hardware`, `layout` | `Hardware`, `Layout` | GPIO, I²C and serial ports; the data directory |
// | 0 | `status` | `Counters`, `Faults` | what the node reports about itself |
// | 1 | `accounting` | `SetUpMemory` | the machine's resources, and the disk and memory use of Pods |
// | 1 | `address`, `pod_views` | | the node's address; values derived from a Pod |
// | 2 | `last_known` | `LastKnown` | the saved state for offline starts |
// | 3 | `events`, `objects` | `Recorder`, `ObjectReader` | writes Events; reads ConfigMaps, Secrets and claims |
// | 3 | `logs` | `Logs` | reads, retains, searches and exports container logs |
// | 4 | `images` | `Images` | pulls images and loads their programs |
// | 5 | `volumes` | `Mounter` | sets up the volumes of a Pod and the files of a container |
// | 6 | `cluster` | `ControlNodes`, `Registration` | joining, the Node object, the certificate, links, the feed |
// | 6 | `sandbox` | `Sandboxes`, `UsageMeters` | the table of Pods and containers, and their usage |
// | 7 | `error` | `NodeError` | the errors of the public API |
// | 8 | `update` | `Driver`, `StarterLink` | the starter, and the updates of the agent or an embedder's firmware |
// | 9 | `config` | `Settings`, `Member` | the settings |
// | 9 | `guests` | `Credentials` | buckets, credential files and API calls of programs |
// | 9 | `housekeeping` | `Collector`, `Monitor` | garbage collection, eviction and the repair of images |
// | 9 | `network` | `Feeder`, `Ingress` | the network tables, Ingresses, health checks, the local proxy |
// | 9 | `storage` | `Storage` | reclaims, replicates and transfers PersistentVolumes; the scrub |
// | 10 | `containers` | `Containers` | starts containers; `exec`, probes and hooks |
// | 11 | `kubelet` | `Kubelet`, `Reports` | the kubelet API; statistics and metrics |
// | 11 | `pods` | `Pods`, `SandboxSetUp` | the loop around the agent |
// | 12 | `node` | `Node` | start-up and shutdown |
// | 13 | `builder` | `Builder` | the one way to a node: the join, the defaults, and `run` |
//
// # Invariants
//
// * This crate makes no decisions about Pods, and stopping deletes none.
// * Every task belongs to a group that ends when the node is stopped or dropped, and every queue is bounded.
// * The engine's callbacks hold only weak references to the parts, so there is no reference cycle.
// * A name from the API never escapes the data directory (`layout`), nor a link its volume (`volumes`).
// * A node starts offline only from a state that it once had (`last_known`). A batch of changes counts as a whole, and
//   routes are served only if all their kinds were saved.
// * In a site, the agent applies the network tables before it sees Pods, and keeps a namespace's policies until its
//   last Pod has ended.
// * Only the I/O runtime polls a link to a control node, so busy guests cannot make a node look lost.
// * Links follow the machine's routes, but listening ports do not: they change their interface only from a modem to a
//   LAN (`address/home.rs`).
// * An agent keeps its certificate until the new one is valid by its own clock, and moves its timers when the clock
//   steps.
// * A Pod never gets an empty volume in place of its data. A restored or cloned volume is complete before its
//   PersistentVolume exists, and a node uses a share only while the share has its marker file.
// * A volume's status is true. A node reports a bad disk or a partly broken network without touching the disk, and a
//   primary with such a fault gives way when another copy can serve.
// * Log files are the buffer of the log export. A position advances only when the collector accepts the lines or their
//   loss is counted (`logs/export.rs`).
// * A container gets only the hardware that it requests. The node counts the units itself and does not rely on the
//   scheduler. An embedder's interface without a resource name is open to all containers.
// * The memory for a container's variables and mounted files is counted in `accounting::set_up_memory`.
// * The agent samples and scans only Pods that were recently awake.
// * Deliberately absent: Wasm (`dhow-engine`), packet formats (`dhow-switch`), QUIC (`dhow-quic`).
#![warn(missing_docs)]

mod code;
mod collections;
mod hardware;
mod layout;
mod parts;
mod status;

mod accounting;
mod address;
mod pod_views;

mod last_known;

mod events;
mod logs;
mod objects;

mod images;

mod volumes;

mod cluster;
mod sandbox;

mod error;

#[doc(hidden)]
pub mod update;

mod config;
mod guests;
mod housekeeping;
mod network;
mod storage;

mod containers;

mod kubelet;
mod pods;

mod node;

mod builder;

pub use address::{address_of_interface, address_of_node, address_towards};
pub use builder::{Builder, Stopped, termination};
pub use cluster::join::{JoinError, JoinedIdentity, join, join_with_retry, joined_name};
#[doc(hidden)]
pub use code::compiler::Limits as CompilerLimits;
pub use code::compiler::enable_compiler;
pub use config::options::StartOptions;
pub use config::{Compile, Config, parse_label};
pub use dhow_agent::eviction::Thresholds;
pub use dhow_engine::{
    Borrowed, Call, CallFailure, Caller, Code, EventQueue, Handler, HostInterface, Interface, Own, Scope, SendError,
    Stream, StreamClosed, StreamItem, StreamSender, Value, WitType, wit_types,
};
pub use dhow_heap::Allocator;
pub use dhow_image::Registries;
pub use dhow_ingress::{AccessLog, Hsts, Settings as IngressSettings};
pub use dhow_logs::Retention as LogRetention;
pub use dhow_mesh::Cidr;
pub use dhow_spans::Settings as OtlpSettings;
pub use error::NodeError;
pub use hardware::devices::device_interfaces;
pub use hardware::gpio::GpioLine;
pub use hardware::i2c::I2cDevice;
pub use hardware::parse_serial_port;
pub use last_known::secret_key::KeepSecrets;
pub use logs::{LogConfig, LogExport, parse_size};
pub use node::{Node, SHUTDOWN_GRACE};
pub use status::state::{NodeState, NodeWatch, PodState};
pub use update::firmware::{Firmware, FirmwareSteps};
pub use volumes::shares::Shares;

/// For Dhow's tests and benchmarks: GPIO lines and I²C devices without hardware.
#[doc(hidden)]
pub mod stand_in {
    pub use crate::hardware::gpio::stand_in::Wire;
    pub use crate::hardware::i2c::{Message, Target};
}

/// Types that few programs need to name: those of some settings, and the causes of errors.
pub mod types {
    pub use dhow_client::{ClientError, Config as ClientConfig};
    pub use dhow_engine::{CompileLimits, Compiler, EngineError, Worker};
    pub use dhow_image::PullError;
    pub use dhow_pki::token::TokenError;
    pub use dhow_pki::{Identity, PkiError};
    pub use dhow_quic::QuicError;
    pub use dhow_spans::{Exporter as SpanExporter, Tracer};
    pub use dhow_types::NodeName;
}
