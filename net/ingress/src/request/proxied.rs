//! Forwards one request to a Service: endpoint selection and retries.

use crate::downstream::client::Client;
use crate::proxy::Routing;
use crate::request::body::{RequestBody, ResponseBody, UploadFault};
use crate::upstream::{AttemptTimeouts, SelectedEndpoint, Upstream, UpstreamError};
use bytes::Bytes;
use dhow_health::proxy::ProxyFault;
use dhow_mesh::{Attempts, CallGuard, KEPT_BODY_MAX, Outcome};
use dhow_routes::{Backend, Rule};
use dhow_switch::ServiceWatch;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::BodyExt;
use hyper::body::Body;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{sleep, timeout};

pub(crate) const TOO_LONG: &str = "the request body exceeds this route's size limit\n";
/// What a client hears that has stopped within its request.
const STALLED: Own = (StatusCode::REQUEST_TIMEOUT, "timed out reading the request\n");

/// A request that has its service, and needs an endpoint.
pub(crate) struct ProxiedRequest<'a> {
    pub(crate) client: &'a Client,
    pub(crate) routing: &'a Routing,
    pub(crate) rule: &'a Rule,
    pub(crate) backend: &'a Backend,
    /// The endpoint that the client had before, by its cookie.
    pub(crate) mark: Option<String>,
    pub(crate) times: AttemptTimeouts,
}

/// What the proxy itself answers.
type Own = (StatusCode, &'static str);

/// The endpoints that a request has been to.
#[derive(Default)]
struct Tried {
    /// These could not be reached.
    unreached: Vec<SocketAddr>,
    /// These have failed; they are asked again if there are no others.
    failed: Vec<SocketAddr>,
}

impl ProxiedRequest<'_> {
    /// Asks one endpoint after the other as far as the rules of the route and the service go.
    pub(crate) async fn run(self, mut request: Request<RequestBody>) -> Result<Response<ResponseBody>, Own> {
        let mut upstream = self.routing.upstreams[self.backend.upstream].clone();
        let call = self.enter(&upstream)?;
        let policy = upstream.backends.policy.clone();
        let retry = self.rule.policy.retry.as_ref().or(policy.retry.as_ref());
        let kept = match retry {
            Some(rule) if rule.retries_max > 0 => Kept::of(&mut request, self.times).await?.map(|kept| (rule, kept)),
            _ => None,
        };
        if kept.is_some() {
            upstream.backends.calls.begin();
        }
        let switch = &self.client.switch;
        let times = self.times;
        let mut tried = Tried::default();
        let mut vigil = ServiceWatch::default();
        let mut attempts = Attempts::begin(switch.now());
        loop {
            let Some(chosen) = self.choose(&upstream, &tried) else {
                if let Some(woken) = self.client.wake(self.routing, self.backend.upstream, &upstream, &mut vigil).await
                {
                    (upstream, tried) = (woken, Tried::default());
                    continue;
                }
                let none =
                    if tried.unreached.is_empty() { "no endpoint is ready\n" } else { ProxyFault::Unreachable.page() };
                return Err((StatusCode::SERVICE_UNAVAILABLE, none));
            };
            let peer = chosen.peer.clone();
            // One that cannot be followed by another may take all the time that there is.
            let times_now = times.of_attempt(kept.as_ref().map(|(rule, _)| *rule));
            let own = self.client.own_peer(&peer);
            let progress = request.body().progress();
            let sent = chosen.through(own.as_ref()).send(switch, request, times_now).await;
            let (outcome, answer) = match sent {
                Ok(mut response) => {
                    self.mark(&peer.mark, response.headers_mut());
                    (Outcome::Status(response.status().as_u16()), Ok(response))
                }
                Err(UpstreamError::Unreached(unsent, error)) => {
                    tracing::debug!(%error, addr = %peer.addr(), route = %self.rule.origin, "endpoint is unreachable");
                    switch.note_refusal(&upstream.backends, peer.addr());
                    tried.unreached.push(peer.addr());
                    request = *unsent;
                    continue;
                }
                Err(UpstreamError::Broken(error)) => {
                    if let Some(fault) = progress.and_then(|progress| progress.fault()) {
                        return Err(refusal(fault));
                    }
                    tracing::debug!(%error, addr = %peer.addr(), route = %self.rule.origin, "endpoint did not respond");
                    (Outcome::Broken, Err((StatusCode::BAD_GATEWAY, ProxyFault::Broken.page())))
                }
                // These say nothing about the endpoint to other routes and callers.
                Err(UpstreamError::Untrusted) => {
                    return Err((StatusCode::BAD_GATEWAY, "the endpoint's certificate is not trusted\n"));
                }
                Err(UpstreamError::Denied) => {
                    return Err((StatusCode::FORBIDDEN, "this Pod may not connect to the endpoint\n"));
                }
                // The client's fault, which says nothing about the endpoint.
                Err(UpstreamError::Stalled) => return Err(STALLED),
                Err(UpstreamError::Late) => {
                    (Outcome::Late, Err((StatusCode::GATEWAY_TIMEOUT, ProxyFault::Late.page())))
                }
            };
            switch.note_outcome(&upstream.backends, peer.addr(), outcome);
            let again = kept.as_ref().and_then(|(rule, kept)| {
                let decide = |budget: &mut _| attempts.next(rule, outcome, budget, switch.now());
                let wait = Duration::from_millis(upstream.backends.calls.retry(decide)?);
                times.has(wait).then_some((wait, kept))
            });
            let Some((wait, kept)) = again else {
                return answer.map(|response| response.map(|body| body.holding(call)));
            };
            tracing::debug!(?outcome, addr = %peer.addr(), route = %self.rule.origin, "retrying a request");
            drop(answer);
            tried.failed.push(peer.addr());
            sleep(wait).await;
            request = kept.again();
        }
    }

    /// Counts the request, if the service takes only so many at a time.
    fn enter(&self, upstream: &Upstream) -> Result<Option<CallGuard>, Own> {
        let Some(most) = upstream.backends.policy.requests_max else { return Ok(None) };
        let words = "the service has reached its limit of concurrent requests\n";
        let call = upstream.backends.calls.enter(most);
        call.map(Some).ok_or((StatusCode::SERVICE_UNAVAILABLE, words))
    }

    fn choose<'u>(&self, upstream: &'u Upstream, tried: &Tried) -> Option<SelectedEndpoint<'u>> {
        let choose = |tried: &[SocketAddr]| {
            upstream.choose(&self.client.switch, self.client.addr.ip(), self.mark.as_deref(), tried)
        };
        let another = (!tried.failed.is_empty()).then(|| choose(&[&tried.unreached[..], &tried.failed[..]].concat()));
        let is_cut_off = |chosen: &SelectedEndpoint<'_>| {
            self.client.switch.should_leave(&upstream.backends, chosen.peer.addr(), &tried.unreached)
        };
        another.flatten().filter(|chosen| !is_cut_off(chosen)).or_else(|| choose(&tried.unreached))
    }

    /// Has the client come back to its endpoint, if the route asks for that.
    fn mark(&self, mark: &str, headers: &mut HeaderMap) {
        if let Some(affinity) = self.rule.affinity.as_ref().filter(|_| self.mark.as_deref() != Some(mark))
            && let Ok(cookie) =
                HeaderValue::from_bytes(format!("{}={mark}; {}", affinity.cookie, affinity.attributes).as_bytes())
        {
            headers.append(header::SET_COOKIE, cookie);
        }
    }
}

fn refusal(fault: UploadFault) -> Own {
    match fault {
        UploadFault::TooLong => (StatusCode::PAYLOAD_TOO_LARGE, TOO_LONG),
        UploadFault::Incomplete => (StatusCode::BAD_REQUEST, "the request ended prematurely\n"),
    }
}

/// A request that can be sent again.
struct Kept {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
}

impl Kept {
    /// Keeps a request if its effect is the same however often it comes, and if its body is short.
    async fn of(request: &mut Request<RequestBody>, times: AttemptTimeouts) -> Result<Option<Self>, Own> {
        let is_short = request.body().size_hint().exact().is_some_and(|bytes| bytes <= KEPT_BODY_MAX);
        if !request.method().is_idempotent() || request.headers().contains_key(header::UPGRADE) || !is_short {
            return Ok(None);
        }
        let body = std::mem::replace(request.body_mut(), RequestBody::empty()).collect();
        let body = timeout(times.head, body).await.map_err(|_| STALLED)?;
        let body = body.map_err(|error| refusal(UploadFault::from(&error)))?.to_bytes();
        *request.body_mut() = RequestBody::kept(body.clone());
        let method = request.method().clone();
        let uri = request.uri().clone();
        let headers = request.headers().clone();
        Ok(Some(Self { method, uri, headers, body }))
    }

    fn again(&self) -> Request<RequestBody> {
        let mut request = Request::new(RequestBody::kept(self.body.clone()));
        request.method_mut().clone_from(&self.method);
        request.uri_mut().clone_from(&self.uri);
        request.headers_mut().clone_from(&self.headers);
        request
    }
}
