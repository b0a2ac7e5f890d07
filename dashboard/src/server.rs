//! Accepts connections and routes their requests.

use crate::diagnosis::Diagnoses;
use crate::guard::Guard;
use crate::pod_cache::PodCache;
use crate::programs::{Images, Programs};
use crate::response::{Failure, Request, Response, json, read_body};
use crate::traffic::Traffic;
use crate::usage::Usage;
use crate::{api, assets, exec, fleet, scheduling, streams};
use dhow_client::Client;
use dhow_gate::Query;
use dhow_tasks::{BoxFuture, Tasks};
use http::HeaderValue;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Deserialize;
use serde_json::json;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

/// Maximum open HTTP connections; a browser opens six. Further ones wait until one closes or times out.
const CONNECTIONS_MAX: usize = 256;
/// Maximum size of a login request, the only body that is read without a session.
const LOGIN_BYTES_MAX: usize = 1024;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The terminal and the editor add styles of their own, so inline styles are allowed. Inline scripts are not.
const SECURITY_HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; object-src 'none'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// The dashboard's settings.
pub struct Config {
    /// The caller's connection to the cluster.
    pub client: Client,
    /// The namespace to start in if the caller may not see all of them.
    pub namespace: String,
    /// Restricts the page further than the caller's rights do.
    pub access: Access,
    /// Reads and pushes images.
    pub images: Box<dyn Images>,
}

/// The kinds of requests that the page may make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// All that the caller's rights allow.
    Full,
    /// No changes, uploads or shells.
    ReadOnly,
}

/// The dashboard's server.
pub struct Dashboard {
    listener: TcpListener,
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    pub(crate) access: Access,
    pub(crate) pods: PodCache,
    pub(crate) tasks: Tasks,
    guard: Guard,
    diagnoses: Diagnoses,
    usage: Usage,
    traffic: Traffic,
    programs: Programs,
}

impl Access {
    pub(crate) fn check_write(self) -> Result<(), Failure> {
        match self {
            Self::Full => Ok(()),
            Self::ReadOnly => Err(Failure::new(403, "ReadOnly", "`dhow ui` was started with `--read-only`")),
        }
    }
}

impl Dashboard {
    /// Creates the server for a listener on `127.0.0.1`.
    pub fn new(listener: TcpListener, config: Config) -> io::Result<Self> {
        let Config { client, namespace, access, images } = config;
        let shared = Shared {
            guard: Guard::new(listener.local_addr()?.port())?,
            diagnoses: Diagnoses::default(),
            usage: Usage::default(),
            client,
            namespace,
            access,
            pods: PodCache::default(),
            tasks: Tasks::new("dashboard"),
            traffic: Traffic::default(),
            programs: Programs::new(images),
        };
        Ok(Self { listener, shared: Arc::new(shared) })
    }

    /// Returns the link that logs in. It works once, and is then replaced by another.
    pub fn links(&self) -> watch::Receiver<String> {
        self.shared.guard.links()
    }

    /// Serves for the rest of the process's life.
    pub fn serve(self) -> BoxFuture<'static, Infallible> {
        Box::pin(self.accept_connections())
    }

    async fn accept_connections(self) -> Infallible {
        let shared = &self.shared;
        let own = shared.clone();
        shared.tasks.spawn("diagnosis", async move { own.diagnoses.prepare(&own).await });
        tokio::select! {
            never = self.accept() => never,
            never = shared.pods.fill(&shared.client) => never,
            never = shared.usage.sample(shared) => never,
        }
    }

    async fn accept(&self) -> Infallible {
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let place = places.clone().acquire_owned().await;
            match self.listener.accept().await {
                Ok((stream, _)) => {
                    let served = serve_connection(self.shared.clone(), stream);
                    self.shared.tasks.spawn("connection", async move {
                        served.await;
                        drop(place);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "accepting a connection failed");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }
}

async fn serve_connection(shared: Arc<Shared>, stream: TcpStream) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "setting TCP_NODELAY failed");
    }
    let service = service_fn(|request| async {
        let mut response = route(&shared, request).await.unwrap_or_else(Failure::into_response);
        for (name, value) in SECURITY_HEADERS {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        Ok::<_, Infallible>(response)
    });
    let connection = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.with_upgrades().await {
        tracing::debug!(%error, "a browser's connection ended");
    }
}

async fn route(shared: &Arc<Shared>, request: Request) -> Result<Response, Failure> {
    let method = request.method().clone();
    let uri = request.uri().clone();
    shared.guard.check_source(&method, request.headers())?;
    match (method.as_str(), uri.path()) {
        ("POST", "/ui/login") => return log_in(shared, request).await,
        ("GET", path) if !path.starts_with("/ui/") && !path.starts_with("/k8s/") => {
            return assets::serve(path, request.headers());
        }
        _ => shared.guard.check_session(request.headers())?,
    }
    if let Some(target) = uri.path_and_query().and_then(|target| target.as_str().strip_prefix("/k8s")) {
        return api::pass(shared, target, request).await;
    }
    let query = Query::parse(uri.query().unwrap_or_default());
    match (method.as_str(), uri.path()) {
        ("GET", "/ui/info") => Ok(json(&json!({
            "version": env!("CARGO_PKG_VERSION"),
            "server": shared.client.server(),
            "namespace": shared.namespace,
            "readOnly": shared.access == Access::ReadOnly,
        }))),
        ("GET", "/ui/streams") => streams::open(shared, request),
        ("GET", "/ui/exec") => exec::open(shared, &query, request),
        ("GET", "/ui/diagnosis") => Ok(json(&*shared.diagnoses.report(shared, query.non_empty("namespace")).await)),
        ("GET", "/ui/usage") => Ok(json(&shared.usage.of_pods(query.non_empty("namespace")))),
        ("GET", "/ui/history") => Ok(json(&shared.usage.history(&query)?)),
        ("GET", "/ui/traffic") => Ok(json(&shared.traffic.map(shared, query.non_empty("namespace")).await?)),
        ("GET", "/ui/programs") => Ok(json(&shared.programs.of_pod(&shared.client, &query).await?)),
        ("GET", "/ui/scheduling") => Ok(json(&scheduling::explain(&shared.client, &query).await?)),
        ("GET", "/ui/fleet") => Ok(json(&fleet::view(&shared.client, &query).await?)),
        ("POST", "/ui/fleet") => {
            shared.access.check_write()?;
            Ok(json(&fleet::operate(&shared.client, &query).await?))
        }
        ("POST", "/ui/upload") => {
            shared.access.check_write()?;
            Ok(json(&shared.programs.upload(&query, request).await?))
        }
        (_, path) => Err(Failure::new(404, "NotFound", format!("there is no route {method} `{path}`"))),
    }
}

async fn log_in(shared: &Shared, request: Request) -> Result<Response, Failure> {
    #[derive(Deserialize)]
    struct Login {
        token: String,
    }
    let body = read_body(request.into_body(), LOGIN_BYTES_MAX).await?;
    let Login { token } = serde_json::from_slice(&body).map_err(|error| Failure::bad_request(error.to_string()))?;
    Ok(json(&json!({"session": shared.guard.log_in(&token)?})))
}
