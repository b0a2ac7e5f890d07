//! Records a manual backup once its client confirms that it has stored it.

use crate::backup::Backups;
use crate::backup::file::DamagedFiles;
use crate::clock::now;
use crate::membership::{Membership, status};
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::status::ApiError;
use dhow_types::Time;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The facts about a stored backup. It needs no state of the download, so any control node can record it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Receipt {
    pub bytes: u64,
    /// The time at which it began, by the control node's clock, if it includes volumes.
    pub volumes_at: Option<Time>,
    /// The PersistentVolumes whose current data it lacks.
    pub lacking: Vec<String>,
    /// The damaged files in it, by PersistentVolume.
    pub damaged: BTreeMap<String, DamagedFiles>,
    /// The boot ID of the client's machine, if the backup is on a disk of that machine.
    pub boot_id: Option<String>,
}

/// The place of a manual backup.
#[derive(Clone, Copy)]
pub(super) enum Whereabouts {
    ControlNode,
    Elsewhere,
}

/// POST `/dhow/v1/backup`: records a [`Receipt`].
pub(crate) async fn confirm(
    backups: &Arc<Backups>,
    membership: &Membership,
    body: RequestBody,
) -> Result<ApiResponse, ApiError> {
    let receipt: Receipt = serde_json::from_slice(&read_body(body).await?)
        .map_err(|error| ApiError::bad_request(format!("error decoding the receipt of a backup: {error}")))?;
    let whereabouts = match &receipt.boot_id {
        Some(boot_id) if runs_control_node(membership, boot_id).await => Whereabouts::ControlNode,
        _ => Whereabouts::Elsewhere,
    };
    let backups = backups.clone();
    let noted = dhow_tasks::spawn_blocking(move || backups.note_receipt(receipt, whereabouts, now())).await;
    noted.map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(response::tree(200, &json!({"kind": "Status", "apiVersion": "v1", "status": "Success"}), Style::PLAIN))
}

async fn runs_control_node(membership: &Membership, boot_id: &str) -> bool {
    let members = membership.known_members();
    let reports = members.iter().filter(|member| !member.witness).map(|member| status::ask(membership, member));
    join_all(reports).await.iter().any(|report| report["bootId"] == boot_id)
}
