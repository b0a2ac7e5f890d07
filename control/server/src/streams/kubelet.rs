//! Sends requests to a Pod's node: plain HTTP/1.1, one stream per request.

use crate::protocol::response::BodyError;
use crate::streams::Streams;
use bytes::Bytes;
use dhow_api::kinds::Kind;
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta};
use dhow_gate::write::{Name, key_of};
use dhow_tasks::Stop;
use futures_util::{Stream, StreamExt};
use http::header::{CONNECTION, HOST, UPGRADE};
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use http_body_util::{BodyExt, BodyStream, Full, Limited};
use hyper::body::Incoming;
use std::time::Duration;

/// A node that has taken a request answers it within this time, or is taken for stuck.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// How much of a node's error text is passed on.
const ERROR_BYTES_MAX: usize = 16 << 10;

pub(crate) async fn get_object(streams: &Streams, kind: &Kind, name: Name<'_>) -> Result<Tree, ApiError> {
    streams.store.barrier().await?;
    let pod = streams.store.replica.state().get(&key_of(kind, name)).cloned();
    Ok(pod.ok_or_else(|| ApiError::not_found(&kind.resource(), name.name))?.tree())
}

/// Sends a request to a node. The connection lives as long as the answer's body or the upgraded stream.
pub(crate) async fn get(
    streams: &Streams,
    node: &str,
    path: &str,
    upgrade: Option<&'static str>,
) -> Result<Response<Incoming>, ApiError> {
    let protocol = upgrade.into_iter().flat_map(|protocol| [(CONNECTION, "Upgrade"), (UPGRADE, protocol)]);
    let headers = protocol.map(|(name, value)| (name, HeaderValue::from_static(value))).collect();
    get_with_headers(streams, node, path, headers).await
}

/// The same with these headers.
pub(crate) async fn get_with_headers(
    streams: &Streams,
    node: &str,
    path: &str,
    headers: HeaderMap,
) -> Result<Response<Incoming>, ApiError> {
    send(streams, node, (Method::GET, path), headers, Bytes::new()).await
}

/// Posts a body to a node.
pub(crate) async fn post(
    streams: &Streams,
    node: &str,
    path: &str,
    body: Bytes,
) -> Result<Response<Incoming>, ApiError> {
    send(streams, node, (Method::POST, path), HeaderMap::new(), body).await
}

async fn send(
    streams: &Streams,
    node: &str,
    (method, path): (Method, &str),
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response<Incoming>, ApiError> {
    let stream = streams.nodes.kubelet(node).await?;
    let lost =
        |error: hyper::Error| ApiError::unavailable(format!("the stream to node {node} failed: {error}")).at_once();
    let (mut sender, connection) = dhow_http::handshake(stream).await.map_err(lost)?;
    let stop = streams.tasks.stop_token();
    streams.tasks.spawn("stream to a node", async move {
        if let Some(Err(error)) = stop.or(connection).await {
            tracing::debug!(%error, "a stream to a node ended");
        }
    });
    let request = Request::builder().method(method).uri(path).header(HOST, "node").body(Full::new(body));
    let mut request = request.map_err(|error| ApiError::internal(format!("path `{path}`: {error}")))?;
    request.headers_mut().extend(headers);
    match tokio::time::timeout(ANSWER_TIMEOUT, sender.send_request(request)).await {
        Ok(answer) => answer.map_err(lost),
        // No `Retry-After`: clients would wait for the same node ten times more.
        Err(_) => Err(ApiError::timeout(&format!("node {node} did not respond"), 1).at_once()),
    }
}

/// A node's refusal as a `Status`.
pub(crate) async fn error_from(answer: Response<Incoming>) -> ApiError {
    let code = answer.status().as_u16();
    let text = text_of(answer).await;
    match code {
        400 => ApiError::bad_request(text),
        404 => ApiError::new(404, Reason::NotFound, text),
        429 => ApiError::new(429, Reason::TooManyRequests, text),
        _ => ApiError::internal(text),
    }
}

pub(crate) async fn text_of(answer: Response<Incoming>) -> String {
    match Limited::new(answer.into_body(), ERROR_BYTES_MAX).collect().await {
        Ok(body) => String::from_utf8_lossy(&body.to_bytes()).trim().to_owned(),
        Err(error) => error.to_string(),
    }
}

/// A node's response body, piece by piece, until the server stops.
pub(crate) fn body_chunks(
    answer: Response<Incoming>,
    stop: Stop,
) -> impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static {
    BodyStream::new(answer.into_body())
        .filter_map(|frame| {
            std::future::ready(match frame {
                Ok(frame) => frame.into_data().ok().map(Ok),
                Err(error) => Some(Err(BodyError::from(error))),
            })
        })
        .take_until(async move { stop.stopped().await })
}

/// The container that is meant: the one that is named, the default one, or the only one.
pub(crate) fn container_of(pod: &Tree, asked: Option<&str>) -> Result<String, ApiError> {
    let names = |list: &str| -> Vec<String> {
        meta::list(pod, list).iter().map(|container| meta::text(container, "name").to_owned()).collect()
    };
    let containers = names("spec.containers");
    let others: Vec<String> = [names("spec.initContainers"), names("spec.ephemeralContainers")].concat();
    let pod_name = meta::name(pod);
    let default = meta::annotation(pod, "kubectl.kubernetes.io/default-container").filter(|name| !name.is_empty());
    match (asked.or(default), containers.as_slice()) {
        (Some(asked), _) if containers.iter().chain(&others).any(|name| name == asked) => Ok(asked.to_owned()),
        (Some(asked), _) => Err(ApiError::bad_request(format!("container {asked} is not valid for pod {pod_name}"))),
        (None, [only]) => Ok(only.clone()),
        (None, _) => {
            let mut message = format!(
                "a container name must be specified for pod {pod_name}, choose one of: [{}]",
                containers.join(" ")
            );
            let init = names("spec.initContainers");
            if !init.is_empty() {
                message.push_str(&format!(" or one of the init containers: [{}]", init.join(" ")));
            }
            Err(ApiError::bad_request(message))
        }
    }
}
