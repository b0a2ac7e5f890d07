//! Spares the data plans of Sites. The pages of a device are fetched less and less often while nothing happens on it.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;
use tokio::time::Instant;

/// A page is served for as long as its device had been calm when it was fetched, up to this.
const AGE_MAX: Duration = Duration::from_secs(3600);
/// A larger page is fetched each time, so that a fleet cannot fill a control node's memory.
const BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Traffic,
    /// The same page, for a reader of only its denials and proxy errors.
    Failures,
    Usage,
}

/// The last pages of each device.
#[derive(Default)]
pub(super) struct DevicePages(Mutex<BTreeMap<(String, Topic), Kept>>);

struct Kept {
    page: Bytes,
    fetched: Instant,
    calm_since: Instant,
    activity: u64,
    pods: u64,
}

impl DevicePages {
    /// Returns a page that is recent enough. `pods` changes whenever one of the device's Pods does.
    pub(super) fn get(&self, node: &str, topic: Topic, pods: u64, now: Instant) -> Option<Bytes> {
        let all = self.0.lock();
        let kept = all.get(&(node.to_owned(), topic)).filter(|kept| kept.pods == pods)?;
        // Usage always changes a little, so the device's traffic tells whether it is calm.
        let traffic = all.get(&(node.to_owned(), Topic::Traffic)).filter(|_| topic == Topic::Usage);
        let calm_since = traffic.map_or(kept.calm_since, |traffic| traffic.calm_since.max(kept.calm_since));
        (now - kept.fetched < (kept.fetched - calm_since).min(AGE_MAX)).then(|| kept.page.clone())
    }

    pub(super) fn put(&self, node: &str, topic: Topic, pods: u64, page: &[u8], now: Instant) {
        let mut all = self.0.lock();
        let key = (node.to_owned(), topic);
        let activity = activity(topic, page);
        let same = all.remove(&key).filter(|kept| (kept.activity, kept.pods) == (activity, pods));
        if page.len() <= BYTES_MAX {
            let calm_since = same.map_or(now, |kept| kept.calm_since);
            all.insert(key, Kept { page: Bytes::copy_from_slice(page), fetched: now, calm_since, activity, pods });
        }
    }

    /// Forgets the devices that are deleted, or that nobody asks about.
    pub(super) fn sweep(&self, now: Instant) {
        self.0.lock().retain(|_, kept| now - kept.fetched < 2 * AGE_MAX);
    }
}

/// Hashes the counters that show activity. Ages and the node's own probes do not.
fn activity(topic: Topic, page: &[u8]) -> u64 {
    let counts = |line: &&str| match topic {
        Topic::Traffic => {
            line.contains("_total{") && !line.contains(r#"source_workload="node""#) || line.contains("source_proxy")
        }
        Topic::Failures => {
            line.starts_with("dhow_traffic_denied_total") || line.starts_with("dhow_ingress_errors_total")
        }
        Topic::Usage => false,
    };
    let mut hasher = DefaultHasher::new();
    let page = String::from_utf8_lossy(page);
    page.lines().filter(|line| !line.contains("_age_seconds")).filter(counts).for_each(|line| line.hash(&mut hasher));
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_calm_device_is_asked_about_once_an_hour() {
        let probes = r#"dhow_traffic_requests_total{source_workload="node"}"#;
        let requests = "dhow_traffic_requests_total{}";
        // A reader asks every five seconds for a day, while one counter grows.
        for (topic, counter, pods_change, expected) in [
            (Topic::Traffic, probes, false, 25..40),
            (Topic::Traffic, "dhow_traffic_last_denial_age_seconds{}", false, 25..40),
            (Topic::Traffic, requests, false, 17_280..17_281),
            (Topic::Failures, requests, false, 25..40),
            (Topic::Failures, "dhow_traffic_denied_total{}", false, 17_280..17_281),
            (Topic::Usage, requests, false, 25..40),
            (Topic::Usage, requests, true, 17_280..17_281),
        ] {
            let pages = DevicePages::default();
            let start = Instant::now();
            let mut fetches = 0;
            for step in 0..17_280 {
                let now = start + Duration::from_secs(5 * step);
                let pods = if pods_change { step } else { 0 };
                if pages.get("till", topic, pods, now).is_none() {
                    pages.put("till", topic, pods, format!("{counter} {step}").as_bytes(), now);
                    fetches += 1;
                }
            }
            assert!(expected.contains(&fetches), "{topic:?} {counter}: {fetches}");
        }
    }
}
