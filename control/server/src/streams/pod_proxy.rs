//! Proxies HTTP requests to Pods and Services (`…/pods/<name>/proxy/…`, `…/services/<name>/proxy/…`) over the
//! connection of the Pod's node.

use crate::clock::seed;
use crate::protocol::body::RequestBody;
use crate::protocol::request::Call;
use crate::protocol::response::{self, ApiResponse};
use crate::streams::Streams;
use crate::streams::html::{self, with_prefix};
use crate::streams::kubelet::{body_chunks, get_object};
use crate::streams::port_forward::PodDialer;
use crate::streams::service::{Backend, Connection, backends};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_gate::write::Name;
use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderName,
    HeaderValue, LOCATION, UPGRADE,
};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

/// Pages up to this size get links that lead through the proxy; larger ones are refused.
const PAGE_BYTES_MAX: usize = 8 << 20;

/// The slash behind `proxy` is the eighth: `/api/v1/namespaces/default/pods/web/proxy/…`.
const SLASH: usize = 8;

struct Destination {
    node: String,
    pod: String,
    port: u16,
    is_tls: bool,
}

/// Any method.
pub(crate) async fn proxy(
    call: &Call<'_, Streams>,
    mut request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let path = request.uri().path().to_owned();
    let (prefix, rest) = split(&path);
    let Some(rest) = rest.or((!is_read(request.method())).then_some("/")) else {
        return Ok(to_directory(request.uri()));
    };
    let destination = if call.kind.plural() == "services" { service(call).await? } else { pod(call).await? };
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).map(str::to_owned);
    let host = host.or(request.uri().authority().map(ToString::to_string)).unwrap_or_default();
    let is_upgrade = request.headers().contains_key(UPGRADE);
    let client = is_upgrade.then(|| hyper::upgrade::on(&mut request));
    let (head, body) = request.into_parts();
    let mut passed = Request::new(body);
    *passed.method_mut() = head.method;
    *passed.uri_mut() = format!("{rest}{query}")
        .parse::<Uri>()
        .map_err(|error| ApiError::bad_request(format!("invalid path `{rest}`: {error}")))?;
    *passed.headers_mut() = passed_on(&head.headers, &host, &path, is_upgrade);
    let answer = send(call, destination, passed).await?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS
        && let Some(client) = client
    {
        return Ok(switch(call.state, answer, client));
    }
    respond(call, answer, prefix, &host).await
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD)
}

/// The path up to `proxy`, and what follows it, if anything does.
fn split(path: &str) -> (&str, Option<&str>) {
    match path.match_indices('/').nth(SLASH - 1) {
        Some((at, _)) => (&path[..at], Some(&path[at..])),
        None => (path, None),
    }
}

/// Relative links of a page lead to the right place only if its path ends with a slash.
fn to_directory(uri: &Uri) -> ApiResponse {
    let mut answer = response::text(301, "");
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    if let Ok(location) = HeaderValue::from_bytes(format!("{}/{query}", uri.path()).as_bytes()) {
        answer.headers_mut().insert(LOCATION, location);
    }
    answer
}

/// The scheme, name and port of `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`.
fn parse(text: &str) -> Option<(bool, &str, &str)> {
    let parts: Vec<&str> = text.split(':').collect();
    let (scheme, name, port) = match parts[..] {
        [name] => ("", name, ""),
        [name, port] => ("", name, port),
        [scheme, name, port] => (scheme, name, port),
        _ => return None,
    };
    (matches!(scheme, "" | "http" | "https") && !name.is_empty()).then_some((scheme == "https", name, port))
}

async fn pod(call: &Call<'_, Streams>) -> Result<Destination, ApiError> {
    let asked = &call.target.name;
    let invalid = || ApiError::bad_request(format!("invalid pod request \"{asked}\""));
    let (is_tls, name, port) = parse(asked).ok_or_else(invalid)?;
    let pod = get_object(call.state, call.kind, Name { namespace: &call.target.namespace, name }).await?;
    let first = meta::list(&pod, "spec.containers").iter().find_map(|container| {
        meta::list(container, "ports").first().and_then(|port| u16::try_from(port["containerPort"].as_u64()?).ok())
    });
    let port = match port {
        "" => first.unwrap_or(if is_tls { 443 } else { 80 }),
        port => port.parse().map_err(|_| invalid())?,
    };
    let node = meta::text(&pod, "spec.nodeName").to_owned();
    if node.is_empty() {
        return Err(ApiError::bad_request(format!("pod {name} does not have a host assigned")));
    }
    Ok(Destination { node, pod: name.to_owned(), port, is_tls })
}

async fn service(call: &Call<'_, Streams>) -> Result<Destination, ApiError> {
    let asked = &call.target.name;
    let namespace = &call.target.namespace;
    let (is_tls, name, port) =
        parse(asked).ok_or_else(|| ApiError::bad_request(format!("invalid service request \"{asked}\"")))?;
    let service = get_object(call.state, call.kind, Name { namespace, name }).await?;
    let port = match port.parse::<u64>() {
        Err(_) => port,
        Ok(number) => {
            let found = meta::list(&service, "spec.ports").iter().find(|port| port["port"].as_u64() == Some(number));
            let found = found.ok_or_else(|| {
                ApiError::unavailable(format!("no service port {number} found for service \"{name}\"")).at_once()
            })?;
            meta::text(found, "name")
        }
    };
    let pod = |backend| match backend {
        Backend::Pod { node, pod, port } => Some(Destination { node, pod, port, is_tls }),
        Backend::Address(_) => None,
    };
    let mut ready: Vec<Destination> = backends(call.state, namespace, name, port).into_iter().filter_map(pod).collect();
    if ready.is_empty() {
        return Err(ApiError::unavailable(format!("no endpoints available for service \"{asked}\"")).at_once());
    }
    let chosen = usize::try_from(seed()?).unwrap_or_default() % ready.len();
    Ok(ready.swap_remove(chosen))
}

fn passed_on(headers: &HeaderMap, host: &str, path: &str, is_upgrade: bool) -> HeaderMap {
    let mut passed = headers.clone();
    strip_headers(&mut passed);
    // Links are rewritten in pages that are not compressed.
    passed.remove(ACCEPT_ENCODING);
    for (name, value) in [(HOST, host), (HeaderName::from_static("x-forwarded-uri"), path)] {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            passed.insert(name, value);
        }
    }
    if let (true, Some(protocol)) = (is_upgrade, headers.get(UPGRADE)) {
        passed.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        passed.insert(UPGRADE, protocol.clone());
    }
    passed
}

async fn send(
    call: &Call<'_, Streams>,
    destination: Destination,
    request: Request<RequestBody>,
) -> Result<Response<Incoming>, ApiError> {
    let Destination { node, pod, port, is_tls } = destination;
    let failed = |why: String| ApiError::unavailable(format!("error trying to reach service: {why}")).at_once();
    let dialer = PodDialer { streams: call.state.clone(), node, namespace: call.target.namespace.clone(), pod };
    // Prometheus says how long it waits, and so do the scrapers that imitate it.
    let is_scrape = is_read(request.method()) && request.headers().contains_key("x-prometheus-scrape-timeout-seconds");
    let stream = if is_scrape { dialer.monitor(port).await } else { dialer.port(port).await }.map_err(failed)?;
    let stream: Connection = if is_tls {
        // Pods have certificates of their own making; the way to them is the cluster's.
        let tls = dhow_pki::pinned_client_config(&["http/1.1"]).map_err(|error| failed(error.to_string()))?;
        let name = ServerName::try_from("localhost").map_err(|error| failed(error.to_string()))?;
        let connected = TlsConnector::from(Arc::new(tls)).connect(name, stream).await;
        Box::new(connected.map_err(|error| failed(error.to_string()))?)
    } else {
        Box::new(stream)
    };
    let handshake = dhow_http::handshake(stream).await;
    let (mut sender, connection) = handshake.map_err(|error| failed(error.to_string()))?;
    let stop = call.state.tasks.stop_token();
    call.state.tasks.spawn("proxy to a pod", async move {
        if let Some(Err(error)) = stop.or(connection).await {
            tracing::debug!(%error, "a proxied connection ended");
        }
    });
    sender.send_request(request).await.map_err(|error| failed(error.to_string()))
}

/// Joins the client to a server that has switched to another protocol.
pub(crate) fn switch(streams: &Streams, answer: Response<Incoming>, client: hyper::upgrade::OnUpgrade) -> ApiResponse {
    let mut switching = Response::new(response::empty());
    *switching.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *switching.headers_mut() = answer.headers().clone();
    let stop = streams.store.stop.clone();
    streams.tasks.spawn("proxied upgrade", async move {
        let joined = async move {
            let (client, pod) = tokio::try_join!(client, hyper::upgrade::on(answer)).map_err(std::io::Error::other)?;
            tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(pod)).await
        };
        if let Some(Err(error)) = stop.or(joined).await {
            tracing::debug!(%error, "a proxied connection ended");
        }
    });
    switching
}

async fn respond(
    call: &Call<'_, Streams>,
    answer: Response<Incoming>,
    prefix: &str,
    host: &str,
) -> Result<ApiResponse, ApiError> {
    let status = answer.status();
    let mut headers = answer.headers().clone();
    strip_headers(&mut headers);
    let text = |name: HeaderName| answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
    let is_page = text(CONTENT_TYPE).split(';').next().is_some_and(|media| media.trim() == "text/html");
    if let Some(location) = headers.get_mut(LOCATION)
        && let Ok(through) =
            HeaderValue::from_bytes(with_prefix(&String::from_utf8_lossy(location.as_bytes()), prefix, host).as_bytes())
    {
        *location = through;
    } else if is_page && text(CONTENT_ENCODING).is_empty() && text(CONTENT_LENGTH) != "0" {
        let page = Limited::new(answer.into_body(), PAGE_BYTES_MAX).collect().await;
        let page = page.map_err(|error| ApiError::unavailable(format!("reading the page: {error}")).at_once())?;
        let page = html::rewrite(&page.to_bytes(), |link| with_prefix(link, prefix, host));
        headers.remove(CONTENT_LENGTH);
        let mut passed = Response::new(response::full(page));
        (*passed.status_mut(), *passed.headers_mut()) = (status, headers);
        return Ok(passed);
    }
    let mut passed = Response::new(response::streamed(body_chunks(answer, call.state.store.stop.clone())));
    (*passed.status_mut(), *passed.headers_mut()) = (status, headers);
    Ok(passed)
}

/// Removes the headers that a proxy does not forward: the hop-by-hop headers and the credentials for this server.
pub(crate) fn strip_headers(headers: &mut HeaderMap) {
    for name in dhow_http::HOP_BY_HOP.iter().chain([&AUTHORIZATION]) {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_names_are_taken_apart() {
        let prefix = "/api/v1/namespaces/a/pods/p:80/proxy";
        for (path, want) in [
            (prefix.to_owned(), (prefix, None)),
            (format!("{prefix}/"), (prefix, Some("/"))),
            (format!("{prefix}/x/%2F/y/"), (prefix, Some("/x/%2F/y/"))),
        ] {
            assert_eq!(split(&path), want);
        }
        for (text, want) in [
            ("p", Some((false, "p", ""))),
            ("p:http", Some((false, "p", "http"))),
            ("https:p:443", Some((true, "p", "443"))),
            ("http:p:", Some((false, "p", ""))),
            ("ftp:p:1", None),
            (":1", None),
            ("a:b:c:d", None),
        ] {
            assert_eq!(parse(text), want, "{text}");
        }
    }
}
