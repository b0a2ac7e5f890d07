//! Logs the node ports that open and close. The switch reports those that cannot be opened as failing duties.

use dhow_switch::NodePortEvent;
use dhow_tasks::Stop;
use tokio::sync::mpsc;

pub(crate) async fn report_node_ports(mut events: mpsc::Receiver<NodePortEvent>, stop: Stop) {
    while let Some(Some(event)) = stop.or(events.recv()).await {
        match event {
            NodePortEvent::Open { port } => tracing::info!(%port, "opened a node port"),
            NodePortEvent::Closed { port } => tracing::info!(%port, "closed a node port"),
            NodePortEvent::Failed { .. } => {}
        }
    }
}
