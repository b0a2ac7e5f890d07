//! Sends the HTTP requests of probes and hooks. Like a kubelet, it follows redirects to the same host.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dhow_agent::k8s::{Container, HTTPGetAction};
use dhow_http::exchange_with;
use dhow_switch::Stream;
use dhow_types::Chain;
use http::{StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use url::Url;

use super::connect::{Network, connect, port_number};

/// What is read of an answer.
const BODY_BYTES_MAX: usize = 10 * 1024;
/// Redirects that are followed; one more is a failure.
const REDIRECTS_MAX: usize = 10;

/// The answer to the last request.
#[derive(Debug)]
pub(crate) struct HttpAnswer {
    pub(crate) status: StatusCode,
    pub(crate) body: Vec<u8>,
    /// Whether an earlier answer has led here.
    pub(crate) is_redirected: bool,
    location: Option<String>,
}

impl HttpAnswer {
    /// Where the answer sends its client.
    fn redirect(&self, from: &Url) -> Result<Option<Url>, String> {
        match (self.status.as_u16(), &self.location) {
            (301 | 302 | 303 | 307 | 308, Some(location)) => {
                let to = from.join(location);
                to.map(Some).map_err(|err| format!("failed to parse Location header \"{location}\": {err}"))
            }
            _ => Ok(None),
        }
    }
}

/// Does what a probe or hook asks for.
pub(crate) async fn get(
    network: Network<'_>,
    pod_ip: IpAddr,
    container: &Container,
    action: &HTTPGetAction,
    timeout: Duration,
) -> Result<HttpAnswer, String> {
    let mut url = url_of(action, pod_ip, port_number(&action.port, container)?)?;
    let failed = |url: &Url, why: &str| format!("Get \"{}\": {why}", shown(url));
    let late = failed(&url, "context deadline exceeded (Client.Timeout exceeded while awaiting headers)");
    let exchanges = async {
        let first = url.clone();
        let mut keeps_host = true;
        for redirects in 0..=REDIRECTS_MAX {
            let step = Step { action, url: &url, keeps_host };
            let answer = once(network, step, timeout).await.map_err(|why| failed(&url, &why))?;
            match answer.redirect(&url).map_err(|why| failed(&url, &why))? {
                Some(next) if next.host() == first.host() => {
                    // A `Host` of the probe's own is for the server that it names, not for another one.
                    keeps_host &= answer.location.as_deref().is_some_and(|location| Url::parse(location).is_err());
                    url = next;
                }
                _ => return Ok(HttpAnswer { is_redirected: redirects > 0, ..answer }),
            }
        }
        Err(failed(&url, "stopped after 10 redirects"))
    };
    tokio::time::timeout(timeout, exchanges).await.unwrap_or(Err(late))
}

fn url_of(action: &HTTPGetAction, pod_ip: IpAddr, port: u16) -> Result<Url, String> {
    let host = action.host.clone().filter(|host| !host.is_empty()).unwrap_or_else(|| pod_ip.to_string());
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let path = action.path.as_deref().unwrap_or_default();
    let slash = if path.starts_with('/') { "" } else { "/" };
    let scheme = if action.scheme.as_deref() == Some("HTTPS") { "https" } else { "http" };
    let text = format!("{scheme}://{host}:{port}{slash}{path}");
    Url::parse(&text).map_err(|err| format!("parse \"{text}\": {err}"))
}

/// `host:port`, also where the port is the scheme's own.
fn authority(url: &Url) -> String {
    format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default())
}

fn path_and_query(url: &Url) -> &str {
    &url[url::Position::BeforePath..url::Position::AfterQuery]
}

fn shown(url: &Url) -> String {
    format!("{}://{}{}", url.scheme(), authority(url), path_and_query(url))
}

/// One request of a probe: the first, or one after a redirect.
struct Step<'a> {
    action: &'a HTTPGetAction,
    url: &'a Url,
    /// True if the probe's own `Host` header still applies.
    keeps_host: bool,
}

async fn once(
    network: Network<'_>,
    Step { action, url, keeps_host }: Step<'_>,
    timeout: Duration,
) -> Result<HttpAnswer, String> {
    let host = url.host_str().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    let port =
        url.port_or_known_default().ok_or_else(|| format!("unsupported protocol scheme \"{}\"", url.scheme()))?;
    let request = request(action, url, keeps_host)?;
    let stream = connect(network, host, port, timeout).await?;
    let answer = match url.scheme() {
        "https" => exchange_with(secured(stream, host).await.map_err(|err| err.to_string())?, request, read).await,
        _ => exchange_with(stream, request, read).await,
    };
    answer.map_err(|err| Chain(&err).to_string())
}

/// The server's certificate is not checked, as by a kubelet: a probe asks whether somebody answers.
async fn secured(stream: Stream, host: &str) -> io::Result<TlsStream<Stream>> {
    let config = dhow_pki::pinned_client_config(&["http/1.1"]).map_err(io::Error::other)?;
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

/// Reads the status, the redirect target and the start of the body.
async fn read(response: http::Response<Incoming>) -> HttpAnswer {
    let (head, mut content) = response.into_parts();
    let mut body = Vec::new();
    while let Some(Ok(frame)) = content.frame().await {
        body.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
        if body.len() > BODY_BYTES_MAX {
            body.truncate(BODY_BYTES_MAX);
            break;
        }
    }
    let location = head.headers.get(header::LOCATION).and_then(|value| value.to_str().ok()).map(str::to_owned);
    HttpAnswer { status: head.status, body, is_redirected: false, location }
}

fn request(action: &HTTPGetAction, url: &Url, keeps_host: bool) -> Result<http::Request<Empty<Bytes>>, String> {
    let mut request = http::Request::get(path_and_query(url));
    let given: Vec<_> = action.http_headers.iter().flatten().collect();
    for header in &given {
        let is_host = header.name.eq_ignore_ascii_case("host");
        let no_accept = header.name.eq_ignore_ascii_case("accept") && header.value.is_empty();
        if (keeps_host || !is_host) && !no_accept {
            request = request.header(header.name.as_str(), header.value.as_bytes());
        }
    }
    let defaults = [
        (header::HOST, authority(url)),
        (header::USER_AGENT, "kube-probe/1.37".to_owned()),
        (header::ACCEPT, "*/*".to_owned()),
    ];
    for (name, value) in defaults {
        let is_given = given.iter().any(|header| header.name.eq_ignore_ascii_case(name.as_str()));
        if !is_given || (name == header::HOST && !keeps_host) {
            request = request.header(name, value);
        }
    }
    request.body(Empty::new()).map_err(|err| format!("the probe's request is malformed: {err}"))
}
