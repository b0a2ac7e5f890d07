//! Simulates the nodes among which `traffic` measures a device.
//!
//! To the control node, a simulated node looks like an agent. It joins with a token, uses its own certificate and
//! connection, keeps a QUIC link to each control node, renews its Lease, watches what an agent watches, and runs its Pods
//! through the agent's real state machine. Only the containers are missing: every start succeeds immediately.
//! A node of a Site follows the feed and sends heartbeats instead.

mod feed;
mod link;
mod summary;

use crate::control::Control;
use anyhow::{Context as _, bail};
use bytes::Bytes;
use dhow_agent::k8s::Pod;
use dhow_agent::{Agent, In, Out, PodEvent, PodRef, PulledImage, Written};
use dhow_api::site::Profile;
use dhow_client::{Client, ClientError, Event, Method, PatchType, jitter, resource_path};
use dhow_pki::{Identity, KeyId};
use dhow_quic::{Endpoint, Tls};
use dhow_runtime_contract::{Exit, ExitReason};
use dhow_tasks::now;
use dhow_types::{Backoff, Machine as _, Time, Uid};
use serde_json::{Value as Tree, json};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use summary::Summary;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;

/// Maximum nodes between their first request and their first status, so that their number does not set the load.
const JOINS_MAX: usize = 16;

/// The collections that an agent watches in addition to Nodes, its Pods and the kinds of its proxy.
const WATCHED: [&str; 5] = [
    "/api/v1/namespaces",
    "/api/v1/persistentvolumes",
    "/api/v1/services",
    "/apis/discovery.k8s.io/v1/endpointslices",
    "/apis/networking.k8s.io/v1/networkpolicies",
];

/// As the agent: `dhow_agent::heartbeat`, and the node's `register/heartbeat.rs`, `server_choice.rs` and `events.rs`.
const LEASE_EVERY: Duration = Duration::from_secs(10);
const STATUS_EVERY: Duration = Duration::from_secs(300);
const HEARTBEAT_SLOW: Duration = Duration::from_secs(5);
const AMEND_MIN: Duration = Duration::from_secs(1);
const RETRY: Backoff = Backoff::from_ms(200, 5_000);
const REBALANCE_EVERY: Duration = Duration::from_secs(30);
const EVENTS_BURST: u32 = 100;
const EVENTS_PAUSE: Duration = Duration::from_millis(20);
const EVENTS_QUEUE: usize = 8192;

/// Changes that wait for a node; as the agent's.
const PODS_QUEUE: usize = 256;
/// Requests at a time that tell how pods are, and statuses in one of them; as the agent's.
const TELLINGS_MAX: usize = 2;
const STATUSES_MAX: usize = 256;

/// The simulated nodes of a cluster. They end when this is dropped.
pub(crate) struct Nodes(JoinSet<anyhow::Result<()>>);

impl Nodes {
    /// Starts a node for each token. `site` is the profile of the Sites that the tokens name.
    pub(crate) fn start_with(controls: &[Control], tokens: Vec<String>, site: Option<Profile>) -> Self {
        let turns = Arc::new(Semaphore::new(JOINS_MAX));
        let mut nodes = JoinSet::new();
        for (number, token) in tokens.into_iter().enumerate() {
            let mut urls: Vec<String> = controls.iter().map(|control| control.url().to_owned()).collect();
            urls.rotate_left(number % controls.len());
            // Like agents, the nodes of one control node differ in their second choice.
            urls[1..].rotate_left(number / controls.len() % (controls.len() - 1).max(1));
            let (site, turns) = (site.clone(), turns.clone());
            nodes.spawn(async move {
                let turn = turns.acquire_owned().await?;
                Node::join(number, urls, &token, site).await?.run(turn).await
            });
        }
        Self(nodes)
    }

    /// Runs `work`, but fails as soon as a node ends.
    pub(crate) async fn during<T>(&mut self, work: impl Future<Output = T>) -> anyhow::Result<T> {
        tokio::select! {
            done = work => Ok(done),
            Some(ended) = self.0.join_next() => bail!("a node ended: {ended:?}"),
        }
    }
}

pub(crate) fn is_ready(object: &Tree) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    conditions.into_iter().flatten().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

#[derive(Clone)]
struct Node {
    name: String,
    ip: Ipv4Addr,
    key: KeyId,
    /// The control nodes, with the preferred one first.
    urls: Vec<String>,
    client: Client,
    endpoint: Endpoint,
    site: Option<Profile>,
}

impl Node {
    /// Gets a certificate from the preferred control node.
    async fn join(number: usize, urls: Vec<String>, token: &str, site: Option<Profile>) -> anyhow::Result<Self> {
        let name = format!("node-{number:03}");
        let dir = tempfile::tempdir()?;
        let joined = dhow_node::join(&urls[0], Some(token), &name, dir.path()).await?;
        let Identity { cert_pem, key_pem } = joined.identity.clone();
        let key = KeyId::of_certificate_pem(&cert_pem)?;
        let tls = Tls { ca_pem: joined.ca_pem.clone(), cert_pem, key_pem };
        let client = Client::new(dhow_client::Config {
            server: joined.server,
            others: urls[1..].to_vec(),
            ca_pem: Some(joined.ca_pem),
            identity: Some(joined.identity),
            token: None,
            namespace: "default".to_owned(),
        })?;
        // The address appears only in objects; all traffic stays on loopback.
        let ip = Ipv4Addr::from_bits(Ipv4Addr::new(192, 168, 1, 0).to_bits() + u32::try_from(number)?);
        Ok(Self { name, ip, key, urls, client, site, endpoint: Endpoint::bind("127.0.0.1:0".parse()?, &tls)? })
    }

    /// Runs until it fails, and releases `turn` after its first status.
    async fn run(self, turn: OwnedSemaphorePermit) -> anyhow::Result<()> {
        let range = self.register().await?;
        // They end with this task.
        let mut tasks = JoinSet::new();
        let suspicion = Arc::new(Notify::new());
        for url in &self.urls {
            let to = (self.endpoint.clone(), url.clone());
            tasks.spawn(link::keep(to, self.site.clone(), suspicion.clone()));
        }
        tasks.spawn(self.clone().choose_server(suspicion));
        let (told, is_stored_ready) = watch::channel(true);
        let (sender, pods) = mpsc::channel(PODS_QUEUE);
        if self.site.is_some() {
            tasks.spawn(feed::follow((self.client.clone(), self.name.clone()), sender, told));
        } else {
            self.watch(&mut tasks, sender, told);
        }
        let (events, news) = mpsc::channel(EVENTS_QUEUE);
        tasks.spawn(tell(self.client.clone(), self.name.clone(), news));
        let runner = Runner {
            client: self.client.clone(),
            agent: Agent::new(dhow_agent::Config {
                host_ips: IpAddr::V4(self.ip).into(),
                allocatable_cpu_m: i64::MAX,
                allocatable_memory: i64::MAX,
            }),
            work: JoinSet::new(),
            news: Vec::new(),
            tellings: 0,
            events,
            last_address: range + 1,
        };
        tasks.spawn(runner.run(pods));
        tasks.spawn(self.keep(turn, is_stored_ready));
        tasks.join_next().await.context("there are tasks")??
    }

    /// Starts the watches of a node without a Site.
    fn watch(&self, tasks: &mut JoinSet<anyhow::Result<()>>, pods: mpsc::Sender<Event>, told: watch::Sender<bool>) {
        let of_proxy = dhow_routes::Kind::ALL.map(|kind| {
            let (group, plural) = kind.resource();
            resource_path(group, "v1", plural, None, None)
        });
        for path in WATCHED.into_iter().chain(of_proxy.iter().map(String::as_str)) {
            let mut objects = Summary::watch(&self.client, path);
            tasks.spawn(async move {
                loop {
                    objects.next().await;
                }
            });
        }
        tasks.spawn(self.clone().watch_nodes(told));
        let mut watcher = self.client.watch(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", self.name));
        tasks.spawn(async move {
            while pods.send(watcher.next().await).await.is_ok() {}
            Ok(())
        });
    }

    /// Checks the current server when the leader asks for it, and returns to the preferred one.
    async fn choose_server(self, suspicion: Arc<Notify>) -> anyhow::Result<()> {
        loop {
            match tokio::time::timeout(REBALANCE_EVERY, suspicion.notified()).await {
                Ok(()) => self.client.check_server().await,
                Err(_) => self.client.move_to(&self.urls[0]).await,
            }
        }
    }

    /// Watches all Nodes, and reports whether this one is stored as Ready.
    async fn watch_nodes(self, is_stored_ready: watch::Sender<bool>) -> anyhow::Result<()> {
        let mut nodes = Summary::watch(&self.client, "/api/v1/nodes?view=peers");
        loop {
            if let Some(own) = Summary::present(nodes.next().await).iter().find(|node| node.name() == self.name) {
                is_stored_ready.send_replace(own.is_ready());
            }
        }
    }

    /// Creates the Node, and returns the first address of its Pod range once it has one.
    async fn register(&self) -> anyhow::Result<u32> {
        let labels = json!({
            "kubernetes.io/hostname": self.name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
            "dhow.dev/runtime": "wasm",
        });
        let annotations = json!({"dhow.dev/quic-address": format!("{}:7000", self.ip), "dhow.dev/key-id": self.key});
        let node = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": self.name, "labels": labels, "annotations": annotations},
        });
        let mut backoff = RETRY;
        // The caller's time limit ends the retries. A conflict means that an earlier attempt succeeded.
        while self.client.create("/api/v1/nodes", &node).await.is_err_and(|error| !error.is(409)) {
            tokio::time::sleep(backoff.next_delay()).await;
        }
        let mut own = self.client.watch(&format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}", self.name));
        loop {
            let node = own.next().await.into_object().unwrap_or_default();
            if let Some((first, _)) = node["spec"]["podCIDR"].as_str().and_then(|range| range.split_once('/')) {
                return Ok(first.parse::<Ipv4Addr>()?.to_bits());
            }
        }
    }

    /// Keeps Lease and status up to date. Like the agent, it rewrites the status after a failure or if it is disputed.
    async fn keep(self, turn: OwnedSemaphorePermit, mut is_stored_ready: watch::Receiver<bool>) -> anyhow::Result<()> {
        let (since, mut turn, mut backoff) = (now(), Some(turn), RETRY);
        let mut status_at: Option<Instant> = None;
        let in_site = self.site.as_ref().map(|site| Duration::from_millis(site.status_ms));
        let (status_every, lease_every) = in_site.map_or((STATUS_EVERY, LEASE_EVERY), |every| (every, every));
        loop {
            let is_due = !*is_stored_ready.borrow() || status_at.is_none_or(|at| at.elapsed() >= status_every);
            if self.heartbeat(is_due.then(|| self.status(since, now()))).await.is_err() {
                status_at = None;
                tokio::time::sleep(jitter(backoff.next_delay())).await;
                continue;
            }
            drop(turn.take());
            backoff.reset();
            if is_due {
                status_at = Some(Instant::now());
            }
            tokio::time::sleep(AMEND_MIN).await;
            drop(tokio::time::timeout(lease_every - AMEND_MIN, is_stored_ready.wait_for(|is| !is)).await);
        }
    }

    /// Writes the status, if there is one, and the Lease; checks a server that is slow to respond.
    async fn heartbeat(&self, status: Option<Tree>) -> Result<(), ClientError> {
        let mut work = std::pin::pin!(async {
            if let Some(status) = status {
                let path = format!("/api/v1/nodes/{}/status", self.name);
                self.client.patch(&path, PatchType::Strategic, &json!({"status": status})).await?;
            }
            self.renew_lease().await
        });
        if let Ok(done) = tokio::time::timeout(HEARTBEAT_SLOW, &mut work).await {
            return done;
        }
        tokio::join!(work, self.client.check_server()).0
    }

    async fn renew_lease(&self) -> Result<(), ClientError> {
        let (leases, at) = ("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases", now().to_rfc3339_micro());
        let renewed = json!({"spec": {"renewTime": at}});
        match self.client.patch(&format!("{leases}/{}", self.name), PatchType::Merge, &renewed).await {
            Err(error) if error.is(404) => {}
            done => return done.map(drop),
        }
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": self.name, "namespace": "kube-node-lease"},
            "spec": {"holderIdentity": self.name, "leaseDurationSeconds": 40, "renewTime": at},
        });
        self.client.create(leases, &lease).await.map(drop)
    }

    fn status(&self, since: Time, now: Time) -> Tree {
        let condition = |name: &str, status: &str, reason: &str| {
            json!({
                "type": name, "status": status, "reason": reason, "message": "as a simulated node has it",
                "lastHeartbeatTime": now.to_rfc3339(), "lastTransitionTime": since.to_rfc3339(),
            })
        };
        let resources = json!({"cpu": "16", "memory": "33554432Ki", "ephemeral-storage": "262144000Ki", "pods": "110"});
        json!({
            "capacity": resources, "allocatable": resources,
            "conditions": [
                condition("MemoryPressure", "False", "KubeletHasSufficientMemory"),
                condition("DiskPressure", "False", "KubeletHasNoDiskPressure"),
                condition("PIDPressure", "False", "KubeletHasSufficientPID"),
                condition("Ready", "True", "KubeletReady"),
            ],
            "addresses": [
                {"type": "InternalIP", "address": self.ip.to_string()},
                {"type": "Hostname", "address": self.name},
            ],
            "nodeInfo": {
                "machineID": "", "systemUUID": "", "bootID": "", "kernelVersion": "", "osImage": "Dhow",
                "containerRuntimeVersion": "wasmtime://48", "kubeletVersion": "v1.36.0+fake", "kubeProxyVersion": "",
                "operatingSystem": "linux", "architecture": "amd64",
            },
        })
    }
}

/// Writes a node's events at the agent's pace.
async fn tell(client: Client, node: String, mut news: mpsc::Receiver<PodEvent>) -> anyhow::Result<()> {
    let mut serial = 0;
    while let Some(event) = news.recv().await {
        serial += 1;
        if serial > EVENTS_BURST {
            tokio::time::sleep(EVENTS_PAUSE).await;
        }
        let (pod, at) = (&event.pod, event.at.to_rfc3339());
        let name = format!("{}.{:x}{serial:04x}", pod.name, event.at.as_ms());
        let tree = json!({
            "apiVersion": "v1", "kind": "Event", "metadata": {"name": name, "namespace": pod.namespace},
            "involvedObject": {
                "kind": "Pod", "namespace": pod.namespace, "name": pod.name, "uid": pod.uid.as_str(),
                "apiVersion": "v1", "fieldPath": event.field,
            },
            "reason": event.reason, "message": event.message, "source": {"component": "kubelet", "host": node},
            "firstTimestamp": at, "lastTimestamp": at, "count": 1, "type": "Normal",
            "reportingComponent": "kubelet", "reportingInstance": node,
        });
        client.create(&format!("/api/v1/namespaces/{}/events", pod.namespace), &tree).await?;
    }
    Ok(())
}

/// What a request has come to.
enum Done {
    Told(Vec<In>),
    Deleted(In),
}

/// The agent's deciding part between the API and containers that need no time.
struct Runner {
    client: Client,
    agent: Agent,
    work: JoinSet<Done>,
    /// Statuses that wait for the next request.
    news: Vec<(PodRef, String)>,
    /// Requests with statuses that are under way.
    tellings: usize,
    events: mpsc::Sender<PodEvent>,
    /// The address that was last given to a Pod. The control node accepts only those of the node's range.
    last_address: u32,
}

impl Runner {
    async fn run(mut self, mut pods: mpsc::Receiver<Event>) -> anyhow::Result<()> {
        let mut out = Vec::new();
        loop {
            let wake = self.agent.next_wake().map(|at| Duration::from_millis(at.ms_since(now())));
            tokio::select! {
                Some(event) = pods.recv() => self.pods(event, &mut out)?,
                Some(done) = self.work.join_next() => self.done(done?, &mut out),
                () = tokio::time::sleep(wake.unwrap_or(Duration::MAX)), if wake.is_some() => self.agent.wake(now(), &mut out),
            }
            while !out.is_empty() {
                for wish in std::mem::take(&mut out) {
                    if let Some(answer) = self.begin(wish) {
                        self.agent.handle(now(), answer, &mut out);
                    }
                }
            }
            self.tell();
        }
    }

    fn done(&mut self, done: Done, out: &mut Vec<Out>) {
        match done {
            Done::Deleted(answer) => self.agent.handle(now(), answer, out),
            Done::Told(answers) => {
                self.tellings -= 1;
                answers.into_iter().for_each(|answer| self.agent.handle(now(), answer, out));
            }
        }
    }

    /// Tells how pods are. While requests are on their way, the news for the next one gather.
    fn tell(&mut self) {
        while !self.news.is_empty() && self.tellings < TELLINGS_MAX {
            let news = self.news.drain(..self.news.len().min(STATUSES_MAX)).collect();
            self.tellings += 1;
            self.work.spawn(write_statuses(self.client.clone(), news));
        }
    }

    fn pods(&mut self, event: Event, out: &mut Vec<Out>) -> anyhow::Result<()> {
        let trees = match event {
            Event::Restarted(list) => list,
            Event::Applied(pod) => vec![pod],
            Event::Deleted(pod) => {
                let uid = Uid::new(pod["metadata"]["uid"].as_str().context("a pod has a uid")?);
                self.agent.handle(now(), In::Gone(uid), out);
                return Ok(());
            }
        };
        for tree in trees {
            let pod: Pod = serde_json::from_value(tree).context("reading a pod")?;
            self.agent.handle(now(), In::Pod(Arc::new(pod)), out);
        }
        Ok(())
    }

    /// Fulfils a wish; what takes no time is answered at once.
    fn begin(&mut self, wish: Out) -> Option<In> {
        Some(match wish {
            Out::Event(event) => {
                // As the agent: what comes on top of a full queue is dropped.
                let _dropped = self.events.try_send(event);
                return None;
            }
            Out::SetUp(pod) => {
                self.last_address += 1;
                let ip = Ipv4Addr::from_bits(self.last_address);
                In::SandboxReady {
                    uid: Uid::new(pod.metadata.uid.as_deref().unwrap_or_default()),
                    ips: IpAddr::V4(ip).into(),
                }
            }
            Out::Pull { at, .. } => {
                let image_id = format!("registry.dhow.internal/hello-http@sha256:{}", "7c".repeat(32));
                let image = PulledImage { image_id, size: 81_050, already_present: true, took_ms: 0 };
                In::Pulled { at, result: Ok(image) }
            }
            Out::Start { at, attempt, .. } => In::Started { at, attempt },
            Out::Stop { at, attempt, .. } => {
                let (reason, message) = (ExitReason::Killed, String::new());
                let exit = Exit { code: 143, reason, message, started_at: now(), finished_at: now() };
                In::Exited { at, attempt, exit }
            }
            Out::Resize { at, attempt, .. } => In::Resized { at, attempt, result: Ok(()) },
            Out::Probe { at, attempt, kind, .. } => {
                In::Probed { at, attempt, kind, outcome: dhow_agent::ProbeOutcome::Success }
            }
            Out::Hook { at, attempt, hook, .. } => In::Hooked { at, attempt, hook, result: Ok(()) },
            Out::TearDown { pod, .. } => In::SandboxRemoved(pod.uid),
            Out::Clear(uid) => In::Cleared(uid),
            Out::WriteStatus { pod, status } => {
                self.news.push((pod, status));
                return None;
            }
            Out::DeletePod(pod) => {
                self.work.spawn(delete(self.client.clone(), pod));
                return None;
            }
        })
    }
}

async fn write_statuses(client: Client, news: Vec<(PodRef, String)>) -> Done {
    let told = news.iter().map(|(pod, status)| {
        let [namespace, name, uid] = [&*pod.namespace, &*pod.name, pod.uid.as_str()].map(Tree::from);
        format!(r#"{{"namespace":{namespace},"name":{name},"uid":{uid},"status":{status}}}"#)
    });
    let body = Bytes::from(format!("[{}]", told.collect::<Vec<_>>().join(",")));
    let json = "application/json";
    let answer = client.request(Method::POST, "/dhow/v1/statuses", json, Some((json, body))).await;
    // Nothing for what is written, else why not.
    let refusals = answer.ok().filter(|answer| answer.status.is_success());
    let refusals = refusals.and_then(|answer| serde_json::from_slice::<Vec<Tree>>(&answer.body).ok());
    let mut refusals = refusals.unwrap_or_default().into_iter();
    let answers = news.into_iter().map(|(pod, _)| {
        let outcome = match refusals.next() {
            Some(Tree::Null) => Written::Ok,
            Some(refusal) if refusal["code"] == 404 => Written::Gone,
            _ => Written::Retry,
        };
        In::StatusWritten { uid: pod.uid, outcome }
    });
    Done::Told(answers.collect())
}

async fn delete(client: Client, pod: PodRef) -> Done {
    let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": pod.uid.as_str()}});
    let path = format!("/api/v1/namespaces/{}/pods/{}", pod.namespace, pod.name);
    let body = Bytes::from(options.to_string());
    let json = "application/json";
    let answer = client.request(Method::DELETE, &path, json, Some((json, body))).await;
    let outcome = match answer {
        Ok(answer) if answer.status.is_success() => Written::Ok,
        Ok(answer) if answer.status.as_u16() == 404 => Written::Gone,
        Ok(_) | Err(_) => Written::Retry,
    };
    Done::Deleted(In::Deleted { uid: pod.uid, outcome })
}
