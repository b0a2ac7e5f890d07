//! Outgoing `wasi:http`: sends requests through the Pod's network, on pooled connections.
//!
//! Connections use HTTP/1, or HTTP/2 if the server negotiates it over TLS or the request is gRPC, which requires it.

mod connections;
mod failures;
mod governed;
pub(crate) mod local;
mod services;

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use dhow_mesh::Reachability;
use dhow_switch::NetError;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep, sleep_until, timeout, timeout_at};
use tokio_rustls::client::TlsStream;
use wasmtime_wasi_http::p2::bindings::http::types::ErrorCode;
use wasmtime_wasi_http::p3::bindings::http::types::ErrorCode as ErrorCodeP3;
use wasmtime_wasi_http::{DEFAULT_FORBIDDEN_HEADERS, Error, RequestOptions, WasiBody, WasiHttpHooks};

use crate::dial::{DialError, Dialer, HANDSHAKE_TIMED_OUT, reach};
use crate::tls;
use connections::{Connections, Destination, Duplex, Lease, SendFailure, repeated};
use failures::{FailureLog, Origin};

/// How long a connection may take when the guest names no limit.
const CONNECT_DEFAULT: Duration = Duration::from_secs(60);
/// How long the first byte of an answer, and each next part of its body, may take when the guest names no limit.
const ANSWER_DEFAULT: Duration = Duration::from_secs(600);
/// Headers that a guest may not set on a connection that is not its own. Each use of the constant would make these names anew.
static FORBIDDEN: [HeaderName; 9] = DEFAULT_FORBIDDEN_HEADERS;

/// What the guests of one container send requests with.
pub(crate) struct HttpClient {
    dialer: Dialer,
    connections: Arc<Connections>,
    /// The server of the container, for a Spin component.
    pub(crate) local: OnceLock<Arc<local::LocalCalls>>,
    pub(crate) failures: FailureLog,
}

impl HttpClient {
    pub(crate) fn new(dialer: Dialer) -> Self {
        Self { dialer, connections: Arc::default(), local: OnceLock::new(), failures: FailureLog::default() }
    }
}

/// Sends the requests of one guest.
pub struct Outgoing {
    client: Arc<HttpClient>,
    /// The trace that the guest works for (<https://www.w3.org/TR/trace-context/>), for requests that name none.
    trace: Vec<(HeaderName, HeaderValue)>,
    /// The calls between components that have led to the guest's current request.
    pub(crate) depth: usize,
    pub(crate) has_sent: bool,
}

/// The headers by which a trace is passed on. The second one means nothing without the first.
static TRACE: [HeaderName; 2] = [HeaderName::from_static("traceparent"), HeaderName::from_static("tracestate")];

impl Outgoing {
    pub(crate) fn new(client: Arc<HttpClient>) -> Self {
        Self { client, trace: Vec::new(), depth: 0, has_sent: false }
    }

    pub(crate) fn report_api<T>(&self, result: &Result<T, crate::cluster_api::ApiFailure>) {
        self.client.failures.report_api(result.as_ref().err());
    }

    /// The guest begins to work on a request with these headers, and on nothing else.
    pub(crate) fn follow(&mut self, headers: &HeaderMap) {
        let own = |name: &HeaderName| Some((name.clone(), headers.get(name)?.clone()));
        self.trace = TRACE.iter().map_while(own).collect();
    }
}

type Finish = Box<dyn Future<Output = Result<(), Error>> + Send>;
type Sent = Result<(Response<WasiBody>, Finish), Error>;

impl WasiHttpHooks for Outgoing {
    fn is_forbidden_header(&mut self, name: &HeaderName) -> bool {
        FORBIDDEN.contains(name)
    }

    fn send_request(
        &mut self,
        mut request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _processed: Finish,
    ) -> Box<dyn Future<Output = Sent> + Send> {
        if !request.headers().contains_key(&TRACE[0]) {
            request.headers_mut().extend(self.trace.iter().cloned());
        }
        self.has_sent = true;
        let client = self.client.clone();
        let origin = Origin::of(&request);
        let options = options.unwrap_or_default();
        let depth = self.depth;
        Box::new(crate::accounts::background::sponsored(async move {
            let sent = if client.dialer.grants.is_spin() && local::is_local(request.uri()) {
                let response = local::send(&client, request, depth, &options).await;
                response.map(|response| (response, Box::new(async { Ok(()) }) as Finish))
            } else {
                send(client.clone(), request, options).await
            };
            client.failures.report(&origin, sent.as_ref().map(|(response, _)| response.status()));
            sent
        }))
    }

    // The failures below are the guest's to handle; the defaults would write each one into the node's log.

    fn p2_error_from_hyper(&mut self, error: &hyper::Error) -> ErrorCode {
        tracing::debug!(%error, "a guest's HTTP exchange failed");
        ErrorCode::HttpProtocolError
    }

    fn p2_error_from_connect(&mut self, error: &std::io::Error) -> ErrorCode {
        tracing::debug!(%error, "a guest's connection failed");
        ErrorCode::ConnectionRefused
    }

    fn p2_error_from_tls(&mut self, error: &std::io::Error) -> ErrorCode {
        tracing::debug!(%error, "a guest's TLS handshake failed");
        ErrorCode::TlsProtocolError
    }

    fn p3_error_from_hyper(&mut self, error: &hyper::Error) -> ErrorCodeP3 {
        self.p2_error_from_hyper(error);
        ErrorCodeP3::HttpProtocolError
    }

    fn p3_error_from_connect(&mut self, error: &std::io::Error) -> ErrorCodeP3 {
        self.p2_error_from_connect(error);
        ErrorCodeP3::ConnectionRefused
    }

    fn p3_error_from_tls(&mut self, error: &std::io::Error) -> ErrorCodeP3 {
        self.p2_error_from_tls(error);
        ErrorCodeP3::TlsProtocolError
    }
}

async fn send(client: Arc<HttpClient>, request: Request<WasiBody>, options: RequestOptions) -> Sent {
    let to = client.permitted(Destination::of(&request)?)?;
    match client.dialer.net.governed(&to.host, to.port) {
        Some(service) => Box::pin(governed::send(&client, &to, service, request, &options)).await,
        None => attempt(&client, &to, request, &options, &mut Way::default()).await,
    }
}

/// By which connections a request may go.
#[derive(Default)]
struct Way {
    /// The service that it is for, if that asks something of its callers.
    service: Option<SocketAddr>,
    /// Endpoints that are asked only if there are no others.
    avoided: Vec<SocketAddr>,
    /// The endpoint that it has gone to.
    reached: Option<SocketAddr>,
    /// When the answer must have come.
    end: Option<Instant>,
}

async fn attempt(
    client: &HttpClient,
    to: &Destination,
    mut request: Request<WasiBody>,
    options: &RequestOptions,
    way: &mut Way,
) -> Sent {
    let again = repeated(&request);
    // An HTTP/2 connection to a silent node still takes requests, but a new one chooses another endpoint.
    let is_usable = |endpoint| {
        !way.avoided.contains(&endpoint) && client.dialer.net.switch().reachability(endpoint) == Reachability::Reachable
    };
    if let Some(lease) = client.connections.take(to, again.is_some(), is_usable) {
        way.reached = Some(lease.endpoint());
        let unanswered = match exchange(lease, request, options, way.end).await {
            Ok(answer) => return Ok(answer),
            Err(unanswered) => unanswered,
        };
        // The server may have closed the connection in this moment.
        request = match (unanswered, again) {
            (SendFailure { unsent: Some(unsent), .. }, _) => unsent,
            (SendFailure { error: Error::Hyper(error), .. }, Some(again)) if is_closed(&error) => again,
            (SendFailure { error, .. }, _) => return Err(error),
        };
        way.reached = None;
    }
    let connect_max = options.connect_timeout.unwrap_or(CONNECT_DEFAULT);
    let lease = client.connect(to, way, Instant::now() + connect_max).await?;
    way.reached = Some(lease.endpoint());
    exchange(lease, request, options, way.end).await.map_err(|unanswered| unanswered.error)
}

/// Whether a connection ended before anything of an answer came.
fn is_closed(error: &hyper::Error) -> bool {
    error.is_incomplete_message() || error.is_closed() || error.is_canceled()
}

#[expect(clippy::result_large_err, reason = "the response is as large as the request that a failure returns")]
async fn exchange(
    mut lease: Lease,
    request: Request<WasiBody>,
    options: &RequestOptions,
    end: Option<Instant>,
) -> Result<(Response<WasiBody>, Finish), SendFailure> {
    let answer_max = options.first_byte_timeout.unwrap_or(ANSWER_DEFAULT);
    let part_max = options.between_bytes_timeout.unwrap_or(ANSWER_DEFAULT);
    let late = |_| SendFailure { error: Error::ConnectionReadTimeout, unsent: None };
    let response = timeout(answer_max, lease.send(request)).await.map_err(late)??;
    let response = response.map(|incoming| AnswerBody::new(incoming, lease, (part_max, end)).boxed_unsync());
    // The connection has a task of its own, which goes on without the guest.
    Ok((response, Box::new(async { Ok(()) })))
}

impl HttpClient {
    fn permitted(&self, to: Destination) -> Result<Destination, Error> {
        let is_allowed = self.dialer.grants.allows_host(if to.secure { "https" } else { "http" }, &to.host, to.port);
        is_allowed.then_some(to).ok_or(Error::HttpRequestDenied)
    }

    async fn connect(&self, to: &Destination, way: &Way, deadline: Instant) -> Result<Lease, Error> {
        let dialer = &self.dialer;
        let Destination { host, port, .. } = to;
        let direct = async {
            match way.service {
                Some(service) => dialer.net.connect_avoiding(service, &way.avoided).await,
                None => dialer.net.connect_host(host, *port).await,
            }
        };
        let (endpoint, version, stream): (_, _, Box<dyn Duplex>) = if to.secure {
            let config = dialer.https_config().await.map_err(|why| Error::InternalError(Some(why)))?;
            let stream = dialer.secure((host, *port), Box::pin(direct), config, deadline).await.map_err(dial_error)?;
            (stream.get_ref().0.reached(), negotiated(&stream), Box::new(stream))
        } else {
            let stream = reach(host, *port, direct, deadline).await.map_err(dial_error)?;
            (stream.reached(), None, Box::new(stream))
        };
        let assumed = if to.assumes_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        let open = self.connections.open(to.clone(), (stream, endpoint), version.unwrap_or(assumed));
        timeout_at(deadline, open).await.map_err(|_| Error::ConnectionTimeout)?
    }
}

/// The version that the server has chosen, if it supports ALPN.
fn negotiated<S>(stream: &TlsStream<S>) -> Option<Version> {
    let chosen = stream.get_ref().1.alpn_protocol();
    chosen.map(|name| if name == tls::HTTP_2 { Version::HTTP_2 } else { Version::HTTP_11 })
}

fn dial_error(error: DialError) -> Error {
    match error {
        DialError::Net(_, error) => net_error(error),
        DialError::OwnLoopback(_) => Error::ConnectionRefused,
        DialError::TimedOut(_) => Error::ConnectionTimeout,
        DialError::Tls(_, reason) if reason == HANDSHAKE_TIMED_OUT => Error::ConnectionTimeout,
        DialError::Tls(_, reason) => Error::Tls(std::io::Error::other(reason)),
        // These two errors carry both reasons to the log.
        DialError::Proxied(ref direct, _) if matches!(**direct, DialError::Tls(..)) => {
            Error::Tls(std::io::Error::other(error))
        }
        error => Error::Connect(std::io::Error::other(error)),
    }
}

fn net_error(error: NetError) -> Error {
    match error {
        NetError::Refused => Error::ConnectionRefused,
        NetError::TimedOut => Error::ConnectionTimeout,
        NetError::Reset => Error::ConnectionTerminated,
        NetError::NameNotFound => Error::DnsError { rcode: Some("NXDOMAIN".to_owned()), info_code: None },
        NetError::ResolverFailure => Error::DnsError { rcode: Some("SERVFAIL".to_owned()), info_code: None },
        NetError::Denied => Error::DestinationIpProhibited,
        NetError::HostUnreachable => Error::DestinationIpUnroutable,
        NetError::NoFreePort | NetError::NoDescriptor => Error::ConnectionLimitReached,
        other => Error::InternalError(Some(other.to_string())),
    }
}

/// The body of an answer; it fails when the next part takes too long.
struct AnswerBody {
    incoming: Incoming,
    /// What it comes on, until it has come to its end.
    lease: Option<Lease>,
    part_max: Duration,
    /// When it must have come to its end.
    end: Option<Instant>,
    timer: Pin<Box<Sleep>>,
}

fn until(part_max: Duration, end: Option<Instant>) -> Instant {
    let next = Instant::now() + part_max;
    end.map_or(next, |end| end.min(next))
}

impl AnswerBody {
    fn new(incoming: Incoming, lease: Lease, (part_max, end): (Duration, Option<Instant>)) -> Self {
        let timer = Box::pin(sleep_until(until(part_max, end)));
        let mut body = Self { incoming, lease: Some(lease), part_max, end, timer };
        body.give_back_if(body.incoming.is_end_stream());
        body
    }

    fn give_back_if(&mut self, has_ended: bool) {
        if has_ended && let Some(lease) = self.lease.take() {
            lease.give_back();
        }
    }
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        match Pin::new(&mut self.incoming).poll_frame(cx) {
            Poll::Ready(frame) => {
                let next = until(self.part_max, self.end);
                self.timer.as_mut().reset(next);
                let has_ended = frame.is_none() || self.incoming.is_end_stream();
                self.give_back_if(has_ended);
                Poll::Ready(frame.map(|frame| frame.map_err(Error::from)))
            }
            Poll::Pending => {
                std::task::ready!(self.timer.as_mut().poll(cx));
                Poll::Ready(Some(Err(Error::ConnectionReadTimeout)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::net::IpAddr;
    use std::sync::atomic::{AtomicU32, Ordering};

    use dhow_mesh::Update;
    use dhow_pki::{Ca, San, Subject, Usage};
    use dhow_switch::{Config, PodIdentity, Switch};
    use dhow_types::{NodeName, Time, Uid};
    use http::{Method, StatusCode};
    use http_body_util::{Empty, Full};
    use hyper::client::conn::http1;
    use hyper::server::conn;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use rustls::RootCertStore;
    use rustls_pki_types::CertificateDer;
    use rustls_pki_types::pem::PemObject;
    use serde_json::json;
    use tokio::io::AsyncWriteExt;
    use tokio_rustls::TlsAcceptor;
    use tracing::span::{Attributes, Id, Record};
    use tracing::{Event, Level, Metadata};

    use super::*;
    use crate::tls::Trust;

    #[derive(Debug, thiserror::Error)]
    #[error("closed")]
    struct Closed;

    /// Bears nothing that a node's log shows.
    struct Quiet;

    impl tracing::Subscriber for Quiet {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            *metadata.level() <= Level::WARN
        }

        fn event(&self, event: &Event<'_>) {
            panic!("it is in the node's log: {event:?}");
        }

        fn new_span(&self, _: &Attributes<'_>) -> Id {
            Id::from_u64(1)
        }

        fn record(&self, _: &Id, _: &Record<'_>) {}
        fn record_follows_from(&self, _: &Id, _: &Id) {}
        fn enter(&self, _: &Id) {}
        fn exit(&self, _: &Id) {}
    }

    fn client(trust: Trust) -> (Switch, HttpClient) {
        let switch = Switch::new(Config::new(NodeName::new("n1"), IpAddr::from([127, 0, 0, 1])));
        let net = switch.add_pod(identity(2));
        (switch, HttpClient::new(Dialer { net, trust, certificate: None, grants: Arc::default(), age_max: None }))
    }

    fn identity(last: u8) -> PodIdentity {
        PodIdentity {
            uid: Uid::new(format!("uid-{last}")),
            namespace: "default".to_owned(),
            name: format!("pod-{last}"),
            ips: IpAddr::from([10, 64, 0, last]).into(),
            hostname: format!("pod-{last}"),
            service_account: "default".to_owned(),
        }
    }

    fn get(uri: &str) -> Request<WasiBody> {
        let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
        Request::get(uri).header("host", "web").body(body).unwrap()
    }

    async fn text(sent: Sent) -> String {
        let bytes = sent.unwrap().0.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(bytes.into()).unwrap()
    }

    #[tokio::test]
    async fn the_failures_of_guests_do_not_fill_the_log_of_the_node() {
        let mut outgoing = Outgoing::new(Arc::new(client(Trust::Node).1));
        let (near, mut far) = tokio::io::duplex(64);
        far.write_all(b"an answer that nobody asked for").await.unwrap();
        let (_sender, connection) = http1::handshake::<_, Empty<Bytes>>(TokioIo::new(near)).await.unwrap();
        let broken = connection.await.unwrap_err();
        let refused = std::io::ErrorKind::ConnectionRefused.into();
        tracing::subscriber::with_default(Quiet, || {
            outgoing.p2_error_from_hyper(&broken);
            outgoing.p2_error_from_connect(&refused);
            outgoing.p2_error_from_tls(&refused);
            outgoing.p3_error_from_hyper(&broken);
            outgoing.p3_error_from_connect(&refused);
            outgoing.p3_error_from_tls(&refused);
        });
    }

    #[tokio::test]
    async fn a_connection_serves_one_request_after_the_other() {
        let (switch, client) = client(Trust::Node);
        let client = Arc::new(client);
        let listener = switch.add_pod(identity(3)).listen("0.0.0.0:80".parse().unwrap(), 8).unwrap();
        // Says which connection a request came by, and which request of it this is. The third one ends it without an answer.
        let serving = tokio::spawn(async move {
            let mut connections = Vec::new();
            for number in 1_u32.. {
                let Ok(stream) = listener.accept().await else { break };
                let count = Arc::new(AtomicU32::new(0));
                let service = service_fn(move |_: Request<Incoming>| {
                    let nth = count.fetch_add(1, Ordering::Relaxed) + 1;
                    let text = format!("{number}.{nth}");
                    async move { if nth < 3 { Ok(Response::new(Full::new(Bytes::from(text)))) } else { Err(Closed) } }
                });
                let connection = conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                connections.push(tokio::spawn(connection));
            }
        });
        let ask = async |request| text(send(client.clone(), request, RequestOptions::default()).await).await;
        let mut seen = Vec::new();
        for _ in 0..4 {
            seen.push(ask(get("http://10.64.0.3/")).await);
            // It is free again when its task has been told of the answer's end.
            until(|| client.connections.waiting() == 1).await;
        }
        assert_eq!(seen, ["1.1", "1.2", "2.1", "2.2"], "a request that changes nothing is sent again");
        serving.abort();
    }

    #[tokio::test]
    async fn requests_are_sent_as_their_service_asks_for_it() {
        let (switch, client) = client(Trust::Node);
        let client = Arc::new(client);
        let ports = json!([{"port": 80}]);
        let govern = |annotations: serde_json::Value| {
            let meta = json!({"name": "web", "namespace": "default", "annotations": annotations});
            let service = json!({"metadata": meta, "spec": {"clusterIP": "10.43.0.7", "ports": ports}});
            switch.apply(Update::service(&service).unwrap());
        };
        govern(
            json!({"retry.linkerd.io/http": "503", "timeout.linkerd.io/request": "200ms", "dhow.dev/max-requests": "1"}),
        );
        let labels = json!({"kubernetes.io/service-name": "web"});
        switch.apply(
            Update::slice(&json!({"metadata": {"name": "s", "namespace": "default", "labels": labels}, "ports": ports,
                "endpoints": [{"addresses": ["10.64.0.3"]}, {"addresses": ["10.64.0.4"]}]}))
            .unwrap(),
        );
        // Each second request fails, whichever pod it comes to. `/slow` has no answer.
        let count = Arc::new(AtomicU32::new(0));
        for last in [3, 4] {
            let listener = switch.add_pod(identity(last)).listen("0.0.0.0:80".parse().unwrap(), 8).unwrap();
            let count = count.clone();
            tokio::spawn(async move {
                while let Ok(stream) = listener.accept().await {
                    let count = count.clone();
                    let service = service_fn(move |request: Request<Incoming>| {
                        let count = count.clone();
                        async move {
                            let nth = count.fetch_add(1, Ordering::Relaxed);
                            if request.uri().path() == "/slow" {
                                std::future::pending::<()>().await;
                            }
                            let text = request.into_body().collect().await.unwrap().to_bytes();
                            let mut response = Response::new(Full::new(text));
                            *response.status_mut() =
                                if nth.is_multiple_of(2) { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
                            Ok::<_, Infallible>(response)
                        }
                    });
                    tokio::spawn(conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service));
                }
            });
        }
        let ask_with = async |method: Method, path: &str, text: Bytes| {
            let body = Full::new(text).map_err(|never| match never {}).boxed_unsync();
            let request = Request::builder().method(method).uri(format!("http://web{path}")).header("host", "web");
            send(client.clone(), request.body(body).unwrap(), RequestOptions::default())
                .await
                .map(|(response, _)| response)
        };
        let ask = async |method, path| ask_with(method, path, Bytes::from("text")).await;
        let answer = ask(Method::PUT, "/").await.unwrap();
        assert_eq!((answer.status(), count.load(Ordering::Relaxed)), (StatusCode::OK, 2));
        assert!(matches!(ask(Method::GET, "/").await, Err(Error::ConnectionLimitReached)), "the first is not over");
        assert_eq!(answer.into_body().collect().await.unwrap().to_bytes(), "text");
        assert_eq!(ask(Method::POST, "/").await.unwrap().status(), StatusCode::SERVICE_UNAVAILABLE);
        assert!(matches!(ask(Method::GET, "/slow").await, Err(Error::ConnectionReadTimeout)));
        assert_eq!(count.load(Ordering::Relaxed), 4);
        govern(
            json!({"retry.linkerd.io/http": "504", "retry.linkerd.io/timeout": "20ms", "timeout.linkerd.io/request": "400ms"}),
        );
        // What is too long to be kept for another attempt has all the time that there is.
        for (bytes, is_whole) in [(4, false), (100_000, true)] {
            let began = Instant::now();
            let late = ask_with(Method::PUT, "/slow", vec![0; bytes].into()).await;
            assert!(matches!(late, Err(Error::ConnectionReadTimeout)));
            assert_eq!(began.elapsed() >= Duration::from_millis(400), is_whole, "{bytes}: {:?}", began.elapsed());
        }
    }

    #[tokio::test]
    async fn a_server_chooses_over_tls_what_is_spoken() {
        let now = Time::from_ms(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
        let ca = Ca::create("test", now).unwrap();
        let subject = Subject { common_name: "web".to_owned(), organizations: Vec::new() };
        let identity = ca.issue(&subject, &[San::Dns("web".to_owned())], Usage::Server, now, 3_600_000).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.cert_pem().as_bytes()).unwrap()).unwrap();
        let config = tls::trusting(roots).unwrap();
        for (offers, content_type, seen) in [
            (&["h2", "http/1.1"][..], "text/plain", "HTTP/2.0 https://web/hello None"),
            (&["http/1.1"], "application/grpc", "HTTP/1.1 /hello Some(\"web\")"),
            (&[], "application/grpc", "HTTP/2.0 https://web/hello None"),
            (&[], "text/plain", "HTTP/1.1 /hello Some(\"web\")"),
        ] {
            let acceptor = TlsAcceptor::from(Arc::new(dhow_pki::server_config(&identity, None, offers).unwrap()));
            let (near, far) = tokio::io::duplex(64 << 10);
            let (dialled, accepted) =
                tokio::join!(crate::dial::handshake(config.clone(), "web", near), acceptor.accept(far));
            let far = TokioIo::new(accepted.unwrap());
            let service = service_fn(|request: Request<Incoming>| async move {
                let seen = format!("{:?} {} {:?}", request.version(), request.uri(), request.headers().get("host"));
                Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(seen))))
            });
            let serving = tokio::spawn(async move {
                if seen.starts_with("HTTP/2") {
                    conn::http2::Builder::new(TokioExecutor::new()).serve_connection(far, service).await
                } else {
                    conn::http1::Builder::new().serve_connection(far, service).await
                }
            });
            let mut request = get("https://web/hello");
            request.headers_mut().insert("content-type", content_type.parse().unwrap());
            let to = Destination::of(&request).unwrap();
            let stream = dialled.unwrap();
            let version = negotiated(&stream);
            let stream = Box::new(stream) as Box<dyn Duplex>;
            let connections = Arc::<Connections>::default();
            let endpoint = "10.64.0.3:443".parse().unwrap();
            let assumed = if to.assumes_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
            let lease = connections.open(to.clone(), (stream, endpoint), version.unwrap_or(assumed)).await.unwrap();
            let sent =
                exchange(lease, request, &RequestOptions::default(), None).await.map_err(|failure| failure.error);
            assert_eq!(text(sent).await, seen);
            until(|| connections.waiting() == 1).await;
            // It ends with the container.
            drop(connections);
            serving.await.unwrap().ok();
        }
    }

    async fn until(mut holds: impl FnMut() -> bool) {
        let deadline = dhow_testing::Deadline::new("the condition to hold");
        while !holds() {
            deadline.check();
            tokio::task::yield_now().await;
        }
    }
}
