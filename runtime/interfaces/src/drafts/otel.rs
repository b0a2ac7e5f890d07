//! `wasi:otel`: a guest's spans go to the node's collector, and its log records to the container's log. Metrics are not
//! exported.

mod types;

use std::time::{Duration, Instant};

use dhow_host::{Guest, Outgoing, Wasi};
use dhow_spans::{Context, Owner};
use parking_lot::Mutex;
use wasmtime::StoreContextMut;
use wasmtime::component::{Linker, Val};

use crate::drafts::logging;
use crate::row::Row;
use types::{LogRecord, SpanContext, SpanData};

const TYPES: &str = "wasi:otel/types@0.2.0-rc.2";
const TRACING: &str = "wasi:otel/tracing@0.2.0-rc.2";
const LOGS: &str = "wasi:otel/logs@0.2.0-rc.2";
const METRICS: &str = "wasi:otel/metrics@0.2.0-rc.2";

pub(crate) const ROWS: &[Row] = &[Row { names: &[TYPES, TRACING, LOGS, METRICS], wasi: Wasi::P2, add_to_linker }];

/// Maximum number of spans that a container exports in a second: one batch of the exporter. Further ones are dropped.
const SPANS_PER_SECOND_MAX: u32 = 512;
/// Maximum number of open spans that an instance tracks as parents of its outgoing requests. Further ones are still
/// exported.
const OPEN_SPANS_MAX: usize = 64;

/// The line that a container's log gets once about telemetry that is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Metrics,
    NoCollector,
    InvalidId,
    Rate,
}

impl Loss {
    fn line(self) -> String {
        let reason = match self {
            Self::Metrics => "metrics are dropped: Dhow exports only the spans and logs of this interface".to_owned(),
            Self::NoCollector => "spans are dropped: the node was started without `--otlp-endpoint`".to_owned(),
            Self::InvalidId => "spans with an invalid trace or span ID are dropped".to_owned(),
            Self::Rate => format!("spans beyond {SPANS_PER_SECOND_MAX} a second are dropped"),
        };
        format!("WARN  wasi:otel: {reason}\n")
    }
}

/// The state of a container.
#[derive(Default)]
struct Telemetry {
    /// The start of the current second, and the spans since then.
    window: Option<(Instant, u32)>,
    reported: Vec<Loss>,
}

impl Telemetry {
    fn admits_span(&mut self, now: Instant) -> bool {
        self.window.take_if(|(start, _)| now.duration_since(*start) >= Duration::from_secs(1));
        let (_, count) = self.window.get_or_insert((now, 0));
        *count = count.saturating_add(1);
        *count <= SPANS_PER_SECOND_MAX
    }
}

/// The spans that an instance is in: that of its request, then its own open ones.
#[derive(Default)]
struct OpenSpans(Vec<Context>);

fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    linker.instance(TYPES)?;
    let mut l = linker.instance(TRACING)?;
    l.func_wrap("outer-span-context", |mut store: StoreContextMut<'_, Guest>, (): ()| {
        let guest = store.data_mut();
        let outer = with_open_spans(guest, |open| open.first().copied());
        let context = SpanContext::new(outer, guest.outgoing.trace_state().unwrap_or_default());
        Ok((if outer.is_none() && !guest.services.dialer.grants.is_spin() { context.without_ids() } else { context },))
    })?;
    l.func_wrap("on-start", |mut store: StoreContextMut<'_, Guest>, (context,): (SpanContext,)| {
        with_open_spans(store.data_mut(), |open| {
            let joins = |span: &Context| open.first().is_some_and(|outer| outer.trace == span.trace);
            let span = context.parse().filter(|span| joins(span) && open.len() <= OPEN_SPANS_MAX);
            open.extend(span);
        });
        Ok(())
    })?;
    l.func_wrap_async("on-end", |mut store: StoreContextMut<'_, Guest>, (span,): (SpanData,)| {
        Box::new(async move {
            match end_span(store.data_mut(), span) {
                Ok(()) => Ok(()),
                Err(loss) => report(store.data_mut(), loss).await,
            }
        })
    })?;
    linker.instance(LOGS)?.func_wrap_async(
        "on-emit",
        |mut store: StoreContextMut<'_, Guest>, (record,): (LogRecord,)| {
            Box::new(async move { logging::write(store.data_mut(), &record.line()).await })
        },
    )?;
    // Untyped, because nothing reads the argument. It succeeds, as it does in Spin without an exporter.
    linker.instance(METRICS)?.func_new_async("export", |mut store, _, _, results| {
        results.fill(Val::Result(Ok(None)));
        Box::new(async move { report(store.data_mut(), Loss::Metrics).await })
    })
}

/// Runs `change` on the instance's open spans, and makes the innermost one the parent of its outgoing requests.
fn with_open_spans<T>(guest: &mut Guest, change: impl FnOnce(&mut Vec<Context>) -> T) -> T {
    let state = guest.state.get_or_init(Mutex::<OpenSpans>::default);
    let OpenSpans(open) = &mut *state.lock();
    let outgoing: &mut Outgoing = &mut guest.outgoing;
    // The parent differs from the one set below if the instance has moved on to another request.
    let current = outgoing.parent_span();
    if open.last() != current.as_ref() {
        *open = current.into_iter().collect();
    }
    let result = change(open);
    if let Some(innermost) = open.last().filter(|span| Some(**span) != current) {
        outgoing.set_parent_span(*innermost);
    }
    result
}

fn end_span(guest: &mut Guest, span: SpanData) -> Result<(), Loss> {
    let span = span.parse().ok_or(Loss::InvalidId)?;
    with_open_spans(guest, |open| {
        if let Some(at) = open.iter().rposition(|open| open.span == span.context.span).filter(|at| *at > 0) {
            open.remove(at);
        }
    });
    let services = &guest.services;
    services.spans.counts().ok_or(Loss::NoCollector)?;
    if !span.context.is_sampled {
        return Ok(());
    }
    if !services.state.get_or_init(Mutex::<Telemetry>::default).lock().admits_span(Instant::now()) {
        return Err(Loss::Rate);
    }
    let workload = guest.net().workload();
    let owner = Owner { namespace: workload.namespace.clone(), name: workload.name.clone() };
    let pod = guest.net().identity().name.clone();
    let container = guest.about.container.clone();
    services.spans.record(owner, vec![("k8s.pod.name", pod), ("k8s.container.name", container)], span);
    Ok(())
}

async fn report(guest: &mut Guest, loss: Loss) -> wasmtime::Result<()> {
    {
        let telemetry = guest.services.state.get_or_init(Mutex::<Telemetry>::default);
        let reported = &mut telemetry.lock().reported;
        if reported.contains(&loss) {
            return Ok(());
        }
        reported.push(loss);
    }
    logging::write(guest, &loss.line()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_span_limit_resets_each_second() {
        let mut telemetry = Telemetry::default();
        let start = Instant::now();
        for (ms, admitted) in [(0, SPANS_PER_SECOND_MAX), (999, 0), (1000, SPANS_PER_SECOND_MAX)] {
            let now = start + Duration::from_millis(ms);
            assert_eq!((0..1000).filter(|_| telemetry.admits_span(now)).count(), admitted as usize, "{ms}");
        }
    }
}
