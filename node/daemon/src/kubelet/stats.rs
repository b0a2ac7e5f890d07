//! `/stats/summary`: the kubelet's usage report for the node and its Pods.

use dhow_agent::rate::Rate;
use dhow_types::{NodeName, Time};
use serde::Serialize;
use serde_json::{Map, Value, json};

use crate::accounting::disk_use::{ClaimUse, ContainerDisk, FileTotals};
use crate::accounting::host::{self, FileSystem};
use crate::sandbox::usage::{ContainerReading, NodeReading, PodReading, Reading};

/// Whether the request is for CPU and memory only, as the metrics server's is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SummaryScope {
    CpuAndMemory,
    All,
}

impl SummaryScope {
    /// Of the request's query.
    pub(crate) fn of(query: &str) -> Self {
        let only = query.split('&').any(|pair| matches!(pair, "only_cpu_and_memory=true" | "only_cpu_and_memory=1"));
        if only { Self::CpuAndMemory } else { Self::All }
    }
}

/// The statistics of a Pod or a container. What autoscalers ask for is typed, because trees take several times as long.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Stats<'a, T> {
    #[serde(flatten)]
    own: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    start_time: Option<String>,
    cpu: Cpu<'a>,
    memory: Memory<'a>,
    /// The fields of [`SummaryScope::All`].
    #[serde(flatten)]
    more: Map<String, Value>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OfPod<'a> {
    pod_ref: PodRef<'a>,
    containers: Vec<Stats<'a, OfContainer<'a>>>,
}

#[derive(Serialize)]
struct PodRef<'a> {
    name: Option<&'a str>,
    namespace: Option<&'a str>,
    uid: &'a str,
}

#[derive(Serialize)]
struct OfContainer<'a> {
    name: &'a str,
    /// Not a kubelet's field: what autoscalers follow.
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<Http>,
    /// The same for connections that cannot be read as HTTP/1.
    #[serde(skip_serializing_if = "Option::is_none")]
    tcp: Option<Tcp>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Tcp {
    milli_connections_per_second: u64,
    milli_connections_open: u64,
    window_milliseconds: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Http {
    milli_requests_per_second: u64,
    milli_errors_per_second: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    milli_abandoned_per_second: Option<std::num::NonZero<u64>>,
    milli_requests_in_flight: u64,
    window_milliseconds: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Cpu<'a> {
    time: &'a str,
    usage_core_nano_seconds: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_nano_cores: Option<u64>,
    /// Not a kubelet's field: over what time the rate was taken, for the control node's answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    window_milliseconds: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Memory<'a> {
    time: &'a str,
    usage_bytes: u64,
    working_set_bytes: u64,
    rss_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    available_bytes: Option<u64>,
    /// Not a kubelet's field: the most that a container used in the last seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    peak_bytes: Option<u64>,
}

/// Returns the document as JSON. It is written Pod by Pod, because a tree of it takes ten times the memory.
pub(crate) fn summary(node: &NodeName, reading: &Reading, extent: SummaryScope) -> String {
    let mut text = format!(r#"{{"node":{},"pods":["#, node_stats(node, &reading.node, reading.at, extent));
    let time = reading.at.to_rfc3339();
    for (number, pod) in reading.pods.iter().enumerate() {
        let stats = serde_json::to_string(&pod_stats(pod, reading, &time, extent)).expect("all keys are strings");
        text.extend([if number == 0 { "" } else { "," }, &stats]);
    }
    text + "]}"
}

fn node_stats(name: &NodeName, node: &NodeReading, at: Time, extent: SummaryScope) -> Value {
    let mut stats = Map::new();
    stats.insert("nodeName".to_owned(), json!(name.as_str()));
    if let Some(boot) = host::boot_time_s() {
        stats.insert("startTime".to_owned(), json!(Time::from_secs(boot).to_rfc3339()));
    }
    if let Some(cpu_ns) = node.cpu_ns {
        stats.insert("cpu".to_owned(), json!(cpu(&at.to_rfc3339(), node.rate, cpu_ns)));
    }
    if let Some(memory) = node.memory {
        let available = memory.available;
        let used = memory.used();
        // In a control group, the node is only a part of the host.
        let resident = host::anonymous_memory().map_or(used, |bytes| bytes.min(used));
        stats.insert(
            "memory".to_owned(),
            json!({"time": at.to_rfc3339(), "availableBytes": available, "usageBytes": used, "workingSetBytes": used,
                "rssBytes": resident}),
        );
    }
    if let (Some(fs), SummaryScope::All) = (node.file_system, extent) {
        let used = FileTotals { bytes: fs.bytes.used(), files: fs.inodes.used() };
        stats.insert("fs".to_owned(), disk(at, Some(fs), used));
        stats.insert("runtime".to_owned(), json!({"imageFs": disk(at, Some(fs), used)}));
    }
    Value::Object(stats)
}

fn pod_stats<'a>(pod: &'a PodReading, reading: &Reading, time: &'a str, extent: SummaryScope) -> Stats<'a, OfPod<'a>> {
    let at = reading.at;
    let meta = &pod.pod.metadata;
    let fs = reading.node.file_system;
    let mut stats = Map::new();
    if extent == SummaryScope::All {
        let rx = pod.traffic.rx_bytes;
        let tx = pod.traffic.tx_bytes;
        let interface = json!({"name": "eth0", "rxBytes": rx, "rxErrors": 0, "txBytes": tx, "txErrors": 0});
        let mut network = json!({"time": at.to_rfc3339(), "interfaces": [interface]});
        if let (Value::Object(network), Value::Object(interface)) = (&mut network, interface) {
            network.extend(interface);
        }
        stats.insert("network".to_owned(), network);
        let own = pod.disk.volumes.iter().map(|(name, (_, taken))| named(disk(at, fs, *taken), name));
        let claimed = pod.disk.claims.iter().map(|(name, used @ ClaimUse { claim, taken, .. })| {
            let mut volume = named(disk(at, fs.map(|fs| used.within(fs)), *taken), name);
            volume["pvcRef"] = json!({"name": claim, "namespace": meta.namespace});
            volume
        });
        let volumes: Vec<Value> = own.chain(claimed).collect();
        if !volumes.is_empty() {
            stats.insert("volume".to_owned(), Value::Array(volumes));
        }
        stats.insert("ephemeral-storage".to_owned(), disk(at, fs, pod.disk.ephemeral()));
    }
    let pod_ref = PodRef { name: meta.name.as_deref(), namespace: meta.namespace.as_deref(), uid: pod.uid.as_str() };
    let containers = pod.containers.iter().map(|container| container_stats(pod, container, (at, time, fs), extent));
    Stats {
        own: OfPod { pod_ref, containers: containers.collect() },
        start_time: pod.pod.status.as_ref().and_then(|status| status.start_time).map(|start| start.0.to_rfc3339()),
        cpu: cpu(time, pod.rate(), pod.sum(|container| container.usage.cpu_ns)),
        memory: memory(time, pod.memory_bytes(), None),
        more: stats,
    }
}

fn container_stats<'a>(
    pod: &PodReading,
    container: &'a ContainerReading,
    (at, time, fs): (Time, &'a str, Option<FileSystem>),
    extent: SummaryScope,
) -> Stats<'a, OfContainer<'a>> {
    let usage = &container.usage;
    let load = container.load;
    let http = load.requests.map(|requests| Http {
        milli_requests_per_second: requests.per_s_milli,
        milli_errors_per_second: load.failed_per_s_milli,
        milli_abandoned_per_second: std::num::NonZero::new(load.abandoned_per_s_milli),
        milli_requests_in_flight: requests.at_a_time_milli,
        window_milliseconds: load.window_ms,
    });
    let tcp = load.opaque.map(|connections| Tcp {
        milli_connections_per_second: connections.per_s_milli,
        milli_connections_open: connections.at_a_time_milli,
        window_milliseconds: load.window_ms,
    });
    let mut more = Map::new();
    if extent == SummaryScope::All {
        let ContainerDisk { own, logs } = pod.disk.containers.get(&*container.name).copied().unwrap_or_default();
        more.extend([("rootfs".to_owned(), disk(at, fs, own)), ("logs".to_owned(), disk(at, fs, logs))]);
    }
    Stats {
        own: OfContainer { name: &container.name, http, tcp },
        start_time: Some(container.started_at.to_rfc3339()),
        cpu: cpu(time, container.rate, usage.cpu_ns),
        memory: Memory {
            peak_bytes: Some(container.peak_bytes),
            ..memory(time, usage.memory_bytes, usage.memory_limit)
        },
        more,
    }
}

fn named(mut value: Value, name: &str) -> Value {
    value["name"] = json!(name);
    value
}

fn cpu(time: &str, rate: Option<Rate>, total_ns: u64) -> Cpu<'_> {
    let (usage_nano_cores, window_milliseconds) = rate.map(|rate| (rate.per_s, rate.window_ms)).unzip();
    Cpu { time, usage_core_nano_seconds: total_ns, usage_nano_cores, window_milliseconds }
}

fn memory(time: &str, bytes: u64, limit: Option<u64>) -> Memory<'_> {
    let available_bytes = limit.map(|limit| limit.saturating_sub(bytes));
    Memory { time, usage_bytes: bytes, working_set_bytes: bytes, rss_bytes: bytes, available_bytes, peak_bytes: None }
}

fn disk(at: Time, fs: Option<FileSystem>, used: FileTotals) -> Value {
    let mut disk = json!({"time": at.to_rfc3339(), "usedBytes": used.bytes, "inodesUsed": used.files});
    if let Some(fs) = fs {
        disk["availableBytes"] = json!(fs.bytes.available);
        disk["capacityBytes"] = json!(fs.bytes.capacity);
        disk["inodesFree"] = json!(fs.inodes.available);
        disk["inodes"] = json!(fs.inodes.capacity);
    }
    disk
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounting::disk_use::{DiskUse, Medium};
    use crate::collections::small_map::SmallMap;
    use crate::sandbox::load::{ClientLoad, Load};
    use dhow_agent::eviction::Availability;
    use dhow_runtime_contract::Usage;
    use dhow_switch::Traffic;
    use dhow_types::Uid;
    use std::sync::Arc;

    #[test]
    fn the_summary_says_what_a_kubelets_says() {
        let pod =
            serde_json::from_value(json!({"metadata": {"name": "web", "namespace": "shop", "uid": "u1"}})).unwrap();
        let container = |name: &str, cpu_ns, per_s| ContainerReading {
            name: name.into(),
            attempt: 0,
            peak_bytes: 120,
            started_at: Time::from_ms(1_000),
            usage: Usage { cpu_ns, memory_bytes: 100, memory_limit: Some(150), ..Usage::default() },
            rate: Some(Rate { per_s, window_ms: 15_000 }),
            load: ClientLoad {
                requests: (name == "a").then_some(Load { per_s_milli: 2500, at_a_time_milli: 300 }),
                window_ms: 5_000,
                ..ClientLoad::default()
            },
            outcomes: None,
            abandoned: 0,
        };
        let taken = |bytes| FileTotals { bytes, files: 1 };
        let disk = DiskUse {
            containers: SmallMap::from_iter([("a".to_owned(), ContainerDisk { own: taken(1), logs: taken(2) })]),
            volumes: SmallMap::from_iter([
                ("data".to_owned(), (Medium::Disk, taken(4))),
                ("fast".to_owned(), (Medium::Memory, taken(8))),
            ]),
            claims: SmallMap::from_iter([(
                "db".to_owned(),
                ClaimUse { claim: "db-0".to_owned(), taken: taken(16), limit: None },
            )]),
        };
        let pod = PodReading {
            uid: Uid::new("u1"),
            pod: Arc::new(pod),
            traffic: Traffic { rx_bytes: 11, tx_bytes: 22 },
            containers: vec![container("a", 10, 3), container("b", 20, 4)],
            disk: Arc::new(disk),
        };
        let node = NodeReading {
            cpu_ns: Some(99),
            rate: None,
            memory: Some(Availability { capacity: 10, available: 4 }),
            file_system: None,
        };
        let reading = Reading { at: Time::from_ms(2_000), node, pods: vec![pod] };
        let summary = |extent| serde_json::from_str::<Value>(&summary(&NodeName::new("n1"), &reading, extent)).unwrap();
        let all = summary(SummaryScope::All);
        for (path, value) in [
            ("/node/nodeName", json!("n1")),
            ("/node/cpu/usageCoreNanoSeconds", json!(99)),
            ("/node/memory/workingSetBytes", json!(6)),
            ("/node/memory/rssBytes", json!(6)),
            ("/pods/0/podRef", json!({"name": "web", "namespace": "shop", "uid": "u1"})),
            ("/pods/0/cpu/usageNanoCores", json!(7)),
            ("/pods/0/cpu/usageCoreNanoSeconds", json!(30)),
            ("/pods/0/containers/1/memory/availableBytes", json!(50)),
            ("/pods/0/containers/0/cpu/time", json!("1970-01-01T00:00:02Z")),
            ("/pods/0/containers/0/logs/usedBytes", json!(2)),
            ("/pods/0/containers/0/http/milliRequestsPerSecond", json!(2500)),
            ("/pods/0/containers/0/memory/peakBytes", json!(120)),
            ("/pods/0/network/rxBytes", json!(11)),
            ("/pods/0/volume/0/name", json!("data")),
            ("/pods/0/volume/1/usedBytes", json!(8)),
            ("/pods/0/volume/2/usedBytes", json!(16)),
            ("/pods/0/volume/2/pvcRef", json!({"name": "db-0", "namespace": "shop"})),
            ("/pods/0/ephemeral-storage/usedBytes", json!(7)),
            ("/pods/0/memory/workingSetBytes", json!(208)),
        ] {
            assert_eq!(all.pointer(path), Some(&value), "{path}");
        }
        let some = summary(SummaryScope::of("only_cpu_and_memory=true"));
        assert!(some.pointer("/pods/0/network").is_none() && some.pointer("/pods/0/containers/0/logs").is_none());
        assert_eq!(some.pointer("/pods/0/containers/0/memory/workingSetBytes"), Some(&json!(100)));
    }
}
