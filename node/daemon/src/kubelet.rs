//! The kubelet API: logs, port forwarding and sessions, over HTTP/1.1 on streams of the QUIC connection.
//!
//! | request | response |
//! |---|---|
//! | `GET /healthz` | `ok` |
//! | `GET /stats/summary` | resource usage of the node and its Pods |
//! | `GET /metrics`, `/metrics/{resource,cadvisor,probes,slis}` | the same for Prometheus |
//! | `GET /checkServer` | `ok`; the agent then checks its API server, because a control node has been lost |
//! | `GET /refuses/<node>` | `true` if this node refuses all links of that node, otherwise `false` |
//! | `GET /kept/<ns>/<daemonset>` | the `Evidence` of the Pod that the node has kept since a restore |
//! | `GET /containerLogs/<ns>/<pod>/<container>?…` | the log, chunked |
//! | `POST /searchLogs` with a `NodeSearch` | a `NodePage`: the newest matching lines of running and deleted Pods |
//! | `GET /fault/<ns>/<pod>/<container>` | the last trap of a running handler, or `null` |
//! | `GET /coreDump/<ns>/<pod>/<container>` | the latest core dump |
//! | `GET /portForward/<ns>/<pod>/<port>` with `Upgrade: dhow-portforward` | 101, then the bytes of one connection |
//! | `GET /exec/<ns>/<pod>/<container>?command=…` with `Upgrade: dhow-channels` | 101, then the channels of a command |
//! | `GET /attach/<ns>/<pod>/<container>?…` with `Upgrade: dhow-channels` | 101, then the channels of the running program |
//! | `GET /volumeData` with `Upgrade: dhow-channels` | 101, then a session that copies a volume or a snapshot |
//!
//! Only control nodes are authorized; otherwise any node of the cluster could read every Pod's logs. The first three
//! rows are also served without authentication on the metrics address, if one is configured.

mod metrics;
pub(crate) mod reports;
mod sessions;
mod stats;
mod tty;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_agent::ContainerRef;
use dhow_agent::k8s::{ContainerStatus, Pod};
use dhow_logs::NODE_SEARCH_PATH;
use dhow_quic::{KubeletStream, Roster};
use dhow_switch::Switch;
use dhow_tasks::{Share, Shares, Stop, Tasks, now};
use dhow_types::{Chain, NodeName, Uid};
use futures_util::stream;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::cluster::control_nodes::ControlNodes;
use crate::containers::{Containers, toolbox};
use crate::kubelet::reports::{Reports, metrics_page, report, traffic_page};
use crate::kubelet::sessions::SessionRequest;
use crate::layout::Layout;
use crate::logs::Logs;
use crate::logs::reader::{LogOptions, LogReader, decode};
use crate::logs::search::{self, SearchError};
use crate::sandbox::{Sandboxes, usage};

/// Logs and core dumps that are read at a time, each with a file and a buffer. Beyond a namespace's share: status 429.
const READS_MAX: usize = 680;
/// The same for sessions and forwarded connections. With the reads, they leave most of a link's 65,536 streams to the
/// control node's own requests, which no pool limits.
const UPGRADES_MAX: usize = 16_384;
/// Connections for metrics that are served at the same time. Beyond an address's share they are closed.
const READERS_MAX: usize = 64;
/// How long one of them may take to say what it wants, and in all.
const HEAD_MAX: Duration = Duration::from_secs(5);
const READER_MAX: Duration = Duration::from_secs(30);
/// The rest after one that could not be accepted: the process has too many files open.
const ACCEPT_REST: Duration = Duration::from_millis(100);
/// A core dump is read in pieces of this size.
const DUMP_PIECE_BYTES: usize = 128 * 1024;
/// Maximum size of a search request, which lists up to tens of thousands of namespaces. A larger one is refused.
const SEARCH_BYTES_MAX: usize = 4 << 20;
/// The protocol that a port-forward is upgraded to.
const PORT_FORWARD: &str = "dhow-portforward";
/// The protocol of sessions: frames of several channels.
const CHANNELS: &str = "dhow-channels";
/// How the certificates of nodes are named; the control node's is not.
const NODE_PREFIX: &str = "system:node:";

type Body = UnsyncBoxBody<Bytes, std::io::Error>;

/// The parts of the node that control nodes can reach through the kubelet API.
pub(crate) struct Kubelet {
    #[cfg(feature = "snapshots")]
    pub(crate) storage: Arc<crate::storage::Storage>,
    pub(crate) sandboxes: Arc<Sandboxes>,
    pub(crate) containers: Arc<Containers>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) layout: Layout,
    pub(crate) switch: Switch,
    pub(crate) control: ControlNodes,
    pub(crate) roster: Roster,
}

/// The container or port of a Pod that a request names.
#[derive(Clone, Copy)]
struct Target<'a> {
    namespace: &'a str,
    name: &'a str,
    part: &'a str,
}

/// Why a request is not fulfilled: what the client gets.
struct Refusal(StatusCode, String);

/// The streams of the node's Pods, of which each namespace gets a share.
#[derive(Clone)]
struct Pools {
    reads: Shares,
    upgrades: Shares,
    #[cfg(feature = "snapshots")]
    transfers: Arc<crate::storage::transfer::Transfers>,
}

/// What may be asked for.
#[derive(Clone)]
enum Scope {
    All(Arc<Kubelet>, Pools),
    /// What changes nothing and tells nothing of what pods say.
    Figures,
}

/// A stream of any kind, so that there is one server of HTTP in the agent's code for all.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Serves the streams that come in, until told to stop.
pub(crate) async fn serve(
    kubelet: Kubelet,
    reports: Arc<Reports>,
    tasks: Tasks,
    mut streams: mpsc::Receiver<KubeletStream>,
    stop: Stop,
) {
    let pools = Pools {
        reads: Shares::new(READS_MAX),
        upgrades: Shares::new(UPGRADES_MAX),
        #[cfg(feature = "snapshots")]
        transfers: crate::storage::transfer::Transfers::start(kubelet.storage.clone()),
    };
    let scope = Scope::All(Arc::new(kubelet), pools);
    while let Some(Some(incoming)) = stop.or(streams.recv()).await {
        if incoming.peer.starts_with(NODE_PREFIX) {
            tracing::warn!(peer = incoming.peer, "denied a kubelet API request from another node");
            continue;
        }
        let reports = reports.clone();
        let stop = stop.clone();
        let upgrades = tasks.clone();
        let scope = scope.clone();
        tasks.spawn("kubelet stream", async move {
            stop.or(converse(reports, upgrades, scope, Box::new(incoming.stream))).await;
        });
    }
}

/// Serves the node's metrics without authentication, one request per connection, until stopped.
pub(crate) async fn serve_metrics(reports: Arc<Reports>, tasks: Tasks, listener: TcpListener, stop: Stop) {
    let slots = Shares::new(READERS_MAX);
    loop {
        let (stream, client) = match stop.or(listener.accept()).await {
            None => return,
            Some(Ok(accepted)) => accepted,
            Some(Err(err)) => {
                tracing::debug!(%err, "accepting a metrics connection failed");
                tokio::time::sleep(ACCEPT_REST).await;
                continue;
            }
        };
        let Some(slot) = slots.take(&client.ip().to_string()) else { continue };
        let reports = reports.clone();
        let stop = stop.clone();
        let upgrades = tasks.clone();
        tasks.spawn("metrics", async move {
            let conversation = converse(reports, upgrades, Scope::Figures, Box::new(stream));
            stop.or(tokio::time::timeout(READER_MAX, conversation)).await;
            drop(slot);
        });
    }
}

async fn converse(reports: Arc<Reports>, tasks: Tasks, scope: Scope, stream: Box<dyn Stream>) {
    let mut http = hyper::server::conn::http1::Builder::new();
    if matches!(scope, Scope::Figures) {
        // Who has ended its side waits for the answer all the same.
        http.half_close(true).keep_alive(false).timer(TokioTimer::new()).header_read_timeout(HEAD_MAX);
    }
    let service = service_fn(move |request| answer(reports.clone(), tasks.clone(), scope.clone(), request));
    let connection = http.serve_connection(TokioIo::new(stream), service).with_upgrades();
    if let Err(err) = connection.await {
        tracing::debug!(err = %Chain(&err), "kubelet API stream failed");
    }
}

async fn answer(
    reports: Arc<Reports>,
    tasks: Tasks,
    scope: Scope,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let path = request.uri().path().to_owned();
    let parts: Vec<String> = path.split('/').skip(1).map(decode).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let method = if request.method() == Method::HEAD { &Method::GET } else { request.method() };
    let result = match (method, parts.as_slice()) {
        (&Method::GET, ["healthz"]) => Ok(Response::new(full("ok"))),
        (&Method::GET, ["stats", "summary"]) => {
            let extent = stats::SummaryScope::of(request.uri().query().unwrap_or_default());
            report(reports, move |reports| {
                Ok(typed("application/json", &stats::summary(&reports.node, &usage::read(&reports.meters), extent)))
            })
            .await
        }
        (&Method::GET, ["metrics"])
            if matches!(scope, Scope::All(..)) && request.uri().query() == Some("only=traffic") =>
        {
            traffic_page(reports).await
        }
        (&Method::GET, ["metrics", which @ ..]) => {
            let which = which.iter().map(|part| (*part).to_owned()).collect::<Vec<_>>();
            let headers = request.headers().clone();
            report(reports, move |reports| {
                metrics_page(reports, &which.iter().map(String::as_str).collect::<Vec<_>>(), &headers)
            })
            .await
        }
        (method, parts) => match (&scope, method, parts) {
            (Scope::Figures, ..) => {
                let there = "/metrics, /metrics/{cadvisor,probes,resource,slis}, /stats/summary and /healthz";
                Err(Refusal(StatusCode::NOT_FOUND, format!("only GET requests for {there} are served here\n")))
            }
            (Scope::All(kubelet, _), &Method::GET, ["checkServer"]) => {
                kubelet.control.request_check();
                Ok(Response::new(full("ok")))
            }
            (Scope::All(kubelet, _), &Method::GET, ["refuses", node]) => {
                Ok(Response::new(full(&kubelet.roster.excludes(&NodeName::new(*node)).await.to_string())))
            }
            (Scope::All(kubelet, _), &Method::GET, ["kept", namespace, set]) => {
                let evidence =
                    kubelet.containers.last_known.evidence(namespace, set).ok_or_else(|| no_such_path(&path));
                evidence.map(|evidence| typed("application/json", &serde_json::json!(evidence).to_string()))
            }
            (Scope::All(kubelet, _), &Method::POST, _) if path == NODE_SEARCH_PATH => {
                search_logs(kubelet, request.into_body()).await
            }
            #[cfg(feature = "snapshots")]
            (Scope::All(_, pools), &Method::GET, _) if path == dhow_replication::transfer::PATH => {
                switching(&request, CHANNELS).inspect(|_| pools.transfers.serve(&tasks, request))
            }
            (Scope::All(kubelet, pools), &Method::GET, [what, namespace, pod, part]) => {
                answer_for_pod(kubelet, &tasks, pools, what, Target { namespace, name: pod, part }, request).await
            }
            _ => Err(no_such_path(&path)),
        },
    };
    Ok(result.unwrap_or_else(|Refusal(status, why)| {
        let mut response = Response::new(full(&why));
        *response.status_mut() = status;
        response
    }))
}

/// Answers a request about a container or port of a Pod, within the share of its namespace.
async fn answer_for_pod(
    kubelet: &Kubelet,
    tasks: &Tasks,
    pools: &Pools,
    what: &str,
    target: Target<'_>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Refusal> {
    let namespace = target.namespace;
    let take = |pool: &Shares, streams: &str| {
        pool.take(namespace).ok_or_else(|| {
            let why = format!(
                "namespace \"{namespace}\" has {} open {streams} on this node, which is its share; close some and retry",
                pool.held(namespace)
            );
            Refusal(StatusCode::TOO_MANY_REQUESTS, why)
        })
    };
    let read = || take(&pools.reads, "logs and core dumps");
    let upgrade = || take(&pools.upgrades, "sessions and forwarded connections");
    match what {
        "containerLogs" => {
            Ok(holding(read()?, container_logs(kubelet, target, request.uri().query().unwrap_or_default())?))
        }
        "fault" => Ok(fault(kubelet, target)),
        "coreDump" => Ok(holding(read()?, core_dump(kubelet, target).await?)),
        "portForward" => port_forward(kubelet, tasks, upgrade()?, target, request),
        "exec" => session(kubelet, tasks, upgrade()?, Session::Exec, target, request),
        "attach" => session(kubelet, tasks, upgrade()?, Session::Attach, target, request),
        _ => Err(no_such_path(request.uri().path())),
    }
}

/// Keeps a place until the response's body is dropped.
fn holding(share: Share, response: Response<Body>) -> Response<Body> {
    let keep = move |frame| {
        let _kept = &share;
        frame
    };
    response.map(|body| body.map_frame(keep).boxed_unsync())
}

fn no_such_path(path: &str) -> Refusal {
    Refusal(StatusCode::NOT_FOUND, format!("no such path: {path}"))
}

fn full(text: &str) -> Body {
    Full::new(Bytes::copy_from_slice(text.as_bytes())).map_err(|never| match never {}).boxed_unsync()
}

fn typed(content_type: &'static str, text: &str) -> Response<Body> {
    let mut response = Response::new(full(text));
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(content_type));
    response
}

fn container_logs(
    kubelet: &Kubelet,
    Target { namespace, name, part: container }: Target<'_>,
    query: &str,
) -> Result<Response<Body>, Refusal> {
    let options = LogOptions::parse(query, now()).map_err(|why| Refusal(StatusCode::BAD_REQUEST, why))?;
    let no_pod = || Refusal(StatusCode::NOT_FOUND, format!("pod \"{name}\" not found on this node"));
    let (uid, pod) = kubelet.sandboxes.find(namespace, name).ok_or_else(no_pod)?;
    let bad = |why: String| Refusal(StatusCode::BAD_REQUEST, why);
    if dhow_agent::spec::container(&pod, container).is_none() {
        return Err(bad(format!("container {container} is not valid for pod {name}")));
    }
    let logs = kubelet.layout.logs(&pod, container).ok_or_else(no_pod)?;
    // An attempt that printed nothing has no file, so after a restart of the agent only the status tells of it.
    let status = status_of(&pod, container);
    let stored = status.filter(|it| it.container_id.is_some()).and_then(|it| u32::try_from(it.restart_count).ok());
    let latest = kubelet.sandboxes.latest_attempt(&uid, container).or_else(|| logs.latest().max(stored));
    let latest = latest.ok_or_else(|| {
        let why = waiting_for(status);
        bad(format!("container \"{container}\" in pod \"{name}\" is waiting to start: {why}"))
    })?;
    let attempt = if options.previous {
        let previous = latest.checked_sub(1);
        previous
            .ok_or_else(|| bad(format!("previous terminated container \"{container}\" in pod \"{name}\" not found")))?
    } else {
        latest
    };
    let reader = LogReader::open_among(&kubelet.logs.readers, &logs.file(attempt), options)
        .map_err(|err| Refusal(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot read the log: {err}")))?;
    let sandboxes = kubelet.sandboxes.clone();
    let container = container.to_owned();
    let running = move || is_running(&sandboxes, &uid, &container, attempt);
    let pieces = stream::try_unfold((reader, running), |(reader, running)| async move {
        let next = reader.next(&running).await?;
        Ok(next.map(|(bytes, reader)| (Frame::data(bytes), (reader, running))))
    });
    let mut response = Response::new(StreamBody::new(pieces).boxed_unsync());
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("text/plain"));
    Ok(response)
}

async fn search_logs(kubelet: &Kubelet, body: Incoming) -> Result<Response<Body>, Refusal> {
    let bad = |why: String| Refusal(StatusCode::BAD_REQUEST, why);
    let body = Limited::new(body, SEARCH_BYTES_MAX).collect().await.map_err(|err| bad(err.to_string()))?;
    let request = serde_json::from_slice(&body.to_bytes()).map_err(|err| bad(err.to_string()))?;
    let sandboxes = kubelet.sandboxes.clone();
    let search = search::run(kubelet.logs.clone(), kubelet.layout.clone(), move || sandboxes.known(), request);
    let page = search.await.map_err(|err| {
        let status = match err {
            SearchError::Query(_) => StatusCode::BAD_REQUEST,
            SearchError::Busy => StatusCode::TOO_MANY_REQUESTS,
            SearchError::Panicked => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Refusal(status, err.to_string())
    })?;
    Ok(typed("application/json", &page))
}

fn fault(kubelet: &Kubelet, Target { namespace, name, part: container }: Target<'_>) -> Response<Body> {
    let sandboxes = &kubelet.sandboxes;
    let running = sandboxes.find(namespace, name).and_then(|(uid, _)| sandboxes.running(&uid, container));
    let report = running.and_then(|running| running.container.fault_report()).map(|report| {
        let reason = report.reason.as_str();
        let time = report.time.to_rfc3339();
        serde_json::json!({"reason": reason, "time": time, "message": report.message, "stack": report.stack})
    });
    typed("application/json", &report.unwrap_or_default().to_string())
}

/// The latest dump of a container, piece by piece.
async fn core_dump(
    kubelet: &Kubelet,
    Target { namespace, name, part: container }: Target<'_>,
) -> Result<Response<Body>, Refusal> {
    let none = |why: String| Refusal(StatusCode::NOT_FOUND, why);
    let (_, pod) = kubelet
        .sandboxes
        .find(namespace, name)
        .ok_or_else(|| none(format!("pod \"{name}\" not found on this node")))?;
    let logs = kubelet.layout.logs(&pod, container);
    let path = logs.and_then(|logs| logs.latest_core()).ok_or_else(|| {
        let how = if dhow_agent::spec::wants_core_dump(&pod) {
            "it has not trapped, or its memory exceeds the dump size limit"
        } else {
            "annotate the pod with `dhow.dev/core-dump: \"true\"` before it traps"
        };
        none(format!("container \"{container}\" in pod \"{name}\" has no core dump: {how}"))
    })?;
    let failed =
        |err: std::io::Error| Refusal(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot read the core dump: {err}"));
    let file = tokio::fs::File::open(path).await.map_err(failed)?;
    let pieces = stream::try_unfold(file, |mut file| async move {
        let mut piece = bytes::BytesMut::with_capacity(DUMP_PIECE_BYTES);
        let read = file.read_buf(&mut piece).await?;
        Ok((read > 0).then(|| (Frame::data(piece.freeze()), file)))
    });
    let mut response = Response::new(StreamBody::new(pieces).boxed_unsync());
    let kind = header::HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    Ok(response)
}

fn status_of<'a>(pod: &'a Pod, container: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let lists = [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    lists.into_iter().flatten().flatten().find(|status| status.name == container)
}

/// What a container that has never run waits for, as its stored status says; in a kubelet's words.
fn waiting_for(status: Option<&ContainerStatus>) -> String {
    let waiting = status.and_then(|status| status.state.as_ref()?.waiting.as_ref());
    match waiting.and_then(|waiting| waiting.reason.as_deref()) {
        Some("ErrImagePull") => "image can't be pulled".to_owned(),
        Some("ImagePullBackOff") => "trying and failing to pull image".to_owned(),
        Some(reason) => reason.to_owned(),
        None => "ContainerCreating".to_owned(),
    }
}

fn is_running(sandboxes: &Sandboxes, uid: &Uid, container: &str, attempt: u32) -> bool {
    sandboxes.running(uid, container).is_some_and(|running| running.attempt == attempt)
}

/// What a client joins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Session {
    Exec,
    Attach,
}

fn session(
    kubelet: &Kubelet,
    tasks: &Tasks,
    share: Share,
    kind: Session,
    Target { namespace, name, part: container }: Target<'_>,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Refusal> {
    let switch = switching(&request, CHANNELS)?;
    let wanted = SessionRequest::parse(request.uri().query().unwrap_or_default());
    let bad = |why: String| Refusal(StatusCode::BAD_REQUEST, why);
    if kind == Session::Exec && wanted.command.is_empty() {
        return Err(bad("you must specify at least one command for the container".to_owned()));
    }
    let no_pod = || Refusal(StatusCode::NOT_FOUND, format!("pod \"{name}\" not found on this node"));
    let (uid, pod) = kubelet.sandboxes.find(namespace, name).ok_or_else(no_pod)?;
    let spec = dhow_agent::spec::container(&pod, container);
    let spec = spec.ok_or_else(|| bad(format!("container {container} is not valid for pod {name}")))?;
    if kind == Session::Attach && wanted.reads() && spec.stdin != Some(true) {
        return Err(bad(format!("container {container} of pod {name} has no stdin: set `stdin: true` in its spec")));
    }
    let stdin_once = wanted.reads() && spec.stdin_once == Some(true);
    let running = kubelet.sandboxes.running(&uid, container);
    let running =
        running.ok_or_else(|| Refusal(StatusCode::NOT_FOUND, format!("container not found (\"{container}\")")))?;
    let containers = kubelet.containers.clone();
    let at = ContainerRef { uid, container: container.into() };
    let stop = tasks.stop_token();
    tasks.spawn("session", async move {
        let work = async {
            let stream = hyper::upgrade::on(&mut request).await.map_err(std::io::Error::other)?;
            match kind {
                Session::Exec => sessions::exec(&containers, &at, &pod, wanted, TokioIo::new(stream)).await,
                Session::Attach => {
                    let is_toolbox = toolbox::runs_in(&containers.sandboxes, &at);
                    let joined = sessions::AttachTarget { container: &running.container, is_toolbox, stdin_once };
                    let ended = sessions::attach(joined, wanted, TokioIo::new(stream)).await;
                    if stdin_once {
                        running.container.close_stdin().await;
                    }
                    ended
                }
            }
        };
        if let Some(Err(err)) = stop.or(work).await {
            tracing::debug!(%err, "session failed");
        }
        drop(share);
    });
    Ok(switch)
}

/// The answer that switches to a protocol, if that is what the request asks for.
fn switching(request: &Request<Incoming>, protocol: &'static str) -> Result<Response<Body>, Refusal> {
    let asked = request.headers().get(header::UPGRADE).and_then(|v| v.to_str().ok());
    if !asked.is_some_and(|value| value.eq_ignore_ascii_case(protocol)) {
        return Err(Refusal(StatusCode::UPGRADE_REQUIRED, format!("send `Upgrade: {protocol}`")));
    }
    let mut response = Response::new(full(""));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, header::HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, header::HeaderValue::from_static(protocol));
    Ok(response)
}

fn port_forward(
    kubelet: &Kubelet,
    tasks: &Tasks,
    share: Share,
    Target { namespace, name, part: port }: Target<'_>,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Refusal> {
    let response = switching(&request, PORT_FORWARD)?;
    let port: u16 =
        port.parse().map_err(|_| Refusal(StatusCode::BAD_REQUEST, format!("`{port}` is not a port number")))?;
    let (uid, _) = kubelet
        .sandboxes
        .find(namespace, name)
        .ok_or_else(|| Refusal(StatusCode::NOT_FOUND, format!("pod \"{name}\" not found on this node")))?;
    // Dialled before the answer, so that "connection refused" can still be said.
    let is_monitoring = request.uri().query() == Some("monitoring=true");
    let stream =
        if is_monitoring { kubelet.switch.monitor_pod(&uid, port) } else { kubelet.switch.dial_pod(&uid, port) };
    let stream = stream.map_err(|err| {
        let why = format!("failed to connect to localhost:{port} inside pod \"{name}\": {err}");
        Refusal(StatusCode::BAD_GATEWAY, why)
    })?;
    let stop = tasks.stop_token();
    tasks.spawn("port-forward", async move {
        let work = async {
            match hyper::upgrade::on(&mut request).await {
                Ok(upgraded) => {
                    if let Err(err) = dhow_switch::splice(stream, TokioIo::new(upgraded)).await {
                        tracing::debug!(%err, "forwarded connection failed");
                    }
                }
                Err(err) => tracing::debug!(err = %Chain(&err), "upgrading a port-forward connection failed"),
            }
        };
        stop.or(work).await;
        drop(share);
    });
    Ok(response)
}
