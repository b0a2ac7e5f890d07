//! Benchmarks the built `dhow` binary and prints figures and ratios. Nothing here passes or fails.
//!
//! `cargo run --profile dist -p dhow-benches -- all` runs every benchmark whose tools are installed. Build `dhow` with
//! the same profile first. Each benchmark is one file, whose first comment lists any other prerequisites.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

mod address_space;
mod api;
mod apps;
mod cgroup;
mod chain;
mod cluster;
mod commits;
mod control;
mod dashboard;
mod flash;
mod fleet;
mod heap;
mod install;
mod key_value;
mod kubernetes;
mod namespace;
mod network;
mod offline;
mod outage;
mod pods;
mod programs;
mod reconnect;
mod runtime;
mod small_agent;
mod startup;
mod store;
mod templates;
mod traffic;
mod usage;
mod volumes;
mod waves;
mod workloads;

use clap::{Parser, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

#[global_allocator]
static ALLOCATOR: dhow_node::Allocator<heap::Counting> = dhow_node::Allocator(heap::Counting);

#[derive(Parser)]
struct Args {
    /// The benchmark to run
    #[arg(default_value = "all")]
    what: What,
    /// Number of single-Pod Deployments for `latency` [default: 100], of rounds per case for `outage` [default: 3], of
    /// starts for `offline` [default: 5], of saves for `reload` [default: 20], or of rounds for `network`, `apps`,
    /// `update`, `sockets` and `dormant` [default: 5], or of `power-cuts` [default: 500]
    #[arg(long)]
    rounds: Option<usize>,
    /// For `links`, `services` and `chain`: runs only these cases and paths, such as `kept,same,other`
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// For `fleet`, `reconnect`, `traffic` and `waves`: number of simulated agents
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..=4000))]
    agents: u16,
    /// For `chain`: number of real agents
    #[arg(long, default_value_t = 500)]
    devices: usize,
    /// Number of replicas in the large Deployment [default: 1000; 10000 for `workloads`, `dashboard` and `status`]
    #[arg(long)]
    replicas: Option<u32>,
    /// For `workloads`: number of simulated nodes
    #[arg(long, default_value_t = 5000)]
    nodes: usize,
    /// For `workloads`: number of Pods created individually [default: 50000]. For `dormant`: number of Pods [default:
    /// 100000]
    #[arg(long)]
    pods: Option<usize>,
    /// For `dormant`: number of different programs [default: 1, then 1000]. For `apps`: the same [default: 100]
    #[arg(long)]
    programs: Option<usize>,
    /// For `workloads`: number of Jobs
    #[arg(long, default_value_t = 1000)]
    jobs: usize,
    /// Duration of each rate measurement, in seconds
    #[arg(long, default_value_t = 5)]
    seconds: u32,
    /// For `store`: compares with etcd only at this many callers, and measures nothing else
    #[arg(long)]
    callers: Option<usize>,
    /// For `store`: compares with etcd only with this many members, and measures nothing else. For `traffic`: number
    /// of control nodes [default: 3]
    #[arg(long)]
    members: Option<usize>,
    /// For `traffic`, `idle-link` and `gateway`: how long the idle device is observed
    #[arg(long, default_value_t = 1250, value_parser = clap::value_parser!(u32).range(1..))]
    idle_seconds: u32,
    /// For `gateway`: the language of the template
    #[arg(long, default_value = "rust", value_parser = ["rust", "go"])]
    lang: String,
    /// For `api`: divides the object counts by this, for a quick trial
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    divisor: u32,
    /// For `update` and `gateway`: the agent that is installed on the device [default: `dhow` beside this program]. For `commits` and `sockets`: another
    /// binary to compare with
    #[arg(long, value_name = "FILE")]
    agent_binary: Option<PathBuf>,
    /// For `update`: a later version of the same variant [default: a copy with another version string]
    #[arg(long, value_name = "FILE")]
    next_agent_binary: Option<PathBuf>,
    /// For `update` and `waves`: the `trialSeconds` of the rollout
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u64).range(5..=300))]
    trial_seconds: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum What {
    All,
    /// Time from an empty data directory to ready, and resident memory when idle
    Startup,
    /// Time from the start of the install script to the first answer of the sample
    Install,
    /// Time from an accepted apply to a Ready pod
    Latency,
    /// Time until a large Deployment is Ready, and memory per pod
    Replicas,
    /// Part of `runtime`: requests per second through a NodePort, compared with `wasmtime serve`
    Http,
    /// Part of `runtime`: handlers in Rust, JavaScript and Python, compared with `wasmtime serve`
    Languages,
    /// Part of `runtime`: processor time from a changed JavaScript component to its first response
    Change,
    /// Time from saving a file under `dhow dev` to the new response, for Rust and JavaScript
    Reload,
    /// The agent's size, HTTP, ten thousand idle programs, CPU limits, termination of spinning programs
    Runtime,
    /// Requests per second through an Ingress, compared with `nginx` and `traefik`
    Ingress,
    /// Processor time of a request to an axum server and a Go server, compared with their native builds
    Sockets,
    /// Requests per second with one PostgreSQL query each, and the logins that they cause
    Postgres,
    /// A request that opens a key-value store on a claim and reads one key, with 3 and with 100,000 keys
    KeyValue,
    /// Part of `runtime`: SQLite point queries from a guest, compared with `rusqlite`
    Sqlite,
    /// Part of `runtime`: ten thousand idle programs
    Density,
    /// 100,000 idle HTTP Pods on one node: memory on the agent and the control node, and the first request to one
    Dormant,
    /// Part of `runtime`: CPU limits, termination of spinning programs
    Limits,
    /// Part of `runtime`: latency of an HTTP container next to endless loops and log floods
    Neighbours,
    /// Part of `runtime`: how containers share processors by their CPU requests
    Weights,
    /// 100 different applications, idle and under light load, compared with `wasmtime serve` and Kubernetes
    Apps,
    /// The Hono and Flask templates beside workerd and gunicorn, and 100,000 mixed requests to reused instances
    Templates,
    /// Runs `links`, `services`, `streams`, `relay` and `endpoints`
    Network,
    /// Part of `network`: HTTP to another node, compared with one node and with hyper and nginx proxies with mutual TLS
    Links,
    /// A proxy that `links` starts
    #[value(hide = true)]
    Sidecar,
    /// Part of `network`: HTTP between pods, directly, through a Service and through an HTTPRoute
    Services,
    /// Part of `network`: throughput of a stream between two nodes, compared with tokio with rustls
    Streams,
    /// Part of `network`: a stream and HTTP between two nodes, directly, relayed by a control node, and without UDP
    Relay,
    /// Part of `network`: an agent with 10,000 Services
    Endpoints,
    /// Durable writes, reads and lists of the replicated store, compared with etcd
    Store,
    /// Requests, lists, watches, custom objects and memory, compared with `kube-apiserver`
    Api,
    /// Part of `api`: lists in protobuf and JSON
    Lists,
    /// Part of `store`: memory of a control node with 10,000 pods on 100 nodes
    Nodes,
    /// Part of `store`: acknowledged writes after power cuts
    Power,
    /// Scheduler and controllers on thousands of simulated nodes, compared with Kubernetes
    Workloads,
    /// Time until new Pods run when the agents' control node is cut off or out of disk
    Outage,
    /// Time from an agent's start without a control node to the first answer of its Ingress
    Offline,
    /// Bytes for a 6 MB image on a link that is up 30 s of every 110 s; takes about 5 minutes
    Download,
    /// Time from a device's failover to a modem until its logs work
    Failover,
    /// Bytes of an idle device after one call across its uplink
    IdleLink,
    /// Bytes that an agent writes to its disk for a rollout, while idle and while offline; takes 11 minutes
    Flash,
    /// A device with the template `gateway`: readings a second on one core, memory, and idle traffic and writes
    Gateway,
    /// Simulated agents join three control nodes and survive a change of leader; memory and processor time
    Fleet,
    /// Latency of a write while the simulated devices of many Sites reconnect at once
    Reconnect,
    /// The web dashboard in Chromium, with 10,000 Pods and during a rollout
    Dashboard,
    /// The time of `dhow status` with 10,000 Pods
    Status,
    /// Replicated volumes beside `local`: SQLite commits and reads, failover, and the bytes copied after a restart
    Volumes,
    /// SQLite's commits: their rate, and the bytes written to the device for each
    Commits,
    /// Confirmed commits that are lost in power cuts, on ext4 and XFS
    PowerCuts,
    /// Memory of the agent without a compiler, with ten HTTP Pods in a cgroup of 64 MB
    SmallAgent,
    /// Commands on an agent with 512 GiB of address space
    AddressSpace,
    /// Bytes of an idle device among simulated nodes, with and without Sites
    Traffic,
    /// Bytes and outage of one agent's update, and the time to take a bad version back; takes about 5 minutes
    Update,
    /// Time to update simulated agents in Sites of ten, and the spread of a version that fails late
    Waves,
    /// Real agents join from one image, return after a restart, and get a release through closing times
    Chain,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let size = api::Size { length: Duration::from_secs(args.seconds.into()), divisor: args.divisor };
    let (rounds, seconds) = (args.rounds.unwrap_or(5).max(1), args.seconds.max(1));
    let network = network::Options { seconds, rounds, only: &args.only };
    let wants = |what: What| args.what == What::All || args.what == what;
    if wants(What::Startup) {
        startup::measure().await?;
    }
    if wants(What::Install) {
        install::measure(rounds)?;
    }
    if wants(What::Latency) {
        pods::latency(args.rounds.unwrap_or(100)).await?;
    }
    if wants(What::Replicas) {
        pods::replicas(args.replicas.unwrap_or(1000)).await?;
    }
    match args.what {
        What::Http => runtime::http(args.seconds).await?,
        What::All | What::Ingress => runtime::ingress(args.seconds).await?,
        What::Languages => runtime::languages(args.seconds).await?,
        What::Change => runtime::change().await?,
        What::Sqlite => runtime::sqlite(args.seconds).await?,
        What::Density => runtime::density().await?,
        What::Limits => runtime::limits().await?,
        What::Neighbours => runtime::neighbours().await?,
        What::Weights => runtime::weights().await?,
        What::Links => network::links(network).await?,
        What::Sidecar => network::sidecar()?,
        What::Services => network::services(network).await?,
        What::Streams => network::streams(network).await?,
        What::Relay => network::relay(network).await?,
        What::Endpoints => network::endpoints().await?,
        What::Lists => api::lists(size).await?,
        What::Nodes => store::nodes().await?,
        What::Power => store::power().await?,
        _ => {}
    }
    if wants(What::Runtime) {
        runtime::measure(args.seconds).await?;
    }
    if wants(What::Dormant) {
        runtime::dormant(args.pods.unwrap_or(100_000), args.programs, rounds).await?;
    }
    if wants(What::Reload) {
        runtime::reload(args.rounds.unwrap_or(20).max(1))?;
    }
    if wants(What::Sockets) {
        runtime::sockets(rounds, seconds, args.agent_binary.clone()).await?;
    }
    if wants(What::Postgres) {
        runtime::postgres(args.seconds).await?;
    }
    if wants(What::KeyValue) {
        key_value::measure(seconds).await?;
    }
    if wants(What::Network) {
        network::measure(network).await?;
    }
    if wants(What::Apps) {
        apps::measure(apps::Size { apps: args.programs.unwrap_or(100).max(1), rounds, seconds }).await?;
    }
    if wants(What::Templates) {
        templates::measure(rounds, seconds)?;
    }
    if wants(What::Store) {
        store::measure(args.seconds, (args.members, args.callers)).await?;
    }
    if wants(What::Api) {
        api::measure(size).await?;
    }
    if wants(What::Workloads) {
        let replicas = args.replicas.unwrap_or(10_000) as usize;
        let counts =
            workloads::Counts { nodes: args.nodes, pods: args.pods.unwrap_or(50_000), replicas, jobs: args.jobs };
        workloads::measure(counts).await?;
    }
    if wants(What::Outage) {
        outage::measure(args.rounds.unwrap_or(3))?;
    }
    if wants(What::Offline) {
        offline::measure(args.rounds.unwrap_or(5))?;
    }
    if wants(What::Download) {
        traffic::download::measure().await?;
    }
    if wants(What::Failover) {
        traffic::uplinks::failover().await?;
    }
    if wants(What::IdleLink) {
        traffic::uplinks::idle_link(args.idle_seconds).await?;
    }
    if wants(What::Flash) {
        flash::measure()?;
    }
    if wants(What::Gateway) {
        let (language, agent) = (args.lang.clone(), args.agent_binary.clone());
        let options = traffic::gateway::Options { language, agent, load_s: seconds, idle_s: args.idle_seconds };
        traffic::gateway::measure(options).await?;
    }
    if wants(What::Fleet) {
        fleet::measure(args.agents.into()).await?;
    }
    if wants(What::Reconnect) {
        reconnect::measure(args.agents.into()).await?;
    }
    if wants(What::Status) {
        pods::status(args.replicas.unwrap_or(10_000)).await?;
    }
    if wants(What::Dashboard) {
        dashboard::measure(args.replicas.unwrap_or(10_000))?;
    }
    if wants(What::Volumes) {
        volumes::measure(args.seconds).await?;
    }
    if wants(What::Commits) {
        commits::measure(args.seconds, args.agent_binary.clone())?;
    }
    if wants(What::PowerCuts) {
        commits::cut_power(args.rounds.unwrap_or(500))?;
    }
    if wants(What::Traffic) {
        let members = args.members.unwrap_or(3);
        traffic::measure(traffic::Size { agents: args.agents.into(), members, idle_s: args.idle_seconds }).await?;
    }
    if wants(What::AddressSpace) {
        address_space::measure().await?;
    }
    if wants(What::Update) {
        let (agent, next_agent) = (args.agent_binary.as_deref(), args.next_agent_binary.as_deref());
        traffic::update::measure(traffic::update::Options {
            agent,
            next_agent,
            trial_seconds: args.trial_seconds,
            rounds,
        })
        .await?;
    }
    if wants(What::Waves) {
        waves::late_failures(args.agents.into())?;
        waves::measure(args.agents.into(), args.trial_seconds).await?;
    }
    if wants(What::Chain) {
        chain::measure(args.devices, &args.only).await?;
    }
    if wants(What::SmallAgent) {
        small_agent::measure().await?;
    }
    Ok(())
}

/// Prints one figure as a row of two columns.
pub(crate) fn figure(name: &str, value: impl std::fmt::Display) {
    println!("{name:<58} {value}");
}
