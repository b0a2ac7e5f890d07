//! Serves the traffic, usage and traps of one namespace. A node's own pages cover all namespaces and need `nodes/proxy`.

use crate::metrics::devices::Topic;
use crate::metrics::summary::Summary;
use crate::metrics::{Metrics, series};
use crate::protocol::response::{self, ApiResponse, Style};
use crate::streams::kubelet;
use crate::streams::log_search::{account, holding};
use bytes::Bytes;
use dhow_api::kinds::POD;
use dhow_api::status::{ApiError, Reason};
use dhow_api::{Tree, meta, site};
use dhow_client::escape;
use dhow_gate::authorize::{FAULT_PATH, TRAFFIC_PATH, authorize_log, authorize_metrics};
use dhow_gate::view::{Name, View as _};
use dhow_gate::{Query, User};
use dhow_state::Object;
use futures_util::{StreamExt, stream};
use http::HeaderMap;
use http_body_util::{BodyExt, Limited};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Reports that a control node serves at the same time; one caller gets 24. Further ones get status 429.
pub(super) const REPORTS_MAX: usize = 32;
/// Nodes that one report waits for at the same time.
const NODES_AT_ONCE: usize = 32;
/// The time for one node, and for all. Late nodes are reported as missing.
const NODE_TIME_MAX: Duration = Duration::from_secs(4);
const TIME_MAX: Duration = Duration::from_secs(15);
/// Maximum size of a node's counters, and of those of all nodes. Nodes that do not fit are reported as missing.
const PAGE_BYTES_MAX: usize = 32 << 20;
const TRAFFIC_BYTES_MAX: usize = 128 << 20;
/// Maximum size of a trap: 4 KiB of text, escaped.
const FAULT_BYTES_MAX: usize = 64 << 10;
/// Older agents ignore the query, and send their other metrics too.
const NODE_TRAFFIC_PATH: &str = "/metrics?only=traffic";

/// GET.
pub(crate) async fn handle(
    metrics: &Metrics,
    user: &User,
    path: &str,
    query: &Query<'_>,
    headers: &HeaderMap,
) -> Result<ApiResponse, ApiError> {
    let share = metrics.reports.take(account(&user.name)).ok_or_else(|| {
        ApiError::new(429, Reason::TooManyRequests, "too many requests for metrics are running; retry in a few seconds")
    })?;
    metrics.store.barrier().await?;
    let body = if path == FAULT_PATH {
        fault(metrics, user, query).await?.to_string().into_bytes()
    } else {
        let namespace = query.non_empty("namespace");
        authorize_metrics(user, namespace.unwrap_or_default(), &metrics.store.view())?;
        let devices = devices(metrics);
        if path == TRAFFIC_PATH {
            let topic = if query.non_empty("only") == Some("failures") { Topic::Failures } else { Topic::Traffic };
            traffic(metrics, user, namespace, topic, &devices).await
        } else if let Some(node) = query.non_empty("node").filter(|_| namespace.is_none()) {
            page(metrics, node, Topic::Usage, &devices, Instant::now() + NODE_TIME_MAX).await?.into()
        } else {
            usage(metrics, namespace, &devices).await
        }
    };
    let style = Style { gzip: response::accepts_gzip(headers), ..Style::PLAIN };
    Ok(response::json_bytes(200, body.into(), style).map(|body| holding(share, body)))
}

/// A trap is also in the container's log, so it needs the same right.
async fn fault(metrics: &Metrics, user: &User, query: &Query<'_>) -> Result<Tree, ApiError> {
    let (Some(namespace), Some(name)) = (query.non_empty("namespace"), query.non_empty("pod")) else {
        return Err(ApiError::bad_request("the parameters `namespace` and `pod` are required"));
    };
    authorize_log(user, Name { namespace, name }, &metrics.store.view())?;
    let pod = kubelet::get_object(&metrics.streams, &POD, Name { namespace, name }).await?;
    let container = kubelet::container_of(&pod, query.non_empty("container"))?;
    let node = meta::text(&pod, "spec.nodeName");
    if node.is_empty() {
        return Ok(Tree::Null);
    }
    let path = format!("/fault/{}/{}/{}", escape(namespace), escape(name), escape(&container));
    match read(metrics, node, &path, FAULT_BYTES_MAX, Instant::now() + NODE_TIME_MAX).await {
        Ok(body) => serde_json::from_slice(&body).map_err(|error| ApiError::internal(format!("node {node}: {error}"))),
        Err(error) if error.code == 404 => {
            Err(ApiError::new(404, Reason::NotFound, format!("node {node} keeps no traps: upgrade its agent")))
        }
        Err(error) => Err(error),
    }
}

async fn usage(metrics: &Metrics, namespace: Option<&str>, devices: &Devices) -> Vec<u8> {
    let pods = pods(metrics, namespace);
    let mut missing = nodes_of(&pods);
    let (far, near): (BTreeSet<String>, _) = missing.iter().cloned().partition(|node| devices.contains_key(node));
    let end = Instant::now() + TIME_MAX;
    let far = stream::iter(far).map(|node| async move {
        let page = page(metrics, &node, Topic::Usage, devices, end).await.ok()?;
        Some((node, Arc::new(Summary::parse(&page).ok()?)))
    });
    let far = far.buffer_unordered(NODES_AT_ONCE).filter_map(std::future::ready).collect::<Vec<_>>();
    let (mut summaries, far) = tokio::join!(metrics.usage.all(metrics, near), far);
    summaries.extend(far);
    missing.retain(|node| !summaries.contains_key(node));
    let entries =
        pods.iter().filter_map(|pod| summaries.get(pod.index.field("spec.nodeName")?)?.pod_text(&pod.index.uid));
    let mut body = format!(r#"{{"missing":{},"pods":["#, json!(missing)).into_bytes();
    body.extend(entries.collect::<Vec<&[u8]>>().join(&b','));
    body.extend(b"]}");
    body
}

/// Any node may proxy for the namespace, or run a Pod that it calls. A device is asked only if it runs one of its Pods.
async fn traffic(metrics: &Metrics, user: &User, namespace: Option<&str>, topic: Topic, devices: &Devices) -> Vec<u8> {
    let own = namespace.map(|_| nodes_of(&pods(metrics, namespace)));
    let mut nodes: Vec<String> =
        metrics.store.view().list("nodes").iter().map(|node| node.key.name.to_string()).collect();
    nodes.retain(|node| !devices.contains_key(node) || own.as_ref().is_none_or(|own| own.contains(node)));
    let end = Instant::now() + TIME_MAX;
    let asked = stream::iter(nodes).map(|node| async move {
        let page = page(metrics, &node, topic, devices, end).await;
        (node, page)
    });
    let mut pages = asked.buffer_unordered(NODES_AT_ONCE);
    let mut entries = Vec::new();
    let mut bytes = 0;
    let mut missing = BTreeSet::new();
    let mut readable = BTreeMap::<String, bool>::new();
    while let Some((node, page)) = pages.next().await {
        let Some(page) = page.ok().filter(|_| bytes < TRAFFIC_BYTES_MAX) else {
            missing.insert(node);
            continue;
        };
        let may_read = |other: &str| {
            let ask = || authorize_metrics(user, other, &metrics.store.view()).is_ok();
            *readable.entry(other.to_owned()).or_insert_with(ask)
        };
        let page = String::from_utf8_lossy(&page);
        let series = series::select(&page, namespace, may_read);
        let entry = format!("{}:{}", json!(node), serde_json::to_string(&series).expect("all keys are strings"));
        bytes += entry.len();
        entries.push(entry);
    }
    // A fleet always has offline nodes, most of which have nothing to do with the namespace.
    if let Some(own) = own {
        missing = &missing & &own;
    }
    format!(r#"{{"missing":{},"nodes":{{{}}}}}"#, json!(missing), entries.join(",")).into_bytes()
}

/// The nodes of Sites, each with a number that changes with its readiness and with each change of its Pods.
type Devices = BTreeMap<String, u64>;

fn devices(metrics: &Metrics) -> Devices {
    metrics.devices.sweep(Instant::now());
    let nodes = metrics.store.view().list("nodes");
    let of_sites = nodes.iter().filter(|node| node.index.labels.iter().any(|(key, _)| key == site::LABEL));
    let mut devices: Devices =
        of_sites.map(|node| (node.key.name.to_string(), meta::is_ready(&node.only("status")).into())).collect();
    for pod in if devices.is_empty() { Vec::new() } else { pods(metrics, None) } {
        if let Some(sum) = pod.index.field("spec.nodeName").and_then(|node| devices.get_mut(node)) {
            *sum = sum.wrapping_add(pod.revision.0);
        }
    }
    devices
}

async fn page(metrics: &Metrics, node: &str, topic: Topic, devices: &Devices, end: Instant) -> Result<Bytes, ApiError> {
    let pods = devices.get(node).copied();
    if let Some(page) = pods.and_then(|pods| metrics.devices.get(node, topic, pods, Instant::now())) {
        return Ok(page);
    }
    let path = if topic == Topic::Usage { super::usage::PATH } else { NODE_TRAFFIC_PATH };
    let page = read(metrics, node, path, PAGE_BYTES_MAX, end.min(Instant::now() + NODE_TIME_MAX)).await?;
    let topics: &[Topic] = if topic == Topic::Usage { &[Topic::Usage] } else { &[Topic::Traffic, Topic::Failures] };
    for (pods, topic) in pods.into_iter().cycle().zip(topics) {
        metrics.devices.put(node, *topic, pods, &page, Instant::now());
    }
    Ok(page)
}

fn pods(metrics: &Metrics, namespace: Option<&str>) -> Vec<Arc<Object>> {
    let view = metrics.store.view();
    namespace.map_or_else(|| view.list("pods"), |namespace| view.list_in("pods", namespace))
}

fn nodes_of(pods: &[Arc<Object>]) -> BTreeSet<String> {
    let running = pods.iter().filter(|pod| !matches!(pod.index.field("status.phase"), Some("Succeeded" | "Failed")));
    running
        .filter_map(|pod| pod.index.field("spec.nodeName"))
        .filter(|node| !node.is_empty())
        .map(str::to_owned)
        .collect()
}

async fn read(metrics: &Metrics, node: &str, path: &str, bytes_max: usize, end: Instant) -> Result<Bytes, ApiError> {
    let read = async {
        let response = kubelet::get(&metrics.streams, node, path, None).await?;
        if !response.status().is_success() {
            return Err(kubelet::error_from(response).await);
        }
        let body = Limited::new(response.into_body(), bytes_max).collect().await;
        Ok(body.map_err(|error| ApiError::internal(format!("node {node}: {error}")))?.to_bytes())
    };
    timeout_at(end, read).await.map_err(|_| ApiError::unavailable(format!("node {node} did not respond")).at_once())?
}
