//! Posts JSON to webhooks over pooled connections.

use crate::streams::Streams;
use crate::streams::service::{self, Connection};
use bytes::Bytes;
use dhow_api::{Tree, meta};
use dhow_gate::webhook::{ClientConfig, Endpoint};
use dhow_http::{Roots, Sender, Tls};
use http::header::{ACCEPT, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

/// Twice the largest object, as Base64 in a patch.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// How much of the text of a failure is told.
const ERROR_BYTES_MAX: usize = 1 << 10;
/// Connections to one webhook that wait for calls; further ones are closed after theirs.
const IDLE_MAX: usize = 25;
/// How long they wait.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// A connection, and since when it waits.
type Idle = (Instant, Sender);

/// The connections to webhooks.
#[derive(Default)]
pub(crate) struct Clients {
    idle: Mutex<BTreeMap<ClientConfig, Vec<Idle>>>,
    /// For webhooks without a `caBundle`.
    system: Tls,
}

impl Clients {
    /// Posts an object and reads the one that comes back, or says in words why there is none.
    pub(crate) async fn post(
        &self,
        streams: &Streams,
        client: &ClientConfig,
        body: &Tree,
        timeout: Duration,
    ) -> Result<Tree, String> {
        let seconds = timeout.as_secs() + u64::from(timeout.subsec_nanos() > 0);
        let url = format!("{}?timeout={seconds}s", client.endpoint.url());
        let told = |why: String| format!("Post {}: {why}", dhow_api::field::quote(&url));
        let exchange = self.exchange(streams, client, &url, Bytes::from(body.to_string()));
        match tokio::time::timeout(timeout, exchange).await {
            Ok(answer) => answer.map_err(told),
            Err(_) => Err(told("context deadline exceeded".to_owned())),
        }
    }

    async fn exchange(&self, streams: &Streams, client: &ClientConfig, url: &str, body: Bytes) -> Result<Tree, String> {
        let uri: Uri = url.parse().map_err(|error| format!("invalid URL: {error}"))?;
        let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
        let request = || {
            let path = uri.path_and_query().map_or("/", |path| path.as_str());
            Request::post(path)
                .header(HOST, &authority)
                .header(CONTENT_TYPE, "application/json")
                .header(ACCEPT, "application/json, */*")
                .header(USER_AGENT, concat!("dhow/", env!("CARGO_PKG_VERSION")))
                .body(Full::new(body.clone()))
                .map_err(|error| error.to_string())
        };
        // The other end may close a connection at the moment when it is used again.
        while let Some(mut sender) = self.take_idle(client) {
            if sender.ready().await.is_ok()
                && let Ok(answer) = sender.send_request(request()?).await
            {
                return self.read(client, sender, answer).await;
            }
        }
        let mut sender = self.connect(streams, client, &uri).await?;
        let answer = sender.send_request(request()?).await.map_err(|error| chain(&error))?;
        self.read(client, sender, answer).await
    }

    async fn read(&self, client: &ClientConfig, sender: Sender, answer: Response<Incoming>) -> Result<Tree, String> {
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(|error| format!("reading the response: {error}"))?.to_bytes();
        self.keep(client, sender);
        if !status.is_success() {
            return Err(refusal(status, &body));
        }
        serde_json::from_slice(&body).map_err(|error| format!("the response is not JSON: {error}"))
    }

    async fn connect(&self, streams: &Streams, client: &ClientConfig, uri: &Uri) -> Result<Sender, String> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let stream: Connection = match &client.endpoint {
            Endpoint::Service { namespace, name, port, .. } => {
                service::connect(streams, namespace, name, *port).await?
            }
            Endpoint::Url(_) => {
                let socket = dhow_outbound::connect(&host, uri.port_u16().unwrap_or(443)).await;
                Box::new(socket.map_err(|error| format!("dial tcp {host}: {error}"))?)
            }
        };
        let tls = match client.ca_pem.as_slice() {
            [] => self.system.clone(),
            pem => Tls::new(Roots::Pem(pem.to_vec())),
        };
        let tls = tls.config().await.map_err(|error| chain(&error))?;
        let name = ServerName::try_from(host).map_err(|error| error.to_string())?;
        let stream = TlsConnector::from(tls).connect(name, stream).await.map_err(|error| chain(&error))?;
        let handshake = dhow_http::handshake(stream).await;
        let (sender, connection) = handshake.map_err(|error| chain(&error))?;
        let stop = streams.tasks.stop_token();
        streams.tasks.spawn("connection to a webhook", async move {
            if let Some(Err(error)) = stop.or(connection).await {
                tracing::debug!(%error, "a connection to a webhook ended");
            }
        });
        Ok(sender)
    }

    fn take_idle(&self, client: &ClientConfig) -> Option<Sender> {
        let mut idle = self.idle.lock();
        let waiting = idle.get_mut(client)?;
        waiting.retain(|(since, sender)| !sender.is_closed() && since.elapsed() < IDLE_TIMEOUT);
        // The task of a connection may not have marked it as ready yet, although its last response has been read.
        waiting.pop().map(|(_, sender)| sender)
    }

    /// Keeps a connection, and closes those of all webhooks that have waited for too long.
    fn keep(&self, client: &ClientConfig, sender: Sender) {
        let mut idle = self.idle.lock();
        idle.retain(|_, waiting| {
            waiting.retain(|(since, sender)| !sender.is_closed() && since.elapsed() < IDLE_TIMEOUT);
            !waiting.is_empty()
        });
        let waiting = idle.entry(client.clone()).or_default();
        if waiting.len() < IDLE_MAX && !sender.is_closed() {
            waiting.push((Instant::now(), sender));
        }
    }
}

fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    dhow_types::Chain(error).to_string()
}

/// A failure of the other end in words, as Kubernetes' clients say it.
fn refusal(status: StatusCode, body: &[u8]) -> String {
    let said = serde_json::from_slice::<Tree>(body).ok();
    let said = said.as_ref().filter(|tree| meta::kind(tree) == "Status").map(|tree| meta::text(tree, "message"));
    if let Some(message) = said.filter(|message| !message.is_empty()) {
        return message.to_owned();
    }
    let text = String::from_utf8_lossy(&body[..body.len().min(ERROR_BYTES_MAX)]).trim().to_owned();
    match status.as_u16() {
        404 => "the server could not find the requested resource".to_owned(),
        503 => "the server is currently unable to handle the request".to_owned(),
        500..=599 => {
            format!(
                "an error on the server ({}) has prevented the request from succeeding",
                dhow_api::field::quote(&text)
            )
        }
        code => format!("the server rejected our request: {code} {text}"),
    }
}
