//! Handles `pods/log`: forwards the node's stream as a plain response or as WebSocket messages.

use crate::protocol::body::RequestBody;
use crate::protocol::request::Call;
use crate::protocol::response::{self, ApiResponse, BodyError};
use crate::streams::kubelet::{body_chunks, container_of, error_from, get, get_object};
use crate::streams::websocket::{self, Encoding};
use crate::streams::{Streams, upgrade};
use bytes::Bytes;
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_client::escape;
use dhow_gate::Query;
use dhow_gate::write::Name;
use futures_util::{Stream, StreamExt, stream};
use http::Request;
use hyper_util::rt::TokioIo;

/// Parameters of `pods/log` that the node understands, besides those of [`FLAGS`].
const VALUES: [&str; 4] = ["tailLines", "sinceSeconds", "sinceTime", "limitBytes"];

const FLAGS: [&str; 3] = ["follow", "timestamps", "previous"];

/// The sub-protocols of WebSocket for one stream of bytes.
const PROTOCOLS: &[(&str, Encoding)] =
    &[("binary.k8s.io", Encoding::Binary), ("base64.binary.k8s.io", Encoding::Base64), ("", Encoding::Binary)];

/// GET `/log`.
pub(crate) async fn log(call: &Call<'_, Streams>, request: Request<RequestBody>) -> Result<ApiResponse, ApiError> {
    let name = Name { namespace: &call.target.namespace, name: &call.target.name };
    let pod = get_object(call.state, call.kind, name).await?;
    let container = container_of(&pod, call.query.non_empty("container"))?;
    let node = meta::text(&pod, "spec.nodeName");
    if node.is_empty() {
        // A pod without a node has no log yet.
        return respond(call, request, stream::empty());
    }
    let path = format!("/containerLogs/{}/{}/{container}{}", name.namespace, name.name, node_query(call.query));
    let answer = get(call.state, node, &path, None).await?;
    if !answer.status().is_success() {
        return Err(error_from(answer).await);
    }
    respond(call, request, body_chunks(answer, call.state.store.stop.clone()))
}

/// The client's options in the one form that nodes of every version read.
fn node_query(query: &Query<'_>) -> String {
    let values = VALUES.iter().filter_map(|key| Some((key, escape(query.non_empty(key)?))));
    let flags = FLAGS.iter().filter(|key| query.is_true(key)).map(|key| (key, "true".to_owned()));
    let pairs: Vec<String> = values.chain(flags).map(|(key, value)| format!("{key}={value}")).collect();
    if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) }
}

fn respond(
    call: &Call<'_, Streams>,
    request: Request<RequestBody>,
    pieces: impl Stream<Item = Result<Bytes, BodyError>> + Send + 'static,
) -> Result<ApiResponse, ApiError> {
    if !upgrade::is_websocket(call.headers) {
        return Ok(response::new(200, "text/plain; charset=utf-8", response::streamed(pieces)));
    }
    let (encoding, answer) = upgrade::websocket(call.headers, PROTOCOLS)?;
    call.state.tasks.spawn("log over WebSocket", async move {
        let client = match hyper::upgrade::on(request).await {
            Ok(client) => TokioIo::new(client),
            Err(error) => return tracing::debug!(%error, "a client did not switch to WebSocket"),
        };
        let pieces = pieces.map(|piece| piece.map_err(std::io::Error::other));
        if let Err(error) = websocket::send_all(client, encoding, pieces).await {
            tracing::debug!(%error, "a log over WebSocket ended");
        }
    });
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_get_booleans_in_one_form() {
        for (query, want) in [
            ("", ""),
            ("container=c&follow=True&tailLines=5", "?tailLines=5&follow=true"),
            ("follow=False&timestamps=0&previous=1", "?previous=true"),
            ("follow", "?follow=true"),
            ("sinceTime=2026-01-01T00:00:00%2B01:00", "?sinceTime=2026-01-01T00%3A00%3A00%2B01%3A00"),
        ] {
            assert_eq!(node_query(&Query::parse(query)), want, "{query}");
        }
    }
}
