//! Benchmarks the built `dhow` binary and prints figures and ratios. Nothing here passes or fails.
//!
//! Build `dhow` with the same profile first. Each benchmark is one file, whose first comment lists any other
//! prerequisites. `cargo xtask release-check` runs them all, and fills `benches/benchmarks.md.in` with their figures.

#![expect(clippy::print_stdout, reason = "a benchmark prints its results")]

mod api;
mod cgroup;
mod chain;
mod cluster;
mod code;
mod control;
mod edges;
mod kubernetes;
mod namespace;
mod network;
mod pods;
mod programs;
mod recovery;
mod runtime;
mod small_agent;
mod startup;
mod store;
mod templates;
mod traffic;
mod usage;
mod volumes;

use clap::{Parser, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// `store` runs a control node in this process.
#[global_allocator]
static ALLOCATOR: dhow_node::Allocator<mimalloc::MiMalloc> = dhow_node::Allocator(mimalloc::MiMalloc);

#[derive(Parser)]
struct Args {
    /// The benchmark to run
    what: What,
    /// Number of rounds for `dormant`, `links`, `sockets` and `templates` [default: 5], of Deployments for `latency`
    /// [default: 100], of kills for `failover` [default: 50], or of edges for `edges` [default: 1000]
    #[arg(long)]
    rounds: Option<usize>,
    /// Duration of each rate measurement, in seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// For `links`, `api`, `chain` and `code`: runs only these cases and paths, such as `kept,same,other`
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// For `traffic`: number of simulated agents
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..=4000))]
    agents: u16,
    /// For `chain`: number of real agents
    #[arg(long, default_value_t = 500)]
    devices: usize,
    /// For `replicas`: number of replicas
    #[arg(long, default_value_t = 1000)]
    replicas: u32,
    /// For `dormant`: number of Pods
    #[arg(long, default_value_t = 100_000)]
    pods: usize,
    /// For `dormant`: number of different programs [default: 1, then 1000]
    #[arg(long)]
    programs: Option<usize>,
    /// For `store`: measures only this many callers
    #[arg(long)]
    callers: Option<usize>,
    /// For `store`: measures only this many members. For `traffic`: number of control nodes [default: 3]
    #[arg(long)]
    members: Option<usize>,
    /// For `traffic`: how long the idle device is observed
    #[arg(long, default_value_t = 1250, value_parser = clap::value_parser!(u32).range(1..))]
    idle_seconds: u32,
    /// For `api`: divides the object counts by this, for a quick trial
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    divisor: u32,
    /// For `sockets`: another binary to compare with. For `chain` and `code`: a small agent for the devices
    #[arg(long, value_name = "FILE")]
    agent_binary: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum What {
    /// Time from an empty data directory to ready, and resident memory when idle
    Startup,
    /// Time from an accepted apply to a Ready pod
    Latency,
    /// Time until a large Deployment is Ready, and memory per pod
    Replicas,
    /// A large program on ten nodes and a device: its first start, the time to compile it, and its traffic
    Code,
    /// Processor time of a request to an axum server and a Go server, compared with their native builds
    Sockets,
    /// An Express server, compared with Node.js
    Express,
    /// A FastAPI server, compared with native uvicorn
    Fastapi,
    /// The Hono and Flask templates, compared with workerd and gunicorn
    Templates,
    /// Handlers in Rust, JavaScript and Python, compared with `wasmtime serve`
    Languages,
    /// Requests per second through an Ingress, compared with `nginx` and `traefik`
    Ingress,
    /// HTTP to another node, compared with one node and with hyper and nginx proxies with mutual TLS
    Links,
    /// A proxy that `links` starts
    #[value(hide = true)]
    Sidecar,
    /// Requests, lists, watches, custom objects and memory, compared with `kube-apiserver`
    Api,
    /// Durable writes and reads of the replicated store, compared with etcd
    Store,
    /// Time from the death of the leader of three control nodes to the next write
    Failover,
    /// Time until a Service answers again after the node of its only Pod is lost
    Recovery,
    /// Replicated volumes beside `local`: SQLite commits and reads, failover, and the bytes copied after a restart
    Volumes,
    /// 100,000 idle HTTP Pods on one node: memory on the agent and the control node, and the first request to one
    Dormant,
    /// Real agents join from one image, return after a restart, and get a release through closing times
    Chain,
    /// Bytes of an idle device among simulated nodes, with and without Sites
    Traffic,
    /// Memory of the agent without a compiler, with ten HTTP Pods in a cgroup of 64 MB
    SmallAgent,
    /// Time from an edge on a stand-in GPIO line until a program reacts
    Edges,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let (rounds, seconds) = (|default: usize| args.rounds.unwrap_or(default).max(1), args.seconds);
    match args.what {
        What::Startup => startup::measure().await,
        What::Latency => pods::latency(rounds(100)).await,
        What::Replicas => pods::replicas(args.replicas).await,
        What::Code => code::measure(args.agent_binary.as_deref(), &args.only).await,
        What::Sockets => runtime::sockets(rounds(5), seconds, args.agent_binary.clone()).await,
        What::Express => templates::run("express.py", &[]),
        What::Fastapi => templates::run("fast_api.py", &[]),
        What::Templates => {
            templates::run("measure.py", &[format!("--rounds={}", rounds(5)), format!("--seconds={seconds}")])
        }
        What::Languages => runtime::languages(seconds).await,
        What::Ingress => runtime::ingress(seconds).await,
        What::Links => network::links(network::Options { seconds, rounds: rounds(5), only: &args.only }).await,
        What::Sidecar => network::sidecar(),
        What::Api => {
            api::measure(api::Size { length: Duration::from_secs(seconds.into()), divisor: args.divisor }, &args.only)
                .await
        }
        What::Store => store::measure(seconds, (args.members, args.callers)).await,
        What::Failover => store::failover::measure(rounds(50), &store::bench_dir()?).await,
        What::Recovery => recovery::measure().await,
        What::Volumes => volumes::measure(seconds).await,
        What::Dormant => runtime::dormant(args.pods, args.programs, rounds(5)).await,
        What::Chain => chain::measure(args.devices, args.agent_binary.as_deref(), &args.only).await,
        What::Traffic => {
            let members = args.members.unwrap_or(3);
            traffic::measure(traffic::Size { agents: args.agents.into(), members, idle_s: args.idle_seconds }).await
        }
        What::SmallAgent => small_agent::measure().await,
        What::Edges => edges::measure(rounds(1000)).await,
    }
}

/// Prints one figure as a row of two columns, with at least two spaces between them.
pub(crate) fn figure(name: &str, value: impl std::fmt::Display) {
    println!("{name:<57}  {value}");
}
