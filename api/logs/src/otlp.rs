//! Encodes logs as OTLP JSON, with the attributes of OpenTelemetry's semantic conventions for Kubernetes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Serialize;

use crate::record::{records, unix_ns};
use crate::source::{Source, WORKLOAD_KINDS};

/// Consecutive records of one container.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// The Pod.
    pub source: Source,
    /// The container's name.
    pub container: String,
    /// The container's restart count.
    pub attempt: u32,
    /// Complete lines of the log file.
    pub bytes: Vec<u8>,
    /// The number of records in them.
    pub records: u64,
}

// These are structs because a tree of JSON values would take ten times the memory of a batch.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    resource_logs: Vec<ResourceLogs<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceLogs<'a> {
    resource: Resource<'a>,
    scope_logs: [ScopeLogs<'a>; 1],
}

#[derive(Serialize)]
struct Resource<'a> {
    attributes: Vec<Attribute<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ScopeLogs<'a> {
    log_records: Vec<LogRecord<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LogRecord<'a> {
    time_unix_nano: String,
    body: AnyValue<'a>,
    attributes: [Attribute<'a>; 1],
}

#[derive(Serialize)]
struct Attribute<'a> {
    key: Cow<'a, str>,
    value: AnyValue<'a>,
}

#[derive(Serialize)]
enum AnyValue<'a> {
    #[serde(rename = "stringValue")]
    Text(Cow<'a, str>),
    #[serde(rename = "intValue")]
    Integer(String),
}

/// Returns the body of an export request. The `common` attributes apply unless a Pod has one with the same name.
pub fn encode(chunks: &[Chunk], node: &str, common: &[(String, String)]) -> Vec<u8> {
    let resource_logs = chunks.iter().map(|chunk| {
        let log_records = records(&chunk.bytes).into_iter().map(|record| LogRecord {
            time_unix_nano: unix_ns(record.stamp).unwrap_or_default().to_string(),
            body: AnyValue::Text(String::from_utf8_lossy(&record.text).into_owned().into()),
            attributes: [Attribute { key: "log.iostream".into(), value: AnyValue::Text(record.stream.into()) }],
        });
        let scope_logs = [ScopeLogs { log_records: log_records.collect() }];
        ResourceLogs { resource: resource(chunk, node, common), scope_logs }
    });
    serde_json::to_vec(&Request { resource_logs: resource_logs.collect() }).expect("a request is serializable")
}

fn resource<'a>(chunk: &'a Chunk, node: &'a str, common: &'a [(String, String)]) -> Resource<'a> {
    let Source { namespace, name, uid, labels, owners, .. } = &chunk.source;
    let own = [
        // The workload, as for spans, so that a backend can correlate the two.
        ("service.name", owners.last().map_or(name, |owner| &owner.name).as_str()),
        ("service.namespace", namespace),
        ("k8s.namespace.name", namespace),
        ("k8s.node.name", node),
        ("k8s.pod.name", name),
        ("k8s.pod.uid", uid),
        ("k8s.container.name", &chunk.container),
    ];
    let common = common.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let mut texts: BTreeMap<Cow<'a, str>, &str> = common.chain(own).map(|(key, value)| (key.into(), value)).collect();
    for owner in owners.iter().filter(|owner| WORKLOAD_KINDS.contains(&owner.kind.as_str())) {
        texts.insert(format!("k8s.{}.name", owner.kind.to_ascii_lowercase()).into(), &owner.name);
    }
    texts.extend(labels.iter().map(|(key, value)| (format!("k8s.pod.label.{key}").into(), value.as_str())));
    let mut values: BTreeMap<_, _> = texts.into_iter().map(|(key, text)| (key, AnyValue::Text(text.into()))).collect();
    values.insert("k8s.container.restart_count".into(), AnyValue::Integer(chunk.attempt.to_string()));
    Resource { attributes: values.into_iter().map(|(key, value)| Attribute { key, value }).collect() }
}
