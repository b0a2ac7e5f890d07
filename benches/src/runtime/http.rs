//! Deploys HTTP handlers, starts `wasmtime serve` as their peer, and loads both with `wrk`.

use crate::cluster::{Cluster, post, root};
use anyhow::{Context as _, bail, ensure};
use dhow_testing::Process;
use serde_json::{Value as Tree, json};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub(super) const COMPONENT: &str = "samples/hello-http/hello-http.wasm";

/// Makes a Deployment with limits behind a node port, and gives the port once something listens there.
pub(super) async fn deploy(cluster: &Cluster, name: &str, annotations: Tree) -> anyhow::Result<u16> {
    deploy_image(cluster, name, ("hello-http:1.0", "64Mi"), annotations).await
}

/// The same for another image, with its memory limit.
pub(super) async fn deploy_image(
    cluster: &Cluster,
    name: &str,
    (image, memory): (&str, &str),
    annotations: Tree,
) -> anyhow::Result<u16> {
    // The limits are on, and not reached: the load has the other core. Without requests, they would be as large.
    let container = json!({
        "name": "hello", "image": image, "ports": [{"containerPort": 8080}],
        "resources": {"limits": {"cpu": "2", "memory": memory}, "requests": {"cpu": "10m", "memory": "64Mi"}},
    });
    deploy_container(cluster, name, annotations, container).await
}

/// The same for any container that listens on port 8080.
pub(super) async fn deploy_container(
    cluster: &Cluster,
    name: &str,
    annotations: Tree,
    container: Tree,
) -> anyhow::Result<u16> {
    let client = cluster.client()?;
    let labels = json!({"app": name});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": 2, "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels, "annotations": annotations}, "spec": {"containers": [container]},
            },
        },
    });
    post(&client, "/apis/apps/v1/namespaces/default/deployments", &deployment).await?;
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"type": "NodePort", "selector": labels, "ports": [{"port": 80, "targetPort": 8080}]},
    });
    post(&client, "/api/v1/namespaces/default/services", &service).await?;
    cluster.dhow(&["rollout", "status", &format!("deployment/{name}")])?;
    let service = client.get(&format!("/api/v1/namespaces/default/services/{name}")).await?;
    let port = service["spec"]["ports"][0]["nodePort"].as_u64().context("the service has a node port")?;
    let port = u16::try_from(port)?;
    answering(port)?;
    Ok(port)
}

/// A `wasmtime serve` of the same component.
pub(super) struct Peer {
    process: Process,
    pub(super) port: u16,
}

impl Peer {
    pub(super) fn start(program: &str, settings: &[&str], component: &Path) -> anyhow::Result<Self> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let process = Command::new(program)
            .args(["serve", "-Scli", "--addr", &format!("127.0.0.1:{port}")])
            .args(settings)
            .arg(component)
            .current_dir(root())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .with_context(|| format!("starting `{program} serve`"))?;
        let peer = Self { process: process.into(), port };
        answering(port)?;
        Ok(peer)
    }

    pub(super) fn pid(&self) -> u32 {
        self.process.id()
    }
}

pub(super) fn runs(program: &str, argument: &str) -> bool {
    Command::new(program).arg(argument).stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
}

/// Waits until something listens. The peer compiles its component first.
fn answering(port: u16) -> anyhow::Result<()> {
    let start = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        if start.elapsed() > super::TIMEOUT {
            bail!("nothing is listening on port {port}");
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

pub(super) fn wrk(port: u16, seconds: u32) -> anyhow::Result<Load> {
    wrk_with(port, 32, seconds)
}

/// The same with any number of connections.
pub(super) fn wrk_with(port: u16, connections: u32, seconds: u32) -> anyhow::Result<Load> {
    let output = Command::new("wrk")
        .args(["-t1", &format!("-c{connections}"), "--latency", &format!("-d{seconds}s")])
        .arg(format!("http://127.0.0.1:{port}/"))
        .output()
        .context("running wrk")?;
    let text = String::from_utf8_lossy(&output.stdout);
    // The rate includes such responses.
    ensure!(!text.contains("Non-2xx"), "the server responded with errors:\n{text}");
    if text.contains("Socket errors") {
        println!("note: wrk saw errors:\n{text}");
    }
    Load::read(&text).with_context(|| format!("wrk said:\n{text}"))
}

/// What `wrk` has found.
pub(super) struct Load {
    /// Requests a second.
    pub(super) rate: f64,
    pub(super) p99_ms: f64,
}

impl Load {
    fn read(text: &str) -> Option<Self> {
        let behind = |word: &str| text.lines().find_map(|line| Some(line.trim().strip_prefix(word)?.trim()));
        let p99 = behind("99%")?;
        let in_unit = |(unit, ms): (&str, f64)| Some(p99.strip_suffix(unit)?.parse::<f64>().ok()? * ms);
        let p99_ms = [("us", 0.001), ("ms", 1.0), ("s", 1000.0)].into_iter().find_map(in_unit)?;
        Some(Self { rate: behind("Requests/sec:")?.parse().ok()?, p99_ms })
    }
}
