//! Shared fixtures: servers and their clients.

use bytes::Bytes;
use dhow_client::{Client, Config as ClientConfig};
use dhow_pki::{Ca, Identity, San, Subject, Usage};
use dhow_quic::{Endpoint, StreamHeader, Tls};
use dhow_server::{Config, Server};
use dhow_testing::Process;
use dhow_types::Time;
use http::{Method, Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

pub(crate) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub(crate) fn config_map(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"a": "1"}})
}

/// A free port of the loopback.
pub(crate) fn anywhere() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

/// Starts the only control node of a cluster.
pub(crate) async fn start(dir: &Path) -> Server {
    Server::start(Config::new(dir, anywhere())).await.unwrap()
}

fn client(server: &Server, identity: Option<Identity>, token: Option<String>) -> Client {
    Client::new(ClientConfig {
        server: server.url(),
        others: Vec::new(),
        ca_pem: Some(server.ca_pem().to_owned()),
        identity,
        token,
        namespace: "default".to_owned(),
    })
    .unwrap()
}

/// A client that does not say who it is.
pub(crate) fn nobody(server: &Server) -> Client {
    client(server, None, None)
}

pub(crate) fn with_token(server: &Server, token: &str) -> Client {
    client(server, None, Some(token.to_owned()))
}

pub(crate) fn with_certificate(server: &Server, identity: Identity) -> Client {
    client(server, Some(identity), None)
}

pub(crate) fn admin(server: &Server) -> Client {
    with_certificate(server, server.admin_identity().clone())
}

pub(crate) fn node(server: &Server, name: &str) -> Client {
    with_certificate(server, server.issue_node_identity(name).unwrap())
}

/// Connects over TLS, for tests that speak the protocol (as ALPN names it) themselves.
pub(crate) async fn dial(server: &Server, identity: Option<&Identity>, protocol: &str) -> TlsStream<TcpStream> {
    let tls = dhow_pki::client_config(server.ca_pem(), identity, &[protocol]).unwrap();
    let socket = TcpStream::connect(server.local_addr()).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(tls));
    connector.connect("localhost".try_into().unwrap(), socket).await.unwrap()
}

/// Connects the node `n1`, of which there is only this kubelet API. The server knows it a moment later.
pub(crate) fn connect_node<F, B>(server: &Server, kubelet: fn(Request<Incoming>) -> F)
where
    F: Future<Output = Result<Response<B>, Infallible>> + Send + 'static,
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let identity = server.issue_node_identity("n1").unwrap();
    let tls = Tls { ca_pem: server.ca_pem().to_owned(), cert_pem: identity.cert_pem, key_pem: identity.key_pem };
    let (endpoint, address) = (Endpoint::bind(anywhere(), &tls).unwrap(), server.local_addr());
    tokio::spawn(async move {
        let connection = endpoint.connect(address, "dhow-control").await.unwrap();
        while let Ok((header, stream)) = connection.accept().await {
            assert_eq!(header, StreamHeader::Kubelet);
            tokio::spawn(async move {
                let serving = hyper::server::conn::http1::Builder::new();
                let _ended = serving.serve_connection(TokioIo::new(stream), service_fn(kubelet)).with_upgrades().await;
            });
        }
    });
}

/// What a server of this name proves itself by that is not the cluster's, and the authority that has signed it.
pub(crate) fn foreign_identity(name: &str) -> (Identity, String) {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now = Time::from_secs(i64::try_from(since.as_secs()).unwrap());
    let ca = Ca::create("others", now).unwrap();
    let subject = Subject { common_name: name.to_owned(), organizations: vec![] };
    let identity = ca.issue(&subject, &[San::Dns(name.to_owned())], Usage::Server, now, 3_600_000).unwrap();
    (identity, ca.cert_pem().to_owned())
}

/// Pushes an image of one layer and answers its manifest's digest.
pub(crate) async fn push(client: &Client, repository: &str, tag: &str, layer: &'static [u8]) -> String {
    let digest = |bytes: &[u8]| {
        use sha2::Digest;
        let hash: String = sha2::Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        format!("sha256:{hash}")
    };
    for blob in [&b"{}"[..], layer] {
        let path = format!("/v2/{repository}/blobs/uploads/?digest={}", digest(blob));
        let body = Some(("application/octet-stream", blob.into()));
        assert_eq!(client.request(Method::POST, &path, "*/*", body).await.unwrap().status, 201);
    }
    let media_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({
        "schemaVersion": 2, "mediaType": media_type,
        "config": {"mediaType": "application/vnd.wasm.config.v0+json", "digest": digest(b"{}"), "size": 2},
        "layers": [{"mediaType": "application/wasm", "digest": digest(layer), "size": layer.len()}],
    })
    .to_string();
    let path = format!("/v2/{repository}/manifests/{tag}");
    let body = Some((media_type, manifest.clone().into()));
    assert_eq!(client.request(Method::PUT, &path, "*/*", body).await.unwrap().status, 201);
    digest(manifest.as_bytes())
}

/// A server in Python that extends the cluster's: one of `tests/programs`, ended with the test.
pub(crate) struct Program {
    _process: Process,
    pub(crate) port: u16,
    /// Who has signed its certificate.
    pub(crate) ca_pem: String,
}

impl Program {
    /// Starts a program under a name of its own; nothing, and a word about it, where there is no Python. With `callers`, it
    /// lets in who has a certificate of theirs.
    #[allow(clippy::print_stderr, reason = "a test that is skipped says so")]
    pub(crate) fn start(file: &str, name: &str, callers: Option<&str>) -> Option<Program> {
        let (identity, ca_pem) = foreign_identity(name);
        let dir = tempfile::tempdir().unwrap();
        let texts =
            [("tls.crt", Some(&*identity.cert_pem)), ("tls.key", Some(&*identity.key_pem)), ("ca.crt", callers)];
        let mut command = Command::new("python3");
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/programs").join(file));
        for (file, text) in texts.into_iter().filter_map(|(file, text)| Some((dir.path().join(file), text?))) {
            std::fs::write(&file, text).unwrap();
            command.arg(file);
        }
        let started = command.env("PYTHONDONTWRITEBYTECODE", "1").stdout(Stdio::piped()).spawn();
        let Ok(mut process) = started else {
            dhow_testing::skip(format!("`python3` is not installed, which runs {file}"));
            return None;
        };
        let mut port = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut port).unwrap();
        Some(Program { _process: process.into(), port: port.trim().parse().expect("the program listens"), ca_pem })
    }
}

/// Sends a tree and reads one, with the code.
pub(crate) async fn request(client: &Client, method: Method, path: &str, body: Option<Value>) -> (u16, Value) {
    let media = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let body = body.map(|tree| (media, tree.to_string().into()));
    let answer = client.request(method, path, "application/json", body).await.unwrap();
    (answer.status.as_u16(), serde_json::from_slice(&answer.body).unwrap_or_default())
}

pub(crate) async fn get(client: &Client, path: &str) -> Value {
    request(client, Method::GET, path, None).await.1
}

/// Asks until the answer is as wanted.
pub(crate) async fn until(client: &Client, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let asking = async {
        loop {
            let found = get(client, path).await;
            if wanted(&found) {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), asking).await.expect("it becomes as wanted")
}
