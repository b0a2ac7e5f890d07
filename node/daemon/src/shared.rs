//! The state that the agent's tasks share: connections, stores and tables of the node.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use dhow_agent::env::{PodLocation, ServiceLink};
use dhow_agent::eviction::{Pressure, Thresholds};
use dhow_client::Client;
use dhow_engine::Engine;
use dhow_quic::Roster;
use dhow_spans::Tracer;
use dhow_switch::Switch;
use dhow_types::{IpPair, NodeName};
use parking_lot::RwLock;
use tokio::sync::{Semaphore, watch};

use crate::kubelet::counters::Counters;
use crate::kubelet::usage::UsageMeters;
use crate::last_known::LastKnown;
use crate::layout::Layout;
use crate::logs::Logs;
use crate::network::ingress::selection::Selection;
use crate::node::control_nodes::ControlNodes;
use crate::node::events::Recorder;
use crate::node::paths::Paths;
use crate::node::register::StoredNodeState;
use crate::objects::ObjectReader;
use crate::pods::images::Images;
use crate::pods::runner::Drain;
use crate::pods::sandbox::Sandboxes;
use crate::pods::slots::Slots;
use crate::volumes::gates::Gates;
use crate::volumes::host_path::HostPaths;
use crate::volumes::refresh::Refresh;
use crate::volumes::tokens::Tokens;

/// Pods whose volumes are written at the same time: disk work, so a few dozen.
pub(crate) const DISK_WORK_MAX: usize = 32;

/// One value for the whole agent; tasks hold it by an `Arc`.
pub(crate) struct Shared {
    pub(crate) node: NodeName,
    pub(crate) host_ips: IpPair,
    /// Where the ports of the host open that pods have; `None`: nowhere.
    pub(crate) host_port_ips: Option<IpPair>,
    pub(crate) client: Client,
    pub(crate) feed: crate::feed::Feed,
    pub(crate) control: ControlNodes,
    pub(crate) layout: Layout,
    pub(crate) logs: Logs,
    pub(crate) switch: Switch,
    pub(crate) engine: Engine,
    pub(crate) images: Images,
    pub(crate) objects: ObjectReader,
    pub(crate) last_known: Arc<LastKnown>,
    pub(crate) tokens: Tokens,
    pub(crate) links: RwLock<BTreeMap<String, Arc<ServiceLink>>>,
    pub(crate) paths: watch::Receiver<Paths>,
    pub(crate) roster: Roster,
    pub(crate) sandboxes: Sandboxes,
    pub(crate) slots: Arc<Slots>,
    /// The Node's `allocatable.pods`; `None` until the Pods of an earlier agent have started.
    pub(crate) allocatable_pods: watch::Sender<Option<u64>>,
    /// What the watch of nodes shows of this one.
    pub(crate) standing: watch::Sender<StoredNodeState>,
    /// The annotations of the node that say by which ports the world comes in; none if by none.
    pub(crate) host_ports: watch::Sender<BTreeMap<&'static str, String>>,
    /// Whether this node serves Ingresses and Gateways.
    pub(crate) ingress_selection: watch::Sender<Selection>,
    pub(crate) site: crate::node::site::Site,
    /// The Pod ranges of this node's Node, joined by commas; `None` until the watch has shown any.
    pub(crate) pod_cidrs: watch::Sender<Option<String>>,
    pub(crate) events: Recorder,
    pub(crate) meters: UsageMeters,
    pub(crate) counters: Arc<Counters>,
    /// The longest grace period for containers, once the agent is stopping.
    pub(crate) shutdown: watch::Sender<Option<Duration>>,
    pub(crate) drain: watch::Sender<Drain>,
    /// What the node is short of.
    pub(crate) pressure: watch::Sender<Pressure>,
    /// When pods have to leave for the node's sake.
    pub(crate) thresholds: Thresholds,
    /// Who is told of requests.
    pub(crate) spans: Tracer,
    /// Held while volumes are written.
    pub(crate) disk: Semaphore,
    pub(crate) hardware: crate::hardware::Hardware,
    pub(crate) host_paths: HostPaths,
    pub(crate) shares: crate::Shares,
    /// How many bytes the volumes on this node's disk are for, by where they lie.
    pub(crate) volume_sizes: RwLock<BTreeMap<PathBuf, u64>>,
    pub(crate) gates: Gates,
    #[cfg(feature = "replication")]
    pub(crate) replication: crate::volumes::replication::Statuses,
    pub(crate) refresh: Refresh,
    pub(crate) allocatable_cpu_m: i64,
    pub(crate) allocatable_memory: i64,
    pub(crate) allocatable_storage: i64,
}

impl Shared {
    pub(crate) fn place(&self, pod_ips: IpPair) -> PodLocation {
        PodLocation {
            node_name: self.node.as_str().to_owned(),
            host_ips: self.switch.current_ips(self.host_ips),
            pod_ips,
            allocatable_cpu_m: self.allocatable_cpu_m,
            allocatable_memory: self.allocatable_memory,
            allocatable_storage: self.allocatable_storage,
        }
    }

    pub(crate) fn service_links(&self) -> Vec<Arc<ServiceLink>> {
        self.links.read().values().cloned().collect()
    }
}

/// The node's state for what the engine needs: the state needs the engine, so it comes later.
#[derive(Clone, Default)]
pub(crate) struct LateShared(Arc<OnceLock<Weak<Shared>>>);

impl LateShared {
    /// From now on there are pods.
    pub(crate) fn begin(&self, shared: &Arc<Shared>) {
        self.0.get_or_init(|| Arc::downgrade(shared));
    }

    pub(crate) fn get(&self) -> io::Result<Arc<Shared>> {
        self.0.get().and_then(Weak::upgrade).ok_or_else(|| io::Error::other("the node is stopping"))
    }
}
