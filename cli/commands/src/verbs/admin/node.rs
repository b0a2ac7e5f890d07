//! `dhow node`: lists, approves, cordons, drains and removes nodes.

mod approve;
mod drain;
mod peers;

use crate::kube::{Global, escape, items, name_of};
use crate::listing::Format;
use crate::verbs::objects::get;
use crate::{output, terminal};
use anyhow::{Context as _, bail};
use clap::Subcommand;
use dhow_api::meta;
use dhow_cli_core::members;
use dhow_client::{Client, ClientError, PatchType, resource_path};
use dhow_replication::LastCopy;
use serde_json::json;
use std::io::{IsTerminal as _, stderr, stdin};

/// The subcommands of `dhow node`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the nodes, and the devices that wait to join
    List(Format),
    /// Let a device join, with a name and a Site or in the place of a dead node
    Approve(approve::Args),
    /// Keep new Pods off a node
    Cordon {
        /// The node's name
        name: String,
    },
    /// Allow new Pods on a node again
    Uncordon {
        /// The node's name
        name: String,
    },
    /// Cordon a node and evict its Pods, within their disruption budgets
    Drain(drain::Args),
    /// Revoke a node's key, end its connections, and delete the Node and its Pods
    Remove {
        /// The node's name
        name: String,
        /// Do not ask if the node has the last current copy of a volume
        #[arg(short, long)]
        yes: bool,
    },
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    match args.action {
        Action::List(format) => {
            if format.is_set() && format.print_items(items(&global.session()?.client.get("/api/v1/nodes").await?)) {
                return Ok(());
            }
            get::run(get::Args::table_of("nodes"), global).await?;
            approve::list_waiting(&global.session()?.client).await;
            Ok(())
        }
        Action::Approve(args) => approve::run(args, global).await,
        Action::Cordon { name } => set_cordoned(&global.session()?.client, &name, true).await,
        Action::Uncordon { name } => set_cordoned(&global.session()?.client, &name, false).await,
        Action::Drain(args) => drain::run(&args, &global.session()?.client).await,
        Action::Remove { name, yes } => remove(global, name, yes).await,
    }
}

async fn set_cordoned(client: &Client, name: &str, cordoned: bool) -> anyhow::Result<()> {
    let patch = json!({"spec": {"unschedulable": cordoned.then_some(true)}});
    client.patch(&resource_path("", "v1", "nodes", None, Some(name)), PatchType::Merge, &patch).await?;
    output::line(format!("node/{name} {}", if cordoned { "cordoned" } else { "uncordoned" }));
    Ok(())
}

async fn remove(global: &Global, name: String, yes: bool) -> anyhow::Result<()> {
    let client = global.session()?.client;
    if warn_of_last_copies(&client, &name).await && !yes && terminal::is_interactive() && stderr().is_terminal() {
        confirm(&name)?;
    }
    revoke(&client, &name).await
}

/// Revokes a node's key, and deletes its objects.
async fn revoke(client: &Client, name: &str) -> anyhow::Result<()> {
    let escaped = escape(name);
    // First, so that the agent cannot register again. This also ends its links, whatever happens to the objects.
    let answer = client.delete(&format!("/dhow/v1/nodes/{escaped}"), None).await?;
    let node = delete_node(client, &escaped).await;
    let pods = delete_pods(client, &escaped).await;
    for doubt in members::unconfirmed(&answer) {
        output::note(format!("warning: {doubt}"));
    }
    peers::confirm(client, name).await.iter().for_each(output::note);
    let again = || format!("the key of node `{name}` is revoked, but its objects remain: run the command again");
    match pods.and(node).with_context(again)? {
        None => output::line(format!("node \"{name}\" removed")),
        Some(finalizers) => {
            output::line(format!("node \"{name}\" revoked"));
            output::note(format!(
                "warning: the Node still exists, so no machine can join under its name; its finalizers: [{finalizers}]"
            ));
        }
    }
    Ok(())
}

/// Deletes a Node. Returns its finalizers if it still exists afterwards.
async fn delete_node(client: &Client, escaped: &str) -> Result<Option<String>, ClientError> {
    let path = format!("/api/v1/nodes/{escaped}");
    let kept = async {
        client.delete(&path, None).await?;
        client.get(&path).await
    };
    match kept.await {
        Err(err) if err.is(404) => Ok(None),
        node => Ok(Some(meta::finalizers(&node?).join(", "))),
    }
}

/// Deletes the Pods of a node at once, so that their controllers replace them.
async fn delete_pods(client: &Client, escaped: &str) -> Result<(), ClientError> {
    let pods = client.get(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{escaped}")).await?;
    for pod in items(&pods) {
        let field = |name: &str| escape(pod["metadata"][name].as_str().unwrap_or_default());
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}});
        let path = format!("/api/v1/namespaces/{}/pods/{}", field("namespace"), field("name"));
        match client.delete(&path, Some(&options)).await {
            // It is gone, or its successor has the name.
            Err(err) if err.is(404) || err.is(409) => {}
            deleted => drop(deleted?),
        }
    }
    Ok(())
}

/// Names the volumes that would be lost with a node's disk, and returns whether there may be any. A failed check is only
/// a warning, because it must not prevent the revocation of a key.
pub(crate) async fn warn_of_last_copies(client: &Client, node: &str) -> bool {
    let warnings = match last_copies(client, node).await {
        Ok(copies) => {
            let warning =
                |copy| format!("keep the disk of node {node}: no other ready node has a current copy of {copy}");
            copies.iter().map(warning).collect()
        }
        Err(err) => vec![format!("cannot check whether node {node} has the last current copy of a volume: {err}")],
    };
    warnings.iter().for_each(|warning| output::note(format!("warning: {warning}")));
    !warnings.is_empty()
}

async fn last_copies(client: &Client, node: &str) -> Result<Vec<LastCopy>, ClientError> {
    let (volumes, nodes) = tokio::try_join!(client.get("/api/v1/persistentvolumes"), client.get("/api/v1/nodes"))?;
    let node_named = |name: &str| items(&nodes).iter().find(|node| name_of(node) == name).cloned();
    let set_aside = node_named(node).into_iter().flat_map(|node| LastCopy::set_aside_on(&node));
    Ok(items(&volumes).iter().filter_map(|volume| LastCopy::on(node, volume, node_named)).chain(set_aside).collect())
}

fn confirm(node: &str) -> anyhow::Result<()> {
    output::note(format!("Remove node {node} anyway? [y/N]"));
    let mut answer = String::new();
    stdin().read_line(&mut answer).context("reading the answer")?;
    if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        bail!("node `{node}` was not removed: move its volumes with `dhow volume move`, or use --yes");
    }
    Ok(())
}
