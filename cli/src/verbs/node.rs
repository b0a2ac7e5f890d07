//! `dhow node`: removes nodes from the cluster.

use crate::kube::{Global, escape};
use crate::output;
use anyhow::Context as _;
use clap::Subcommand;
use serde_json::json;

/// The subcommands of `dhow node`.
#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Revoke a node's key, end its connections, and delete the Node and its Pods
    Remove {
        /// The node's name
        name: String,
    },
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let Action::Remove { name } = args.action;
    let (client, escaped) = (global.session()?.client, escape(&name));
    // First, so that the agent cannot register again.
    client.delete(&format!("/dhow/v1/nodes/{escaped}"), None).await?;
    let again = || format!("the key of node `{name}` is revoked, but its objects remain: run the command again");
    match client.delete(&format!("/api/v1/nodes/{escaped}"), None).await {
        Err(err) if err.is(404) => {}
        deleted => drop(deleted.with_context(again)?),
    }
    // The machine has the service account tokens of its Pods, which are valid for as long as the Pods exist.
    let pods =
        client.get(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{escaped}")).await.with_context(again)?;
    for pod in crate::kube::items(&pods) {
        let field = |name: &str| escape(pod["metadata"][name].as_str().unwrap_or_default());
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}});
        let path = format!("/api/v1/namespaces/{}/pods/{}", field("namespace"), field("name"));
        match client.delete(&path, Some(&options)).await {
            // It is gone, or its successor has the name.
            Err(err) if err.is(404) || err.is(409) => {}
            deleted => drop(deleted.with_context(again)?),
        }
    }
    output::line(format!("node \"{name}\" removed"));
    Ok(())
}
