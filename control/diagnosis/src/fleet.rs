//! Reads the view of a fleet and changes its rollouts, for `dhow fleet` and the dashboard.

use dhow_client::{Client, ClientError, PatchType, escape, resource_path};
use dhow_fleet::waves::{self, Operation, OperationError};
use serde_json::{Value as Tree, json};
use std::time::Duration;

pub use crate::gather::read_fleet as read;
pub use dhow_diagnosis_core::fleet::{Application, Fleet, Node, OPERATIONS, Rollout, RolloutName, Site, State};

/// The controller writes the same object, so an operation is retried for about five seconds.
const ATTEMPTS_MAX: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why a rollout was not changed.
#[derive(Debug, thiserror::Error)]
pub enum OperateError {
    #[error(transparent)]
    Api(#[from] ClientError),
    #[error(transparent)]
    Refused(#[from] OperationError),
}

/// Applies an operation, and returns the stored object.
///
/// It applies only to `revision`, which defaults to the first [`waves::subject`] that is read. A retry must not approve
/// a version that the user has not seen, or undo someone else's undo.
pub async fn operate(
    client: &Client,
    rollout: &RolloutName,
    operation: Operation,
    revision: &mut Option<String>,
) -> Result<Tree, OperateError> {
    for _ in 1..ATTEMPTS_MAX {
        match attempt(client, rollout, operation, revision).await {
            Err(OperateError::Api(error)) if error.is(409) => {}
            Err(OperateError::Refused(OperationError::Outdated)) => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    attempt(client, rollout, operation, revision).await
}

async fn attempt(
    client: &Client,
    RolloutName { namespace, name }: &RolloutName,
    operation: Operation,
    revision: &mut Option<String>,
) -> Result<Tree, OperateError> {
    let mut history = Tree::Null;
    let path = match namespace.as_deref() {
        Some(namespace) => {
            if operation == Operation::Undo {
                history =
                    client.get(&resource_path("apps", "v1", "controllerrevisions", Some(namespace), None)).await?;
            }
            resource_path("apps", "v1", "daemonsets", Some(namespace), Some(name))
        }
        None => format!("{}/{}", waves::PATH, escape(name)),
    };
    let object = client.get(&path).await?;
    let subject = revision.clone().unwrap_or_else(|| waves::subject(operation, &object));
    let revisions = history["items"].as_array().map(Vec::as_slice).unwrap_or_default();
    let changed = waves::operate_on(&subject, operation, &object, revisions)?;
    *revision = Some(subject);
    let stored = client.update(&path, &changed).await?;
    if operation == Operation::Undo && object["metadata"]["managedFields"].is_array() {
        // The undone fields go back to their managers, whose next server-side apply would otherwise conflict with ours.
        let patch = json!({"metadata": {"managedFields": object["metadata"]["managedFields"]}});
        client.patch(&path, PatchType::Merge, &patch).await?;
    }
    Ok(stored)
}
