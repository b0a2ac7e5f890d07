//! Authenticates and authorizes a request and routes it to its handler. Rejects everything that can be rejected from
//! the request line and the credentials alone.

mod connections;
mod headers;
mod nonresource;
pub(crate) mod serve;
mod tunnel;
mod unsent;

use crate::access::auth::{self, ClientCertificate};
use crate::access::{Access, accounts, reviews};
use crate::admission::{Admission, webhooks};
use crate::aggregation::{self, Aggregation};
use crate::api::feed::Feeds;
use crate::api::watch_socket::Socket;
use crate::api::{components, read, watch, write};
use crate::audit::{self, Audit};
use crate::backup::{Backups, VolumeAccess};
use crate::images::{self, Images};
use crate::membership::{Membership, agents};
use crate::metrics::requests::RequestKind;
use crate::metrics::{Metrics, problems, usage};
use crate::pki::certs::Certs;
use crate::pki::holders::Holders;
use crate::protocol::body::RequestBody;
use crate::protocol::request::{Call, header, is_pretty};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::startable::Examinations;
use crate::store::Store;
use crate::streams::{Streams, logs, node_proxy, pod_proxy, port_forward, sessions};
use connections::Connection;
use dhow_api::discovery;
use dhow_api::kinds::{COMPONENT_STATUS, Kind, Subresource};
use dhow_api::status::ApiError;
use dhow_gate::audit::is_long;
use dhow_gate::impersonation::impersonate;
use dhow_gate::keys::Holder;
use dhow_gate::user::UNAUTHENTICATED;
use dhow_gate::{Query, RequestInfo, ResourceRequest, Target, User, Verb, media, options};
use dhow_spans::{Owner, Tracer};
use futures_util::FutureExt;
use http::header::{ACCEPT, AUTHORIZATION, UPGRADE, USER_AGENT};
use http::{Method, Request, Version};
use hyper::body::Incoming;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tracing::{Instrument, debug_span, warn};
use unsent::Unsent;

/// All parts of the server. Only the router and start-up see it; a handler receives the part that it needs.
pub(crate) struct App {
    pub(crate) store: Arc<Store>,
    pub(crate) certs: Arc<Certs>,
    pub(crate) holders: Arc<Holders>,
    pub(crate) audit: Option<Arc<Audit>>,
    pub(crate) access: Arc<Access>,
    pub(crate) streams: Arc<Streams>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) aggregation: Arc<Aggregation>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) images: Arc<Images>,
    pub(crate) backups: Arc<Backups>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) examinations: Examinations,
    pub(crate) unsent: Unsent,
    /// Receives the packets of tunnels.
    pub(crate) endpoint: dhow_quic::Endpoint,
    /// Exports a trace span for each request.
    pub(crate) spans: Tracer,
    /// Until start-up is done, webhooks and policies are not in force, and only the status is served.
    pub(crate) is_starting: AtomicBool,
}

impl App {
    pub(crate) fn volumes(&self) -> VolumeAccess {
        VolumeAccess { streams: self.streams.clone(), admission: self.admission.clone() }
    }
}

/// The metric labels that routing determines for a request.
#[derive(Default)]
struct Observed {
    kind: OnceLock<RequestKind>,
    /// Whether it is authorized, and for a resource that exists.
    is_served: AtomicBool,
}

/// Answers a request; every failure is a `Status`. A panic is our fault and costs one request, not the connection with
/// all its watches.
pub(crate) async fn handle(
    app: Arc<App>,
    connection: Arc<Connection>,
    certificate: Option<Arc<ClientCertificate>>,
    mut request: Request<Incoming>,
) -> ApiResponse {
    let mut traced = app.spans.begin(&mut request);
    if let Some(traced) = &mut traced {
        traced.name(span_name(&request));
        traced.note("url.scheme", "https");
    }
    let span = debug_span!("request", method = %request.method(), path = request.uri().path());
    let encoding = media::status_encoding(header(request.headers(), ACCEPT));
    let is_head = request.method() == Method::HEAD;
    let is_h2 = request.version() == Version::HTTP_2;
    let (head, body) = request.into_parts();
    let uri = head.uri.clone();
    let agent = head.headers.get(USER_AGENT).cloned();
    let (body, left) = RequestBody::new(body);
    let request = Request::from_parts(head, body);
    // In a box, for the future is moved a few times before it runs; and the less common ways below in boxes of their
    // own, for otherwise each request would be as large as the largest of them.
    let scope = audit::Scope::new(app.audit.as_deref());
    let began = Instant::now();
    let observed = Observed::default();
    let routed = scope.handle(Box::pin(route(&app, &connection, certificate.as_deref(), &observed, request)));
    let answer = AssertUnwindSafe(routed).catch_unwind();
    let mut has_panicked = false;
    let answer = async {
        let error = match answer.await {
            Ok(Ok(answer)) if is_head => return response::head_of(answer),
            Ok(Ok(answer)) => return answer,
            Ok(Err(error)) => error,
            Err(_) => {
                has_panicked = true;
                ApiError::internal("the server panicked while handling the request; this is a bug")
            }
        };
        scope.refused(&error);
        if error.code >= 500 {
            warn!(code = error.code, message = %error.message, "a request failed");
        }
        let agent = agent.as_ref().and_then(|agent| agent.to_str().ok());
        let pretty = is_pretty(&Query::parse(uri.query().unwrap_or("")), agent);
        let answer = if images::is_registry_path(uri.path()) {
            images::refusal(&error)
        } else {
            response::error(&error, Style { encoding, pretty, gzip: false })
        };
        if is_head { response::head_of(answer) } else { answer }
    }
    .instrument(span)
    .await;
    let mut answer = scope.answered(answer, has_panicked);
    headers::add(answer.headers_mut(), app.membership.generation);
    if answer.status().is_server_error() && uri.path() == problems::PATH {
        // Otherwise a scraper behind a load balancer would stay with the one member that is cut off.
        if is_h2 {
            connection.dismissed.notify_one();
        } else {
            answer.headers_mut().insert(hyper::header::CONNECTION, hyper::header::HeaderValue::from_static("close"));
        }
    }
    let kind = observed.kind.into_inner().unwrap_or_default();
    let is_served = observed.is_served.into_inner();
    app.metrics.requests.count(kind, is_served, answer.status().as_u16(), began.elapsed());
    if let Some(traced) = traced {
        traced.end(Owner::of_cluster("dhow-apiserver"), answer.status().as_u16());
    }
    if is_h2 { left.drain_before(answer).await } else { answer }
}

/// What requests of one sort are called together: `list pods`.
fn span_name(request: &Request<Incoming>) -> String {
    let method = request.method().as_str();
    let uri = request.uri();
    let info = RequestInfo::parse(method, uri.path(), &Query::parse(uri.query().unwrap_or("")));
    match info.target {
        Target::Path(_) => method.to_owned(),
        Target::Resource(target) if target.subresource.is_empty() => {
            format!("{} {}", info.verb.as_str(), target.resource)
        }
        Target::Resource(target) => format!("{} {}/{}", info.verb.as_str(), target.resource, target.subresource),
    }
}

async fn route(
    app: &Arc<App>,
    connection: &Connection,
    certificate: Option<&ClientCertificate>,
    observed: &Observed,
    mut request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let path = request.uri().path().to_owned();
    let query_text = request.uri().query().unwrap_or("").to_owned();
    let query = Query::parse(&query_text);
    let info = RequestInfo::parse(request.method().as_str(), &path, &query);
    observed.kind.get_or_init(|| RequestKind::of(&info));
    if app.is_starting.load(Ordering::Acquire) && !(info.verb == Verb::Get && is_for_witness(&info.target)) {
        return Err(ApiError::unavailable("this control node is starting, and waits for the other control nodes"));
    }
    // Credentials would be judged, and objects stamped, by the wrong time. Clients go to another member.
    if let Some(why) = app.store.clock.fault().filter(|_| !is_for_witness(&info.target)) {
        return Err(ApiError::unavailable(why).at_once());
    }
    if app.membership.member.witness && (!is_for_witness(&info.target) || request.headers().contains_key(AUTHORIZATION))
    {
        return Err(app.membership.witness_error());
    }
    let is_for_registry = images::is_registry_path(&path);
    if is_for_registry {
        auth::take_password_as_token(request.headers_mut());
    }
    let key_check = check_key(app, certificate).await;
    let user = match auth::authenticate(&app.access, certificate, request.headers()) {
        // A token that was made at another member a moment ago may not have come here yet.
        Err(_) if request.headers().contains_key(AUTHORIZATION) => {
            app.store.barrier().await?;
            // Nor the keys of whoever else has made it.
            if let Some(token) = auth::token(request.headers()) {
                app.access.issuers.refresh_keys(token, &app.store.health.duties).await;
            }
            auth::authenticate(&app.access, certificate, request.headers()).or_else(|error| {
                let token = auth::token(request.headers()).filter(|_| path == dhow_gate::authorize::JOIN_PATH);
                token.and_then(|token| agents::joiner(token, &app.store.view())).ok_or(error)
            })
        }
        Ok(user) if user == User::anonymous() && !app.access.issuers.allows_anonymous(&path) => {
            Err(ApiError::unauthorized())
        }
        other => other,
    };
    let user = key_check.and(user);
    let reserved = user.as_ref().ok().filter(|user| !user.is_in(UNAUTHENTICATED)).map(|user| connection.reserve(user));
    if let Some(audit) = &app.audit {
        audit::begin(audit, user.as_ref().ok(), &info, &mut request);
    }
    let user = match auth::take_impersonated(request.headers_mut()) {
        None => user?,
        Some(wanted) => {
            let user = impersonate(&user?, wanted, &app.store.view())?;
            audit::impersonated(&user);
            user
        }
    };
    let decision = authorize(&app.store, &user, &info).await;
    audit::authorized(&decision);
    // Registry tools send their credentials only after a 401.
    if decision.is_err() && is_for_registry && user == User::anonymous() {
        return Err(ApiError::unauthorized());
    }
    decision?;
    // A connection beyond its caller's share is served while there is room. After an upgrade it could not be closed.
    if matches!(info.target, Target::Resource(_)) && request.headers().contains_key(UPGRADE) {
        reserved.unwrap_or_else(|| connection.reserve(&user))?;
    }
    let mut seat = app.access.fairness.enter(&user, &info).await?;
    let limit = options::time_limit_ms(&info, &query)?;
    let is_read = request.method().is_safe();
    let body = request.body_mut().watch();
    if !is_read {
        app.unsent.check(&user)?;
    }
    let answering = pin!(async {
        match aggregation::remote(&app.aggregation, &info.target) {
            Some(remote) => Box::pin(aggregation::forward(&app.aggregation, &user, &remote, request)).await,
            None => dispatch(app, (&user, certificate), (&info, observed), &query, request).await,
        }
    });
    let answering = app.access.fairness.serve(&user, &mut seat, body, answering);
    let mut answer = match limit {
        None => answering.await?,
        Some(ms) => {
            let late = |_| ApiError::timeout("request did not complete within the allotted timeout", 0).at_once();
            tokio::time::timeout(Duration::from_millis(ms), answering).await.map_err(late)??
        }
    };
    seat.name(&mut answer);
    match (is_long(&info), is_read) {
        (true, _) => Ok(answer),
        (false, true) => app.unsent.admit(&user, answer),
        // The write has happened, so it is too late to refuse it.
        (false, false) => Ok(app.unsent.charge(&user, answer)),
    }
}

/// Refuses a certificate that is revoked.
async fn check_key(app: &App, certificate: Option<&ClientCertificate>) -> Result<(), ApiError> {
    let Some(ClientCertificate { credential, is_retired, .. }) = certificate else { return Ok(()) };
    match credential.holder {
        // A witness has no records, but its links know this much.
        Holder::Member(id) if app.membership.links.is_removed(id) => Err(credential.refusal(&app.store.view())),
        _ if *is_retired => Box::pin(app.holders.check_recorded(credential)).await,
        _ => app.holders.check(credential).await,
    }
}

/// Hands a request that may be made to whoever answers such ones.
async fn dispatch(
    app: &Arc<App>,
    (user, certificate): (&User, Option<&ClientCertificate>),
    (info, observed): (&RequestInfo, &Observed),
    query: &Query<'_>,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    match &info.target {
        Target::Path(path) => Box::pin(nonresource::handle(app, (user, certificate), path, query, request)).await,
        Target::Resource(target) if target.group == discovery::METRICS_GROUP => {
            Box::pin(usage::handle(&app.metrics, info.verb, target, query, request.headers())).await
        }
        Target::Resource(target) if target.group == discovery::AUTHENTICATION_GROUP => {
            Box::pin(accounts::review(&app.access, user, info, target, query, request)).await
        }
        Target::Resource(target) if target.group == discovery::AUTHORIZATION_GROUP => {
            Box::pin(reviews::handle(&app.store, user, info, target, query, request)).await
        }
        Target::Resource(target) => {
            let kinds = app.store.kinds();
            let kind = kinds
                .by_resource(&target.group, &target.version, &target.resource)
                .filter(|kind| kind.namespaced() || target.namespace.is_empty())
                .ok_or_else(ApiError::no_such_path)?;
            let is_served = target.subresource.is_empty() || kind.subresource(&target.subresource).is_some();
            observed.is_served.store(is_served, Ordering::Relaxed);
            let mut answer = resource((app, user), info, target, kind, query, request).await?;
            response::warn(&mut answer, kind.deprecation().map(str::to_owned).as_slice());
            Ok(answer)
        }
    }
}

/// What a witness can answer, which holds no objects, no images, no tokens to tell anybody by, and no key to sign with.
fn is_for_witness(target: &Target) -> bool {
    let Target::Path(path) = target else { return false };
    let health = ["/healthz", "/livez", "/readyz", "/version", "/cacerts", "/metrics"];
    let own = ["/dhow/v1/members", "/dhow/v1/status"];
    health
        .iter()
        .chain(&own)
        .any(|known| path.strip_prefix(known).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

async fn authorize(store: &Store, user: &User, info: &RequestInfo) -> Result<(), ApiError> {
    let Err(refusal) = dhow_gate::authorize_request(user, info, &store.view()) else { return Ok(()) };
    // What a node may depends on its pods, and it may have heard of a pod from a member that is ahead of this one.
    if user.node().is_some() {
        store.barrier().await?;
        return dhow_gate::authorize_request(user, info, &store.view());
    }
    Err(refusal)
}

async fn resource(
    (app, user): (&Arc<App>, &User),
    info: &RequestInfo,
    target: &ResourceRequest,
    kind: &Kind,
    query: &Query<'_>,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    if !target.subresource.is_empty() {
        return Box::pin(subresource((app, user), info, target, kind, query, request)).await;
    }
    let named = !target.name.is_empty();
    let scoped = !kind.namespaced() || !target.namespace.is_empty();
    let (parts, body) = request.into_parts();
    let call = Call { state: &app.admission, user, query, headers: &parts.headers, kind, target };
    match (info.verb, named) {
        (verb @ (Verb::Get | Verb::List), _) if *kind == COMPONENT_STATUS => {
            Box::pin(components::handle(&call, verb)).await
        }
        (Verb::Watch, _) => Box::pin(watch::watch(&call, Socket::requested(&app.streams, &parts))).await,
        (Verb::Get, true) if scoped => read::get(&call).await,
        (Verb::List, false) => read::list(&call).await,
        (Verb::Create, false) if scoped => Box::pin(write::create(&call, body)).await,
        (Verb::Update, true) if scoped => Box::pin(write::update(&call, body)).await,
        (Verb::Patch, true) if scoped => Box::pin(write::patch(&call, body, None)).await,
        (Verb::Delete, true) if scoped => Box::pin(write::delete(&call, body)).await,
        (Verb::DeleteCollection, false) if scoped && kind.verbs().contains(&"deletecollection") => {
            Box::pin(write::delete_collection(&call, body)).await
        }
        _ => Err(ApiError::method_not_allowed_here()),
    }
}

async fn subresource(
    (app, user): (&Arc<App>, &User),
    info: &RequestInfo,
    target: &ResourceRequest,
    kind: &Kind,
    query: &Query<'_>,
    request: Request<RequestBody>,
) -> Result<ApiResponse, ApiError> {
    let sub = kind.subresource(&target.subresource).ok_or_else(ApiError::no_such_path)?;
    if matches!(sub, Subresource::Exec | Subresource::Attach | Subresource::PortForward | Subresource::Proxy) {
        webhooks::admit_connection(&app.admission, user, (kind, target, sub), query).await?;
    }
    match (sub, info.verb) {
        (Subresource::Log, Verb::Get) => {
            let headers = request.headers().clone();
            let call = Call { state: &app.streams, user, query, headers: &headers, kind, target };
            return logs::log(&call, request).await;
        }
        (Subresource::Proxy, Verb::Get) if kind.plural() == "nodes" => {
            let call = Call { state: &app.streams, user, query, headers: &request.headers().clone(), kind, target };
            return node_proxy::get(&call, request.uri().query()).await;
        }
        (Subresource::Proxy, _) if kind.plural() != "nodes" => {
            let headers = request.headers().clone();
            let call = Call { state: &app.streams, user, query, headers: &headers, kind, target };
            return pod_proxy::proxy(&call, request).await;
        }
        (Subresource::PortForward, Verb::Get | Verb::Create) => {
            let headers = request.headers().clone();
            let call = Call { state: &app.streams, user, query, headers: &headers, kind, target };
            return port_forward::port_forward(&call, request).await;
        }
        (Subresource::Exec | Subresource::Attach, Verb::Get | Verb::Create) => {
            let headers = request.headers().clone();
            let call = Call { state: &app.streams, user, query, headers: &headers, kind, target };
            let session =
                if sub == Subresource::Exec { sessions::SessionKind::Exec } else { sessions::SessionKind::Attach };
            return sessions::open(&call, session, request).await;
        }
        _ => {}
    }
    let (parts, body) = request.into_parts();
    let call = Call { state: &app.admission, user, query, headers: &parts.headers, kind, target };
    match (sub, info.verb) {
        (Subresource::Scale, Verb::Get) => read::scale(&call).await,
        (Subresource::Scale, Verb::Update) => write::update_scale(&call, body).await,
        (Subresource::Scale, Verb::Patch) => write::patch(&call, body, Some(sub)).await,
        (
            Subresource::Approval | Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize,
            verb,
        ) => match verb {
            Verb::Get => read::get(&call).await,
            Verb::Update => write::update_part(&call, body, sub).await,
            Verb::Patch => write::patch(&call, body, Some(sub)).await,
            _ => Err(ApiError::method_not_allowed_here()),
        },
        (Subresource::Binding, Verb::Create) => write::bind(&call, body).await,
        (Subresource::Eviction, Verb::Create) => write::evict(&call, body).await,
        (Subresource::Finalize, Verb::Update) => write::update_part(&call, body, sub).await,
        (Subresource::Token, Verb::Create) => {
            let call = Call { state: &app.access, user, query, headers: &parts.headers, kind, target };
            accounts::create_token(&call, body).await
        }
        _ => Err(ApiError::method_not_allowed_here()),
    }
}
