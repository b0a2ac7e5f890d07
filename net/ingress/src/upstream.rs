//! The endpoints of one Service port and their pools of idle connections.

pub(crate) mod http1;
pub(crate) mod http2;
pub(crate) mod link;
pub(crate) mod remote;

use crate::request::body::{BodyTimeouts, Progress, RequestBody, ResponseBody, Source};
use crate::tls::backend_tls::{Connector, is_untrusted};
use crate::tls::handshake::HTTP_ALPN;
use crossbeam_queue::ArrayQueue;
use dhow_mesh::{Backends, LoadGuard, RetryRule};
use dhow_routes::Protocol;
use dhow_switch::{NetError, PodNet, Switch};
use dhow_types::Rng;
use http::{Request, Response, Uri, Version, header, uri};
use http1::{Failure, Http1};
use http2::Http2;
use link::Link;
use parking_lot::Mutex;
use remote::Remote;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Free connections of one endpoint that are kept. More are closed: they are opened again in microseconds.
const FREE_MAX: usize = 256;
/// The same for one connection of a Pod, which has one request at a time unless it uses HTTP/2.
const POD_FREE_MAX: usize = 4;
/// How long a free connection is kept: less than the five seconds after which Node.js, among others, closes it. A request that is
/// sent at that moment would be lost.
const FREE_TIME_MAX: Duration = Duration::from_secs(4);
/// Handles of connections of HTTP/2 that are kept for an endpoint.
const SHARED_MAX: usize = 16;
/// How long it is remembered that an endpoint is in its Service's namespace. An address rests for longer before another
/// Pod gets it.
const CHECKED_TIME_MAX: Duration = Duration::from_secs(5);

/// A port of a service, as a table of routes refers to it.
pub(crate) struct Upstream {
    pub(crate) backends: Arc<Backends>,
    /// In the order of the endpoints.
    peers: Vec<Arc<Peer>>,
}

/// One endpoint. All Services of one namespace that have it share it.
pub(crate) struct Peer {
    addr: SocketAddr,
    pub(crate) protocol: Protocol,
    /// The namespace of these Services.
    pub(crate) namespace: Arc<str>,
    /// Set if it speaks TLS.
    pub(crate) tls: Option<Arc<Connector>>,
    /// The Pod in whose name connections are made; otherwise they are the node's.
    caller: Option<PodNet>,
    /// When the address was last found to be in that namespace.
    checked: Mutex<Option<Instant>>,
    /// What stands for it in cookies.
    pub(crate) mark: String,
    /// The host that is dialed instead of the address.
    pub(crate) remote: Option<Remote>,
    free: ArrayQueue<Box<Http1>>,
    shared: ArrayQueue<Http2>,
}

/// The endpoint that was chosen for a request.
pub(crate) struct SelectedEndpoint<'a> {
    pub(crate) peer: &'a Arc<Peer>,
    load: LoadGuard,
    /// The alternatives, in case its node does not answer.
    backends: &'a Backends,
    tried: Vec<SocketAddr>,
}

/// How long an endpoint may take.
#[derive(Clone, Copy)]
pub(crate) struct AttemptTimeouts {
    /// To accept a connection.
    pub(crate) connect: Duration,
    /// To begin its response, after it was given the last of the request.
    pub(crate) head: Duration,
    /// To go on with it.
    pub(crate) silence: Option<Duration>,
    /// When it must have ended.
    pub(crate) end: Option<Instant>,
}

impl AttemptTimeouts {
    /// For an attempt that begins now.
    pub(crate) fn of_attempt(&self, retry: Option<&RetryRule>) -> Self {
        let attempt = retry.and_then(|rule| rule.attempt_ms).map(Duration::from_millis);
        let left = self.end.map(|end| end.saturating_duration_since(Instant::now()));
        Self { head: [attempt, left].into_iter().flatten().fold(self.head, Duration::min), ..*self }
    }

    /// Whether there is time for another attempt after a wait.
    pub(crate) fn has(&self, wait: Duration) -> bool {
        self.end.is_none_or(|end| Instant::now() + wait < end)
    }
}

/// Why an endpoint gives no response.
pub(crate) enum UpstreamError {
    /// It was not reached. The request has not left: another endpoint may have it.
    Unreached(Box<Request<RequestBody>>, NetError),
    /// Its certificate failed the verification.
    Untrusted,
    /// A network policy forbids the calling Pod to reach it.
    Denied,
    /// It may have seen the request.
    Broken(hyper::Error),
    /// It was silent.
    Late,
    /// It was waiting for the rest of the request, and so were we.
    Stalled,
}

impl Upstream {
    /// Takes the endpoints of `backends`; `peer` finds those that are known.
    pub(crate) fn new(backends: Arc<Backends>, mut peer: impl FnMut(SocketAddr) -> Arc<Peer>) -> Self {
        let peers = backends.endpoints.iter().map(|endpoint| peer(endpoint.addr)).collect();
        Self { backends, peers }
    }

    /// Whether it is a host name instead of endpoints.
    pub(crate) fn is_remote(&self) -> bool {
        matches!(&self.peers[..], [peer] if peer.remote.is_some())
    }

    /// Whether an affinity cookie names one of its endpoints.
    pub(crate) fn has_mark(&self, mark: &str) -> bool {
        self.peers.iter().any(|peer| peer.mark == mark)
    }

    /// Chooses an endpoint: the one with that mark, or else the one that the service's rules give.
    pub(crate) fn choose(
        &self,
        switch: &Switch,
        client: IpAddr,
        mark: Option<&str>,
        tried: &[SocketAddr],
    ) -> Option<SelectedEndpoint<'_>> {
        let select = |at: usize, load| SelectedEndpoint {
            peer: &self.peers[at],
            load,
            backends: &self.backends,
            tried: tried.to_vec(),
        };
        let marked = mark.and_then(|mark| self.peers.iter().position(|peer| peer.mark == mark));
        if let Some(at) = marked
            && !tried.contains(&self.peers[at].addr)
            && !self.backends.is_out(&self.backends.endpoints[at], switch.now())
            && !switch.should_leave(&self.backends, self.peers[at].addr, tried)
        {
            return Some(select(at, self.backends.endpoints[at].load.begin()));
        }
        let pick = switch.pick(&self.backends, client, tried)?;
        let at = self.backends.endpoints.binary_search_by_key(&pick.addr, |endpoint| endpoint.addr).ok()?;
        Some(select(at, pick.load.begin()))
    }
}

impl Peer {
    pub(crate) fn new(addr: SocketAddr, protocol: Protocol, namespace: Arc<str>) -> Self {
        let ip = match addr.ip() {
            IpAddr::V4(ip) => u128::from(ip.to_bits()),
            IpAddr::V6(ip) => ip.to_bits(),
        };
        // Equal on all nodes, and no address to read.
        let mark = Rng::new((ip as u64) ^ ((ip >> 64) as u64) ^ (u64::from(addr.port()) << 40)).next_u64();
        Self {
            addr,
            protocol,
            namespace,
            tls: None,
            caller: None,
            checked: Mutex::new(None),
            mark: format!("{mark:016x}"),
            remote: None,
            free: ArrayQueue::new(FREE_MAX),
            shared: ArrayQueue::new(SHARED_MAX),
        }
    }

    pub(crate) fn with_tls(self, tls: Option<Arc<Connector>>) -> Self {
        Self { tls, ..self }
    }

    /// The same endpoint without its connections, for the requests of a Pod.
    pub(crate) fn for_pod(&self, pod: PodNet, protocol: Protocol) -> Self {
        let free = ArrayQueue::new(POD_FREE_MAX);
        let shared = ArrayQueue::new(POD_FREE_MAX);
        let namespace = self.namespace.clone();
        let tls = self.tls.clone();
        let mark = self.mark.clone();
        Self {
            addr: self.addr,
            protocol,
            namespace,
            tls,
            caller: Some(pod),
            remote: None,
            checked: Mutex::new(None),
            mark,
            free,
            shared,
        }
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Keeps a connection for the next request.
    pub(crate) fn put_back(&self, mut connection: Box<Http1>) {
        connection.free_since = Instant::now();
        // One too many is closed.
        drop(self.free.push(connection));
    }

    /// Closes the connections that nobody has wanted for a while.
    pub(crate) fn close_old(&self) {
        // They are in the order of their age. One that is put back meanwhile goes to the end.
        while let Some(oldest) = self.free.pop() {
            if oldest.free_since.elapsed() < FREE_TIME_MAX {
                drop(self.free.push(oldest));
                return;
            }
        }
        if let Some(shared) = self.shared.pop()
            && !shared.is_closed()
            && !shared.count_sweep()
        {
            drop(self.shared.push(shared));
        }
    }

    fn free(&self) -> Option<Box<Http1>> {
        std::iter::from_fn(|| self.free.pop()).find(|connection| connection.free_since.elapsed() < FREE_TIME_MAX)
    }
}

impl SelectedEndpoint<'_> {
    /// Uses another pool of connections to the same endpoint, if one is given.
    pub(crate) fn through<'a>(self, peer: Option<&'a Arc<Peer>>) -> SelectedEndpoint<'a>
    where
        Self: 'a,
    {
        SelectedEndpoint {
            peer: peer.unwrap_or(self.peer),
            load: self.load,
            backends: self.backends,
            tried: self.tried,
        }
    }

    /// Sends a request, by a free connection if there is one.
    pub(crate) async fn send(
        self,
        switch: &Switch,
        mut request: Request<RequestBody>,
        times: AttemptTimeouts,
    ) -> Result<Response<ResponseBody>, UpstreamError> {
        let SelectedEndpoint { peer, load, backends, tried } = self;
        if peer.protocol != Protocol::Http2 && peer.shared.is_empty() {
            while let Some(connection) = peer.free() {
                match over_http1(connection, peer, request, times).await {
                    Ok((response, source)) => return Ok(with_body(response, source, times, load)),
                    // It was closed meanwhile.
                    Err(UpstreamError::Unreached(unsent, _)) => request = *unsent,
                    Err(trouble) => return Err(trouble),
                }
            }
        }
        while let Some(connection) = peer.shared.pop() {
            match over_http2(connection, peer, request, times).await {
                Ok((response, source)) => return Ok(with_body(response, source, times, load)),
                Err(UpstreamError::Unreached(unsent, _)) => request = *unsent,
                Err(trouble) => return Err(trouble),
            }
        }
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
        let host = host.split(':').next().unwrap_or(host).to_owned();
        let connect = switch.unless_unreachable(backends, peer.addr, &tried, Box::pin(peer.connect(switch, &host)));
        let connected = timeout(times.connect, connect).await;
        let link = match connected.map(|link| link.unwrap_or(Err(NetError::HostUnreachable.into()))) {
            Ok(Ok(link)) => link,
            Ok(Err(ConnectError::Untrusted)) => return Err(UpstreamError::Untrusted),
            Ok(Err(ConnectError::Net(NetError::Denied))) if peer.caller.is_some() => return Err(UpstreamError::Denied),
            Ok(Err(ConnectError::Net(error))) => return Err(UpstreamError::Unreached(Box::new(request), error)),
            Err(_) => return Err(UpstreamError::Unreached(Box::new(request), NetError::TimedOut)),
        };
        let sent = if peer.protocol == Protocol::Http2 || link.is_http2() {
            match Http2::open(link).await {
                Ok(connection) => over_http2(connection, peer, request, times).await,
                Err(_) => return Err(UpstreamError::Unreached(Box::new(request), NetError::Reset)),
            }
        } else {
            match Http1::open(link).await {
                Ok(connection) => over_http1(connection, peer, request, times).await,
                Err(_) => return Err(UpstreamError::Unreached(Box::new(request), NetError::Reset)),
            }
        };
        sent.map(|(response, source)| with_body(response, source, times, load))
    }
}

impl Peer {
    /// Refuses an address of another namespace. The proxy passes every network policy, so a hand-written EndpointSlice
    /// would otherwise expose any Pod.
    pub(crate) async fn check_namespace(&self, switch: &Switch) -> Result<(), NetError> {
        // A Service's own endpoints can be in any namespace, and can change at any time.
        if switch.is_service_address(self.addr) {
            return Err(NetError::Denied);
        }
        if self.checked.lock().is_some_and(|at| at.elapsed() < CHECKED_TIME_MAX) {
            return Ok(());
        }
        match switch.namespace_at(self.addr).await {
            Some(namespace) if *namespace != *self.namespace => return Err(NetError::Denied),
            Some(_) => *self.checked.lock() = Some(Instant::now()),
            // Agents of the first release do not name their Pods.
            None => {}
        }
        Ok(())
    }

    async fn connect(&self, switch: &Switch, host: &str) -> Result<Link, ConnectError> {
        let stream = if let Some(Remote { namespace, host, port, .. }) = &self.remote {
            Box::pin(switch.dial_on_behalf(namespace, host.trim_matches(['[', ']']), *port)).await?
        } else {
            self.check_namespace(switch).await?;
            match &self.caller {
                Some(pod) => pod.connect(self.addr).await?,
                None => switch
                    .dial_for_ingress(self.addr)
                    .await
                    .inspect(|stream| switch.count_stream(stream, &self.namespace))?,
            }
        };
        let Some(tls) = &self.tls else { return Ok(Link::Plain(stream)) };
        tls.connect(stream, host, &HTTP_ALPN).await.map(|stream| Link::Tls(Box::new(stream))).map_err(|error| {
            tracing::debug!(%error, addr = %self.addr, "TLS handshake with an endpoint failed");
            if is_untrusted(&error) { ConnectError::Untrusted } else { NetError::Reset.into() }
        })
    }
}

enum ConnectError {
    Net(NetError),
    Untrusted,
}

impl From<NetError> for ConnectError {
    fn from(error: NetError) -> Self {
        Self::Net(error)
    }
}

type Received = (Response<hyper::body::Incoming>, Source);

fn with_body(
    response: Response<hyper::body::Incoming>,
    source: Source,
    times: AttemptTimeouts,
    load: LoadGuard,
) -> Response<ResponseBody> {
    response.map(|body| ResponseBody::upstream(body, source, BodyTimeouts::new(times.silence, times.end), load))
}

/// Waits for the head of a response. An upload may take as long as it likes, as long as it goes on.
async fn in_time<T>(
    sent: impl Future<Output = T>,
    progress: Option<Arc<Progress>>,
    times: AttemptTimeouts,
) -> Result<T, UpstreamError> {
    let mut sent = pin!(sent);
    let mut until = Instant::now() + times.head;
    loop {
        if let Ok(answer) = timeout_at(until, &mut sent).await {
            return Ok(answer);
        }
        let Some(progress) = &progress else { return Err(UpstreamError::Late) };
        let later = progress.given() + times.head;
        let later = times.end.map_or(later, |end| later.min(end));
        if later <= until {
            return Err(if progress.is_awaited() { UpstreamError::Stalled } else { UpstreamError::Late });
        }
        until = later;
    }
}

async fn over_http1(
    connection: Box<Http1>,
    peer: &Arc<Peer>,
    request: Request<RequestBody>,
    times: AttemptTimeouts,
) -> Result<Received, UpstreamError> {
    let progress = request.body().progress();
    match in_time(connection.send(request), progress, times).await? {
        Ok((response, connection)) => {
            Ok((response, Source::Http1 { connection: Some(connection), peer: peer.clone() }))
        }
        Err(Failure { unsent: Some(request), .. }) => Err(UpstreamError::Unreached(Box::new(request), NetError::Reset)),
        Err(Failure { error, unsent: None }) => Err(UpstreamError::Broken(error)),
    }
}

async fn over_http2(
    mut connection: Http2,
    peer: &Arc<Peer>,
    mut request: Request<RequestBody>,
    times: AttemptTimeouts,
) -> Result<Received, UpstreamError> {
    let Some(place) = connection.reserve_stream() else {
        return Err(UpstreamError::Unreached(Box::new(request), NetError::Refused));
    };
    // HTTP/2 has the host in the address.
    let host = request.headers_mut().remove(header::HOST);
    let authority = host.as_ref().and_then(|host| uri::Authority::try_from(host.as_bytes()).ok());
    let mut parts = std::mem::take(request.uri_mut()).into_parts();
    parts.scheme = Some(if peer.tls.is_some() { uri::Scheme::HTTPS } else { uri::Scheme::HTTP });
    parts.authority = authority.or_else(|| Some(uri::Authority::from_static("localhost")));
    *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
    *request.version_mut() = Version::HTTP_2;
    let progress = request.body().progress();
    let sent = connection.sender.with(|it| it.try_send_request(request));
    // Others may use it meanwhile.
    drop(peer.shared.push(connection));
    match in_time(sent, progress, times).await? {
        Ok(response) => Ok((response, Source::Http2 { _place: place })),
        Err(mut failure) => match failure.take_message() {
            Some(mut request) => {
                if let Some(host) = host {
                    request.headers_mut().insert(header::HOST, host);
                }
                Err(UpstreamError::Unreached(Box::new(request), NetError::Reset))
            }
            None => Err(UpstreamError::Broken(failure.into_error())),
        },
    }
}
