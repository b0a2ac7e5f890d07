//! Spans that a program reports itself. Their content is untrusted, so it is bounded before it is queued.

use crate::context::Context;
use crate::tracer::VALUE_BYTES_MAX;

/// Maximum size of a span's attributes, events and links. Those that do not fit are dropped and counted in the span.
const DETAIL_BYTES_MAX: usize = 16 << 10;
/// The cost of each of them besides its text.
const ITEM_BYTES: usize = 64;
/// Attributes that say where a span is from. Only the node sets them.
const RESERVED: [&str; 4] = ["k8s.", "service.name", "service.instance.", "otel.scope."];

/// A finished span of a program.
#[derive(Clone, Debug)]
pub struct ProgramSpan {
    /// Its trace and its ID.
    pub context: Context,
    /// The ID of its parent.
    pub parent: Option<u64>,
    /// Its role in a call.
    pub kind: SpanKind,
    /// The operation.
    pub name: String,
    /// The library that created it.
    pub scope: String,
    /// Nanoseconds since the Unix epoch.
    pub start_ns: u64,
    /// Nanoseconds since the Unix epoch.
    pub end_ns: u64,
    /// Names, and values as JSON text.
    pub attributes: Vec<(String, String)>,
    /// The events during the span.
    pub events: Vec<SpanEvent>,
    /// Related spans.
    pub links: Vec<SpanLink>,
    /// Its outcome.
    pub status: SpanStatus,
    /// The number of attributes that did not fit.
    pub dropped_attributes: u32,
    /// The number of events that did not fit.
    pub dropped_events: u32,
    /// The number of links that did not fit.
    pub dropped_links: u32,
}

/// The role of a span, with its number in OTLP.
#[derive(Clone, Copy, Debug)]
pub enum SpanKind {
    /// Work inside a program.
    Internal = 1,
    /// A request that was received.
    Server = 2,
    /// A request that was sent.
    Client = 3,
    /// A message that was sent.
    Producer = 4,
    /// A message that was received.
    Consumer = 5,
}

/// The outcome of a span.
#[derive(Clone, Debug)]
pub enum SpanStatus {
    /// Not stated.
    Unset,
    /// A success.
    Ok,
    /// A failure, with its description.
    Error(String),
}

/// A point in time within a span.
#[derive(Clone, Debug)]
pub struct SpanEvent {
    /// The name of the event.
    pub name: String,
    /// Nanoseconds since the Unix epoch.
    pub time_ns: u64,
    /// Names, and values as JSON text.
    pub attributes: Vec<(String, String)>,
}

/// A reference to another span.
#[derive(Clone, Debug)]
pub struct SpanLink {
    /// That span.
    pub context: Context,
    /// Names, and values as JSON text.
    pub attributes: Vec<(String, String)>,
}

impl ProgramSpan {
    /// Applies the limits, and removes reserved attributes.
    pub(crate) fn trim(&mut self) {
        shorten(&mut self.name);
        shorten(&mut self.scope);
        if let SpanStatus::Error(message) = &mut self.status {
            shorten(message);
        }
        self.end_ns = self.end_ns.max(self.start_ns);
        let mut budget = Budget(DETAIL_BYTES_MAX);
        let dropped = budget.fit_attributes(&mut self.attributes);
        self.dropped_attributes = self.dropped_attributes.saturating_add(dropped);
        let dropped = retain(&mut self.events, |event| {
            shorten(&mut event.name);
            budget.take(event.name.len()).then(|| budget.fit_attributes(&mut event.attributes)).is_some()
        });
        self.dropped_events = self.dropped_events.saturating_add(dropped);
        let dropped = retain(&mut self.links, |link| {
            budget.take(0).then(|| budget.fit_attributes(&mut link.attributes)).is_some()
        });
        self.dropped_links = self.dropped_links.saturating_add(dropped);
    }
}

/// The bytes that a span may still use.
struct Budget(usize);

impl Budget {
    fn take(&mut self, text_bytes: usize) -> bool {
        self.0.checked_sub(ITEM_BYTES + text_bytes).map(|left| self.0 = left).is_some()
    }

    /// Returns the number of attributes that were dropped.
    fn fit_attributes(&mut self, attributes: &mut Vec<(String, String)>) -> u32 {
        retain(attributes, |(name, value)| {
            if self.0 < ITEM_BYTES || RESERVED.iter().any(|prefix| name.starts_with(prefix)) {
                return false;
            }
            shorten(name);
            if value.len() > VALUE_BYTES_MAX {
                // Cutting the JSON text itself would make it invalid.
                let mut text = serde_json::from_str(value).unwrap_or_else(|_| std::mem::take(value));
                shorten(&mut text);
                *value = serde_json::Value::String(text).to_string();
            }
            self.take(name.len() + value.len())
        })
    }
}

/// Removes items and frees their memory. Returns how many.
fn retain<T>(items: &mut Vec<T>, keep: impl FnMut(&mut T) -> bool) -> u32 {
    let before = items.len();
    items.retain_mut(keep);
    items.shrink_to_fit();
    u32::try_from(before - items.len()).unwrap_or(u32::MAX)
}

fn shorten(text: &mut String) {
    text.truncate(text.floor_char_boundary(VALUE_BYTES_MAX));
    text.shrink_to_fit();
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn span() -> ProgramSpan {
        ProgramSpan {
            context: Context { trace: 1, span: 2, is_sampled: true },
            parent: None,
            kind: SpanKind::Internal,
            name: "work".to_owned(),
            scope: "app".to_owned(),
            start_ns: 1,
            end_ns: 2,
            attributes: Vec::new(),
            events: Vec::new(),
            links: Vec::new(),
            status: SpanStatus::Unset,
            dropped_attributes: 0,
            dropped_events: 0,
            dropped_links: 0,
        }
    }

    #[test]
    fn a_span_is_bounded_and_counts_what_it_loses() {
        let long = "x".repeat(10 * VALUE_BYTES_MAX);
        let mut attributes = vec![("service.namespace".to_owned(), "\"other\"".to_owned())];
        attributes.extend(vec![("a".to_owned(), format!("\"{long}\"")); 100]);
        let event = SpanEvent { name: long.clone(), time_ns: 1, attributes: attributes.clone() };
        let mut span = ProgramSpan { name: long.clone(), attributes, events: vec![event; 10], ..span() };
        span.trim();
        assert_eq!(span.name.capacity(), VALUE_BYTES_MAX);
        assert_eq!(span.attributes[0], ("a".to_owned(), format!("\"{}\"", &long[..VALUE_BYTES_MAX])));
        assert_eq!((span.attributes.len(), span.dropped_attributes), (15, 86));
        assert_eq!((span.events.len(), span.dropped_events), (0, 10));
    }
}
