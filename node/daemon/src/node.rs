//! Starts the parts of the agent in order, and stops them in reverse order.

pub(crate) mod address;
pub(crate) mod control_nodes;
pub(crate) mod disconnection;
pub(crate) mod disk_use;
pub(crate) mod events;
pub(crate) mod eviction;
mod gc;
pub(crate) mod host;
pub(crate) mod join;
pub(crate) mod options;
pub(crate) mod paths;
pub(crate) mod register;
mod renew;
mod scale_from_zero;
mod server_choice;
pub(crate) mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::EventKind;
use dhow_agent::eviction::Pressure;
use dhow_agent::ipam::Ipam;
use dhow_client::{Client, ClientError};
use dhow_engine::{Compiler, Engine, EngineError};
use dhow_files::{Lock, LockError};
use dhow_image::{PullError, Store};
use dhow_pki::{Identity, KeyId};
use dhow_quic::{Endpoint, Fabric, KubeletStream, QuicError, Tls};
use dhow_routes::{INGRESS_PORTS, SERVICE_PORTS};
use dhow_switch::{NodePortEvent, NodePorts, Switch};
use dhow_tasks::{Stop, Tasks};
use dhow_types::{Chain, NodeName, Uid};
use futures_util::future::BoxFuture;
use parking_lot::RwLock;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::Config;
use crate::compiled::by_control_node;
use crate::config::{Compile, addresses_of, both_addresses, own_address};
use crate::guests::buckets::Buckets;
use crate::guests::cluster_api::ApiCalls;
use crate::hardware::Hardware;
use crate::kubelet;
use crate::kubelet::usage::UsageMeters;
use crate::last_known::{self, LastKnown};
use crate::layout::Layout;
use crate::logs::{LogConfig, Logs};
use crate::network::{self, feeds, health_checks, proxy, workloads};
use crate::node::control_nodes::{ControlNodes, JoinedServer, LinkParts};
use crate::node::events::{Recorder, record_node_event};
use crate::node::options::StartOptions;
use crate::node::paths::report_paths;
use crate::node::register::{Capacity, Registration, StoredNodeState};
use crate::node::renew::Renewal;
use crate::objects::ObjectReader;
use crate::parts::BUILT;
use crate::pods::image_access::ImageAccess;
use crate::pods::images::Images;
use crate::pods::runner::{Drain, keep_running};
use crate::pods::sandbox::Sandboxes;
use crate::pods::slots::Slots;
use crate::shared::{DISK_WORK_MAX, LateShared, Shared};
use crate::volumes::api_access::AccessFiles;
use crate::volumes::host_path::HostPaths;
use crate::volumes::reclaim::reclaim_volumes;
use crate::volumes::refresh::{Refresh, refresh_volumes};
use crate::volumes::shares::Shares;
use crate::volumes::tokens::Tokens;

/// The longest time that [`Node::stop`] gives a container to exit: the default grace period of a Pod.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);
/// Added to the grace period: a container gets two seconds even if its hook has used up all of it.
const KILL_WAIT: Duration = Duration::from_secs(3);
/// Timeout for a stopping node's last status writes, in case no control node is reachable.
const STATUS_WAIT: Duration = Duration::from_secs(2);
/// How long the tasks of one group may take to end.
const STOP_DEADLINE: Duration = Duration::from_secs(5);
/// How long peers are told that the connection closes; those that are gone themselves never answer.
const DRAIN_MAX: Duration = Duration::from_millis(500);
/// How long a predecessor that was killed may keep the data directory: the kernel tears a large process down that long.
const PREDECESSOR: Duration = Duration::from_secs(2);
/// The rest between two attempts to take it.
const PREDECESSOR_REST: Duration = Duration::from_millis(50);
/// Kubelet streams that wait to be served; then QUIC's own flow control holds the control node back.
const KUBELET_QUEUE_MAX: usize = 64;

/// Why an agent could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The data directory could not be used.
    #[error("cannot use the data directory `{}`", path.display())]
    DataDir {
        /// Which directory.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// Another agent runs there: both would run the same pods, and write over each other's files.
    #[error("another agent (process {owner}) is using the data directory `{}`: stop it, or choose another directory", path.display())]
    InUse {
        /// Which directory.
        path: PathBuf,
        /// The number of the other agent's process.
        owner: String,
    },
    /// The client for the API server could not be made.
    #[error("cannot create the API client")]
    Client(#[from] ClientError),
    /// The container runtime could not be made.
    #[error("cannot create the container runtime")]
    Engine(#[from] EngineError),
    /// The image store could not be opened.
    #[error("cannot open the image store")]
    Images(#[source] PullError),
    /// The address for metrics could not be listened on.
    #[error("cannot serve metrics on {address}: free the port, or set a different --metrics-bind-address")]
    Metrics {
        /// Which address.
        address: SocketAddr,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// The address for the proxy could not be listened on.
    #[error("cannot serve the proxy on {address}: free the port, or set a different --proxy-bind-address")]
    Proxy {
        /// Which address.
        address: SocketAddr,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// Anybody could get into the cluster by it.
    #[error("the proxy does not authenticate clients: {0} is not a loopback address such as 127.0.0.1:1080")]
    ProxyOpen(SocketAddr),
    /// The resource of an interface or serial port is invalid.
    #[error("{0}")]
    Hardware(String),
    /// The key for the Secrets on disk could not be read, written or removed.
    #[error("cannot use `{}` as the key file for kept Secrets", path.display())]
    SecretsKey {
        /// The key file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The QUIC endpoint could not be made.
    #[error("cannot create the QUIC endpoint")]
    Quic(#[from] QuicError),
    /// A setting needs a part that the feature `minimal` left out.
    #[error("{setting} needs an agent that was built with the feature `{feature}`")]
    MissingFeature {
        /// What was asked for.
        setting: &'static str,
        /// The Cargo feature that provides it.
        feature: &'static str,
    },
}

/// A running node agent.
pub struct Node {
    shared: Arc<Shared>,
    /// The loop that runs pods, and what it needs; stopped first.
    pods: Tasks,
    /// The kubelet API and the links to the control nodes.
    serving: Tasks,
    /// Node ports, watches, heartbeat, events; stopped last.
    background: Tasks,
    endpoint: Endpoint,
    fabric: Fabric,
    node_ports: Option<NodePorts>,
    /// What serves Ingresses.
    ingress: Tasks,
    metrics: Option<SocketAddr>,
    proxy: Option<SocketAddr>,
    /// Whether the API has been told that the node is ready.
    ready: watch::Receiver<bool>,
    /// Keeps other agents out of the data directory until the last task has ended.
    lock: Lock,
}

impl Node {
    /// Starts the agent and returns; registering the node and running its pods goes on behind. An API server that
    /// cannot be reached is tried for as long as it takes.
    pub fn start(config: Config) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with_logs(config, LogConfig::default())
    }

    /// Starts the agent as [`start`](Self::start) does, and lets it retain or export container logs.
    pub fn start_with_logs(config: Config, logs: LogConfig) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with_shares(config, logs, Shares::default())
    }

    /// Starts the agent as [`start_with_logs`](Self::start_with_logs) does, and lets it mount volumes from shares.
    pub fn start_with_shares(
        config: Config,
        logs: LogConfig,
        shares: Shares,
    ) -> BoxFuture<'static, Result<Node, NodeError>> {
        Self::start_with(config, StartOptions { logs, shares, ..StartOptions::default() })
    }

    /// Starts the agent as [`start`](Self::start) does, with further options.
    // Boxed, because a future is compiled in the crate that polls it: the caller would compile the whole agent.
    #[inline(never)]
    pub fn start_with(config: Config, options: StartOptions) -> BoxFuture<'static, Result<Node, NodeError>> {
        Box::pin(Self::begin(config, options))
    }

    async fn begin(config: Config, options: StartOptions) -> Result<Node, NodeError> {
        let StartOptions { logs, shares, keep_secrets, move_ports } = options;
        BUILT.check(&config, &logs)?;
        let (name, data_dir, node_ip) = (config.name.clone(), config.data_dir.clone(), own_address(config.node_ip));
        let hardware = Hardware::new(&config.interfaces).map_err(NodeError::Hardware)?;
        let layout = Layout::new(&data_dir);
        layout.create().map_err(|source| NodeError::DataDir { path: data_dir.clone(), source })?;
        let lock = own(&data_dir).await?;
        let last_known = LastKnown::open(&layout, &keep_secrets)
            .map(Arc::new)
            .map_err(|source| NodeError::SecretsKey { path: keep_secrets.path(&data_dir), source })?;
        let metrics_listener = listen_for_metrics(config.metrics_address).await?;
        let proxy_listener = proxy::listen(config.proxy_address).await?;
        let (control, client) = connect_to_control_plane(&config, &layout)?;
        let late = LateShared::default();
        let trusted = watch::Sender::new(config.ca_pem.clone());
        let engine = start_engine(&config, (&client, &late, trusted.subscribe()), &layout)?;
        let store = Store::open(layout.images()).map_err(NodeError::Images)?;
        let tls = tls(&config.ca_pem, &config.identity);
        let endpoint = address::bind(node_ip, &tls, &data_dir)?;
        let key = KeyId::of_certificate_pem(&tls.cert_pem).map_err(|err| QuicError::Identity(err.to_string()))?;
        let switch = Switch::new(switch_config(&name, node_ip, addresses_of(client.server()).await));
        switch.set_verifier(workloads::verifier(client.clone()));
        let (kubelet_streams, kubelet_queue) = mpsc::channel::<KubeletStream>(KUBELET_QUEUE_MAX);
        let fabric = Fabric::start(endpoint.clone(), switch.clone(), kubelet_streams);

        let (pods, serving, background) = (Tasks::new("pods"), Tasks::new("serving"), Tasks::new("background"));
        let capacity = Capacity { extended: hardware.advertise(&data_dir), ..Capacity::of_host(&data_dir) };
        let (standing, stands) = watch::channel(StoredNodeState::default());
        let (refresh, changed) = Refresh::new();
        let (pressure, presses) = watch::channel(Pressure::default());
        let lets_in = config.node_port_ip.is_some();
        let none = [INGRESS_PORTS, SERVICE_PORTS].map(|name| (name, String::new()));
        let (host_ports, known_ports) = watch::channel(none.into_iter().filter(|_| lets_in).collect());
        let shared = Arc::new(Shared {
            node: name.clone(),
            host_ips: both_addresses(node_ip),
            host_port_ips: config.host_port_ip.map(both_addresses),
            client: client.clone(),
            feed: crate::feed::Feed::new(client.clone()),
            control: control.clone(),
            logs: Logs::start(logs, &layout, &name, &last_known, &background),
            layout,
            switch: switch.clone(),
            engine: engine.clone(),
            images: Images::new(
                store,
                client.clone(),
                engine,
                (config.registries, ImageAccess::new(config.allow_file_images, config.file_image_dirs)),
            ),
            objects: ObjectReader::new(client.clone(), last_known.clone()),
            last_known: last_known.clone(),
            tokens: Tokens::new(client.clone()),
            links: RwLock::new(BTreeMap::new()),
            paths: fabric.paths(),
            roster: fabric.roster(),
            sandboxes: Sandboxes::default(),
            slots: Arc::new(Slots::new(capacity.pods, capacity.mappings)),
            allocatable_pods: watch::Sender::default(),
            standing,
            meters: UsageMeters::default(),
            counters: Arc::default(),
            shutdown: watch::Sender::default(),
            drain: watch::Sender::new(Drain::Done),
            pressure,
            thresholds: config.eviction,
            spans: config.spans.clone(),
            host_ports,
            ingress_selection: watch::Sender::default(),
            site: site::Site::default(),
            pod_cidrs: watch::Sender::default(),
            events: Recorder::start(&background, client.clone(), name.clone(), last_known.clone()),
            disk: Semaphore::new(DISK_WORK_MAX),
            hardware,
            host_paths: HostPaths::new(config.allow_host_paths),
            shares,
            volume_sizes: RwLock::default(),
            gates: Default::default(),
            #[cfg(feature = "replication")]
            replication: Default::default(),
            refresh,
            allocatable_cpu_m: i64::try_from(capacity.cpus.saturating_mul(1000)).unwrap_or(i64::MAX),
            allocatable_memory: i64::try_from(capacity.allocatable_memory()).unwrap_or(i64::MAX),
            allocatable_storage: i64::try_from(capacity.storage).unwrap_or(i64::MAX),
        });
        // The ports for the web are for Ingresses first.
        switch.hold_web_ports(lets_in);
        late.begin(&shared);
        let node_ports = config.node_port_ip.map(|ip| open_node_ports(&switch, ip, (&client, &name), &background));
        if let Some(ip) = config.node_port_ip {
            let checks = health_checks::serve(switch.clone(), both_addresses(ip), background.stop_token());
            background.spawn("health checks", checks);
        }
        let path_news = report_paths(fabric.paths(), client.clone(), name.clone(), background.stop_token());
        background.spawn("path events", path_news);
        background.spawn("site", shared.site.clone().follow(client.clone(), background.stop_token()));
        let disconnection = disconnection::LastDisconnection::default();
        let link_parts = LinkParts {
            endpoint: endpoint.clone(),
            fabric: fabric.clone(),
            switch,
            client: client.clone(),
            site: shared.site.clone(),
            disconnection: disconnection.clone(),
        };
        serving.spawn("control links", control.clone().keep_links(link_parts, serving.stop_token()));
        let links = control.links();
        let caution =
            network::caution::run(fabric.clone(), links.clone(), shared.site.profile(), background.stop_token());
        background.spawn("caution", caution);
        let published = control.clone().publish(client.clone(), shared.layout.servers(), background.stop_token());
        background.spawn("control nodes", published);
        let choice = server_choice::run(
            client.clone(),
            control.clone(),
            shared.site.clone(),
            name.clone(),
            background.stop_token(),
        );
        background.spawn("server choice", choice);
        let saving =
            server_choice::save_generation(client.clone(), shared.layout.generation(), background.stop_token());
        background.spawn("generation", saving);
        let metrics = serve(&shared, &serving, kubelet_queue, metrics_listener);
        let proxy = proxy_listener
            .and_then(|listener| proxy::serve(listener, shared.switch.clone(), &serving, serving.stop_token()));
        let (refused, refusals) = watch::channel(false);
        let (contact, stop) = (last_known.follow_links(control.links(), refusals.clone()), background.stop_token());
        background.spawn("contact", async move {
            stop.or(contact).await;
        });
        let (showing, kept) = ((client.clone(), endpoint.clone()), join::kept(&data_dir));
        let renewal = Renewal::new(showing, config.identity, (trusted, shared.control.ca_bundle()), kept, refusals);
        background.spawn("certificate", renewal.run(shared.counters.clone(), background.stop_token()));
        let (published, quic) = watch::channel(endpoint.local_addr());
        let (server, switch) = (client.server().to_owned(), shared.switch.clone());
        let follower =
            address::Follower { endpoint: endpoint.clone(), switch, published, server, data_dir, move_ports };
        background.spawn("address", follower.run(background.stop_token()));
        let (says_ready, ready) = watch::channel(false);
        let registration = Registration {
            images: shared.images.store().clone(),
            counters: shared.counters.clone(),
            labels: config.labels,
            volume_features: crate::volumes::features::announced(&shared.shares),
            standing: stands,
            pressure: presses,
            ready: says_ready,
            client,
            node: name,
            key,
            quic,
            capacity,
            allocatable_pods: shared.allocatable_pods.subscribe(),
            first_pods: 0,
            links,
            host_ports: known_ports,
            refused,
            site: shared.site.clone(),
            disconnection,
        };
        let ingress = Tasks::new("ingress");
        let ips = both_addresses(config.node_port_ip.unwrap_or(std::net::Ipv4Addr::LOCALHOST.into()));
        let listening = dhow_ingress::Config {
            ips,
            ports: config.ingress_ports,
            settings: config.ingress,
            spans: config.spans.clone(),
        };
        let numbers = node_ports.as_ref().map(|ports| ports.numbers());
        ingress.spawn("ingress", network::ingress::serve(shared.clone(), listening, numbers, ingress.stop_token()));
        #[cfg(feature = "replication")]
        background.spawn(
            "replication",
            crate::volumes::replication::run(shared.clone(), fabric.clone(), background.stop_token()),
        );
        pods.spawn("start", run((shared.clone(), changed), registration, pods.clone(), background.clone()));
        Ok(Node {
            shared,
            pods,
            serving,
            background,
            endpoint,
            fabric,
            node_ports,
            ingress,
            metrics,
            proxy,
            ready,
            lock,
        })
    }

    /// Where this node's QUIC endpoint answers.
    pub fn quic_addr(&self) -> SocketAddr {
        self.endpoint.local_addr()
    }

    /// Waits until the cluster knows this node as ready: it is registered, and a control node reaches it.
    pub async fn ready(&self) {
        if self.ready.clone().wait_for(|ready| *ready).await.is_err() {
            // Its tasks have ended: it never will be.
            std::future::pending::<()>().await;
        }
    }

    /// Where its metrics can be read by plain HTTP, if anywhere.
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics
    }

    /// Where programs of this machine find the proxy, if anywhere.
    pub fn proxy_addr(&self) -> Option<SocketAddr> {
        self.proxy
    }

    /// Lets this node's Pods reach these TCP ports of the machine's loopback as `host.dhow.internal`.
    pub fn allow_loopback_ports(&self, ports: &[u16]) {
        self.shared.switch.allow_loopback_ports(ports);
    }

    /// Stops the node, and gives containers up to [`SHUTDOWN_GRACE`] to exit. Its Pods resume at the next start.
    pub async fn stop(self) {
        self.stop_containers(SHUTDOWN_GRACE).await;
        self.stop_now().await;
    }

    /// Stops all containers as at a Pod's deletion, with `preStop` hooks and the Pod's grace period, but within `grace`.
    /// The node starts no containers afterwards.
    pub async fn stop_containers(&self, grace: Duration) {
        self.shared.shutdown.send_replace(Some(grace));
        let mut drain = self.shared.drain.subscribe();
        for (stage, limit) in [(Drain::ContainersEnded, grace.saturating_add(KILL_WAIT)), (Drain::Done, STATUS_WAIT)] {
            if tokio::time::timeout(limit, drain.wait_for(|reached| *reached >= stage)).await.is_err() {
                tracing::info!(?stage, "stopping without waiting any longer");
            }
        }
    }

    /// Stops the node, and kills the containers that still run.
    pub async fn stop_now(self) {
        let Node { shared, pods, serving, background, endpoint, fabric, node_ports, ingress, lock, .. } = self;
        let began = tokio::time::Instant::now();
        let done = |what| tracing::debug!(what, elapsed = ?began.elapsed(), "stopped");
        // No new work from outside…
        if let Some(node_ports) = node_ports {
            node_ports.stop().await;
        }
        ingress.stop(STOP_DEADLINE).await;
        done("node ports");
        // …nobody left who would write that a container ended…
        pods.stop(STOP_DEADLINE).await;
        done("pods");
        // …then the containers end…
        shared.engine.shutdown().await;
        if let Some(exporter) = &shared.logs.exporter {
            exporter.finish_all().await;
        }
        done("containers");
        let (layout, left) = (shared.layout.clone(), shared.sandboxes.known());
        let forget = move || left.iter().for_each(|(uid, pod)| layout.forget_secrets(uid, pod));
        let _done = dhow_tasks::spawn_blocking(forget).await;
        done("secrets");
        serving.stop(STOP_DEADLINE).await;
        done("serving");
        background.stop(STOP_DEADLINE).await;
        done("background");
        // …and the network last.
        fabric.stop().await;
        shared.switch.close();
        endpoint.close();
        if tokio::time::timeout(DRAIN_MAX, endpoint.drained()).await.is_err() {
            tracing::debug!("some peers were not notified of the shutdown; their connections will time out");
        }
        done("network");
        drop(lock);
    }
}

async fn listen_for_metrics(address: Option<SocketAddr>) -> Result<Option<TcpListener>, NodeError> {
    let Some(address) = address else { return Ok(None) };
    TcpListener::bind(address).await.map(Some).map_err(|source| NodeError::Metrics { address, source })
}

/// Makes the list of control nodes and the API client that uses it.
fn connect_to_control_plane(config: &Config, layout: &Layout) -> Result<(ControlNodes, Client), NodeError> {
    let joined = JoinedServer { url: config.client.server.clone(), quic: config.control_quic.clone() };
    let control = ControlNodes::new(joined, &layout.servers());
    let client = Client::new(config.client.clone())?;
    // Before any of them has been reached: the one that the node joined through may be gone.
    client.set_servers(&control.urls())?;
    client.require_generation(server_choice::saved_generation(&layout.generation()));
    Ok((control, client))
}

fn start_engine(
    config: &Config,
    (client, late, trusted): (&Client, &LateShared, watch::Receiver<String>),
    layout: &Layout,
) -> Result<Engine, NodeError> {
    let compiler = match config.compile.clone() {
        Compile::Here(compiler) => compiler,
        Compile::ControlNode => Compiler::Remote(by_control_node(client.clone(), trusted)),
    };
    Ok(Engine::new(dhow_engine::Config {
        compiler,
        code: config.code,
        interfaces: config.interfaces.clone(),
        buckets: Some(Arc::new(Buckets::new(client.clone()))),
        api_access: Some(Arc::new(AccessFiles::new(late.clone()))),
        cluster_api: Some(Arc::new(ApiCalls::new(late.clone()))),
        spans: config.spans.clone(),
        ..dhow_engine::Config::new(layout.compiled())
    })?)
}

/// Answers the control nodes and, if the node has an address for that, readers of its metrics. Gives that address.
fn serve(
    shared: &Arc<Shared>,
    serving: &Tasks,
    streams: mpsc::Receiver<KubeletStream>,
    metrics: Option<TcpListener>,
) -> Option<SocketAddr> {
    let kubelet = kubelet::serve(shared.clone(), serving.clone(), streams, serving.stop_token());
    serving.spawn("kubelet", kubelet);
    let listener = metrics?;
    let address = listener.local_addr().ok();
    let metrics = kubelet::serve_metrics(shared.clone(), serving.clone(), listener, serving.stop_token());
    serving.spawn("metrics", metrics);
    address
}

/// Takes the data directory. An agent that was killed a moment ago may still be on its way out.
async fn own(data_dir: &Path) -> Result<Lock, NodeError> {
    let deadline = tokio::time::Instant::now() + PREDECESSOR;
    loop {
        match Lock::take(data_dir) {
            Ok(lock) => return Ok(lock),
            Err(LockError::InUse(_)) if tokio::time::Instant::now() < deadline => {
                tokio::time::sleep(PREDECESSOR_REST).await;
            }
            Err(LockError::InUse(owner)) => return Err(NodeError::InUse { path: data_dir.to_owned(), owner }),
            Err(LockError::Io(source)) => return Err(NodeError::DataDir { path: data_dir.to_owned(), source }),
        }
    }
}

/// What this node shows its peers, and whom it believes.
pub(crate) fn tls(ca_pem: &str, identity: &Identity) -> Tls {
    let Identity { cert_pem, key_pem } = identity.clone();
    Tls { ca_pem: ca_pem.to_owned(), cert_pem, key_pem }
}

/// Pods reach the API server by the service `kubernetes`, whose endpoint is this very address; in a cluster on one
/// machine it is one of the host's loopback, which is closed to them else.
fn switch_config(node: &NodeName, node_ip: IpAddr, api_server: Vec<SocketAddr>) -> dhow_switch::Config {
    let mut config = dhow_switch::Config::new(node.clone(), node_ip);
    config.egress.allow.extend(api_server);
    config
}

/// Registers the node, fills the tables, then runs pods and says that the node is ready.
async fn run(
    (shared, changed): (Arc<Shared>, mpsc::Receiver<Uid>),
    mut registration: Registration,
    pods: Tasks,
    background: Tasks,
) {
    let stop = pods.stop_token();
    let registered = async {
        tokio::select! {
            cidr = registration.register(None) => cidr,
            cidr = shared.last_known.fallback_range() => cidr,
        }
    };
    let Some(cidr) = stop.or(registered).await else { return };
    shared.last_known.put_range(&cidr);
    let ipam = match Ipam::new(&cidr) {
        Ok(ipam) => ipam,
        Err(err) => {
            tracing::error!(err = %Chain(&err), "cannot use the node's Pod CIDR");
            return;
        }
    };
    let (feeds, lists) = feeds::start(&shared, &background.stop_token());
    background.spawn("network tables", feeds);
    // Service links are made when a container starts, and policies hold from its first connection on: both must be known by
    // then.
    for listed in lists {
        if !matches!(stop.or(listed).await, Some(Ok(()))) {
            return;
        }
    }
    let (switch, client, node) = (shared.switch.clone(), shared.client.clone(), shared.node.clone());
    background.spawn("scale from zero", scale_from_zero::run(switch, client, node, background.stop_token()));
    pods.spawn("images", gc::run(shared.clone(), stop.clone()));
    pods.spawn("volumes", refresh_volumes(shared.clone(), changed, stop.clone()));
    pods.spawn("deleted volumes", reclaim_volumes(shared.clone(), stop.clone()));
    background.spawn("last known", last_known::keep(shared.clone(), background.stop_token()));
    let is_offline = shared.last_known.is_offline();
    shared.logs.namespaces.begin_pods();
    pods.spawn("runner", keep_running(shared, ipam, stop));
    let stop = background.stop_token();
    background.spawn("heartbeat", async move {
        if is_offline && stop.or(registration.register(Some(&cidr))).await.is_none() {
            return;
        }
        registration.keep(stop).await;
    });
}

/// Opens the services' ports on the node, and tells of those that cannot be opened.
fn open_node_ports(switch: &Switch, ip: IpAddr, (client, node): (&Client, &NodeName), tasks: &Tasks) -> NodePorts {
    let (node_ports, events) = NodePorts::start(switch, both_addresses(ip));
    let news = report_node_ports(events, client.clone(), node.clone(), tasks.stop_token());
    tasks.spawn("node port events", news);
    node_ports
}

async fn report_node_ports(mut events: mpsc::Receiver<NodePortEvent>, client: Client, node: NodeName, stop: Stop) {
    // A port that stays taken is tried again and again, and told of once.
    let mut taken = BTreeSet::new();
    while let Some(Some(event)) = stop.or(events.recv()).await {
        match event {
            NodePortEvent::Open { port } => {
                taken.remove(&port);
                tracing::info!(%port, "opened a node port");
            }
            NodePortEvent::Closed { port } => {
                taken.remove(&port);
                tracing::info!(%port, "closed a node port");
            }
            NodePortEvent::Failed { port, error } => {
                if taken.insert(port) {
                    tracing::warn!(%port, error, "opening a node port failed");
                    let message = format!(
                        "cannot open node port {port} on this node: {error}; free it or give the Service a different one"
                    );
                    record_node_event(&client, &node, EventKind::Warning, "NodePortUnavailable", &message).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dhow_mesh::Update;
    use dhow_switch::{NetError, PodIdentity};
    use dhow_types::Uid;
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_data_directory_has_one_agent_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let first = own(dir.path()).await.unwrap();
        let refused = own(dir.path()).await.unwrap_err().to_string();
        assert!(refused.contains(&format!("(process {})", std::process::id())), "{refused}");
        let (successor, ()) = tokio::join!(own(dir.path()), async { drop(first) });
        successor.unwrap();
    }

    #[tokio::test]
    async fn a_pod_reaches_the_api_server_by_its_service_and_nothing_else_of_the_host() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = server.local_addr().unwrap();
        let ports = |port: u16| json!([{"name": "https", "protocol": "TCP", "port": port}]);
        let meta = json!({"name": "kubernetes", "namespace": "default", "uid": "k",
            "labels": {"kubernetes.io/service-name": "kubernetes"}});
        let service = json!({"metadata": meta, "spec": {"type": "ClusterIP", "clusterIP": "10.43.0.1",
            "clusterIPs": ["10.43.0.1"], "ports": ports(443)}});
        let slice = json!({"metadata": meta, "addressType": "IPv4", "ports": ports(addr.port()),
            "endpoints": [{"addresses": ["127.0.0.1"], "conditions": {"ready": true}}]});
        let connect = async |api_server: Vec<SocketAddr>| {
            let switch = Switch::new(switch_config(&NodeName::new("n"), addr.ip(), api_server));
            switch.apply(Update::service(&service).unwrap());
            switch.apply(Update::slice(&slice).unwrap());
            let pod = switch.add_pod(PodIdentity {
                uid: Uid::new("u"),
                namespace: "default".to_owned(),
                name: "p".to_owned(),
                ips: "10.42.0.2".parse::<IpAddr>().unwrap().into(),
                hostname: "p".to_owned(),
                service_account: "default".to_owned(),
            });
            pod.connect("10.43.0.1:443".parse().unwrap()).await.err()
        };
        assert_eq!(connect(vec![addr]).await, None);
        let other = SocketAddr::new(addr.ip(), addr.port() ^ 1);
        assert_eq!(connect(vec![other]).await, Some(NetError::Denied));
    }
}
