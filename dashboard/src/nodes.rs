//! Reads the metrics of all nodes through the API. These pages never reach the browser.

use crate::response::Failure;
use dhow_api::{Tree, meta, site};
use dhow_client::{Client, Method, escape, refusal, resource_path};
use futures_util::{StreamExt, stream};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

pub(crate) const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
const SUMMARY: &str = "stats/summary?only_cpu_and_memory=true";
/// Nodes that are read at the same time.
const NODES_AT_ONCE: usize = 16;
/// A node that takes longer is left out, and named in the notice.
const NODE_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) struct Pages<T> {
    pub(crate) by_node: BTreeMap<String, T>,
    /// Says which nodes are missing.
    pub(crate) notice: Option<String>,
}

/// Fails if the caller may not list the nodes or read their pages.
pub(crate) async fn read_usage<T>(client: &Client, parse: fn(&[u8]) -> Option<T>) -> Result<Pages<T>, Failure> {
    let nodes = client.get_as("/api/v1/nodes", METADATA_LIST).await?;
    let path = |node: &Tree| match site::of_node(node) {
        // The control node spares the device's data plan.
        Some(_) => format!("/dhow/v1/usage?node={}", escape(meta::name(node))),
        None => format!("{}/proxy/{SUMMARY}", resource_path("", "v1", "nodes", None, Some(meta::name(node)))),
    };
    let names: Vec<_> =
        meta::list(&nodes, "items").iter().map(|node| (meta::name(node).to_owned(), path(node))).collect();
    let read = |(name, path): (String, String)| async move {
        (name, timeout(NODE_TIMEOUT, client.request(Method::GET, &path, "*/*", None)).await)
    };
    let mut answers = stream::iter(names).map(read).buffer_unordered(NODES_AT_ONCE);
    let mut by_node = BTreeMap::new();
    let mut missing = Vec::new();
    while let Some((name, answer)) = answers.next().await {
        let parsed = match answer {
            Ok(Ok(answer)) if answer.status == 403 => return Err(refusal(403, &answer.body).into()),
            Ok(Ok(answer)) if answer.status.is_success() => parse(&answer.body),
            _ => None,
        };
        match parsed {
            Some(parsed) => drop(by_node.insert(name, parsed)),
            None => missing.push(name),
        }
    }
    Ok(Pages { by_node, notice: notice(&missing) })
}

/// Reads `/dhow/v1/{route}`, where a control node gathers the figures of one namespace, or of all.
pub(crate) async fn gathered<T: DeserializeOwned>(
    client: &Client,
    route: &str,
    namespace: Option<&str>,
) -> Result<T, Failure> {
    let query = namespace.map(|name| format!("?namespace={}", escape(name))).unwrap_or_default();
    let answer = client.request(Method::GET, &format!("/dhow/v1/{route}{query}"), "application/json", None).await?;
    match answer.status.as_u16() {
        200 => serde_json::from_slice(&answer.body)
            .map_err(|error| Failure::unreachable(format!("the cluster's {route} figures are not valid: {error}"))),
        404 => Err(Failure::new(404, "NotFound", format!("the control node is too old to report {route}; upgrade it"))),
        code => Err(refusal(code, &answer.body).into()),
    }
}

/// Says which nodes did not respond.
pub(crate) fn notice(missing: &[String]) -> Option<String> {
    missing.iter().min().map(|first| match missing.len() {
        1 => format!("The node {first} did not respond, so its figures are missing."),
        count => format!("{count} nodes, such as {first}, did not respond, so their figures are missing."),
    })
}
