//! Handles GET and LIST.

use crate::admission::{Admission, versions};
use crate::api::peers::PeerView;
use crate::clock::now;
use crate::protocol::request::Call;
use crate::protocol::response::{self, ApiResponse, Items, Style};
use bytes::Bytes;
use dhow_api::kinds::Subresource;
use dhow_api::status::ApiError;
use dhow_api::table::{self, Include};
use dhow_api::{Tree, meta};
use dhow_gate::Query;
use dhow_gate::list::Page;
use dhow_gate::media::{Accepted, Encoding, Endpoint, Shape};
use dhow_gate::options::{self, At};
use dhow_gate::write::{Name, key_of, scale_of};
use dhow_state::Object;
use dhow_types::Revision;
use serde_json::json;
use std::borrow::Cow;
use std::sync::Arc;

/// What a GET of one object says about its age.
fn age_of(call: &Call<'_, Admission>) -> Result<At, ApiError> {
    let Some(text) = call.query.non_empty("resourceVersion") else { return Ok(At::Newest) };
    match text.parse() {
        Ok(0) => Ok(At::Any),
        Ok(revision) => Ok(At::NotOlderThan(Revision(revision))),
        Err(_) => Err(ApiError::bad_request(format!("resourceVersion: Invalid value: \"{text}\": must be a number"))),
    }
}

async fn find(call: &Call<'_, Admission>) -> Result<Arc<Object>, ApiError> {
    let at = age_of(call)?;
    call.state.store.catch_up(at).await?;
    if let At::NotOlderThan(wanted) = at {
        let current = call.state.store.replica.state().revision();
        if wanted > current {
            return Err(ApiError::too_large_version(wanted.0, current.0));
        }
    }
    let name = Name { namespace: &call.target.namespace, name: &call.target.name };
    let found = call.state.store.replica.state().get(&key_of(call.kind, name)).cloned();
    let found = found.ok_or_else(|| ApiError::not_found(&call.kind.stored().resource(), name.name))?;
    versions::convert_one(call.state, call.kind, found).await
}

/// One object; its status sub-resource shows the same.
pub(crate) async fn get(call: &Call<'_, Admission>) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let object = find(call).await?;
    Ok(show(call, accepted, &object))
}

/// An object as the client wants to read it.
pub(crate) fn show(call: &Call<'_, Admission>, accepted: Accepted, object: &Object) -> ApiResponse {
    match accepted.shape {
        Shape::Object | Shape::Discovery(_) => response::stored(200, call.kind, object, call.style(accepted)),
        Shape::Metadata | Shape::Table => summary(call, accepted, 200, &response::tree_of(call.kind, object)),
    }
}

/// Responds with the table or the metadata of an object in its stored form.
pub(crate) fn summary(call: &Call<'_, Admission>, accepted: Accepted, code: u16, tree: &Tree) -> ApiResponse {
    let list_meta = json!({"resourceVersion": meta::resource_version(tree)});
    let summary = match accepted.shape {
        Shape::Table if call.target.subresource == Subresource::Scale.name() => {
            table::of_scale(tree, include(call.query), now())
        }
        Shape::Table => table::table(call.kind, &[tree], &list_meta, include(call.query), now(), true),
        _ => table::partial_metadata(tree),
    };
    response::tree(code, &in_meta_version(accepted, summary), call.style(accepted))
}

/// Gives a table or metadata the version of `meta.k8s.io` that the client accepts.
pub(crate) fn in_meta_version(accepted: Accepted, mut tree: Tree) -> Tree {
    if accepted.is_v1beta1 {
        table::to_v1beta1(&mut tree);
    }
    tree
}

/// The scale of a workload.
pub(crate) async fn scale(call: &Call<'_, Admission>) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let object = find(call).await?;
    let scale = scale_of(call.kind, &response::tree_of(call.kind, &object))?;
    Ok(match accepted.shape {
        Shape::Object | Shape::Discovery(_) => response::tree(200, &scale, call.style(accepted)),
        Shape::Metadata | Shape::Table => summary(call, accepted, 200, &scale),
    })
}

pub(crate) async fn list(call: &Call<'_, Admission>) -> Result<ApiResponse, ApiError> {
    let accepted = call.accepted(Endpoint::Objects)?;
    let style = call.style(accepted);
    let options = options::list_options(call.kind, call.query)?;
    let namespace = Some(call.target.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    // Pages after the first show the state of the first, which this member must have reached.
    let at = options.resume.as_ref().map_or(options.at, |resume| At::NotOlderThan(resume.revision));
    call.state.store.catch_up(at).await?;
    let mut page = match versions::list(call.state, call.kind, namespace, &options).await {
        Ok(page) => page,
        Err(error) => {
            let mut status = error.error.to_tree();
            if let Some(resume) = error.resume {
                status["metadata"] = json!({"continue": resume});
            }
            return Ok(response::status(&error.error, &status, style));
        }
    };
    if let Some(peers) = PeerView::of(call) {
        peers.trim(&mut page.items);
    }
    show_list(call, accepted, page)
}

/// Objects as the client wants to read them.
pub(crate) fn show_list(call: &Call<'_, Admission>, accepted: Accepted, page: Page) -> Result<ApiResponse, ApiError> {
    let style = call.style(accepted);
    Ok(match accepted.shape {
        Shape::Table => {
            let trees = page.items.iter().map(|item| Cow::Owned(response::tree_of(call.kind, item)));
            let table = table::table_of(call.kind, trees, &list_meta(&page), include(call.query), now(), true);
            response::tree(200, &in_meta_version(accepted, table), style)
        }
        Shape::Metadata => {
            let items: Vec<Tree> = page.items.iter().map(|item| table::partial_metadata(&item.metadata())).collect();
            let list = json!({
                "kind": "PartialObjectMetadataList",
                "apiVersion": "meta.k8s.io/v1",
                "metadata": list_meta(&page),
                "items": items,
            });
            response::tree(200, &in_meta_version(accepted, list), style)
        }
        Shape::Object | Shape::Discovery(_) => objects(call, page, style)?,
    })
}

/// A list of objects, unparsed where the client's style allows.
fn objects(call: &Call<'_, Admission>, page: Page, style: Style) -> Result<ApiResponse, ApiError> {
    let kind = call.kind.list_kind();
    let api_version = call.kind.api_version();
    let meta = list_meta(&page);
    // As in Kubernetes, only the items of custom kinds repeat their type. Typed clients clear it in single objects but not
    // in items, so the two would otherwise differ.
    let items_are = if call.kind.is_custom() { Items::Typed } else { Items::Untyped };
    if style.is_as_stored() && page.items.iter().all(|item| call.kind.is_as_stored(item.revision)) {
        let head = format!(r#"{{"kind":"{kind}","apiVersion":"{api_version}","metadata":{meta},"items":["#);
        return Ok(response::stored_list(200, Bytes::from(head), page.items, items_are, style));
    }
    if style.encoding == Encoding::Protobuf {
        return response::protobuf_list(call.kind, &meta, page.items, style);
    }
    let shown = |item: &Arc<Object>| {
        let mut tree = item.tree();
        call.kind.from_stored(&mut tree);
        if items_are == Items::Untyped {
            meta::map_of(&mut tree).retain(|field, _| field != "apiVersion" && field != "kind");
        }
        tree
    };
    let items: Vec<Tree> = page.items.iter().map(shown).collect();
    let list = json!({"kind": kind, "apiVersion": api_version, "metadata": meta, "items": items});
    Ok(response::tree(200, &list, style))
}

fn list_meta(page: &Page) -> Tree {
    let mut meta = json!({"resourceVersion": page.revision.to_string()});
    if let Some(resume) = &page.resume {
        meta["continue"] = resume.as_str().into();
    }
    if let Some(remaining) = page.remaining {
        meta["remainingItemCount"] = remaining.into();
    }
    meta
}

/// How much of each object a table carries beside its cells.
pub(crate) fn include(query: &Query<'_>) -> Include {
    match query.get("includeObject") {
        Some("None") => Include::None,
        Some("Object") => Include::Object,
        _ => Include::Metadata,
    }
}
