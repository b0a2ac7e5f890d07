//! Measures replicated volumes beside `local`, with a SQLite guest. Runs one control node and three agents on
//! loopback, which share one disk.

use crate::cluster::post;
use crate::control::{Agent, Control};
use crate::figure;
use crate::recovery::{Loss, answered, ask, figure_of_times};
use crate::runtime::median;
use anyhow::{Context as _, bail};
use dhow_client::{Client, Method};
use serde_json::{Value as Tree, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const ROUNDS: u32 = 5;
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The size of the database during the failovers and the restart, and the data that is added while a copy is down.
const SIZE_MIB: u32 = 200;
const CHANGED_MIB: u32 = 2;

/// A StatefulSet with one claim.
struct Ledger {
    name: &'static str,
    port: u16,
}

struct Bench {
    control: Control,
    client: Client,
    agents: Vec<Agent>,
}

fn ip(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 0, 2 + node as u8)
}

pub(crate) async fn measure(seconds: u32) -> anyhow::Result<()> {
    let dir = tempfile::tempdir().context("creating a data directory")?;
    let control = Control::start(dir.path())?;
    control.dhow(&["push", "tests/guests/ledger.wasm", "ledger:1.0"])?;
    let start = |(at, name)| Agent::start_with(&control, name, dir.path(), &["--node-ip", &ip(at).to_string()]);
    let agents = NODES.into_iter().enumerate().map(start).collect::<anyhow::Result<_>>()?;
    let mut bench = Bench { client: control.client()?, control, agents };
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "three-copies"},
        "provisioner": "dhow.dev/replicated", "volumeBindingMode": "WaitForFirstConsumer", "parameters": {"copies": "3"}});
    post(&bench.client, "/apis/storage.k8s.io/v1/storageclasses", &class).await?;
    let ledgers =
        [bench.deploy("local").await?, bench.deploy("replicated").await?, bench.deploy("three-copies").await?];
    for ledger in &ledgers[1..] {
        bench.settled(ledger).await?;
    }
    for what in ["commits", "reads"] {
        let mut rates = [(); 3].map(|()| Vec::new());
        for _ in 0..ROUNDS {
            for (ledger, rates) in ledgers.iter().zip(&mut rates) {
                rates.push(ledger.call(0, &format!("/{what}/{}", seconds * 1000 / ROUNDS)).await?.parse()?);
            }
        }
        let [local, two, three] = rates.map(|mut rates| median(&mut rates));
        for (copies, rate) in [(2, two), (3, three)] {
            let value = format!("{rate:.0}/s, local {local:.0}/s, ratio {:.2}", rate / local);
            figure(&format!("SQLite {what} with {copies} copies"), value);
        }
    }
    let ledger = &ledgers[1];
    for _ in 0..SIZE_MIB / 10 {
        ledger.call(0, "/fill/10").await?;
    }
    bench.restart_copy(ledger).await?;
    for (loss, what) in [(Loss::Killed, "killed"), (Loss::Silent, "silent")] {
        let mut times = Vec::new();
        for round in 0..ROUNDS {
            let [primary, copy] = bench.settled(ledger).await?;
            let (path, agent) = (format!("/append/{round}"), bench.agents.remove(primary));
            let recovered = answered(ledger.at(copy), &path, Duration::from_millis(500));
            let (agent, took) = loss.during(agent, (&bench.control, NODES[primary]), recovered).await?;
            bench.agents.insert(primary, agent);
            times.push(took);
        }
        figure_of_times(&format!("first commit after the primary's node was {what}"), times);
    }
    Ok(())
}

impl Ledger {
    fn at(&self, node: usize) -> SocketAddr {
        (ip(node), self.port).into()
    }

    async fn call(&self, node: usize, path: &str) -> anyhow::Result<String> {
        let response = ask(self.at(node), path, TIMEOUT).await?;
        // The body is one line, which may be a chunk.
        let body = response.split("\r\n\r\n").nth(1).unwrap_or_default();
        Ok(body.lines().nth(usize::from(response.contains("chunked"))).unwrap_or_default().to_owned())
    }
}

impl Bench {
    async fn deploy(&self, name: &'static str) -> anyhow::Result<Ledger> {
        let (metadata, labels) = (json!({"name": name}), json!({"app": name}));
        let mounts = json!([{"name": "default", "mountPath": "/data"}]);
        let pod = json!({"containers": [{"name": "ledger", "image": "ledger:1.0", "volumeMounts": mounts}]});
        let claim = json!({"metadata": {"name": "default"}, "spec": {
            "storageClassName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "500Mi"}}}});
        let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": {
            "selector": {"matchLabels": labels}, "volumeClaimTemplates": [claim],
            "template": {"metadata": {"labels": labels}, "spec": pod}}});
        post(&self.client, "/apis/apps/v1/namespaces/default/statefulsets", &set).await?;
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata,
            "spec": {"type": "NodePort", "selector": labels, "ports": [{"port": 80, "targetPort": 8080}]}});
        let service = self.client.create("/api/v1/namespaces/default/services", &service).await?;
        let port = service["spec"]["ports"][0]["nodePort"].as_u64().context("the Service has a node port")?;
        let ledger = Ledger { name, port: port.try_into()? };
        answered(ledger.at(0), "/rows", TIMEOUT).await?;
        Ok(ledger)
    }

    /// Waits until all members are in sync and the guest responds, and returns the primary and a copy.
    async fn settled(&self, ledger: &Ledger) -> anyhow::Result<[usize; 2]> {
        let (began, claim) = (Instant::now(), format!("default-{}-0", ledger.name));
        loop {
            let volumes = self.client.get("/api/v1/persistentvolumes").await?;
            let mut volumes = volumes["items"].as_array().into_iter().flatten();
            let volume = volumes.find(|volume| volume["spec"]["claimRef"]["name"] == claim).context("no volume")?;
            let text = volume["metadata"]["annotations"]["dhow.dev/replication"].as_str().context("no record")?;
            let record: Tree = serde_json::from_str(text)?;
            let members = record["members"].as_array().cloned().unwrap_or_default();
            let find = |is_primary: bool| {
                NODES
                    .iter()
                    .position(|node| members.contains(&json!(node)) && (record["primary"] == *node) == is_primary)
            };
            if let (Some(primary), Some(copy), true) = (find(true), find(false), record["inSync"] == record["members"])
            {
                answered(ledger.at(copy), "/rows", TIMEOUT).await?;
                return Ok([primary, copy]);
            }
            if began.elapsed() > TIMEOUT {
                bail!("the volume is still degraded after {TIMEOUT:?}: {record}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills the node of a copy, changes the volume, and counts the bytes with which the copy catches up.
    async fn restart_copy(&mut self, ledger: &Ledger) -> anyhow::Result<()> {
        let [primary, copy] = self.settled(ledger).await?;
        let (before, path) = (self.catch_up_bytes(primary).await?, format!("/fill/{CHANGED_MIB}"));
        let (agent, _) =
            self.agents.remove(copy).around(&self.control, NODES[copy], ledger.call(primary, &path)).await?;
        self.agents.insert(copy, agent);
        let began = Instant::now();
        self.settled(ledger).await?;
        let (took, sent) = (began.elapsed(), self.catch_up_bytes(primary).await? - before);
        let value = format!("{:.1} MiB in {:.1} s", sent / f64::from(1 << 20), took.as_secs_f64());
        figure(&format!("catching up with {CHANGED_MIB} MiB of changes to {SIZE_MIB} MiB"), value);
        Ok(())
    }

    async fn catch_up_bytes(&self, node: usize) -> anyhow::Result<f64> {
        let path = format!("/api/v1/nodes/{}/proxy/metrics", NODES[node]);
        let page = self.client.request(Method::GET, &path, "text/plain", None).await?.body;
        let page = String::from_utf8_lossy(&page);
        let series = page.lines().filter(|line| line.starts_with("dhow_volume_catch_up_bytes"));
        Ok(series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
    }
}
