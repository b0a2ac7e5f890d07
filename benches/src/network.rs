//! Pod and Service networking: the overhead of a Service and of a hop to another node, and an agent with 10,000
//! Services. The agents are real processes on one machine. Clients and servers are containers, except in the baselines.

mod endpoints;
mod http;
mod streams;

use crate::cluster::{post, root};
use crate::control::{Agent, Control};
use anyhow::{Context as _, bail};
use dhow_client::Client;
use serde_json::{Value as Tree, json};
use std::time::{Duration, Instant};

pub(crate) use endpoints::measure as endpoints;
pub(crate) use http::measure as services;
pub(crate) use streams::measure as streams;

/// The nodes of these measurements.
const NODES: [&str; 2] = ["here", "there"];
/// The program of `guest/`.
const LOAD: (&str, &str) = ("benches/src/network/guest/load.wasm", "load:1.0");
/// Each way is measured this often, in turns, so that a drift of the machine's speed hits all.
const ROUNDS: usize = 3;
/// When waiting for a pod is given up.
const TIMEOUT: Duration = Duration::from_secs(60);
const PODS: &str = "/api/v1/namespaces/default/pods";

pub(crate) async fn measure(seconds: u32) -> anyhow::Result<()> {
    services(seconds).await?;
    streams(seconds).await?;
    endpoints().await
}

/// A control node with agents, each a process.
struct Nodes {
    agents: Vec<Agent>,
    client: Client,
    control: Control,
    /// What there is to remove in the end.
    _dir: tempfile::TempDir,
}

impl Nodes {
    /// Starts so many nodes that know the program [`LOAD`].
    fn start(count: usize) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir().context("creating a data directory")?;
        let control = Control::start(dir.path())?;
        let agents = NODES[..count].iter().map(|name| Agent::start(&control, name, dir.path()));
        let agents = agents.collect::<anyhow::Result<_>>()?;
        let nodes = Self { agents, client: control.client()?, control, _dir: dir };
        nodes.push(LOAD.0, LOAD.1)?;
        Ok(nodes)
    }

    fn push(&self, file: &str, image: &str) -> anyhow::Result<()> {
        self.control
            .dhow(&["push", root().join(file).to_str().context("the path is not valid UTF-8")?, image])
            .map(drop)
    }

    /// Makes a pod on a node, and gives its address once it is ready.
    async fn serve(&self, name: &str, node: &str, annotations: Tree, container: Tree) -> anyhow::Result<String> {
        let mut pod = pod(name, node, container);
        pod["metadata"]["annotations"] = annotations;
        post(&self.client, PODS, &pod).await?;
        let is_ready = |pod: &Tree| {
            let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
            conditions.into_iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        };
        let pod = self.until(name, is_ready).await?;
        Ok(pod["status"]["podIP"].as_str().context("a ready pod has an address")?.to_owned())
    }

    /// Runs the program as a client on the first node, and gives what it did a second.
    async fn rate(&self, args: &[&str]) -> anyhow::Result<f64> {
        let name = "client";
        post(&self.client, PODS, &pod(name, NODES[0], json!({"name": "c", "image": LOAD.1, "args": args}))).await?;
        let pod =
            self.until(name, |pod| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"))).await?;
        let said = self.control.dhow(&["logs", name])?;
        self.client.delete(&format!("{PODS}/{name}"), Some(&json!({"gracePeriodSeconds": 0}))).await?;
        if pod["status"]["phase"] != "Succeeded" {
            bail!("the client `{}` failed: {said}", args.join(" "));
        }
        let (count, nanos) = said.split_once(' ').context("the client did not report a count and a duration")?;
        Ok(count.parse::<f64>()? / nanos.parse::<f64>()? * 1e9)
    }

    /// Looks at a pod until it is as wanted.
    async fn until(&self, name: &str, is_it: impl Fn(&Tree) -> bool) -> anyhow::Result<Tree> {
        const LOOK_EVERY: Duration = Duration::from_millis(20);
        let begun = Instant::now();
        loop {
            let pod = self.client.get(&format!("{PODS}/{name}")).await?;
            if is_it(&pod) {
                return Ok(pod);
            }
            if begun.elapsed() > TIMEOUT {
                bail!("the pod `{name}` did not reach the expected state within {TIMEOUT:?}: {}", pod["status"]);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

fn pod(name: &str, node: &str, container: Tree) -> Tree {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"nodeName": node, "restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [container]},
    })
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
