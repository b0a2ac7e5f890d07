//! The node agent: the shell that drives the deciding parts (`dhow-agent`, `dhow-mesh`) with sockets, disks and the
//! runtime. Also the library by which a device's own program has a node in it:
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
//! // The device does its work; pods on it call the thermometer.
//! node.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! `samples/embedded-node` is such a program. Without the feature `compiler` it is a fifth of the size: the control nodes
//! compile for it.
//!
//! | module | what it does |
//! |---|---|
//! | `node` | starts and stops the agent, registers the node, keeps its certificate, its disk and its links to the control nodes |
//! | `pods` | runs pods: the loop around the agent, containers, probes, hooks, `exec` |
//! | `volumes` | makes the volumes of pods and keeps their content up to date |
//! | `kubelet` | answers the control node: logs, sessions, port-forwarding, statistics, metrics |
//! | `ingress` | serves what Ingresses ask for |
//! | `network` | feeds the pod network with services and endpoints |
//! | `buckets` | shared buckets of `wasi:keyvalue` |
//! | `cluster_api` | calls the API server for programs that import `dhow:kubernetes` |
//! | `compiled` | has a control node compile programs where the agent cannot |
//!
//! `shared` is the state that all of them use.
//!
//! Invariants: decides nothing about pods. Every task belongs to a group that [`Node::stop`] ends; every queue is
//! bounded. Stopping leaves the API's objects as they are. A name from the API never leaves the data directory
//! (`layout`), a link in a volume never leaves the volume (`volumes`). Deliberately absent: Wasm (`dhow-engine`), the
//! form of packets (`dhow-switch`), QUIC (`dhow-quic`).

#![warn(missing_docs)]

mod api;
mod clock;
mod compiled;
mod config;
mod guests;
mod kubelet;
mod last_known;
mod layout;
mod network;
mod node;
mod objects;
mod pods;
mod shared;
mod singleflight;
mod small_map;
mod volumes;

pub use config::{Compile, Config, address_of_node, address_towards, parse_label};
pub use dhow_agent::eviction::Thresholds;
pub use dhow_engine::{Code, HostInterface, Value};
pub use dhow_image::Registries;
pub use node::join::{JoinError, JoinedIdentity, join};
pub use node::{Node, NodeError};
