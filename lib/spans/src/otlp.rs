//! Encodes spans as OTLP JSON.

use crate::context::Context;
use crate::program::{ProgramSpan, SpanKind, SpanStatus};
use crate::tracer::{Ended, Owner, SERVER_PORT, Work};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The status codes of a span.
const OK: u8 = 1;
const ERROR: u8 = 2;
/// The scope of Dhow's own spans.
const SCOPE: &str = "dhow";

/// The body of a request to the collector. `common` is said of all spans.
pub(crate) fn encode(spans: &[Ended], common: &[(String, String)]) -> Vec<u8> {
    let mut by_owner: BTreeMap<&Owner, BTreeMap<&str, Vec<Value>>> = BTreeMap::new();
    for span in spans {
        let scope = if let Work::Program(span) = &span.work { &span.scope } else { SCOPE };
        by_owner.entry(&span.owner).or_default().entry(scope).or_default().push(encode_span(span));
    }
    let resource = |(owner, scopes): (&Owner, BTreeMap<&str, Vec<Value>>)| {
        let mut attributes = vec![text("service.name", &owner.name)];
        if !owner.namespace.is_empty() {
            attributes.extend(["service.namespace", "k8s.namespace.name"].map(|name| text(name, &owner.namespace)));
        }
        // Keys must be unique: the owner's take precedence, then the last of the others.
        for (name, value) in common.iter().rev() {
            if attributes.iter().all(|known| known["key"] != **name) {
                attributes.push(text(name, value));
            }
        }
        let scopes = scopes.into_iter().map(|(name, spans)| json!({"scope": {"name": name}, "spans": spans}));
        json!({"resource": {"attributes": attributes}, "scopeSpans": scopes.collect::<Value>()})
    };
    let all: Vec<Value> = by_owner.into_iter().map(resource).collect();
    json!({ "resourceSpans": all }).to_string().into_bytes()
}

fn encode_span(span: &Ended) -> Value {
    let attribute = |(name, value): &(&str, String)| match *name {
        SERVER_PORT => json!({"key": name, "value": {"intValue": value}}),
        _ => text(name, value),
    };
    let mut attributes: Vec<Value> = span.attributes.iter().map(attribute).collect();
    match &span.work {
        Work::Request { context, parent, begun_ns, ended_ns, name, status } => {
            attributes.push(json!({"key": "http.response.status_code", "value": {"intValue": status.to_string()}}));
            let mut span = head(*context, *parent, name, SpanKind::Server, [*begun_ns, *ended_ns]);
            span["attributes"] = attributes.into();
            span["status"] = if *status >= 500 { json!({"code": ERROR}) } else { json!({}) };
            span
        }
        Work::Program(span) => encode_program_span(span, attributes),
    }
}

fn encode_program_span(span: &ProgramSpan, mut attributes: Vec<Value>) -> Value {
    let mut encoded = head(span.context, span.parent, &span.name, span.kind, [span.start_ns, span.end_ns]);
    attributes.extend(typed(&span.attributes));
    encoded["attributes"] = attributes.into();
    let events = span.events.iter().map(|event| {
        json!({"name": event.name, "timeUnixNano": event.time_ns.to_string(), "attributes": typed(&event.attributes)})
    });
    encoded["events"] = events.collect();
    let links = span.links.iter().map(|link| {
        let mut encoded = ids(link.context);
        encoded["attributes"] = typed(&link.attributes).into();
        encoded
    });
    encoded["links"] = links.collect();
    encoded["status"] = match &span.status {
        SpanStatus::Unset => json!({}),
        SpanStatus::Ok => json!({"code": OK}),
        SpanStatus::Error(message) => json!({"code": ERROR, "message": message}),
    };
    encoded["droppedAttributesCount"] = span.dropped_attributes.into();
    encoded["droppedEventsCount"] = span.dropped_events.into();
    encoded["droppedLinksCount"] = span.dropped_links.into();
    encoded
}

fn ids(context: Context) -> Value {
    json!({"traceId": format!("{:032x}", context.trace), "spanId": format!("{:016x}", context.span)})
}

/// The fields that all spans have.
fn head(context: Context, parent: Option<u64>, name: &str, kind: SpanKind, [start_ns, end_ns]: [u64; 2]) -> Value {
    let mut span = ids(context);
    span["parentSpanId"] = parent.map(|parent| format!("{parent:016x}")).unwrap_or_default().into();
    span["name"] = name.into();
    span["kind"] = (kind as u8).into();
    span["startTimeUnixNano"] = start_ns.to_string().into();
    span["endTimeUnixNano"] = end_ns.to_string().into();
    span
}

fn text(name: &str, value: &str) -> Value {
    json!({"key": name, "value": {"stringValue": value}})
}

/// Attributes whose values are JSON text. A collector rejects a whole batch, with the spans of other Pods, for one value
/// that it cannot decode. So whatever is not a scalar or a flat list is sent as text.
fn typed(attributes: &[(String, String)]) -> Vec<Value> {
    let attribute = |(name, source): &(String, String)| {
        let value = match serde_json::from_str(source) {
            Ok(Value::Array(items)) => {
                let items = items.iter().map(scalar).collect::<Option<Value>>();
                items.map(|items| json!({"arrayValue": {"values": items}}))
            }
            Ok(value) => scalar(&value),
            Err(_) => None,
        };
        value.map_or_else(|| text(name, source), |value| json!({"key": name, "value": value}))
    };
    attributes.iter().map(attribute).collect()
}

fn scalar(value: &Value) -> Option<Value> {
    match value {
        Value::Bool(_) => Some(json!({"boolValue": value})),
        Value::Number(number) if number.is_i64() => Some(json!({"intValue": number.to_string()})),
        Value::Number(number) => Some(json!({"doubleValue": number.as_f64()?})),
        Value::String(text) => Some(json!({"stringValue": text})),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attribute_values_keep_their_types() {
        for (source, expected) in [
            ("true", json!({"boolValue": true})),
            ("-7", json!({"intValue": "-7"})),
            ("0.5", json!({"doubleValue": 0.5})),
            ("\"a\"", json!({"stringValue": "a"})),
            ("[1]", json!({"arrayValue": {"values": [{"intValue": "1"}]}})),
            ("[[1]]", json!({"stringValue": "[[1]]"})),
            ("not JSON", json!({"stringValue": "not JSON"})),
        ] {
            assert_eq!(typed(&[("a".to_owned(), source.to_owned())])[0]["value"], expected, "{source}");
        }
    }
}
