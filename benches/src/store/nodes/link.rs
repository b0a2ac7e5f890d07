//! Keeps a simulated node's QUIC link to one control node.

use anyhow::Context as _;
use bytes::Bytes;
use dhow_quic::{Connection, Endpoint};
use dhow_types::Backoff;
use http::{Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use tokio::sync::Notify;

/// The name in a control node's certificate.
const CONTROL_NAME: &str = "dhow-control";

/// The agent's delays between attempts to connect.
const RETRY: Backoff = Backoff::from_ms(100, 5_000);

/// Reconnects forever, and signals `suspicion` when the leader asks the node to check its server.
pub(super) async fn keep(endpoint: Endpoint, url: String, suspicion: Arc<Notify>) -> anyhow::Result<()> {
    let address = url.strip_prefix("https://").context("the API is reached by HTTPS")?.parse()?;
    let mut backoff = RETRY;
    loop {
        if let Ok(connection) = endpoint.connect(address, CONTROL_NAME).await {
            backoff.reset();
            serve(&connection, &suspicion).await;
        }
        tokio::time::sleep(backoff.next_delay()).await;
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
