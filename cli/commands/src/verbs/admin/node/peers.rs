//! Asks the other nodes whether they refuse a removed one.

use crate::kube::{escape, items, name_of};
use dhow_api::{Tree, meta};
use dhow_client::{Client, Method};
use dhow_pki::{KEY_ANNOTATION, NO_KEY};
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Nodes that are asked at the same time.
const NODES_AT_ONCE: usize = 64;
/// The time for one node, which waits up to 3 s for the removal to arrive.
const NODE_TIME_MAX: Duration = Duration::from_secs(8);
/// The time for all nodes. The rest count as unreachable.
const TIME_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reply {
    Refuses,
    NotHeard,
    Unreachable,
    CannotTell,
    NeverRefuses,
}

impl Reply {
    /// Interprets the status and body of a node's response, if there was one.
    fn of(node: &Tree, response: Option<(u16, &[u8])>) -> Reply {
        match response {
            Some((200, b"true")) => Reply::Refuses,
            Some((200, _)) => Reply::NotHeard,
            Some((404, _)) if meta::annotation(node, KEY_ANNOTATION).is_none() => Reply::NeverRefuses,
            Some((404, _)) => Reply::CannotTell,
            _ => Reply::Unreachable,
        }
    }
}

/// Returns the lines that say which nodes refuse `removed`.
pub(super) async fn confirm(client: &Client, removed: &str) -> Vec<String> {
    let nodes = match client.get("/api/v1/nodes").await {
        Ok(nodes) => nodes,
        Err(err) => return vec![format!("warning: cannot ask the other nodes whether they refuse it: {err}")],
    };
    let end = Instant::now() + TIME_MAX;
    let ask = async |node: &Tree| {
        let path = format!("/api/v1/nodes/{}/proxy/refuses/{}", escape(name_of(node)), escape(removed));
        let request = client.request(Method::GET, &path, "*/*", None);
        let response = timeout_at(end.min(Instant::now() + NODE_TIME_MAX), request).await.ok().and_then(Result::ok);
        (Reply::of(node, response.as_ref().map(|it| (it.status.as_u16(), &*it.body))), name_of(node).to_owned())
    };
    let is_peer = |node: &&Tree| name_of(node) != removed && meta::annotation(node, KEY_ANNOTATION) != Some(NO_KEY);
    let requests: Vec<_> = items(&nodes).iter().filter(is_peer).map(ask).collect();
    summary(stream::iter(requests).buffer_unordered(NODES_AT_ONCE).collect().await)
}

fn summary(mut replies: Vec<(Reply, String)>) -> Vec<String> {
    replies.sort_unstable();
    let mut groups = BTreeMap::<Reply, Vec<&str>>::new();
    replies.iter().for_each(|(reply, node)| groups.entry(*reply).or_default().push(node));
    let line = |(reply, nodes): (Reply, Vec<&str>)| {
        let what = match reply {
            Reply::Refuses => {
                return format!("{} of {} other nodes confirm that they refuse it", nodes.len(), replies.len());
            }
            Reply::NotHeard => "have not heard of the removal yet, and still accept it",
            Reply::Unreachable => "cannot be asked, and may accept it until they reconnect",
            Reply::CannotTell => "run an earlier release, which acts on the removal but cannot confirm that",
            Reply::NeverRefuses => "run a release before 0.3, which accepts it until you upgrade them",
        };
        format!("warning: these nodes {what}: {}", nodes.join(", "))
    };
    groups.into_iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_node_that_says_so_counts_as_confirmed() {
        let keyed = json!({"metadata": {"annotations": {KEY_ANNOTATION: "k"}}});
        let keyless = json!({});
        for (node, response, want) in [
            (&keyed, Some((200, "true")), "1 of 1 other nodes confirm"),
            (&keyed, Some((200, "false")), "have not heard of the removal yet, and still accept it: n"),
            (&keyed, Some((404, "no such path")), "cannot confirm that: n"),
            (&keyless, Some((404, "no such path")), "until you upgrade them: n"),
            (&keyless, Some((503, "true")), "cannot be asked"),
            (&keyed, None, "cannot be asked"),
        ] {
            let reply = Reply::of(node, response.map(|(status, body)| (status, body.as_bytes())));
            let lines = summary(vec![(reply, "n".to_owned())]);
            assert!(lines.len() == 1 && lines[0].contains(want), "{response:?}: {lines:?}");
        }
    }
}
