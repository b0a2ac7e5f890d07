//! Responses that the proxy generates itself.

use crate::request::body::ResponseBody;
use bytes::Bytes;
use dhow_routes::{Cors, CorsDialect, Path, Redirect};
use http::{HeaderMap, HeaderValue, Response, StatusCode, Uri, header};

/// An error, in words.
pub(crate) fn error(status: StatusCode, words: &'static str) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Own(Some(Bytes::from_static(words.as_bytes()))));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// What an ACME authority wants to see.
pub(crate) fn challenge(answer: &str) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Own(Some(Bytes::copy_from_slice(answer.as_bytes()))));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    response
}

/// Asks for a password.
pub(crate) fn unauthorized(realm: &str) -> Response<ResponseBody> {
    let mut response = error(StatusCode::UNAUTHORIZED, "authentication required\n");
    if let Ok(value) = HeaderValue::from_bytes(format!("Basic realm=\"{realm}\"").as_bytes()) {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, value);
    }
    response
}

/// Sends a client to another address.
pub(crate) fn moved(status: StatusCode, location: &str) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Own(None));
    *response.status_mut() = status;
    match HeaderValue::from_bytes(location.as_bytes()) {
        Ok(location) => drop(response.headers_mut().insert(header::LOCATION, location)),
        Err(_) => *response.status_mut() = StatusCode::BAD_REQUEST,
    }
    response
}

/// Where a request came to.
#[derive(Clone, Copy)]
pub(crate) struct RequestTarget<'a> {
    pub(crate) scheme: &'a str,
    /// Without a port.
    pub(crate) host: &'a str,
    /// The port that the client named, if it did: it may be that of somebody who forwards it.
    pub(crate) port: Option<u16>,
    pub(crate) uri: &'a Uri,
}

/// The address that a redirect leads to.
pub(crate) fn location(redirect: &Redirect, rule: &Path, place: RequestTarget<'_>) -> String {
    let scheme = redirect.scheme.as_deref().unwrap_or(place.scheme);
    // Another scheme is at its own port.
    let port = redirect.port.or(place.port.filter(|_| redirect.scheme.is_none()));
    let host = redirect.host.as_deref().unwrap_or(place.host);
    let path = redirect.path.apply(rule, place.uri.path());
    let path = path.as_deref().unwrap_or_else(|| place.uri.path());
    let query = place.uri.query().map_or_else(String::new, |query| format!("?{query}"));
    format!("{scheme}://{host}{}{path}{query}", port.map_or_else(String::new, |port| shown_port(scheme, port)))
}

/// A port as addresses have it: not at all if the scheme says it.
pub(crate) fn shown_port(scheme: &str, port: u16) -> String {
    match (scheme, port) {
        ("http", 80) | ("https", 443) => String::new(),
        (_, port) => format!(":{port}"),
    }
}

/// Tells a browser what a script of another site may do.
pub(crate) fn add_cors_headers(cors: &Cors, origin: HeaderValue, headers: &mut HeaderMap) {
    let mut set = |name: header::HeaderName, text: &str| {
        if let (false, Ok(value)) = (text.is_empty(), HeaderValue::from_bytes(text.as_bytes())) {
            headers.insert(name, value);
        }
    };
    set(header::ACCESS_CONTROL_EXPOSE_HEADERS, &cors.expose);
    set(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, if cors.credentials { "true" } else { "" });
    if origin != "*" {
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
    }
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
}

/// Answers the question of a browser before it lets a script send a request.
/// Without an allowed `origin`, the answer allows nothing.
pub(crate) fn preflight(cors: &Cors, origin: Option<HeaderValue>, asked: &HeaderMap) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Own(None));
    *response.status_mut() = StatusCode::NO_CONTENT;
    let Some(origin) = origin else { return response };
    let headers = response.headers_mut();
    add_cors_headers(cors, origin, headers);
    for (name, text) in [
        (header::ACCESS_CONTROL_ALLOW_METHODS, &cors.methods),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, &cors.headers),
        (header::ACCESS_CONTROL_MAX_AGE, &cors.max_age.to_string()),
    ] {
        if let (false, Ok(value)) = (text.is_empty(), HeaderValue::from_bytes(text.as_bytes())) {
            headers.insert(name, value);
        }
    }
    // With credentials, browsers take a star literally.
    for (name, question) in [
        (header::ACCESS_CONTROL_ALLOW_METHODS, header::ACCESS_CONTROL_REQUEST_METHOD),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, header::ACCESS_CONTROL_REQUEST_HEADERS),
    ] {
        if cors.dialect == CorsDialect::GatewayApi && headers.get(&name).is_some_and(|value| value == "*") {
            headers.remove(&name);
            headers.extend(asked.get_all(&question).iter().map(|value| (name.clone(), value.clone())));
            headers.append(header::VARY, question.into());
        }
    }
    response
}

/// Whether a request is a gRPC call.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let rest = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"));
    matches!(rest, Some([] | [b'+' | b';', ..]))
}

/// Turns an error of the proxy into a gRPC status.
pub(crate) fn for_grpc(mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    let ResponseBody::Own(Some(words)) = response.body() else { return response };
    let code: u16 = match response.status().as_u16() {
        0..=399 => return response,
        401 => 16,
        403 => 7,
        404 => 12,
        413 => 8,
        504 => 4,
        429 | 500.. => 14,
        _ => 13,
    };
    let message = HeaderValue::from_bytes(words.trim_ascii_end()).ok();
    (*response.status_mut(), *response.body_mut()) = (StatusCode::OK, ResponseBody::Own(None));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", code.into());
    headers.extend(message.map(|message| (header::HeaderName::from_static("grpc-message"), message)));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_routes::PathRewrite;

    #[test]
    fn a_redirect_changes_what_it_names() {
        let scheme = Some("https".to_owned());
        let host = Some("b.test".to_owned());
        let prefix = PathRewrite::Prefix("/new".to_owned());
        let redirect =
            |scheme: &Option<String>, host: &Option<String>, port: Option<u16>, path: &PathRewrite| Redirect {
                scheme: scheme.clone(),
                host: host.clone(),
                port,
                path: path.clone(),
                location: None,
                status: StatusCode::FOUND,
            };
        let none = None;
        let keep = PathRewrite::Keep;
        for (redirect, expected) in [
            (redirect(&none, &none, None, &keep), "http://a.test:8080/old/x?q=1"),
            (redirect(&scheme, &none, None, &keep), "https://a.test/old/x?q=1"),
            (redirect(&scheme, &host, Some(8443), &keep), "https://b.test:8443/old/x?q=1"),
            (redirect(&none, &host, Some(80), &prefix), "http://b.test/new/x?q=1"),
        ] {
            let uri = Uri::from_static("/old/x?q=1");
            let place = RequestTarget { scheme: "http", host: "a.test", port: Some(8080), uri: &uri };
            assert_eq!(location(&redirect, &Path::prefix("/old"), place), expected);
        }
    }
}
