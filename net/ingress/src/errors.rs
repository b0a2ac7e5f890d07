//! Counts the errors that the proxy produces itself, and their share of recent requests. Most of them reach no Pod.

use bytes::Bytes;
use dhow_health::work::{EXPIRY_MS, Judge, Outcomes, is_failure};
use dhow_mesh::ServiceId;
use dhow_routes::ObjectName;
use dhow_types::Time;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Maximum counters of one namespace. A new one replaces the namespace's least recent one.
const COUNTERS_MAX: usize = 1024;
/// A counter is dropped after an hour without an error, or sooner if its route has no Service, as after their deletion.
const IDLE_MS_MAX: u64 = 3_600_000;
const ORPHAN_MS_MAX: u64 = 90_000;
const SAMPLE_MS: u64 = 5_000;

/// The labels of a counter. None of them comes from a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProxyError {
    /// The Ingress or route, if one matched.
    pub route: Option<ObjectName>,
    /// The Service, if one was chosen.
    pub service: Option<ServiceId>,
    /// The HTTP status, or `None` for a connection that was reset.
    pub status: Option<u16>,
    /// The text of the response.
    pub reason: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorReading {
    pub error: ProxyError,
    pub count: u64,
    /// The time of the last error, by the clock of the switch.
    pub last: Time,
    /// The recent requests with this error, and those that were passed on. `None` if it is old or blames the client.
    pub recent: Option<Outcomes>,
}

/// The counters of one proxy.
#[derive(Debug, Default)]
pub struct ErrorCounts {
    by_namespace: Mutex<BTreeMap<Option<Arc<str>>, Counters>>,
    /// Whether any counter has a [`Window`]. If not, a successful request takes no lock.
    has_windows: AtomicBool,
}

type Counters = BTreeMap<ProxyError, Counter>;

#[derive(Debug, Default)]
struct Counter {
    count: u64,
    last: Time,
    window: Option<Window>,
}

/// Recent work, in the sense that it has for a Pod.
#[derive(Clone, Debug, Default)]
struct Window {
    earlier: Judge,
    sample: Outcomes,
    begun: Time,
}

impl ErrorCounts {
    pub fn read(&self) -> Vec<ErrorReading> {
        let reading = |(error, counter): (&ProxyError, &Counter)| {
            let recent = counter.window.clone().map(Window::into_recent);
            ErrorReading { error: error.clone(), count: counter.count, last: counter.last, recent }
        };
        self.by_namespace.lock().values().flatten().map(reading).collect()
    }

    pub(crate) fn count(&self, error: ProxyError, now: Time) {
        let mut all = self.by_namespace.lock();
        let counters = all.entry(error.route.as_ref().map(|route| route.namespace.clone())).or_default();
        if counters.len() == COUNTERS_MAX
            && !counters.contains_key(&error)
            && let Some(oldest) = counters.iter().min_by_key(|(_, counter)| counter.last).map(|(key, _)| key.clone())
        {
            counters.remove(&oldest);
        }
        let is_fault = error.status.is_none_or(is_failure);
        let counter = counters.entry(error).or_default();
        (counter.count, counter.last) = (counter.count + 1, now);
        if is_fault {
            counter.window.get_or_insert_default().sample_at(now).failed += 1;
            self.has_windows.store(true, Ordering::Relaxed);
        }
    }

    /// Counts a request or a connection that a route has passed to a Service.
    pub(crate) fn count_passed(&self, route: &ObjectName, service: &ServiceId, now: impl FnOnce() -> Time) {
        if !self.has_windows.load(Ordering::Relaxed) {
            return;
        }
        let first = ProxyError { route: Some(route.clone()), service: None, status: None, reason: Bytes::new() };
        let namespace = Some(route.namespace.clone());
        let now = now();
        let mut all = self.by_namespace.lock();
        let Some(counters) = all.get_mut(&namespace) else { return };
        for (error, counter) in counters.range_mut(&first..).take_while(|(error, _)| error.route == first.route) {
            if let Some(window) = &mut counter.window
                && error.service.as_ref().is_none_or(|own| own == service)
            {
                window.sample_at(now).succeeded += 1;
            }
        }
    }

    /// Drops idle counters.
    pub fn sweep(&self, now: Time, exists: impl Fn(&ServiceId) -> bool) {
        let mut all = self.by_namespace.lock();
        all.retain(|_, counters| {
            counters.retain(|error, counter| {
                let idle_ms = now.ms_since(counter.last);
                counter.window.take_if(|_| idle_ms >= EXPIRY_MS);
                let is_orphan = error.route.is_some() && !error.service.as_ref().is_some_and(&exists);
                idle_ms < if is_orphan { ORPHAN_MS_MAX } else { IDLE_MS_MAX }
            });
            !counters.is_empty()
        });
        self.has_windows.store(all.values().flatten().any(|(_, it)| it.window.is_some()), Ordering::Relaxed);
    }
}

impl Window {
    fn sample_at(&mut self, now: Time) -> &mut Outcomes {
        // The clock may have been set back.
        if now.as_ms().abs_diff(self.begun.as_ms()) >= SAMPLE_MS {
            self.earlier.add(std::mem::replace(&mut self.begun, now), std::mem::take(&mut self.sample));
        }
        &mut self.sample
    }

    fn into_recent(mut self) -> Outcomes {
        self.earlier.add(self.begun, self.sample);
        self.earlier.recent()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_compared_with_the_recent_requests_of_its_route_and_service() {
        // One error of the route `r` is followed by a request in each second.
        for (status, failed_to, (route, passed_to), seconds, expected) in [
            (502, Some("web"), ("r", "web"), 20, Some((1, 20))),
            (502, Some("web"), ("r", "web"), 60, Some((0, 30))),
            (502, Some("web"), ("r", "api"), 20, Some((1, 0))),
            (502, Some("web"), ("q", "web"), 20, Some((1, 0))),
            (500, None, ("r", "api"), 20, Some((1, 20))),
            (401, None, ("r", "web"), 20, None),
        ] {
            let counts = ErrorCounts::default();
            let own = Some(ObjectName::new("a", "r"));
            let service = failed_to.map(|name| ServiceId::new("a", name));
            let error = ProxyError { route: own, service, status: Some(status), reason: Bytes::new() };
            counts.count(error, Time::from_secs(0));
            let route = ObjectName::new("a", route);
            let service = ServiceId::new("a", passed_to);
            (0..seconds).for_each(|second| counts.count_passed(&route, &service, || Time::from_secs(second)));
            assert_eq!(counts.read()[0].recent.map(|it| (it.failed, it.succeeded)), expected, "{route} {service}");
        }
    }

    #[test]
    fn a_namespace_evicts_only_its_own_counters_and_idle_ones_expire() {
        let error = |namespace: &str, name: i64| ProxyError {
            route: Some(ObjectName::new(namespace, &name.to_string())),
            service: Some(ServiceId::new(namespace, "web")),
            status: Some(503),
            reason: Bytes::new(),
        };
        let counts = ErrorCounts::default();
        counts.count(error("a", 0), Time::from_secs(0));
        for second in (0..1100).chain([1099]) {
            counts.count(error("b", second), Time::from_secs(second));
        }
        assert_eq!((counts.read().len(), &counts.read()[0].error), (COUNTERS_MAX + 1, &error("a", 0)));
        counts.sweep(Time::from_secs(1098 + 3600), |_| true);
        let kept = ErrorReading { error: error("b", 1099), count: 2, last: Time::from_secs(1099), recent: None };
        assert_eq!(counts.read(), [kept]);
        counts.sweep(Time::from_secs(1099 + 90), |_| false);
        assert_eq!(counts.read(), []);
    }
}
