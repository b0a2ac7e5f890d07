//! Forwards a request to an aggregated server, with the user's identity in headers.

use super::link;
use crate::aggregation::Aggregation;
use crate::protocol::body::RequestBody;
use crate::protocol::response::{self, ApiResponse};
use crate::streams::kubelet::body_chunks;
use crate::streams::pod_proxy::{strip_headers, switch};
use dhow_api::status::ApiError;
use dhow_gate::User;
use dhow_gate::aggregation::{Remote, user_headers};
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderName, HeaderValue, UPGRADE};
use http::{HeaderMap, Request, Response, StatusCode, Uri};

/// What the names of headers begin with by which a server is told who asks. Nobody else may send them.
const REMOTE: &str = "x-remote-";

/// Answers with what the server says. Watches and other protocols pass as they come.
pub(crate) async fn forward(
    aggregation: &Aggregation,
    user: &User,
    remote: &Remote,
    mut request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    if !remote.is_available {
        return Err(ApiError::unavailable(format!("service unavailable: APIService {} is not available", remote.name))
            .at_once());
    }
    let is_upgrade = request.headers().contains_key(UPGRADE);
    let client = is_upgrade.then(|| hyper::upgrade::on(&mut request));
    let (head, body) = request.into_parts();
    let mut passed = Request::new(link::body(body));
    *passed.method_mut() = head.method;
    *passed.uri_mut() = address(remote, &head.uri)?;
    *passed.headers_mut() = headers(&head.headers, user, is_upgrade);
    let failed = |why: String| ApiError::unavailable(format!("error trying to reach service: {why}")).at_once();
    let answer = link::send(aggregation, remote, passed, is_upgrade).await.map_err(failed)?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS
        && let Some(client) = client
    {
        return Ok(switch(&aggregation.streams, answer, client));
    }
    let status = answer.status();
    let mut headers = answer.headers().clone();
    strip_headers(&mut headers);
    let mut shown = Response::new(response::streamed(body_chunks(answer, aggregation.store.stop.clone())));
    (*shown.status_mut(), *shown.headers_mut()) = (status, headers);
    Ok(shown)
}

/// The same path at the server's own name.
pub(super) fn address(remote: &Remote, asked: &Uri) -> Result<Uri, ApiError> {
    let (namespace, name, port) = &remote.service;
    let path = asked.path_and_query().map_or("/", |path| path.as_str());
    let uri = format!("https://{name}.{namespace}.svc:{port}{path}").parse();
    uri.map_err(|error| ApiError::bad_request(format!("invalid path `{path}`: {error}")))
}

fn headers(asked: &HeaderMap, user: &User, is_upgrade: bool) -> HeaderMap {
    let mut headers = asked.clone();
    let forged: Vec<HeaderName> = asked.keys().filter(|name| name.as_str().starts_with(REMOTE)).cloned().collect();
    strip_headers(&mut headers);
    for name in forged.iter().chain([&HOST]) {
        headers.remove(name);
    }
    for (name, value) in user_headers(user) {
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_bytes(value.as_bytes()))
        {
            headers.append(name, value);
        }
    }
    if let (true, Some(protocol)) = (is_upgrade, asked.get(UPGRADE)) {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, protocol.clone());
        headers.remove(CONTENT_LENGTH);
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_can_say_for_whom_they_ask() {
        let mut asked = HeaderMap::new();
        for (name, value) in [
            ("authorization", "Bearer a"),
            ("x-remote-user", "root"),
            ("x-remote-group", "system:masters"),
            ("x-remote-extra-a", "b"),
            ("accept", "*/*"),
        ] {
            asked.append(name, HeaderValue::from_static(value));
        }
        let passed = headers(&asked, &User::authenticated("jane", []), false);
        let mut passed: Vec<(&str, &str)> =
            passed.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        passed.sort_unstable();
        assert_eq!(passed, [("accept", "*/*"), ("x-remote-group", "system:authenticated"), ("x-remote-user", "jane")]);
    }
}
