//! Samples the usage of Pods and nodes for the charts.
//!
//! The nodes' summaries have all figures. A caller who may not read them gets those of Pods from
//! `/dhow/v1/usage`, for the namespaces whose charts were opened.

use crate::history::{Chart, History, Point, STEP_MS, Subject};
use crate::nodes::{self, METADATA_LIST};
use crate::pod_cache::CachedPod;
use crate::pod_row::workload;
use crate::response::{Failure, required};
use crate::server::Shared;
use dhow_api::meta;
use dhow_client::{Client, resource_path};
use dhow_gate::Query;
use dhow_tasks::now;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

const STEP: Duration = Duration::from_millis(STEP_MS);
/// Lets the Pod cache fill before the first sample.
const FIRST_DELAY: Duration = Duration::from_millis(500);
const LIMITED: &str = "The usage of nodes needs the rights to list nodes and all Pods, and to get nodes/proxy.";
/// The sum of no containers. Requests are unknown until one has measured them.
const NOTHING: Point = [0.0, 0.0, f32::NAN, f32::NAN, 0.0, 0.0];

/// Millicores and bytes, by namespace and Pod.
type PodUsage = BTreeMap<String, BTreeMap<String, [f32; 2]>>;

#[derive(Default)]
pub(crate) struct Usage(Mutex<State>);

#[derive(Default)]
struct State {
    history: History,
    pods: PodUsage,
    lacks_nodes: bool,
    /// Explains what the last sample lacks in general, and for single namespaces.
    notice: Option<String>,
    notices: BTreeMap<String, String>,
}

#[derive(Default)]
struct Sample {
    points: BTreeMap<Subject, Point>,
    pods: PodUsage,
    lacks_nodes: bool,
    notice: Option<String>,
    notices: BTreeMap<String, String>,
}

impl Usage {
    pub(crate) fn history(&self, query: &Query<'_>) -> Result<Chart, Failure> {
        let namespace = || required(query, "namespace").map(str::to_owned);
        let get = |key| query.non_empty(key).map(str::to_owned);
        let subject = match (get("node"), get("pod"), get("workload"), get("namespace")) {
            (Some(node), ..) => Subject::Node(node),
            (_, Some(name), ..) => Subject::Pod { namespace: namespace()?, name },
            (_, _, Some(name), _) => Subject::Workload { namespace: namespace()?, name },
            (.., Some(namespace)) => Subject::Namespace(namespace),
            _ => Subject::Cluster,
        };
        let mut state = self.0.lock();
        let mut chart = state.history.chart(&subject);
        let own = state.notices.get(subject.namespace().unwrap_or_default()).or_else(|| state.notices.get(""));
        chart.notice = match subject {
            Subject::Node(_) if state.lacks_nodes => Some(LIMITED.to_owned()),
            _ => own.or(state.notice.as_ref()).cloned(),
        };
        Ok(chart)
    }

    /// Returns `PodUsage` of `protocol.ts`, from the last sample.
    pub(crate) fn of_pods(&self, namespace: Option<&str>) -> PodUsage {
        let mut state = self.0.lock();
        let Some(namespace) = namespace else { return state.pods.clone() };
        state.history.want(&Subject::Namespace(namespace.to_owned()));
        BTreeMap::from([(namespace.to_owned(), state.pods.get(namespace).cloned().unwrap_or_default())])
    }

    pub(crate) async fn sample(&self, shared: &Shared) -> Infallible {
        let mut start = Instant::now() + FIRST_DELAY;
        loop {
            sleep_until(start).await;
            start = Instant::now() + STEP;
            let taken = timeout_at(start, self.take_sample(shared)).await;
            let sample = taken.unwrap_or_else(|_| Err(Failure::unreachable("the cluster did not respond in time")));
            let Sample { points, pods, lacks_nodes, notice, notices } = sample.unwrap_or_else(|failure| Sample {
                notice: Some(format!("The last sample failed: {}", failure.message)),
                ..Sample::default()
            });
            let mut state = self.0.lock();
            state.history.record(now().as_ms(), points);
            (state.pods, state.lacks_nodes, state.notice, state.notices) = (pods, lacks_nodes, notice, notices);
        }
    }

    async fn take_sample(&self, shared: &Shared) -> Result<Sample, Failure> {
        let mut namespaces = BTreeSet::from([Some(shared.namespace.clone())]);
        if let Some(pods) = shared.pods.all() {
            match from_nodes(&shared.client, &pods).await {
                Err(failure) if failure.code == 403 => namespaces = BTreeSet::from([None]),
                sample => return sample,
            }
        } else {
            let state = self.0.lock();
            namespaces.extend(state.history.wanted().filter_map(Subject::namespace).map(|name| Some(name.to_owned())));
        }
        let mut sample = Sample { lacks_nodes: true, ..Sample::default() };
        for namespace in namespaces {
            match sample.add_metrics(&shared.client, namespace.as_deref()).await {
                Err(failure) if failure.is_transient() => return Err(failure),
                Err(failure) => drop(sample.notices.insert(namespace.unwrap_or_default(), failure.message)),
                Ok(()) => {}
            }
        }
        Ok(sample)
    }
}

async fn from_nodes(client: &Client, pods: &BTreeMap<Arc<str>, Arc<CachedPod>>) -> Result<Sample, Failure> {
    let parse = |body: &[u8]| serde_json::from_slice::<Summary>(body).ok();
    let pages = nodes::read_usage(client, parse).await?;
    let mut sample = Sample { notice: pages.notice, ..Sample::default() };
    sample.points.insert(Subject::Cluster, NOTHING);
    for (node, summary) in pages.by_node {
        let mut of_node = summary.node.point();
        for stats in summary.pods {
            let Some(pod) = pods.get(stats.pod_ref.uid.as_str()) else { continue };
            let point = stats.containers.iter().map(Stats::point).fold(NOTHING, sum);
            sample.add(&pod.namespace, &stats.pod_ref.name, &pod.workload, point);
            of_node = sum(of_node, [0.0, 0.0, point[2], point[3], point[4], point[5]]);
        }
        sample.points.insert(Subject::Node(node), of_node);
    }
    Ok(sample)
}

impl Sample {
    async fn add_metrics(&mut self, client: &Client, namespace: Option<&str>) -> Result<(), Failure> {
        let usage: Gathered = nodes::gathered(client, "usage", namespace).await?;
        let pods = client.get_as(&resource_path("", "v1", "pods", namespace, None), METADATA_LIST).await?;
        let by_uid: BTreeMap<_, _> = meta::list(&pods, "items").iter().map(|pod| (meta::uid(pod), pod)).collect();
        for stats in &usage.pods {
            let Some(pod) = by_uid.get(stats.pod_ref.uid.as_str()) else { continue };
            let point = stats.containers.iter().map(Stats::point).fold(NOTHING, sum);
            self.add(meta::namespace(pod), meta::name(pod), &workload(pod), point);
        }
        self.notices.extend(nodes::notice(&usage.missing).map(|text| (namespace.unwrap_or_default().to_owned(), text)));
        Ok(())
    }

    /// Adds the usage of a Pod to all subjects that include it.
    fn add(&mut self, namespace: &str, pod: &str, workload: &str, point: Point) {
        self.pods.entry(namespace.to_owned()).or_default().insert(pod.to_owned(), [point[0], point[1]]);
        for subject in [
            Subject::Cluster,
            Subject::Namespace(namespace.to_owned()),
            Subject::Workload { namespace: namespace.to_owned(), name: workload.to_owned() },
            Subject::Pod { namespace: namespace.to_owned(), name: pod.to_owned() },
        ] {
            let total = self.points.entry(subject).or_insert(NOTHING);
            *total = sum(*total, point);
        }
    }
}

/// Adds up the known values.
fn sum(a: Point, b: Point) -> Point {
    std::array::from_fn(|at| {
        [a[at], b[at]].into_iter().filter(|it| !it.is_nan()).reduce(|a, b| a + b).unwrap_or(f32::NAN)
    })
}

/// The response of `/dhow/v1/usage`.
#[derive(serde::Deserialize)]
struct Gathered {
    pods: Vec<PodStats>,
    missing: Vec<String>,
}

/// The parts of a node's `/stats/summary` that the charts need.
#[derive(serde::Deserialize)]
struct Summary {
    node: Stats,
    pods: Vec<PodStats>,
}

#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodStats {
    pod_ref: PodRef,
    containers: Vec<Stats>,
}

#[derive(serde::Deserialize)]
struct PodRef {
    name: String,
    uid: String,
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct Stats {
    cpu: Figures,
    memory: Figures,
    http: Option<Figures>,
    /// The connections that the node cannot read as HTTP.
    tcp: Figures,
}

#[derive(Default, serde::Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Figures {
    usage_nano_cores: u64,
    working_set_bytes: u64,
    /// The recent maximum. The instance for a request rarely exists at the moment of a sample.
    peak_bytes: u64,
    milli_requests_per_second: u64,
    milli_errors_per_second: u64,
    milli_abandoned_per_second: u64,
    milli_connections_per_second: u64,
    milli_connections_open: u64,
}

impl Stats {
    fn point(&self) -> Point {
        [
            self.cpu.usage_nano_cores as f32 / 1e6,
            self.memory.working_set_bytes.max(self.memory.peak_bytes) as f32,
            self.http.as_ref().map_or(f32::NAN, |http| http.milli_requests_per_second as f32 / 1e3),
            self.http.as_ref().map_or(f32::NAN, |http| http.milli_errors_per_second as f32 / 1e3),
            f32::from(self.tcp.milli_connections_per_second > 0 || self.tcp.milli_connections_open > 1),
            self.http.as_ref().map_or(0.0, |http| http.milli_abandoned_per_second as f32 / 1e3),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn requests_that_were_not_measured_are_not_zero() {
        let http = json!({"http": {"milliRequestsPerSecond": 2000, "milliAbandonedPerSecond": 500}});
        let tls = json!({"tcp": {"milliConnectionsOpen": 1000}});
        for (containers, expected) in [
            (json!([{}]), json!([null, null, 0.0, 0.0])),
            (json!([tls]), json!([null, null, 1.0, 0.0])),
            (json!([http, tls, http]), json!([4.0, 0.0, 1.0, 1.0])),
        ] {
            let containers: Vec<Stats> = serde_json::from_value(containers).unwrap();
            assert_eq!(json!(containers.iter().map(Stats::point).fold(NOTHING, sum)[2..]), expected);
        }
    }
}
