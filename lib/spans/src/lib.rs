//! Request spans, exported to an OpenTelemetry collector with OTLP over HTTP.
//!
//! A [`Tracer`] starts a [`Span`] for a request, in the trace that its headers name
//! (<https://www.w3.org/TR/trace-context/>) or in a new one, and propagates the trace in the same headers. Finished
//! spans are queued, and an [`Exporter`] sends them in batches. A program's own spans ([`ProgramSpan`]) take the same
//! way. Nodes export logs with the same [`Settings`] and the same client, [`Collector`].
//!
//! Invariants: nothing waits for the collector. A span is counted and dropped if the queue is full or the collector
//! rejects it. A tracer without a collector creates no spans and changes no headers. Deliberately absent: metrics,
//! the encoding of logs, gRPC.

mod collector;
mod context;
mod exporter;
mod otlp;
mod program;
mod settings;
mod tracer;

pub use collector::{Collector, Retry};
pub use context::Context;
pub use exporter::Exporter;
pub use program::{ProgramSpan, SpanEvent, SpanKind, SpanLink, SpanStatus};
pub use settings::{Endpoint, Settings, SettingsError};
pub use tracer::{Counts, Owner, Span, Tracer};
