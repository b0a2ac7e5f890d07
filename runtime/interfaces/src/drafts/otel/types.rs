//! The types of `wasi:otel`'s tracing and logs interfaces, and their conversion.
#![allow(dead_code, reason = "the interface defines the records and variants, and the host reads only some fields")]

use std::fmt::Write as _;

use dhow_spans::{Context, ProgramSpan, SpanEvent, SpanKind, SpanLink, SpanStatus};
use wasmtime::component::{ComponentType, Lift, Lower, flags};

/// Maximum length of a log line. The rest is cut off.
const LINE_BYTES_MAX: usize = 16 << 10;

flags! {
    TraceFlags {
        #[component(name = "sampled")]
        const SAMPLED;
    }
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Datetime {
    seconds: u64,
    nanoseconds: u32,
}

/// The value is JSON text.
#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct KeyValue {
    key: String,
    value: String,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Resource {
    attributes: Vec<KeyValue>,
    #[component(name = "schema-url")]
    schema_url: Option<String>,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Scope {
    name: String,
    version: Option<String>,
    #[component(name = "schema-url")]
    schema_url: Option<String>,
    attributes: Vec<KeyValue>,
}

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
pub(super) struct SpanContext {
    #[component(name = "trace-id")]
    trace_id: String,
    #[component(name = "span-id")]
    span_id: String,
    #[component(name = "trace-flags")]
    trace_flags: TraceFlags,
    #[component(name = "is-remote")]
    is_remote: bool,
    #[component(name = "trace-state")]
    trace_state: Vec<(String, String)>,
}

#[derive(Clone, ComponentType, Copy, Lift)]
#[component(enum)]
#[repr(u8)]
pub(super) enum Kind {
    #[component(name = "client")]
    Client,
    #[component(name = "server")]
    Server,
    #[component(name = "producer")]
    Producer,
    #[component(name = "consumer")]
    Consumer,
    #[component(name = "internal")]
    Internal,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Event {
    name: String,
    time: Datetime,
    attributes: Vec<KeyValue>,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct Link {
    #[component(name = "span-context")]
    context: SpanContext,
    attributes: Vec<KeyValue>,
}

#[derive(ComponentType, Lift)]
#[component(variant)]
pub(super) enum Status {
    #[component(name = "unset")]
    Unset,
    #[component(name = "ok")]
    Ok,
    #[component(name = "error")]
    Error(String),
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct SpanData {
    #[component(name = "span-context")]
    context: SpanContext,
    #[component(name = "parent-span-id")]
    parent: String,
    #[component(name = "span-kind")]
    kind: Kind,
    name: String,
    #[component(name = "start-time")]
    start: Datetime,
    #[component(name = "end-time")]
    end: Datetime,
    attributes: Vec<KeyValue>,
    events: Vec<Event>,
    links: Vec<Link>,
    status: Status,
    #[component(name = "instrumentation-scope")]
    scope: Scope,
    #[component(name = "dropped-attributes")]
    dropped_attributes: u32,
    #[component(name = "dropped-events")]
    dropped_events: u32,
    #[component(name = "dropped-links")]
    dropped_links: u32,
}

#[derive(ComponentType, Lift)]
#[component(record)]
pub(super) struct LogRecord {
    timestamp: Option<Datetime>,
    #[component(name = "observed-timestamp")]
    observed_timestamp: Option<Datetime>,
    #[component(name = "severity-text")]
    severity_text: Option<String>,
    #[component(name = "severity-number")]
    severity_number: Option<u8>,
    body: Option<String>,
    attributes: Option<Vec<KeyValue>>,
    #[component(name = "event-name")]
    event_name: Option<String>,
    resource: Option<Resource>,
    #[component(name = "instrumentation-scope")]
    scope: Option<Scope>,
    #[component(name = "trace-id")]
    trace_id: Option<String>,
    #[component(name = "span-id")]
    span_id: Option<String>,
    #[component(name = "trace-flags")]
    trace_flags: Option<TraceFlags>,
}

impl Datetime {
    fn ns(&self) -> u64 {
        self.seconds.saturating_mul(1_000_000_000).saturating_add(self.nanoseconds.into())
    }
}

impl SpanContext {
    /// Without a trace the IDs are zero, which OpenTelemetry reads as "no span".
    pub(super) fn new(context: Option<Context>, trace_state: &str) -> Self {
        let Context { trace, span, is_sampled } = context.unwrap_or(Context { trace: 0, span: 0, is_sampled: false });
        let entries = trace_state.split(',').filter_map(|entry| entry.trim().split_once('='));
        Self {
            trace_id: format!("{trace:032x}"),
            span_id: format!("{span:016x}"),
            trace_flags: if is_sampled { TraceFlags::SAMPLED } else { TraceFlags::empty() },
            is_remote: false,
            trace_state: entries.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        }
    }

    /// "No span" as wasmCloud's programs expect it.
    pub(super) fn without_ids(self) -> Self {
        Self { trace_id: String::new(), span_id: String::new(), ..self }
    }

    /// `None` if an ID is zero or not hexadecimal.
    pub(super) fn parse(&self) -> Option<Context> {
        let trace = u128::from_str_radix(&self.trace_id, 16).ok().filter(|id| *id != 0)?;
        let is_sampled = self.trace_flags.contains(TraceFlags::SAMPLED);
        Some(Context { trace, span: span_id(&self.span_id)?, is_sampled })
    }
}

fn span_id(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|id| *id != 0)
}

fn pairs(attributes: Vec<KeyValue>) -> Vec<(String, String)> {
    attributes.into_iter().map(|KeyValue { key, value }| (key, value)).collect()
}

impl SpanData {
    /// `None` if its IDs are invalid.
    pub(super) fn parse(self) -> Option<ProgramSpan> {
        let event =
            |Event { name, time, attributes }| SpanEvent { name, time_ns: time.ns(), attributes: pairs(attributes) };
        let link = |link: Link| Some(SpanLink { context: link.context.parse()?, attributes: pairs(link.attributes) });
        Some(ProgramSpan {
            context: self.context.parse()?,
            parent: span_id(&self.parent),
            kind: match self.kind {
                Kind::Client => SpanKind::Client,
                Kind::Server => SpanKind::Server,
                Kind::Producer => SpanKind::Producer,
                Kind::Consumer => SpanKind::Consumer,
                Kind::Internal => SpanKind::Internal,
            },
            name: self.name,
            scope: self.scope.name,
            start_ns: self.start.ns(),
            end_ns: self.end.ns(),
            attributes: pairs(self.attributes),
            events: self.events.into_iter().map(event).collect(),
            links: self.links.into_iter().filter_map(link).collect(),
            status: match self.status {
                Status::Unset => SpanStatus::Unset,
                Status::Ok => SpanStatus::Ok,
                Status::Error(message) => SpanStatus::Error(message),
            },
            dropped_attributes: self.dropped_attributes,
            dropped_events: self.dropped_events,
            dropped_links: self.dropped_links,
        })
    }
}

impl LogRecord {
    /// One line in the format of `wasi:logging`, followed by the attributes and the trace.
    pub(super) fn line(self) -> String {
        const LEVELS: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];
        let by_number = self.severity_number.and_then(|number| LEVELS.get(usize::from(number.checked_sub(1)? / 4)));
        let mut line = format!("{:<5} ", by_number.copied().or(self.severity_text.as_deref()).unwrap_or("INFO"));
        if let Some(scope) = self.scope.filter(|scope| !scope.name.is_empty()) {
            line += &scope.name;
            line += ": ";
        }
        let body = self.body.unwrap_or_default();
        line += serde_json::from_str::<String>(&body).unwrap_or(body).trim_end();
        let own = [("event", self.event_name), ("trace_id", self.trace_id), ("span_id", self.span_id)];
        let own = own.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
        for (key, value) in pairs(self.attributes.unwrap_or_default()).into_iter().chain(own) {
            if line.len() < LINE_BYTES_MAX {
                write!(line, " {key}={value}").expect("writing to a string succeeds");
            }
        }
        line[..line.floor_char_boundary(LINE_BYTES_MAX)].replace('\n', "\\n") + "\n"
    }
}
