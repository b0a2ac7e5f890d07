//! Lists, records and withdraws the approvals of devices without a waiting request. The rules are in
//! [`dhow_gate::devices`].

use super::agents;
use crate::clock::now;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::Store;
use dhow_api::enrollment::approval::Approval;
use dhow_api::status::{ApiError, Reason};
use dhow_gate::{devices, keys};
use dhow_state::Txn;
use serde_json::json;

/// GET `/dhow/v1/devices`.
pub(crate) async fn list(store: &Store) -> Result<ApiResponse, ApiError> {
    store.barrier().await?;
    Ok(response::tree(200, &json!(devices::list(&store.view(), now())), Style::PLAIN))
}

/// POST `/dhow/v1/devices`.
pub(crate) async fn approve(store: &Store, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let mut approval: Approval = serde_json::from_slice(&read_body(body).await?)
        .map_err(|error| ApiError::bad_request(format!("the body is no approval: {error}")))?;
    agents::check_name(&approval.assignment.name)?;
    store.barrier().await?;
    store.check_clock()?;
    let ops = devices::approve(&mut approval, &store.view(), now())?;
    store.write_raw(Txn { ops }).await?;
    tracing::info!(device = approval.device, node = approval.assignment.name, "approved a device in advance");
    Ok(response::tree(201, &json!(approval), Style::PLAIN))
}

/// DELETE `/dhow/v1/devices/NAME`.
pub(crate) async fn withdraw(store: &Store, name: &str) -> Result<ApiResponse, ApiError> {
    store.barrier().await?;
    let missing = || ApiError::new(404, Reason::NotFound, format!("device `{name}` has no approval to withdraw"));
    let op = devices::withdraw(name, &store.view(), now()).ok_or_else(missing)?;
    store.write_raw(Txn::one(op)).await?;
    tracing::info!(device = name, "withdrew a device's approval");
    Ok(response::tree(200, &json!({"device": name}), Style::PLAIN))
}

/// GET `/dhow/v1/nodes/NAME`: the labels and taints for the successor of a node whose Node is gone.
pub(crate) async fn inheritance(store: &Store, name: &str) -> Result<ApiResponse, ApiError> {
    store.barrier().await?;
    let missing = || ApiError::new(404, Reason::NotFound, format!("no removed node is named `{name}`"));
    let enrollment = keys::inheritance(name, &store.view()).ok_or_else(missing)?;
    Ok(response::tree(200, &json!(enrollment), Style::PLAIN))
}
