//! Serves ComponentStatus objects: the health of the store, and of the controllers and the scheduler, which run on the
//! leader.

use crate::admission::Admission;
use crate::api::read;
use crate::protocol::request::Call;
use crate::protocol::response::ApiResponse;
use dhow_api::status::ApiError;
use dhow_gate::Verb;
use dhow_gate::list::Page;
use dhow_gate::media::Endpoint;
use dhow_state::{Key, Object};
use serde_json::json;
use std::sync::Arc;

/// What upstream calls them, in the order of their names.
const COMPONENTS: [&str; 3] = ["controller-manager", "etcd-0", "scheduler"];

/// GET of one or of all.
pub(crate) async fn handle(call: &Call<'_, Admission>, verb: Verb) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let fault = call.state.store.barrier().await.err().map(|error| error.message);
    let health = match &fault {
        None => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Some(why) => json!({"type": "Healthy", "status": "False", "error": why}),
    };
    let revision = call.state.store.replica.state().revision();
    let object = |name: &str| {
        let tree =
            json!({"apiVersion": "v1", "kind": "ComponentStatus", "metadata": {"name": name}, "conditions": [health]});
        let key = Key::new(call.kind.resource(), "", name);
        let made = Object::restore(key, revision, tree.to_string().into());
        made.map(Arc::new).map_err(|error| ApiError::internal(error.to_string()))
    };
    if verb == Verb::List {
        let items = COMPONENTS.iter().map(|name| object(name)).collect::<Result<Vec<_>, _>>()?;
        return read::show_list(call, accepted, Page { items, revision, resume: None, remaining: None });
    }
    let name = call.target.name.as_str();
    if !COMPONENTS.contains(&name) {
        return Err(ApiError::not_found(&call.kind.resource(), name));
    }
    let object = object(name)?;
    Ok(read::show(call, accepted, &object))
}
