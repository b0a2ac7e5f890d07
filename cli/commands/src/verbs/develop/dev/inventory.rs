//! Searches the cluster for the objects of `dhow dev`, and for other users of what it would delete.

use crate::kube::{Discovery, Session, items, name_of};
use crate::project::rollout::Location;
use dhow_cli_core::project::development::is_independent;
use dhow_client::ClientError;

/// Lists the objects of all kinds that match a query, without those that others have generated.
pub(super) async fn search(session: &Session, namespace: Option<&str>, query: &str) -> anyhow::Result<Vec<Location>> {
    let discovery = Discovery::fetch(&session.client).await?;
    let mut found = Vec::new();
    for resource in discovery.preferred().filter(|resource| resource.namespaced || namespace.is_none()) {
        let list = async |namespace| session.client.get(&format!("{}?{query}", resource.path(namespace, None))).await;
        let listed = match list(namespace).await {
            // A user without cluster-wide permissions still finds the objects of the session's namespace.
            Err(err) if namespace.is_none() && err.is(403) => list(Some(&session.namespace)).await,
            listed => listed,
        };
        let is_unlistable =
            |err: &ClientError| err.is(404) || err.is(405) || (namespace.is_none() && err.status().is_some());
        let listed = listed.or_else(|err| if is_unlistable(&err) { Ok(Default::default()) } else { Err(err) })?;
        found.extend(items(&listed).iter().filter(|object| is_independent(&resource.kind, object)).map(|object| {
            Location {
                resource: resource.clone(),
                namespace: object["metadata"]["namespace"].as_str().unwrap_or(&session.namespace).to_owned(),
                name: name_of(object).to_owned(),
            }
        }));
    }
    Ok(found)
}

/// Names an object that would be deleted together with a Namespace or a CustomResourceDefinition.
pub(super) async fn content(session: &Session, at: &Location) -> anyhow::Result<Option<String>> {
    match &*at.resource.kind {
        "Namespace" => Ok(search(session, Some(&at.name), "").await?.first().map(Location::label)),
        "CustomResourceDefinition" => {
            let discovery = Discovery::fetch(&session.client).await?;
            let Ok(resource) = discovery.find(&at.name) else { return Ok(None) };
            let all = session.client.get(&resource.path(None, None)).await?;
            let left = items(&all).iter().find(|object| object["metadata"]["deletionTimestamp"].is_null());
            Ok(left.map(|object| resource.label(name_of(object))))
        }
        _ => Ok(None),
    }
}

/// Checks for workloads and Pods that are not being deleted.
pub(super) async fn has_workloads(session: &Session) -> anyhow::Result<bool> {
    for list in ["/api/v1/pods", "/apis/apps/v1/deployments", "/apis/batch/v1/cronjobs"] {
        if items(&session.client.get(list).await?).iter().any(|it| it["metadata"]["deletionTimestamp"].is_null()) {
            return Ok(true);
        }
    }
    Ok(false)
}
