//! Runs a Dhow node inside your own program.
//!
//! The node joins a cluster and runs the Pods that are scheduled to it, as `dhow agent` does. Your program can give
//! those Pods access to its hardware through a [`HostInterface`], send them events through an [`EventQueue`], and
//! follow them and the link to the cluster with [`Node::watch`].
//!
//! # Example
//!
//! This device offers a thermometer to its Pods, and runs until Ctrl-C:
//!
//! ```no_run
//! use dhow_node::{Config, HostInterface, Node, Value};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // Only the first start needs a token, from `dhow token create --agent`.
//!     let token = std::env::var("JOIN_TOKEN").ok();
//!     let server = "https://192.0.2.1:6443";
//!     let mut config = Config::join_with_retry(server, token.as_deref(), "device-1", "/var/lib/device").await?;
//!
//!     let thermometer = HostInterface::new("example:device/thermometer@1.0.0")
//!         .function("celsius", |_arguments| Ok(Value::Float(21.5)));
//!     config.interfaces.push(thermometer);
//!
//!     let node = Node::start(config).await?;
//!     tokio::signal::ctrl_c().await?;
//!     node.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! [`Config`] has the main settings. [`StartOptions`] adds log retention, shared volumes and Secrets for offline use.
//! `samples/embedded-node` in the repository is a complete program with its WIT interface.
//!
//! # Cargo features
//!
//! All except `minimal` are on by default.
//!
//! | feature | effect |
//! |---|---|
//! | `compiler` | Compiles programs on the node. Without it, the binary is much smaller and control nodes compile. |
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
// | 0, 1 | `address`, `layout`, `hardware` and others | | the machine, the data directory, small data structures |
// | 2 | `last_known` | `LastKnown` | the saved state for offline starts |
// | 3 | `events`, `objects` | `Recorder`, `ObjectReader` | writes Events; reads ConfigMaps, Secrets and claims |
// | 3 | `logs` | `Logs` | reads, retains, searches and exports container logs |
// | 4 | `images` | `Images` | pulls images and loads their programs |
// | 5 | `volumes` | `Mounter` | sets up the volumes of a Pod and the files of a container |
// | 6 | `cluster` | `ControlNodes`, `Registration` | joining, the Node object, the certificate, control links |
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
// * The memory for a container's variables and mounted files is counted in `set_up_memory`.
// * The agent samples and scans only Pods that were recently awake.
// * Deliberately absent: Wasm (`dhow-engine`), packet formats (`dhow-switch`), QUIC (`dhow-quic`).
#![warn(missing_docs)]

mod compiled;
mod compiler;
mod counters;
mod faults;
mod feed;
mod hardware;
mod host;
mod interner;
mod layout;
mod location;
mod panics;
mod parts;
mod pod_census;
mod set_up_memory;
mod singleflight;
mod small_map;
mod state;
mod workload;

mod address;
mod compact_pod;
mod disk_use;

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
pub use compiler::Limits as CompilerLimits;
pub use compiler::enable_compiler;
pub use config::options::StartOptions;
pub use config::{Compile, Config, parse_label};
pub use dhow_agent::eviction::Thresholds;
pub use dhow_engine::{Caller, Code, EventQueue, HostInterface, SendError, Value};
pub use dhow_heap::Allocator;
pub use dhow_image::Registries;
pub use dhow_ingress::{AccessLog, Hsts, Settings as IngressSettings};
pub use dhow_logs::Retention as LogRetention;
pub use dhow_mesh::Cidr;
pub use dhow_spans::Settings as OtlpSettings;
pub use error::NodeError;
pub use hardware::parse_serial_port;
pub use last_known::secret_key::KeepSecrets;
pub use logs::{LogConfig, LogExport, parse_size};
pub use node::{Node, SHUTDOWN_GRACE};
pub use state::{NodeState, NodeWatch, PodState};
pub use update::firmware::{Firmware, FirmwareSteps};
pub use volumes::shares::Shares;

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
