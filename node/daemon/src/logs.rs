//! Retains the logs of deleted Pods, searches logs, and exports them to a collector.
//!
//! `sources` describes Pods, and `files` lists their logs. `retained` holds the logs of deleted Pods, and `search` reads
//! both kinds. `export` sends both kinds to a collector, and `removal` hands files over to their readers before they go.
//! The rules are in `dhow-logs`; `kubectl logs` is served by `reader`.

pub(crate) mod export;
pub(crate) mod files;
pub(crate) mod reader;
pub(crate) mod removal;
pub(crate) mod retained;
pub(crate) mod search;
pub(crate) mod sources;

use std::cell::LazyCell;
use std::path::PathBuf;
use std::sync::Arc;

use dhow_agent::k8s::Pod;
use dhow_api::quantity::Quantity;
use dhow_logs::Retention;
use dhow_metrics::Page;
use dhow_tasks::{Shares, Tasks, now};
use dhow_types::NodeName;

use crate::last_known::{LastKnown, Saved};
use crate::layout::Layout;
use crate::parts::BUILT;
use export::Exporter;
use files::LogFile;
use removal::Readers;
use retained::Retained;
use sources::{Namespaces, describe};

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
    /// Maximum disk space for unsent records of logs that the node removes and does not retain.
    pub buffer_bytes: u64,
}

/// The node's state for logs.
pub(crate) struct Logs {
    pub(crate) namespaces: Namespaces,
    pub(crate) retained: Arc<Retained>,
    pub(crate) exporter: Option<Arc<Exporter>>,
    pub(crate) readers: Arc<Readers>,
    searches: Shares,
}

impl Logs {
    /// Starts the expiry of retained logs, and the export. Blocks.
    pub(crate) fn start(
        config: LogConfig,
        layout: &Layout,
        node: &NodeName,
        last_known: &LastKnown,
        tasks: &Tasks,
    ) -> Self {
        let LogConfig { retention, export } = config;
        let retained = Arc::new(Retained::new(layout.retained_logs(), retention));
        tasks.spawn("retained logs", retained.clone().keep_expiring(tasks.stop_token()));
        let saved = LazyCell::new(|| last_known.saved());
        let find_pod = |uid: &str| retained.source(uid).or_else(|| saved.pod(uid).as_ref().map(describe));
        let start = |export| Exporter::start(export, layout, node, &find_pod, tasks);
        let exporter = if BUILT.traces { export.map(start) } else { None };
        let readers = Arc::new(Readers::new(exporter.clone()));
        let searches = Shares::new(search::SEARCHES_MAX);
        Self { namespaces: Namespaces::default(), retained, exporter, readers, searches }
    }

    /// Releases the logs of a Pod whose files are about to be removed, and retains them if its object is known. Blocks.
    pub(crate) fn release_pod(&self, layout: &Layout, uid: &str, pod: Option<&Pod>) {
        let Some(dir) = layout.log_dir(uid) else { return };
        let files = files::list(&dir, |other| other == uid);
        self.readers.release(&files, || {
            if let Some(pod) = pod.filter(|_| !files.is_empty()) {
                self.retained.retain(self.namespaces.source(pod), files.clone(), now());
            }
        });
    }

    /// Does the same for the files of Pods that were deleted while no agent ran. Blocks.
    pub(crate) fn release_orphans(&self, orphans: &[PathBuf], saved: Option<&Saved>) {
        let files: Vec<_> = orphans.iter().filter_map(|path| LogFile::at(path.clone(), |_| true)).collect();
        self.readers.release(&files, || saved.iter().for_each(|saved| self.retained.retain_orphans(&files, saved)));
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
