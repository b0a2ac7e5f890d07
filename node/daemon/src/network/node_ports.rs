//! Logs changes of node ports, and records an event for a port that cannot be opened.

use std::collections::BTreeSet;

use dhow_agent::EventKind;
use dhow_client::Client;
use dhow_switch::NodePortEvent;
use dhow_tasks::Stop;
use dhow_types::NodeName;
use tokio::sync::mpsc;

use crate::events::record_node_event;

pub(crate) async fn report_node_ports(
    mut events: mpsc::Receiver<NodePortEvent>,
    client: Client,
    node: NodeName,
    stop: Stop,
) {
    // A port that stays taken is retried, but reported only once.
    let mut taken = BTreeSet::new();
    while let Some(Some(event)) = stop.or(events.recv()).await {
        match event {
            NodePortEvent::Open { port } => {
                taken.remove(&port);
                tracing::info!(%port, "opened a node port");
            }
            NodePortEvent::Closed { port } => {
                taken.remove(&port);
                tracing::info!(%port, "closed a node port");
            }
            NodePortEvent::Failed { port, error } => {
                if taken.insert(port) {
                    tracing::warn!(%port, error, "opening a node port failed");
                    let message = format!(
                        "cannot open node port {port} on this node: {error}; free it or give the Service a different one"
                    );
                    record_node_event(&client, &node, EventKind::Warning, "NodePortUnavailable", &message).await;
                }
            }
        }
    }
}
