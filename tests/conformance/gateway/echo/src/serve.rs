//! Listening sockets, TLS, HTTP/1.1 and HTTP/2.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsRawFd, FromRawFd};
use std::sync::Arc;

use base64ct::{Base64, Encoding};
use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite, Interest};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::variable;

/// A response. An error closes the connection without a response.
pub type Answer = io::Result<Response<BoxBody<Bytes, std::convert::Infallible>>>;

pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}
pub type Stream = Box<dyn Duplex>;

/// The properties of a connection.
#[derive(Clone)]
pub struct Link {
    pub peer: SocketAddr,
    pub port: u16,
    pub tls: Option<Value>,
}

pub fn text(status: u16, body: impl Into<Bytes>) -> Answer {
    let mut response = Response::new(Full::new(body.into()).boxed());
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    Ok(response)
}

/// Loads the certificate of `TLS_SERVER_CERT` and the key of `key_variable`, if both are set.
///
/// With `TLS_CLIENT_CACERTS`, a client certificate is requested, and verified if the client sends one.
pub fn acceptor(key_variable: &str, protocols: &[&str]) -> io::Result<Option<TlsAcceptor>> {
    let (chain, key, clients) = (variable("TLS_SERVER_CERT"), variable(key_variable), variable("TLS_CLIENT_CACERTS"));
    if chain.is_empty() || key.is_empty() {
        return Ok(None);
    }
    let certificates = |file: &str| -> io::Result<Vec<CertificateDer<'static>>> {
        CertificateDer::pem_slice_iter(&std::fs::read(file)?).collect::<Result<_, _>>().map_err(io::Error::other)
    };
    let key = PrivateKeyDer::from_pem_slice(&std::fs::read(key)?).map_err(io::Error::other)?;
    let provider = Arc::new(rustls_rustcrypto::provider());
    let verifier = if clients.is_empty() {
        WebPkiClientVerifier::no_client_auth()
    } else {
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&clients)?);
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
        builder.allow_unauthenticated().build().map_err(io::Error::other)?
    };
    let builder = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(io::Error::other)?.with_client_cert_verifier(verifier);
    let mut config = builder.with_single_cert(certificates(&chain)?, key).map_err(io::Error::other)?;
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    Ok(Some(Arc::new(config).into()))
}

/// Opens a port and passes each connection to `handle`.
pub async fn listen<F>(port: u16, tls: Option<TlsAcceptor>, handle: fn(Stream, Link) -> F) -> io::Result<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    // Tokio's listener calls `fcntl` on each connection, which fails with the C library of Rust 1.95.
    let listener: &TcpListener = Box::leak(Box::new(TcpListener::bind(SocketAddr::from(([0; 4], port)))?));
    listener.set_nonblocking(true)?;
    // SAFETY: the listener is never dropped, so only this stream, which reports its readiness, can close the socket.
    let readiness = TcpStream::from_std(unsafe { std::net::TcpStream::from_raw_fd(listener.as_raw_fd()) })?;
    println!("listening on port {port}");
    tokio::spawn(async move {
        loop {
            let Ok((stream, peer)) = readiness.async_io(Interest::READABLE, || listener.accept()).await else {
                continue;
            };
            let Ok(stream) = stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream)) else { continue };
            let tls = tls.clone();
            tokio::spawn(async move {
                let Some(tls) = tls else { return handle(Box::new(stream), Link { peer, port, tls: None }).await };
                match tls.accept(stream).await {
                    Ok(stream) => {
                        let tls = Some(describe(stream.get_ref().1));
                        handle(Box::new(stream), Link { peer, port, tls }).await;
                    }
                    Err(error) => println!("TLS handshake with {peer} failed: {error}"),
                }
            });
        }
    });
    Ok(())
}

fn describe(session: &rustls::ServerConnection) -> Value {
    let pem = |der: &CertificateDer<'_>| {
        let encoded = Base64::encode_string(der);
        let lines: Vec<_> = encoded.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    };
    let is_tls13 = session.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_3);
    let suite = session.negotiated_cipher_suite().and_then(|suite| suite.suite().as_str()).unwrap_or_default();
    json!({
        "version": if is_tls13 { "TLSv1.3" } else { "TLSv1.2" },
        "serverName": session.server_name().unwrap_or_default(),
        "negotiatedProtocol": String::from_utf8_lossy(session.alpn_protocol().unwrap_or_default()),
        "cipherSuite": suite.replace("TLS13_", "TLS_"),
        "peerCertificates": session.peer_certificates().unwrap_or_default().iter().map(pem).collect::<Vec<_>>(),
    })
}

pub async fn http1<F>(stream: Stream, link: Link, answer: fn(Request<Incoming>, Link) -> F)
where
    F: Future<Output = Answer> + Send + 'static,
{
    let service = service_fn(move |request| answer(request, link.clone()));
    drop(conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).with_upgrades().await);
}

pub async fn http2<F>(stream: Stream, link: Link, answer: fn(Request<Incoming>, Link) -> F)
where
    F: Future<Output = Answer> + Send + 'static,
{
    let service = service_fn(move |request| answer(request, link.clone()));
    drop(conn::http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await);
}

/// Returns a request's authority or `Host` header.
pub fn host<B>(request: &Request<B>) -> String {
    let header = request.headers().get("host").and_then(|host| host.to_str().ok());
    request.uri().authority().map(|host| host.as_str()).or(header).unwrap_or_default().to_owned()
}
