//! The node agent: the shell that drives the pure state machines (`dhow-agent`, `dhow-mesh`) with sockets, disks and
//! the runtime. It is also the library for embedding a node in a device's own program:
//!
//! ```no_run
//! use dhow_node::{Config, HostInterface, Node, Value};
//!
//! # async fn device() -> Result<(), Box<dyn std::error::Error>> {
//! let thermometer = HostInterface::new("example:device/thermometer@1.0.0")
//!     .function("celsius", |_| Ok(Value::Float(21.5)));
//! let mut config = Config::join("https://192.0.2.1:6443", Some("TOKEN"), "device-1", "/var/lib/device").await?;
//! config.interfaces.push(thermometer);
//! let node = Node::start(config).await?;
//! // The device does its work; Pods on it call the thermometer.
//! node.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! `samples/embedded-node` is such a program. Without the feature `compiler` it is a fifth of the size, and the control
//! nodes compile for it. The feature `minimal` also leaves out `ingress`, `traces`, `proxy` and `toolbox`, unless the
//! features of those names are on.
//!
//! | module | purpose |
//! |---|---|
//! | `node` | starts and stops the agent, registers the node, maintains its certificate, disk and links to the control nodes |
//! | `pods` | runs Pods: the loop around the agent, containers, probes, hooks, `exec` |
//! | `volumes` | creates the volumes of Pods and keeps their content up to date |
//! | `kubelet` | serves the kubelet API: logs, sessions, port forwarding, statistics, metrics |
//! | `logs` | retains the logs of deleted Pods, searches logs, exports them by OTLP |
//! | `network` | feeds Services and endpoints to the Pod network; serves Ingresses, health checks and the local proxy |
//! | `guests` | shared buckets of `wasi:keyvalue`, and API calls for programs that import `dhow:kubernetes` |
//! | `hardware` | advertises counted interfaces and serial ports, and allocates them to Pods |
//! | `compiled` | fetches compiled code from a control node if the agent cannot compile |
//!
//! `shared` is the state that all of them use.
//!
//! Invariants: this crate makes no decisions about Pods. Every task belongs to a group that [`Node::stop`] ends, and
//! every queue is bounded. Stopping deletes no Pod. A name from the API never escapes the data
//! directory (`layout`), and a link in a volume never escapes the volume (`volumes`). Deliberately absent: Wasm
//! (`dhow-engine`), packet formats (`dhow-switch`), QUIC (`dhow-quic`).

#![warn(missing_docs)]

mod api;
mod clock;
mod compiled;
mod config;
mod feed;
mod guests;
mod hardware;
mod interner;
mod kubelet;
mod last_known;
mod layout;
mod logs;
mod network;
mod node;
mod objects;
mod parts;
mod pods;
mod shared;
mod singleflight;
mod small_map;
mod volumes;

pub use config::{Compile, Config, address_of_node, address_towards, parse_label};
pub use dhow_agent::eviction::Thresholds;
pub use dhow_engine::{Code, HostInterface, Value};
pub use dhow_image::Registries;
pub use dhow_ingress::{AccessLog, Hsts, Settings as IngressSettings};
pub use dhow_logs::Retention as LogRetention;
pub use dhow_mesh::Cidr;
pub use dhow_spans::Settings as OtlpSettings;
pub use hardware::parse_serial_port;
pub use last_known::secret_key::KeepSecrets;
pub use logs::{LogConfig, LogExport, parse_size};
pub use node::join::{JoinError, JoinedIdentity, join};
pub use node::options::StartOptions;
pub use node::{Node, NodeError, SHUTDOWN_GRACE};
pub use volumes::shares::Shares;
