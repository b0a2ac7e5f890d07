//! The HTTP proxy protocol: `CONNECT host:port`, or a request with an absolute URL.

use crate::{Refusal, Target};
use std::io;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// The longest head of a request.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// The end of a head.
const END: &[u8] = b"\r\n\r\n";

/// A request that was read as far as it matters here.
#[derive(Debug)]
pub(crate) struct Request {
    is_tunnel: bool,
    /// What the server gets first: the request itself, and what the client has sent behind it.
    pub(crate) first: Vec<u8>,
}

/// Reads the first request behind its first byte.
pub(crate) async fn greet(socket: &mut TcpStream, first: u8) -> io::Result<(Target, Request)> {
    let mut read = vec![first];
    let end = loop {
        if let Some(at) = read.windows(END.len()).position(|bytes| bytes == END) {
            break at;
        }
        if read.len() > HEAD_BYTES_MAX || socket.read_buf(&mut read).await? == 0 {
            return Err(io::Error::other("no request"));
        }
    };
    let rest = read.split_off(end + END.len());
    let head = std::str::from_utf8(&read[..end]).map_err(io::Error::other)?;
    match parse(head) {
        Some((target, Some(head))) => {
            Ok((target, Request { is_tunnel: false, first: [head.into_bytes(), rest].concat() }))
        }
        Some((target, None)) => Ok((target, Request { is_tunnel: true, first: rest })),
        None => {
            let why = "This is a proxy: configure it in your browser's settings, or pass it to `curl --proxy`.\n";
            tokio::io::AsyncWriteExt::write_all(socket, &response("400 Bad Request", why)).await?;
            Err(io::Error::other("a request for the proxy itself"))
        }
    }
}

impl Request {
    /// What the client hears before anything from the server.
    pub(crate) fn answer(&self, host: &str, refusal: Option<&Refusal>) -> Vec<u8> {
        match refusal {
            None if self.is_tunnel => b"HTTP/1.1 200 Connection established\r\n\r\n".to_vec(),
            None => Vec::new(),
            Some(Refusal::Denied) => response("403 Forbidden", &format!("{host}: denied\n")),
            Some(refusal) => response("502 Bad Gateway", &format!("{host}: {refusal}\n")),
        }
    }
}

fn response(status: &str, text: &str) -> Vec<u8> {
    let length = text.len();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{text}"
    )
    .into_bytes()
}

/// Where a request wants to go, and its head as the server there expects it; none for a tunnel.
fn parse(head: &str) -> Option<(Target, Option<String>)> {
    let mut lines = head.split("\r\n");
    let mut words = lines.next()?.split(' ');
    let method = words.next()?;
    let url = words.next()?;
    let version = words.next()?;
    if method == "CONNECT" {
        return Some((target(url, 443)?, None));
    }
    let rest = url.get(..7).filter(|scheme| scheme.eq_ignore_ascii_case("http://")).map(|_| &url[7..])?;
    let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let slash = if path.starts_with('/') { "" } else { "/" };
    let mut plain = format!("{method} {slash}{path} {version}\r\n");
    // The next request may be for another host: each has a connection of its own.
    let is_passed = |line: &&str| {
        let name = line.split(':').next().unwrap_or_default().to_ascii_lowercase();
        match name.as_str() {
            "proxy-authorization" => false,
            // The bytes after the head are relayed unchanged, so the headers that describe them still hold.
            "te" | "trailer" | "transfer-encoding" | "upgrade" => true,
            name => !dhow_http::HOP_BY_HOP.iter().any(|header| header == name),
        }
    };
    lines.filter(is_passed).for_each(|line| plain.extend([line, "\r\n"]));
    plain.push_str("Connection: close\r\n\r\n");
    Some((target(authority.rsplit('@').next()?, 80)?, Some(plain)))
}

fn target(authority: &str, default: u16) -> Option<Target> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']')?;
            (host, port.strip_prefix(':'))
        }
        None => match authority.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (authority, None),
        },
    };
    let port = port.map_or(Some(default), |port| port.parse().ok())?;
    (!host.is_empty()).then(|| Target { host: host.to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_say_where_they_go() {
        for (head, expected, sent) in [
            ("CONNECT web:8443 HTTP/1.1\r\nHost: web:8443", Some(("web", 8443)), None),
            ("CONNECT [fd00::1]:1 HTTP/1.1", Some(("fd00::1", 1)), None),
            (
                "GET http://web/a?b HTTP/1.1\r\nHost: web\r\nProxy-Connection: Keep-Alive\r\nAccept: */*",
                Some(("web", 80)),
                Some("GET /a?b HTTP/1.1\r\nHost: web\r\nAccept: */*\r\nConnection: close\r\n\r\n"),
            ),
            (
                "GET HTTP://u:p@web.shop:81 HTTP/1.1",
                Some(("web.shop", 81)),
                Some("GET / HTTP/1.1\r\nConnection: close\r\n\r\n"),
            ),
            ("GET http://web?b HTTP/1.0", Some(("web", 80)), Some("GET /?b HTTP/1.0\r\nConnection: close\r\n\r\n")),
            ("GET / HTTP/1.1\r\nHost: web", None, None),
            ("GET https://web/ HTTP/1.1", None, None),
            ("GET http:/// HTTP/1.1", None, None),
            ("GET http://web:x/ HTTP/1.1", None, None),
            ("CONNECT", None, None),
            ("", None, None),
            ("ä ööööööö ü", None, None),
        ] {
            let found = parse(head);
            let target = found.as_ref().map(|(target, _)| (target.host.as_str(), target.port));
            assert_eq!((target, found.as_ref().and_then(|(_, head)| head.as_deref())), (expected, sent), "{head}");
        }
    }
}
