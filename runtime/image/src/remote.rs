//! Client for OCI registries over HTTP/1.1: TLS, authentication, proxies, redirects and retries.
//!
//! A [`Remote`] represents one registry or mirror for the duration of one pull. It keeps one connection and, after
//! authenticating, its authorization. A secret is sent only after the registry requests it, only to the registry or its
//! token server, and never without TLS unless the configuration allows plain HTTP for that registry.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dhow_outbound::{Proxy, Resolver};
use dhow_types::Backoff;
use http::uri::Scheme;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use rustls::InvalidMessage;
use rustls_pki_types::ServerName;
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::authorized::Authorized;
use crate::challenge::Challenge;
use crate::config::{Endpoint, Registries};
use crate::credentials::{Credential, Login};
use crate::pull::{PullError, chain};

/// How long dialling may take, name look-up, TCP and TLS together.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// How long a registry may think about a request.
const HEAD_MAX: Duration = Duration::from_secs(60);
/// Redirects that are followed: a registry and its storage need one or two.
const REDIRECTS_MAX: usize = 5;
/// How often a request is repeated that a busy registry has turned away, and how long it may ask to wait for that. If it
/// asks for more, the pull fails, and the pod's own pauses between pulls are the waiting.
const REPEATS_MAX: u32 = 2;
/// Delays between retries when a busy registry sends no `Retry-After`.
const BUSY_RETRY: Backoff = Backoff::new(Duration::from_secs(1), WAIT_MAX);
const WAIT_MAX: Duration = Duration::from_secs(30);
/// What a token server, or a refusal, may be long.
const SMALL_BYTES_MAX: usize = 1 << 20;
/// The time limit for the body of a file that is not in a registry.
const DOWNLOAD_MAX: Duration = Duration::from_secs(600);
const AGENT: &str = concat!("dhow/", env!("CARGO_PKG_VERSION"));

/// One registry during one pull.
pub(crate) struct Remote<'a> {
    pub(crate) image: &'a str,
    pub(crate) repository: &'a str,
    /// What the settings are looked up by.
    name: &'a str,
    endpoint: Endpoint,
    registries: &'a Registries,
    /// The start of each message about a failure.
    context: String,
    /// The logins to try, in this order.
    logins: Vec<Login>,
    authorization: Option<HeaderValue>,
    /// The login that the registry has accepted, if it needed one.
    accepted: Option<Login>,
    connection: Option<Connection>,
}

/// A resource to request from a repository.
#[derive(Clone, Copy)]
pub(crate) struct Resource<'a> {
    pub(crate) path: &'a str,
    pub(crate) accept: &'a str,
    /// Whether only what is there is to be told, not what it is.
    pub(crate) head: bool,
    /// How much of it is here already. An answer may begin at zero all the same.
    pub(crate) offset: u64,
    /// Whether the cluster's registry may compress it.
    pub(crate) compress: bool,
    /// Whether a busy registry is asked again.
    pub(crate) patient: bool,
}

impl<'a> Resource<'a> {
    pub(crate) fn new(path: &'a str, accept: &'a str) -> Self {
        Self { path, accept, head: false, offset: 0, compress: false, patient: true }
    }
}

/// An open connection.
struct Connection {
    origin: (bool, String),
    sender: dhow_http::Sender,
    _driver: Driver,
}

/// The task that moves a connection's bytes; ends with it.
struct Driver(JoinHandle<()>);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A request without credentials.
struct RegistryRequest<'q> {
    method: Method,
    accept: &'q str,
    authorization: Option<HeaderValue>,
    form: Option<Bytes>,
    offset: u64,
    patient: bool,
}

impl<'q> RegistryRequest<'q> {
    fn new(accept: &'q str) -> Self {
        Self { method: Method::GET, accept, authorization: None, form: None, offset: 0, patient: true }
    }
}

#[derive(Deserialize)]
struct Token {
    #[serde(default)]
    token: String,
    #[serde(default)]
    access_token: String,
}

/// Connects to the addresses of a host that pass a filter. The name is resolved once, so that it cannot change in between.
async fn connect_directly(host: &str, port: u16, filter: Option<fn(IpAddr) -> bool>) -> io::Result<TcpStream> {
    let Some(allows) = filter else { return dhow_outbound::connect(host, port).await };
    let ips = Resolver::system().addresses(host).await.map_err(io::Error::other)?;
    let addrs: Vec<_> = ips.into_iter().filter(|ip| allows(*ip)).map(|ip| SocketAddr::new(ip, port)).collect();
    if addrs.is_empty() {
        let why = "a hardened cluster pulls from a loopback or link-local address only if the node's registry \
                   configuration names the registry";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, why));
    }
    dhow_outbound::connect_any(&addrs).await
}

/// Downloads a file of at most the size of a program, through the system's proxy and following redirects.
pub(crate) async fn download(url: &str) -> Result<Bytes, String> {
    let uri = url.parse().ok().filter(|uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https")));
    let uri = uri.ok_or("it is not an HTTP or HTTPS URL")?;
    let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
    let endpoint = Endpoint { plain: uri.scheme() == Some(&Scheme::HTTP), authority, base: String::new() };
    let registries = Registries::default();
    let mut remote = Remote::new((url, "", ""), endpoint, &registries, Vec::new());
    remote.context.clear();
    let response = remote.follow(&uri, &RegistryRequest::new("*/*")).await.map_err(|error| match error {
        PullError::Unreachable { detail, .. } => detail,
        other => chain(&other),
    })?;
    if response.status() != StatusCode::OK {
        return Err(format!("the server returned {}", response.status()));
    }
    let body = Limited::new(response.into_body(), crate::IMAGE_BYTES_MAX as usize).collect();
    let body = timeout(DOWNLOAD_MAX, body).await.map_err(|_| "it timed out")?;
    Ok(body.map_err(|error| error.to_string())?.to_bytes())
}

impl<'a> Remote<'a> {
    pub(crate) fn new(
        (image, name, repository): (&'a str, &'a str, &'a str),
        endpoint: Endpoint,
        registries: &'a Registries,
        logins: Vec<Login>,
    ) -> Self {
        let context = format!("the registry `{}`: ", endpoint.authority);
        Self {
            image,
            repository,
            name,
            endpoint,
            registries,
            context,
            logins,
            authorization: None,
            accepted: None,
            connection: None,
        }
    }

    /// Where it is, for people.
    pub(crate) fn authority(&self) -> &str {
        &self.endpoint.authority
    }

    /// Returns who has had access so far.
    pub(crate) fn authorized(&self) -> Authorized {
        Authorized::by_pull(self.accepted.as_ref())
    }

    /// Asks for something below the repository; any status but a refusal that a credential could turn is an answer.
    pub(crate) async fn ask(&mut self, wanted: &Resource<'_>) -> Result<Response<Incoming>, PullError> {
        let Resource { path, accept, head, offset, compress: _, patient } = *wanted;
        let Endpoint { authority, base, .. } = &self.endpoint;
        let url = format!("{}://{authority}{base}/{}/{path}", self.endpoint.scheme(), self.repository);
        let url: Uri = url.parse().map_err(|err| self.unreachable(format!("invalid URL `{url}`: {err}")))?;
        let method = if head { Method::HEAD } else { Method::GET };
        let authorization = self.authorization.clone();
        let mut question = RegistryRequest { method, authorization, offset, patient, ..RegistryRequest::new(accept) };
        let answer = self.follow(&url, &question).await?;
        if !asks(answer.status()) {
            return Ok(answer);
        }
        let Some(challenge) = Challenge::of(answer.headers()) else { return Ok(answer) };
        let mut refused = self.refused(answer).await;
        let mut candidates: Vec<_> = std::mem::take(&mut self.logins).into_iter().map(Some).collect();
        if candidates.is_empty() {
            candidates.push(None);
        }
        for login in candidates {
            let authorization = match self.authorize(&challenge, login.as_ref().map(|login| &login.credential)).await {
                Ok(Some(authorization)) => authorization,
                Ok(None) => continue,
                Err(error) => {
                    refused = error;
                    continue;
                }
            };
            question.authorization = Some(authorization.clone());
            let answer = self.follow(&url, &question).await?;
            if asks(answer.status()) {
                refused = self.refused(answer).await;
                continue;
            }
            self.authorization = Some(authorization);
            self.logins = login.iter().cloned().collect();
            self.accepted = login;
            return Ok(answer);
        }
        Err(refused)
    }

    /// What to answer a challenge with; `None` if this credential is of no use for it.
    async fn authorize(
        &mut self,
        challenge: &Challenge,
        credential: Option<&Credential>,
    ) -> Result<Option<HeaderValue>, PullError> {
        let (realm, service, scope) = match (challenge, credential) {
            (_, Some(Credential::Registry(token))) => return Ok(secret(&format!("Bearer {token}"))),
            (Challenge::Basic, Some(Credential::Password { username, password })) => {
                return Ok(secret(&basic(username, password)));
            }
            (Challenge::Basic, _) => return Ok(None),
            (Challenge::Bearer { realm, service, scope }, _) => (realm, service, scope),
        };
        let url: Uri = realm.parse().map_err(|_| self.unreachable(format!("invalid token server URL `{realm}`")))?;
        if url.scheme() != Some(&Scheme::HTTPS) && !self.endpoint.plain {
            return Err(self.unreachable(format!("its token server `{realm}` does not use TLS")));
        }
        let scope =
            scope.clone().unwrap_or_else(|| format!("repository:{}:pull", self.endpoint.repository(self.repository)));
        let mut fields = vec![("scope", scope.as_str())];
        fields.extend(service.as_deref().map(|service| ("service", service)));
        let mut question = RegistryRequest::new("application/json");
        let url = match credential {
            Some(Credential::Identity(token)) => {
                fields.extend([("grant_type", "refresh_token"), ("client_id", "dhow"), ("refresh_token", token)]);
                question.method = Method::POST;
                question.form = Some(form(&fields).into());
                url
            }
            _ => {
                if let Some(Credential::Password { username, password }) = credential {
                    question.authorization = secret(&basic(username, password));
                }
                let separator = if url.query().is_some() { '&' } else { '?' };
                format!("{realm}{separator}{}", form(&fields))
                    .parse()
                    .map_err(|_| self.unreachable(format!("invalid token server URL `{realm}`")))?
            }
        };
        let answer = self.follow(&url, &question).await?;
        let status = answer.status();
        if status == StatusCode::TOO_MANY_REQUESTS || status == StatusCode::REQUEST_TIMEOUT || status.is_server_error()
        {
            let body = self.small(answer.into_body()).await.unwrap_or_default();
            return Err(
                self.unreachable(format!("its token server `{realm}` returned {status}: {}", body_excerpt(&body)))
            );
        }
        if status != StatusCode::OK {
            return Err(self.refused(answer).await);
        }
        let body = self.small(answer.into_body()).await?;
        // The answer itself is not shown to anybody: it is a secret.
        let Ok(Token { token, access_token }) = serde_json::from_slice(&body) else {
            return Err(self.unreachable(format!("the response from the token server `{realm}` contains no token")));
        };
        Ok(secret(&format!("Bearer {}", if token.is_empty() { access_token } else { token })))
    }

    /// Sends a request, and again if the registry is too busy for it.
    async fn follow(&mut self, url: &Uri, question: &RegistryRequest<'_>) -> Result<Response<Incoming>, PullError> {
        let mut repeats = 0;
        loop {
            let answer = self.follow_once(url, question).await?;
            let wait = pause(answer.status(), answer.headers(), repeats).filter(|_| question.patient);
            let Some(wait) = wait else { return Ok(answer) };
            tracing::debug!(%url, status = %answer.status(), ?wait, "registry is busy");
            self.connection = None;
            sleep(wait).await;
            repeats += 1;
        }
    }

    /// Sends a request, and sends it again to where the answer says that the thing is.
    async fn follow_once(
        &mut self,
        url: &Uri,
        question: &RegistryRequest<'_>,
    ) -> Result<Response<Incoming>, PullError> {
        let mut url = url.clone();
        let mut authorization = question.authorization.clone();
        for _ in 0..=REDIRECTS_MAX {
            let answer = self.send(&url, question, authorization.clone()).await?;
            let redirects = matches!(answer.status().as_u16(), 301 | 302 | 303 | 307 | 308);
            if !redirects || question.method == Method::POST {
                return Ok(answer);
            }
            let location = answer.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
            let next = location.and_then(|location| resolve(&url, location));
            let next = next.ok_or_else(|| self.unreachable("it redirects without a valid location".to_owned()))?;
            if next.scheme() != Some(&Scheme::HTTPS) && !self.endpoint.plain {
                return Err(self.unreachable(format!("it redirects to `{next}`, which does not use TLS")));
            }
            if next.authority() != url.authority() {
                authorization = None;
            }
            // A body that is not read keeps the connection from being used again.
            self.connection = None;
            url = next;
        }
        Err(self.unreachable(format!("it redirects more than {REDIRECTS_MAX} times")))
    }

    async fn send(
        &mut self,
        url: &Uri,
        question: &RegistryRequest<'_>,
        authorization: Option<HeaderValue>,
    ) -> Result<Response<Incoming>, PullError> {
        let authority = url.authority().map(|a| a.as_str().to_owned()).unwrap_or_default();
        let plain = url.scheme() != Some(&Scheme::HTTPS);
        let place = Place::of(url).ok_or_else(|| self.unreachable(format!("`{authority}` is not a valid host")))?;
        let proxy = self.registries.proxy(self.name, !plain, &place.host, place.port).cloned();
        let mut request = Request::builder()
            .method(question.method.clone())
            .uri(url.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, &authority)
            .header(header::USER_AGENT, AGENT)
            .header(header::ACCEPT, question.accept);
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        // Without TLS a proxy is no tunnel: it takes the request itself.
        if let Some(proxy) = proxy.as_ref().filter(|_| plain) {
            request = request.uri(url.clone());
            if let Some(value) = proxy.authorization().and_then(|value| secret(&value)) {
                request = request.header(header::PROXY_AUTHORIZATION, value);
            }
        }
        if question.offset > 0 {
            request = request.header(header::RANGE, format!("bytes={}-", question.offset));
        }
        if question.form.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        let body = Full::new(question.form.clone().unwrap_or_default());
        let request = request.body(body).map_err(|err| self.unreachable(err.to_string()))?;
        let mut open = self.connection.take().filter(|open| open.origin == (plain, authority.clone()));
        if let Some(kept) = &mut open
            && kept.sender.ready().await.is_err()
        {
            open = None;
        }
        let mut connection = match open {
            Some(open) => open,
            None => self.connect((plain, authority), &place, proxy.as_ref()).await?,
        };
        let answer = timeout(HEAD_MAX, connection.sender.send_request(request)).await;
        let answer = answer.map_err(|_| self.unreachable(format!("no response within {} s", HEAD_MAX.as_secs())))?;
        let answer = answer.map_err(|err| self.unreachable(chain(&err)))?;
        self.connection = Some(connection);
        Ok(answer)
    }

    async fn connect(
        &self,
        origin: (bool, String),
        place: &Place,
        proxy: Option<&Proxy>,
    ) -> Result<Connection, PullError> {
        let (plain, authority) = &origin;
        let failed = |err: io::Error| {
            let via = proxy.map(|proxy| format!(" through the proxy `{}`", proxy.authority())).unwrap_or_default();
            let hint = if is_plain(&err) {
                "; if it uses plain HTTP, set `plainHttp: true` in the node's registry configuration"
            } else {
                ""
            };
            self.unreachable(format!("connecting to `{authority}`{via}: {}{hint}", chain(&err)))
        };
        let Place { host, port } = place;
        let tls = if *plain {
            None
        } else {
            let tls = self.registries.tls(self.name).config().await.map_err(|err| self.unreachable(chain(&err)))?;
            let name = ServerName::try_from(host.clone()).map_err(io::Error::other).map_err(failed)?;
            Some((TlsConnector::from(tls), name))
        };
        let filter = self.registries.address_filter(&self.endpoint);
        let dial = async {
            let tcp = match proxy {
                None => connect_directly(host, *port, filter).await?,
                Some(proxy) if *plain => proxy.connect().await?,
                Some(proxy) => proxy.tunnel(host, *port).await?,
            };
            Ok::<Box<dyn Stream>, io::Error>(match tls {
                None => Box::new(tcp),
                Some((tls, name)) => Box::new(tls.connect(name, tcp).await?),
            })
        };
        let stream = timeout(CONNECT_MAX, dial).await.map_err(|_| failed(io::ErrorKind::TimedOut.into()))?;
        let shake = dhow_http::handshake(stream.map_err(failed)?).await;
        let (sender, connection) = shake.map_err(|err| self.unreachable(chain(&err)))?;
        let driver = Driver(tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "a registry connection failed");
            }
        }));
        Ok(Connection { origin, sender, _driver: driver })
    }

    async fn small(&self, body: Incoming) -> Result<Bytes, PullError> {
        let body = timeout(HEAD_MAX, Limited::new(body, SMALL_BYTES_MAX).collect()).await;
        let body = body.map_err(|_| self.unreachable("reading the response timed out".to_owned()))?;
        Ok(body.map_err(|err| self.unreachable(format!("the response was interrupted: {err}")))?.to_bytes())
    }

    async fn refused(&self, answer: Response<Incoming>) -> PullError {
        let status = answer.status();
        let body = self.small(answer.into_body()).await.unwrap_or_default();
        let detail = format!("`{}` returned {status}: {}", self.endpoint.authority, body_excerpt(&body));
        PullError::Unauthorized { name: self.image.to_owned(), detail }
    }

    fn unreachable(&self, detail: String) -> PullError {
        let detail = format!("{}{detail}", self.context);
        PullError::Unreachable { name: self.image.to_owned(), detail }
    }
}

/// The host and the port of an address.
struct Place {
    host: String,
    port: u16,
}

impl Place {
    fn of(url: &Uri) -> Option<Self> {
        let authority = url.authority()?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let usual = if url.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
        Some(Self { host, port: authority.port_u16().unwrap_or(usual) })
    }
}

/// How long to wait before a request is repeated; `None` if the answer is final.
fn pause(status: StatusCode, headers: &HeaderMap, repeats: u32) -> Option<Duration> {
    if !matches!(status.as_u16(), 429 | 502 | 503 | 504) || repeats >= REPEATS_MAX {
        return None;
    }
    let Some(text) = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()) else {
        return Some(Duration::from_millis(BUSY_RETRY.delay_ms(repeats)));
    };
    let wait = match text.trim().parse() {
        Ok(secs) => Duration::from_secs(secs),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).unwrap_or_default(),
    };
    (wait <= WAIT_MAX).then_some(wait)
}

/// Whether somebody was greeted in TLS and answered in something else.
fn is_plain(error: &io::Error) -> bool {
    let error = error.get_ref().and_then(|error| error.downcast_ref());
    matches!(error, Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)))
}

fn asks(status: StatusCode) -> bool {
    matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

/// Returns the start of a registry's response body, on one line.
pub(crate) fn body_excerpt(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(300)]);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if text.is_empty() { "empty response".to_owned() } else { text }
}

fn basic(username: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{username}:{password}")))
}

/// A header that is not shown in logs; `None` if it could not be one.
fn secret(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn form(fields: &[(&str, &str)]) -> String {
    let pairs = fields.iter().map(|(key, value)| format!("{key}={}", dhow_client::escape(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Where a `Location` leads from an address.
fn resolve(from: &Uri, location: &str) -> Option<Uri> {
    let next: Uri = location.parse().ok()?;
    if next.authority().is_some() {
        return matches!(next.scheme_str(), Some("http" | "https")).then_some(next);
    }
    let path = next.path_and_query()?.as_str();
    if !path.starts_with('/') {
        return None;
    }
    Uri::builder().scheme(from.scheme()?.clone()).authority(from.authority()?.clone()).path_and_query(path).build().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_registry_says_when_to_come_again() {
        let date = |secs: u64| httpdate::fmt_http_date(SystemTime::now() + Duration::from_secs(secs));
        for (status, retry_after, repeats, expected) in [
            (200, None, 0, None),
            (404, Some("1".to_owned()), 0, None),
            (429, None, 0, Some(0..=1)),
            (503, None, 1, Some(2..=2)),
            (503, None, 2, None),
            (429, Some("7".to_owned()), 0, Some(7..=7)),
            (429, Some("31".to_owned()), 0, None),
            (429, Some(date(20)), 0, Some(18..=20)),
            (429, Some(date(2000)), 0, None),
            (429, Some("soon".to_owned()), 0, None),
        ] {
            let mut headers = HeaderMap::new();
            if let Some(text) = &retry_after {
                headers.insert(header::RETRY_AFTER, text.parse().unwrap());
            }
            let wait = pause(StatusCode::from_u16(status).unwrap(), &headers, repeats);
            let fits = match (&wait, &expected) {
                (Some(wait), Some(range)) => range.contains(&wait.as_secs()),
                (wait, range) => wait.is_none() && range.is_none(),
            };
            assert!(fits, "{status} {retry_after:?} {repeats}: {wait:?}");
        }
    }

    #[test]
    fn redirects_are_absolute_or_stay_with_the_host() {
        let from: Uri = "https://a:5000/v2/x".parse().unwrap();
        for (location, expected) in [
            ("/y?z=1", Some("https://a:5000/y?z=1")),
            ("https://b/y", Some("https://b/y")),
            ("http://b/y", Some("http://b/y")),
            ("ftp://b/y", None),
            ("", None),
        ] {
            assert_eq!(resolve(&from, location).map(|uri| uri.to_string()).as_deref(), expected, "{location}");
        }
    }
}
