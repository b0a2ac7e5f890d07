//! Requests to a URL, each over a new connection, through the environment's proxy if one applies.

use crate::exchange::{BoxError, Stream, collect, send, set_host, to_origin_form};
use crate::{Error, Tls};
use bytes::Bytes;
use dhow_outbound::Proxies;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderValue, Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use rustls::pki_types::ServerName;
use std::pin::Pin;
use tokio_rustls::TlsConnector;

/// The transport that the caller expects. A URL with the other scheme is rejected, so a URL from an untrusted source
/// cannot turn TLS off.
#[derive(Clone, Debug)]
pub enum Transport {
    /// For `http://`.
    Plain,
    /// For `https://`.
    Tls(Tls),
}

type Connecting<'a> = Pin<Box<dyn Future<Output = Result<Box<dyn Stream>, Error>> + Send + 'a>>;

/// Sends a request to its absolute URL and reads a response body of at most `limit` bytes.
pub async fn fetch<B>(request: Request<B>, transport: &Transport, limit: usize) -> Result<Response<Bytes>, Error>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    fetch_with(request, transport, |response| collect(response, limit)).await?
}

/// Sends a request to its absolute URL and passes the response to `read`.
pub async fn fetch_with<B, F: Future>(
    request: Request<B>,
    transport: &Transport,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<F::Output, Error>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let (parts, body) = request.into_parts();
    let mut head = Request::from_parts(parts, ());
    let stream = connect_erased(&mut head, transport).await?;
    send(stream, head.map(|()| body), read).await
}

/// Keeps the code for proxies and TLS out of the callers' crates.
fn connect_erased<'a>(head: &'a mut Request<()>, transport: &'a Transport) -> Connecting<'a> {
    Box::pin(connect(head, transport, Proxies::system()))
}

/// Opens a connection for a request, and rewrites the request for the peer at its other end.
async fn connect<B>(
    request: &mut Request<B>,
    transport: &Transport,
    proxies: &Proxies,
) -> Result<Box<dyn Stream>, Error> {
    let uri = request.uri().clone();
    let invalid = || Error::Url(uri.clone());
    let (tls, default_port) = match (uri.scheme_str(), transport) {
        (Some("http"), Transport::Plain) => (None, 80),
        (Some("https"), Transport::Tls(tls)) => (Some(tls.config().await?), 443),
        _ => return Err(invalid()),
    };
    let host = uri.host().ok_or_else(invalid)?.trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(default_port);
    let socket = match proxies.for_host(tls.is_some(), host, port) {
        // Many proxies allow `CONNECT` only to port 443, so plain requests go to the proxy with their absolute URL.
        Some(proxy) if tls.is_none() => {
            set_host(request);
            if let Some(credentials) = proxy.authorization().and_then(|text| HeaderValue::try_from(text).ok()) {
                request.headers_mut().insert(PROXY_AUTHORIZATION, credentials);
            }
            return Ok(Box::new(proxy.connect().await.map_err(Error::Connect)?));
        }
        Some(proxy) => proxy.tunnel(host, port).await,
        None => dhow_outbound::connect(host, port).await,
    };
    let socket = socket.map_err(Error::Connect)?;
    to_origin_form(request);
    let Some(config) = tls else { return Ok(Box::new(socket)) };
    let name = ServerName::try_from(host.to_owned()).map_err(|_| invalid())?;
    Ok(Box::new(TlsConnector::from(config).connect(name, socket).await.map_err(Error::Tls)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exchange::tests::{get, respond};
    use tokio::net::TcpListener;

    fn tls() -> Transport {
        let ca = dhow_pki::Ca::create("test", dhow_tasks::now()).unwrap();
        Transport::Tls(Tls::new(crate::Roots::Pem(ca.cert_pem().into())))
    }

    #[tokio::test]
    async fn requests_use_the_proxy_except_for_loopback() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxies = Proxies::read(|name| (name != "NO_PROXY").then(|| format!("http://u:p@{address}")));
        for (url, transport, line, has_credentials) in [
            ("http://a.test/b", Transport::Plain, "GET http://a.test/b HTTP/1.1", true),
            ("https://a.test/b", tls(), "CONNECT a.test:443 HTTP/1.1", true),
            (&format!("http://{address}/b"), Transport::Plain, "GET /b HTTP/1.1", false),
        ] {
            let client = async {
                let mut request = get(url);
                let stream = connect(&mut request, &transport, &proxies).await?;
                send(stream, request, |response| collect(response, 0)).await?
            };
            let server = async { respond(listener.accept().await.unwrap().0, "HTTP/1.1 200 OK\r\n\r\n").await };
            let both = tokio::time::timeout(std::time::Duration::from_secs(30), async { tokio::join!(client, server) });
            let (result, head) = both.await.unwrap();
            assert_eq!((head.lines().next(), head.contains("Basic dTpw")), (Some(line), has_credentials));
            // The listener speaks no TLS.
            assert!(matches!(
                (&transport, result),
                (Transport::Plain, Ok(_)) | (Transport::Tls(_), Err(Error::Tls(_)))
            ));
        }
    }

    #[tokio::test]
    async fn the_scheme_must_match_the_transport() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for (scheme, transport) in [("http", tls()), ("https", Transport::Plain), ("ftp", Transport::Plain)] {
            let result = connect(&mut get(&format!("{scheme}://{address}/")), &transport, &Proxies::default()).await;
            assert!(matches!(result, Err(Error::Url(_))), "{scheme}");
        }
    }
}
