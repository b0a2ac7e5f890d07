//! Registers the Node object, and keeps its status and its heartbeat Lease up to date.
//!
//! A node of a Site renews its Lease only with its status, or when its links change: control nodes renew it otherwise.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::EventKind;
use dhow_agent::capacity::PodCapacity;
use dhow_agent::eviction::{Pressure, memory_reserve};
use dhow_api::Tree;
use dhow_api::enrollment::refusal::Refusal;
use dhow_api::quantity::Quantity;
use dhow_client::{Client, ClientError, Event, Method, PatchType, jitter, refusal, resource_path};
use dhow_health::start::AGENT_STOPPED;
use dhow_image::Store;
use dhow_net_types::{EXTRA_POD_RANGES, extra_ranges};
use dhow_pki::{KEY_ANNOTATION, KeyId};
use dhow_tasks::{Stop, now};
use dhow_types::clocks::{self, SKEW_REPORTED_MS, Steps};
use dhow_types::{Backoff, Chain, ColdSort, NodeName, Time};
use serde_json::json;
use tokio::sync::watch;

use crate::accounting::host;
use crate::address::both_addresses;
use crate::cluster::disconnection::LastDisconnection;
use crate::cluster::site::Site;
use crate::events::record_node_event;
use crate::last_known::contact::refusal_of;
use crate::status::counters::Counters;
use crate::status::faults::{self, Fault, Faults};
use crate::volumes::features;

/// As a kubelet: the lease is renewed each 10 s and holds for 40 s.
const LEASE_EVERY: Duration = Duration::from_secs(10);
const LEASE_S: u32 = 40;
/// The status is written when it changed, and now and then so that nobody takes it for abandoned.
const STATUS_EVERY: Duration = Duration::from_secs(300);
/// How long the first status waits for a link to a control node. It takes milliseconds where there is a way.
const FIRST_LINK_MAX: Duration = Duration::from_secs(5);
/// How long a node stays ready without a link: a control node that starts again is back earlier.
const UNLINKED_MAX: Duration = Duration::from_secs(20);
/// Between two writes because the stored status is another, so that a watch that lags, or someone who disagrees, does
/// not cost more.
const AMEND_MIN: Duration = Duration::from_secs(1);
/// A heartbeat that takes longer has the API server checked. A lease write may wait 3 s for another write's sync.
const HEARTBEAT_SLOW: Duration = Duration::from_secs(5);
/// Timeout for recording the agent's stop, which it delays.
const STOP_REPORT_MAX: Duration = Duration::from_secs(1);
/// Asks for a response without the status that was just sent.
pub(crate) const ONLY_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
/// Maximum images in the status. The largest are listed.
const IMAGES_MAX: usize = 50;
const REGISTER_RETRY: Backoff = Backoff::from_ms(100, 5_000);
/// Between two writes for the same difference. The watch of an overloaded control node may not have shown the first yet.
const AMEND_RETRY: Backoff = Backoff::from_ms(5_000, 300_000);
const HEARTBEAT_RETRY: Backoff = Backoff::from_ms(200, 5_000);
/// Linux' default for `vm.max_map_count`, where it cannot be read.
const MAX_MAP_COUNT_DEFAULT: u64 = 65_530;

/// What nodes of this kind call themselves, so that charts which ask for `kubernetes.io/os: linux` find a place. What
/// a pod finds in its container is Wasm whatever the host is: that is told by the label `dhow.dev/runtime`.
const OS: &str = "linux";

/// The host's processor, in the words of Kubernetes, which are Go's.
fn arch(rust: &str) -> &str {
    match rust {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

/// What the host has to give.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) cpu_m: u64,
    pub(crate) memory: u64,
    pub(crate) storage: u64,
    pub(crate) pods: PodCapacity,
    /// `vm.max_map_count`.
    pub(crate) mappings: u64,
    /// The counts of extended resources; `None` removes one from the Node.
    pub(crate) extended: BTreeMap<String, Option<u16>>,
}

impl Capacity {
    /// Reads it from the host.
    pub(crate) fn of_host(data_dir: &Path) -> Self {
        let cpu_m = host::millicores();
        let memory = host::memory().map_or(1 << 30, |memory| memory.capacity);
        let mappings = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok().and_then(|t| t.trim().parse().ok());
        let mappings = mappings.unwrap_or(MAX_MAP_COUNT_DEFAULT);
        let pods = PodCapacity::new(mappings, memory - memory_reserve(memory));
        let pods = dhow_engine::AddressSpace::of_process().commands_max().map_or(pods, |slots| pods.within(slots));
        let descriptors = dhow_switch::descriptors::pool_size() as u64;
        let pods = pods.with_descriptors(descriptors);
        let with_commands = pods.command_pods;
        tracing::info!(pods = pods.pods, with_commands, mappings, descriptors, "the node's Pod capacity");
        let storage = host::file_system(data_dir).map_or(0, |found| found.bytes.capacity);
        Self { cpu_m, memory, storage, pods, mappings, extended: BTreeMap::new() }
    }

    /// Bytes of memory that pods may have.
    pub(crate) fn allocatable_memory(&self) -> u64 {
        self.memory - memory_reserve(self.memory)
    }
}

/// Warns of every refusal, but only once of an outage: it may last for weeks, and the log may be on flash memory.
fn log_failure(backoff: &Backoff, err: &ClientError, what: &str) {
    if backoff.last_delay_ms() == 0 || err.status().is_some() {
        tracing::warn!(err = %Chain(err), "{what} failed, retrying");
    } else {
        tracing::debug!(err = %Chain(err), "{what} failed again");
    }
}

/// This node's state in the API server, as seen by the Node watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StoredNodeState {
    /// As it describes itself, or not seen yet.
    #[default]
    Ready,
    /// Not as ready: it was not heard for a while.
    NotReady,
    /// Not at all: its object was deleted.
    Unknown,
}

impl StoredNodeState {
    /// What a Node object says.
    pub(crate) fn of(node: &Tree) -> Self {
        if dhow_api::meta::is_ready(node) { StoredNodeState::Ready } else { StoredNodeState::NotReady }
    }
}

/// This node.
#[derive(Clone)]
pub(crate) struct Registration {
    pub(crate) client: Client,
    pub(crate) node: NodeName,
    pub(crate) key: KeyId,
    /// Labels beside those that every node has.
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) volume_features: String,
    pub(crate) volumes: dhow_volume::Volumes,
    pub(crate) announced_new_formats: bool,
    /// The report on updates, unless the updater writes it.
    pub(crate) fixed_report: Option<String>,
    /// Where its programs are compiled, as a value of `--compile`.
    pub(crate) compile: &'static str,
    /// Where its QUIC endpoint answers, on the node's own address.
    pub(crate) quic: watch::Receiver<SocketAddr>,
    pub(crate) capacity: Capacity,
    pub(crate) allocatable_pods: watch::Receiver<Option<u64>>,
    /// Set by the registration, and used until `allocatable_pods` has a value.
    pub(crate) first_pods: u64,
    pub(crate) images: Store,
    pub(crate) counters: Arc<Counters>,
    pub(crate) standing: watch::Receiver<StoredNodeState>,
    /// What the node is short of.
    pub(crate) pressure: watch::Receiver<Pressure>,
    /// How many control nodes have a link to this node.
    pub(crate) links: watch::Receiver<usize>,
    /// The annotations that say by which ports the world comes in.
    pub(crate) host_ports: watch::Receiver<BTreeMap<&'static str, String>>,
    /// Whether the API has been told that the node is ready.
    pub(crate) ready: watch::Sender<bool>,
    /// Whether the API refuses to know this node.
    pub(crate) refused: watch::Sender<bool>,
    /// Whether the last heartbeat has succeeded.
    pub(crate) heard: watch::Sender<bool>,
    pub(crate) site: Site,
    pub(crate) disconnection: LastDisconnection,
    pub(crate) faults: Faults,
}

impl Registration {
    /// Tells whether the API knows this node by its certificate.
    fn note(&self, result: Result<(), &ClientError>) {
        self.heard.send_replace(result.is_ok());
        let refused = result.is_err_and(|err| err.is(401) || err.is(403));
        self.refused.send_if_modified(|known| std::mem::replace(known, refused) != refused);
    }

    fn path(&self) -> String {
        resource_path("", "v1", "nodes", None, Some(self.node.as_str()))
    }

    /// Makes the Node object and waits until it has ranges of pod addresses, which are given joined by commas; `cidrs` are those
    /// that it has, if it has any. Tries for as long as it takes.
    pub(crate) async fn register(&mut self, cidrs: Option<&str>) -> String {
        let mut backoff = REGISTER_RETRY;
        let node = loop {
            let err = match self.put_object(cidrs).await {
                Ok(node) => break node,
                Err(err) => err,
            };
            self.note(Err(&err));
            log_failure(&backoff, &err, "registering the node");
            tokio::time::sleep(jitter(backoff.next_delay())).await;
        };
        self.first_pods = first_pods(&node, self.capacity.pods);
        self.note(Ok(()));
        let path = format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}", self.node);
        let mut nodes = self.client.watch(&path);
        loop {
            let found = match nodes.next().await {
                Event::Restarted(list) => list.iter().find_map(pod_cidrs),
                Event::Applied(tree) => pod_cidrs(&tree),
                Event::Deleted(_) => None,
            };
            if let Some(cidrs) = found {
                return cidrs;
            }
        }
    }

    /// The name, labels and annotations that this node sets on its Node.
    fn metadata(&self) -> Tree {
        let mut labels = self.labels.clone();
        let own = [
            ("kubernetes.io/hostname", self.node.as_str()),
            ("kubernetes.io/os", OS),
            ("kubernetes.io/arch", arch(std::env::consts::ARCH)),
            ("dhow.dev/runtime", "wasm"),
        ];
        labels.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let mut annotations =
            json!({"dhow.dev/quic-address": self.quic.borrow().to_string(), KEY_ANNOTATION: self.key});
        annotations[features::FEATURES_ANNOTATION] = match self.volumes.allows_new_formats() {
            true => json!(format!("{},{}", self.volume_features, features::FORMATS_FEATURE)),
            false => json!(self.volume_features),
        };
        annotations[dhow_runtime_contract::code::COMPILE_ANNOTATION] = self.compile.into();
        annotations["dhow.dev/build"] = dhow_metrics::process::build().into();
        if let Some(report) = &self.fixed_report {
            annotations[dhow_fleet::REPORT_ANNOTATION] = json!(report);
        }
        for (name, ports) in &*self.host_ports.borrow() {
            annotations[*name] = json!(ports);
        }
        json!({"name": self.node.as_str(), "labels": labels, "annotations": annotations})
    }

    async fn patch_metadata(&self) -> Result<Tree, ClientError> {
        let mut metadata = self.metadata();
        // Left by an earlier program, the label would keep Dhow's own updates from this node.
        if !self.labels.contains_key(dhow_fleet::FIRMWARE_LABEL) {
            metadata["labels"][dhow_fleet::FIRMWARE_LABEL] = Tree::Null;
        }
        self.client.patch(&self.path(), PatchType::Merge, &json!({"metadata": metadata})).await
    }

    /// Records a restart if an earlier agent has written the Node's status.
    fn note_restart(&self, node: &Tree) {
        let former_boot = dhow_api::meta::text(node, "status.nodeInfo.bootID");
        if !former_boot.is_empty() {
            self.disconnection.restarted(now(), former_boot, &host::boot_id());
        }
    }

    /// Makes the object, or renews what this node says of itself in it. One that is made again keeps its range, since
    /// its pods have addresses from it, unless another node has that range by now.
    async fn put_object(&self, cidrs: Option<&str>) -> Result<Tree, ClientError> {
        let meta = self.metadata();
        let all = cidrs.into_iter().flat_map(|cidrs| cidrs.split(',')).enumerate();
        // Extra ranges are the allocator's to give.
        let ranges: Vec<&str> =
            all.filter(|(at, range)| *at == 0 || range.contains(':')).map(|(_, range)| range).collect();
        let spec = ranges.first().map_or(json!({}), |first| json!({"podCIDR": first, "podCIDRs": ranges}));
        let object = json!({"apiVersion": "v1", "kind": "Node", "metadata": meta, "spec": spec});
        match self.client.create(&resource_path("", "v1", "nodes", None, None), &object).await {
            Err(err) if err.is(409) => self.patch_metadata().await.inspect(|node| self.note_restart(node)),
            Err(err) if err.is(422) && cidrs.is_some() => {
                tracing::warn!(err = %Chain(&err), "the node's former Pod range was refused; asking for a new one");
                Box::pin(self.put_object(None)).await
            }
            result => result,
        }
    }

    /// Keeps lease and status up to date until told to stop, and then records the stop. A deleted Node is not created
    /// again: it would lack its cordon and taints. A node that a restore has lost registers again, with `cidrs`.
    pub(crate) async fn keep(mut self, cidrs: &str, stop: Stop) {
        self.send_heartbeats(cidrs, stop).await;
        if *self.ready.borrow() && *self.heard.borrow() {
            self.report_stop().await;
        }
    }

    /// Changes only the reason of `Ready`. Another status would taint the node and withdraw its addresses, even for a
    /// restart of one second.
    async fn report_stop(&self) {
        let ready = json!({
            "type": "Ready", "reason": AGENT_STOPPED, "message": "dhow agent was stopped",
            "lastHeartbeatTime": now().to_rfc3339(),
        });
        match tokio::time::timeout(STOP_REPORT_MAX, self.patch_status(json!({"conditions": [ready]}))).await {
            Ok(Ok(())) => {}
            Ok(Err(err)) => tracing::info!(err = %Chain(&err), "stopping without recording it on the Node"),
            Err(_) => tracing::info!("stopping without recording it on the Node: no control node has answered"),
        }
    }

    async fn send_heartbeats(&mut self, cidrs: &str, stop: Stop) {
        let Some(mut reach) = stop.or(Reach::begin(self.links.clone())).await else { return };
        let mut since = Since::all(now());
        let mut status_at: Option<tokio::time::Instant> = None;
        let mut images = None;
        let mut offset_ms = 0;
        let began = tokio::time::Instant::now();
        let mut steps = Steps::default();
        let mut is_measured = false;
        let mut backoff = HEARTBEAT_RETRY;
        let mut published = *self.quic.borrow();
        let mut published_pods = None;
        // The links, the profile and the last disconnection at the last successful write.
        let mut written = (0, None, String::new());
        let mut fault_changes = self.faults.subscribe();
        let mut published_faults = Vec::<Fault>::new();
        let mut former_standing = StoredNodeState::NotReady;
        // Until the watch agrees with the last status: the time of the next attempt to amend it.
        let mut amend_retry = AMEND_RETRY;
        let mut amend_at = None::<tokio::time::Instant>;
        // The cluster's generation when it last had this Node.
        let mut generation = *self.client.generation().borrow();
        loop {
            // A restore has lost the Node, and nobody has deleted it.
            let is_restored = generation < *self.client.generation().borrow();
            if is_restored && *self.standing.borrow() == StoredNodeState::Unknown {
                let Some(_ranges) = stop.or(self.register(Some(cidrs))).await else { return };
                generation = *self.client.generation().borrow();
            }
            if stop.or(self.wait_while_deleted()).await.is_none() {
                return;
            }
            let address = *self.quic.borrow();
            let turned = since.turn(*self.pressure.borrow_and_update(), reach.holds(), now());
            let turned = since.turn_clock(offset_ms, now()) || turned;
            let standing = *self.standing.borrow_and_update();
            if turned || standing == since.standing() {
                (amend_retry, amend_at) = (AMEND_RETRY, None);
            }
            let disputed = standing != since.standing() && amend_at.is_none_or(|at| at <= tokio::time::Instant::now());
            // A Node that has not been seen as ready was not lost: its watch lags.
            let was_ready = std::mem::replace(&mut former_standing, standing) == StoredNodeState::Ready;
            if disputed && !turned && status_at.is_some() {
                tracing::info!(?standing, "the stored status of this node differs, rewriting it");
                if since.reachable && was_ready {
                    self.disconnection.disputed(now());
                }
                since = since.anew(now());
            }
            let profile = self.site.profile().borrow().clone();
            let status_every =
                profile.as_ref().map_or(STATUS_EVERY, |profile| Duration::from_millis(profile.status_ms));
            let in_site = profile.is_some();
            let present = (*self.links.borrow(), profile, self.disconnection.suffix());
            let changes = Some(self.images.changes());
            let pods = self.allocatable_pods.borrow_and_update().unwrap_or(self.first_pods);
            fault_changes.mark_unchanged();
            let faults = self.faults.shown();
            let new_formats = self.volumes.allows_new_formats();
            let status_due = disputed || faults != published_faults
                || new_formats != self.announced_new_formats
                || Some(pods) != published_pods
                || turned
                || address != published
                || images != changes
                || status_at.is_none_or(|at| at.elapsed() >= status_every)
                // Elsewhere it waits for the next status: a restart of a control node would have all nodes write theirs.
                || (in_site && present.0 > 0 && present.2 != written.2);
            // Only the renewal of the Lease measures the clock's offset.
            is_measured &= steps.observe(now(), began.elapsed().as_millis() as u64).is_none();
            // A change of the links often means that the API connection is dead, which only a request shows soon.
            if in_site && !status_due && is_measured && present.0 > 0 && present == written {
                if stop.or(self.changes(&mut reach, &mut fault_changes).linger(standing, LEASE_EVERY)).await.is_none() {
                    return;
                }
                continue;
            }
            let work = async {
                if address != published {
                    self.patch_metadata().await?;
                } else if new_formats != self.announced_new_formats
                    || published_faults.iter().any(|fault| !faults.contains(fault))
                {
                    // A second machine with this node's key leaves its own address and ports behind.
                    let patch = json!({"metadata": {"annotations": self.metadata()["annotations"]}});
                    self.client.patch(&self.path(), PatchType::Merge, &patch).await?;
                }
                if status_due {
                    self.write_status(since, pods, &faults).await?;
                }
                self.renew_lease().await
            };
            let wait = match stop.or(self.checking_server(work)).await {
                None => return,
                Some(Ok(server_time)) => {
                    offset_ms = server_time.map_or(0, |time| now().as_ms() - time.as_ms());
                    is_measured = server_time.is_some();
                    self.counters.set_clock_offset(offset_ms);
                    self.note(Ok(()));
                    (published, published_pods) = (address, Some(pods));
                    self.announced_new_formats = new_formats;
                    written = (present.0, present.1, if status_due { present.2 } else { written.2 });
                    for fault in &faults {
                        if !published_faults.contains(fault) {
                            record_node_event(
                                &self.client,
                                &self.node,
                                EventKind::Warning,
                                fault.reason,
                                &fault.message,
                            )
                            .await;
                        }
                    }
                    published_faults = faults;
                    if (status_at.is_none() || disputed) && amend_at.is_none() {
                        self.say_whether_ready(since.reachable).await;
                    }
                    if disputed {
                        amend_at = Some(tokio::time::Instant::now() + jitter(amend_retry.next_delay()));
                    }
                    if status_due {
                        self.ready.send_replace(since.reachable);
                        status_at = Some(tokio::time::Instant::now());
                        images = changes;
                        generation = *self.client.generation().borrow();
                    }
                    backoff.reset();
                    LEASE_EVERY
                }
                Some(Err(err)) => {
                    self.note(Err(&err));
                    log_failure(&backoff, &err, "heartbeat");
                    status_at = None;
                    let is_unknown = refusal_of(&err) == Some(Refusal::Unknown);
                    if is_unknown && stop.or(self.register(Some(cidrs))).await.is_none() {
                        return;
                    }
                    jitter(backoff.next_delay())
                }
            };
            if stop.or(self.changes(&mut reach, &mut fault_changes).linger(standing, wait)).await.is_none() {
                return;
            }
        }
    }

    fn changes<'a>(
        &'a mut self,
        reach: &'a mut Reach,
        faults: &'a mut watch::Receiver<BTreeMap<u64, Fault>>,
    ) -> Changes<'a> {
        let Self { standing, pressure, allocatable_pods, .. } = self;
        Changes { standing, pressure, pods: allocatable_pods, links: &mut reach.links, faults }
    }

    /// Runs `work`, and leaves an API server that has stopped responding to it.
    async fn checking_server<T>(&self, work: impl Future<Output = T>) -> T {
        let check = async {
            loop {
                tokio::time::sleep(HEARTBEAT_SLOW).await;
                self.client.check_server().await;
                // Without a Site, pings reveal a connection that dies later.
                if self.site.profile().borrow().is_none() {
                    return std::future::pending().await;
                }
            }
        };
        tokio::select! {
            done = work => done,
            never = check => never,
        }
    }

    async fn wait_while_deleted(&mut self) {
        // The watch may not have shown a Node yet that was just registered again.
        let exists = self.standing.wait_for(|standing| *standing != StoredNodeState::Unknown);
        if tokio::time::timeout(AMEND_MIN, exists).await.is_ok_and(|found| found.is_ok()) {
            return;
        }
        tracing::error!(node = %self.node, "this node was deleted: restart its agent to register it again");
        self.ready.send_replace(false);
        if self.standing.wait_for(|standing| *standing != StoredNodeState::Unknown).await.is_err() {
            // The feed ended, as it does at the stop.
            std::future::pending::<()>().await;
        }
        // An administrator has created the Node, for example from a saved manifest.
        if let Err(err) = self.patch_metadata().await {
            tracing::warn!(err = %Chain(&err), "updating the Node's address and key failed: restart its agent");
        }
    }

    async fn say_whether_ready(&self, ready: bool) {
        let (kind, reason) =
            if ready { (EventKind::Normal, "NodeReady") } else { (EventKind::Warning, "NodeNotReady") };
        let message = format!("Node {} status is now: {reason}", self.node);
        record_node_event(&self.client, &self.node, kind, reason, &message).await;
    }

    async fn write_status(&self, since: Since, pods: u64, faults: &[Fault]) -> Result<(), ClientError> {
        let mut status = self.status(since, pods, now());
        if let Some(conditions) = status["conditions"].as_array_mut() {
            // Tools expect `Ready` to be the last.
            conditions.splice(..0, faults::patch(faults, now()));
        }
        self.patch_status(status).await
    }

    async fn patch_status(&self, status: Tree) -> Result<(), ClientError> {
        let path = format!("{}/status", self.path());
        let body = Some(("application/strategic-merge-patch+json", json!({"status": status}).to_string().into()));
        let response = self.client.request(Method::PATCH, &path, ONLY_METADATA, body).await?;
        if response.status.is_success() { Ok(()) } else { Err(refusal(response.status.as_u16(), &response.body)) }
    }

    fn status(&self, since: Since, pods: u64, now: Time) -> Tree {
        let condition = |name: &str, holds: bool, since: Time, (reason, message): (&str, &str)| {
            let status = if holds { "True" } else { "False" };
            json!({
                "type": name, "status": status, "reason": reason, "message": message,
                "lastHeartbeatTime": now.to_rfc3339(), "lastTransitionTime": since.to_rfc3339(),
            })
        };
        let c = &self.capacity;
        let resources = |memory: u64, pods: u64| {
            let mut resources = json!({
                "cpu": if c.cpu_m.is_multiple_of(1000) { (c.cpu_m / 1000).to_string() } else { format!("{}m", c.cpu_m) },
                "memory": format!("{}Ki", memory / 1024),
                "ephemeral-storage": format!("{}Ki", c.storage / 1024),
                "pods": pods.to_string(),
            });
            for (name, count) in &c.extended {
                resources[name] = json!(count.map(|count| count.to_string()));
            }
            resources
        };
        let quic = *self.quic.borrow();
        let ready = ready_words(since.reachable);
        let clock = clock_words(since.skew_ms);
        let ready = (ready.0, ready.1 + &self.disconnection.suffix());
        let addresses =
            both_addresses(quic.ip()).iter().map(|ip| json!({"type": "InternalIP", "address": ip.to_string()}));
        // The list merges by type, of which two addresses may have one.
        let addresses = [json!({"$patch": "replace"})].into_iter().chain(addresses);
        let addresses: Vec<Tree> =
            addresses.chain([json!({"type": "Hostname", "address": self.node.as_str()})]).collect();
        let runtime = format!("wasmtime://{}{}", dhow_engine::RUNTIME_VERSION, features::RUNTIME_SUFFIX);
        let read = |path: &str| std::fs::read_to_string(path).map(|t| t.trim().to_owned()).unwrap_or_default();
        json!({
            "capacity": resources(c.memory, c.pods.pods),
            "allocatable": resources(c.allocatable_memory(), pods),
            "conditions": [
                condition("MemoryPressure", since.pressure.memory, since.memory, memory_words(since.pressure.memory)),
                condition("DiskPressure", since.pressure.disk, since.disk, disk_words(since.pressure.disk)),
                condition(
                    "PIDPressure",
                    false,
                    since.ready,
                    ("KubeletHasSufficientPID", "dhow agent has sufficient PID available"),
                ),
                condition("ClockSkew", since.skew_ms.is_some(), since.clock, (clock.0, &clock.1)),
                condition("Ready", since.reachable, since.ready, (ready.0, &ready.1)),
            ],
            "addresses": addresses,
            "images": node_images(&self.images),
            "nodeInfo": {
                "machineID": read("/etc/machine-id"),
                "systemUUID": read("/etc/machine-id"),
                "bootID": host::boot_id(),
                "kernelVersion": read("/proc/sys/kernel/osrelease"),
                "osImage": "Dhow",
                "containerRuntimeVersion": runtime,
                "kubeletVersion": dhow_metrics::process::git_version(),
                "kubeProxyVersion": "",
                "operatingSystem": OS,
                "architecture": arch(std::env::consts::ARCH),
            },
        })
    }

    /// Renews the Lease, and returns the server's time.
    async fn renew_lease(&self) -> Result<Option<Time>, ClientError> {
        let path = |name| resource_path("coordination.k8s.io", "v1", "leases", Some("kube-node-lease"), name);
        let renewed = now().to_rfc3339_micro();
        let grace_s = self.site.profile().borrow().as_ref().map(|profile| profile.grace_ms() / 1000);
        let duration_s = grace_s.unwrap_or(LEASE_S.into());
        let patch = json!({"spec": {"renewTime": renewed, "leaseDurationSeconds": duration_s}});
        let body = Some(("application/merge-patch+json", patch.to_string().into()));
        let response =
            self.client.request(Method::PATCH, &path(Some(self.node.as_str())), "application/json", body).await?;
        match response.status.as_u16() {
            200 => return Ok(response.date()),
            404 => {}
            status => return Err(refusal(status, &response.body)),
        }
        let node = self.client.get(&self.path()).await?;
        let owner =
            json!({"apiVersion": "v1", "kind": "Node", "name": self.node.as_str(), "uid": dhow_api::meta::uid(&node)});
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": self.node.as_str(), "namespace": "kube-node-lease", "ownerReferences": [owner]},
            "spec": {"holderIdentity": self.node.as_str(), "leaseDurationSeconds": duration_s, "renewTime": renewed},
        });
        self.client.create(&path(None), &lease).await.map(|_| None)
    }
}

/// What the node's conditions say, and since when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Since {
    ready: Time,
    memory: Time,
    disk: Time,
    clock: Time,
    /// The offset from the control node's clock when the difference appeared; positive if ahead.
    skew_ms: Option<i64>,
    pressure: Pressure,
    /// Whether the control plane can reach the node.
    reachable: bool,
}

impl Since {
    fn all(at: Time) -> Self {
        Self {
            ready: at,
            memory: at,
            disk: at,
            clock: at,
            skew_ms: None,
            pressure: Pressure::default(),
            reachable: true,
        }
    }

    /// The same conditions, all of them since now.
    fn anew(self, at: Time) -> Self {
        Self { ready: at, memory: at, disk: at, ..self }
    }

    /// How the API server knows a node with these conditions.
    fn standing(&self) -> StoredNodeState {
        if self.reachable { StoredNodeState::Ready } else { StoredNodeState::NotReady }
    }

    /// Takes in the offset of the node's clock. Returns whether the condition has changed.
    fn turn_clock(&mut self, offset_ms: i64, at: Time) -> bool {
        let skew_ms = Some(offset_ms).filter(|offset| offset.unsigned_abs() > SKEW_REPORTED_MS);
        let is_same = match (self.skew_ms, skew_ms) {
            (Some(old), Some(new)) => old.abs_diff(new) <= SKEW_REPORTED_MS,
            (old, new) => old == new,
        };
        if !is_same {
            (self.skew_ms, self.clock) = (skew_ms, at);
        }
        !is_same
    }

    /// Takes in how the node is now. Returns whether it was otherwise before.
    fn turn(&mut self, pressure: Pressure, reachable: bool, at: Time) -> bool {
        let turned = std::mem::replace(&mut self.reachable, reachable) != reachable;
        if turned {
            self.ready = at;
        }
        if pressure.memory != self.pressure.memory {
            self.memory = at;
        }
        if pressure.disk != self.pressure.disk {
            self.disk = at;
        }
        std::mem::replace(&mut self.pressure, pressure) != pressure || turned
    }
}

/// Whether control nodes can reach this node. They do so by the links that it opens to them over QUIC: `logs`, `exec` and
/// port-forwards travel there, and other nodes reach its pods in the same way.
struct Reach {
    links: watch::Receiver<usize>,
    unlinked_at: Option<tokio::time::Instant>,
    holds: bool,
}

impl Reach {
    /// Waits for the first link, for a while.
    async fn begin(mut links: watch::Receiver<usize>) -> Self {
        let holds = matches!(tokio::time::timeout(FIRST_LINK_MAX, links.wait_for(|up| *up > 0)).await, Ok(Ok(_)));
        Self { links, unlinked_at: None, holds }
    }

    fn holds(&mut self) -> bool {
        if *self.links.borrow_and_update() > 0 {
            self.unlinked_at = None;
            self.holds = true;
        } else if self.unlinked_at.get_or_insert_with(tokio::time::Instant::now).elapsed() >= UNLINKED_MAX {
            self.holds = false;
        }
        self.holds
    }
}

fn ready_words(reachable: bool) -> (&'static str, String) {
    if reachable {
        return ("KubeletReady", "dhow agent is ready".to_owned());
    }
    let why = "the agent has no link to a control node over UDP or TCP: check the firewalls and load balancers";
    ("KubeletNotReady", why.to_owned())
}

fn clock_words(skew_ms: Option<i64>) -> (&'static str, String) {
    match skew_ms.map(clocks::describe) {
        Some(offset) => ("ClockDiffers", format!("the node's clock is {offset} the control node's: check NTP on both")),
        None => ("ClockInSync", "the node's clock agrees with the control node's".to_owned()),
    }
}

fn memory_words(pressed: bool) -> (&'static str, &'static str) {
    match pressed {
        true => ("KubeletHasInsufficientMemory", "dhow agent has insufficient memory available"),
        false => ("KubeletHasSufficientMemory", "dhow agent has sufficient memory available"),
    }
}

fn disk_words(pressed: bool) -> (&'static str, &'static str) {
    match pressed {
        true => ("KubeletHasDiskPressure", "dhow agent has disk pressure"),
        false => ("KubeletHasNoDiskPressure", "dhow agent has no disk pressure"),
    }
}

/// The changes that end the pause between two heartbeats.
struct Changes<'a> {
    standing: &'a mut watch::Receiver<StoredNodeState>,
    pressure: &'a mut watch::Receiver<Pressure>,
    pods: &'a mut watch::Receiver<Option<u64>>,
    links: &'a mut watch::Receiver<usize>,
    faults: &'a mut watch::Receiver<BTreeMap<u64, Fault>>,
}

impl Changes<'_> {
    /// Waits for `wait`. After [`AMEND_MIN`], it returns early if the stored state is no longer `seen`, or another value
    /// changes.
    async fn linger(&mut self, seen: StoredNodeState, wait: Duration) {
        let Self { standing, pressure, pods, links, faults } = self;
        let least = wait.min(AMEND_MIN);
        tokio::time::sleep(least).await;
        let doubted = async {
            let changed = tokio::select! {
                doubted = standing.wait_for(|standing| *standing != seen) => doubted.is_ok(),
                pressed = pressure.changed() => pressed.is_ok(),
                resized = pods.changed() => resized.is_ok(),
                linked = links.changed() => linked.is_ok(),
                raised = faults.changed() => raised.is_ok(),
            };
            if !changed {
                // The feed ended, as it does at the stop.
                std::future::pending::<()>().await;
            }
        };
        // An elapsed time is as good as a doubt: both are the end of the pause.
        let _elapsed = tokio::time::timeout(wait - least, doubted).await;
    }
}

/// `status.images` of the node.
fn node_images(store: &Store) -> Tree {
    let mut images = store.images();
    images.cold_sort_by(|a, b| b.size.cmp(&a.size).then_with(|| a.names.cmp(&b.names)));
    images.truncate(IMAGES_MAX);
    let told = images.into_iter().map(|image| {
        // As a kubelet: by digest first.
        let (mut names, tags): (Vec<_>, Vec<_>) = image.names.into_iter().partition(|name| name.contains('@'));
        names.extend(tags);
        json!({"names": names, "sizeBytes": image.size})
    });
    told.collect()
}

/// Returns the allocatable Pods of a node that has not counted its Pods yet. A stored value stays: on a node that looks
/// overfull, one pending Pod would preempt all Pods above the number.
fn first_pods(node: &Tree, capacity: PodCapacity) -> u64 {
    let stored = Quantity::parse(dhow_api::meta::text(node, "status.allocatable.pods")).ok();
    stored.and_then(|pods| u64::try_from(pods.value()).ok()).unwrap_or(capacity.command_pods).min(capacity.pods)
}

/// The ranges of a node's Pods, joined by commas: those in its spec, then its extra IPv4 ranges.
pub(crate) fn pod_cidrs(node: &Tree) -> Option<String> {
    let first = node.pointer("/spec/podCIDR")?.as_str()?;
    let all = node.pointer("/spec/podCIDRs").and_then(Tree::as_array).into_iter().flatten().filter_map(Tree::as_str);
    let extra = extra_ranges(node["metadata"]["annotations"][EXTRA_POD_RANGES].as_str());
    let others = all.filter(|range| *range != first).chain(extra.filter(|range| !range.contains(':')));
    (!first.is_empty()).then(|| [first].into_iter().chain(others).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_processor_has_the_name_that_charts_select_by() {
        for (rust, go) in [("x86_64", "amd64"), ("aarch64", "arm64"), ("riscv64", "riscv64"), ("s390x", "s390x")] {
            assert_eq!(arch(rust), go);
        }
    }

    #[test]
    fn a_restart_keeps_the_allocatable_pods() {
        let capacity = PodCapacity { pods: 110_000, command_pods: 8736, slots: 8864 };
        assert_eq!(first_pods(&json!({}), capacity), 8736);
        for (stored, expected) in [("1601", 1601), ("58k", 58_000), ("1M", 110_000), ("-1", 8736)] {
            assert_eq!(first_pods(&json!({"status": {"allocatable": {"pods": stored}}}), capacity), expected);
        }
    }

    #[test]
    fn a_node_that_is_not_stored_as_ready_is_doubted() {
        let node = |status: &str| {
            json!({"status": {"conditions": [
            {"type": "MemoryPressure", "status": "False"}, {"type": "Ready", "status": status}]}})
        };
        for (node, standing) in [
            (node("True"), StoredNodeState::Ready),
            (node("Unknown"), StoredNodeState::NotReady),
            (node("False"), StoredNodeState::NotReady),
            (json!({}), StoredNodeState::NotReady),
        ] {
            assert_eq!(StoredNodeState::of(&node), standing, "{node}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_doubt_ends_the_pause_but_not_at_once() {
        let (doubt, mut standing) = watch::channel(StoredNodeState::Ready);
        let (press, mut pressure) = watch::channel(Pressure::default());
        let (_up, mut links) = watch::channel(1);
        let (_resize, mut pods) = watch::channel(None);
        let (_raise, mut faults) = watch::channel(BTreeMap::new());
        let well = StoredNodeState::Ready;
        let mut changes = Changes {
            standing: &mut standing,
            pressure: &mut pressure,
            pods: &mut pods,
            links: &mut links,
            faults: &mut faults,
        };
        let began = tokio::time::Instant::now();
        changes.linger(well, LEASE_EVERY).await;
        assert_eq!(began.elapsed(), LEASE_EVERY);
        press.send(Pressure { memory: true, disk: false }).unwrap();
        changes.linger(well, LEASE_EVERY).await;
        assert_eq!(began.elapsed(), LEASE_EVERY + AMEND_MIN);
        doubt.send(StoredNodeState::Unknown).unwrap();
        changes.linger(well, LEASE_EVERY).await;
        assert_eq!(began.elapsed(), LEASE_EVERY + AMEND_MIN * 2);
    }

    #[test]
    fn a_condition_turns_when_its_pressure_does() {
        let [first, second] = [1, 2].map(Time::from_secs);
        let mut since = Since::all(first);
        assert!(!since.turn(Pressure::default(), true, second));
        assert!(since.turn(Pressure { memory: true, disk: false }, true, second));
        assert_eq!((since.memory, since.disk, since.ready), (second, first, first));
        assert_eq!(since.standing(), StoredNodeState::Ready);
        assert!(since.turn(since.pressure, false, second));
        assert_eq!((since.ready, since.standing()), (second, StoredNodeState::NotReady));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_ready_while_control_nodes_reach_it_and_a_short_break_does_not_count() {
        let (up, links) = watch::channel(0);
        let mut reach = Reach::begin(links).await;
        assert!(!reach.holds(), "there was never a link");
        for (links, after, holds) in [
            (1, Duration::ZERO, true),
            (0, Duration::ZERO, true),
            (0, UNLINKED_MAX / 2, true),
            (2, Duration::ZERO, true),
            (0, UNLINKED_MAX, true),
            (0, UNLINKED_MAX, false),
            (1, Duration::ZERO, true),
        ] {
            tokio::time::advance(after).await;
            up.send(links).unwrap();
            assert_eq!(reach.holds(), holds, "{links} {after:?}");
        }
    }
}
