//! `dhow delete`: removes objects and waits until they are gone.

use crate::kube::{Discovery, Global, Resource, checked_name, escape, manifests, name_of, targets};
use crate::output;
use anyhow::bail;

use dhow_client::{ClientError, Event};
use serde_json::{Value as Tree, json};
use std::path::PathBuf;

/// What to delete.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// TYPE NAME…, or TYPE/NAME…
    what: Vec<String>,
    /// Delete the objects in these manifests
    #[arg(short = 'f', long = "filename", value_name = "PATH", conflicts_with = "what")]
    paths: Vec<PathBuf>,
    /// Delete all objects of the given type
    #[arg(long)]
    all: bool,
    /// Ignore objects that do not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Seconds that containers are given to terminate; 0 does not wait for them
    #[arg(long)]
    grace_period: Option<i64>,
    /// Do not wait for the objects to be deleted
    #[arg(long)]
    no_wait: bool,
}

pub(crate) async fn run(args: Args, global: &Global) -> anyhow::Result<()> {
    let session = global.session()?;
    let discovery = Discovery::fetch(&session.client).await?;
    let mut doomed: Vec<(&Resource, String, String)> = Vec::new();
    for tree in &manifests(&args.paths)? {
        let name = checked_name("resource", name_of(tree).to_owned())?;
        let resource = discovery.of(tree)?;
        let namespace = match tree["metadata"]["namespace"].as_str() {
            named if resource.namespaced => session.scope.of(named)?,
            _ => &session.namespace,
        };
        doomed.push((resource, namespace.to_owned(), name));
    }
    if args.paths.is_empty() {
        for (word, name) in targets(&args.what)? {
            let resource = discovery.find(&word)?;
            match name {
                Some(name) => doomed.push((resource, session.namespace.clone(), name)),
                None if args.all => {
                    let list = session.client.get(&resource.path(Some(&session.namespace), None)).await?;
                    let names = crate::kube::items(&list).iter().map(|item| name_of(item).to_owned());
                    doomed.extend(names.map(|name| (resource, session.namespace.clone(), name)));
                }
                None => bail!("specify the {} to delete, or use --all", resource.plural),
            }
        }
    }
    if doomed.is_empty() && !args.all {
        bail!("no objects passed to delete");
    }
    let mut options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"});
    if let Some(seconds) = args.grace_period {
        options["gracePeriodSeconds"] = json!(seconds);
    }
    let mut refused: Option<ClientError> = None;
    let mut pending = Vec::new();
    for (resource, namespace, name) in &doomed {
        let path = resource.path(Some(namespace), Some(name));
        match session.client.delete(&path, Some(&options)).await {
            Ok(answer) => {
                output::line(format!("{} \"{name}\" deleted", resource.singular()));
                if path.starts_with("/api/v1/nodes/") {
                    crate::verbs::admin::node::warn_of_last_copies(&session.client, name).await;
                }
                pending.push((resource, namespace, name, deleted_uid(&answer)));
            }
            Err(err) if err.is(404) && args.ignore_not_found => {}
            Err(err) => {
                if let Some(earlier) = refused.replace(err) {
                    output::error(&earlier.into());
                }
            }
        }
    }
    if !args.no_wait {
        for (resource, namespace, name, uid) in pending {
            gone(&session.client, resource, namespace, name, &uid).await;
        }
    }
    refused.map_or(Ok(()), |err| Err(err.into()))
}

/// Which object a deletion was about: its answer is the object, or a `Status` about it.
fn deleted_uid(answer: &Tree) -> String {
    let uid = answer["metadata"]["uid"].as_str().or_else(|| answer["details"]["uid"].as_str());
    uid.unwrap_or_default().to_owned()
}

/// Waits until the object is gone. Its controller may have made another one of that name already.
async fn gone(client: &dhow_client::Client, resource: &Resource, namespace: &str, name: &str, uid: &str) {
    let path = format!("{}?fieldSelector=metadata.name%3D{}", resource.path(Some(namespace), None), escape(name));
    let mut watcher = client.watch(&path);
    let is_it = |object: &Tree| uid.is_empty() || object["metadata"]["uid"] == uid;
    loop {
        match watcher.next().await {
            Event::Restarted(objects) if !objects.iter().any(is_it) => return,
            Event::Applied(object) if !is_it(&object) => return,
            Event::Deleted(_) => return,
            Event::Restarted(_) | Event::Applied(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_says_which_object_it_was_about() {
        for (answer, uid) in [
            (json!({"kind": "Status", "details": {"name": "a", "uid": "1"}}), "1"),
            (json!({"kind": "Pod", "metadata": {"name": "a", "uid": "2"}}), "2"),
            (json!({"kind": "Status"}), ""),
        ] {
            assert_eq!(deleted_uid(&answer), uid, "{answer}");
        }
    }
}
