//! HTTP server of containers: a listener per port, and a fresh instance per request unless the Pod allows reuse.
//!
//! A [`Service`] exists while its container is awake. Between requests it holds no instance and no guest memory. An
//! instance that traps fails only its own request, with a 500.
//!
//! A port serves HTTP/1, and HTTP/2 to clients with prior knowledge ([`http2`]). A container may have several programs,
//! selected by request path ([`routes`]).

mod buffer_sizes;
mod clients;
mod concurrent_instances;
pub(crate) mod connection_timeouts;
pub(crate) mod handler;
mod held_responses;
mod http1;
mod http2;
pub(crate) mod instance_slots;
mod instances;
mod local_calls;
mod outcomes;
pub(crate) mod ports;
mod probe_reserve;
mod request_body;
mod request_copy;
pub(crate) mod resident;
mod routes;
mod scheme;
pub(crate) mod stalls;
mod truncated_responses;
pub(crate) mod wagi;
mod waiting;

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use dhow_host::{LocalCalls, Template};
use dhow_runtime_contract::{ExitReason, FaultReason, HttpServing};
use dhow_spans::{Owner, Span, Tracer};
use dhow_switch::{BoxFuture, Edge, LATE_REQUESTS_GRACE, OpenRequest, PodNet, ReadError, Stream};
use http::uri::Authority;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use wasmtime_wasi_http::WasiBody;

use crate::compile::program::Pre;
use crate::container::{DesiredState, End, Routed, Shared, killed, stop_requested};
use crate::cpu::meter::{Meter, Metered};
use crate::engine::Engine;
use crate::host_file_threads::FileThreads;
use crate::io::output::Sink;
use clients::{Delivery, Guests, InlineHandler};
use concurrent_instances::ConcurrentInstances;
use connection_timeouts::{Protocol, TimedStream};
use instance_slots::Requester;
use instances::{Answer, Failure, HandlerEnd, IdlePool, Instances, Reply};
use outcomes::{CountedBody, CountedClient, Exchange};
use ports::{Ports, listen};
use probe_reserve::ProbeReserve;
use request_body::RequestBody;
use resident::Resident;
use routes::Routes;
use stalls::StallLimit;
use truncated_responses::is_truncated;

/// The header by which proxies say whose certificate a client has shown.
static CLIENT_IDENTITY: HeaderName = HeaderName::from_static("x-forwarded-client-cert");

/// Gives a handler the address of the connection's other end, for which `wasi:http` has no field.
static CLIENT_ADDRESS: HeaderName = HeaderName::from_static("dhow-client-addr");
/// What is kept of a response that its client does not take yet, and one part more; of HTTP/1 also what is read of a request
/// at a time, so that a much longer head is refused.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// How long a client that has connected and asked nothing is waited for when the container is to stop: its request may be on
/// its way.
const FIRST_MAX: Duration = Duration::from_millis(100);
/// How long nothing may come for a client that has ended its own side of the connection. Some do that and still listen, but
/// most have given up, and their guests would keep those of others waiting.
const SILENCE_MAX: Duration = Duration::from_secs(5);

/// Serves a container that never goes dormant.
pub(crate) async fn run(
    engine: &Engine,
    programs: &[Routed],
    templates: Vec<Template>,
    (ports, serving): (&[u16], HttpServing),
    sink: &Sink,
    shared: &Arc<Shared>,
) -> End {
    let opened = listen(templates[0].net(), ports).and_then(|listeners| {
        Ok((Ports::new(listeners), Service::new(engine, programs, templates, serving, sink, shared)?))
    });
    let (mut ports, service) = match opened {
        Ok(opened) => opened,
        Err(end) => return end,
    };
    shared.set_running();
    service.accept(&mut ports, None::<fn(Requester) -> Duration>).await;
    service.finish(ports).await
}

/// The HTTP server of one container, for all its programs.
pub(crate) struct Service {
    server: Arc<Server>,
    /// One for each program.
    instances: Vec<Arc<Instances>>,
    calls: Option<Arc<LocalCalls>>,
    call_ended: Arc<Notify>,
    desired_state: watch::Receiver<DesiredState>,
    /// Answers local calls and ends idle instances.
    _keeper: JoinSet<()>,
}

impl Service {
    /// Templates beyond those of `programs` belong to components that have only other triggers, and may call the programs.
    pub(crate) fn new(
        engine: &Engine,
        programs: &[Routed],
        templates: Vec<Template>,
        serving: HttpServing,
        sink: &Sink,
        shared: &Arc<Shared>,
    ) -> Result<Self, End> {
        let namespace = &templates[0].net().identity().namespace;
        let claims = engine.instance_slots().claims(namespace, serving.requests);
        let pool = Arc::<IdlePool>::default();
        let reserve = Arc::new(ProbeReserve::new());
        let may_call =
            |program: &Routed| program.spin.as_ref().is_some_and(|spin| !spin.allowed_outbound_hosts.is_empty());
        let calls = (templates.len() > programs.len() || programs.iter().any(may_call)).then(|| {
            let (calls, receiver) = LocalCalls::new(serving.requests as usize);
            templates.iter().for_each(|template| template.enable_local_calls(&calls));
            (calls, receiver)
        });
        let (calls, receiver) = calls.unzip();
        let numbered = programs.iter().zip(templates).enumerate();
        let made = numbered.map(|(number, (Routed { program, .. }, template))| match &program.inner.pre {
            Pre::Http(_) => {
                let room = (claims.of_program(), pool.clone(), reserve.clone());
                let code = (number, program.clone());
                let memory = engine.memory().clone();
                Ok(Instances::new(code, template, sink.clone(), serving, room, shared.clone(), memory))
            }
            Pre::Events => Err(End::cannot_run("one of its programs has a route but no HTTP handler".to_owned())),
            Pre::Command(_) => Err(End::cannot_run(
                "one of its programs is a command and cannot serve requests, unless its `executor` is Wagi".to_owned(),
            )),
        });
        let instances: Vec<Arc<Instances>> = made.collect::<Result<_, _>>()?;
        let application = Routes::new(programs.iter().map(|program| program.spin.as_deref())).map(|routes| {
            let others = instances[1..].iter().map(|instances| Server::new(engine, instances, shared, None)).collect();
            Box::new(Application { routes, others })
        });
        let server = Server::new(engine, &instances[0], shared, application);
        let mut keeper = JoinSet::new();
        let call_ended = Arc::<Notify>::default();
        if let Some(receiver) = receiver {
            keeper.spawn(local_calls::serve(server.clone(), receiver, call_ended.clone()));
        }
        if serving.reuse > 1 {
            keeper.spawn(pool.end_idle());
        }
        Ok(Self { server, instances, calls, call_ended, desired_state: shared.desired_state(), _keeper: keeper })
    }

    pub(crate) fn instances(&self) -> &[Arc<Instances>] {
        &self.instances
    }

    /// Accepts connections until the container is to stop or its network is gone. With `idle_max`, it also returns, with
    /// `true`, when the container has been idle for that long since the last connection of each kind of requester.
    pub(crate) async fn accept(&self, ports: &mut Ports, idle_max: Option<impl Fn(Requester) -> Duration>) -> bool {
        let mut desired_state = self.desired_state.clone();
        let mut stop = pin!(stop_requested(&mut desired_state));
        // Set from a client's connection until there are no connections.
        let has_client = AtomicBool::new(false);
        let serve = |stream: Stream| {
            has_client.fetch_or(!self.server.instances.net().is_from_node(&stream), Ordering::Relaxed);
            self.serve(stream)
        };
        let idle_for = |requester| idle_max.as_ref().map_or(Duration::ZERO, |max| max(requester));
        // Two times, so that frequent probes do not renew the longer wait that follows a client.
        let mut active_at = Instant::now();
        let mut client_at = None;
        // It is moved only when it expires, so that a connection costs no timer.
        let mut timer = pin!(sleep(idle_for(Requester::Node)));
        loop {
            tokio::select! {
                biased;
                _ = &mut stop => return false,
                advanced = ports.advance(serve) => match advanced {
                    Ok(()) => {
                        active_at = Instant::now();
                        if has_client.fetch_and(ports.has_connections(), Ordering::Relaxed) {
                            client_at = Some(active_at);
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%error, "an HTTP container's listener stopped");
                        return false;
                    }
                },
                () = &mut timer, if idle_max.is_some() && !ports.has_connections() => {
                    let is_busy = self.is_busy();
                    if is_busy {
                        active_at = Instant::now();
                    }
                    let after_client = client_at.map_or(active_at, |at| at + idle_for(Requester::Client));
                    let due = after_client.max(active_at + idle_for(Requester::Node));
                    if !is_busy && Instant::now() >= due {
                        return true;
                    }
                    timer.as_mut().reset(due);
                }
            }
        }
    }

    fn serve(&self, stream: Stream) -> impl Future<Output = ()> + Send + use<> {
        serve_connection(self.server.clone(), stream, self.desired_state.clone())
    }

    /// Whether a guest runs without a connection: a shared instance, the handler of a local call, or a command of `exec`.
    fn is_busy(&self) -> bool {
        self.server.with_others().any(|server| !server.crowd.is_empty())
            || self.calls.as_ref().is_some_and(|calls| !calls.is_idle())
            || self.server.shared.has_commands()
    }

    /// Ends the container after [`accept`](Self::accept) has returned `false`, within its grace period if it has one.
    pub(crate) async fn finish(&self, ports: Ports) -> End {
        let mut desired_state = self.desired_state.clone();
        if *desired_state.borrow() == DesiredState::Kill {
            return End::requested(DesiredState::Kill);
        }
        // Leaving this function drops the connections, and with them their guests.
        let mut connections = ports.close(|stream| self.serve(stream));
        let desired = tokio::select! {
            biased;
            desired = stop_requested(&mut desired_state) => desired,
            () = connections.finish() => DesiredState::Run,
        };
        match desired {
            DesiredState::Run => {
                let message = "the Pod's network was removed".to_owned();
                End { reason: ExitReason::Error, message, ..End::requested(DesiredState::Kill) }
            }
            DesiredState::Stop(deadline) => {
                self.instances.iter().for_each(|instances| instances.stop_notice().give(deadline));
                // A restart has already waited for the requests, and all new connections of the node wait now.
                let is_late = self.server.instances.net().switch().is_handing_over();
                let closes_at = if is_late { deadline.min(Instant::now() + LATE_REQUESTS_GRACE) } else { deadline };
                let drained = async {
                    timeout_at(closes_at, connections.finish()).await?;
                    timeout_at(deadline, Box::pin(self.finish_handlers())).await
                };
                tokio::select! {
                    drained = drained => match drained {
                        Ok(()) => End::completed(),
                        Err(_) => End::requested(DesiredState::Kill),
                    },
                    () = killed(&mut desired_state) => End::requested(DesiredState::Kill),
                }
            }
            DesiredState::Kill => End::requested(DesiredState::Kill),
        }
    }

    /// Waits for the handlers that have no connection: shared instances, and then local calls, which those may start.
    async fn finish_handlers(&self) {
        self.server.finish().await;
        while self.calls.as_ref().is_some_and(|calls| !calls.is_idle()) {
            self.call_ended.notified().await;
        }
    }
}

async fn all(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.join_next().await {
        report_panic(ended);
    }
}

fn report_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "a task of an HTTP container panicked");
    }
}

/// Serves the requests of one connection. Dropping this future terminates its guests.
async fn serve_connection(server: Arc<Server>, stream: Stream, mut desired_state: watch::Receiver<DesiredState>) {
    let requester = if server.instances.net().is_from_node(&stream) { Requester::Node } else { Requester::Client };
    let wants_identity = server.instances.serving().client_identity;
    let identity = if wants_identity { identity_of(server.instances.net(), &stream).await } else { None };
    let is_ingress = server.instances.net().is_from_ingress(&stream);
    let record = &server.shared.requests().clients;
    let counted = stream.edge().map(|edge| CountedClient { record: record.clone(), edge, peer: stream.peer() });
    let caller = Arc::new(Caller { is_ingress, identity, counted, ..Caller::new(stream.peer_addr(), requester) });
    let gauge = stream.buffer_gauge();
    let late = async {
        stop_requested(&mut desired_state).await;
        sleep(FIRST_MAX).await;
    };
    let opened = tokio::select! {
        biased;
        opened = TimedStream::open(stream) => opened,
        () = late => return,
    };
    let opened = opened.map(|(stream, protocol)| (stream.limited_by(server.stall_limit.clone(), gauge), protocol));
    match opened {
        Ok((stream, Protocol::Http1)) => http1::serve_connection(server, stream, caller, desired_state).await,
        // In a place of its own: it is large, and most connections shall not have room for it.
        Ok((stream, Protocol::Http2)) => Box::pin(http2::serve_connection(server, stream, caller, desired_state)).await,
        Err(error) => tracing::debug!(%error, "setting up an HTTP connection failed"),
    }
}

fn note_end(result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "an HTTP connection failed");
    }
}

/// The other end of a connection.
#[derive(Debug)]
struct Caller {
    addr: SocketAddr,
    /// The value of [`CLIENT_ADDRESS`].
    addr_header: HeaderValue,
    requester: Requester,
    /// Whether it is the Ingress proxy of a node.
    is_ingress: bool,
    /// What [`CLIENT_IDENTITY`] says of it.
    identity: Option<HeaderValue>,
    /// Set if its requests belong in the record of clients.
    counted: Option<CountedClient>,
}

impl Caller {
    fn new(addr: SocketAddr, requester: Requester) -> Self {
        let addr_header = HeaderValue::try_from(addr.to_string()).expect("an address is visible ASCII");
        Self { addr, addr_header, requester, is_ingress: false, identity: None, counted: None }
    }
}

/// Who the pod at the other end of a connection is, in the form of SPIFFE: its namespace and service account.
async fn identity_of(net: &PodNet, stream: &Stream) -> Option<HeaderValue> {
    let caller = net.caller(stream).await?;
    let domain = net.domain();
    let namespace = &caller.namespace;
    let account = &caller.service_account;
    HeaderValue::try_from(format!("URI=spiffe://{domain}/ns/{namespace}/sa/{account}")).ok()
}

/// What all requests of one program share.
struct Server {
    instances: Arc<Instances>,
    crowd: ConcurrentInstances,
    /// Set if the program is a service, whose only instance gets all requests.
    resident: OnceLock<Resident>,
    /// What the first program of an application has to know of the others.
    application: Option<Box<Application>>,
    linger_max: Duration,
    stall_limit: StallLimit,
    shared: Arc<Shared>,
    spans: Tracer,
    meter: Arc<Meter>,
    /// Places for streams of HTTP/2.
    streams: Arc<Semaphore>,
    /// Connections poll the response bodies that guests pass on, and those hold timers of this runtime.
    _file_threads: Option<Arc<FileThreads>>,
}

/// Programs that share a container.
struct Application {
    routes: Routes,
    /// All but the first.
    others: Vec<Arc<Server>>,
}

impl Server {
    fn new(
        engine: &Engine,
        instances: &Arc<Instances>,
        shared: &Arc<Shared>,
        application: Option<Box<Application>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            instances: instances.clone(),
            crowd: ConcurrentInstances::new(engine.linger_max()),
            resident: OnceLock::new(),
            application,
            linger_max: engine.linger_max(),
            stall_limit: StallLimit::new(Some(instances.memory().clone()), engine.stall_grace()),
            shared: shared.clone(),
            spans: engine.spans().clone(),
            meter: engine.meter(shared.cpu()),
            #[expect(clippy::disallowed_methods, reason = "one for each container")]
            streams: Arc::new(Semaphore::new(http2::STREAMS_MAX)),
            _file_threads: shared.cpu().file_threads(),
        })
    }

    /// Answers a request, and counts it.
    async fn answer(
        self: &Arc<Self>,
        mut request: Request<RequestBody>,
        caller: &Arc<Caller>,
        guests: &Mutex<Guests>,
    ) -> Response<CountedBody> {
        if self.instances.serving().client_identity {
            // What the client says of itself counts for nothing.
            request.headers_mut().remove(&CLIENT_IDENTITY);
            request.headers_mut().extend(caller.identity.iter().map(|value| (CLIENT_IDENTITY.clone(), value.clone())));
        }
        request.headers_mut().insert(&CLIENT_ADDRESS, caller.addr_header.clone());
        if caller.is_ingress {
            scheme::trust_proxy(&mut request);
        }
        let begun = Instant::now();
        let edge = caller.counted.as_ref().map(|client| &*client.edge);
        let exchange = Exchange::begin(caller, &request, begun);
        // Probes would be most of all.
        let mut span = if caller.requester == Requester::Client { self.spans.begin(&mut request) } else { None };
        if let Some(span) = &mut span {
            span.note("url.scheme", scheme::of(&request).as_str());
        }
        let address = caller.addr.ip();
        let record = &self.shared.requests().clients;
        let response = self.reply(request, caller, guests, edge.map(|_| record.begin(begun))).await;
        if let Some(span) = span {
            self.end(span, address, edge, response.status());
        }
        exchange.respond(response, guests.lock().delivery.take())
    }

    /// Says who has asked whom.
    fn end(&self, mut span: Span, client: IpAddr, edge: Option<&Edge>, status: StatusCode) {
        span.note("client.address", client.to_string());
        let owner = match edge {
            Some(edge) => {
                let (namespace, name) = edge.source();
                span.note(
                    "peer.service",
                    if namespace.is_empty() { name.clone() } else { format!("{namespace}/{name}") },
                );
                edge.destination().clone()
            }
            None => {
                let pod = self.instances.net().workload();
                (pod.namespace.clone(), pod.name.clone())
            }
        };
        span.end(Owner { namespace: owner.0, name: owner.1 }, status.as_u16());
    }

    async fn reply(
        self: &Arc<Self>,
        mut request: Request<RequestBody>,
        caller: &Caller,
        guests: &Mutex<Guests>,
        open: Option<OpenRequest>,
    ) -> Response<WasiBody> {
        if request.version() == Version::HTTP_10 {
            // There, nobody has to say whom they ask, and health checks do not.
            request.headers_mut().entry(header::HOST).or_insert(HeaderValue::from_static("localhost"));
        }
        if !names_host(&request) {
            return page(StatusCode::BAD_REQUEST, "the request has no valid Host header\n");
        }
        if request.method() == Method::CONNECT {
            return page(StatusCode::NOT_IMPLEMENTED, "this server is not a proxy\n");
        }
        let server = match self.responsible(&mut request, caller.addr) {
            Ok(server) => server,
            Err(response) => return *response,
        };
        self.shared.requests().asked.fetch_add(1, Ordering::Relaxed);
        let answer = if let Some(resident) = server.resident.get() {
            let answer = Box::pin(resident.answer(&server.instances, request, caller.requester)).await;
            drop(open);
            answer
        } else if server.instances.are_shared() && caller.requester != Requester::Component {
            // A component's call gets an instance of its own instead, which can then know the depth of the call.
            let answer = server.answer_shared(request, caller.requester, guests).await;
            drop(open);
            answer
        } else {
            server.answer_alone(request, caller.requester, guests, open).await
        };
        if answer.is_err() {
            self.shared.requests().failed.fetch_add(1, Ordering::Relaxed);
        }
        match answer {
            // A probe promises nothing, and must not restart the container because a copy is slow.
            Ok(response) => match server.instances.held_volumes().filter(|_| caller.requester != Requester::Node) {
                Some(volumes) => Box::pin(held_responses::hold(response, volumes)).await.unwrap_or_else(|_| {
                    self.shared.requests().failed.fetch_add(1, Ordering::Relaxed);
                    page(
                        StatusCode::INTERNAL_SERVER_ERROR,
                        "the volume's copies did not confirm the program's writes\n",
                    )
                }),
                None => response,
            },
            Err(Failure::Late) => page(StatusCode::GATEWAY_TIMEOUT, "the program did not respond in time\n"),
            Err(Failure::NoRoom) => come_again("no capacity for another instance\n"),
            Err(Failure::NoMemory) => come_again("the program is at its memory limit\n"),
            Err(Failure::Busy) => come_again("the program is at its limit of concurrent requests\n"),
            Err(Failure::NoAnswer | Failure::Again(_)) => {
                page(StatusCode::INTERNAL_SERVER_ERROR, "the program failed; see its log\n")
            }
            Err(Failure::Refused(code)) => {
                server.instances.note_fault(FaultReason::Refused, &format!("the program responded with error {code}"));
                page(StatusCode::INTERNAL_SERVER_ERROR, "the program responded with an error; see its log\n")
            }
        }
    }

    /// Who answers the request: the only program, or the one whose route fits. An error is what the client hears instead.
    fn responsible(
        self: &Arc<Self>,
        request: &mut Request<RequestBody>,
        peer: SocketAddr,
    ) -> Result<&Arc<Self>, Box<Response<WasiBody>>> {
        let Some(Application { routes, others }) = self.application.as_deref() else { return Ok(self) };
        Ok(match routes.direct(request, peer)? {
            0 => self,
            program => &others[program - 1],
        })
    }

    /// Asks an instance that works on nothing else meanwhile.
    async fn answer_alone(
        self: &Arc<Self>,
        request: Request<RequestBody>,
        requester: Requester,
        guests: &Mutex<Guests>,
        open: Option<OpenRequest>,
    ) -> Answer {
        let (reply, mut answer) = Reply::new();
        let instances = self.instances.clone();
        let guest = self.metered(async move {
            // A future that is created outside this block would be stored twice, and copied with each move.
            let end = instances.work(request, requester, reply).await;
            // Its body may have been longer on its way than its head.
            drop(open);
            end
        });
        let mut guest = InlineHandler::new(guest, guests);
        // The guest runs in the client's own task until it answers: most are done by then, and never need a task or
        // another thread.
        let answer = tokio::select! {
            biased;
            answer = &mut answer => {
                guest.spawn(self);
                answer
            }
            end = &mut guest => match answer.await {
                // Nothing has been sent yet: the client is told of the failure instead.
                Ok(Ok(response)) if is_truncated(&response) => Ok(Err(Failure::NoAnswer)),
                answer => {
                    if end == HandlerEnd::FailedAfterResponse {
                        self.instances.count_later_failure();
                    }
                    answer
                }
            },
            // The sleep is made when there is something to wait for.
            () = async { sleep(self.instances.serving().response_max()).await } => {
                guest.terminate();
                return self.late();
            }
        };
        answer.unwrap_or(Err(Failure::NoAnswer))
    }

    /// Asks an instance that may work on other requests too.
    async fn answer_shared(
        self: &Arc<Self>,
        mut request: Request<RequestBody>,
        requester: Requester,
        guests: &Mutex<Guests>,
    ) -> Answer {
        let ticket = self.instances.ticket(requester);
        let Some(_slot) = self.instances.slot(ticket).await else { return Err(self.instances.note_busy()) };
        let deadline = Instant::now() + self.instances.serving().response_max();
        loop {
            let (reply, answer) = Reply::new();
            let client = self.crowd.give(&self.instances, (request, ticket), reply, |work| self.metered(work));
            match timeout_at(deadline, answer).await {
                Ok(Ok(Err(Failure::Again(again)))) => request = *again,
                Ok(answer) => {
                    guests.lock().delivery = Some(Delivery::Shared(client));
                    return answer.unwrap_or(Err(Failure::NoAnswer));
                }
                Err(_) => {
                    client.end_instance();
                    return self.late();
                }
            }
        }
    }

    /// Waits until nobody is likely to want an answer any more: the client has gone, or has ended its side and then been
    /// given nothing for [`SILENCE_MAX`]. One that has yet to take something is for [`TimedStream`] to judge.
    async fn forsaken(&self, ended: BoxFuture<ReadError>, writes: &AtomicU64) {
        if ended.await == ReadError::Reset {
            return;
        }
        loop {
            let before = writes.load(Ordering::Relaxed);
            sleep(self.silence_max()).await;
            if before.is_multiple_of(2) && writes.load(Ordering::Relaxed) == before {
                return;
            }
        }
    }

    /// Returns [`SILENCE_MAX`], unless handlers get less time than that without a client.
    fn silence_max(&self) -> Duration {
        self.linger_max.min(SILENCE_MAX)
    }

    /// Lets the handlers of a client that has left run to their end, for a limited time.
    async fn see_off(self: &Arc<Self>, guests: &Mutex<Guests>) {
        let guests = std::mem::take(&mut *guests.lock());
        guests.finish(self).await;
    }

    /// Waits for the shared instances of all programs, which outlive the connections of their clients.
    async fn finish(&self) {
        for server in self.with_others().collect::<Vec<_>>() {
            server.crowd.finish().await;
        }
    }

    /// Returns the servers of all programs of the container.
    fn with_others(&self) -> impl Iterator<Item = &Self> {
        let others = self.application.iter().flat_map(|application| &application.others);
        std::iter::once(self).chain(others.map(Arc::as_ref))
    }

    fn late(&self) -> Answer {
        let why = format!(
            "the program did not respond within {:?}, and was terminated; the annotation `dhow.dev/handler-timeout` \
             sets the limit",
            self.instances.serving().response_max()
        );
        self.instances.note_fault(FaultReason::TimedOut, &why);
        Err(Failure::Late)
    }

    fn metered<F: Future<Output: Send> + Send + 'static>(&self, guest: F) -> Metered<F> {
        Metered::new(guest, self.meter.clone())
    }
}

/// Whether the request says whom it is for, and once; the guest's interface has no place for one that does not (RFC 9112,
/// 3.2).
fn names_host(request: &Request<RequestBody>) -> bool {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    match (hosts.next(), hosts.next()) {
        (Some(host), None) => Authority::try_from(host.as_bytes()).is_ok(),
        (None, _) => request.version() == Version::HTTP_2 && request.uri().authority().is_some(),
        _ => false,
    }
}

/// Tells a client to try again in a moment.
fn come_again(text: &'static str) -> Response<WasiBody> {
    let mut response = page(StatusCode::SERVICE_UNAVAILABLE, text);
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

fn page(status: StatusCode, text: &'static str) -> Response<WasiBody> {
    let body = Full::new(Bytes::from_static(text.as_bytes())).map_err(|never| match never {}).boxed_unsync();
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, plain);
    response
}
