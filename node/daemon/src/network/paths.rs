//! Records an event when the link to another node becomes relayed, or direct again.

use std::collections::BTreeMap;

use dhow_agent::EventKind;
use dhow_client::Client;
use dhow_quic::Path;
use dhow_tasks::Stop;
use dhow_types::NodeName;
use tokio::sync::watch;

use crate::events::record_node_event;

/// How the linked nodes are linked.
pub(crate) type Paths = BTreeMap<NodeName, Path>;

/// Writes an event about this node when a link becomes relayed through a control node, and when it becomes direct
/// again.
pub(crate) async fn report_paths(mut paths: watch::Receiver<Paths>, client: Client, node: NodeName, stop: Stop) {
    let mut told = Paths::new();
    while let Some(Ok(())) = stop.or(paths.changed()).await {
        let now = paths.borrow_and_update().clone();
        for (reason, message) in news(&mut told, &now) {
            tracing::info!(reason, "{message}");
            record_node_event(&client, &node, EventKind::Normal, reason, &message).await;
        }
    }
}

/// What is new since `told`, as reasons and messages of events. A link that ends is no news: the next one tells.
fn news(told: &mut Paths, now: &Paths) -> Vec<(&'static str, String)> {
    let mut news = Vec::new();
    for (peer, path) in now {
        let before = told.insert(peer.clone(), *path).unwrap_or(Path::Direct);
        match path {
            _ if before == *path => {}
            Path::Relayed => {
                let message = format!(
                    "traffic to and from node {peer} is relayed through a control node: no direct path is known"
                );
                news.push(("LinkRelayed", message));
            }
            Path::Direct => news.push(("LinkDirect", format!("node {peer} is now reached directly"))),
        }
    }
    news
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_detours_and_their_ends_are_news() {
        let mut told = Paths::new();
        for (path, reasons) in [
            (Some(Path::Direct), &[][..]),
            (Some(Path::Relayed), &["LinkRelayed"]),
            (None, &[]),
            (Some(Path::Relayed), &[]),
            (Some(Path::Direct), &["LinkDirect"]),
        ] {
            let now = path.map(|path| (NodeName::new("n2"), path)).into_iter().collect();
            let found: Vec<_> = news(&mut told, &now).into_iter().map(|(reason, _)| reason).collect();
            assert_eq!(found, reasons, "{path:?}");
        }
    }
}
