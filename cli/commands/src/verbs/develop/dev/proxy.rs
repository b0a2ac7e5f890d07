//! The local port of `dhow dev`: holds requests during a rollout, then forwards them to the current version.
#![expect(clippy::disallowed_methods, reason = "a client's sockets belong to no node")]

use crate::kube::{Session, escape, items, name_of};
use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use dhow_cli_core::ports::{Mapping, Port, pod_port};
use dhow_cli_core::project::endpoint::{Endpoint, Kind, Protocol, is_local_host};
use dhow_cli_core::project::rollout::is_serving;
use dhow_cli_core::selector;
use dhow_client::resource_path;
use dhow_tasks::boxed;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The ports that are tried if none is given.
const DEFAULT_PORTS: Range<u16> = 3000..3100;

/// Connections that are forwarded at a time. More wait to be accepted.
const CONNECTIONS_MAX: usize = 1024;

/// The longest time for which a request that has passed delays a rollout, so that it reaches its Pod first.
const HEAD_START_MAX: Duration = Duration::from_millis(200);

/// The longest wait for an Ingress to get its address, and the pause after a failure to connect or accept.
const REACHABLE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(20);

/// The bytes that wait on their way to the API server, and back.
const PIPE_BYTES: usize = 64 << 10;

type Body = Either<Incoming, Full<Bytes>>;

trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

pub(super) struct Proxy {
    port: u16,
    shared: Arc<Shared>,
    _accepting: JoinSet<()>,
}

#[derive(Clone, Default, PartialEq, Eq)]
enum Destination {
    #[default]
    Building,
    /// The first build has failed, or the project has neither an Ingress nor a Service.
    Missing,
    Known(Endpoint),
}

struct Shared {
    session: Arc<Session>,
    destination: watch::Sender<Destination>,
    /// A rollout takes it for writing, and each request for reading.
    gate: Arc<RwLock<()>>,
}

pub(super) async fn listen(port: Option<u16>) -> anyhow::Result<TcpListener> {
    let ports: Vec<u16> = port.map_or_else(|| DEFAULT_PORTS.collect(), |port| vec![port]);
    for port in &ports {
        match TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).await {
            Err(err) if err.kind() == ErrorKind::AddrInUse => {}
            bound => return bound.with_context(|| format!("listening on port {port}")),
        }
    }
    bail!("port {} is in use\nhint: choose another one with --port, or a free one with `--port 0`", ports[0])
}

impl Proxy {
    pub(super) fn start(listener: TcpListener, session: Arc<Session>) -> anyhow::Result<Self> {
        let port = listener.local_addr().context("getting the local port")?.port();
        let shared = Arc::new(Shared { session, destination: watch::Sender::default(), gate: Arc::default() });
        let mut accepting = JoinSet::new();
        accepting.spawn(boxed(accept(listener, shared.clone())));
        Ok(Self { port, shared, _accepting: accepting })
    }

    /// Holds new requests until the result is dropped. They then go to `endpoint`.
    pub(super) async fn hold(&self, endpoint: Option<Endpoint>) -> OwnedRwLockWriteGuard<()> {
        let hold = self.shared.gate.clone().write_owned().await;
        self.shared.destination.send_replace(endpoint.map_or(Destination::Missing, Destination::Known));
        hold
    }

    /// Releases the connections that wait for a first version which has failed.
    pub(super) fn stop_waiting_for_start(&self) {
        if *self.shared.destination.borrow() == Destination::Building {
            self.shared.destination.send_replace(Destination::Missing);
        }
    }

    /// Waits until an Ingress has an address.
    pub(super) async fn wait_until_reachable(&self, endpoint: &Endpoint) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + REACHABLE_TIMEOUT;
        loop {
            match self.shared.connect(endpoint).await {
                Err(_) if tokio::time::Instant::now() < deadline => sleep(RETRY).await,
                connected => return connected.map(drop),
            }
        }
    }

    pub(super) fn address(&self, endpoint: &Endpoint) -> String {
        let scheme = if matches!(endpoint.kind, Kind::Service(_, Protocol::Tcp)) { "" } else { "http://" };
        format!("{scheme}{}:{}", Ipv4Addr::LOCALHOST, self.port)
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => drop(connections.spawn(boxed(shared.clone().serve(stream)))),
                Err(_) => sleep(RETRY).await,
            },
            // The client sees its own connection fail.
            Some(_) = connections.join_next() => {}
        }
    }
}

impl Shared {
    fn endpoint(&self) -> anyhow::Result<Endpoint> {
        match &*self.destination.borrow() {
            Destination::Known(endpoint) => Ok(endpoint.clone()),
            Destination::Building => bail!("the first build is still running"),
            Destination::Missing => bail!("no Ingress or Service has been applied; see the output of `dhow dev`"),
        }
    }

    async fn serve(self: Arc<Self>, mut client: TcpStream) -> anyhow::Result<()> {
        client.set_nodelay(true)?;
        let mut start = [0; 3];
        let mut destination = self.destination.subscribe();
        let _has_started =
            timeout(super::HOLD_MAX, destination.wait_for(|it| *it != Destination::Building)).await.is_ok();
        let is_tcp = self
            .endpoint()
            .is_ok_and(|endpoint| matches!(endpoint.kind, Kind::Service(_, Protocol::Tcp | Protocol::HttpServer)));
        // HTTP/2, and with it gRPC, is forwarded by connection too.
        if is_tcp || (client.peek(&mut start).await? == start.len() && start == *b"PRI") {
            let mut server = self.pass(async |endpoint| self.connect(&endpoint).await).await?;
            copy_bidirectional(&mut client, &mut server).await?;
            return Ok(());
        }
        let service = hyper::service::service_fn(|request| self.clone().respond(request));
        Ok(hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(client), service)
            .with_upgrades()
            .await?)
    }

    /// Waits for a rollout in progress, then runs `work`.
    async fn pass<T>(&self, work: impl AsyncFnOnce(Endpoint) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let passed = self.gate.read().await;
        let mut work = pin!(work(self.endpoint()?));
        if let Ok(result) = timeout(HEAD_START_MAX, &mut work).await {
            return result;
        }
        drop(passed);
        work.await
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
        let response = self.pass(async |endpoint| self.forward(&endpoint, request).await).await;
        Ok(response.map(|response| response.map(Either::Left)).unwrap_or_else(|err| {
            let mut response = Response::new(Either::Right(Full::from(format!("dhow dev: {err:#}\n"))));
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
            response
        }))
    }

    async fn forward(&self, endpoint: &Endpoint, mut request: Request<Incoming>) -> anyhow::Result<Response<Incoming>> {
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        if let Kind::Ingress(Some(name)) = &endpoint.kind
            && host.is_none_or(is_local_host)
        {
            request.headers_mut().insert(header::HOST, HeaderValue::from_str(name)?);
        }
        let (mut sender, connection) = dhow_http::handshake(self.connect(endpoint).await?).await?;
        // It ends with the response's body.
        tokio::spawn(connection);
        let client = hyper::upgrade::on(&mut request);
        let mut response = sender.send_request(request).await.context("the Pod did not respond")?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let server = hyper::upgrade::on(&mut response);
            tokio::spawn(boxed(async {
                copy_bidirectional(&mut TokioIo::new(client.await?), &mut TokioIo::new(server.await?)).await?;
                anyhow::Ok(())
            }));
        }
        Ok(response)
    }

    async fn connect(&self, endpoint: &Endpoint) -> anyhow::Result<Box<dyn Connection>> {
        let Endpoint { namespace, name, kind } = endpoint;
        let namespace = Some(namespace.as_deref().unwrap_or(&self.session.namespace));
        let client = &self.session.client;
        let Kind::Service(port, _) = kind else {
            let ingress =
                client.get(&resource_path("networking.k8s.io", "v1", "ingresses", namespace, Some(name))).await?;
            let address = &ingress["status"]["loadBalancer"]["ingress"][0];
            let port = address["ports"][0]["port"].as_u64().and_then(|port| u16::try_from(port).ok());
            let missing = || anyhow!("ingress/{name} has no address\nhint: check its class, or pass --service NAME");
            let stream = TcpStream::connect(address["ip"].as_str().zip(port).ok_or_else(missing)?).await;
            let stream = stream.with_context(|| format!("connecting to ingress/{name}"))?;
            stream.set_nodelay(true)?;
            return Ok(Box::new(stream));
        };
        let service = client.get(&resource_path("", "v1", "services", namespace, Some(name))).await?;
        let selector = selector::of_pods(&service).with_context(|| format!("service/{name} has no selector"))?;
        let collection = resource_path("", "v1", "pods", namespace, None);
        let pods = client.get(&format!("{collection}?labelSelector={}", escape(&selector.to_string()))).await?;
        let pod = items(&pods).iter().find(|pod| is_serving(pod));
        let pod = pod.with_context(|| format!("service/{name} has no ready Pod; see the output of `dhow dev`"))?;
        let port = pod_port(&Mapping { local: 0, remote: Port::Number(*port) }, Some(&service), pod)?;
        let client = client.clone();
        let path = format!("{collection}/{}/portforward", name_of(pod));
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        tokio::spawn(boxed(async move {
            if let Err(err @ dhow_client::ClientError::Forward(_)) = client.forward(&path, port, far).await {
                crate::output::note(format!("warning: connecting to port {port} of the Pod failed: {err}"));
            }
        }));
        Ok(Box::new(near))
    }
}
