//! Retains the logs of deleted Pods, searches logs, and exports them to a collector.
//!
//! `sources` describes Pods, and `files` lists their logs. `retained` holds the logs of deleted Pods, and `search` reads
//! both kinds. `export` follows running containers with a `tail` for each. The rules are in `dhow-logs`; `kubectl logs`
//! is served by `kubelet::logs`.

pub(crate) mod export;
pub(crate) mod files;
pub(crate) mod retained;
pub(crate) mod search;
pub(crate) mod sources;
mod tail;

use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_api::quantity::Quantity;
use dhow_logs::Retention;
use dhow_metrics::Page;
use dhow_tasks::{Shares, Tasks};
use dhow_types::NodeName;

use crate::clock::now;
use crate::layout::Layout;
use crate::parts::BUILT;
use export::Exporter;
use retained::Retained;
use sources::Namespaces;

/// The settings for a node's container logs. By default, logs are removed with their Pod and are not exported.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LogConfig {
    /// The limits on the logs of deleted Pods.
    pub retention: Retention,
    /// The collector that receives the logs.
    pub export: Option<LogExport>,
}

/// The export of container logs by OTLP.
#[derive(Clone, Debug)]
pub struct LogExport {
    /// The collector's address and the settings for requests.
    pub collector: dhow_spans::Settings,
    /// Maximum memory for records that wait for the collector.
    pub buffer_bytes: u64,
}

/// The node's state for logs.
pub(crate) struct Logs {
    pub(crate) namespaces: Namespaces,
    pub(crate) retained: Arc<Retained>,
    pub(crate) exporter: Option<Arc<Exporter>>,
    searches: Shares,
}

impl Logs {
    /// Starts the expiry of retained logs, and the export.
    pub(crate) fn start(config: LogConfig, layout: &Layout, node: &NodeName, tasks: &Tasks) -> Self {
        let LogConfig { retention, export } = config;
        let retained = Arc::new(Retained::new(layout.retained_logs(), retention));
        tasks.spawn("retained logs", retained.clone().keep_expiring(tasks.stop_token()));
        let exporter =
            if BUILT.traces { export.map(|export| Exporter::start(export, node.clone(), tasks)) } else { None };
        Self { namespaces: Namespaces::default(), retained, exporter, searches: Shares::new(search::SEARCHES_MAX) }
    }

    /// Retains the logs of a Pod whose files are about to be removed. Blocks.
    pub(crate) fn retain(&self, layout: &Layout, pod: &Pod) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let Some(dir) = layout.log_dir(uid).filter(|_| self.retained.is_enabled()) else { return };
        let files = files::list(&dir, |other| other == uid);
        if !files.is_empty() {
            self.retained.retain(self.namespaces.source(pod), files, now());
        }
    }

    /// Adds the families of `/metrics`.
    pub(crate) fn add_to(&self, page: &mut Page) {
        self.retained.add_to(page);
        self.exporter.iter().for_each(|exporter| exporter.add_to(page));
    }
}

/// Reads a number of bytes in the form of a Kubernetes quantity, such as `256Mi`.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let bytes = Quantity::parse(text).ok().filter(Quantity::is_whole).and_then(|size| u64::try_from(size.value()).ok());
    bytes.ok_or_else(|| "expected a size such as 64Mi or 1Gi".to_owned())
}
