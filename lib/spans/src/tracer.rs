//! Starts spans and queues finished ones for the exporter.

use crate::context::Context;
use crate::program::ProgramSpan;
use dhow_tasks::Duties;
use dhow_types::Rng;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Request, header};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;

static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
static TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// The longest value of an attribute; the rest is cut off.
pub(crate) const VALUE_BYTES_MAX: usize = 1024;
/// The only attribute of Dhow's spans that is noted as text and exported as a number.
pub(crate) const SERVER_PORT: &str = "server.port";

/// Makes spans. Cheap to clone. The default one has no collector, and makes none.
#[derive(Clone, Default)]
pub struct Tracer(Option<Arc<Inner>>);

pub(crate) struct Inner {
    queue: mpsc::Sender<Ended>,
    /// New traces are kept if the end of their name is below this.
    kept_below: u128,
    chance: AtomicU64,
    pub(crate) exported: AtomicU64,
    pub(crate) dropped: AtomicU64,
    duties: Duties,
}

/// What became of the spans so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The collector has them.
    pub exported: u64,
    /// They found no room in the queue, or the collector did not take them.
    pub dropped: u64,
}

/// Who works on a request: a program of a namespace, or a part of the cluster itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// Empty for the cluster's own parts.
    pub namespace: String,
    /// The name of the workload.
    pub name: String,
}

impl Owner {
    /// A part of the cluster itself.
    pub fn of_cluster(name: &str) -> Self {
        Self { namespace: String::new(), name: name.to_owned() }
    }
}

/// A request that is worked on.
pub struct Span {
    tracer: Arc<Inner>,
    context: Context,
    parent: Option<u64>,
    begun_ns: u64,
    name: String,
    attributes: Vec<(&'static str, String)>,
}

/// A span that waits for the exporter.
pub(crate) struct Ended {
    pub(crate) owner: Owner,
    /// The attributes that Dhow sets.
    pub(crate) attributes: Vec<(&'static str, String)>,
    pub(crate) work: Work,
}

/// The operation that a span covers.
pub(crate) enum Work {
    /// A request that Dhow has served.
    Request { context: Context, parent: Option<u64>, begun_ns: u64, ended_ns: u64, name: String, status: u16 },
    /// Whatever a program has reported.
    Program(Box<ProgramSpan>),
}

impl Tracer {
    pub(crate) fn new(queue: mpsc::Sender<Ended>, ratio: f64) -> Self {
        let chance = AtomicU64::new(getrandom::u64().unwrap_or_else(|_| now_ns()));
        // As the other samplers by ratio, so that all agree about a trace: by the lower seven bytes of its name.
        let kept_below = (ratio * (1u64 << 56) as f64) as u128;
        let exported = AtomicU64::new(0);
        let dropped = AtomicU64::new(0);
        Self(Some(Arc::new(Inner { queue, kept_below, chance, exported, dropped, duties: Duties::default() })))
    }

    /// Returns the record of the export's failures, if there is a collector.
    pub fn duties(&self) -> Option<&Duties> {
        self.0.as_ref().map(|inner| &inner.duties)
    }

    /// A request has come. Its headers name the new span from now on, so that what it causes belongs to that. `None` if there is
    /// no collector, or if the request's trace is not kept.
    pub fn begin<B>(&self, request: &mut Request<B>) -> Option<Span> {
        let mut span = self.join(request.headers_mut())?;
        let host = request.uri().authority().map(|authority| authority.as_str());
        let host = host.or_else(|| request.headers().get(header::HOST)?.to_str().ok());
        span.note("http.request.method", request.method().as_str());
        span.note("url.path", request.uri().path());
        if let Some(scheme) = request.uri().scheme_str() {
            span.note("url.scheme", scheme);
        }
        if let Some(host) = host.and_then(|host| host.parse::<Authority>().ok()) {
            span.note("server.address", host.host().trim_matches(['[', ']']));
            host.port_u16().into_iter().for_each(|port| span.note(SERVER_PORT, port.to_string()));
        }
        span.name(request.method().as_str());
        Some(span)
    }

    fn join(&self, headers: &mut HeaderMap) -> Option<Span> {
        let tracer = self.0.as_ref()?;
        let parent = headers.get(&TRACEPARENT).and_then(|value| Context::parse(value.to_str().ok()?));
        if parent.is_some_and(|parent| !parent.is_sampled) {
            return None;
        }
        let context = match parent {
            Some(parent) => Context { span: tracer.draw(), ..parent },
            None => {
                // It means nothing without its trace.
                headers.remove(&TRACESTATE);
                let trace = u128::from(tracer.draw()) << 64 | u128::from(tracer.draw());
                let is_sampled = trace & ((1 << 56) - 1) < tracer.kept_below;
                Context { trace, span: tracer.draw(), is_sampled }
            }
        };
        if let Ok(value) = HeaderValue::try_from(context.to_string()) {
            headers.insert(&TRACEPARENT, value);
        }
        let parent = parent.map(|parent| parent.span);
        let span = || Span {
            tracer: tracer.clone(),
            context,
            parent,
            begun_ns: now_ns(),
            name: String::new(),
            attributes: Vec::new(),
        };
        context.is_sampled.then(span)
    }

    /// Queues a program's own span. `owner` and `attributes` say where it is from; the program cannot override them.
    /// These spans use at most half of the queue, so that they never displace those of requests.
    pub fn record(&self, owner: Owner, attributes: Vec<(&'static str, String)>, mut span: ProgramSpan) {
        let Some(Inner { queue, dropped, .. }) = self.0.as_deref() else { return };
        match queue.try_reserve() {
            Ok(place) if queue.capacity() >= queue.max_capacity() / 2 => {
                span.trim();
                place.send(Ended { owner, attributes, work: Work::Program(Box::new(span)) });
            }
            _ => drop(dropped.fetch_add(1, Ordering::Relaxed)),
        }
    }

    /// What became of the spans; `None` if there is no collector.
    pub fn counts(&self) -> Option<Counts> {
        let Inner { exported, dropped, .. } = &**self.0.as_ref()?;
        Some(Counts { exported: exported.load(Ordering::Relaxed), dropped: dropped.load(Ordering::Relaxed) })
    }

    pub(crate) fn inner(&self) -> Option<Arc<Inner>> {
        self.0.clone()
    }
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tracer({})", if self.0.is_some() { "on" } else { "off" })
    }
}

impl Inner {
    /// A number that is not zero.
    fn draw(&self) -> u64 {
        // The steps of the generator, so that its numbers follow each other whoever draws them.
        Rng::new(self.chance.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed)).next_u64().max(1)
    }
}

impl Span {
    /// Names what is done: a method and a route, but nothing that each request has for itself.
    pub fn name(&mut self, name: impl Into<String>) {
        self.name = name.into();
    }

    /// Says something of the request, by a name that OpenTelemetry has for it. Replaces an earlier value.
    pub fn note(&mut self, name: &'static str, value: impl Into<String>) {
        let mut value = value.into();
        if value.len() > VALUE_BYTES_MAX {
            value.truncate(value.floor_char_boundary(VALUE_BYTES_MAX));
        }
        self.attributes.retain(|(known, _)| *known != name);
        self.attributes.push((name, value));
    }

    /// The answer begins with this status. `owner` has given it.
    pub fn end(self, owner: Owner, status: u16) {
        let Span { tracer, context, parent, begun_ns, name, attributes } = self;
        let ended_ns = now_ns().max(begun_ns);
        let work = Work::Request { context, parent, begun_ns, ended_ns, name, status };
        let ended = Ended { owner, attributes, work };
        if tracer.queue.try_send(ended).is_err() {
            tracer.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| u64::try_from(since.as_nanos()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(traceparent: &str) -> HeaderMap {
        let pairs =
            [("traceparent", traceparent), ("tracestate", "a=b")].into_iter().filter(|(_, value)| !value.is_empty());
        pairs.map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    fn traceparent(headers: &HeaderMap) -> Option<Context> {
        Context::parse(headers.get(&TRACEPARENT)?.to_str().unwrap())
    }

    #[test]
    fn traces_are_passed_on_and_begun_where_there_is_none() {
        const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-";
        let (queue, mut ended) = mpsc::channel(2);
        let parent = Context::parse(&format!("{PARENT}01")).unwrap();
        // The ratio of new traces that are kept, the header, whether there is a span, and whether the trace goes on.
        for (ratio, given, has_span, goes_on) in [
            (1.0, format!("{PARENT}01"), true, true),
            (0.0, format!("{PARENT}01"), true, true),
            (1.0, format!("{PARENT}00"), false, true),
            (1.0, String::new(), true, false),
            (0.0, String::new(), false, false),
            (1.0, "malformed".to_owned(), true, false),
        ] {
            let tracer = Tracer::new(queue.clone(), ratio);
            let mut headers = headers(&given);
            let span = tracer.join(&mut headers);
            let context = traceparent(&headers).unwrap();
            assert_eq!((span.is_some(), context.trace == parent.trace), (has_span, goes_on), "{ratio} {given}");
            assert_eq!(headers.contains_key(&TRACESTATE), goes_on);
            assert_eq!(context.is_sampled, has_span);
            let Some(span) = span else { continue };
            span.end(Owner { namespace: String::new(), name: "x".to_owned() }, 200);
            let Work::Request { context: own, parent: above, .. } = ended.try_recv().unwrap().work else { panic!() };
            assert_eq!((own, above), (context, goes_on.then_some(parent.span)));
        }
        let mut none = headers("");
        assert!(Tracer::default().join(&mut none).is_none() && traceparent(&none).is_none());
    }

    #[test]
    fn programs_leave_half_of_the_queue_to_requests() {
        let (queue, ended) = mpsc::channel(8);
        let tracer = Tracer::new(queue, 1.0);
        (0..8).for_each(|_| tracer.record(Owner::of_cluster("x"), Vec::new(), crate::program::tests::span()));
        assert_eq!((ended.len(), tracer.counts().unwrap().dropped), (4, 4));
    }

    #[test]
    fn what_finds_no_room_is_counted() {
        let (queue, _ended) = mpsc::channel(2);
        let tracer = Tracer::new(queue, 1.0);
        for _ in 0..5 {
            let mut span = tracer.join(&mut HeaderMap::new()).unwrap();
            span.note("long", "ü".repeat(VALUE_BYTES_MAX));
            assert_eq!(span.attributes[0].1.len(), VALUE_BYTES_MAX);
            span.end(Owner { namespace: String::new(), name: "x".to_owned() }, 200);
        }
        assert_eq!(tracer.counts(), Some(Counts { exported: 0, dropped: 3 }));
    }
}
