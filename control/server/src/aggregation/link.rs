//! Connections to aggregated servers: one shared HTTP/2 connection if the server supports it, otherwise one connection
//! per request.

use super::identity;
use crate::aggregation::Aggregation;
use crate::protocol::response::{Body, BodyError};
use crate::streams::service;
use bytes::Bytes;
use dhow_gate::aggregation::Remote;
use dhow_http::Guarded;
use dhow_pki::Trust;
use http::{Request, Response, Version};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

/// A server that has not taken a connection by then is not there.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn body<B>(body: B) -> Body
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError>,
{
    body.map_err(Into::into).boxed_unsync()
}

type Sender = Guarded<http2::SendRequest<Body>>;

/// The HTTP/2 connections by the names of their APIServices, with what they were made for.
#[derive(Default)]
pub(super) struct Links(Mutex<BTreeMap<String, (Remote, Sender)>>);

impl Links {
    fn find(&self, remote: &Remote) -> Option<Sender> {
        let links = self.0.lock();
        let (made_for, sender) = links.get(&remote.name)?;
        (made_for.is_same_server(remote) && !sender.is_closed()).then(|| sender.clone())
    }
}

/// Sends a request to an aggregated server; the error is in words. A request to switch protocols has a connection of its own.
pub(super) async fn send(
    aggregation: &Aggregation,
    remote: &Remote,
    mut request: Request<Body>,
    is_upgrade: bool,
) -> Result<Response<Incoming>, String> {
    if let Some(mut sender) = aggregation.links.find(remote).filter(|_| !is_upgrade) {
        *request.version_mut() = Version::HTTP_2;
        return sender.with(|it| it.send_request(request)).await.map_err(|error| chain(&error));
    }
    let connecting = connect(aggregation, remote, is_upgrade);
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| "connection timed out")??;
    let is_h2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let stop = aggregation.streams.tasks.stop_token();
    if is_h2 {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.timer(TokioTimer::new()).keep_alive_interval(Duration::from_secs(30));
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(|error| chain(&error))?;
        let (mut sender, connection) = Guarded::new(sender, Box::pin(connection));
        aggregation.streams.tasks.spawn("connection to an aggregated server", async move {
            if let Some(Err(error)) = stop.or(connection).await {
                tracing::debug!(%error, "a connection to an aggregated server ended");
            }
        });
        let kept = (remote.clone(), sender.clone());
        aggregation.links.0.lock().insert(remote.name.clone(), kept);
        *request.version_mut() = Version::HTTP_2;
        return sender.with(|it| it.send_request(request)).await.map_err(|error| chain(&error));
    }
    let (mut sender, connection) = dhow_http::handshake(stream).await.map_err(|error| chain(&error))?;

    aggregation.streams.tasks.spawn("connection to an aggregated server", async move {
        if let Some(Err(error)) = stop.or(connection).await {
            tracing::debug!(%error, "a connection to an aggregated server ended");
        }
    });
    // This version wants the host in a header, and only the path in its first line.
    dhow_http::to_origin_form(&mut request);
    *request.version_mut() = Version::HTTP_11;
    sender.send_request(request).await.map_err(|error| chain(&error))
}

type TlsStream = tokio_rustls::client::TlsStream<service::Connection>;

async fn connect(aggregation: &Aggregation, remote: &Remote, is_upgrade: bool) -> Result<TlsStream, String> {
    let (namespace, name, port) = &remote.service;
    let authorities;
    let trust = match (remote.is_insecure, remote.ca_pem.as_slice()) {
        (true, _) => Trust::Anybody,
        (false, []) => {
            authorities = dhow_http::system_roots();
            Trust::Authorities(&authorities)
        }
        (false, pem) => Trust::Bundle(pem),
    };
    let identity = identity::of(aggregation).map_err(|error| error.message)?;
    let protocols: &[&str] = if is_upgrade { &["http/1.1"] } else { &["h2", "http/1.1"] };
    let tls = dhow_pki::foreign_client_config(trust, Some(&identity), protocols).map_err(|error| chain(&error))?;
    let server = ServerName::try_from(format!("{name}.{namespace}.svc")).map_err(|error| error.to_string())?;
    let stream = service::connect(&aggregation.streams, namespace, name, *port).await?;
    TlsConnector::from(Arc::new(tls)).connect(server, stream).await.map_err(|error| chain(&error))
}

fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    dhow_types::Chain(error).to_string()
}
