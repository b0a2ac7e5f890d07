//! Hop-by-hop headers, and the `X-Forwarded-*` headers that describe the client.

use dhow_http::HOP_BY_HOP;
use http::{HeaderMap, HeaderName, HeaderValue, header};

static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// What endpoints are told of a client; made once for its connection.
#[derive(Clone, Debug)]
pub(crate) struct Forwarded {
    pub(crate) address: HeaderValue,
    pub(crate) port: HeaderValue,
    /// The port for a host without one. It differs where a Service or a router maps port 80 or 443 to the listener's.
    pub(crate) default_port: Option<HeaderValue>,
    pub(crate) scheme: HeaderValue,
}

impl Forwarded {
    /// Says it. What the client says of itself does not count: anybody could.
    pub(crate) fn tell(&self, headers: &mut HeaderMap, host: HeaderValue) {
        let names_port = || host.as_bytes().iter().rfind(|byte| !byte.is_ascii_digit()) == Some(&b':');
        let port = self.default_port.as_ref().filter(|_| !names_port()).unwrap_or(&self.port);
        headers.insert(&FORWARDED_FOR, self.address.clone());
        headers.insert(&FORWARDED_HOST, host);
        headers.insert(&FORWARDED_PORT, port.clone());
        headers.insert(&FORWARDED_PROTO, self.scheme.clone());
        headers.insert(&REAL_IP, self.address.clone());
        headers.remove(header::FORWARDED);
    }
}

/// Joins the cookies that an HTTP/2 client sends in separate fields. HTTP/1 servers read only one line (RFC 9113, 8.2.3).
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(header::COOKIE).iter().nth(1).is_some() {
        let all: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&all.join(&b"; "[..])) {
            headers.insert(header::COOKIE, joined);
        }
    }
}

/// Takes away what is for the connection that a message came by. Gives the protocol that it asks to change to.
pub(crate) fn strip(headers: &mut HeaderMap) -> Option<HeaderValue> {
    let mut upgrade = None;
    // There may be several lines of it.
    let lines: Vec<HeaderValue> = headers.get_all(header::CONNECTION).iter().cloned().collect();
    if !lines.is_empty() {
        headers.remove(header::CONNECTION);
        for name in lines.iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii) {
            if name.eq_ignore_ascii_case(b"upgrade") {
                upgrade = headers.remove(header::UPGRADE);
            } else if !name.eq_ignore_ascii_case(b"close")
                && !name.eq_ignore_ascii_case(b"keep-alive")
                && let Ok(name) = HeaderName::from_bytes(name)
            {
                headers.remove(name);
            }
        }
    }
    // Trailers are forwarded, and so are the headers that negotiate them.
    for name in HOP_BY_HOP.iter().filter(|name| **name != header::TE && **name != header::TRAILER) {
        headers.remove(name);
    }
    if headers.get(header::TE).is_some_and(|te| te != "trailers") {
        headers.remove(header::TE);
    }
    upgrade
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separate_cookies_become_one_line() {
        let mut headers: HeaderMap =
            ["a=1", "b=2"].map(|one| (header::COOKIE, HeaderValue::from_static(one))).into_iter().collect();
        join_cookies(&mut headers);
        assert_eq!(headers.get_all(header::COOKIE).iter().collect::<Vec<_>>(), ["a=1; b=2"]);
    }

    #[test]
    fn what_is_for_one_connection_is_not_passed_on() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("connection", "keep-alive, X-Own "),
            ("connection", "Upgrade"),
            ("upgrade", "websocket"),
            ("x-own", "1"),
            ("keep-alive", "timeout=5"),
            ("te", "gzip"),
            ("transfer-encoding", "chunked"),
            ("x-other", "2"),
        ] {
            headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        assert_eq!(strip(&mut headers), Some(HeaderValue::from_static("websocket")));
        assert_eq!(headers.keys().collect::<Vec<_>>(), ["x-other"]);
    }
}
