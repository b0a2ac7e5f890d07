//! Compares the scheduler and controllers with those of Kubernetes: Pods bound per second, a large Deployment, many
//! Jobs and a lost node.
//!
//! Needs `kwok`, and for the comparison `etcd`, `kube-apiserver`, `kube-scheduler` and `kube-controller-manager` (or
//! `KWOK`, `ETCD`, `KUBE_APISERVER`, `KUBE_SCHEDULER` and `KUBE_CONTROLLER_MANAGER`). Reports if they are missing.
//!
//! `kwok` simulates the nodes on the same processors. Creating and binding single Pods needs nothing from the nodes, so
//! `kwok` is paused during that phase for both control planes. It runs for 5 s out of every 20, so that no node is
//! considered lost.

mod deciding;
pub(crate) mod lost;
mod plane;

use crate::cluster::{Sum, post, until};
use crate::control::Control;
use crate::figure;
use crate::kubernetes::program;
use crate::store::bench_dir;
use crate::store::nodes::{NODES, Nodes};
use anyhow::bail;
use dhow_client::{Client, Event};
use plane::{Plane, Side, TIMEOUT, is_ready};
use serde::Deserialize;
use serde_json::{Value as Tree, json};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";

/// Pods of one application, which are to be apart.
const APART: usize = 10;
/// How long a control plane is left alone before its memory is read.
const SETTLE: Duration = Duration::from_secs(5);

/// The cluster that loses a node.
const SMALL: [(&str, usize); 2] = [("node", 9), ("lost", 1)];
const SMALL_REPLICAS: usize = 30;

/// How much is measured.
#[derive(Clone, Copy)]
pub(crate) struct Counts {
    pub(crate) nodes: usize,
    pub(crate) pods: usize,
    pub(crate) replicas: usize,
    pub(crate) jobs: usize,
}

/// What the scheduler does in two ways: with pods that go anywhere, and with some that are to be apart.
const KINDS: [(&str, bool); 2] = [("plain pods", false), ("pods with spread and anti-affinity", true)];

pub(crate) async fn measure(counts: Counts) -> anyhow::Result<()> {
    for (what, is_apart) in KINDS {
        let nodes = (0..counts.nodes).map(|number| plane::node("node", number));
        let cost = deciding::measure(nodes, (0..counts.pods).map(|number| pod(number, is_apart)))?;
        let name = format!("Dhow's scheduler alone: {what} on {} nodes", counts.nodes);
        figure(&name, format!("{:.0} a second", cost.rate));
        figure("its memory for each of them, and that of the controllers", format!("{:.1} KiB", cost.bytes / 1024.0));
    }
    lost::measure().await?;
    replicas_on_agents(counts.replicas).await?;
    let Some(kwok) = program("KWOK", "kwok") else {
        println!("SKIPPED: simulated nodes need `kwok`: install it, or set KWOK");
        return Ok(());
    };
    let sides = Side::all();
    if sides.len() < 2 {
        println!(
            "SKIPPED: the comparison with Kubernetes: install etcd and the Kubernetes control plane, or set ETCD, KUBE_APISERVER …"
        );
    }
    // One at a time is up, so that neither idles beside the other's load.
    for side in &sides {
        for (what, is_apart) in KINDS {
            let plane = Plane::start(side, &kwok, &[("node", counts.nodes)]).await?;
            schedule(&plane, counts, (what, is_apart)).await?;
        }
        let plane = Plane::start(side, &kwok, &[("node", counts.nodes)]).await?;
        let took = replicas(&plane.client, counts.replicas).await?;
        plane.tell(&format!("{} replicas, created to all ready", counts.replicas), took);
        jobs(&plane, counts.jobs).await?;
    }
    // What takes minutes is waited for together.
    let mut losses = JoinSet::new();
    for side in &sides {
        losses.spawn(lose_node(Plane::start(side, &kwok, &SMALL).await?));
    }
    while let Some(loss) = losses.join_next().await {
        loss??;
    }
    Ok(())
}

fn pod(number: usize, is_apart: bool) -> Tree {
    let app = format!("app-{}", number / APART);
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("pod-{number:06}"), "labels": {"app": app}},
        "spec": {"containers": [{
            "name": "web", "image": "hello-http:1.0",
            "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
        }]},
    });
    if is_apart {
        let own = json!({"matchLabels": {"app": app}});
        pod["spec"]["topologySpreadConstraints"] = json!([{
            "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": own,
        }]);
        pod["spec"]["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
            {"topologyKey": "kubernetes.io/hostname", "labelSelector": own},
        ]}});
    }
    pod
}

/// A pod of which nothing is read but its revision: the client runs on the same processors.
#[derive(Deserialize)]
struct Counted {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
}

/// Pods a second, from the first creation to the last binding, and the memory that each costs.
async fn schedule(plane: &Plane, counts: Counts, (what, is_apart): (&str, bool)) -> anyhow::Result<()> {
    let before = plane.memory()?;
    // A pod leaves this list when it is bound.
    let path = format!("{PODS}?fieldSelector=spec.nodeName%3D");
    let mut unbound = plane.client.watch_as(&path, |pod: &Counted| Some(&*pod.metadata.resource_version));
    unbound.next().await;
    let begun = Instant::now();
    let creation = plane.create(counts.pods, PODS, move |number| pod(number, is_apart));
    let binding = async {
        let (mut bound, mut last) = (0, begun);
        while bound < counts.pods {
            let left = TIMEOUT.saturating_sub(begun.elapsed());
            match tokio::time::timeout(left, unbound.next()).await {
                Ok(Event::Deleted(_)) => bound += 1,
                Ok(Event::Applied(_)) => continue,
                Ok(Event::Restarted(_)) => bail!("the Pod watch expired, so some bindings were not counted"),
                Err(_) => break,
            }
            last = Instant::now();
        }
        Ok((bound, last.duration_since(begun).as_secs_f64()))
    };
    let (created, bound) = plane.while_paused(async { tokio::join!(creation, binding) }).await;
    created?;
    let (bound, seconds) = bound?;
    let nodes = counts.nodes;
    let value = format!("{:.0} per second ({bound} in {seconds:.1} s)", bound as f64 / seconds.max(0.001));
    plane.tell(&format!("{what} on {nodes} nodes, created to bound"), value);
    tokio::time::sleep(SETTLE).await;
    for ((name, before), (_, after)) in before.into_iter().zip(plane.memory()?) {
        let each = after.saturating_sub(before) as f64 / bound.max(1) as f64;
        plane.tell(&format!("{name}, resident for each of them"), format!("{each:.1} KiB"));
    }
    Ok(())
}

fn deployment(replicas: usize) -> Tree {
    let mut template = pod(0, false);
    let (spec, labels) = (template["spec"].take(), json!({"app": "many"}));
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "many"},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    })
}

/// Time from a Deployment's creation to its last ready pod.
async fn replicas(client: &Client, count: usize) -> anyhow::Result<String> {
    let begun = Instant::now();
    post(client, DEPLOYMENTS, &deployment(count)).await?;
    let ready = |deployment: &Tree| deployment["status"]["readyReplicas"].as_u64().unwrap_or(0);
    until(client, DEPLOYMENTS, Sum { wanted: count as u64, patience: TIMEOUT }, ready).await?;
    Ok(format!("{:.1} s", begun.elapsed().as_secs_f64()))
}

/// The same on nodes that decide and talk as agents do.
async fn replicas_on_agents(count: usize) -> anyhow::Result<()> {
    let control = Control::start(&bench_dir()?)?;
    let mut nodes = Nodes::join(&control).await?;
    let took = replicas(&control.client()?, count).await?;
    figure(&format!("Dhow: {count} replicas on {NODES} agents, created to all ready"), took);
    nodes.check()
}

/// Time from the first creation of a Job to the end of the last.
async fn jobs(plane: &Plane, count: usize) -> anyhow::Result<()> {
    let job = |number: usize| {
        json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": format!("job-{number:05}")},
            "spec": {"template": {"spec": {
                "restartPolicy": "Never",
                "containers": [{"name": "short", "image": "hello-http:1.0", "command": ["true"]}],
            }}},
        })
    };
    let begun = Instant::now();
    plane.create(count, JOBS, job).await?;
    let is_complete = |job: &Tree| {
        let conditions = job["status"]["conditions"].as_array();
        let complete = |it: &Tree| it["type"] == "Complete" && it["status"] == "True";
        u64::from(conditions.into_iter().flatten().any(complete))
    };
    plane.until(JOBS, count as u64, is_complete).await?;
    let what = format!("{count} Jobs of one pod, created to all complete");
    plane.tell(&what, format!("{:.1} s", begun.elapsed().as_secs_f64()));
    Ok(())
}

/// Time from a node's silence until as many pods as before are ready on the others.
async fn lose_node(mut plane: Plane) -> anyhow::Result<()> {
    post(&plane.client, DEPLOYMENTS, &deployment(SMALL_REPLICAS)).await?;
    plane.until(PODS, SMALL_REPLICAS as u64, |pod| u64::from(is_ready(pod))).await?;
    plane.lose_last();
    let begun = Instant::now();
    let is_elsewhere = |pod: &Tree| {
        let node = pod["spec"]["nodeName"].as_str().unwrap_or_default();
        u64::from(is_ready(pod) && !node.starts_with("lost"))
    };
    plane.until(PODS, SMALL_REPLICAS as u64, is_elsewhere).await?;
    plane.tell("the pods of a lost node are ready elsewhere after", format!("{:.0} s", begun.elapsed().as_secs_f64()));
    Ok(())
}
