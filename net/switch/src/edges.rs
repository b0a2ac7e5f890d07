//! Traffic counters for each pair of workloads, kept on the destination's node.

use dhow_health::work::Outcomes;
use dhow_mesh::Workload;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Pairs of workloads that are told apart. The callers of further ones count as one, `other`.
const EDGES_MAX: usize = 1024;
/// The upper bounds of the classes of answers by the time that they took, in milliseconds; slower ones are in a class of their
/// own.
const TIMES_MS: [u64; 11] = [1, 2, 5, 10, 25, 50, 100, 250, 1_000, 5_000, 10_000];

/// Maximum length of a workload's name. It comes from an owner reference, whose name the API does not limit.
pub const WORKLOAD_NAME_BYTES_MAX: usize = 253;

/// The namespace and the name of a workload.
pub type WorkloadName = (String, String);

/// All edges of a node.
#[derive(Debug, Default)]
pub(crate) struct Edges(Mutex<BTreeMap<(WorkloadName, WorkloadName), Arc<Edge>>>);

/// What one workload has asked of another.
#[derive(Debug, Default)]
pub struct Edge {
    source: WorkloadName,
    destination: WorkloadName,
    connections: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    requests: AtomicU64,
    failures: AtomicU64,
    abandoned: AtomicU64,
    time_us: AtomicU64,
    times: [AtomicU64; TIMES_MS.len() + 1],
    /// Set by a sweep that finds no use for it, and cleared by the next connection.
    is_unused: AtomicBool,
}

/// An [`Edge`] at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct EdgeReading {
    /// The caller.
    pub source: WorkloadName,
    /// The called one.
    pub destination: WorkloadName,
    /// Connections that were accepted.
    pub connections: u64,
    /// Bytes that the called one has received.
    pub received_bytes: u64,
    /// Bytes that it has sent.
    pub sent_bytes: u64,
    /// HTTP requests that were completed or failed.
    pub requests: u64,
    /// Those that failed.
    pub failures: u64,
    /// Further requests, whose clients left.
    pub abandoned: u64,
    /// The time until all answers had begun, in seconds.
    pub seconds: f64,
    /// Answers by the time that they took: each class with its upper bound in seconds.
    pub times: Vec<(f64, u64)>,
}

impl Edges {
    pub(crate) fn between(&self, source: &Workload, destination: &Workload) -> Arc<Edge> {
        let name = |workload: &Workload| (workload.namespace.clone(), workload.name.clone());
        let mut key = (name(source), name(destination));
        let mut edges = self.0.lock();
        if edges.len() >= EDGES_MAX && !edges.contains_key(&key) {
            key.0 = (String::new(), "other".to_owned());
            // There may be as many called ones as pods; beyond that they share an edge too.
            if edges.len() >= 2 * EDGES_MAX && !edges.contains_key(&key) {
                key.1 = key.0.clone();
            }
        }
        let edge = |(source, destination): &(WorkloadName, WorkloadName)| {
            Arc::new(Edge { source: source.clone(), destination: destination.clone(), ..Edge::default() })
        };
        edges.entry(key).or_insert_with_key(edge).clone()
    }

    /// Drops the edges that have had no connection, and a workload that does not exist, since the previous sweep.
    pub(crate) fn sweep(&self, exists: impl Fn(&WorkloadName) -> bool) {
        self.0.lock().retain(|(source, destination), edge| {
            let is_unused = Arc::strong_count(edge) == 1 && !(exists(source) && exists(destination));
            !(edge.is_unused.swap(is_unused, Ordering::Relaxed) && is_unused)
        });
    }

    /// Counts the requests to a workload. Exactly the abandoned ones count as failed.
    pub(crate) fn abandonment(&self, workload: &Workload) -> Outcomes {
        let is_own =
            |edge: &&Arc<Edge>| edge.destination.0 == workload.namespace && edge.destination.1 == workload.name;
        let counts = |edge: &Arc<Edge>| Outcomes {
            succeeded: edge.requests.load(Ordering::Relaxed),
            failed: edge.abandoned.load(Ordering::Relaxed),
        };
        self.0.lock().values().filter(is_own).map(counts).fold(Outcomes::default(), Outcomes::plus)
    }

    pub(crate) fn read(&self) -> Vec<EdgeReading> {
        let edges = self.0.lock();
        edges.values().map(|edge| edge.read()).collect()
    }
}

impl Edge {
    /// The caller.
    pub fn source(&self) -> &WorkloadName {
        &self.source
    }

    /// The called one.
    pub fn destination(&self) -> &WorkloadName {
        &self.destination
    }

    pub(crate) fn count_connection(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        self.is_unused.store(false, Ordering::Relaxed);
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_abandoned(&self) {
        self.abandoned.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes an HTTP request whose answer began after `time`.
    pub(crate) fn count_request(&self, has_failed: bool, time: Duration) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if has_failed {
            self.failures.fetch_add(1, Ordering::Relaxed);
        }
        self.time_us.fetch_add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        let class = TIMES_MS.partition_point(|bound| Duration::from_millis(*bound) < time);
        self.times[class].fetch_add(1, Ordering::Relaxed);
    }

    fn read(&self) -> EdgeReading {
        let value = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let bounds = TIMES_MS.iter().map(|bound| *bound as f64 / 1000.0).chain([f64::INFINITY]);
        EdgeReading {
            source: self.source.clone(),
            destination: self.destination.clone(),
            connections: value(&self.connections),
            received_bytes: value(&self.received),
            sent_bytes: value(&self.sent),
            requests: value(&self.requests),
            failures: value(&self.failures),
            abandoned: value(&self.abandoned),
            seconds: value(&self.time_us) as f64 / 1e6,
            times: bounds.zip(&self.times).map(|(bound, count)| (bound, value(count))).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_edges_is_bounded() {
        let edges = Edges::default();
        let workload = |name: String| Workload { namespace: "n".to_owned(), name, ..Workload::default() };
        for number in 0..EDGES_MAX * 3 {
            edges.between(&workload(format!("s{number}")), &workload(format!("d{number}"))).count_connection();
        }
        let all = edges.read();
        assert_eq!(all.len(), 2 * EDGES_MAX + 1);
        assert_eq!(all.iter().map(|edge| edge.connections).sum::<u64>(), 3 * EDGES_MAX as u64, "none is lost");
    }

    #[test]
    fn the_edges_of_deleted_workloads_go_at_the_second_sweep() {
        let edges = Edges::default();
        let workload = |name: &str| Workload { name: name.to_owned(), ..Workload::default() };
        for (source, destination) in [("a", "db"), ("gone", "db"), ("a", "gone")] {
            edges.between(&workload(source), &workload(destination));
        }
        let _open = edges.between(&workload("far"), &workload("db"));
        for expected in [5, 3] {
            edges.between(&workload("job"), &workload("db")).count_connection();
            edges.sweep(|(_, name)| name == "a" || name == "db");
            assert_eq!(edges.read().len(), expected);
        }
    }

    #[test]
    fn answers_are_classed_by_their_time() {
        let edge = Edge::default();
        for ms in [1, 2, 3, 60_000] {
            edge.count_request(ms == 3, Duration::from_millis(ms));
        }
        let read = edge.read();
        assert_eq!((read.requests, read.failures, read.seconds), (4, 1, 60.006));
        let counts: Vec<u64> = read.times.iter().map(|(_, count)| *count).collect();
        assert_eq!((&counts[..4], counts.last()), (&[1, 1, 1, 0][..], Some(&1)));
    }
}
