//! Sends requests over one HTTP/2 connection, and reconnects when it breaks.

use crate::dial::{KeepAlive, Windows, connect};
use crate::error::{http_error, refusal};
use crate::profile::Profile;
use crate::target::{Server, Target, TargetSnapshot, Tls};
use crate::{ClientError, Config};
use bytes::Bytes;
use dhow_http::Guarded;
use dhow_pki::Identity;
use dhow_types::Time;
use futures_util::future::BoxFuture;
use http::uri::Scheme;
use http::{Method, Request, Uri, header};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use parking_lot::RwLock;
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use tokio::sync::{Mutex, watch};
use tokio::task::AbortHandle;

/// The largest answer that [`Client::request`] collects: a list of 10,000 large pods fits many times over.
const ANSWER_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The answer body of [`Client::stream`], read by the caller.
pub type Body = Incoming;

/// A client of one API, which may have several servers: when one cannot be reached, or cannot serve, the next one is
/// called. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
    bearer: Option<Arc<Bearer>>,
}

pub(crate) struct Inner {
    config: Config,
    pub(crate) profile: Option<Arc<dyn Profile>>,
    target: RwLock<Target>,
    /// Signals that the client has left its server, so that watches follow.
    pub(crate) moved: watch::Sender<()>,
    /// The highest generation of the cluster that a server has reported.
    pub(crate) generation: watch::Sender<u64>,
    /// Signals each new connection, except those of bearers.
    connected: watch::Sender<()>,
    connection: Mutex<Option<Connection>>,
    /// The connection that all [`Bearer`]s share.
    bearers: Mutex<Option<Connection>>,
    warn: std::sync::OnceLock<fn(String)>,
}

/// A caller other than the client itself, known by a token alone.
struct Bearer {
    token: String,
    answer_bytes_max: usize,
}

/// An open connection.
#[derive(Clone)]
pub(crate) struct Connection {
    pub(crate) sender: Guarded<http2::SendRequest<Full<Bytes>>>,
    /// Aborting it fails all requests on the connection.
    pub(crate) task: AbortHandle,
    pub(crate) server: Arc<Server>,
    /// The [`Target::version`] that it was made for.
    pub(crate) version: u64,
    /// The bytes received so far, which wrap around.
    pub(crate) received: Arc<AtomicUsize>,
}

/// A whole answer.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: http::StatusCode,
    /// The header fields.
    pub headers: http::HeaderMap,
    /// The body, collected.
    pub body: Bytes,
}

impl Response {
    /// The server's clock when it responded, to the second.
    pub fn date(&self) -> Option<Time> {
        date_of(&self.headers)
    }
}

/// Reads `299 - "TEXT"`. The API server escapes the text as JSON would.
fn warning_text(value: &http::HeaderValue) -> Option<String> {
    serde_json::from_slice(value.as_bytes().strip_prefix(b"299 - ")?).ok()
}

pub(crate) fn date_of(headers: &http::HeaderMap) -> Option<Time> {
    let date = httpdate::parse_http_date(headers.get(header::DATE)?.to_str().ok()?).ok()?;
    Some(Time::from_secs(i64::try_from(date.duration_since(std::time::UNIX_EPOCH).ok()?.as_secs()).ok()?))
}

impl Client {
    /// A client for `config`. Connects at the first request.
    pub fn new(config: Config) -> Result<Self, ClientError> {
        Server::parse(&config.server)?;
        let tls = Tls::new(config.ca_pem.as_deref(), config.identity.as_ref())?;
        Self::assemble(config, tls, None)
    }

    pub(crate) fn assemble(config: Config, tls: Tls, profile: Option<Arc<dyn Profile>>) -> Result<Self, ClientError> {
        let urls = std::iter::once(&config.server).chain(&config.others);
        let servers = urls.map(|url| Server::parse(url)).collect::<Result<Vec<_>, _>>()?;
        let target = RwLock::new(Target::new(servers, tls));
        let connection = Mutex::new(None);
        let bearers = Mutex::new(None);
        let (moved, generation, connected, warn) = Default::default();
        Ok(Self {
            inner: Arc::new(Inner { config, profile, target, moved, generation, connected, connection, bearers, warn }),
            bearer: None,
        })
    }

    /// Passes the server's warnings about writes to `warn`. Only the first call has an effect.
    pub fn on_warning(&self, warn: fn(String)) {
        self.inner.warn.get_or_init(|| warn);
    }

    /// A client of the same servers for the holder of this token, with the holder's rights alone: a server believes a
    /// certificate before a token, so the holders' common connection shows none. It reads answers up to this size.
    pub fn for_bearer(&self, token: String, answer_bytes_max: usize) -> Self {
        Self { inner: self.inner.clone(), bearer: Some(Arc::new(Bearer { token, answer_bytes_max })) }
    }

    /// From now on these are the addresses of the API. The connection that is open stays while its address is among
    /// them.
    pub fn set_servers(&self, urls: &[String]) -> Result<(), ClientError> {
        let servers = urls.iter().map(|url| Server::parse(url)).collect::<Result<Vec<_>, _>>()?;
        if self.target_mut().set_servers(servers) {
            self.inner.moved.send_replace(());
        }
        Ok(())
    }

    /// Uses this certificate and CA for new connections. Requests that are under way continue, but a client with a
    /// [`KeepAlive`] moves its watches to a new connection.
    pub fn set_identity(&self, ca_pem: &str, identity: &Identity) -> Result<(), ClientError> {
        let tls = Tls::new(Some(ca_pem), Some(identity))?;
        self.target_mut().set_tls(tls);
        // Quiet watches never end by themselves, and would keep a second connection that no check covers.
        if self.choice().keep_alive.is_some() {
            self.inner.moved.send_replace(());
        }
        Ok(())
    }

    /// Sets the keep-alive intervals, or the usual ones with `None`. A change moves watches to a new connection.
    pub fn set_keep_alive(&self, keep_alive: Option<KeepAlive>) {
        if self.target_mut().set_keep_alive(keep_alive) {
            self.inner.moved.send_replace(());
        }
    }

    /// Returns whether a connection is open, after any attempt to connect that is under way. Sends nothing.
    pub async fn is_connected(&self) -> bool {
        self.inner.connection.lock().await.as_ref().is_some_and(|open| !open.sender.is_closed())
    }

    /// Returns a receiver that changes whenever the client opens a connection.
    pub fn connections(&self) -> watch::Receiver<()> {
        self.inner.connected.subscribe()
    }

    /// Drops the connection, which fails the requests on it. The next request opens another.
    pub async fn disconnect(&self) {
        if let Some(open) = self.inner.connection.lock().await.take() {
            open.task.abort();
        }
    }

    pub(crate) fn target_mut(&self) -> parking_lot::RwLockWriteGuard<'_, Target> {
        self.inner.target.write()
    }

    pub(crate) fn choice(&self) -> TargetSnapshot {
        let target = self.inner.target.read();
        if self.bearer.is_some() { target.choice_for_bearers() } else { target.choice() }
    }

    /// Returns whether `host` or `host:port` is the address of one of its API servers.
    pub fn has_server(&self, authority: &str) -> bool {
        let Ok(wanted) = Server::parse(&format!("https://{authority}")) else { return false };
        self.choice()
            .servers
            .iter()
            .any(|known| known.port == wanted.port && known.host.eq_ignore_ascii_case(&wanted.host))
    }

    /// The further addresses of the API, as given.
    pub fn other_servers(&self) -> &[String] {
        &self.inner.config.others
    }

    /// The first server's address as given.
    pub fn server(&self) -> &str {
        &self.inner.config.server
    }

    /// The token that it shows, if it has one.
    pub(crate) fn token(&self) -> Option<&str> {
        match &self.bearer {
            Some(bearer) => Some(&bearer.token),
            None => self.inner.config.token.as_deref(),
        }
    }

    /// The profile that authenticates its requests. A bearer has only its token.
    fn signer(&self) -> Option<&dyn Profile> {
        self.inner.profile.as_deref().filter(|_| self.bearer.is_none())
    }

    pub(crate) async fn renew_credential(&self) -> Result<(), ClientError> {
        let Some(profile) = self.signer() else { return Ok(()) };
        profile.renew(self).await
    }

    /// Adds the profile's headers to a request, and returns the function to call with the status of its response.
    pub(crate) fn sign<'a>(&'a self, headers: &mut http::HeaderMap) -> impl FnOnce(http::StatusCode) + use<'a> {
        let signed = self.signer().map(|profile| {
            profile.sign(headers);
            (profile, headers.get(header::AUTHORIZATION).cloned())
        });
        move |status| {
            if let Some((profile, sent)) = signed.filter(|_| status == http::StatusCode::UNAUTHORIZED) {
                profile.reject(sent.as_ref());
            }
        }
    }

    /// Puts the path of a kubeconfig's server before that of a request.
    pub(crate) fn full_path(&self, server: &Server, path: &str) -> String {
        [if self.inner.profile.is_some() { server.prefix.as_str() } else { "" }, path].concat()
    }

    /// The namespace that is meant when none is named.
    pub fn namespace(&self) -> &str {
        &self.inner.config.namespace
    }

    /// Sends a request and returns when the head of the answer is there; any status code is an answer.
    /// `body` is a media type and the bytes. `path` begins with `/` and may carry a query.
    pub fn stream<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        accept: &'a str,
        body: Option<(&'a str, Bytes)>,
    ) -> BoxFuture<'a, Result<http::Response<Body>, ClientError>> {
        Box::pin(async move {
            let connection = self.connection().await?;
            self.send(connection, method, path, accept, body).await
        })
    }

    pub(crate) async fn send(
        &self,
        Connection { mut sender, server, .. }: Connection,
        method: Method,
        path: &str,
        accept: &str,
        body: Option<(&str, Bytes)>,
    ) -> Result<http::Response<Body>, ClientError> {
        let warn = self.inner.warn.get().copied().filter(|_| method != Method::GET);
        let uri = Uri::builder()
            .scheme(Scheme::HTTPS)
            .authority(server.authority.clone())
            .path_and_query(self.full_path(&server, path));
        let mut request = Request::builder()
            .method(method)
            .uri(uri.build()?)
            .header(header::ACCEPT, accept)
            .header(header::USER_AGENT, concat!("dhow/", env!("CARGO_PKG_VERSION")));
        if let Some(token) = self.token() {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}").into_bytes());
        }
        let bytes = match body {
            None => Bytes::new(),
            Some((media_type, bytes)) => {
                request = request.header(header::CONTENT_TYPE, media_type);
                bytes
            }
        };
        let mut request = request.body(Full::new(bytes))?;
        let note_status = self.sign(request.headers_mut());
        let answer = sender.with(|it| it.send_request(request)).await;
        // A member that breaks off, or is cut off from the others: it may be long until it can serve again. Bearers do not
        // decide that for the client: they may ask for what is never served.
        if self.bearer.is_none()
            && answer.as_ref().map_or(true, |answer| answer.status() == http::StatusCode::SERVICE_UNAVAILABLE)
        {
            self.leave(&server);
        }
        let answer = answer.map_err(|source| http_error(&server, source))?;
        note_status(answer.status());
        self.check_generation(&server, answer.headers())?;
        if let Some(warn) = warn {
            answer.headers().get_all(header::WARNING).iter().filter_map(warning_text).for_each(warn);
        }
        Ok(answer)
    }

    /// Sends a request and collects the answer; any status code is an answer.
    pub fn request<'a>(
        &'a self,
        method: Method,
        path: &'a str,
        accept: &'a str,
        body: Option<(&'a str, Bytes)>,
    ) -> BoxFuture<'a, Result<Response, ClientError>> {
        Box::pin(async move {
            let connection = self.connection().await?;
            let server = connection.server.clone();
            self.collect(&server, self.send(connection, method, path, accept, body).await?).await
        })
    }

    async fn collect(&self, server: &Server, answer: http::Response<Body>) -> Result<Response, ClientError> {
        let (head, body) = answer.into_parts();
        let bytes_max = self.bearer.as_ref().map_or(ANSWER_BYTES_MAX, |bearer| bearer.answer_bytes_max);
        let body = Limited::new(body, bytes_max).collect().await.map_err(|err| match err.is::<LengthLimitError>() {
            true => ClientError::TooLong { bytes_max },
            false => ClientError::Body { server: server.url.clone(), what: err.to_string() },
        })?;
        Ok(Response { status: head.status, headers: head.headers, body: body.to_bytes() })
    }

    /// Reads the text at `path`, from another server if one is lost.
    pub(crate) fn read<'a>(&'a self, path: &'a str, accept: &'a str) -> BoxFuture<'a, Result<Bytes, ClientError>> {
        Box::pin(async move {
            let mut asked: Vec<Arc<Server>> = Vec::new();
            let mut last = None;
            loop {
                let connection = match (self.connection().await, last) {
                    (Ok(connection), None) => connection,
                    // Reading changes nothing, so another server may be asked at once; writes are for the caller to repeat.
                    (Ok(connection), Some(_)) if !asked.contains(&connection.server) => connection,
                    (_, Some(answer)) => return accepted(answer?),
                    (Err(err), None) => return Err(err),
                };
                let server = connection.server.clone();
                asked.push(server.clone());
                let answer = match self.send(connection, Method::GET, path, accept, None).await {
                    Ok(answer) => self.collect(&server, answer).await,
                    Err(err) => Err(err),
                };
                let lost = match &answer {
                    Ok(answer) => answer.status == http::StatusCode::SERVICE_UNAVAILABLE,
                    Err(err) => {
                        matches!(
                            err,
                            ClientError::Http { .. } | ClientError::Body { .. } | ClientError::Superseded { .. }
                        )
                    }
                };
                if !lost {
                    return accepted(answer?);
                }
                last = Some(answer);
            }
        })
    }

    /// From text, as everywhere in this crate: a second source would double the code that decodes a `Pod`, which is large.
    pub(crate) fn decode<'a, T: Deserialize<'a>>(&self, json: &'a [u8]) -> Result<T, ClientError> {
        std::str::from_utf8(json)
            .map_err(serde::de::Error::custom)
            .and_then(serde_json::from_str)
            .map_err(|source| ClientError::Json { server: self.server().to_owned(), source })
    }

    /// The open connection, or a new one to the first server that answers.
    pub(crate) async fn connection(&self) -> Result<Connection, ClientError> {
        self.renew_credential().await?;
        let (slot, windows) = match &self.bearer {
            None => (&self.inner.connection, Windows::OF_ONE),
            Some(_) => (&self.inner.bearers, Windows::OF_MANY),
        };
        let mut slot = slot.lock().await;
        let version = self.inner.target.read().version();
        if let Some(open) = slot.as_ref().filter(|open| open.version == version && !open.sender.is_closed()) {
            return Ok(open.clone());
        }
        let choice = self.choice();
        let mut failure = None;
        for server in &choice.servers {
            // In a box of its own, so that the many requests that find an open connection stay small.
            match Box::pin(connect(server, &choice, windows, self.inner.profile.as_deref())).await {
                Ok(open) => {
                    self.target_mut().answered(server);
                    *slot = Some(open.clone());
                    if self.bearer.is_none() {
                        self.inner.connected.send_replace(());
                    }
                    return Ok(open);
                }
                Err(err) => {
                    if choice.servers.len() > 1 {
                        tracing::debug!(err = %dhow_types::Chain(&err), "server is not responding, trying the next one");
                    }
                    failure = failure.or(Some(err));
                }
            }
        }
        Err(failure.expect("there is at least one server"))
    }
}

/// The body of an answer that is no refusal.
pub(crate) fn accepted(answer: Response) -> Result<Bytes, ClientError> {
    if !answer.status.is_success() {
        return Err(refusal(answer.status.as_u16(), &answer.body));
    }
    Ok(answer.body)
}
