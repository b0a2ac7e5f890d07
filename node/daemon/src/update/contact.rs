//! The check by which a running agent and an older version show that they reach a control node.

use std::time::Duration;

use dhow_client::{Client, Method, resource_path};
use dhow_types::NodeName;

use crate::cluster::register::ONLY_METADATA;

/// A handshake and a response take 10 s at 9 kbit/s.
const RESPONSE_MAX: Duration = Duration::from_secs(20);

pub(crate) async fn reaches(client: &Client, node: &NodeName) -> bool {
    let path = resource_path("", "v1", "nodes", None, Some(node.as_str()));
    let response = tokio::time::timeout(RESPONSE_MAX, client.request(Method::GET, &path, ONLY_METADATA, None)).await;
    if response.is_err() {
        client.check_server().await;
    }
    matches!(response, Ok(Ok(response)) if response.status.is_success())
}
