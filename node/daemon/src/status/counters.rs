//! Counts what the agent does, for its metrics: evictions, Pod starts and probes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dhow_agent::{ProbeKind, ProbeOutcome};
use dhow_ingress::ErrorCounts;
use dhow_metrics::{Histogram, Labels, Page, plain};
use dhow_types::Time;
use parking_lot::Mutex;

/// In seconds. Most Pods start in milliseconds; one whose image is pulled and compiled can take minutes.
const START_BOUNDS: [f64; 11] = [0.01, 0.05, 0.1, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 300.0];

/// The counters of one agent.
pub(crate) struct Counters(Mutex<Values>);

struct Values {
    /// By signal.
    evictions: BTreeMap<&'static str, u64>,
    pod_starts: Histogram,
    /// By kind and success.
    probes: BTreeMap<(ProbeKind, bool), u64>,
    certificate_end: Option<Time>,
    renewal_failures: u64,
    proxy_errors: Arc<ErrorCounts>,
    clock_offset_ms: Option<i64>,
}

impl Default for Counters {
    fn default() -> Self {
        // A series that appears with its first eviction would have no rate, and that eviction would raise no alert.
        let evictions = dhow_agent::eviction::SIGNALS.map(|signal| (signal, 0)).into();
        Self(Mutex::new(Values {
            evictions,
            pod_starts: Histogram::new(&START_BOUNDS),
            probes: BTreeMap::new(),
            certificate_end: None,
            renewal_failures: 0,
            proxy_errors: Arc::default(),
            clock_offset_ms: None,
        }))
    }
}

impl Counters {
    pub(crate) fn proxy_errors(&self) -> Arc<ErrorCounts> {
        self.0.lock().proxy_errors.clone()
    }

    pub(crate) fn count_eviction(&self, signal: &'static str) {
        *self.0.lock().evictions.entry(signal).or_default() += 1;
    }

    pub(crate) fn count_pod_start(&self, took: Duration) {
        self.0.lock().pod_starts.observe(took.as_secs_f64());
    }

    pub(crate) fn count_probe(&self, kind: ProbeKind, outcome: &ProbeOutcome) {
        *self.0.lock().probes.entry((kind, !matches!(outcome, ProbeOutcome::Failure(_)))).or_default() += 1;
    }

    pub(crate) fn set_certificate_end(&self, end: Time) {
        self.0.lock().certificate_end = Some(end);
    }

    pub(crate) fn count_renewal_failure(&self) {
        self.0.lock().renewal_failures += 1;
    }

    pub(crate) fn set_clock_offset(&self, offset_ms: i64) {
        self.0.lock().clock_offset_ms = Some(offset_ms);
    }

    /// Adds the families of `/metrics`.
    pub(crate) fn add_to(&self, page: &mut Page, now: Time) {
        let values = self.0.lock();
        let by_signal = |(signal, count): (&&str, &u64)| (vec![("eviction_signal", signal.to_string())], *count as f64);
        // Not a counter, whose name would get a suffix that the kubelet's lacks.
        let evictions = values.evictions.iter().map(by_signal).collect();
        page.gauge("kubelet_evictions", "Cumulative number of Pod evictions by eviction signal", evictions);
        let starts = vec![(Labels::new(), values.pod_starts.clone())];
        let help = "Time from the set-up of a Pod until its first container runs";
        page.histogram("kubelet_pod_start_duration_seconds", help, starts);
        let left = plain(values.certificate_end.map(|end| (end.as_ms() - now.as_ms()) as f64 / 1000.0));
        page.gauge("kubelet_certificate_manager_client_ttl_seconds", "Time until the node's certificate expires", left);
        page.gauge(
            "kubelet_certificate_manager_client_expiration_renew_errors",
            "Cumulative number of failed renewals of the node's certificate",
            plain(Some(values.renewal_failures as f64)),
        );
        let offset = plain(values.clock_offset_ms.map(|ms| ms as f64 / 1000.0));
        page.gauge(
            "dhow_node_clock_offset_seconds",
            "How far this node's clock is ahead of its control node's",
            offset,
        );
    }

    /// `/metrics/probes`
    pub(crate) fn probes(&self) -> Result<String, fmt::Error> {
        let series = |(&(kind, is_success), &count): (&(ProbeKind, bool), &u64)| {
            let result = if is_success { "successful" } else { "failed" };
            (vec![("probe_type", kind.title().to_owned()), ("result", result.to_owned())], count as f64)
        };
        let mut page = Page::default();
        let values = self.0.lock().probes.iter().map(series).collect();
        page.counter("prober_probe", "Cumulative number of probes by type and result", values);
        page.text()
    }
}

/// `/metrics/slis`: the agent's `/healthz` has one check, which passes whenever it responds.
pub(crate) fn health_checks() -> Result<String, fmt::Error> {
    let mut page = Page::default();
    let labels = vec![("name", "ping".to_owned()), ("type", "healthz".to_owned())];
    page.gauge("kubernetes_healthcheck", "The result of a health check", vec![(labels, 1.0)]);
    page.text()
}
