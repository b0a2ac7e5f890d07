//! Keeps a simulated node's QUIC link to one control node.

use anyhow::Context as _;
use bytes::Bytes;
use dhow_api::site::Profile;
use dhow_client::jitter;
use dhow_quic::{Connection, Endpoint, Heartbeat};
use dhow_types::Backoff;
use http::{Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The name in a control node's certificate.
const CONTROL_NAME: &str = "dhow-control";

/// The agent's delays between attempts to connect.
const RETRY: Backoff = Backoff::from_ms(100, 5_000);

/// Reconnects forever, and signals `suspicion` when the leader asks the node to check its server.
pub(super) async fn keep(
    (endpoint, url): (Endpoint, String),
    site: Option<Profile>,
    suspicion: Arc<Notify>,
) -> anyhow::Result<()> {
    let address = url.strip_prefix("https://").context("the API is reached by HTTPS")?.parse()?;
    let mut backoff = RETRY;
    loop {
        let dialed = match &site {
            Some(site) => endpoint.connect_quiet(address, CONTROL_NAME, Duration::from_millis(site.grace_ms())).await,
            None => endpoint.connect(address, CONTROL_NAME).await,
        };
        if let Ok(connection) = dialed {
            backoff.reset();
            tokio::select! {
                () = serve(&connection, &suspicion) => {}
                () = send_heartbeats(&connection, site.as_ref()) => {}
            }
        }
        tokio::time::sleep(jitter(backoff.next_delay())).await;
    }
}

/// Never returns.
async fn send_heartbeats(connection: &Connection, site: Option<&Profile>) {
    let Some(site) = site else { return std::future::pending().await };
    loop {
        Heartbeat { interval: Duration::from_millis(site.heartbeat_ms), is_healthy: true }.send(connection).await;
    }
}

/// Serves `/checkServer` of the kubelet API until the link ends.
async fn serve(connection: &Connection, suspicion: &Notify) {
    while let Ok((_, stream)) = connection.accept().await {
        let service = service_fn(|request: Request<_>| {
            let is_check = request.uri().path() == "/checkServer";
            if is_check {
                suspicion.notify_one();
            }
            let status = if is_check { StatusCode::OK } else { StatusCode::NOT_FOUND };
            std::future::ready(Response::builder().status(status).body(Empty::<Bytes>::new()))
        });
        // A failed request does not end the link.
        let _served = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service).await;
    }
}
