//! Provides measurements to autoscalers: the resource usage and request load of Pods.
//!
//! Those come from the Pods' nodes, as for `kubectl top`. All other metrics come from the adapters that serve metrics
//! APIs.

use crate::metrics::{Metrics, adapters};
use dhow_api::kinds::{HTTP_ERRORS, HTTP_METRICS};
use dhow_api::selector::LabelSelector;
use dhow_api::{Tree, meta};
use dhow_controllers::{Answer, Measurement, Question};
use dhow_state::Object;
use dhow_types::Time;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Finds out what a question asks for.
pub(crate) async fn answer(metrics: &Metrics, question: &Question) -> Answer {
    match question {
        Question::Resource { namespace, selector, resource } => {
            let read = |containers: &[Tree]| containers.iter().map(|container| use_of(container, resource)).collect();
            of_pods(metrics, namespace, selector, read).await
        }
        Question::Http { namespace, selector, metric } => {
            // A pod may have containers that answer no requests, but one has to.
            let read = |containers: &[Tree]| {
                let values: Vec<Value> = containers.iter().filter_map(|one| requests_of(one, metric)).collect();
                (!values.is_empty()).then_some(values)
            };
            of_pods(metrics, namespace, selector, read).await
        }
        Question::Pods { .. } | Question::Object { .. } | Question::External { .. } => {
            adapters::answer(metrics, question).await
        }
    }
}

/// A value of one container in thousandths, and the time over which it was taken.
struct Value {
    container: String,
    milli: i64,
    window_ms: u64,
}

/// What the nodes say of the containers of some pods. A pod is left out if something of it is not known yet: half of its
/// sum would mislead.
async fn of_pods(
    metrics: &Metrics,
    namespace: &str,
    selector: &str,
    read: impl Fn(&[Tree]) -> Option<Vec<Value>>,
) -> Answer {
    let selector = LabelSelector::parse(selector).map_err(|error| error.message)?;
    let pods: Vec<Arc<Object>> = {
        let state = metrics.store.replica.state();
        let pods = state.list("pods", Some(namespace)).filter(|pod| selector.matches_labels(&pod.index.labels));
        pods.cloned().collect()
    };
    let node = |pod: &Arc<Object>| pod.index.field("spec.nodeName").unwrap_or_default().to_owned();
    let nodes: BTreeSet<String> = pods.iter().map(node).filter(|name| !name.is_empty()).collect();
    let said = metrics.usage.all(metrics, nodes).await;
    let mut values = Vec::new();
    for pod in &pods {
        let Some(said) = &said.get(&node(pod)).and_then(|summary| summary.pod(&pod.index.uid)) else { continue };
        let at = Time::parse(meta::text(said, "cpu.time")).unwrap_or_default();
        let of_pod = read(meta::list(said, "containers")).into_iter().flatten();
        values.extend(of_pod.map(|Value { container, milli, window_ms }| Measurement {
            object: pod.key.name.to_string(),
            container,
            milli,
            at,
            window_ms,
        }));
    }
    Ok(values)
}

fn value(container: &Tree, milli: u64, window_ms: u64) -> Option<Value> {
    let name = meta::text(container, "name").to_owned();
    Some(Value { container: name, milli: i64::try_from(milli).ok()?, window_ms })
}

fn number(tree: &Tree, path: &str) -> Option<u64> {
    meta::at(tree, path)?.as_u64()
}

fn use_of(container: &Tree, resource: &str) -> Option<Value> {
    let window_ms = number(container, "cpu.windowMilliseconds")?;
    let milli = match resource {
        "cpu" => number(container, "cpu.usageNanoCores")?.div_ceil(1_000_000),
        "memory" => number(container, "memory.workingSetBytes")?.saturating_mul(1000),
        _ => return None,
    };
    value(container, milli, window_ms)
}

/// The load of a container by its clients; none if it serves none. A connection that is not HTTP/1 counts as one request.
fn requests_of(container: &Tree, metric: &str) -> Option<Value> {
    let numbers = |paths: [&'static str; 2]| paths.into_iter().filter_map(|path| number(container, path));
    let sum = |paths| numbers(paths).reduce(u64::saturating_add);
    let per_s = sum(["http.milliRequestsPerSecond", "tcp.milliConnectionsPerSecond"])?;
    let in_flight = sum(["http.milliRequestsInFlight", "tcp.milliConnectionsOpen"])?;
    let milli = match metric {
        HTTP_ERRORS => number(container, "http.milliErrorsPerSecond")?,
        // Neither a long request, such as a stream of events, nor a very short one may look like idleness.
        metric if metric == HTTP_METRICS[0] => per_s.max(in_flight.min(1)),
        _ => in_flight.max(per_s.min(1)),
    };
    value(container, milli, numbers(["http.windowMilliseconds", "tcp.windowMilliseconds"]).next()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn figures_are_read_as_nodes_write_them() {
        let container = json!({"name": "c", "cpu": {"usageNanoCores": 1_500_001, "windowMilliseconds": 15_000},
            "memory": {"workingSetBytes": 4096},
            "http": {"milliRequestsPerSecond": 2500, "milliRequestsInFlight": 300, "windowMilliseconds": 5_000}});
        let read = |value: Option<Value>| value.map(|value| (value.milli, value.window_ms));
        assert_eq!(read(use_of(&container, "cpu")), Some((2, 15_000)));
        assert_eq!(read(use_of(&container, "memory")), Some((4_096_000, 15_000)));
        assert_eq!(read(requests_of(&container, "http_requests_per_second")), Some((2500, 5_000)));
        assert_eq!(read(requests_of(&container, "http_requests_in_flight")), Some((300, 5_000)));
        assert_eq!(read(use_of(&json!({"cpu": {}}), "cpu")), None);
        let stream = json!({"http": {"milliRequestsPerSecond": 0, "milliErrorsPerSecond": 0,
            "milliRequestsInFlight": 1000, "windowMilliseconds": 5_000}});
        assert_eq!(read(requests_of(&stream, "http_requests_per_second")), Some((1, 5_000)));
        assert_eq!(read(requests_of(&stream, "http_errors_per_second")), Some((0, 5_000)));
        let quick =
            json!({"http": {"milliRequestsPerSecond": 200, "milliRequestsInFlight": 0, "windowMilliseconds": 5}});
        assert_eq!(read(requests_of(&quick, "http_requests_in_flight")), Some((1, 5)));
        let tls = json!({"tcp": {"milliConnectionsPerSecond": 0, "milliConnectionsOpen": 2000,
            "windowMilliseconds": 5_000}});
        assert_eq!(read(requests_of(&tls, "http_requests_per_second")), Some((1, 5_000)));
        assert_eq!(read(requests_of(&tls, "http_requests_in_flight")), Some((2000, 5_000)));
        assert_eq!(read(requests_of(&tls, "http_errors_per_second")), None);
    }
}
