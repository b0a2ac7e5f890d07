//! Follows the feed that a simulated node of a Site receives instead of watches.

use super::{RETRY, is_ready};
use dhow_api::feed::{Mirror, PATH};
use dhow_client::{Client, Event, jitter};
use serde_json::Value as Tree;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Reconnects forever. Passes on the changes of the node's Pods, and whether its Node is stored as Ready.
pub(super) async fn follow(
    (client, name): (Client, String),
    pods: mpsc::Sender<Event>,
    is_stored_ready: watch::Sender<bool>,
) -> anyhow::Result<()> {
    let (mut mirror, mut known) = (Mirror::default(), BTreeMap::<String, Arc<str>>::new());
    let (mut backoff, mut is_exact) = (RETRY, true);
    loop {
        let opened = client.frames(PATH, mirror.request(is_exact, &[])).await;
        is_exact = opened.as_ref().is_err_and(|error| error.is(412));
        if let Ok(mut frames) = opened {
            while let Ok(Some(frame)) = frames.next().await {
                backoff.reset();
                mirror.apply(&frame)?;
                let present: BTreeMap<_, _> =
                    mirror.objects("pods").map(|(key, json)| (key.clone(), json.clone())).collect();
                for (_, json) in known.iter().filter(|(key, _)| !present.contains_key(*key)) {
                    pods.send(Event::Deleted(serde_json::from_str(json)?)).await?;
                }
                for (_, json) in present.iter().filter(|(key, json)| known.get(*key) != Some(*json)) {
                    pods.send(Event::Applied(serde_json::from_str(json)?)).await?;
                }
                known = present;
                let mut nodes = mirror.objects("nodes").filter_map(|(_, json)| serde_json::from_str::<Tree>(json).ok());
                let own = nodes.find(|node| node["metadata"]["name"] == name.as_str());
                is_stored_ready.send_replace(own.as_ref().is_none_or(is_ready));
            }
        }
        tokio::time::sleep(jitter(backoff.next_delay())).await;
    }
}
