//! Streams that a request opens to a Pod or a node: logs, `exec`, `attach`, port-forwards and proxies.

pub(crate) mod html;
pub(crate) mod kubelet;
pub(crate) mod liveness;
pub(crate) mod log_search;
pub(crate) mod logs;
pub(crate) mod node_proxy;
pub(crate) mod nodes;
pub(crate) mod pod_proxy;
pub(crate) mod port_forward;
pub(crate) mod service;
pub(crate) mod sessions;
pub(crate) mod spdy;
pub(crate) mod transfer;
pub(crate) mod upgrade;
pub(crate) mod websocket;

use crate::store::Store;
use dhow_tasks::{Shares, Tasks};
use nodes::Nodes;
use std::sync::Arc;

/// The connections to nodes, and the tasks that serve streams over them.
pub(crate) struct Streams {
    pub(crate) store: Arc<Store>,
    pub(crate) nodes: Nodes,
    pub(crate) log_searches: Shares,
    /// Owns streams that outlive their request. Stopped after the requests, which may need them until they end.
    pub(crate) tasks: Tasks,
}
