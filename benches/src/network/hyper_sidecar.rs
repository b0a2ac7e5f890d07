//! A minimal sidecar on hyper and rustls, which runs as a child process of the benchmark.
//!
//! It has one thread. Two of them carry all requests as HTTP/2 streams of one TCP connection with mutual TLS, and speak
//! HTTP/1.1 to the client and the server.

use super::sidecars::{Direction, Hop, NAME};
use anyhow::{Context as _, anyhow, ensure};
use dhow_pki::{Identity, client_config, server_config};
use http::{Request, Response, Uri, Version, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{client, server};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::collections::VecDeque;
use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Mutex;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The variable that passes a [`Hop`] to the child process.
const HOP: &str = "DHOW_BENCH_SIDECAR";
const STREAMS_MAX: u32 = 1024;

/// Connections to the server. Some may still be delivering a response.
type Pool = Mutex<VecDeque<client::conn::http1::SendRequest<Incoming>>>;

pub(super) fn command(hop: Hop) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("sidecar").env(HOP, serde_json::to_string(&hop)?);
    Ok(command)
}

/// Runs the proxy until the process is killed.
pub(crate) fn run() -> anyhow::Result<()> {
    let hop: Hop = serde_json::from_str(&std::env::var(HOP).context("only `links` starts a sidecar")?)?;
    let identity = Identity { cert_pem: fs::read_to_string("cert.pem")?, key_pem: fs::read_to_string("key.pem")? };
    let ca = fs::read_to_string("ca.pem")?;
    let serve = async move {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, hop.listen)).await?;
        match hop.direction {
            Direction::Outbound => {
                let tls = Arc::new(client_config(&ca, Some(&identity), &["h2"])?);
                outbound(listener, tls.into(), hop.upstream).await
            }
            Direction::Inbound => {
                let tls = Arc::new(server_config(&identity, Some(&ca), &["h2"])?);
                inbound(listener, tls.into(), hop.upstream).await
            }
        }
    };
    let thread =
        std::thread::spawn(|| tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(serve));
    thread.join().map_err(|_| anyhow!("the sidecar panicked"))?
}

async fn outbound(listener: TcpListener, tls: TlsConnector, upstream: u16) -> anyhow::Result<()> {
    let (mut link, uri) = (None, Uri::try_from(format!("https://{NAME}"))?);
    loop {
        let socket = accept(&listener).await?;
        if link.is_none() {
            // The inbound proxy may not be listening yet. The client retries.
            link = open_link(&tls, upstream).await.ok();
        }
        let Some(sender) = link.clone() else { continue };
        let uri = uri.clone();
        let service = service_fn(move |mut request: Request<Incoming>| {
            let mut parts = uri.clone().into_parts();
            parts.path_and_query = request.uri().path_and_query().cloned();
            *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
            *request.version_mut() = Version::HTTP_2;
            let sent = sender.clone().send_request(request);
            async move { sent.await.map(|response| with_version(response, Version::HTTP_11)) }
        });
        tokio::spawn(server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service));
    }
}

async fn open_link(tls: &TlsConnector, port: u16) -> anyhow::Result<client::conn::http2::SendRequest<Incoming>> {
    let stream = tls.connect(NAME.try_into()?, connect(port).await?).await?;
    let (sender, connection) = client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

async fn inbound(listener: TcpListener, tls: TlsAcceptor, upstream: u16) -> anyhow::Result<()> {
    let pool = Arc::new(Pool::default());
    loop {
        let stream = tls.accept(accept(&listener).await?).await?;
        ensure!(stream.get_ref().1.peer_certificates().is_some(), "the outbound proxy showed no certificate");
        let pool = pool.clone();
        let service = service_fn(move |request| forward(pool.clone(), upstream, request));
        let mut builder = server::conn::http2::Builder::new(TokioExecutor::new());
        tokio::spawn(builder.max_concurrent_streams(STREAMS_MAX).serve_connection(TokioIo::new(stream), service));
    }
}

async fn forward(pool: Arc<Pool>, upstream: u16, mut request: Request<Incoming>) -> anyhow::Result<Response<Incoming>> {
    *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
    *request.version_mut() = Version::HTTP_11;
    let idle = {
        let mut pool = pool.lock().await;
        while pool.back().is_some_and(|sender| sender.is_closed()) {
            pool.pop_back();
        }
        pool.iter().rposition(|sender| sender.is_ready()).and_then(|index| pool.remove(index))
    };
    let mut sender = match idle {
        Some(sender) => sender,
        None => {
            let (sender, connection) = client::conn::http1::handshake(TokioIo::new(connect(upstream).await?)).await?;
            tokio::spawn(connection);
            sender
        }
    };
    let mut response = sender.send_request(request).await?;
    pool.lock().await.push_back(sender);
    response.headers_mut().remove(header::TRANSFER_ENCODING);
    Ok(with_version(response, Version::HTTP_2))
}

fn with_version(mut response: Response<Incoming>, version: Version) -> Response<Incoming> {
    *response.version_mut() = version;
    response
}

async fn accept(listener: &TcpListener) -> std::io::Result<TcpStream> {
    let (socket, _) = listener.accept().await?;
    socket.set_nodelay(true).map(|()| socket)
}

async fn connect(port: u16) -> std::io::Result<TcpStream> {
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    socket.set_nodelay(true).map(|()| socket)
}
