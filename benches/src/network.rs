//! Measures the link between nodes beside other transports. The nodes are real processes on one machine.

mod http;
mod hyper_sidecar;
mod load;
mod paths;
mod sidecars;

use crate::cluster::{post, root};
use crate::control::{Agent, Control};
use crate::runtime::median;
use anyhow::{Context as _, bail};
use dhow_client::Client;
use serde_json::{Value as Tree, json};
use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

pub(crate) use http::{Options, links};
pub(crate) use hyper_sidecar::run as sidecar;

/// The nodes of these measurements. `dhow up` gives its node the first name.
const NODES: [&str; 2] = ["dhow-1", "there"];
/// The file and image of the load generator.
const LOAD: (&str, &str) = ("benches/guests/load.wasm", "load:1.0");
/// The file and image of the HTTP server.
const SERVER: (&str, &str) = ("samples/hello-http/hello-http.wasm", "hello-http:1.0");
/// Keeps the nodes from evicting Pods on a machine whose disk is nearly full.
pub(crate) const NO_EVICTION: &str = "--eviction-hard=memory.available<1Mi";
/// When waiting for a pod is given up.
const TIMEOUT: Duration = Duration::from_secs(60);
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Returns a loopback address that belongs to this process, so that no other node on the machine has its node ports.
pub(crate) fn node_ip(number: u8) -> Ipv4Addr {
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high | 0x80, low, number)
}

/// Starts `dhow up` on `node_ip(1)`. Its Pods may reach these ports of `127.0.0.1`.
pub(crate) fn up(parent: &Path, loopback_ports: &[u16]) -> anyhow::Result<Control> {
    let mut flags = vec!["--bind".to_owned(), format!("{}:0", node_ip(1)), NO_EVICTION.to_owned()];
    flags.extend(loopback_ports.iter().map(|port| format!("--allow-loopback-port={port}")));
    Control::up(parent, &flags.iter().map(OsStr::new).collect::<Vec<_>>())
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
    /// Starts both nodes, and pushes [`LOAD`]. The first node is `dhow up`, because only its Pods can be allowed to
    /// reach `loopback_ports`.
    fn pair(loopback_ports: &[u16]) -> anyhow::Result<Self> {
        let dir = tempfile::tempdir().context("creating a data directory")?;
        let control = up(dir.path(), loopback_ports)?;
        let flags = [&format!("--node-ip={}", node_ip(2)), NO_EVICTION];
        let agents = vec![Agent::start_with(&control, NODES[1], dir.path(), &flags)?];
        let nodes = Self { agents, client: control.client()?, control, _dir: dir };
        nodes.push(LOAD.0, LOAD.1)?;
        Ok(nodes)
    }

    fn pids(&self) -> Vec<u32> {
        self.agents.iter().map(Agent::pid).chain([self.control.pid()]).collect()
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

    async fn delete(&self, name: &str) -> anyhow::Result<()> {
        self.client.delete(&format!("{PODS}/{name}"), Some(&json!({"gracePeriodSeconds": 0}))).await?;
        Ok(())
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

/// Publishes a container's port 8080 on the machine's loopback address.
fn host_port(port: u16) -> Tree {
    json!({"containerPort": 8080, "hostIP": "127.0.0.1", "hostPort": port})
}
