//! Metrics: the resource usage API, the measurements of autoscalers, and this control node's Prometheus page.

mod adapters;
pub(crate) mod autoscaling;
mod devices;
pub(crate) mod namespaced;
pub(crate) mod problems;
pub(crate) mod prometheus;
pub(crate) mod requests;
mod series;
mod summary;
pub(crate) mod usage;

use crate::pki::certs::Certs;
use crate::store::Store;
use crate::streams::Streams;
use dhow_tasks::Shares;
use std::sync::Arc;
use usage::NodeSummaries;

/// The sources of workload metrics: the nodes, and adapters behind this server's own API.
pub(crate) struct Metrics {
    store: Arc<Store>,
    certs: Arc<Certs>,
    streams: Arc<Streams>,
    /// The URL of this control node.
    url: String,
    usage: NodeSummaries,
    devices: devices::DevicePages,
    problems: problems::Cache,
    reports: Shares,
    pub(crate) requests: requests::Requests,
}

impl Metrics {
    pub(crate) fn new(certs: Arc<Certs>, streams: Arc<Streams>, url: String) -> Metrics {
        Metrics {
            store: streams.store.clone(),
            certs,
            streams,
            url,
            usage: NodeSummaries::default(),
            devices: devices::DevicePages::default(),
            problems: problems::Cache::default(),
            reports: Shares::new(namespaced::REPORTS_MAX),
            requests: Default::default(),
        }
    }
}
