//! Measures the memory of the agent without a compiler, with ten HTTP Pods, in a cgroup of 64 MB.
//!
//! Needs `cargo build --profile small -p dhow --no-default-features --features services,snapshots` (or
//! `DHOW_SMALL_AGENT`). The limit needs root and the memory controller of cgroup v1; otherwise there is none.

use crate::cgroup::Group;
use crate::cluster::{Sum, post, root, start_node, until};
use crate::control::{Control, Resident};
use crate::figure;
use anyhow::{Context as _, ensure};
use dhow_testing::Dhow;
use serde_json::json;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

const LIMIT_BYTES: u64 = 64_000_000;
const PODS: u64 = 10;
const REQUESTS: usize = 2000;
/// Idle time before the memory is read.
const SETTLE: Duration = Duration::from_secs(15);

pub(crate) async fn measure() -> anyhow::Result<()> {
    let binary = std::env::var_os("DHOW_SMALL_AGENT").map_or_else(|| root().join("target/small/dhow"), PathBuf::from);
    let Ok(file) = fs::metadata(&binary) else {
        println!("SKIPPED: the small agent: build it as in docs/reference/small-devices.md, or set DHOW_SMALL_AGENT");
        return Ok(());
    };
    figure("the small agent's binary", format!("{:.1} MB", file.len() as f64 / 1e6));
    let group = Group::create("memory", ("memory.limit_in_bytes", LIMIT_BYTES))
        .inspect_err(|error| println!("SKIPPED: the memory limit: {error:#}"))
        .ok();
    let dir = tempfile::tempdir()?;
    let control = Control::start(dir.path())?;
    // The shell enters the group first, so that all of the agent's allocations are charged to it.
    let members = group.as_ref().map_or_else(|| "/dev/null".into(), |group| group.0.join("cgroup.procs"));
    let dhow = Dhow::new(&binary).wrapped([members]).wrapped(["sh", "-c", r#"echo $$ >"$0" && exec "$@""#]);
    let agent = start_node(&mut control.agent(&dhow, &dir.path().join("agent"), "small")?)?;

    let port = deploy(&control).await?;
    tokio::time::sleep(SETTLE).await;
    figure("with ten HTTP Pods, resident", Resident::of(agent.id())?);
    (0..REQUESTS).try_for_each(|_| request(port))?;
    figure(&format!("after {REQUESTS} requests, resident"), Resident::of(agent.id())?);
    if let Some(group) = &group {
        let peak: f64 = fs::read_to_string(group.0.join("memory.max_usage_in_bytes"))?.trim().parse()?;
        figure("peak charge to the cgroup of 64 MB", format!("{:.0} MB", peak / 1e6));
    }
    Ok(())
}

/// Starts the Pods behind a Service, and returns its node port.
async fn deploy(control: &Control) -> anyhow::Result<u16> {
    const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
    const SERVICES: &str = "/api/v1/namespaces/default/services";
    control.dhow(&["push", "samples/hello-http/hello-http.wasm", "hello-http:1.0"])?;
    let (client, labels) = (control.client()?, json!({"app": "hello"}));
    let container = json!({"name": "hello", "image": "hello-http:1.0", "readinessProbe": {"httpGet": {"port": 8080}}});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let spec = json!({"replicas": PODS, "selector": {"matchLabels": labels}, "template": template});
    post(&client, DEPLOYMENTS, &json!({"metadata": {"name": "hello"}, "spec": spec})).await?;
    let spec = json!({"type": "NodePort", "selector": labels, "ports": [{"port": 8080}]});
    post(&client, SERVICES, &json!({"metadata": {"name": "hello"}, "spec": spec})).await?;
    let all = Sum { wanted: PODS, patience: Duration::from_secs(120) };
    until(&client, DEPLOYMENTS, all, |deployment| deployment["status"]["readyReplicas"].as_u64().unwrap_or(0)).await?;
    let service = client.get(&format!("{SERVICES}/hello")).await?;
    Ok(service["spec"]["ports"][0]["nodePort"].as_u64().context("the Service has a node port")?.try_into()?)
}

fn request(port: u16) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).context("connecting to the node port")?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response).context("reading a response")?;
    ensure!(response.contains("Hello from"), "unexpected response: {response}");
    Ok(())
}
