//! Measures a stream and HTTP between two agents: over a direct link, relayed by the control node, and relayed over TCP.
//!
//! A firewall rule in a network namespace prevents the direct link, so this needs `unshare`, `ip` and `nft`.

use super::load::{ClientPod, Load};
use super::{LOAD, NO_EVICTION, NODES, Nodes, Options, SERVER, median, node_ip};
use crate::control::{Agent, Control};
use crate::usage::until_compiled;
use crate::{figure, namespace};
use anyhow::{Context as _, ensure};
use dhow_client::Method;
use serde_json::json;
use std::process::Command;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Path {
    Direct,
    Relayed,
    Tcp,
}

pub(crate) async fn measure(options: Options<'_>) -> anyhow::Result<()> {
    if !namespace::is_inside() {
        if Command::new("nft").arg("--version").output().is_err() {
            println!("SKIPPED: `relay` needs `nft`");
            return Ok(());
        }
        return namespace::run_inside("relay", &format!("--seconds {} --rounds {}", options.seconds, options.rounds));
    }
    for (name, path) in [("direct", Path::Direct), ("relayed", Path::Relayed), ("over TCP", Path::Tcp)] {
        let (nodes, is_relayed) = (start(path)?, path != Path::Direct);
        let [stream, requests, latency] = sample(&nodes, options).await?;
        ensure!((relayed_bytes(&nodes).await? > 1e6) == is_relayed, "the link between the agents was not {name}");
        figure(&format!("{name}: a stream"), format!("{:.0} MB/s", stream / 1e6));
        figure(&format!("{name}: HTTP on 32 kept connections"), format!("{requests:.0} requests/s"));
        figure(&format!("{name}: HTTP on one connection, p50"), format!("{latency:.0} µs"));
    }
    Ok(())
}

/// Starts a control node and two agents. For a relayed link, only the control node's port can use UDP.
fn start(path: Path) -> anyhow::Result<Nodes> {
    let dir = tempfile::tempdir().context("creating a data directory")?;
    let control = Control::start(dir.path())?;
    if path == Path::Tcp {
        run(Command::new("nft").arg("insert rule inet relay input meta l4proto udp drop"))?;
    } else if path == Path::Relayed {
        let (_, port) = control.url().rsplit_once(':').context("the control node's URL has no port")?;
        let rules = format!("udp sport {port} accept; udp dport {port} accept; meta l4proto udp drop;");
        let chain = format!("type filter hook input priority filter; {rules}");
        run(Command::new("nft").arg(format!("table inet relay {{ chain input {{ {chain} }}; }}")))?;
    }
    let agent = |(name, number): (&str, u8)| {
        Agent::start_with(&control, name, dir.path(), &[&format!("--node-ip={}", node_ip(number)), NO_EVICTION])
    };
    let agents = NODES.into_iter().zip(1..).map(agent).collect::<anyhow::Result<_>>()?;
    Ok(Nodes { agents, client: control.client()?, control, _dir: dir })
}

/// Returns the medians of a stream's bytes per second, of requests per second, and of one request's microseconds.
async fn sample(nodes: &Nodes, Options { seconds, rounds, .. }: Options<'_>) -> anyhow::Result<[f64; 3]> {
    nodes.push(LOAD.0, LOAD.1)?;
    nodes.push(SERVER.0, SERVER.1)?;
    let client = ClientPod::start(nodes).await?;
    let container = json!({"name": "c", "image": LOAD.1, "args": ["take", "8080"]});
    let sink = nodes.serve("sink", NODES[1], json!({}), container).await? + ":8080";
    let container = json!({"name": "c", "image": SERVER.1, "ports": [{"containerPort": 8080}]});
    let server = nodes.serve("server", NODES[1], json!({"dhow.dev/http-reuse": "128"}), container).await? + ":8080";
    until_compiled(&nodes.pids()).await;
    let load = Load { to: &server, connections: 1, length: Duration::from_secs(seconds.into()), pids: &[] };
    let mut samples = [const { Vec::new() }; 3];
    for _ in 0..rounds {
        samples[0].push(client.run("send", Load { to: &sink, ..load }).await?.rate);
        samples[1].push(client.run("kept", Load { connections: 32, ..load }).await?.rate);
        samples[2].push(client.run("kept", load).await?.p50_us);
    }
    Ok(samples.map(|mut values| median(&mut values)))
}

async fn relayed_bytes(nodes: &Nodes) -> anyhow::Result<f64> {
    let page = nodes.client.request(Method::GET, "/metrics", "text/plain", None).await?.body;
    let parse = |line: &str| line.strip_prefix("dhow_relay_bytes ")?.parse().ok();
    String::from_utf8_lossy(&page).lines().find_map(parse).context("the metric `dhow_relay_bytes` is missing")
}

fn run(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("running {command:?}"))?;
    ensure!(status.success(), "{command:?} exited with {status}");
    Ok(())
}
