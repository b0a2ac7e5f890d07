//! Serves the group `authorization.k8s.io`: access and rules reviews (`kubectl auth can-i`).

use crate::protocol::body::{RequestBody, read_typed};
use crate::protocol::request::{header, style};
use crate::protocol::response::{self, ApiResponse};
use crate::store::Store;
use dhow_api::decode::Decoded;
use dhow_api::status::ApiError;
use dhow_api::{discovery, meta};
use dhow_gate::media::{self, Endpoint};
use dhow_gate::review::{self, Review};
use dhow_gate::{Query, RequestInfo, ResourceRequest, User, Verb, options};
use http::Request;
use http::header::{ACCEPT, CONTENT_TYPE};

/// Answers a review; nothing of it is stored.
pub(crate) async fn handle(
    store: &Store,
    user: &User,
    info: &RequestInfo,
    target: &ResourceRequest,
    query: &Query<'_>,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let review = Review::of(&target.resource).filter(|review| {
        let is_local = *review == Review::LocalAccess;
        target.version == discovery::AUTHORIZATION_VERSION && is_local != target.namespace.is_empty()
    });
    let review = review.filter(|_| target.subresource.is_empty()).ok_or_else(ApiError::no_such_path)?;
    if info.verb != Verb::Create || !target.name.is_empty() {
        return Err(ApiError::method_not_allowed_here());
    }
    let (head, body) = request.into_parts();
    let accepted = media::negotiate(header(&head.headers, ACCEPT), Endpoint::Plain)?;
    let options = options::write_options("CreateOptions", query)?;
    let content_type = header(&head.headers, CONTENT_TYPE);
    let Decoded { mut tree, warnings } =
        read_typed(user, content_type, body, &review.schema(), options.validation).await?;
    let status = review::answer(review, &tree, &target.namespace, user, (&store.view(), &store.kinds()))?;
    meta::set(&mut tree, "status", status);
    let mut answer = response::tree(201, &tree, style(query, &head.headers, accepted));
    response::warn(&mut answer, &warnings);
    Ok(answer)
}
