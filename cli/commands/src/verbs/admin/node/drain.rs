//! `dhow node drain`: evicts the Pods of a node.

use crate::kube::{escape, items};
use crate::output;
use crate::waiting::Timeout;
use anyhow::{Context as _, bail};
use dhow_api::{Tree, meta};
use dhow_client::{Client, resource_path};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// The interval at which refused evictions are tried again.
const RETRY: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub(super) struct Args {
    /// The node's name
    name: String,
    /// Also evict Pods that no controller would replace
    #[arg(long)]
    force: bool,
    /// Also evict Pods with emptyDir volumes, whose data is lost
    #[arg(long)]
    delete_emptydir_data: bool,
    /// Accepted for compatibility: the Pods of DaemonSets always stay
    #[arg(long)]
    ignore_daemonsets: bool,
    #[command(flatten)]
    timeout: Timeout,
}

pub(super) async fn run(args: &Args, client: &Client) -> anyhow::Result<()> {
    let name = &args.name;
    super::set_cordoned(client, name, true).await?;
    let pods = pods_on(client, name).await?;
    let obstacles: Vec<String> = pods.iter().filter_map(|pod| obstacle(args, pod)).collect();
    if !obstacles.is_empty() {
        bail!("node `{name}` stays cordoned, but no Pod was evicted:\n{}", obstacles.join("\n"));
    }
    args.timeout.limit(&format!("the Pods of node {name}"), evict(client, name, pods)).await?;
    super::warn_of_last_copies(client, name).await;
    output::line(format!("node/{name} drained"));
    Ok(())
}

async fn pods_on(client: &Client, node: &str) -> anyhow::Result<Vec<Tree>> {
    let list = client.get(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", escape(node))).await?;
    let leaves = |pod: &&Tree| meta::controller_of(pod).is_none_or(|owner| owner.kind != "DaemonSet");
    Ok(items(&list).iter().filter(leaves).cloned().collect())
}

fn obstacle(args: &Args, pod: &Tree) -> Option<String> {
    let has_data = meta::list(pod, "spec.volumes").iter().any(|volume| volume["emptyDir"].is_object());
    let why = match meta::text(pod, "status.phase") {
        "Succeeded" | "Failed" => return None,
        _ if !args.force && meta::controller_of(pod).is_none() => "would not be replaced: use --force",
        _ if !args.delete_emptydir_data && has_data => "has an emptyDir volume: use --delete-emptydir-data",
        _ => return None,
    };
    Some(format!("pod {}/{} {why}", meta::namespace(pod), meta::name(pod)))
}

/// Returns when these Pods are gone. Later ones are left alone: they tolerate the cordon, and would come back.
async fn evict(client: &Client, node: &str, mut pods: Vec<Tree>) -> anyhow::Result<()> {
    let uids: BTreeSet<String> = pods.iter().map(|pod| meta::uid(pod).to_owned()).collect();
    let mut told = BTreeSet::new();
    while !pods.is_empty() {
        for pod in pods.iter().filter(|pod| !meta::is_deleting(pod)) {
            let namespace = meta::namespace(pod);
            let name = meta::name(pod);
            let eviction = json!({
                "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"namespace": namespace, "name": name},
                "deleteOptions": {"preconditions": {"uid": meta::uid(pod)}},
            });
            let path = resource_path("", "v1", "pods", Some(namespace), Some(name)) + "/eviction";
            match client.create(&path, &eviction).await {
                Ok(_) => output::line(format!("pod {namespace}/{name} evicted")),
                Err(err) if err.is(429) && told.insert(path.clone()) => {
                    output::note(format!("waiting to evict pod {namespace}/{name}: {err}"));
                }
                Err(err) if err.is(404) || err.is(409) || err.is(429) => {}
                Err(err) => return Err(err).with_context(|| format!("evicting pod {namespace}/{name}")),
            }
        }
        tokio::time::sleep(RETRY).await;
        pods = pods_on(client, node).await?;
        pods.retain(|pod| uids.contains(meta::uid(pod)));
    }
    Ok(())
}
