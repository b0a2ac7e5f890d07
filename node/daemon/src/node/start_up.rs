//! The order of start-up. [`start`] needs no control node; [`Launch::run`] continues once the node has a Pod range.

use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use dhow_agent::ipam::Ipam;
use dhow_image::Store;
use dhow_quic::KubeletStream;
use dhow_switch::{NodePorts, PortHold};
use dhow_tasks::Tasks;
use dhow_types::{Chain, Uid};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::own_ports::{Bound, OwnPorts};
use super::resources::{ControlPlane, DataDir, Network, start_engine};
use super::revocation::Revocation;
use super::teardown::{Running, Teardown};
use super::wiring::StartUp;
use super::{Node, TaskGroups};
use crate::address::{Follower, Ports, both_addresses, own_address};
use crate::cluster::capacity::Capacity;
use crate::cluster::control_nodes::LinkParts;
use crate::cluster::register::Registration;
use crate::cluster::renew::Renewal;
use crate::cluster::{join, server_choice};
use crate::config::member::Member;
use crate::config::settings::{Addresses, Settings};
use crate::containers::mqtt_home::stranded::Reporter;
use crate::error::NodeError;
use crate::events::Recorder;
use crate::guests::credentials::LateCredentials;
use crate::hardware::Hardware;
use crate::housekeeping::gc;
use crate::housekeeping::repair::Repairer;
use crate::kubelet::reports::Reports;
use crate::kubelet::{self, Kubelet};
use crate::last_known;
use crate::logs::{LogConfig, Logs};
use crate::network::feeds::{self, Feeder};
use crate::network::ingress::{self, Ingress};
use crate::network::node_ports::report_node_ports;
use crate::network::paths::report_paths;
use crate::network::{caution, health_checks, proxy, scale_from_zero};
use crate::parts::BUILT;
use crate::pods::Pods;
use crate::pods::refresh::{Refresh, RefreshParts, refresh_volumes};
use crate::pods::runner::keep_running;
use crate::status::faults::duties;
use crate::storage::Storage;
use crate::storage::checksums;
use crate::storage::reclaim::reclaim_volumes;
use crate::storage::scrub::Scrub;
use crate::storage::usage::report_usage;

/// Refuses settings with which the node cannot start, whatever the state of its machine.
pub(crate) fn check(config: &Settings) -> Result<(), NodeError> {
    BUILT.check(config)?;
    Hardware::new(&config.interfaces).map_err(NodeError::Hardware)?;
    // The proxy does not authenticate its clients.
    match config.proxy_address.filter(|address| !address.ip().is_loopback()) {
        Some(address) => Err(NodeError::ProxyOpen(address)),
        None => Ok(()),
    }
}

/// Opens the node's resources, builds its parts and starts their tasks. The settings have passed [`check`].
pub(crate) async fn start(member: Member, addresses: Addresses, mut config: Settings) -> Result<Node, NodeError> {
    // Resources. Only these steps can fail.
    let ip = own_address(addresses.node_ip);
    let hardware = Hardware::new(&config.interfaces).map_err(NodeError::Hardware)?;
    let data = DataDir::open(&config.data_dir, &config.keep_secrets).await?;
    let mut own_ports = OwnPorts::default();
    let mut listen = |address| own_ports.bind(address).and_then(Bound::listen);
    let metrics =
        config.metrics_address.map(|address| listen(address).map_err(|source| NodeError::Metrics { address, source }));
    let proxy =
        config.proxy_address.map(|address| listen(address).map_err(|source| NodeError::Proxy { address, source }));
    let probes = config
        .ready_address
        .map(|address| own_ports.bind(address).map_err(|source| NodeError::ReadyPort { address, source }));
    let metrics_listener = metrics.transpose()?;
    let proxy_listener = proxy.transpose()?;
    let probes = probes.transpose()?;
    let control = ControlPlane::new(&member, &data.layout)?;
    let credentials = LateCredentials::default();
    let store = Store::open(data.layout.images()).map_err(NodeError::Images)?;
    let engine = start_engine(&config, &control, &credentials, &data.layout, store.downloads())?;
    engine.volumes().set_allows_new_formats(config.updates.allows_new_formats());
    engine.volumes().keep_records_in(data.layout.local_volumes(), data.checksums_generation);
    let (network, kubelet_streams) =
        Network::open(&member, addresses.node_ip, ip, &config.data_dir, &control.client).await?;
    let capacity = Capacity { extended: hardware.advertise(&config.data_dir), ..Capacity::of_host(&config.data_dir) };
    if let Some(inherited) = config.inherited.take() {
        network.switch.resume(inherited);
    }
    network.switch.deny_egress(config.deny_egress.clone());
    network.switch.allow_loopback_ports(&config.loopback_ports);
    network.switch.limit_buffers(capacity.allocatable_memory());
    let counters = Arc::default();
    let tasks = TaskGroups::new();
    let shares = std::mem::take(&mut config.shares);
    let node = StartUp { member, addresses, config, data, control, network, engine, capacity, counters, tasks };

    // Parts.
    let logs = node.start_logs(node.config.logs.clone());
    let mounter = node.mounter(store, shares);
    let events = node.start_events();
    let containers = node.containers(mounter, hardware, logs, events);
    credentials.set(&containers.credentials);
    let storage = node.storage(&containers);
    let feeder = node.feeder(&containers);
    let ingress = node.ingress(&feeder.derived);
    let (refresh, changed_pods) = Refresh::new();
    let pods = node.pods(&containers, &feeder.derived, refresh);
    let reports = node.reports(&pods, &storage);

    // Tasks.
    let hold = node.network.switch.hold_ports();
    let node_ports = node.open_node_ports();
    node.keep_links();
    node.show_duties();
    node.follow_control_nodes();
    node.serve_kubelet(node.kubelet(&containers, &storage), reports.clone(), kubelet_streams);
    let metrics = metrics_listener.and_then(|listener| node.serve_metrics(reports, listener));
    node.reserve_own_ports(own_ports);
    let proxy = proxy_listener.and_then(|listener| node.serve_proxy(listener));
    let (refused, refusals) = watch::channel(false);
    node.follow_contact(refusals.clone());
    node.renew_certificate(refusals);
    let quic = node.follow_address();
    let registration = node.registration(&pods, &feeder.derived, &ingress, quic, refused);
    let ready = registration.ready.subscribe();
    let revocation = Revocation::start(&registration, node.data.last_known.clone(), &node.tasks.background);
    if let Some(probes) = probes {
        let stop = node.tasks.serving.stop_token();
        let answer = probes.answer_probes(ready.clone());
        node.tasks.serving.spawn("ready port", async move {
            stop.or(answer).await;
        });
    }
    if let Some(updater) = node.updater(&pods, &feeder.derived, &registration) {
        node.tasks.pods.spawn("updates", updater.run(node.tasks.pods.stop_token()));
    }
    node.serve_ingress(ingress, node_ports.as_ref());
    #[cfg(feature = "replication")]
    node.replicate(storage.clone());
    let refresh = node.refresh_parts(&containers);
    let scrub = Scrub {
        storage: storage.clone(),
        images: containers.images.store().clone(),
        period: node.config.scrub_period,
        annotations: feeder.derived.annotations.subscribe(),
    };
    node.launch(Launch { registration, feeder, storage, scrub, refresh, changed_pods, pods: pods.clone(), hold });

    let StartUp { member, data, control, network, tasks, .. } = node;
    let links = control.nodes.links();
    let teardown = Teardown::new(Running {
        pods: pods.clone(),
        tasks,
        network: network.clone(),
        _control: control,
        node_ports,
        runtime: tokio::runtime::Handle::current(),
        lock: Arc::new(data.lock),
    });
    Ok(Node { name: member.name, pods, network, links, metrics, proxy, ready, revocation, teardown })
}

impl StartUp {
    fn start_logs(&self, config: LogConfig) -> Logs {
        Logs::start(config, &self.data.layout, &self.member.name, &self.data.last_known, &self.tasks.background)
    }

    fn start_events(&self) -> Recorder {
        let client = self.control.client.clone();
        let node = self.member.name.clone();
        Recorder::start(&self.tasks.background, client, node, self.data.last_known.clone())
    }

    fn open_node_ports(&self) -> Option<NodePorts> {
        let switch = &self.network.switch;
        let tasks = &self.tasks.background;
        // Ingresses have the first claim to ports 80 and 443.
        switch.hold_web_ports(self.addresses.node_port_ip.is_some());
        let ips = both_addresses(self.addresses.node_port_ip?);
        let (node_ports, events) = NodePorts::start(switch, ips);
        tasks.spawn("node port events", report_node_ports(events, tasks.stop_token()));
        tasks.spawn("health checks", health_checks::serve(switch.clone(), ips, tasks.stop_token()));
        Some(node_ports)
    }

    fn reserve_own_ports(&self, own_ports: OwnPorts) {
        let Network { endpoint, switch, ip, .. } = &self.network;
        self.control.nodes.reserve_ports(switch);
        own_ports.reserve(switch, *ip, endpoint.local_addr().port());
    }

    /// Links to the control nodes, with the timing of the node's Site.
    fn keep_links(&self) {
        let ControlPlane { client, nodes, site, disconnection, .. } = &self.control;
        let Network { endpoint, fabric, switch, .. } = &self.network;
        let TaskGroups { serving, background, .. } = &self.tasks;
        let stop = || background.stop_token();
        background.spawn("path events", report_paths(fabric.paths(), client.clone(), self.member.name.clone(), stop()));
        background.spawn("site", site.clone().follow(client.clone(), stop()));
        let parts = LinkParts {
            endpoint: endpoint.clone(),
            fabric: fabric.clone(),
            switch: switch.clone(),
            client: client.clone(),
            site: site.clone(),
            disconnection: disconnection.clone(),
            faults: self.control.faults.clone(),
            agent_id: RandomState::new().hash_one(0_u8),
            route_change: Arc::default(),
        };
        serving.spawn("control links", nodes.clone().keep_links(parts, serving.stop_token()));
        background.spawn("caution", caution::run(fabric.clone(), nodes.links(), site.profile(), stop()));
    }

    /// Shows the failing duties of the node's tasks, and of the parts that run their own.
    fn show_duties(&self) {
        let tasks = &self.tasks.background;
        let access_log = self.config.ingress.access_log.as_ref().map(dhow_ingress::AccessLog::duties);
        let always = [tasks.duties(), self.network.switch.duties(), self.engine.duties()];
        let records = always.into_iter().chain(self.config.spans.duties()).chain(access_log).cloned().collect();
        let show = duties::show(records, self.control.faults.clone(), self.control.nodes.links());
        let stop = tasks.stop_token();
        tasks.spawn("duties", async move {
            stop.or(show).await;
        });
    }

    /// Keeps the API client on a working control node, and saves what the next start needs to find one.
    fn follow_control_nodes(&self) {
        let ControlPlane { client, nodes, site, .. } = &self.control;
        let layout = &self.data.layout;
        let tasks = &self.tasks.background;
        let stop = || tasks.stop_token();
        let duties = || tasks.duties().clone();
        tasks.spawn("control nodes", nodes.clone().publish(client.clone(), layout.servers(), duties(), stop()));
        let choice = server_choice::run(client.clone(), nodes.clone(), site.clone(), self.member.name.clone(), stop());
        tasks.spawn("server choice", choice);
        tasks
            .spawn("generation", server_choice::save_generation(client.clone(), layout.generation(), duties(), stop()));
    }

    fn serve_kubelet(&self, kubelet: Kubelet, reports: Arc<Reports>, streams: mpsc::Receiver<KubeletStream>) {
        let tasks = &self.tasks.serving;
        tasks.spawn("kubelet", kubelet::serve(kubelet, reports, tasks.clone(), streams, tasks.stop_token()));
    }

    fn serve_metrics(&self, reports: Arc<Reports>, listener: TcpListener) -> Option<SocketAddr> {
        let tasks = &self.tasks.serving;
        let address = listener.local_addr().ok();
        tasks.spawn("metrics", kubelet::serve_metrics(reports, tasks.clone(), listener, tasks.stop_token()));
        address
    }

    fn serve_proxy(&self, listener: TcpListener) -> Option<SocketAddr> {
        proxy::serve(listener, self.network.switch.clone(), &self.tasks.serving, self.tasks.serving.stop_token())
    }

    /// Tracks whether the node must run from its saved state.
    fn follow_contact(&self, refused: watch::Receiver<bool>) {
        let contact = self.data.last_known.clone().follow_links(self.control.nodes.links(), refused);
        let stop = self.tasks.background.stop_token();
        self.tasks.background.spawn("contact", async move {
            stop.or(contact).await;
        });
    }

    fn renew_certificate(&self, refused: watch::Receiver<bool>) {
        let renewal = Renewal {
            client: self.control.client.clone(),
            endpoint: self.network.endpoint.clone(),
            identity: self.member.identity.clone(),
            trusted: self.control.trusted.clone(),
            announced: self.control.nodes.ca_bundle(),
            kept: join::kept(&self.config.data_dir),
            duties: self.tasks.background.duties().clone(),
            refused,
        };
        let tasks = &self.tasks.background;
        tasks.spawn("certificate", renewal.run(self.counters.clone(), tasks.stop_token()));
    }

    /// Returns the current address of the QUIC endpoint.
    fn follow_address(&self) -> watch::Receiver<SocketAddr> {
        let (published, quic) = watch::channel(self.network.endpoint.local_addr());
        let ports = match self.addresses.node_ip {
            ip if ip.is_unspecified() => Ports::Everywhere,
            _ if self.addresses.move_ports => Ports::Moving,
            ip if [self.addresses.node_port_ip, self.addresses.host_port_ip].contains(&Some(ip)) => Ports::Fixed,
            _ => Ports::Elsewhere,
        };
        let follower = Follower {
            endpoint: self.network.endpoint.clone(),
            switch: self.network.switch.clone(),
            published,
            data_dir: self.config.data_dir.clone(),
            ports,
            faults: self.control.faults.clone(),
        };
        self.tasks.background.spawn("address", follower.run(self.tasks.background.stop_token()));
        quic
    }

    fn serve_ingress(&self, ingress: Ingress, node_ports: Option<&NodePorts>) {
        let config = dhow_ingress::Config {
            ips: both_addresses(self.addresses.node_port_ip.unwrap_or(Ipv4Addr::LOCALHOST.into())),
            ports: self.config.ingress_ports.clone(),
            settings: self.config.ingress.clone(),
            errors: self.counters.proxy_errors(),
            spans: self.config.spans.clone(),
        };
        let tasks = &self.tasks.ingress;
        let hold = self.network.switch.hold_ports();
        tasks.spawn(
            "ingress",
            ingress::serve(ingress, config, node_ports.map(NodePorts::numbers), hold, tasks.stop_token()),
        );
    }

    #[cfg(feature = "replication")]
    fn replicate(&self, storage: Arc<Storage>) {
        let fabric = self.network.fabric.clone();
        let tasks = &self.tasks.background;
        tasks.spawn("replication", crate::storage::replication::run(storage, fabric, tasks.stop_token()));
    }

    fn launch(&self, launch: Launch) {
        self.tasks.pods.spawn("start", launch.run(self.tasks.pods.clone(), self.tasks.background.clone()));
    }
}

/// The parts that wait for the node's registration, or for its saved state if it is offline.
struct Launch {
    registration: Registration,
    feeder: Feeder,
    storage: Arc<Storage>,
    scrub: Scrub,
    refresh: RefreshParts,
    changed_pods: mpsc::Receiver<Uid>,
    pods: Arc<Pods>,
    /// Kept until the tables have the claims of all Services.
    hold: PortHold,
}

impl Launch {
    /// Registers the node, fills the network tables, runs the Pods, and then reports the node as ready.
    async fn run(self, pod_tasks: Tasks, background: Tasks) {
        let Self { mut registration, feeder, storage, scrub, refresh, changed_pods, pods, hold } = self;
        let stop = pod_tasks.stop_token();
        let registered = async {
            tokio::select! {
                cidr = registration.register(None) => cidr,
                cidr = pods.last_known.fallback_range() => cidr,
            }
        };
        let Some(cidr) = stop.or(registered).await else { return };
        pods.last_known.put_range(&cidr);
        let ipam = match Ipam::new(&cidr) {
            Ok(ipam) => ipam,
            Err(err) => return tracing::error!(err = %Chain(&err), "cannot use the node's Pod CIDR"),
        };
        let switch = feeder.switch.clone();
        let client = feeder.client.clone();
        let node = feeder.node.clone();
        let (feeds, lists) = feeds::start(feeder, background.stop_token());
        background.spawn("network tables", feeds);
        // A container needs the Service links at its start, and the policies for its first connection.
        for listed in lists {
            if !matches!(stop.or(listed).await, Some(Ok(()))) {
                return;
            }
        }
        drop(hold);
        background.spawn("scale from zero", scale_from_zero::run(switch, client, node, background.stop_token()));
        pod_tasks.spawn("images", gc::run(pods.eviction.collector.clone(), stop.clone()));
        pod_tasks.spawn("volumes", refresh_volumes(refresh, changed_pods, stop.clone()));
        background.spawn("checksums", checksums::keep(storage.engine.volumes().clone(), background.stop_token()));
        pod_tasks.spawn("volume usage", report_usage(storage.clone(), stop.clone()));
        pod_tasks.spawn("deleted volumes", reclaim_volumes(storage, stop.clone()));
        let Registration { client, node, faults, .. } = registration.clone();
        pod_tasks.spawn("scrub", scrub.run(stop.clone()));
        let collector = pods.eviction.collector.clone();
        let repairer = Repairer { collector, objects: pods.containers.objects.clone(), faults: faults.clone() };
        pod_tasks.spawn("image repair", repairer.run(stop.clone()));
        let stranded = Reporter { containers: pods.containers.clone(), client, node, faults };
        pod_tasks.spawn("stranded messages", stranded.run(stop.clone()));
        let saved = pods.last_known.clone();
        let sandboxes = pods.sandboxes.clone();
        let saving = last_known::keep(saved, move || sandboxes.known(), pods.duties.clone(), background.stop_token());
        background.spawn("last known", saving);
        let is_offline = pods.last_known.is_offline();
        pods.logs.namespaces.begin_pods();
        pod_tasks.spawn("runner", keep_running(pods, ipam, stop));
        let stop = background.stop_token();
        background.spawn("heartbeat", async move {
            if is_offline && stop.or(registration.register(Some(&cidr))).await.is_none() {
                return;
            }
            registration.keep(&cidr, stop).await;
        });
    }
}
