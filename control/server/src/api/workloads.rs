//! Tells a node whether another node runs the Pod that it claims to run.

use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::Store;
use dhow_api::status::ApiError;
use dhow_gate::access::node::WorkloadClaim;
use serde_json::json;

/// POST `/dhow/v1/workloads`.
pub(crate) async fn verify(store: &Store, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let claim: WorkloadClaim = serde_json::from_slice(&read_body(body).await?)
        .map_err(|error| ApiError::bad_request(format!("error decoding the workload: {error}")))?;
    let mut is_bound = claim.is_true(&store.view());
    if !is_bound {
        // The other node may have heard of its Pod from a member that is ahead of this one.
        store.barrier().await?;
        is_bound = claim.is_true(&store.view());
    }
    Ok(response::tree(200, &json!({"bound": is_bound}), Style::PLAIN))
}
