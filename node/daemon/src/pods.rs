//! Runs the Pods of this node.
//!
//! `runner` is the main loop. It hands the agent's actions to `set_up`, `api` and the module `containers`. `refresh`
//! keeps the volumes of running Pods up to date. `keeper` keeps Pods running that a restored cluster lacks.

mod api;
mod clock;
mod host_ports;
mod keeper;
pub(crate) mod refresh;
pub(crate) mod runner;
pub(crate) mod set_up;
mod set_up_queue;

use std::sync::Arc;

use dhow_client::Client;
use tokio::sync::watch;

use crate::cluster::feed::Feed;
use crate::containers::Containers;
use crate::events::Recorder;
use crate::housekeeping::eviction::Monitor;
use crate::last_known::LastKnown;
use crate::layout::Layout;
use crate::logs::Logs;
use crate::pod_views::location::Location;
use crate::pods::runner::{Drain, StopStep};
use crate::pods::set_up::SandboxSetUp;
use crate::sandbox::Sandboxes;
use crate::sandbox::usage::UsageMeters;
use crate::status::counters::Counters;
use crate::status::pod_census::PodCensus;
use crate::status::state::PodStates;

/// The inputs and outputs of the Pod loop, and the parts that it drives. They outlive a restart of the loop.
pub(crate) struct Pods {
    /// The Node's `allocatable.pods`; `None` until the Pods of an earlier agent have started.
    pub(crate) allocatable_pods: watch::Sender<Option<u64>>,
    pub(crate) drain: watch::Sender<Drain>,
    /// Read whenever `containers.shutdown` changes.
    pub(crate) stop_step: parking_lot::Mutex<StopStep>,
    pub(crate) census: Arc<PodCensus>,
    pub(crate) states: PodStates,
    pub(crate) duties: dhow_tasks::Duties,
    /// The Node's Pod ranges, joined by commas.
    pub(crate) pod_cidrs: watch::Receiver<Option<String>>,
    /// The annotations of the Node; `None` until a control node has sent them.
    pub(crate) node_annotations: watch::Receiver<Option<dhow_api::Tree>>,
    pub(crate) set_up: SandboxSetUp,
    pub(crate) containers: Arc<Containers>,
    pub(crate) eviction: Arc<Monitor>,
    pub(crate) meters: Arc<UsageMeters>,
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) location: Location,
    pub(crate) client: Client,
    pub(crate) feed: Feed,
    pub(crate) last_known: Arc<LastKnown>,
    pub(crate) layout: Layout,
    pub(crate) logs: Arc<Logs>,
    pub(crate) events: Recorder,
    pub(crate) counters: Arc<Counters>,
}
