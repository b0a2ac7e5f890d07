//! Encodes spans as OTLP JSON.

use crate::tracer::{Ended, Owner};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A span of a request that was received.
const SERVER: u8 = 2;
/// The status of a span that has failed.
const ERROR: u8 = 2;

/// The body of a request to the collector. `common` is said of all spans.
pub(crate) fn encode(spans: &[Ended], common: &[(String, String)]) -> Vec<u8> {
    let mut by_owner: BTreeMap<&Owner, Vec<Value>> = BTreeMap::new();
    for span in spans {
        by_owner.entry(&span.owner).or_default().push(encode_span(span));
    }
    let resource = |(owner, spans): (&Owner, Vec<Value>)| {
        let mut attributes = vec![text("service.name", &owner.name)];
        if !owner.namespace.is_empty() {
            attributes.extend(["service.namespace", "k8s.namespace.name"].map(|name| text(name, &owner.namespace)));
        }
        attributes.extend(common.iter().map(|(name, value)| text(name, value)));
        json!({"resource": {"attributes": attributes}, "scopeSpans": [{"scope": {"name": "dhow"}, "spans": spans}]})
    };
    let all: Vec<Value> = by_owner.into_iter().map(resource).collect();
    json!({ "resourceSpans": all }).to_string().into_bytes()
}

fn encode_span(span: &Ended) -> Value {
    let mut attributes: Vec<Value> = span.attributes.iter().map(|(name, value)| text(name, value)).collect();
    let status = json!({"intValue": span.status.to_string()});
    attributes.push(json!({"key": "http.response.status_code", "value": status}));
    json!({
        "traceId": format!("{:032x}", span.context.trace),
        "spanId": format!("{:016x}", span.context.span),
        "parentSpanId": span.parent.map(|parent| format!("{parent:016x}")).unwrap_or_default(),
        "name": span.name,
        "kind": SERVER,
        "startTimeUnixNano": span.begun_ns.to_string(),
        "endTimeUnixNano": span.ended_ns.to_string(),
        "attributes": attributes,
        "status": if span.status >= 500 { json!({"code": ERROR}) } else { json!({}) },
    })
}

fn text(name: &str, value: &str) -> Value {
    json!({"key": name, "value": {"stringValue": value}})
}
