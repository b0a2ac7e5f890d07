//! Explains node by node where a Pod fits, with the scheduler's own rules, as `dhow scheduling` does.

use crate::response::{Failure, pod_path, without_nulls};
use crate::watch::take_list;
use dhow_api::{Tree, meta};
use dhow_client::{Client, resource_path};
use dhow_controllers::{Config, EXPLAINED_BY, Explanation, NodeVerdict};
use dhow_gate::Query;
use dhow_tasks::now;
use serde_json::json;

/// Returns `Scheduling` of `protocol.ts`.
pub(crate) async fn explain(client: &Client, query: &Query<'_>) -> Result<Tree, Failure> {
    let pod = client.get(&pod_path(query)?).await?;
    let mut objects = Vec::new();
    for resource in EXPLAINED_BY {
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        match client.get(&resource_path(group, "v1", plural, None, None)).await {
            Ok(mut list) => objects.extend(take_list(&mut list, "items").into_iter().map(|object| (resource, object))),
            Err(error) if error.is(403) => return Ok(from_status(&pod, plural)),
            Err(error) => return Err(error.into()),
        }
    }
    // With thousands of Pods this takes a while.
    let judged = dhow_tasks::spawn_blocking(move || {
        dhow_controllers::explain(&Config::default(), now(), &objects, (meta::namespace(&pod), meta::name(&pod)))
    });
    let judged = judged.await.map_err(|error| Failure::new(500, "InternalError", error.to_string()))?;
    let Explanation { node, refusal, nodes } = judged.ok_or(Failure::new(404, "NotFound", "the Pod was deleted"))?;
    let nodes: Vec<Tree> = nodes.iter().map(verdict).collect();
    Ok(without_nulls(json!({"node": node, "summary": refusal, "nodes": nodes})))
}

/// Returns what the scheduler wrote into the Pod, for a caller who may not list a resource.
fn from_status(pod: &Tree, resource: &str) -> Tree {
    let summary = meta::condition(pod, "PodScheduled").map(|condition| &condition["message"]);
    let notice = format!("The reasons for each node need the right to list {resource} in the whole cluster.");
    without_nulls(json!({"node": pod["spec"]["nodeName"], "summary": summary, "nodes": [], "notice": notice}))
}

fn verdict(NodeVerdict { node, refusals, scores }: &NodeVerdict) -> Tree {
    let score = refusals.is_empty().then(|| scores.iter().map(|(_, points)| points).sum::<i64>());
    let refusals: Vec<Tree> = refusals.iter().map(|(rule, reason)| json!({"rule": rule, "reason": reason})).collect();
    without_nulls(json!({"name": node, "refusals": refusals, "score": score}))
}
