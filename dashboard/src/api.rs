//! Passes the page's requests to the Kubernetes API.
//!
//! Paths are read by the API server's own parser and checked against lists of what is allowed, so no spelling of
//! `proxy` gets through. Of the browser's headers only two are passed on, so the page cannot impersonate anyone.

use crate::response::{self, Failure, Request, Response, read_body};
use crate::server::{Access, Shared};
use dhow_gate::{Query, RequestInfo, ResourceRequest, Target, Verb};
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE, WARNING};
use std::time::Duration;

/// Maximum size of a request: above the API server's own limit, whose message is clearer.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// Maximum wait for a response; the API server gives up after a minute itself.
const TIMEOUT: Duration = Duration::from_secs(70);

const SUBRESOURCES: [&str; 6] = ["", "status", "scale", "log", "eviction", "resize"];
/// Paths that name no resource. They can only be read.
const PATHS: [&str; 9] = [
    "/api",
    "/apis",
    "/openapi",
    "/version",
    "/healthz",
    "/readyz",
    "/dhow/v1/status",
    "/dhow/v1/members",
    "/dhow/v1/logs",
];
/// Creating one of these stores nothing: it asks about the caller.
const SELF_REVIEWS: [&str; 3] = [
    "selfsubjectaccessreviews.authorization.k8s.io",
    "selfsubjectrulesreviews.authorization.k8s.io",
    "selfsubjectreviews.authentication.k8s.io",
];

pub(crate) async fn pass(shared: &Shared, target: &str, request: Request) -> Result<Response, Failure> {
    check(request.method(), target, shared.access)?;
    let (head, body) = request.into_parts();
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("application/json");
    let body = read_body(body, REQUEST_BYTES_MAX).await?;
    let body = (!body.is_empty()).then(|| (header(CONTENT_TYPE), body));
    let sent = shared.client.request(head.method.clone(), target, header(ACCEPT), body);
    let answer = tokio::time::timeout(TIMEOUT, sent).await;
    let answer = answer.map_err(|_| Failure::unreachable("the cluster did not respond in time"))??;
    // An aggregated API is served by a Pod, which may claim any content type.
    let is_json = answer.headers.get(CONTENT_TYPE).is_some_and(|of| of.as_bytes().starts_with(b"application/json"));
    let mut response =
        response::typed(if is_json { "application/json" } else { "text/plain; charset=utf-8" }, answer.body);
    *response.status_mut() = answer.status;
    for warning in answer.headers.get_all(WARNING) {
        response.headers_mut().append(WARNING, warning.clone());
    }
    Ok(response)
}

/// Returns the collection that a watch request names, or refuses it.
pub(crate) fn collection(target: &str) -> Result<ResourceRequest, Failure> {
    match check(&Method::GET, target, Access::ReadOnly)? {
        RequestInfo { verb: Verb::List, target: Target::Resource(resource), .. } => Ok(resource),
        _ => Err(Failure::bad_request(format!("`{target}` is not a collection"))),
    }
}

fn check(method: &Method, target: &str, access: Access) -> Result<RequestInfo, Failure> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = Query::parse(query);
    let info = RequestInfo::parse(method.as_str(), path, &query);
    let is_allowed = match &info.target {
        _ if !is_plain(path) || info.verb == Verb::Other => false,
        Target::Path(_) => PATHS.iter().any(|known| matches!(path.strip_prefix(known), Some(rest) if is_below(rest))),
        Target::Resource(resource) => {
            let is_legacy_proxy = resource.resource.eq_ignore_ascii_case("proxy");
            SUBRESOURCES.contains(&resource.subresource.as_str()) && resource.rest.is_empty() && !is_legacy_proxy
        }
    };
    if !is_allowed {
        return Err(Failure::forbidden(format!("the dashboard does not pass on {method} `{path}`")));
    }
    if info.verb == Verb::Watch || query.is_true("follow") {
        return Err(Failure::bad_request("watches and followed logs use the dashboard's WebSocket"));
    }
    let is_self_review = info.resource().is_some_and(|resource| SELF_REVIEWS.contains(&&*resource.group_resource()));
    if !info.verb.is_read() && !is_self_review {
        access.check_write()?;
    }
    Ok(info)
}

fn is_below(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with('/')
}

/// Returns whether a path means the same to every server and proxy: it has no empty or dot segments, and no encoded
/// separators, dots or percent signs.
fn is_plain(path: &str) -> bool {
    let lower = path.to_ascii_lowercase();
    let has_odd_characters = ["%2f", "%5c", "%2e", "%25", "\\", "#"].iter().any(|odd| lower.contains(odd));
    let segments = path.strip_prefix('/').map(|path| path.split('/'));
    !has_odd_characters && segments.is_some_and(|mut all| all.all(|segment| !matches!(segment, "" | "." | "..")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_requests_are_passed_on() {
        // The reason of the refusal with full access, and with `--read-only`.
        let allowed = ["", ""];
        let write = ["", "ReadOnly"];
        let refused = ["Forbidden"; 2];
        let stream = ["BadRequest"; 2];
        for (request, expected) in [
            ("GET /api/v1/pods?labelSelector=a%2Fb", allowed),
            ("GET /apis/apps/v1", allowed),
            ("GET /dhow/v1/status", allowed),
            ("GET /api/v1/namespaces/proxy/services/proxy", allowed),
            ("GET /apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode", allowed),
            ("GET /api/v1/namespaces/a/pods/p/log?follow=false", allowed),
            ("POST /apis/authorization.k8s.io/v1/selfsubjectrulesreviews", allowed),
            ("POST /apis/example.com/v1/selfsubjectrulesreviews", write),
            ("POST /api/v1/namespaces/a/pods?dryRun=All", write),
            ("PATCH /apis/apps/v1/namespaces/a/deployments/d/scale", write),
            ("DELETE /api/v1/namespaces/a", write),
            ("GET /api/v1/namespaces/a/pods/p/proxy", refused),
            ("GET /api/v1/namespaces/a/pods/p:80/proxy/", refused),
            ("GET /api/v1/namespaces/a/services/s/%70roxy/index.html", refused),
            ("GET /api/v1/namespaces/a/services/s/PROXY", refused),
            ("GET /api/v1/namespaces/a/pods/p%2Fproxy", refused),
            ("GET /api/v1/namespaces/a/pods/p%252Fproxy", refused),
            ("GET /api/v1/namespaces/a/pods/p//proxy", refused),
            ("GET /api/v1/namespaces/a/pods/p/log/../proxy", refused),
            ("GET /openapi/%2e%2E/api/v1/nodes/n/proxy", refused),
            ("GET //api/v1/nodes/n/proxy/metrics", refused),
            ("GET /%61pi/v1/nodes/n/proxy", refused),
            ("GET /api/v1/watch/nodes/n/proxy", refused),
            ("GET /api/v1/proxy/nodes", refused),
            ("GET /api/v1/namespaces/a/pods/p/exec?command=sh", refused),
            ("POST /api/v1/namespaces/a/pods/p/attach", refused),
            ("GET /api/v1/namespaces/a/pods/p/portforward", refused),
            ("POST /api/v1/namespaces/a/serviceaccounts/default/token", refused),
            ("GET /dhow/v1/backup", refused),
            ("POST /dhow/v1/members", refused),
            ("GET /versions", refused),
            ("GET /api/v1/pods?watch", stream),
            ("GET /api/v1/namespaces/a/pods/p/log?follow=1", stream),
        ] {
            let (method, target) = request.split_once(' ').unwrap();
            let reason = |access| check(&method.parse().unwrap(), target, access).err().map(|failure| failure.reason);
            let reasons = [Access::Full, Access::ReadOnly].map(|access| reason(access).unwrap_or_default());
            assert_eq!(reasons, expected, "{request}");
        }
    }
}
