//! The test fixture: a switch with HTTP server Pods, a proxy, and clients on loopback.

use bytes::Bytes;
use dhow_ingress::{Config, Event, Key, Passwords, Proxy, Routes, Settings};
use dhow_mesh::Update;
use dhow_routes::gateway::{AssumeResolved, GATEWAY_CONTROLLER, RouteKind};
use dhow_routes::{Frontend, Kind, ObjectName, Objects};
use dhow_spans::Tracer;
use dhow_switch::{PodIdentity, PodNet, Switch};
use dhow_types::{IpPair, NodeName, Uid};
use http::{HeaderMap, Request, Response, StatusCode, Version, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustls_pki_types::{CertificateDer, ServerName};
use serde_json::{Value as Tree, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

pub(crate) struct World {
    pub(crate) switch: Switch,
    proxy: Proxy,
    pods: BTreeMap<String, Arc<Counts>>,
    keys: Mutex<BTreeMap<ObjectName, Key>>,
    passwords: Mutex<BTreeMap<ObjectName, Arc<Passwords>>>,
}

#[derive(Default)]
struct Counts {
    connections: AtomicUsize,
    requests: AtomicUsize,
}

impl World {
    /// Each service has one pod, which tells what it is asked.
    pub(crate) async fn new(services: &[&str]) -> Self {
        Self::at(0, services).await
    }

    /// The same with this port of the host in the place of 80.
    pub(crate) async fn at(http_port: u16, services: &[&str]) -> Self {
        Self::with(http_port, services, Settings::default()).await
    }

    pub(crate) async fn with(http_port: u16, services: &[&str], settings: Settings) -> Self {
        let switch = Switch::new(dhow_switch::Config::new(NodeName::new("n"), [127, 0, 0, 1].into()));
        let mut pods = BTreeMap::new();
        for (at, name) in services.iter().enumerate() {
            let pod = switch.add_pod(PodIdentity {
                uid: Uid::new(*name),
                namespace: "a".to_owned(),
                name: (*name).to_owned(),
                ips: IpAddr::from([10, 64, 0, u8::try_from(at).unwrap() + 2]).into(),
                hostname: (*name).to_owned(),
                service_account: "default".to_owned(),
            });
            let counts = Arc::<Counts>::default();
            tokio::spawn(answer(pod, (*name).to_owned(), counts.clone()));
            pods.insert((*name).to_owned(), counts);
            switch.apply(service(name, &json!({})));
            switch.apply(slice(name, "one", &format!("10.64.0.{}", at + 2)));
        }
        // A machine may have no IPv6.
        let second = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok().then_some(Ipv6Addr::LOCALHOST.into());
        let ips = IpPair { first: Ipv4Addr::LOCALHOST.into(), second };
        let config = Config { ports: [(80, http_port), (443, 0), (7000, 0)].into(), settings, ..config(ips) };
        let proxy = Proxy::start(&switch, config);
        Self { switch, proxy, pods, keys: Mutex::default(), passwords: Mutex::default() }
    }

    /// Takes a service's pod away, of which its endpoints still tell.
    pub(crate) fn remove_pod(&self, name: &str) {
        self.switch.remove_pod(&Uid::new(name));
    }

    /// An endpoint that nobody has.
    pub(crate) fn add_dead_endpoint(&self, service: &str) {
        self.switch.apply(slice(service, "two", "10.64.0.200"));
    }

    /// Has a service ask something of its callers.
    pub(crate) fn govern(&self, name: &str, annotations: &Tree) {
        self.switch.apply(service(name, annotations));
    }

    /// Leaves a service without pods until somebody needs it.
    pub(crate) fn put_to_sleep(&self, name: &str) {
        let labels = json!({"kubernetes.io/service-name": name});
        let meta = json!({"name": format!("{name}-one"), "namespace": "a", "labels": labels,
            "annotations": {"dhow.dev/wakes": "true"}});
        self.switch.apply(Update::slice(&json!({"metadata": meta, "addressType": "IPv4", "endpoints": []})).unwrap());
    }

    /// Waits until somebody does.
    pub(crate) async fn called(&self, name: &str) {
        let mut waiting = self.switch.waiting();
        waiting.wait_for(|services| services.keys().any(|service| &*service.name == name)).await.unwrap();
    }

    /// Waits for the same, and gives it its pod back.
    pub(crate) async fn wake(&self, name: &str) {
        self.called(name).await;
        let at = self.pods.keys().position(|pod| pod == name).unwrap();
        self.switch.apply(slice(name, "one", &format!("10.64.0.{}", at + 2)));
    }

    pub(crate) fn set_key(&self, secret: &str, key: Key) {
        self.keys.lock().insert(ObjectName::new("a", secret), key);
    }

    pub(crate) fn set_passwords(&self, secret: ObjectName, passwords: Arc<Passwords>) {
        self.passwords.lock().insert(secret, passwords);
    }

    /// Serves the ingresses, and gives the port for plain text.
    pub(crate) async fn serve(&self, ingresses: &[Tree]) -> u16 {
        let mut objects = Objects::default();
        let class = json!({"metadata": {"name": "dhow"}, "spec": {"controller": dhow_routes::CONTROLLER}});
        objects.put(Kind::IngressClass, &class);
        ingresses.iter().for_each(|tree| objects.put(Kind::Ingress, tree));
        let (keys, passwords) = (self.keys.lock().clone(), self.passwords.lock().clone());
        self.proxy.serve(Routes { table: objects.build(&AssumeResolved).table, keys, passwords, ..Routes::default() });
        self.port(80).await
    }

    /// Serves a Gateway with its routes.
    pub(crate) fn serve_gateway(&self, gateway: &Tree, routes: &[(String, Tree)]) {
        let mut objects = Objects::default();
        let class = json!({"metadata": {"name": "dhow"}, "spec": {"controllerName": GATEWAY_CONTROLLER}});
        objects.put(Kind::GatewayClass, &class);
        objects.put(Kind::Gateway, gateway);
        for (kind, route) in routes {
            let kind = if kind == "tls" { RouteKind::Tls } else { RouteKind::Tcp };
            objects.put(Kind::Route(kind), route);
        }
        self.proxy.serve(Routes { table: objects.build(&AssumeResolved).table, ..Routes::default() });
    }

    pub(crate) async fn port(&self, port: u16) -> u16 {
        self.addresses(port).await[0].port()
    }

    /// Where the proxy listens for a port.
    pub(crate) async fn addresses(&self, port: u16) -> Vec<SocketAddr> {
        let mut ports = self.proxy.ports();
        let ports =
            ports.wait_for(|ports| matches!(ports.get(&Frontend::tcp(port)), Some(Event::Open { .. }))).await.unwrap();
        let Some(Event::Open { ips, port }) = ports.get(&Frontend::tcp(port)) else { unreachable!() };
        ips.iter().map(|ip| SocketAddr::new(ip, *port)).collect()
    }

    /// Serves nothing any more, and waits until the ports are closed.
    pub(crate) async fn serve_nothing(&self) {
        self.proxy.serve(Routes::default());
        self.proxy.ports().wait_for(BTreeMap::is_empty).await.unwrap();
    }

    /// The connections and the requests that a pod has seen.
    pub(crate) fn counts(&self, pod: &str) -> (usize, usize) {
        let counts = &self.pods[pod];
        (counts.connections.load(Ordering::SeqCst), counts.requests.load(Ordering::SeqCst))
    }
}

pub(crate) fn config(ips: IpPair) -> Config {
    Config {
        ips,
        ports: BTreeMap::new(),
        spans: Tracer::default(),
        settings: Settings::default(),
        errors: Arc::default(),
    }
}

fn service(name: &str, annotations: &Tree) -> Update {
    let meta = json!({"name": name, "namespace": "a", "annotations": annotations});
    Update::service(&json!({"metadata": meta, "spec": {"clusterIP": "None", "ports": [{"port": 80}]}})).unwrap()
}

fn slice(service: &str, name: &str, address: &str) -> Update {
    let name = format!("{service}-{name}");
    let meta = json!({"name": name, "namespace": "a", "labels": {"kubernetes.io/service-name": service}});
    Update::slice(&json!({"metadata": meta, "addressType": "IPv4", "ports": [{"port": 8080}],
        "endpoints": [{"addresses": [address]}]}))
    .unwrap()
}

/// An Ingress with a rule for each host, path and service.
pub(crate) fn ingress(rules: &[(&str, &str, &str)]) -> Tree {
    let rule = |(host, path, service): &(&str, &str, &str)| {
        let backend = json!({"service": {"name": service, "port": {"number": 80}}});
        json!({"host": host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}})
    };
    json!({"metadata": {"namespace": "a", "name": "one"}, "spec": {"ingressClassName": "dhow", "rules": rules.iter().map(rule).collect::<Vec<_>>()}})
}

pub(crate) fn note(pairs: &[(&str, &str)]) -> Tree {
    let named = |(name, value): &(&str, &str)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value));
    Tree::Object(pairs.iter().map(named).collect())
}

async fn answer(pod: PodNet, name: String, counts: Arc<Counts>) {
    let listener = pod.listen("0.0.0.0:8080".parse().unwrap(), 64).unwrap();
    while let Ok(stream) = listener.accept().await {
        counts.connections.fetch_add(1, Ordering::SeqCst);
        let (name, counts) = (name.clone(), counts.clone());
        let is_http2 = name == "grpc";
        let service = service_fn(move |request| tell(request, name.clone(), counts.clone()));
        let stream = TokioIo::new(stream);
        tokio::spawn(async move {
            // A broken connection is what some tests want.
            if is_http2 {
                let _ended = http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service).await;
            } else {
                let _ended = http1::Builder::new().serve_connection(stream, service).with_upgrades().await;
            }
        });
    }
}

/// Says what was asked. `/close` ends the connection, `/die` ends it without a response, `/echo` changes the protocol, `/flaky`
/// fails if an even number of requests has come before, `/slow` has no response, `/verdict` is an authentication
/// server that answers with the status in `X-Verdict`.
async fn tell(
    mut request: Request<Incoming>,
    name: String,
    counts: Arc<Counts>,
) -> Result<Response<BoxBody<Bytes, Infallible>>, std::io::Error> {
    let before = counts.requests.fetch_add(1, Ordering::SeqCst);
    let path = request.uri().path().to_owned();
    if path == "/slow" {
        std::future::pending::<()>().await;
    }
    if path == "/verdict" {
        let header = |name| request.headers().get(name).map_or("-", |value| value.to_str().unwrap());
        let seen = ["host", "x-original-url", "x-original-method", "x-forwarded-uri", "x_groups"].map(header).join(" ");
        let response = Response::builder().status(header("x-verdict")).header("x-user", "ann");
        let response = response.header("x-seen", format!("{} {seen}", request.method()));
        let response = response.header(header::SET_COOKIE, "session=1").header(header::WWW_AUTHENTICATE, "Bearer");
        return Ok(response.body(Full::from("verdict").boxed()).unwrap());
    }
    if path == "/echo" {
        let upgrade = hyper::upgrade::on(&mut request);
        tokio::spawn(async move {
            let (mut read, mut write) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
            tokio::io::copy(&mut read, &mut write).await.unwrap();
            write.shutdown().await.unwrap();
        });
        let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
        let response = response.header(header::CONNECTION, "upgrade").header(header::UPGRADE, "echo");
        return Ok(response.body(Full::default().boxed()).unwrap());
    }
    let mut text = format!("{name}: {} {}\n", request.method(), request.uri().path_and_query().unwrap());
    text += &format!("version={:?}\n", request.version());
    for (name, value) in request.headers() {
        text += &format!("{name}={}\n", value.to_str().unwrap());
    }
    let body = request.into_body().collect().await.map_err(std::io::Error::other)?.to_bytes();
    text += &format!("body={}", String::from_utf8_lossy(&body));
    if path == "/die" {
        return Err(std::io::Error::other("on purpose"));
    }
    let mut response = Response::builder();
    if path == "/flaky" && before.is_multiple_of(2) {
        response = response.status(StatusCode::SERVICE_UNAVAILABLE);
    }
    if path == "/close" {
        response = response.header(header::CONNECTION, "close");
    }
    let mut trailers = HeaderMap::new();
    if name == "grpc" {
        trailers.insert("grpc-status", "0".parse().unwrap());
        let body = Full::new(Bytes::from(text)).with_trailers(std::future::ready(Some(Ok(trailers))));
        return Ok(response.version(Version::HTTP_2).body(body.boxed()).unwrap());
    }
    Ok(response.body(Full::new(Bytes::from(text)).boxed()).unwrap())
}

/// Sends a request, whose end may be missing, by a connection of its own, and gives all that comes.
pub(crate) async fn ask(port: u16, request: &str) -> String {
    ask_at((Ipv4Addr::LOCALHOST, port).into(), request).await
}

/// The same at any address.
pub(crate) async fn ask_at(at: SocketAddr, request: &str) -> String {
    exchange(TcpStream::connect(at).await.unwrap(), request).await
}

async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, request: &str) -> String {
    let (line, rest) = request.split_once("\r\n").unwrap();
    let end = if rest.contains("\r\n\r\n") { "" } else { "\r\n" };
    // Before the others: a test may have a `Connection` of its own.
    let close = if rest.contains("Connection") { "" } else { "Connection: close\r\n" };
    stream.write_all(format!("{line}\r\n{close}{rest}{end}").as_bytes()).await.unwrap();
    let mut response = Vec::new();
    if close.is_empty() {
        while !response.windows(5).any(|part| part == b"body=") {
            assert_ne!(stream.read_buf(&mut response).await.unwrap(), 0);
        }
    } else {
        stream.read_to_end(&mut response).await.unwrap();
    }
    String::from_utf8(response).unwrap()
}

/// The same by TLS; gives the certificate too.
pub(crate) async fn ask_by_tls(port: u16, name: &str, request: &str) -> (CertificateDer<'static>, String) {
    let stream = greet_by_tls(port, name).await.unwrap();
    let shown = stream.get_ref().1.peer_certificates().unwrap()[0].clone().into_owned();
    (shown, exchange(stream, request).await)
}

/// Agrees on keys.
pub(crate) async fn greet_by_tls(port: u16, name: &str) -> std::io::Result<TlsStream<TcpStream>> {
    let provider = dhow_pki::PROVIDER.clone();
    let config = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anyone(provider)))
        .with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    connector.connect(ServerName::try_from(name.to_owned()).unwrap(), socket).await
}

/// Looks at certificates elsewhere.
#[derive(Debug)]
struct Anyone(Arc<rustls::crypto::CryptoProvider>);

impl rustls::client::danger::ServerCertVerifier for Anyone {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: rustls_pki_types::UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        let known = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, signature, known)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        let known = &self.0.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, signature, known)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
