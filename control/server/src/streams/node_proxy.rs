//! Proxies requests for `/api/v1/nodes/<name>/proxy/…` (`stats/summary`, `metrics`…) to the node.

use crate::protocol::request::Call;
use crate::protocol::response::{self, ApiResponse};
use crate::streams::Streams;
use crate::streams::kubelet::{body_chunks, get_object, get_with_headers};
use dhow_api::status::ApiError;
use dhow_client::escape;
use dhow_gate::write::Name;
use http::header::{ACCEPT, CONTENT_TYPE};

/// GET.
pub(crate) async fn get(call: &Call<'_, Streams>, query: Option<&str>) -> Result<ApiResponse, ApiError> {
    // A port may stand behind the name; a node has one place where it answers.
    let node = call.target.name.split(':').next().unwrap_or_default();
    get_object(call.state, call.kind, Name { namespace: "", name: node }).await?;
    let mut path: String = call.target.rest.split('/').map(|part| format!("/{}", escape(part))).collect();
    if let Some(query) = query {
        path.push('?');
        path.push_str(query);
    }
    // The node's metrics have several formats.
    let accepted = call.headers.get_all(ACCEPT).iter().map(|value| (ACCEPT, value.clone())).collect();
    let said = get_with_headers(call.state, node, &path, accepted).await?;
    let status = said.status().as_u16();
    let content_type = said.headers().get(CONTENT_TYPE).cloned();
    let pieces = body_chunks(said, call.state.store.stop.clone());
    let mut passed = response::new(status, "text/plain; charset=utf-8", response::streamed(pieces));
    if let Some(content_type) = content_type {
        passed.headers_mut().insert(CONTENT_TYPE, content_type);
    }
    Ok(passed)
}
