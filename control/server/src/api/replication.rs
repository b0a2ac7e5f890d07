//! Applies the requests and reports of nodes to the record of a replicated volume, and passes on the orders of
//! administrators about copies that are set aside.

use crate::admission::Admission;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::store::Store;
use crate::streams::{Streams, transfer};
use dhow_api::kinds::Kinds;
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_controllers::restored_record;
use dhow_gate::User;
use dhow_gate::write::{self as plan, Name};
use dhow_replication::aside::Order;
use dhow_replication::{Answer, Call, RECORD_ANNOTATION, REPORTS_ANNOTATION, ROUTE, Record, Reports, Request};
use dhow_types::NodeName;
use serde_json::json;

const VOLUMES: &str = "persistentvolumes";

/// POST `/dhow/v1/volumes/replication`. The record decides what the calling node may change.
pub(crate) async fn call(
    store: &Store,
    admission: &Admission,
    user: &User,
    body: RequestBody,
) -> Result<ApiResponse, ApiError> {
    let node = NodeName::new(user.node().ok_or_else(|| ApiError::forbidden_path(&user.name, "post", ROUTE))?);
    let call: Call = serde_json::from_slice(&read_body(body).await?)
        .map_err(|error| ApiError::bad_request(format!("error decoding the call about a volume: {error}")))?;
    // A call that writes nothing must not be answered from a stale record either.
    store.barrier().await?;
    let kind = Kinds::built_in().by_kind("v1", "PersistentVolume").expect("the kind is built in");
    let name = Name { namespace: "", name: &call.volume };
    let mut answer = None;
    let written = admission.write(kind, false, |ctx| {
        let stored = ctx.view.get(&plan::key_of(kind, name)).ok_or_else(|| ApiError::not_found(VOLUMES, name.name))?;
        let mut volume = stored.tree();
        // Only the node that a restored local volume is on can say that the volume has got a record since the backup.
        if matches!(call.request, Some(Request::Recall { .. }))
            && meta::annotation(&volume, RECORD_ANNOTATION).is_none()
            && let Some(record) = restored_record(&stored).filter(|record| record.primary == node)
        {
            meta::set_annotation(&mut volume, RECORD_ANNOTATION, &record.to_json());
        }
        answer = Some(apply(&mut volume, &node, &call)?);
        // Writes wait for this, and a webhook's own Pod may be among the writers.
        plan::update(&ctx.unasked(), kind, name, volume)
    });
    written.await?;
    Ok(response::tree(200, &json!(answer), Style::PLAIN))
}

/// POST `/dhow/v1/volumes/set-aside`.
pub(crate) async fn order(streams: &Streams, body: RequestBody) -> Result<ApiResponse, ApiError> {
    let Order { node, name, action } = serde_json::from_slice(&read_body(body).await?)
        .map_err(|error| ApiError::bad_request(format!("error decoding the order about a copy: {error}")))?;
    let outcome = transfer::ask(streams, &node, &dhow_replication::transfer::Request::SetAside { name, action }).await;
    outcome.map_err(|why| ApiError::new(409, Reason::Conflict, why))?;
    Ok(response::tree(200, &json!({"status": "Success"}), Style::PLAIN))
}

fn apply(volume: &mut Tree, node: &NodeName, call: &Call) -> Result<Answer, ApiError> {
    let refused = |why: &str| ApiError::refused(VOLUMES, &call.volume, why);
    let text = meta::annotation(volume, RECORD_ANNOTATION).ok_or_else(|| refused("the volume is not replicated"))?;
    let old = Record::parse(text).map_err(|refusal| refused(&refusal.to_string()))?;
    let (record, refused) = match call.request.as_ref().map(|request| old.apply(node, request)) {
        Some(Ok(record)) => (record, None),
        Some(Err(refusal)) => (old, Some(refusal.to_string())),
        None => (old, None),
    };
    meta::set_annotation(volume, RECORD_ANNOTATION, &record.to_json());
    let mut reports = Reports::parse(meta::annotation(volume, REPORTS_ANNOTATION));
    call.report.iter().for_each(|report| reports.set(node, report.clone()));
    reports.prune(&record);
    if let Some(json) = reports.to_json() {
        meta::set_annotation(volume, REPORTS_ANNOTATION, &json);
    } else if let Some(annotations) = meta::at_mut(volume, "metadata.annotations").and_then(Tree::as_object_mut) {
        annotations.remove(REPORTS_ANNOTATION);
    }
    Ok(Answer { record, refused })
}
