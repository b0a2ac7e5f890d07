//! Handles `pods/portforward`: connects a client's streams to ports of a pod.

use crate::protocol::body::RequestBody;
use crate::protocol::request::Call;
use crate::protocol::response::ApiResponse;
use crate::streams::kubelet::{get, get_object, text_of};
use crate::streams::upgrade::{self, Protocols};
use crate::streams::websocket::{self, Encoding};
use crate::streams::{Streams, spdy};
use dhow_api::meta;
use dhow_api::status::ApiError;
use dhow_gate::write::Name;
use http::{Request, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use std::io;
use std::sync::Arc;

/// The protocol between us and the node.
const NODE_PROTOCOL: &str = "dhow-portforward";

/// The ways in which a client forwards ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Spdy,
    /// SPDY inside of WebSocket messages.
    Tunnel,
    /// Two channels a port in WebSocket messages.
    Channels(Encoding),
}

const PROTOCOLS: Protocols<Protocol> = Protocols {
    spdy: ("portforward.k8s.io", Protocol::Spdy),
    websocket: &[
        ("SPDY/3.1+portforward.k8s.io", Protocol::Tunnel),
        ("v4.channel.k8s.io", Protocol::Channels(Encoding::Binary)),
        ("v4.base64.channel.k8s.io", Protocol::Channels(Encoding::Base64)),
        ("", Protocol::Channels(Encoding::Binary)),
    ],
};

/// Connects to ports of one pod.
#[derive(Clone)]
pub(crate) struct PodDialer {
    pub(crate) streams: Arc<Streams>,
    pub(crate) node: String,
    pub(crate) namespace: String,
    pub(crate) pod: String,
}

impl PodDialer {
    /// Connects to a port of the pod; the error is for the user's eyes.
    pub(crate) async fn port(self, port: u16) -> Result<TokioIo<Upgraded>, String> {
        connect_port(&self.streams, &self.node, (&self.namespace, &self.pod), port).await
    }

    /// The same for a request that the Pod does not count as a client's.
    pub(crate) async fn monitor(self, port: u16) -> Result<TokioIo<Upgraded>, String> {
        connect(&self.streams, &self.node, (&self.namespace, &self.pod), port, "?monitoring=true").await
    }
}

/// Connects to a port of a pod, given by its namespace and name; the error is for the user's eyes.
pub(crate) async fn connect_port(
    streams: &Streams,
    node: &str,
    pod: (&str, &str),
    port: u16,
) -> Result<TokioIo<Upgraded>, String> {
    connect(streams, node, pod, port, "").await
}

async fn connect(
    streams: &Streams,
    node: &str,
    (namespace, pod): (&str, &str),
    port: u16,
    query: &str,
) -> Result<TokioIo<Upgraded>, String> {
    let path = format!("/portForward/{namespace}/{pod}/{port}{query}");
    let failed = |why: &str| format!("error forwarding port {port} to pod {pod}: {why}");
    let answer = get(streams, node, &path, Some(NODE_PROTOCOL)).await.map_err(|error| failed(&error.message))?;
    if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(failed(&text_of(answer).await));
    }
    hyper::upgrade::on(answer).await.map(TokioIo::new).map_err(|error| failed(&error.to_string()))
}

/// GET or POST `/portforward`.
pub(crate) async fn port_forward(
    call: &Call<'_, Streams>,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let name = Name { namespace: &call.target.namespace, name: &call.target.name };
    let pod = get_object(call.state, call.kind, name).await?;
    let node = meta::text(&pod, "spec.nodeName").to_owned();
    if node.is_empty() {
        return Err(ApiError::bad_request(format!("pod {} does not have a host assigned", name.name)));
    }
    let (protocol, switch) = upgrade::negotiate(call, &PROTOCOLS)?;
    let ports = if matches!(protocol, Protocol::Channels(_)) { channel_ports(call)? } else { Vec::new() };
    let dial = PodDialer {
        streams: call.state.clone(),
        node,
        namespace: name.namespace.to_owned(),
        pod: name.name.to_owned(),
    };
    let stop = call.state.store.stop.clone();
    call.state.tasks.spawn("port-forward", async move {
        let session = async move {
            let stream = TokioIo::new(hyper::upgrade::on(request).await.map_err(io::Error::other)?);
            let dial = move |port| dial.clone().port(port);
            match protocol {
                Protocol::Spdy => spdy::serve(stream, dial).await,
                Protocol::Tunnel => websocket::tunnel(stream, dial).await,
                Protocol::Channels(encoding) => websocket::channels(stream, encoding, ports, dial).await,
            }
        };
        if let Some(Err(error)) = stop.or(session).await {
            tracing::debug!(%error, "a port-forward session ended");
        }
    });
    Ok(switch)
}

/// The ports of `?ports=80,81` or `?ports=80&ports=81`.
fn channel_ports(call: &Call<'_, Streams>) -> Result<Vec<u16>, ApiError> {
    let ports: Option<Vec<u16>> = call
        .query
        .all("ports")
        .flat_map(|list| list.split(','))
        .map(|port| port.trim().parse().ok().filter(|port| *port != 0))
        .collect();
    match ports {
        Some(ports) if (1..=websocket::PORTS_MAX).contains(&ports.len()) => Ok(ports),
        _ => Err(ApiError::bad_request("query parameter \"ports\" must name one port or more")),
    }
}
