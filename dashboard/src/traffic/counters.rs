//! Turns readings of the nodes' traffic counters into rates over the last minute.

use crate::pod_row::cut_name;
use dhow_api::Tree;
use dhow_types::Time;
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};

const WINDOW_MS: u64 = 60_000;

/// A namespace and a name. The namespace is empty for callers that are not Pods.
pub(super) type Workload = (String, String);
/// The source and the destination.
pub(super) type Pair = (Workload, Workload);
/// The counters of one node, or their increases.
pub(super) type Reading = BTreeMap<(Pair, Counter), f64>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counter {
    Connections,
    Received,
    Sent,
    Requests,
    Failures,
    Abandoned,
    /// Responses that began within this many microseconds.
    Within(u64),
    /// Errors that the proxy produced itself, with their status and reason. The pair is a route and a Service.
    ProxyErrors(String),
    Denied {
        direction: String,
        /// The number and the protocol, or `None` for the ports beyond the node's limit.
        port: Option<(u16, String)>,
    },
}

/// A counter, summed over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Count {
    pub(super) total: f64,
    /// The increase within the window.
    pub(super) recent: f64,
    /// The age of the reading before the last increase within the window.
    pub(super) last_ms: Option<u64>,
}

pub(super) struct Totals {
    pub(super) window_ms: u64,
    pub(super) pairs: BTreeMap<Pair, BTreeMap<Counter, Count>>,
}

#[derive(Default)]
pub(super) struct Window {
    last: Option<(Time, BTreeMap<String, Reading>)>,
    /// The increases between consecutive readings, each with the time of the earlier one.
    increases: VecDeque<(Time, Reading)>,
}

impl Window {
    pub(super) fn age_ms(&self, now: Time) -> u64 {
        self.last.as_ref().map_or(u64::MAX, |(time, _)| now.ms_since(*time))
    }

    pub(super) fn record(&mut self, now: Time, by_node: BTreeMap<String, Reading>) {
        if let Some((since, earlier)) = self.last.take() {
            let mut increases = Reading::new();
            // A node that was missing from the earlier reading has no baseline.
            for (before, reading) in by_node.iter().filter_map(|(node, reading)| Some((earlier.get(node)?, reading))) {
                for (key, value) in reading {
                    // A counter that fell has restarted from zero.
                    let increase = value - before.get(key).filter(|before| *before <= value).unwrap_or(&0.0);
                    if increase > 0.0 {
                        *increases.entry(key.clone()).or_default() += increase;
                    }
                }
            }
            self.increases.push_back((since, increases));
        }
        self.increases.retain(|(since, _)| now.ms_since(*since) <= WINDOW_MS);
        self.last = Some((now, by_node));
    }

    pub(super) fn totals(&self) -> Totals {
        let mut pairs = BTreeMap::<Pair, BTreeMap<Counter, Count>>::new();
        let Some((now, by_node)) = &self.last else { return Totals { window_ms: 0, pairs } };
        for ((pair, counter), value) in by_node.values().flatten() {
            pairs.entry(pair.clone()).or_default().entry(counter.clone()).or_default().total += value;
        }
        for (since, increases) in &self.increases {
            for ((pair, counter), value) in increases {
                let count = pairs.entry(pair.clone()).or_default().entry(counter.clone()).or_default();
                count.recent += value;
                count.last_ms = Some(now.ms_since(*since));
            }
        }
        Totals { window_ms: self.increases.front().map_or(0, |(since, _)| now.ms_since(*since)), pairs }
    }
}

/// A series of `/dhow/v1/traffic`.
#[derive(serde::Deserialize)]
pub(super) struct Series {
    name: String,
    labels: BTreeMap<String, String>,
    value: f64,
}

/// Adds up equal series: the ends in all namespaces that the caller may not read have one name.
pub(super) fn read(all: &[Series]) -> Reading {
    let mut reading = Reading::new();
    for (key, value) in all.iter().filter_map(|series| Some((key_of(series)?, series.value))) {
        *reading.entry(key).or_default() += value;
    }
    reading
}

fn key_of(Series { name, labels, .. }: &Series) -> Option<(Pair, Counter)> {
    let label = |name: &str| labels.get(name).map(|value| cut_name(value));
    if name == "dhow_ingress_errors_total" {
        let (namespace, service) = labels.get("service")?.split_once('/').unwrap_or_default();
        let pair = ((label("namespace")?, label("route")?), (namespace.to_owned(), service.to_owned()));
        return Some((pair, Counter::ProxyErrors(format!("{}: {}", label("code")?, label("reason")?))));
    }
    let counter = match name.strip_prefix("dhow_traffic_")? {
        "connections_total" => Counter::Connections,
        "received_bytes_total" => Counter::Received,
        "sent_bytes_total" => Counter::Sent,
        "requests_total" => Counter::Requests,
        "failures_total" => Counter::Failures,
        "abandoned_total" => Counter::Abandoned,
        "answer_seconds_bucket" => Counter::Within((label("le")?.parse::<f64>().ok()? * 1e6).round() as u64),
        "denied_total" => {
            Counter::Denied { direction: label("direction")?, port: label("port")?.parse().ok().zip(label("protocol")) }
        }
        _ => return None,
    };
    let source = (label("source_namespace")?, label("source_proxy").or_else(|| label("source_workload"))?);
    let destination = (label("destination_namespace")?, label("destination_workload")?);
    Some(((source, destination), counter))
}

/// Returns the rates and latencies of a `TrafficEdge` of `protocol.ts`.
pub(super) fn rates(counts: &BTreeMap<Counter, Count>, window_ms: u64) -> Tree {
    let rate = |counter| counts.get(&counter).map_or(0.0, |count| count.recent * 1e3 / window_ms.max(1) as f64);
    // Agents before 0.6 export a count of 0 for traffic that they cannot read.
    let has = |counter| counts.get(&counter).is_some_and(|count| count.total > 0.0);
    let is_measured = counts.is_empty() || has(Counter::Requests) || has(Counter::Abandoned);
    json!({
        "requests": is_measured.then(|| rate(Counter::Requests)),
        "errors": is_measured.then(|| rate(Counter::Failures)),
        "abandoned": is_measured.then(|| rate(Counter::Abandoned)),
        "connections": rate(Counter::Connections),
        "bytes": rate(Counter::Received) + rate(Counter::Sent),
        "p50": quantile_ms(counts, 0.5),
        "p95": quantile_ms(counts, 0.95),
        "p99": quantile_ms(counts, 0.99),
    })
}

/// Interpolates within the bucket that holds the quantile. The last bucket has no upper bound, so its lower one counts.
fn quantile_ms(counts: &BTreeMap<Counter, Count>, quantile: f64) -> Option<f64> {
    let rank = counts.get(&Counter::Within(u64::MAX)).map(|all| all.recent * quantile).filter(|rank| *rank > 0.0)?;
    let mut lower_ms = 0.0;
    let mut below = 0.0;
    for (counter, count) in counts {
        let Counter::Within(bound_us) = *counter else { continue };
        if bound_us == u64::MAX {
            break;
        }
        let upper_ms = bound_us as f64 / 1e3;
        if count.recent >= rank {
            return Some(lower_ms + (upper_ms - lower_ms) * (rank - below) / (count.recent - below));
        }
        (lower_ms, below) = (upper_ms, count.recent);
    }
    Some(lower_ms)
}

/// Reads series in Prometheus' notation.
#[cfg(test)]
pub(super) fn parse(page: &[u8]) -> Reading {
    let series = |line: &str| {
        let (name, rest) = line.split_once('{')?;
        let (labels, value) = rest.rsplit_once("\"} ")?;
        let labels = labels.split("\",").filter_map(|label| label.split_once("=\""));
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Some(Series { name: name.to_owned(), labels, value: value.parse().ok()? })
    };
    read(&String::from_utf8_lossy(page).lines().filter_map(series).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A page with the requests answered within 10 ms, and all of them.
    fn page(quick: u32, all: u32) -> Reading {
        let ends = concat!(
            r#"source_namespace="",source_workload="node",source_proxy="ingress","#,
            r#"destination_namespace="a",destination_workload="b""#
        );
        let lines = [
            "# TYPE dhow_traffic_requests counter".to_owned(),
            format!("dhow_traffic_requests_total{{{ends}}} {all}.0"),
            format!("dhow_traffic_answer_seconds_bucket{{le=\"0.01\",{ends}}} {quick}"),
            format!("dhow_traffic_answer_seconds_bucket{{le=\"+Inf\",{ends}}} {all}"),
        ];
        parse(lines.join("\n").as_bytes())
    }

    #[test]
    fn a_denial_has_a_short_name_and_the_age_of_its_last_increase() {
        let long = "a".repeat(100_000);
        let source = format!(r#"source_namespace="a",source_workload="{long}""#);
        let rest = r#"destination_namespace="a",destination_workload="b",direction="egress""#;
        let mut window = Window::default();
        for (second, count) in [(0, 1), (2, 2), (4, 5), (30, 5)] {
            let line = format!(r#"dhow_traffic_denied_total{{{source},{rest},port="other",protocol="other"}} {count}"#);
            window.record(Time::from_secs(second), BTreeMap::from([("n1".to_owned(), parse(line.as_bytes()))]));
        }
        let ((source, _), counts) = window.totals().pairs.pop_first().unwrap();
        assert_eq!(source.1, long[..253]);
        let counter = Counter::Denied { direction: "egress".to_owned(), port: None };
        assert_eq!(counts[&counter], Count { total: 5.0, recent: 4.0, last_ms: Some(28_000) });
    }

    #[test]
    fn rates_survive_restarted_and_missing_nodes() {
        let mut window = Window::default();
        for (second, nodes, expected) in [
            (0, vec![("n1", page(100, 100))], json!([0.0, null, null])),
            // The counts of a node that has just appeared are not an increase.
            (10, vec![("n1", page(150, 200)), ("n2", page(900, 900))], json!([10.0, 10.0, 10.0])),
            // n1 has restarted.
            (20, vec![("n1", page(30, 30)), ("n2", page(1070, 1070))], json!([15.0, 6.0, 10.0])),
            // Both earlier increases have left the window.
            (75, vec![("n1", page(30, 30)), ("n2", page(1070, 1070))], json!([0.0, null, null])),
            (80, vec![("n1", page(0, 0))], json!([null, null, null])),
        ] {
            let by_node = nodes.into_iter().map(|(node, reading)| (node.to_owned(), reading)).collect();
            window.record(Time::from_secs(second), by_node);
            let totals = window.totals();
            let edge = rates(totals.pairs.values().next().unwrap(), totals.window_ms);
            assert_eq!(json!([edge["requests"], edge["p50"], edge["p99"]]), expected, "at {second} s");
        }
    }
}
