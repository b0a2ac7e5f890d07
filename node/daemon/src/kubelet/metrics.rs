//! Prometheus metrics of this node, under the names that Kubernetes dashboards expect. Clients that accept OpenMetrics
//! get that format; others get the older Prometheus text format.
//!
//! | path | families |
//! |---|---|
//! | `/metrics` | the agent's own: Pods, containers, claimed volumes, its process |
//! | `/metrics/probes`, `/metrics/slis` | probe results and the health check; see `status::counters` |
//! | `/metrics/resource` | CPU and memory of the node, Pods and containers |
//! | `/metrics/cadvisor` | per container: CPU, throttling, memory, disk, file I/O, network, HTTP requests; with `id="/"`, the whole machine |

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use dhow_agent::k8s::Container;
use dhow_agent::spec;
use dhow_api::quantity::Quantity;
use dhow_ingress::{ErrorReading, ProxyError};
use dhow_mesh::{CallsReading, Direction, ServiceId};
use dhow_metrics::{Family, Histogram, Labels, Page, plain};
use dhow_quic::Path as LinkPath;
use dhow_runtime_contract::Usage;
use dhow_switch::{Denial, EdgeReading, WorkloadName};
use dhow_types::{NodeName, Time};

use crate::accounting::disk_use::FileTotals;
use crate::accounting::host::{self, FileSystem};
use crate::network::paths::Paths;
use crate::sandbox::usage::{ContainerReading, NodeReading, PodReading, Reading};
use crate::status::counters::Counters;

/// Labels of a container that `/metrics/cadvisor` has alone: by an image, dashboards tell containers from sums.
const CADVISOR_LABELS: [&str; 3] = ["id", "image", "name"];

fn seconds(ns: u64) -> f64 {
    ns as f64 / 1e9
}

fn labels_of_pod(pod: &PodReading) -> Labels {
    let meta = &pod.pod.metadata;
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    vec![("namespace", text(&meta.namespace)), ("pod", text(&meta.name))]
}

fn of_pods(reading: &Reading, value: impl Fn(&PodReading) -> f64) -> Vec<(Labels, f64)> {
    reading.pods.iter().map(|pod| (labels_of_pod(pod), value(pod))).collect()
}

fn of_containers(
    reading: &Reading,
    value: impl Fn(&PodReading, &ContainerReading) -> Option<f64>,
) -> Vec<(Labels, f64)> {
    let of_pod = |pod| {
        let labels = labels_of_pod(pod);
        let value = &value;
        pod.containers.iter().filter_map(move |container| {
            let ContainerReading { name, attempt, .. } = container;
            let image = spec::container(&pod.pod, name).and_then(|container| container.image.clone());
            // As in `containerID`.
            let id = format!("{}/{name}/{attempt}", pod.uid);
            let own = [
                ("container", name.to_string()),
                ("id", format!("/kubepods/pod{id}")),
                ("image", image.unwrap_or_default()),
                ("name", id),
            ];
            Some((own.into_iter().chain(labels.clone()).collect(), value(pod, container)?))
        })
    };
    reading.pods.iter().flat_map(of_pod).collect()
}

/// `/metrics/resource`
pub(crate) fn resource(reading: &Reading) -> Result<String, fmt::Error> {
    let mut page = Page::default();
    let node = &reading.node;
    page.counter(
        "node_cpu_usage_seconds",
        "Cumulative cpu time consumed by the node in core-seconds",
        plain(node.cpu_ns.map(seconds)),
    );
    let used = plain(node.memory.map(|memory| memory.used() as f64));
    page.gauge("node_memory_working_set_bytes", "Current working set of the node in bytes", used);
    cpu_and_memory(&mut page, reading);
    page.counter(
        "pod_cpu_usage_seconds",
        "Cumulative cpu time consumed by the pod in core-seconds",
        of_pods(reading, |pod| seconds(pod.sum(|container| container.usage.cpu_ns))),
    );
    page.gauge(
        "pod_memory_working_set_bytes",
        "Current working set of the pod in bytes",
        of_pods(reading, |pod| pod.memory_bytes() as f64),
    );
    page.gauge(
        "resource_scrape_error",
        "1 if there was an error while getting container metrics, 0 otherwise",
        plain(Some(0.0)),
    );
    for (labels, _) in page.families.iter_mut().flat_map(|family| &mut family.values) {
        labels.retain(|(name, _)| !CADVISOR_LABELS.contains(name));
    }
    page.text()
}

fn cpu_and_memory(page: &mut Page, reading: &Reading) {
    page.counter(
        "container_cpu_usage_seconds",
        "Cumulative cpu time consumed by the container in core-seconds",
        of_containers(reading, |_, container| Some(seconds(container.usage.cpu_ns))),
    );
    page.gauge(
        "container_memory_working_set_bytes",
        "Current working set of the container in bytes",
        of_containers(reading, |_, container| Some(container.usage.memory_bytes as f64)),
    );
    page.gauge(
        "container_start_time_seconds",
        "Start time of the container since unix epoch in seconds",
        of_containers(reading, |_, container| Some(container.started_at.as_ms() as f64 / 1000.0)),
    );
}

/// `/metrics/cadvisor`
pub(crate) fn containers(reading: &Reading, data_dir: &Path) -> Result<String, fmt::Error> {
    let mut page = Page::default();
    cpu_and_memory(&mut page, reading);
    throttling(&mut page, reading);
    let held = || of_containers(reading, |_, container| Some(container.usage.memory_bytes as f64));
    page.gauge("container_memory_usage_bytes", "Current memory usage in bytes", held());
    page.gauge("container_memory_rss", "Size of RSS in bytes", held());
    // The machine caches and swaps for all; none of that is counted as a container's.
    let none = || of_containers(reading, |_, _| Some(0.0));
    page.gauge("container_memory_cache", "Number of bytes of page cache memory", none());
    page.gauge("container_memory_swap", "Container swap usage in bytes", none());
    let at = reading.at.as_ms() as f64 / 1000.0;
    let seen = of_containers(reading, |_, _| Some(at));
    page.gauge("container_last_seen", "Last time a container was seen by the exporter", seen);
    wanted(&mut page, reading);
    files(&mut page, reading);
    let network = |value: fn(&PodReading) -> u64| {
        let mut values = of_pods(reading, |pod| value(pod) as f64);
        values.iter_mut().for_each(|(labels, _)| labels.insert(0, ("interface", "eth0".to_owned())));
        values
    };
    page.counter(
        "container_network_receive_bytes",
        "Cumulative count of bytes received",
        network(|pod| pod.traffic.rx_bytes),
    );
    page.counter(
        "container_network_transmit_bytes",
        "Cumulative count of bytes transmitted",
        network(|pod| pod.traffic.tx_bytes),
    );
    page.counter(
        "dhow_container_http_requests",
        "HTTP requests of clients to the container",
        of_containers(reading, |_, container| Some(container.outcomes?.total() as f64)),
    );
    page.counter(
        "dhow_container_http_failures",
        "HTTP requests of clients that failed",
        of_containers(reading, |_, container| Some(container.outcomes?.failed as f64)),
    );
    page.counter(
        "dhow_container_http_abandoned",
        "HTTP requests whose clients left before the end of the response",
        of_containers(reading, |_, container| container.outcomes.map(|_| container.abandoned as f64)),
    );
    page.counter(
        "dhow_container_log_bytes",
        "Bytes that the container wrote to its log",
        of_containers(reading, |_, container| Some(container.usage.log_bytes as f64)),
    );
    page.gauge(
        "machine_memory_bytes",
        "Amount of memory installed on the machine",
        plain(reading.node.memory.map(|m| m.capacity as f64)),
    );
    let cores = std::thread::available_parallelism().ok();
    page.gauge("machine_cpu_cores", "Number of logical CPU cores", plain(cores.map(|cores| cores.get() as f64)));
    whole_machine(&mut page, &reading.node);
    let device = host::device(data_dir).unwrap_or_default();
    for family in page.families.iter_mut().filter(|family| family.name.starts_with("container_fs_")) {
        family.values.iter_mut().for_each(|(labels, _)| labels.insert(0, ("device", device.clone())));
    }
    page.text()
}

/// The whole machine is a control group too, `/`: by it, dashboards tell how much of a node is in use.
fn whole_machine(page: &mut Page, node: &NodeReading) {
    let disk = node.file_system.map(|found| found.bytes);
    for Family { name, values, .. } in &mut page.families {
        let value = match *name {
            "container_cpu_usage_seconds" => node.cpu_ns.map(seconds),
            "container_memory_usage_bytes" | "container_memory_working_set_bytes" => {
                node.memory.map(|memory| memory.used() as f64)
            }
            "container_fs_usage_bytes" => disk.map(|disk| disk.used() as f64),
            "container_fs_limit_bytes" => disk.map(|disk| disk.capacity as f64),
            _ => None,
        };
        values.extend(value.map(|value| (vec![("id", "/".to_owned())], value)));
    }
}

/// What containers may have, and which share of the processors they ask for.
fn wanted(page: &mut Page, reading: &Reading) {
    /// Microseconds.
    const PERIOD: i128 = 100_000;
    page.gauge(
        "container_spec_memory_limit_bytes",
        "Memory limit for the container",
        of_containers(reading, |_, container| container.usage.memory_limit.map(|limit| limit as f64)),
    );
    let cpu = |of: fn(&Container, &str) -> Option<Quantity>, in_units: fn(i128) -> i128| {
        of_containers(reading, |pod, container| {
            let milli = of(spec::container(&pod.pod, &container.name)?, "cpu")?.milli();
            Some(in_units(milli) as f64)
        })
    };
    let quota = cpu(spec::limit, |milli| milli * PERIOD / 1000);
    page.gauge("container_spec_cpu_quota", "CPU quota of the container", quota);
    let period = cpu(spec::limit, |_| PERIOD);
    page.gauge("container_spec_cpu_period", "CPU period of the container", period);
    let shares = cpu(spec::request, |milli| milli * 1024 / 1000);
    page.gauge("container_spec_cpu_shares", "CPU share of the container", shares);
}

/// What containers read and write, and what they take of the disk.
fn files(page: &mut Page, reading: &Reading) {
    page.gauge(
        "container_fs_usage_bytes",
        "Number of bytes that are consumed by the container on this filesystem",
        of_containers(reading, |pod, container| {
            let disk = pod.disk.containers.get(&*container.name)?;
            Some(disk.total().bytes as f64)
        }),
    );
    let capacity = reading.node.file_system.map(|found| found.bytes.capacity as f64);
    page.gauge(
        "container_fs_limit_bytes",
        "Number of bytes that can be consumed by the container on this filesystem",
        of_containers(reading, |_, _| capacity),
    );
    let of =
        |value: fn(&Usage) -> u64| of_containers(reading, move |_, container| Some(value(&container.usage) as f64));
    page.counter("container_fs_reads", "Cumulative count of reads completed", of(|usage| usage.fs_reads));
    page.counter("container_fs_reads_bytes", "Cumulative count of bytes read", of(|usage| usage.fs_read_bytes));
    page.counter("container_fs_writes", "Cumulative count of writes completed", of(|usage| usage.fs_writes));
    page.counter("container_fs_writes_bytes", "Cumulative count of bytes written", of(|usage| usage.fs_written_bytes));
}

/// Of containers that have a CPU limit.
fn throttling(page: &mut Page, reading: &Reading) {
    let limited = |of: fn(&Usage) -> f64| {
        of_containers(reading, move |_, container| (container.usage.cpu_periods > 0).then(|| of(&container.usage)))
    };
    page.counter(
        "container_cpu_cfs_periods",
        "Number of elapsed enforcement period intervals",
        limited(|usage| usage.cpu_periods as f64),
    );
    page.counter(
        "container_cpu_cfs_throttled_periods",
        "Number of throttled period intervals",
        limited(|usage| usage.cpu_throttled_periods as f64),
    );
    page.counter(
        "container_cpu_cfs_throttled_seconds",
        "Total time duration the container has been throttled",
        limited(|usage| seconds(usage.cpu_throttled_ns)),
    );
}

/// What workloads ask of those on this node.
fn traffic(page: &mut Page, edges: &[EdgeReading]) {
    let labels = |edge: &EdgeReading| ends(&edge.source, &edge.destination);
    let mut counter = |name, help, value: fn(&EdgeReading) -> u64| {
        page.counter(name, help, edges.iter().map(|edge| (labels(edge), value(edge) as f64)).collect());
    };
    counter("dhow_traffic_connections", "TCP connections accepted", |edge| edge.connections);
    counter("dhow_traffic_received_bytes", "Bytes that the destination received", |edge| edge.received_bytes);
    counter("dhow_traffic_sent_bytes", "Bytes that the destination sent", |edge| edge.sent_bytes);
    // The requests of other edges are unknown, not zero.
    let asked = edges.iter().filter(|edge| edge.requests + edge.abandoned > 0);
    let of_asked = |value: fn(&EdgeReading) -> u64| asked.clone().map(|it| (labels(it), value(it) as f64)).collect();
    page.counter("dhow_traffic_requests", "HTTP requests", of_asked(|edge| edge.requests));
    page.counter("dhow_traffic_failures", "HTTP requests that failed", of_asked(|edge| edge.failures));
    page.counter("dhow_traffic_abandoned", "HTTP requests whose clients left", of_asked(|edge| edge.abandoned));
    let times = asked
        .map(|edge| (labels(edge), Histogram { sum: edge.seconds, count: edge.requests, buckets: edge.times.clone() }));
    page.histogram("dhow_traffic_answer_seconds", "Time until the start of the HTTP response", times.collect());
}

fn denials(page: &mut Page, network: &Network) {
    let labels = |denial: &Denial| {
        let direction = match denial.direction {
            Direction::Ingress => "ingress",
            Direction::Egress => "egress",
        };
        let mut labels = ends(&denial.source, &denial.destination);
        let (port, protocol) = match denial.port {
            Some((port, protocol)) => (port.to_string(), protocol.to_string()),
            None => ("other".to_owned(), "other".to_owned()),
        };
        labels.extend([("direction", direction.to_owned()), ("port", port), ("protocol", protocol)]);
        labels
    };
    let help = "Connections, datagrams and DNS lookups that network policies denied";
    page.counter(
        "dhow_traffic_denied",
        help,
        network.denials.iter().map(|(denial, count)| (labels(denial), *count as f64)).collect(),
    );
    let ages = network.denial_ages.iter().map(|(denial, age)| (labels(denial), age.as_secs_f64()));
    page.gauge("dhow_traffic_last_denial_age_seconds", "Time since the last denial", ages.collect());
}

fn proxy_errors(page: &mut Page, errors: &[ErrorReading], now: Time) {
    let labels = |ProxyError { route, service, status, reason }: &ProxyError| -> Labels {
        let (namespace, route) = route.as_ref().map_or(("", ""), |route| (&*route.namespace, &*route.name));
        let service = service.as_ref().filter(|service| !service.name.is_empty());
        vec![
            ("namespace", namespace.to_owned()),
            ("route", route.to_owned()),
            ("service", service.map(ToString::to_string).unwrap_or_default()),
            ("code", status.map_or_else(|| "reset".to_owned(), |status| status.to_string())),
            ("reason", String::from_utf8_lossy(reason).trim_end().to_owned()),
        ]
    };
    // A sum is then 0, and not absent, on a node without errors.
    let mut counts = plain(errors.is_empty().then_some(0.0));
    counts.extend(errors.iter().map(|it| (labels(&it.error), it.count as f64)));
    page.counter("dhow_ingress_errors", "Errors that the proxy produced itself", counts);
    let ages = errors.iter().map(|it| (labels(&it.error), now.ms_since(it.last) as f64 / 1e3));
    page.gauge("dhow_ingress_last_error_age_seconds", "Time since the last of these errors", ages.collect());
    let recent = || errors.iter().filter_map(|it| Some((labels(&it.error), it.recent?)));
    let failed = recent().map(|(labels, recent)| (labels, recent.failed as f64));
    page.gauge("dhow_ingress_recent_errors", "Recent requests with this error", failed.collect());
    let passed = recent().map(|(labels, recent)| (labels, recent.succeeded as f64));
    page.gauge("dhow_ingress_recent_passed", "Requests that the route passed on in the same time", passed.collect());
}

fn ends(source: &WorkloadName, destination: &WorkloadName) -> Labels {
    // Existing queries select the proxy's traffic by `node`, so a label of its own tells the two apart.
    let is_proxy = source.0.is_empty() && source.1 == "ingress";
    let mut labels = vec![
        ("source_namespace", source.0.clone()),
        ("source_workload", if is_proxy { "node".to_owned() } else { source.1.clone() }),
        ("destination_namespace", destination.0.clone()),
        ("destination_workload", destination.1.clone()),
    ];
    labels.extend(is_proxy.then(|| ("source_proxy", source.1.clone())));
    labels
}

/// By which path other nodes are linked.
fn links(page: &mut Page, paths: &Paths) {
    let of_link = |(node, path): (&NodeName, &LinkPath)| {
        let path = match path {
            LinkPath::Direct => "direct",
            LinkPath::Relayed => "relayed",
        };
        (vec![("node", node.as_str().to_owned()), ("path", path.to_owned())], 1.0)
    };
    page.gauge("dhow_node_links", "Links to other nodes, by path", paths.iter().map(of_link).collect());
}

/// What is known of the network.
#[derive(Debug, Default)]
pub(crate) struct Network {
    pub(crate) edges: Vec<EdgeReading>,
    pub(crate) denials: Vec<(Denial, u64)>,
    pub(crate) denial_ages: Vec<(Denial, Duration)>,
    pub(crate) proxy_errors: Vec<ErrorReading>,
    /// By the clock of the switch.
    pub(crate) now: Time,
    /// By service and port.
    pub(crate) calls: Vec<(ServiceId, u16, CallsReading)>,
    /// To other nodes.
    pub(crate) paths: Paths,
    pub(crate) spans: Option<dhow_spans::Counts>,
}

/// What was done for the requests of this node to services.
fn calls(page: &mut Page, calls: &[(ServiceId, u16, CallsReading)]) {
    let labels = |service: &ServiceId, port: u16| -> Labels {
        let namespace = service.namespace.to_string();
        let name = service.name.to_string();
        vec![("namespace", namespace), ("service", name), ("port", port.to_string())]
    };
    let mut counter = |name, help, value: fn(&CallsReading) -> u64| {
        let values = calls.iter().map(|(service, port, calls)| (labels(service, *port), value(calls) as f64));
        page.counter(name, help, values.collect());
    };
    counter("dhow_service_retries", "HTTP requests retried", |calls| calls.retries);
    counter("dhow_service_ejections", "Endpoints ejected after repeated failures", |calls| calls.ejections);
    counter("dhow_service_refused_requests", "HTTP requests rejected by the Service's request limit", |calls| {
        calls.refusals
    });
}

/// Adds the families that describe the traffic of workloads.
pub(crate) fn add_traffic(page: &mut Page, network: &Network) {
    traffic(page, &network.edges);
    denials(page, network);
    calls(page, &network.calls);
    proxy_errors(page, &network.proxy_errors, network.now);
}

/// `/metrics`
pub(crate) fn agent(
    node: &NodeName,
    reading: &Reading,
    data_dir: &Path,
    network: &Network,
    counters: &Counters,
) -> Page {
    let mut page = Page::default();
    let name = vec![("node", node.as_str().to_owned())];
    page.gauge("kubelet_node_name", "The node's name. The count is always 1.", vec![(name, 1.0)]);
    page.gauge(
        "kubelet_running_pods",
        "Number of pods that have a running pod sandbox",
        plain(Some(reading.pods.len() as f64)),
    );
    let running: usize = reading.pods.iter().map(|pod| pod.containers.len()).sum();
    let state = vec![("container_state", "running".to_owned())];
    page.gauge("kubelet_running_containers", "Number of containers currently running", vec![(state, running as f64)]);
    claims(&mut page, reading);
    dhow_metrics::process::add_to(&mut page);
    counters.add_to(&mut page, reading.at);
    let disk = host::file_system(data_dir).map(|found| found.bytes);
    page.gauge(
        "dhow_node_data_available_bytes",
        "Bytes available on the file system of the node's data directory",
        plain(disk.map(|disk| disk.available as f64)),
    );
    add_traffic(&mut page, network);
    let spans = |value: fn(&dhow_spans::Counts) -> u64| plain(network.spans.as_ref().map(|spans| value(spans) as f64));
    page.counter("dhow_trace_spans_exported", "Spans accepted by the collector", spans(|spans| spans.exported));
    let help = "Spans dropped because the queue was full or the collector did not accept them";
    page.counter("dhow_trace_spans_dropped", help, spans(|spans| spans.dropped));
    links(&mut page, &network.paths);
    page
}

/// Claimed volumes, each once however many Pods have it.
fn claims(page: &mut Page, reading: &Reading) {
    let Some(disk) = reading.node.file_system else { return };
    let mut volumes: BTreeMap<(&str, &str), (FileSystem, FileTotals)> = BTreeMap::new();
    for pod in &reading.pods {
        let namespace = pod.pod.metadata.namespace.as_deref().unwrap_or_default();
        let claims = pod.disk.claims.values();
        volumes.extend(claims.map(|volume| ((namespace, volume.claim.as_str()), (volume.within(disk), volume.taken))));
    }
    let mut gauge = |name, help, value: fn(FileSystem, FileTotals) -> u64| {
        let of_claim = |(&(namespace, claim), &(disk, taken)): (&(&str, &str), &(FileSystem, FileTotals))| {
            let labels = vec![("namespace", namespace.to_owned()), ("persistentvolumeclaim", claim.to_owned())];
            (labels, value(disk, taken) as f64)
        };
        page.gauge(name, help, volumes.iter().map(of_claim).collect());
    };
    gauge("kubelet_volume_stats_capacity_bytes", "Capacity in bytes of the volume", |disk, _| disk.bytes.capacity);
    let help = "Number of available bytes in the volume";
    gauge("kubelet_volume_stats_available_bytes", help, |disk, _| disk.bytes.available);
    gauge("kubelet_volume_stats_used_bytes", "Number of used bytes in the volume", |_, taken| taken.bytes);
    gauge("kubelet_volume_stats_inodes", "Maximum number of inodes in the volume", |disk, _| disk.inodes.capacity);
    let help = "Number of free inodes in the volume";
    gauge("kubelet_volume_stats_inodes_free", help, |disk, _| disk.inodes.available);
    gauge("kubelet_volume_stats_inodes_used", "Number of used inodes in the volume", |_, taken| taken.files);
}

#[cfg(test)]
mod tests {
    use super::*;
    use dhow_metrics::in_accepted_format;
    use std::sync::Arc;

    use crate::accounting::disk_use::{ClaimUse, ContainerDisk, DiskUse};
    use crate::collections::small_map::SmallMap;
    use dhow_agent::eviction::Availability;
    use dhow_switch::Traffic;
    use dhow_types::Uid;
    use serde_json::json;

    fn reading() -> Reading {
        let pod = serde_json::from_value(json!({
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"containers": [{"name": "c\"1", "image": "web:1.0", "resources":
                {"requests": {"cpu": "500m"}, "limits": {"cpu": "1500m"}}}]},
        }))
        .unwrap();
        let usage = Usage {
            cpu_ns: 1_500_000_000,
            memory_bytes: 4096,
            cpu_periods: 5,
            cpu_throttled_periods: 3,
            fs_reads: 2,
            fs_read_bytes: 300,
            fs_written_bytes: 400,
            ..Usage::default()
        };
        let container = ContainerReading {
            name: "c\"1".into(),
            attempt: 2,
            peak_bytes: 4096,
            started_at: Time::from_ms(1_000),
            usage,
            rate: None,
            load: Default::default(),
            outcomes: Some(dhow_health::work::Outcomes { succeeded: 6, failed: 1 }),
            abandoned: 2,
        };
        let bytes = Availability { capacity: 1000, available: 600 };
        let file_system = Some(FileSystem { bytes, inodes: Availability { capacity: 50, available: 20 } });
        let node = NodeReading { cpu_ns: Some(2_000_000_000), rate: None, memory: None, file_system };
        let traffic = Traffic { rx_bytes: 11, tx_bytes: 22 };
        let claim = ClaimUse { claim: "db-0".to_owned(), taken: FileTotals { bytes: 300, files: 1 }, limit: None };
        let own = ContainerDisk { own: FileTotals { bytes: 70, files: 1 }, logs: FileTotals::default() };
        let containers = SmallMap::from_iter([("c\"1".to_owned(), own)]);
        let claims = SmallMap::from_iter([("db".to_owned(), claim)]);
        let disk = DiskUse { containers, claims, ..DiskUse::default() };
        let uid = Uid::new("u");
        let disk = Arc::new(disk);
        let pod = PodReading { uid, pod: Arc::new(pod), traffic, containers: vec![container], disk };
        Reading { at: Time::from_ms(2_000), node, pods: vec![pod] }
    }

    #[test]
    fn the_ingress_proxy_keeps_the_source_workload_of_earlier_releases() {
        for (namespace, workload, proxy) in [("", "node", Some("ingress")), ("shop", "ingress", None)] {
            let labels = ends(&(namespace.into(), "ingress".into()), &("shop".into(), "web".into()));
            let label = |name| labels.iter().find(|(key, _)| *key == name).map(|(_, value)| value.as_str());
            assert_eq!((label("source_workload"), label("source_proxy")), (Some(workload), proxy));
        }
    }

    #[test]
    fn pages_name_what_dashboards_know() {
        let reading = reading();
        let data_dir = Path::new("/");
        let node = NodeName::new("n1");
        let name = |name: &str| ("shop".to_owned(), name.to_owned());
        let edge = EdgeReading {
            source: name("web"),
            destination: name("db"),
            connections: 2,
            received_bytes: 5,
            sent_bytes: 6,
            requests: 3,
            failures: 1,
            abandoned: 4,
            seconds: 0.5,
            times: vec![(0.1, 1), (f64::INFINITY, 2)],
        };
        let paths = Paths::from([(NodeName::new("n2"), LinkPath::Relayed)]);
        let calls = (ServiceId::new("shop", "db"), 80, CallsReading { retries: 4, ..CallsReading::default() });
        let network = Network { edges: vec![edge], calls: vec![calls], paths, ..Network::default() };
        let pages = [
            resource(&reading).unwrap(),
            containers(&reading, data_dir).unwrap(),
            agent(&node, &reading, data_dir, &network, &Counters::default()).text().unwrap(),
        ];
        let device = format!("{{device=\"{}\",", host::device(data_dir).unwrap_or_default());
        let of_edge = |family: &str, more: &str, value: &str| {
            let names = r#"source_namespace="shop",source_workload="web",destination_namespace="shop",destination_workload="db""#;
            format!("dhow_traffic_{family}{{{more}{names}}} {value}")
        };
        let of_container = |family: &str, value: &str| {
            let id = r#"id="/kubepods/podu/c\"1/2",image="web:1.0",name="u/c\"1/2""#;
            format!(r#"{family}{{container="c\"1",{id},namespace="shop",pod="web"}} {value}"#)
        };
        for (page, line) in [
            (0, "node_cpu_usage_seconds_total 2.0"),
            (0, r#"container_cpu_usage_seconds_total{container="c\"1",namespace="shop",pod="web"} 1.5"#),
            (0, r#"pod_memory_working_set_bytes{namespace="shop",pod="web"} 4096.0"#),
            (0, "# TYPE container_start_time_seconds gauge"),
            (1, &of_container("container_cpu_cfs_throttled_periods_total", "3.0")),
            (1, r#"container_network_transmit_bytes_total{interface="eth0",namespace="shop",pod="web"} 22.0"#),
            (1, &of_container("dhow_container_http_requests_total", "7.0")),
            (1, &of_container("container_fs_reads_total", "2.0").replacen('{', &device, 1)),
            (1, &of_container("container_fs_reads_bytes_total", "300.0").replacen('{', &device, 1)),
            (1, &of_container("container_fs_writes_bytes_total", "400.0").replacen('{', &device, 1)),
            (1, &of_container("container_fs_usage_bytes", "70.0").replacen('{', &device, 1)),
            (1, &of_container("container_memory_usage_bytes", "4096.0")),
            (1, &of_container("container_memory_rss", "4096.0")),
            (1, &of_container("container_memory_cache", "0.0")),
            (1, &of_container("container_memory_swap", "0.0")),
            (1, &of_container("container_last_seen", "2.0")),
            (1, &of_container("container_spec_cpu_quota", "150000.0")),
            (1, &of_container("container_spec_cpu_period", "100000.0")),
            (1, &of_container("container_spec_cpu_shares", "512.0")),
            (1, r#"container_cpu_usage_seconds_total{id="/"} 2.0"#),
            (1, &format!(r#"container_fs_usage_bytes{device}id="/"}} 400.0"#)),
            (1, &format!(r#"container_fs_limit_bytes{device}id="/"}} 1000.0"#)),
            (1, "# TYPE machine_cpu_cores gauge"),
            (2, r#"kubelet_node_name{node="n1"} 1.0"#),
            (2, "kubelet_running_pods 1.0"),
            (2, r#"kubelet_volume_stats_capacity_bytes{namespace="shop",persistentvolumeclaim="db-0"} 1000.0"#),
            (2, r#"kubelet_volume_stats_available_bytes{namespace="shop",persistentvolumeclaim="db-0"} 600.0"#),
            (2, r#"kubelet_volume_stats_used_bytes{namespace="shop",persistentvolumeclaim="db-0"} 300.0"#),
            (2, r#"kubelet_volume_stats_inodes{namespace="shop",persistentvolumeclaim="db-0"} 50.0"#),
            (2, r#"kubelet_volume_stats_inodes_free{namespace="shop",persistentvolumeclaim="db-0"} 20.0"#),
            (2, r#"kubelet_volume_stats_inodes_used{namespace="shop",persistentvolumeclaim="db-0"} 1.0"#),
            (2, r#"kubelet_running_containers{container_state="running"} 1.0"#),
            (2, r#"dhow_node_links{node="n2",path="relayed"} 1.0"#),
            (2, &of_edge("failures_total", "", "1.0")),
            (2, &of_edge("abandoned_total", "", "4.0")),
            (1, &of_container("dhow_container_http_abandoned_total", "2.0")),
            (2, r#"dhow_service_retries_total{namespace="shop",service="db",port="80"} 4.0"#),
            (2, &of_edge("answer_seconds_count", "", "3")),
            (2, &of_edge("answer_seconds_bucket", "le=\"+Inf\",", "3")),
        ] {
            assert!(pages[page].lines().any(|found| found == line), "{line} is not in\n{}", pages[page]);
        }
        for page in pages {
            assert!(page.ends_with("# EOF\n"), "{page}");
        }
    }

    #[test]
    fn the_format_is_the_one_that_the_client_accepts() {
        let page = resource(&reading()).unwrap();
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1";
        assert_eq!(
            in_accepted_format(page.clone(), prometheus),
            ("application/openmetrics-text; version=1.0.0; charset=utf-8", page.clone())
        );
        for accept in ["", "*/*", "text/plain", "application/openmetrics-text;q=0, text/plain"] {
            let (kind, text) = in_accepted_format(page.clone(), accept);
            assert_eq!(kind, "text/plain; version=0.0.4; charset=utf-8", "{accept}");
            for line in ["# TYPE node_cpu_usage_seconds_total counter", "node_cpu_usage_seconds_total 2.0"] {
                assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
            }
            assert!(!text.contains("# EOF"), "{text}");
        }
    }
}
