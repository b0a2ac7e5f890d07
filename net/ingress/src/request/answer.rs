//! Handles one request: finds its rule, forwards it and builds the response.

use crate::auth::external_auth::{self, Check, Failure, LOOP};
use crate::auth::hashing::Busy;
use crate::downstream::client::Client;
use crate::downstream::mesh::Routed;
use crate::errors::ProxyError;
use crate::proxy::Routing;
use crate::request::body::{RequestBody, ResponseBody};
use crate::request::exchange::Exchange;
use crate::request::headers;
use crate::request::mirror::send_copies;
use crate::request::pages::{self, RequestTarget};
use crate::request::proxied::{ProxiedRequest, TOO_LONG};
use crate::tls::handshake::Session;
use crate::upstream::AttemptTimeouts;
use crate::upstream::remote::count_hop;
use bytes::Bytes;
use dhow_health::proxy::ProxyFault;
use dhow_mesh::TrafficPolicy;
use dhow_routes::{
    BasicAuth, CorsDialect, Https, PathRewrite, Policy, Refusal, Rule, TARGET_BYTES_MAX, Target, Variables,
};
use dhow_spans::{Owner, Span};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header};
use hyper::body::{Body, Incoming};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long an endpoint may take to accept a connection, unless its rule says otherwise.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long it may take to begin a response, as with ingress-nginx.
const HEAD_MAX: Duration = Duration::from_secs(60);

const CLOSED: &str = "this route is closed because its configuration cannot be enforced\n";
pub(crate) const NO_SERVICE: &str = "the route has no service to forward to\n";
pub(crate) const NO_SHARE: &str = "this route's namespace has used up its share of the node's Ingress connections\n";
const MISDIRECTED: &str = "this host needs a TLS connection with its own server name\n";
const TOO_COSTLY: &str = "the request is too long for the regular expressions of this host\n";
const REWRITE_TOO_LONG: &str = "the rewritten address is too long\n";

/// Answers one request of a client.
pub(crate) async fn answer(
    client: &Client,
    mut request: Request<Incoming>,
    exchange: &mut Exchange,
) -> Response<ResponseBody> {
    let mut span = client.spans.begin(&mut request);
    let is_grpc = pages::is_grpc(request.headers());
    let mut progress = Progress::default();
    let response = respond(client, request, &mut span, exchange, &mut progress).await;
    if let ResponseBody::Own(reason) = response.body()
        && response.status() >= StatusCode::BAD_REQUEST
    {
        count_error(client, &progress, response.status(), reason.as_ref());
    } else if let Progress { rule: Some((routing, rule)), upstream: Some(at) } = &progress {
        let service = &routing.routes.table.upstreams[*at].service;
        client.shared.errors.count_passed(&rule.origin, service, || client.switch.now());
    }
    if let Some(mut span) = span {
        span.note("url.scheme", if client.is_tls { "https" } else { "http" });
        span.note("client.address", client.addr.ip().to_canonical().to_string());
        span.end(Owner::of_cluster("dhow-ingress"), response.status().as_u16());
    }
    if is_grpc { pages::for_grpc(response) } else { response }
}

/// How far a request has been routed.
#[derive(Default)]
struct Progress {
    rule: Option<(Arc<Routing>, Arc<Rule>)>,
    upstream: Option<usize>,
}

#[cold]
fn count_error(client: &Client, progress: &Progress, status: StatusCode, reason: Option<&Bytes>) {
    let found = progress.rule.as_ref();
    let error = ProxyError {
        route: found.map(|(_, rule)| rule.origin.clone()),
        service: found
            .zip(progress.upstream)
            .map(|((routing, _), at)| routing.routes.table.upstreams[at].service.clone()),
        status: Some(status.as_u16()),
        reason: reason.cloned().unwrap_or_default(),
    };
    client.shared.errors.count(error, client.switch.now());
}

async fn respond(
    client: &Client,
    mut request: Request<Incoming>,
    span: &mut Option<Span>,
    exchange: &mut Exchange,
    progress: &mut Progress,
) -> Response<ResponseBody> {
    let Some(host) = take_host(&mut request) else {
        return pages::error(StatusCode::BAD_REQUEST, "the request has no host\n");
    };
    let target = Target {
        host: host.to_str().unwrap_or(""),
        path: request.uri().path(),
        query: request.uri().query(),
        method: request.method(),
        headers: request.headers(),
    };
    let (routing, rule) = match find_rule(client, &target) {
        Ok(found) => &*progress.rule.insert(found),
        Err((status, words)) => return pages::error(status, words),
    };
    if let Some(span) = span {
        span.name(format!("{} {}", request.method(), rule.path.text()));
        span.note("http.route", rule.path.text());
    }
    exchange.route(rule);
    if client.place.as_ref().is_some_and(|place| !place.enter(&rule.origin.namespace)) {
        let mut refused = pages::error(StatusCode::SERVICE_UNAVAILABLE, NO_SHARE);
        if request.version() < Version::HTTP_2 {
            refused.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        return refused;
    }
    let policy = &rule.policy;
    if let Some(refused) = refuse(client, routing, rule, &host, &request) {
        return refused;
    }
    if !exchange.admit(client, rule) {
        return pages::error(StatusCode::SERVICE_UNAVAILABLE, ProxyFault::RateLimited.page());
    }
    let origin = policy.cors.as_ref().and_then(|cors| {
        let origin = request.headers().get(header::ORIGIN)?.to_str().ok()?;
        Some((cors, cors.allowed_origin(origin)?))
    });
    // Browsers send no password with a preflight. Only this answer is exempt: nothing reaches the backend.
    if let Some(cors) = policy.cors.as_ref().filter(|cors| origin.is_some() || cors.dialect == CorsDialect::GatewayApi)
        && request.headers().contains_key(header::ORIGIN)
        && request.method() == Method::OPTIONS
        && request.headers().contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
    {
        return pages::preflight(cors, origin.map(|(_, origin)| origin), request.headers());
    }
    if policy.needs_login(client.addr.ip())
        && let Some(mut refused) = Box::pin(log_in(client, routing, rule, &host, &request, exchange)).await
    {
        if let Some((cors, origin)) = origin {
            pages::add_cors_headers(cors, origin, refused.headers_mut());
        }
        return refused;
    }
    if let Some(own) = answer_here(client, rule, &host, &request) {
        return own;
    }
    let mark = rule.affinity.as_ref().and_then(|affinity| affinity.of(request.headers())).map(str::to_owned);
    let sticky = mark.as_ref().and_then(|mark| {
        rule.sticky_side(request.headers(), |backend| routing.upstreams[backend.upstream].has_mark(mark))
    });
    let chosen = sticky.or_else(|| rule.choose(request.headers(), client.draw()));
    progress.upstream = chosen.map(|backend| backend.upstream);
    let chosen = chosen.map(|backend| (backend, &routing.upstreams[backend.upstream]));
    let Some((backend, upstream)) = chosen.filter(|(_, upstream)| !upstream.backends.service.name.is_empty()) else {
        return pages::error(rule.missing, NO_SERVICE);
    };
    if let Err((status, words)) = rewrite(rule, &mut request) {
        return pages::error(status, words);
    }
    let upgrade = prepare(client, rule, host, &mut request);
    backend.request.apply(request.headers_mut());
    if let Some(auth) = &policy.external_auth {
        external_auth::pass_identity(
            auth,
            exchange.approval.as_ref().map(|approval| &approval.1),
            request.headers_mut(),
        );
    }
    if upstream.is_remote() && !count_hop(request.headers_mut()) {
        return pages::error(LOOP.0, LOOP.1);
    }
    let mut request = request.map(|body| RequestBody::new(body, policy.body_max));
    let times = times(policy, &upstream.backends.policy);
    if !rule.mirrors.is_empty() {
        let mirrors = rule.mirrors.iter().map(|backend| (backend.weight, &routing.upstreams[backend.upstream]));
        send_copies(client, &mut request, mirrors, times);
    }
    let proxied = ProxiedRequest { client, routing, rule, backend, mark, times };
    let mut response = match proxied.run(request).await {
        Ok(response) => response,
        Err((status, words)) => return pages::error(status, words),
    };
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return switch_protocols(client, upgrade, response);
    }
    *response.version_mut() = Version::HTTP_11;
    let headers = response.headers_mut();
    let _other_protocol = headers::strip(headers);
    backend.response.apply(headers);
    policy.response.apply(headers);
    if let Some((cors, origin)) = origin {
        pages::add_cors_headers(cors, origin, headers);
    }
    response
}

/// The rule for a request, and the version of the routes that it is part of.
fn find_rule(client: &Client, target: &Target<'_>) -> Result<(Arc<Routing>, Arc<Rule>), Failure> {
    const NO_ROUTE: Failure = (StatusCode::NOT_FOUND, "no route matches this host and path\n");
    let routing = client.routing();
    if let Some(Routed { routing, scopes }) = client.caller().map(|caller| caller.routed(&routing)) {
        let rule = routing.routes.table.find_in(&scopes, target).ok_or(NO_ROUTE)?.clone();
        return Ok((routing, rule));
    }
    let listener = routing.routes.table.listeners.get(&client.port);
    let listener = listener.ok_or((StatusCode::NOT_FOUND, "this port is no longer served\n"))?;
    let server_name = client.session().map(|session| &*session.server_name).filter(|name| !name.is_empty());
    if server_name.is_some_and(|name| listener.is_misdirected(name, target.host)) {
        return Err((StatusCode::MISDIRECTED_REQUEST, MISDIRECTED));
    }
    let rule = listener.find(target).ok_or(NO_ROUTE)?.clone();
    Ok((routing, rule))
}

/// The host that a request is for. What stands in its address counts more than the header.
fn take_host(request: &mut Request<Incoming>) -> Option<HeaderValue> {
    if let Some(authority) = request.uri().authority() {
        let host = HeaderValue::from_str(authority.as_str()).ok()?;
        request.headers_mut().insert(header::HOST, host.clone());
        return Some(host);
    }
    request.headers().get(header::HOST).cloned()
}

/// The answers that come before authentication.
fn refuse(
    client: &Client,
    routing: &Routing,
    rule: &Rule,
    host: &HeaderValue,
    request: &Request<Incoming>,
) -> Option<Response<ResponseBody>> {
    let policy = &rule.policy;
    if let Some(answer) = &policy.challenge {
        return Some(pages::challenge(answer));
    }
    match policy.refusal {
        Some(Refusal::Closed) => return Some(pages::error(rule.missing, CLOSED)),
        Some(Refusal::TooCostly) => return Some(pages::error(StatusCode::URI_TOO_LONG, TOO_COSTLY)),
        None => {}
    }
    if !policy.allows_client(client.addr.ip()) {
        return Some(pages::error(StatusCode::FORBIDDEN, ProxyFault::AddressDenied.page()));
    }
    if policy.https == Https::Required && !client.is_tls {
        let RequestTarget { host, port, uri, .. } = place(client, host, request);
        // Who came to another port than it named was forwarded, and will be there too.
        let is_forwarded = client.is_relayed || port.unwrap_or(80) != client.real_port;
        let port = if is_forwarded { String::new() } else { pages::shown_port("https", routing.https_port) };
        let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
        return Some(pages::moved(StatusCode::PERMANENT_REDIRECT, &format!("https://{host}{port}{path}")));
    }
    // The handshake has verified the client for its server name, which can differ from the request's host.
    match (&policy.client_check, client.session()) {
        (Some(_), None) => Some(pages::error(StatusCode::FORBIDDEN, "a client certificate is required: use HTTPS\n")),
        (Some(check), Some(session)) if session.check.as_ref() != Some(check) => {
            Some(pages::error(StatusCode::MISDIRECTED_REQUEST, MISDIRECTED))
        }
        _ => None,
    }
}

fn place<'a>(client: &Client, host: &'a HeaderValue, request: &'a Request<Incoming>) -> RequestTarget<'a> {
    let host = host.to_str().unwrap_or("");
    let end = host.rfind(':').filter(|colon| !host[*colon..].contains(']')).unwrap_or(host.len());
    let port = host.get(end + 1..).and_then(|port| port.parse().ok());
    let scheme = if client.is_tls { "https" } else { "http" };
    RequestTarget { scheme, host: &host[..end], port, uri: request.uri() }
}

fn variables<'a>(client: &Client, host: &'a HeaderValue, request: &'a Request<Incoming>) -> Variables<'a> {
    let RequestTarget { scheme, host, port, uri } = place(client, host, request);
    Variables { scheme, host, port, uri, method: request.method(), client: client.addr.ip() }
}

/// Refuses a request that fails basic or external authentication, or with `satisfy: any` both.
async fn log_in(
    client: &Client,
    routing: &Routing,
    rule: &Rule,
    host: &HeaderValue,
    request: &Request<Incoming>,
    exchange: &mut Exchange,
) -> Option<Response<ResponseBody>> {
    let policy = &rule.policy;
    let mut prompt = None;
    if let Some(auth) = &policy.auth {
        prompt = authenticate(routing, auth, request.headers()).await;
        if policy.external_auth.is_none() || prompt.is_some() != policy.satisfies_any {
            return prompt;
        }
    }
    let auth = policy.external_auth.as_ref()?;
    let times = times(policy, &TrafficPolicy::default());
    match (Check { client, rule, auth, request: variables(client, host, request), times }).run(request.headers()).await
    {
        Ok(approval) => exchange.approval = Some(Box::new((auth.clone(), approval))),
        Err(refused) => return prompt.filter(|_| !refused.status().is_redirection()).or(Some(*refused)),
    }
    None
}

/// Refuses a request without the right password.
async fn authenticate(routing: &Routing, auth: &BasicAuth, headers: &HeaderMap) -> Option<Response<ResponseBody>> {
    let given = headers.get(header::AUTHORIZATION).map_or(&b""[..], HeaderValue::as_bytes);
    let accepted = match routing.routes.passwords.get(&auth.secret) {
        Some(passwords) => passwords.accept(given, &routing.hashing, &auth.secret.namespace).await,
        None => Ok(false),
    };
    match accepted {
        Ok(true) => None,
        Ok(false) => Some(pages::unauthorized(&auth.realm)),
        Err(Busy) => Some(pages::error(StatusCode::TOO_MANY_REQUESTS, "too many password checks are waiting\n")),
    }
}

/// The answers that an admitted client gets from the rule itself.
fn answer_here(
    client: &Client,
    rule: &Rule,
    host: &HeaderValue,
    request: &Request<Incoming>,
) -> Option<Response<ResponseBody>> {
    let policy = &rule.policy;
    let may_redirect = policy.redirect.is_some() || matches!(policy.path, PathRewrite::Template(_));
    let redirect = may_redirect.then(|| {
        policy.annotated_redirect(&rule.path, &variables(client, host, request)).or_else(|| {
            let redirect = policy.redirect.as_ref()?;
            Some((redirect.status, pages::location(redirect, &rule.path, place(client, host, request))))
        })
    });
    if let Some((status, location)) = redirect.flatten() {
        return Some(match location.len() > TARGET_BYTES_MAX {
            true => pages::error(StatusCode::URI_TOO_LONG, REWRITE_TOO_LONG),
            false => pages::moved(status, &location),
        });
    }
    let length = request.body().size_hint().exact();
    (length > policy.body_max && policy.body_max.is_some())
        .then(|| pages::error(StatusCode::PAYLOAD_TOO_LARGE, TOO_LONG))
}

/// Sets the path that the endpoint is asked for.
fn rewrite(rule: &Rule, request: &mut Request<Incoming>) -> Result<(), (StatusCode, &'static str)> {
    let uri = request.uri();
    let target = match (rule.policy.path.apply(&rule.path, uri.path()), uri.query()) {
        (Some(path), query) => rule.policy.path.with_query(path, query),
        (None, _) if uri.authority().is_some() => {
            *request.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
            return Ok(());
        }
        (None, _) => return Ok(()),
    };
    if target.len() > TARGET_BYTES_MAX {
        return Err((StatusCode::URI_TOO_LONG, REWRITE_TOO_LONG));
    }
    let invalid = (StatusCode::INTERNAL_SERVER_ERROR, "the rewritten path is not valid\n");
    let target = if target.is_empty() { "/".to_owned() } else { target };
    *request.uri_mut() = Uri::from(PathAndQuery::try_from(target).map_err(|_| invalid)?);
    Ok(())
}

/// Makes the request the endpoint's. Gives what becomes of the connection if the protocol is changed.
fn prepare(client: &Client, rule: &Rule, host: HeaderValue, request: &mut Request<Incoming>) -> Option<OnUpgrade> {
    let policy = &rule.policy;
    let changes = headers::strip(request.headers_mut()).filter(|_| request.version() == Version::HTTP_11);
    let upgrade = changes.is_some().then(|| hyper::upgrade::on(&mut *request));
    *request.version_mut() = Version::HTTP_11;
    let headers: &mut HeaderMap = request.headers_mut();
    // The client is told to go on here, when the endpoint reads the body.
    headers.remove(header::EXPECT);
    if let Some(protocol) = changes {
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(header::UPGRADE, protocol);
    }
    // A Pod's request arrives as it would without a route.
    if client.caller().is_none() {
        client.forwarded.tell(headers, host);
    }
    Session::describe(client, policy.client_check.is_some(), headers);
    if let Some(host) = &policy.host {
        headers.insert(header::HOST, host.clone());
    }
    policy.request.apply(headers);
    upgrade
}

/// What the route says counts more than what the service does.
fn times(policy: &Policy, of_service: &TrafficPolicy) -> AttemptTimeouts {
    let millis = |given: Option<u64>| given.map(Duration::from_millis);
    let total = millis(policy.total_ms.or(of_service.request_ms));
    let head = millis(policy.read_ms).unwrap_or(HEAD_MAX);
    AttemptTimeouts {
        connect: millis(policy.connect_ms).unwrap_or(CONNECT_MAX),
        head: total.map_or(head, |total| if policy.read_ms.is_some() { total.min(head) } else { total }),
        // Without a word about it a stream may be silent for as long as both sides like.
        silence: millis(policy.read_ms),
        end: total.map(|total| Instant::now() + total),
    }
}

/// Lets client and endpoint speak as they like.
fn switch_protocols(
    client: &Client,
    upgrade: Option<OnUpgrade>,
    mut response: Response<ResponseBody>,
) -> Response<ResponseBody> {
    let Some(upgrade) = upgrade else {
        return pages::error(StatusCode::BAD_GATEWAY, "the endpoint switched protocols without an upgrade request\n");
    };
    let other = hyper::upgrade::on(&mut response);
    let (parts, mut body) = response.into_parts();
    let addr = client.addr;
    let tunnel = async move {
        // The connection is handed over by whoever drives it.
        let driven = std::future::poll_fn(|cx| body.drive(cx));
        driven.await;
        let result = async {
            let one = upgrade.await?;
            let other = other.await?;
            let mut one = TokioIo::new(one);
            let mut other = TokioIo::new(other);
            Ok::<_, hyper::Error>(tokio::io::copy_bidirectional(&mut one, &mut other).await)
        };
        if let Err(error) = result.await {
            tracing::debug!(%error, client = %addr, "upgraded connection failed");
        }
        drop(body);
    };
    *client.tunnel.lock() = Some(Box::pin(tunnel));
    Response::from_parts(parts, ResponseBody::Own(None))
}
