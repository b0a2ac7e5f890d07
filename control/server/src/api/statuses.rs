//! Writes the statuses of many Pods in one request.
//!
//! Without batching, an agent that starts thousands of Pods would spend as much on request overhead as on content. Each
//! status is written, rejected and published as if it had been sent alone.

use crate::admission::Admission;
use crate::protocol::body::{RequestBody, read_body};
use crate::protocol::response::{self, ApiResponse, Style};
use dhow_api::Tree;
use dhow_api::decode::Validation;
use dhow_api::kinds::POD;
use dhow_api::status::ApiError;
use dhow_gate::User;
use dhow_gate::authorize::{STATUSES_PATH, is_bound_to};
use dhow_gate::media::PatchType;
use dhow_gate::write::{self as plan, Name, Part, Patch};
use futures_util::future::join_all;
use serde::Deserialize;

/// Statuses of one request. Agents send no more; it bounds what one request has under way in the store.
const STATUSES_MAX: usize = 256;

#[derive(Deserialize)]
struct Told {
    namespace: String,
    name: String,
    uid: String,
    /// Merged as by a strategic merge patch of the pod's `/status`.
    status: Tree,
}

/// Writes statuses. Answers with a list in the same order: nothing for what is written, else the `Status` that says why
/// not.
pub(crate) async fn write(admission: &Admission, user: &User, body: RequestBody) -> Result<ApiResponse, ApiError> {
    // Who else may write statuses does so one by one.
    let node = user.node().ok_or_else(|| ApiError::forbidden_path(&user.name, "post", STATUSES_PATH))?;
    let told: Vec<Told> = serde_json::from_slice(&read_body(body).await?)
        .map_err(|error| ApiError::bad_request(format!("error decoding statuses: {error}")))?;
    if told.len() > STATUSES_MAX {
        return Err(ApiError::bad_request(format!(
            "the request has {} statuses, but the limit is {STATUSES_MAX}",
            told.len()
        )));
    }
    let written = told.into_iter().map(|one| async move {
        match write_one(admission, (user, node), one).await {
            Ok(()) => Tree::Null,
            Err(error) => error.to_tree(),
        }
    });
    Ok(response::tree(200, &join_all(written).await.into(), Style::PLAIN))
}

async fn write_one(
    admission: &Admission,
    (user, node): (&User, &str),
    Told { namespace, name, uid, status }: Told,
) -> Result<(), ApiError> {
    let name = Name { namespace: &namespace, name: &name };
    let body = Tree::from_iter([("status", status)]);
    let patch = Patch { ty: PatchType::Strategic, body: &body, validation: Validation::Ignore, of: Part::Status };
    let written = admission.write(&POD, false, |ctx| {
        if !is_bound_to(node, name, ctx.view) {
            return Err(ApiError::refused(
                "pods",
                name.name,
                "the Pod is not bound to the node that reports its status",
            ));
        }
        plan::check_uid(ctx, &POD, name, &uid)?;
        plan::patch(&ctx.of(user), &POD, name, patch)
    });
    written.await.map(drop)
}
