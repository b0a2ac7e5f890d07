//! Logs why an outgoing request failed. Many languages reduce every reason to one "network error".
//!
//! A line names only the origin: user names, paths and query strings often carry credentials.

use std::error::Error as _;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use http::{Request, Uri};
use parking_lot::Mutex;
use wasmtime_wasi_http::Error;

/// Maximum lines of one container per [`WINDOW`]. Further failures are counted, and the next line reports the count.
const LINES_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum length of a line, in which the guest chooses the host name. Longer lines are truncated.
const LINE_BYTES_MAX: usize = 600;

type Writer = Box<dyn Fn(&str) + Send + Sync>;

/// The failed requests of one container. Nothing is logged until it has a writer.
#[derive(Default)]
pub(crate) struct FailureLog {
    writer: OnceLock<Writer>,
    rate: Mutex<Rate>,
}

/// The destination of a request, kept while the request is in flight.
pub(super) struct Origin(Uri);

impl Origin {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        Self(request.uri().clone())
    }
}

impl FailureLog {
    pub(crate) fn set_writer(&self, writer: Writer) {
        self.writer.get_or_init(|| writer);
    }

    /// Whether a failure has been logged.
    pub(crate) fn is_used(&self) -> bool {
        self.rate.lock().window_began.is_some()
    }

    pub(super) fn log(&self, origin: &Origin, error: &Error) {
        // Whatever denies a request logs that itself, with the setting to change.
        let Some(write) = self.writer.get().filter(|_| !matches!(error, Error::HttpRequestDenied)) else { return };
        let admitted = self.rate.lock().admit(Instant::now());
        if let Some(skipped) = admitted {
            write(&line(origin, error, skipped));
        }
    }
}

#[derive(Default)]
struct Rate {
    window_began: Option<Instant>,
    lines: u32,
    skipped: u32,
}

impl Rate {
    /// If a line may be written now, returns the number of failures that were skipped before it.
    fn admit(&mut self, now: Instant) -> Option<u32> {
        if self.window_began.is_none_or(|began| now.saturating_duration_since(began) >= WINDOW) {
            (self.window_began, self.lines) = (Some(now), 0);
        }
        if self.lines == LINES_MAX {
            self.skipped = self.skipped.saturating_add(1);
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}

fn line(Origin(uri): &Origin, error: &Error, skipped: u32) -> String {
    let (scheme, host) = (uri.scheme_str().unwrap_or("http"), uri.host().unwrap_or_default());
    let port = uri.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
    let mut line = format!("an outgoing request to {scheme}://{host}{port} failed: {}", reason(error));
    line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
    // The reason may quote the server's certificate.
    line.retain(|c| !c.is_control());
    if skipped > 0 {
        line.push_str(&format!(" ({skipped} earlier failures were not logged)"));
    }
    line
}

fn reason(error: &Error) -> String {
    match error {
        Error::DnsError { rcode: Some(rcode), .. } if rcode == "NXDOMAIN" => "no such host".to_owned(),
        Error::ConnectionRefused => {
            "connection refused: nothing listens on that port, or the Service has no ready endpoints".to_owned()
        }
        Error::DestinationIpProhibited => {
            "denied by a network policy, or the address is closed to Pods (loopback, link-local)".to_owned()
        }
        Error::Hyper(error) => error.source().map_or_else(|| error.to_string(), |source| format!("{error}: {source}")),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_origin_and_the_reason_but_no_credentials() {
        let unknown = || Error::DnsError { rcode: Some("NXDOMAIN".to_owned()), info_code: None };
        let tls = Error::Tls(std::io::Error::other("bad\ncertificate"));
        for (uri, error, skipped, expected) in [
            ("https://me:secret@db:8443/secret?key=secret", unknown(), 0, "https://db:8443 failed: no such host"),
            ("https://db/", tls, 0, "https://db failed: TLS error: badcertificate"),
            ("http://db/", unknown(), 3, "http://db failed: no such host (3 earlier failures were not logged)"),
        ] {
            let line = line(&Origin(uri.parse().unwrap()), &error, skipped);
            assert_eq!(line, format!("an outgoing request to {expected}"));
        }
        let long = Origin(format!("http://{}/", "a".repeat(5000)).parse().unwrap());
        assert_eq!(line(&long, &unknown(), 0).len(), LINE_BYTES_MAX);
    }

    #[test]
    fn failures_beyond_the_rate_are_counted() {
        let (mut rate, now) = (Rate::default(), Instant::now());
        let admitted: Vec<u32> = (0..25).filter_map(|_| rate.admit(now)).collect();
        assert_eq!(admitted, [0; LINES_MAX as usize]);
        assert_eq!([rate.admit(now + WINDOW), rate.admit(now + WINDOW)], [Some(15), Some(0)]);
    }
}
