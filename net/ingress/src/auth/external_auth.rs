//! External authentication: asks the server in `auth-url` about a request, with the headers that ingress-nginx sends.

use crate::downstream::client::Client;
use crate::request::body::{RequestBody, ResponseBody};
use crate::request::{headers, pages};
use crate::tls::backend_tls::Connector;
use crate::tls::handshake::Session;
use crate::upstream::remote::{REQUESTS_MAX, Remote, count_hop};
use crate::upstream::{AttemptTimeouts, UpstreamError};
use dhow_routes::{ExternalAuth, Protocol, Rule, Variables};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use std::time::Duration;
use tokio::time::timeout;

/// The body of an answer is read only to reuse its connection. A longer or slower one closes the connection instead.
const BODY_BYTES_MAX: usize = 16 << 10;
const BODY_TIME_MAX: Duration = Duration::from_millis(100);

pub(crate) type Failure = (StatusCode, &'static str);

const FAILED: Failure = (StatusCode::INTERNAL_SERVER_ERROR, "the authentication server gave no valid answer\n");
const INVALID: Failure = (StatusCode::BAD_REQUEST, "the request's host or target is not valid\n");
pub(crate) const LOOP: Failure = (StatusCode::LOOP_DETECTED, "the request keeps coming back to this proxy\n");

/// The question about one request.
pub(crate) struct Check<'a> {
    pub(crate) client: &'a Client,
    pub(crate) rule: &'a Rule,
    pub(crate) auth: &'a ExternalAuth,
    pub(crate) request: Variables<'a>,
    pub(crate) times: AttemptTimeouts,
}

impl Check<'_> {
    /// Returns the headers of the server's approval, or the response for the client.
    pub(crate) async fn run(self, headers: &HeaderMap) -> Result<HeaderMap, Box<Response<ResponseBody>>> {
        let (status, answer) = self.ask(headers).await.map_err(|(status, words)| pages::error(status, words))?;
        let mut response = match (status, &self.auth.signin) {
            _ if status.is_success() => return Ok(answer),
            (StatusCode::UNAUTHORIZED, Some(signin)) => pages::moved(StatusCode::FOUND, &self.expand(signin)),
            (StatusCode::UNAUTHORIZED, None) => {
                let mut response = pages::error(status, "authentication required\n");
                copy(&header::WWW_AUTHENTICATE, &answer, response.headers_mut());
                response
            }
            (StatusCode::FORBIDDEN, _) => pages::error(status, "the authentication server denied the request\n"),
            _ => {
                tracing::debug!(%status, route = %self.rule.origin, "unexpected status from an authentication server");
                pages::error(FAILED.0, FAILED.1)
            }
        };
        pass_cookies(self.auth, &answer, &mut response);
        Err(Box::new(response))
    }

    async fn ask(&self, headers: &HeaderMap) -> Result<(StatusCode, HeaderMap), Failure> {
        let Self { client, rule, auth, .. } = *self;
        let mut request = self.request(headers).ok_or(INVALID)?;
        if !count_hop(request.headers_mut()) {
            return Err(LOOP);
        }
        let upstream = client.shared.remotes.get(Remote {
            namespace: rule.origin.namespace.clone(),
            host: auth.host.clone(),
            port: auth.port,
            protocol: if auth.is_tls { Protocol::Https } else { Protocol::Http },
            tls: auth.is_tls.then(Connector::unverified),
        });
        let busy = (StatusCode::SERVICE_UNAVAILABLE, "too many requests are waiting for the authentication server\n");
        let _call = upstream.backends.calls.enter(REQUESTS_MAX).ok_or(busy)?;
        let chosen = upstream.choose(&client.switch, client.addr.ip(), None, &[]).ok_or(FAILED)?;
        let response = chosen.send(&client.switch, request, self.times).await.map_err(|error| {
            let error = match error {
                UpstreamError::Unreached(_, error) => error.to_string(),
                UpstreamError::Broken(error) => error.to_string(),
                UpstreamError::Untrusted | UpstreamError::Denied => "refused".to_owned(),
                UpstreamError::Late | UpstreamError::Stalled => "timed out".to_owned(),
            };
            tracing::debug!(error, route = %rule.origin, "authentication server did not respond");
            FAILED
        })?;
        let (head, body) = response.into_parts();
        let _discarded = timeout(BODY_TIME_MAX, Limited::new(body, BODY_BYTES_MAX).collect()).await;
        Ok((head.status, head.headers))
    }

    /// Builds the request without a body. Servers decide by the headers that describe the original request, so the client
    /// controls none of them.
    fn request(&self, headers: &HeaderMap) -> Option<Request<RequestBody>> {
        // With other characters, the server could read another URL than the one that was routed.
        if !self.request.host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
            && self.request.host.trim_matches(['[', ']']).parse::<std::net::Ipv6Addr>().is_err()
        {
            return None;
        }
        let value = |template: &str| HeaderValue::from_bytes(self.expand(template).as_bytes()).ok();
        let mut request = Request::new(RequestBody::empty());
        *request.method_mut() = self.auth.method.clone();
        *request.uri_mut() = PathAndQuery::try_from(self.expand(&self.auth.target)).ok()?.into();
        let own = request.headers_mut();
        own.clone_from(headers);
        let _other_protocol = headers::strip(own);
        for name in ["content-length", "expect", "x-forwarded-uri", "x-forwarded-method"] {
            own.remove(name);
        }
        // As in nginx: many frameworks read `_` in a name as `-`.
        for name in headers.keys().filter(|name| name.as_str().contains('_')) {
            own.remove(name);
        }
        self.client.forwarded.tell(own, value("$http_host")?);
        Session::describe(self.client, self.rule.policy.client_check.is_some(), own);
        own.insert(header::HOST, HeaderValue::from_str(&self.auth.host).ok()?);
        for (name, template) in [
            ("x-original-url", "$scheme://$http_host$request_uri"),
            ("x-original-uri", "$request_uri"),
            ("x-original-method", "$request_method"),
            ("x-scheme", "$scheme"),
            ("x-sent-from", "nginx-ingress-controller"),
            ("x-auth-request-redirect", self.auth.request_redirect.as_deref().unwrap_or("$request_uri")),
        ] {
            own.insert(name, value(template)?);
        }
        Some(request)
    }

    fn expand(&self, template: &str) -> String {
        self.request.expand(template, &self.rule.path)
    }
}

/// Replaces the `auth-response-headers` of a request with those of the approval, if there is one. Many frameworks read
/// `_` in a name as `-`, so the client's other spellings are removed too.
pub(crate) fn pass_identity(auth: &ExternalAuth, approval: Option<&HeaderMap>, headers: &mut HeaderMap) {
    for name in &auth.response_headers {
        let dashed = |byte: u8| if byte == b'_' { b'-' } else { byte };
        let is_same = |other: &&HeaderName| other.as_str().bytes().map(dashed).eq(name.as_str().bytes().map(dashed));
        for spelling in headers.keys().filter(is_same).cloned().collect::<Vec<_>>() {
            headers.remove(spelling);
        }
    }
    if let Some(approval) = approval {
        auth.response_headers.iter().for_each(|name| copy(name, approval, headers));
    }
}

/// Adds the cookies of the server's answer to a response.
pub(crate) fn pass_cookies(auth: &ExternalAuth, answer: &HeaderMap, response: &mut Response<ResponseBody>) {
    if auth.always_sets_cookies || response.status().as_u16() < 400 {
        copy(&header::SET_COOKIE, answer, response.headers_mut());
    }
}

fn copy(name: &HeaderName, from: &HeaderMap, to: &mut HeaderMap) {
    for value in from.get_all(name) {
        to.append(name, value.clone());
    }
}
