//! Counts API requests, under the names and labels of the Kubernetes API server.

use dhow_gate::{RequestInfo, Target, Verb};
use dhow_metrics::{Histogram, Labels, Page};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

/// In seconds. The objectives of kube-prometheus use the bounds 1, 5 and 30.
const DURATION_BOUNDS: [f64; 11] = [0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0];

/// In seconds, from expired to a year.
const LIFETIME_BOUNDS: [f64; 9] =
    [0.0, 3600.0, 21_600.0, 86_400.0, 345_600.0, 604_800.0, 2_592_000.0, 7_776_000.0, 31_104_000.0];

/// Maximum kinds of requests that are told apart. Further ones are counted by their verb alone.
const KINDS_MAX: usize = 2_048;

/// The labels of a request, but for its status code.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RequestKind {
    verb: &'static str,
    /// `group/version/resource/subresource`, or empty.
    resource: String,
    scope: &'static str,
}

impl RequestKind {
    pub(crate) fn of(info: &RequestInfo) -> RequestKind {
        let verb = match (info.verb, info.method.as_str()) {
            (Verb::Watch, _) => "WATCH",
            (Verb::List, _) => "LIST",
            (_, "get" | "head") => "GET",
            (_, "post") => "POST",
            (_, "put") => "PUT",
            (_, "patch") => "PATCH",
            (_, "delete") => "DELETE",
            _ => "other",
        };
        let Target::Resource(target) = &info.target else { return RequestKind { verb, ..RequestKind::default() } };
        let is_stream = matches!(target.subresource.as_str(), "attach" | "exec" | "log" | "portforward" | "proxy");
        let scope = match (target.name.is_empty() && info.verb != Verb::Create, target.namespace.is_empty()) {
            (false, _) => "resource",
            (true, false) => "namespace",
            (true, true) => "cluster",
        };
        let resource = [&*target.group, &*target.version, &*target.resource, &*target.subresource].join("/");
        RequestKind { verb: if is_stream { "CONNECT" } else { verb }, resource, scope }
    }

    fn verb_only(&self) -> RequestKind {
        RequestKind { verb: self.verb, ..RequestKind::default() }
    }

    /// Whether this status code means that the server shed load or gave up. An eviction gets 429 from a disruption budget.
    fn is_terminated_by(&self, code: u16) -> bool {
        code == 504 || (code == 429 && !self.resource.ends_with("/eviction"))
    }

    fn labels(&self) -> Labels {
        let mut parts = self.resource.split('/').map(str::to_owned);
        let resource =
            ["group", "version", "resource", "subresource"].map(|name| (name, parts.next().unwrap_or_default()));
        let own = [("component", "apiserver"), ("verb", self.verb), ("scope", self.scope)];
        own.map(|(name, value)| (name, value.to_owned())).into_iter().chain(resource).collect()
    }
}

/// The counts of one control node.
pub(crate) struct Requests(Mutex<Counts>);

struct Counts {
    /// For each kind: the number of responses by status code, and their durations.
    kinds: HashMap<RequestKind, (BTreeMap<u16, u64>, Histogram)>,
    certificate_lifetimes: Histogram,
}

impl Default for Requests {
    fn default() -> Self {
        Self(Mutex::new(Counts { kinds: HashMap::new(), certificate_lifetimes: Histogram::new(&LIFETIME_BOUNDS) }))
    }
}

impl Requests {
    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock()
    }

    /// Counts a response. Only a resource that is served becomes a label, so that no caller can invent series.
    pub(crate) fn count(&self, kind: RequestKind, is_served: bool, code: u16, took: Duration) {
        let kinds = &mut self.lock().kinds;
        let is_kept = is_served && (kinds.len() < KINDS_MAX || kinds.contains_key(&kind));
        let kind = if is_kept { kind } else { kind.verb_only() };
        let (codes, durations) =
            kinds.entry(kind).or_insert_with(|| (BTreeMap::new(), Histogram::new(&DURATION_BOUNDS)));
        *codes.entry(code).or_default() += 1;
        durations.observe(took.as_secs_f64());
    }

    /// Counts a connection with a client certificate.
    pub(crate) fn count_certificate(&self, left_ms: u64) {
        self.lock().certificate_lifetimes.observe(left_ms as f64 / 1000.0);
    }

    pub(crate) fn add_to(&self, page: &mut Page) {
        let counts = self.lock();
        let mut totals = Vec::new();
        let mut terminations = Vec::new();
        let mut durations = Vec::new();
        for (kind, (codes, histogram)) in &counts.kinds {
            let with_code = |code: &u16| [kind.labels(), vec![("code", code.to_string())]].concat();
            let series = |(code, count): (&u16, &u64)| (with_code(code), *count as f64);
            totals.extend(codes.iter().map(series));
            // The status code of a stream can be a Pod's.
            if kind.verb != "CONNECT" {
                terminations.extend(codes.iter().filter(|(code, _)| kind.is_terminated_by(**code)).map(series));
            }
            if !matches!(kind.verb, "WATCH" | "CONNECT") {
                durations.push((kind.labels(), histogram.clone()));
            }
        }
        page.counter("apiserver_request", "API requests by verb, resource and status code", totals);
        page.counter("apiserver_request_terminations", "API requests ended by overload or a timeout", terminations);
        page.histogram("apiserver_request_sli_duration_seconds", "Time until the start of the response", durations);
        let lifetimes = vec![(Labels::new(), counts.certificate_lifetimes.clone())];
        let help = "Remaining lifetime of the certificates that clients connect with";
        page.histogram("apiserver_client_certificate_expiration_seconds", help, lifetimes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_overload_and_timeouts_are_terminations() {
        for (verb, resource, code, is_terminated) in [
            ("LIST", "/v1/pods/", 429, true),
            ("LIST", "/v1/pods/", 504, true),
            ("LIST", "/v1/pods/", 503, false),
            ("POST", "/v1/pods/eviction", 429, false),
            ("CONNECT", "/v1/pods/proxy", 504, false),
        ] {
            let requests = Requests::default();
            let mut page = Page::default();
            requests.count(RequestKind { verb, resource: resource.to_owned(), scope: "" }, true, code, Duration::ZERO);
            requests.add_to(&mut page);
            let is_counted = page.text().unwrap().contains("apiserver_request_terminations_total{");
            assert_eq!(is_counted, is_terminated, "{verb} {resource} {code}");
        }
    }
}
