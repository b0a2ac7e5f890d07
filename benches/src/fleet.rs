//! Measures three control nodes while simulated agents join, idle, and lose the leader.

use crate::control::{Control, Resident, cpu};
use crate::figure;
use crate::store::bench_dir;
use crate::store::nodes::Nodes;
use crate::store::nodes::summary::Summary;
use anyhow::{Context as _, ensure};
use dhow_client::{Client, Config, Method};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const JOIN_TIMEOUT: Duration = Duration::from_secs(600);
const QUIET: Duration = Duration::from_secs(60);

/// Longer than the grace period in which a new leader must see each Lease renewed.
const AFTER_KILL: Duration = Duration::from_secs(70);

/// Time limit for the members to agree, for a write after the kill, and for a report.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Time between attempts, and thus the resolution of the time until writes work.
const RETRY: Duration = Duration::from_millis(50);

/// Open files of an agent: a UDP socket and an API connection, and as many again while it changes servers.
const FILES_PER_AGENT: u64 = 4;

pub(crate) async fn measure(agents: usize) -> anyhow::Result<()> {
    let files_max = rlimit::increase_nofile_limit(u64::MAX).context("raising the open-file limit")?;
    ensure!(files_max > FILES_PER_AGENT * agents as u64, "{agents} agents need more than {files_max} open files");
    let mut fleet = Fleet::start().await?;
    fleet.report("no agents", fleet.begin_phase()?).await?;

    let phase = fleet.begin_phase()?;
    let mut nodes = Nodes::start(&fleet.controls, agents)?;
    let mut seen = fleet.readiness.subscribe();
    let all_ready = async { seen.wait_for(|seen| seen.ready.len() == agents).await.map(drop) };
    let joined = nodes.during(timeout(JOIN_TIMEOUT, all_ready)).await?;
    let took = joined.is_ok().then(|| phase.begun.elapsed());
    figure(&format!("{agents} agents, all Ready with a Pod range"), seconds(took));
    fleet.report("joining", phase).await?;
    ensure!(took.is_some(), "the agents did not join within {JOIN_TIMEOUT:?}");

    let phase = fleet.begin_phase()?;
    nodes.during(sleep(QUIET)).await?;
    fleet.report("quiet", phase).await?;

    let leader = fleet.leader().await?;
    let phase = fleet.begin_phase()?;
    drop(fleet.controls.remove(leader));
    let took = nodes.during(fleet.first_write()).await??.map(|at| at - phase.begun);
    figure("SIGKILL of the leader to a write accepted", seconds(took));
    nodes.during(sleep_until(phase.begun + AFTER_KILL)).await?;
    fleet.report("after the kill", phase).await?;
    ensure!(took.is_some(), "no write was accepted after the kill");

    // The reports come from a watch, which could have stalled.
    let listed = fleet.client.get("/api/v1/nodes").await?;
    let is_ready = |node: &&serde_json::Value| {
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    };
    let ready = listed["items"].as_array().into_iter().flatten().filter(is_ready).count();
    ensure!(ready == agents, "only {ready} of {agents} Nodes are Ready");
    Ok(())
}

/// The control nodes, and a watch of the Nodes.
struct Fleet {
    controls: Vec<Control>,
    /// An administrator's client that fails over.
    client: Client,
    readiness: watch::Sender<Readiness>,
    _watch: JoinSet<()>,
}

#[derive(Default)]
struct Readiness {
    /// The Nodes that are Ready and have a Pod range.
    ready: BTreeSet<String>,
    /// The Nodes that have left `ready` since the last report.
    lapsed: BTreeSet<String>,
}

/// The start of a phase, with the processor time of each process ID at that moment.
struct Phase {
    begun: Instant,
    cpu: BTreeMap<u32, Duration>,
}

impl Fleet {
    async fn start() -> anyhow::Result<Self> {
        let dir = bench_dir()?;
        let mut controls = vec![Control::start_with(&dir, &["--name", "m0"].map(OsStr::new))?];
        for name in ["m1", "m2"] {
            let token = controls[0].dhow(&["token", "create", "--control"])?;
            let flags = ["--name", name, "--join", controls[0].url(), "--token", &token].map(OsStr::new);
            controls.push(Control::start_with(&dir, &flags)?);
        }
        let client = client_of(&controls)?;
        let readiness = watch::Sender::new(Readiness::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(watch_nodes(client.clone(), readiness.clone()));
        Ok(Self { controls, client, readiness, _watch: tasks })
    }

    /// Waits until all running control nodes vote, and returns the position of the leader.
    async fn leader(&self) -> anyhow::Result<usize> {
        let attempt = async || {
            let response = self.client.get("/dhow/v1/members").await.ok()?;
            let members = response["members"].as_array()?;
            let role = |control: &Control| members.iter().find(|m| m["address"] == control.url())?["role"].as_str();
            let roles: Vec<&str> = self.controls.iter().map(role).collect::<Option<_>>()?;
            let all_vote = roles.iter().all(|role| ["leader", "voter"].contains(role));
            roles.iter().position(|role| *role == "leader").filter(|_| all_vote)
        };
        let found = async {
            loop {
                match attempt().await {
                    Some(leader) => return leader,
                    None => sleep(RETRY).await,
                }
            }
        };
        timeout(TIMEOUT, found).await.context("waiting for a leader and its voters")
    }

    /// Returns the time of the first accepted write. Attempts overlap, because one may wait for the dead leader.
    async fn first_write(&self) -> anyhow::Result<Option<Instant>> {
        let clients: Vec<Client> = self.controls.chunks(1).map(client_of).collect::<anyhow::Result<_>>()?;
        let (deadline, mut attempts) = (Instant::now() + TIMEOUT, JoinSet::new());
        for client in clients.into_iter().cycle().take_while(|_| Instant::now() < deadline) {
            attempts.spawn(async move {
                let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "probe-"}});
                client.create("/api/v1/namespaces/default/configmaps", &object).await.ok().map(|_| Instant::now())
            });
            sleep(RETRY).await;
            if let Some(at) = std::iter::from_fn(|| attempts.try_join_next()).flatten().flatten().min() {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    fn begin_phase(&self) -> anyhow::Result<Phase> {
        Ok(Phase { cpu: self.processor_times()?, begun: Instant::now() })
    }

    fn processor_times(&self) -> anyhow::Result<BTreeMap<u32, Duration>> {
        let pids = self.controls.iter().map(Control::pid).chain([std::process::id()]);
        pids.map(|pid| Ok((pid, cpu(pid)?))).collect()
    }

    /// Prints the state of the Nodes, and the resources that each process has used in a phase.
    async fn report(&self, title: &str, phase: Phase) -> anyhow::Result<()> {
        let (length, times) = (phase.begun.elapsed().as_secs_f64(), self.processor_times()?);
        let usage = |pid: u32| {
            let Resident { now, peak, .. } = Resident::of(pid)?;
            let used = times[&pid].saturating_sub(phase.cpu[&pid]).as_secs_f64();
            anyhow::Ok(format!("{now:.0} MB resident (peak {peak:.0} MB), {used:.2} s of processor time"))
        };
        self.readiness.send_modify(|Readiness { ready, lapsed }| {
            let nodes = format!("{} Nodes Ready, {} turned NotReady", ready.len(), std::mem::take(lapsed).len());
            figure(&format!("{title}, {length:.0} s"), nodes);
        });
        let leader = self.leader().await?;
        for (position, control) in self.controls.iter().enumerate() {
            let role = if position == leader { "leader" } else { "follower" };
            figure(&format!("  {role}"), format!("{}; {}", usage(control.pid())?, connections(control).await?));
        }
        figure("  this program, with the agents", usage(std::process::id())?);
        Ok(())
    }
}

/// Returns an administrator's client that calls only these control nodes.
fn client_of(controls: &[Control]) -> anyhow::Result<Client> {
    let mut config = Config::from_kubeconfig(&controls[0].kubeconfig())?;
    controls[0].url().clone_into(&mut config.server);
    config.others = controls[1..].iter().map(|control| control.url().to_owned()).collect();
    Ok(Client::new(config)?)
}

/// Uses a watch, because polling would miss a Node that is NotReady only briefly.
async fn watch_nodes(client: Client, readiness: watch::Sender<Readiness>) {
    let mut nodes = Summary::watch(&client, "/api/v1/nodes");
    loop {
        for node in Summary::present(nodes.next().await) {
            readiness.send_modify(|Readiness { ready, lapsed }| {
                if node.is_ready() && node.has_pod_range() {
                    ready.insert(node.name().to_owned());
                } else {
                    lapsed.extend(ready.take(node.name()));
                }
            });
        }
    }
}

/// Describes a control node's links and watches, which show how the agents are spread.
async fn connections(control: &Control) -> anyhow::Result<String> {
    let client = client_of(std::slice::from_ref(control))?;
    let page = timeout(TIMEOUT, client.request(Method::GET, "/metrics", "text/plain", None)).await;
    let page = page.context("reading the metrics")??.body;
    let page = String::from_utf8_lossy(&page);
    let gauge = |name: &str| page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap_or("?");
    Ok(format!("{} links, {} watches", gauge("dhow_relay_nodes"), gauge("dhow_api_watches")))
}

fn seconds(time: Option<Duration>) -> String {
    time.map_or_else(|| "timed out".to_owned(), |time| format!("{:.2} s", time.as_secs_f64()))
}
