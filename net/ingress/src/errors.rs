//! Counts the errors that the proxy produces itself. They reach no Pod, so no other counter has them.

use bytes::Bytes;
use dhow_mesh::ServiceId;
use dhow_routes::ObjectName;
use dhow_types::Time;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum counters of one namespace. A new one replaces the namespace's least recent one.
const COUNTERS_MAX: usize = 1024;
/// A counter is dropped after an hour without an error, or sooner if its route has no Service, as after their deletion.
const IDLE_MS_MAX: u64 = 3_600_000;
const ORPHAN_MS_MAX: u64 = 90_000;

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

/// Each count, with the time of its last error.
type Counters = BTreeMap<ProxyError, (u64, Time)>;

/// The counters of one proxy, by namespace.
#[derive(Debug, Default)]
pub struct ErrorCounts(Mutex<BTreeMap<Option<Arc<str>>, Counters>>);

impl ErrorCounts {
    /// Returns each count, and the time of its last error by the clock of the switch.
    pub fn read(&self) -> Vec<(ProxyError, u64, Time)> {
        self.0.lock().values().flatten().map(|(error, (count, last))| (error.clone(), *count, *last)).collect()
    }

    pub(crate) fn count(&self, error: ProxyError, now: Time) {
        let mut all = self.0.lock();
        let counters = all.entry(error.route.as_ref().map(|route| route.namespace.clone())).or_default();
        if counters.len() == COUNTERS_MAX
            && !counters.contains_key(&error)
            && let Some(oldest) = counters.iter().min_by_key(|(_, (_, last))| *last).map(|(key, _)| key.clone())
        {
            counters.remove(&oldest);
        }
        let counter = counters.entry(error).or_default();
        *counter = (counter.0 + 1, now);
    }

    /// Drops idle counters.
    pub fn sweep(&self, now: Time, exists: impl Fn(&ServiceId) -> bool) {
        self.0.lock().retain(|_, counters| {
            counters.retain(|error, (_, last)| {
                let is_orphan = error.route.is_some() && !error.service.as_ref().is_some_and(&exists);
                now.ms_since(*last) < if is_orphan { ORPHAN_MS_MAX } else { IDLE_MS_MAX }
            });
            !counters.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert_eq!((counts.read().len(), &counts.read()[0].0), (COUNTERS_MAX + 1, &error("a", 0)));
        counts.sweep(Time::from_secs(1098 + 3600), |_| true);
        assert_eq!(counts.read(), [(error("b", 1099), 2, Time::from_secs(1099))]);
        counts.sweep(Time::from_secs(1099 + 90), |_| false);
        assert_eq!(counts.read(), []);
    }
}
