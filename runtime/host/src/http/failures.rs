//! Reports how outgoing requests end, and logs why one failed. Many languages reduce every reason to one "network error".
//!
//! A line names only the origin: user names, paths and query strings often carry credentials.

use std::error::Error as _;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use dhow_health::work;
use http::{Request, StatusCode, Uri};
use parking_lot::Mutex;
use wasmtime_wasi_http::Error;

use crate::cluster_api::ApiFailure;
use crate::tls::explain_tls;

/// Maximum lines of one container per [`WINDOW`]. Further failures are counted, and the next line reports the count.
const LINES_MAX: u32 = 10;
const WINDOW: Duration = Duration::from_secs(10);
/// Maximum length of a line, in which the guest chooses the host name. Longer lines are truncated.
const LINE_BYTES_MAX: usize = 600;

type Writer = Box<dyn Fn(&str) + Send + Sync>;
/// Gets `None` for a request that succeeded, and else a description.
type Observer = Box<dyn Fn(Option<String>) + Send + Sync>;

/// The failed requests of one container. Nothing is logged until it has a writer.
#[derive(Default)]
pub(crate) struct FailureLog {
    writer: OnceLock<(Writer, Observer)>,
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
    pub(crate) fn set_writer(&self, writer: Writer, observer: Observer) {
        self.writer.get_or_init(|| (writer, observer));
    }

    /// Whether a failure has been logged.
    pub(crate) fn is_used(&self) -> bool {
        self.rate.lock().window_began.is_some()
    }

    /// Reports a call through `dhow:kubernetes`, whose errors the guest gets in full.
    pub(super) fn report_api(&self, failure: Option<&ApiFailure>) {
        let failure = failure.filter(|failure| work::is_failed_call(failure.code));
        let describe = |failure: &ApiFailure| printable(work::failed_call("the Kubernetes API", &failure.message));
        self.writer.get().inspect(|(_, observe)| observe(failure.map(describe)));
    }

    pub(super) fn report(&self, origin: &Origin, result: Result<StatusCode, &Error>) {
        let Some((write, observe)) = self.writer.get() else { return };
        let error = match result {
            Ok(status) => {
                let has_failed = work::is_failed_call(status.as_u16());
                return observe(has_failed.then(|| line(origin, &format!("status {}", status.as_u16()), 0)));
            }
            Err(error) => error,
        };
        observe(Some(line(origin, &reason(error), 0)));
        // Whatever denies a request logs that itself, with the setting to change.
        if matches!(error, Error::HttpRequestDenied) {
            return;
        }
        let admitted = self.rate.lock().admit(Instant::now());
        if let Some(skipped) = admitted {
            write(&line(origin, &reason(error), skipped));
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

fn line(Origin(uri): &Origin, reason: &str, skipped: u32) -> String {
    let scheme = uri.scheme_str().unwrap_or("http");
    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
    let mut line = printable(work::failed_call(&format!("{scheme}://{host}{port}"), reason));
    if skipped > 0 {
        line.push_str(&format!(" ({skipped} earlier failures were not logged)"));
    }
    line
}

/// A reason may quote the server's certificate, or a name that the guest has chosen.
fn printable(mut line: String) -> String {
    line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
    line.retain(|c| !c.is_control());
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
        Error::HttpRequestDenied => "denied by the component's `allowed_outbound_hosts`; add the host there".to_owned(),
        Error::Connect(error) => error.to_string(),
        Error::Hyper(error) => match error.source() {
            Some(source) => format!("{error}: {}", explain_tls(source)),
            None => error.to_string(),
        },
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
            let line = line(&Origin(uri.parse().unwrap()), &reason(&error), skipped);
            assert_eq!(line, format!("an outgoing request to {expected}"));
            assert_eq!(work::callee(&line), Some("db"));
        }
        let long = Origin(format!("http://{}/", "a".repeat(5000)).parse().unwrap());
        assert_eq!(line(&long, "", 0).len(), LINE_BYTES_MAX);
    }

    #[test]
    fn failures_beyond_the_rate_are_counted() {
        let mut rate = Rate::default();
        let now = Instant::now();
        let admitted: Vec<u32> = (0..25).filter_map(|_| rate.admit(now)).collect();
        assert_eq!(admitted, [0; LINES_MAX as usize]);
        assert_eq!([rate.admit(now + WINDOW), rate.admit(now + WINDOW)], [Some(15), Some(0)]);
    }
}
