//! Deletes the objects that aggregated servers hold in a terminating namespace.

use super::discovery::{call, get};
use crate::aggregation::Aggregation;
use dhow_api::status::ApiError;
use dhow_api::{Tree, meta};
use dhow_client::escape;
use dhow_gate::aggregation::Remote;
use http::{Method, StatusCode};

/// Maximum objects of one resource that one attempt deletes singly. The next attempt continues.
const OBJECTS_MAX: usize = 500;

/// Deletes the namespace's objects on all servers, and fails while any remain. A server that ran in the namespace is
/// gone by now, and is skipped.
pub(crate) async fn empty(aggregation: &Aggregation, namespace: &str) -> Result<(), ApiError> {
    let Some(remotes) = aggregation.store.remotes.now() else { return Ok(()) };
    let mut first_fault = None;
    for remote in remotes.all().iter().filter(|remote| remote.service.0 != namespace) {
        if let Err(why) = empty_server(aggregation, remote, namespace).await {
            first_fault.get_or_insert(format!("APIService {}: {why}", remote.name));
        }
    }
    first_fault.map_or(Ok(()), |fault| Err(ApiError::unavailable(fault)))
}

async fn empty_server(aggregation: &Aggregation, remote: &Remote, namespace: &str) -> Result<(), String> {
    let discovery = parse(&get(aggregation, remote, &remote.path()).await?)?;
    // Every resource gets its turn: the objects of one may wait for those of another.
    let mut first_fault = None;
    for resource in meta::list(&discovery, "resources") {
        let name = meta::text(resource, "name");
        let can = |verb: &str| meta::list(resource, "verbs").iter().any(|offered| offered == verb);
        if !meta::truth(resource, "namespaced") || name.contains('/') || !can("delete") {
            continue;
        }
        let path = format!("{}/namespaces/{namespace}/{}", remote.path(), escape(name));
        if let Err(why) = empty_collection(aggregation, remote, &path, can("deletecollection")).await {
            first_fault.get_or_insert(format!("{name}: {why}"));
        }
    }
    first_fault.map_or(Ok(()), Err)
}

async fn empty_collection(aggregation: &Aggregation, remote: &Remote, path: &str, at_once: bool) -> Result<(), String> {
    let list = format!("{path}?limit={OBJECTS_MAX}");
    if at_once {
        request(aggregation, remote, Method::DELETE, path).await?;
    }
    let found = request(aggregation, remote, Method::GET, &list).await?;
    let found = meta::list(&found, "items");
    if found.is_empty() {
        return Ok(());
    }
    for object in found.iter().filter(|object| !meta::is_deleting(object)).take(OBJECTS_MAX) {
        request(aggregation, remote, Method::DELETE, &format!("{path}/{}", escape(meta::name(object)))).await?;
    }
    match meta::list(&request(aggregation, remote, Method::GET, &list).await?, "items").first() {
        Some(object) => Err(format!("`{}` is not deleted yet", meta::name(object))),
        None => Ok(()),
    }
}

/// Returns the answer to a GET, and null for a DELETE, a missing object or an unsupported verb.
async fn request(aggregation: &Aggregation, remote: &Remote, method: Method, path: &str) -> Result<Tree, String> {
    match call(aggregation, remote, method.clone(), path).await? {
        (StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED, _) => Ok(Tree::Null),
        (status, _) if !status.is_success() => Err(format!("{method} returned status {}", status.as_u16())),
        (_, text) if method == Method::GET => parse(&text),
        _ => Ok(Tree::Null),
    }
}

fn parse(text: &[u8]) -> Result<Tree, String> {
    serde_json::from_slice(text).map_err(|error| format!("the response is not JSON: {error}"))
}
