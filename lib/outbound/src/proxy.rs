//! HTTP proxies, configured by `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` as for other programs.

use crate::connect::connect;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use std::io;
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// The time after which a direct TLS connection is joined by one through `HTTPS_PROXY`. The proxy is the second choice,
/// because it may have no route to the cluster or the local network.
pub const DIRECT_HEAD_START: Duration = Duration::from_secs(1);
/// The longest head of a proxy's answer.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// A proxy of HTTP.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    host: String,
    port: u16,
    /// `user:password`, for those that ask.
    credentials: Option<String>,
}

impl std::fmt::Debug for Proxy {
    /// Without the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Proxy({})", self.authority())
    }
}

/// An address that no proxy can have. It is not quoted: there may be a password in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a proxy address must have the form `http://HOST:PORT` or `http://USER:PASSWORD@HOST:PORT`")]
pub struct InvalidProxy;

impl Proxy {
    /// Reads `http://host:port`, or `host:port` alone.
    pub fn parse(address: &str) -> Result<Proxy, InvalidProxy> {
        let rest = match address.split_once("://") {
            Some(("http", rest)) => rest,
            Some(_) => return Err(InvalidProxy),
            None => address,
        };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (credentials, place) = match authority.rsplit_once('@') {
            Some((credentials, place)) => (Some(decode(credentials).ok_or(InvalidProxy)?), place),
            None => (None, authority),
        };
        let (host, port) = split_port(place);
        let port = port.map_or(Ok(80), str::parse).map_err(|_| InvalidProxy)?;
        if host.is_empty() || host.contains(char::is_whitespace) {
            return Err(InvalidProxy);
        }
        Ok(Proxy { host: host.to_owned(), port, credentials })
    }

    /// `host:port`, for people.
    pub fn authority(&self) -> String {
        join(&self.host, self.port)
    }

    /// The value of the header `Proxy-Authorization`, if the proxy is to be told who asks.
    pub fn authorization(&self) -> Option<String> {
        self.credentials.as_ref().map(|credentials| format!("Basic {}", STANDARD.encode(credentials)))
    }

    /// Connects to the proxy itself, which then takes requests that name their host.
    pub async fn connect(&self) -> io::Result<TcpStream> {
        let failed = |error: io::Error| {
            io::Error::new(error.kind(), format!("the proxy `{}` cannot be reached: {error}", self.authority()))
        };
        connect(&self.host, self.port).await.map_err(failed)
    }

    /// Connects to a host through the proxy (`CONNECT`).
    pub fn tunnel<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<TcpStream>> {
        Box::pin(async move {
            let stream = self.connect().await?;
            let target = join(host, port);
            let refused = |why| io::Error::other(format!("the proxy `{}` refuses `{target}`: {why}", self.authority()));
            tunnel(stream, &target, self.authorization()).await.map_err(refused)
        })
    }
}

/// Asks the proxy at the other end of `stream` for a tunnel to `target`, a host and port. The client must speak first in
/// the tunnel, as in TLS.
pub async fn tunnel<S>(stream: S, target: &str, authorization: Option<String>) -> io::Result<S>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let invalid = |error: hyper::Error| io::Error::other(format!("invalid HTTP response: {error}"));
    let mut request = Request::connect(target).header(HOST, target);
    if let Some(authorization) = authorization {
        request = request.header(PROXY_AUTHORIZATION, authorization);
    }
    let request = request.body(String::new()).map_err(io::Error::other)?;
    let mut builder = hyper::client::conn::http1::Builder::new();
    builder.max_buf_size(HEAD_BYTES_MAX).title_case_headers(true);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(invalid)?;
    let ask = async {
        let response = sender.send_request(request).await.map_err(invalid)?;
        let hint = match response.status() {
            status if status.is_success() => return hyper::upgrade::on(response).await.map_err(invalid),
            StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                "; check the user and password in `http://USER:PASSWORD@HOST:PORT`"
            }
            StatusCode::FORBIDDEN => "; the proxy must allow `CONNECT` to this host and port",
            _ => "",
        };
        Err(io::Error::other(format!("{}{hint}", response.status())))
    };
    // The request reports the connection's errors.
    let drive = async { Ok(connection.with_upgrades().await.ok()) };
    let (upgraded, _) = tokio::try_join!(ask, drive)?;
    match upgraded.downcast::<TokioIo<S>>() {
        Ok(parts) if parts.read_buf.is_empty() => Ok(parts.io.into_inner()),
        _ => Err(io::Error::other("invalid HTTP response: data follows it")),
    }
}

/// Which hosts are reached through which proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies {
    https: Option<Proxy>,
    http: Option<Proxy>,
    /// Hosts that are reached without one.
    except: Vec<Exception>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Exception {
    All,
    Network(IpNet),
    /// A domain, and whether it is itself meant beside the names in it.
    Domain {
        name: String,
        itself: bool,
        port: Option<u16>,
    },
}

static SYSTEM: LazyLock<Proxies> = LazyLock::new(|| {
    Proxies::read(|name| std::env::var(name).or_else(|_| std::env::var(name.to_ascii_lowercase())).ok())
});

impl Proxies {
    /// Those that this process's environment names.
    pub fn system() -> &'static Proxies {
        &SYSTEM
    }

    /// From the variables `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    pub fn read(variable: impl Fn(&str) -> Option<String>) -> Proxies {
        let proxy = |name: &str| {
            let address = variable(name).filter(|address| !address.is_empty())?;
            Proxy::parse(&address)
                .inspect_err(|error| tracing::warn!(variable = name, %error, "ignoring an invalid proxy setting"))
                .ok()
        };
        let except = variable("NO_PROXY").unwrap_or_default();
        let except = except.split([',', ' ']).filter_map(Exception::parse).collect();
        Proxies { https: proxy("HTTPS_PROXY"), http: proxy("HTTP_PROXY"), except }
    }

    /// The proxy for a host. This machine itself is always reached without one.
    pub fn for_host(&self, secure: bool, host: &str, port: u16) -> Option<&Proxy> {
        let ip = host.parse::<IpAddr>().ok();
        let is_here = host.eq_ignore_ascii_case("localhost") || ip.is_some_and(|ip| ip.is_loopback());
        let proxy = if secure { &self.https } else { &self.http };
        let direct = is_here || self.except.iter().any(|exception| exception.holds(host, ip, port));
        proxy.as_ref().filter(|_| !direct)
    }
}

impl Exception {
    fn parse(text: &str) -> Option<Exception> {
        let text = text.trim().to_ascii_lowercase();
        if text == "*" {
            return Some(Exception::All);
        }
        if text.contains('/') {
            return text.parse().ok().map(Exception::Network);
        }
        let (name, port) = split_port(&text);
        if let Ok(ip) = name.parse::<IpAddr>()
            && port.is_none()
        {
            return Some(Exception::Network(ip.into()));
        }
        let port = port.map(str::parse).transpose().ok()?;
        let within = name.strip_prefix("*.").or_else(|| name.strip_prefix('.'));
        let name = within.unwrap_or(name).to_owned();
        (!name.is_empty()).then_some(Exception::Domain { name, itself: within.is_none(), port })
    }

    fn holds(&self, host: &str, ip: Option<IpAddr>, to: u16) -> bool {
        match self {
            Exception::All => true,
            Exception::Network(network) => ip.is_some_and(|ip| network.contains(&ip)),
            Exception::Domain { name, itself, port } => {
                let host = host.trim_end_matches('.').to_ascii_lowercase();
                let within = host.strip_suffix(name.as_str()).is_some_and(|rest| rest.ends_with('.'));
                port.is_none_or(|port| port == to) && (within || (*itself && host == *name))
            }
        }
    }
}

/// `host:port`, `[::1]:port`, or either without a port.
fn split_port(text: &str) -> (&str, Option<&str>) {
    if let Some((host, rest)) = text.strip_prefix('[').and_then(|text| text.split_once(']')) {
        return (host, rest.strip_prefix(':'));
    }
    match text.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') => (host, Some(port)),
        _ => (text, None),
    }
}

fn join(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Takes the percent encoding from a part of an address.
fn decode(text: &str) -> Option<String> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let (byte, left) = match (first, after) {
            (b'%', [high, low, left @ ..]) => {
                (u8::from_str_radix(std::str::from_utf8(&[*high, *low]).ok()?, 16).ok()?, left)
            }
            _ => (*first, after),
        };
        bytes.push(byte);
        rest = left;
    }
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        for (address, expected) in [
            ("http://proxy:3128", Ok(("proxy:3128", None))),
            ("http://proxy:3128/", Ok(("proxy:3128", None))),
            ("proxy:3128", Ok(("proxy:3128", None))),
            ("proxy", Ok(("proxy:80", None))),
            ("http://[fd00::1]:3128", Ok(("[fd00::1]:3128", None))),
            ("http://u:p%40ss@proxy:1", Ok(("proxy:1", Some("u:p@ss")))),
            ("socks5://proxy:1080", Err(InvalidProxy)),
            ("http://", Err(InvalidProxy)),
            ("http://proxy:x", Err(InvalidProxy)),
        ] {
            let read = Proxy::parse(address).map(|proxy| (proxy.authority(), proxy.credentials));
            let expected = expected.map(|(authority, who)| (authority.to_owned(), who.map(str::to_owned)));
            assert_eq!(read, expected, "{address}");
        }
        assert!(!format!("{:?}", Proxy::parse("http://u:secret@proxy:1")).contains("secret"));
    }

    #[test]
    fn exceptions_hold_as_for_programs_in_go() {
        let of = |except: &str| {
            Proxies::read(|name| match name {
                "NO_PROXY" => Some(except.to_owned()),
                "HTTPS_PROXY" => Some("secure:1".to_owned()),
                _ => None,
            })
        };
        for (except, host, proxied) in [
            ("", "a.example", true),
            ("", "localhost", false),
            ("", "127.0.0.9", false),
            ("*", "a.example", false),
            ("x, a.example", "a.example", false),
            ("a.example", "B.A.example", false),
            ("a.example", "ba.example", true),
            (".a.example", "a.example", true),
            (".a.example", "b.a.example", false),
            ("*.a.example", "b.a.example", false),
            ("a.example:443", "a.example", false),
            ("a.example:444", "a.example", true),
            ("10.0.0.0/8", "10.1.2.3", false),
            ("10.0.0.0/8", "11.1.2.3", true),
            ("10.1.2.3", "10.1.2.3", false),
            ("fd00::/8", "fd12::1", false),
            ("10.0.0.0/8", "a.example", true),
        ] {
            assert_eq!(of(except).for_host(true, host, 443).is_some(), proxied, "{except}: {host}");
        }
        assert_eq!(of("").for_host(false, "a.example", 80), None, "that is another variable");
    }

    #[tokio::test]
    async fn a_proxy_that_refuses_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let place = listener.local_addr().unwrap();
        let proxy = Proxy::parse(&format!("http://u:p@{place}")).unwrap();
        for (answer, part) in [
            ("HTTP/1.1 200 Connection established\r\n\r\n", None),
            ("HTTP/1.1 403 No\r\nContent-Length: 9\r\n\r\n<html>", Some("`registry.example:443`: 403 Forbidden")),
            ("HTTP/1.0 407 Who\r\n\r\n<html>", Some("http://USER:PASSWORD@HOST:PORT")),
            ("HTTP/1.1 200 OK\r\n\r\n<html>", Some("data follows it")),
            ("SSH-2.0\r\n", Some("invalid HTTP response")),
            ("", Some("invalid HTTP response")),
        ] {
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    stream.read_buf(&mut request).await.unwrap();
                }
                stream.write_all(answer.as_bytes()).await.unwrap();
                String::from_utf8(request).unwrap()
            };
            let (made, request) = tokio::join!(proxy.tunnel("registry.example", 443), serve);
            assert!(request.starts_with("CONNECT registry.example:443 HTTP/1.1\r\n"), "{request}");
            assert!(request.contains("Proxy-Authorization: Basic dTpw\r\n"), "{request}");
            match (made, part) {
                (Ok(_), None) => {}
                (Err(error), Some(part)) => assert!(error.to_string().contains(part), "{error}"),
                (made, _) => panic!("{answer}: {made:?}"),
            }
        }
        drop(listener);
        let gone = proxy.tunnel("registry.example", 443).await.unwrap_err().to_string();
        assert!(gone.contains(&format!("the proxy `{place}` cannot be reached")), "{gone}");
    }
}
