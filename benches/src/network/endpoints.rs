//! Measures the memory of an agent with 10,000 Services and 100,000 endpoints, and how fast it applies a change to one.

use super::{NODES, Nodes, SERVER, TIMEOUT};
use crate::cluster::post;
use crate::control::Resident;
use crate::figure;
use anyhow::{Context as _, bail};
use dhow_client::Client;
use serde_json::{Value as Tree, json};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const SERVICES: u32 = 10_000;
const ENDPOINTS_EACH: u32 = 10;
/// The address of the first endpoint, in a part of the pods' range that no node here has.
const FIRST: Ipv4Addr = Ipv4Addr::new(10, 100, 0, 0);
/// The endpoints are on so many other nodes.
const OTHERS: u32 = 100;
const CHANGES: usize = 60;
/// Objects are created by so many at a time.
const CALLERS: usize = 32;
/// How long an agent is left alone before its memory is read.
const SETTLE: Duration = Duration::from_secs(8);

const SERVICE_PATH: &str = "/api/v1/namespaces/default/services";
const SLICE_PATH: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
/// The Service that changes.
const MOVING: &str = "moving";

pub(crate) async fn measure() -> anyhow::Result<()> {
    let mut nodes = Nodes::single()?;
    nodes.push(SERVER.0, SERVER.1)?;
    let mut moving = Moving::start(&nodes).await?;
    moving.turn(&nodes.client).await?;
    figure("an agent with a few Services, resident", Resident::of(nodes.agents[0].pid())?);
    create_all(&nodes.client).await?;
    let mut times = Vec::new();
    for _ in 0..CHANGES {
        times.push(moving.turn(&nodes.client).await?.as_secs_f64() * 1e3);
    }
    times.sort_unstable_by(f64::total_cmp);
    let [half, most] = [times[CHANGES / 2], times[CHANGES * 99 / 100]];
    let all = format!("{SERVICES} Services with {} endpoints", SERVICES * ENDPOINTS_EACH);
    figure(&format!("{all}: time for a node to apply a change"), format!("{half:.1} ms, p99 {most:.1} ms"));
    tokio::time::sleep(SETTLE).await;
    figure("  the agent that watched their creation, resident", Resident::of(nodes.agents[0].pid())?);
    let agent = nodes.agents.remove(0);
    let (agent, ()) = agent.around(&nodes.control, NODES[0], async { Ok(()) }).await?;
    tokio::time::sleep(SETTLE).await;
    figure("  an agent that started afterwards, resident", Resident::of(agent.pid())?);
    Ok(())
}

/// A Service that leads to one of two pods, and then to the other.
struct Moving {
    /// Names and addresses.
    pods: Vec<(&'static str, String)>,
    turns: usize,
    port: u16,
}

impl Moving {
    async fn start(nodes: &Nodes) -> anyhow::Result<Self> {
        let mut pods = Vec::new();
        for name in ["one", "two"] {
            let container = json!({"name": "hello", "image": SERVER.1, "ports": [{"containerPort": 8080}]});
            pods.push((name, nodes.serve(name, NODES[0], json!({}), container).await?));
        }
        let mut service = service(MOVING);
        service["spec"]["type"] = json!("NodePort");
        post(&nodes.client, SERVICE_PATH, &service).await?;
        post(&nodes.client, SLICE_PATH, &slice(MOVING, &[])).await?;
        let service = nodes.client.get(&format!("{SERVICE_PATH}/{MOVING}")).await?;
        let port = service["spec"]["ports"][0]["nodePort"].as_u64().context("the service has a node port")?;
        Ok(Self { pods, turns: 0, port: u16::try_from(port)? })
    }

    /// Gives the Service the other endpoint. Returns how long it took from then until that one answered.
    async fn turn(&mut self, client: &Client) -> anyhow::Result<Duration> {
        self.turns += 1;
        let (name, ip) = &self.pods[self.turns % self.pods.len()];
        let slice = slice(MOVING, &[endpoint(ip, NODES[0], name)]);
        let (begun, expected) = (Instant::now(), format!("Hello from {name},"));
        client.update(&format!("{SLICE_PATH}/{MOVING}"), &slice).await?;
        while !self.answer().await.is_ok_and(|answer| answer.contains(&expected)) {
            if begun.elapsed() > TIMEOUT {
                bail!("the node did not apply a change within {TIMEOUT:?}");
            }
        }
        Ok(begun.elapsed())
    }

    /// Asks the Service over a new connection.
    async fn answer(&self) -> std::io::Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: load\r\nConnection: close\r\n\r\n").await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer)
    }
}

async fn create_all(client: &Client) -> anyhow::Result<()> {
    let next = Arc::new(AtomicU32::new(0));
    let mut callers = JoinSet::new();
    for _ in 0..CALLERS {
        let (client, next) = (client.clone(), next.clone());
        callers.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= SERVICES {
                    return anyhow::Ok(());
                }
                let name = format!("service-{number}");
                let endpoints = (0..ENDPOINTS_EACH).map(|one| {
                    let at = number * ENDPOINTS_EACH + one;
                    let ip = Ipv4Addr::from_bits(FIRST.to_bits() + at);
                    endpoint(&ip.to_string(), &format!("node-{}", at % OTHERS), &format!("{name}-5d8f7c9b4-{one:05}"))
                });
                post(&client, SERVICE_PATH, &service(&name)).await?;
                post(&client, SLICE_PATH, &slice(&name, &endpoints.collect::<Vec<_>>())).await?;
            }
        });
    }
    while let Some(ended) = callers.join_next().await {
        ended??;
    }
    Ok(())
}

/// One without a selector: its endpoints are set here.
fn service(name: &str) -> Tree {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"ports": [{"name": "http", "port": 80, "targetPort": 8080}]},
    })
}

/// As the controller of EndpointSlices writes it.
fn slice(service: &str, endpoints: &[Tree]) -> Tree {
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {
            "name": service,
            "labels": {"kubernetes.io/service-name": service, "endpointslice.kubernetes.io/managed-by": "benches"},
        },
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
        "endpoints": endpoints,
    })
}

fn endpoint(ip: &str, node: &str, pod: &str) -> Tree {
    json!({
        "addresses": [ip], "nodeName": node, "conditions": {"ready": true, "serving": true, "terminating": false},
        "targetRef": {
            "kind": "Pod", "namespace": "default", "name": pod, "uid": "6f9619ff-8b86-4d01-b42d-00cf4fc964ff",
        },
    })
}
