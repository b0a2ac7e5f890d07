//! A bounded queue of events, and the task that fills it.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use dhow_host::metered;
use dhow_tasks::boxed;
use dhow_types::Backoff;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Event;

/// The delays between attempts to restore a subscription.
pub(crate) const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// How much of an error reaches the Pod's status. The log has all of it.
const REASON_BYTES_MAX: usize = 512;

/// The time for which a past loss is still reported. The node checks every 5 s.
const PAST_SHOWN: Duration = Duration::from_secs(10);

/// The events of one trigger or subscription. Dropping it ends the subscription.
pub struct Source {
    name: String,
    concurrency: usize,
    events: mpsc::Receiver<Event>,
    stop: Option<oneshot::Sender<()>>,
    outage: Option<Outage>,
    _task: JoinSet<()>,
}

/// The future of a container's place in its shared subscriptions, once it stops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Departure {
    /// The container or a successor will resume the session.
    #[default]
    Stays,
    /// Its Pod is being deleted. Without a decision by that time, it stays.
    Undecided { until: Instant },
    /// Another Pod of its workload is ready.
    Replaced,
    /// No Pod will take the place of its Pod.
    Removed,
}

/// Tells whether a source has lost its subscription or has set messages aside, and carries its container's
/// [`Departure`] to it. Clones share the state.
#[derive(Clone)]
pub struct Outage {
    source: Arc<str>,
    state: Arc<Mutex<OutageState>>,
}

#[derive(Default)]
struct OutageState {
    reason: Option<String>,
    /// A loss that is over, and when it was noticed.
    past: Option<(String, Instant)>,
    set_aside: Option<String>,
    departure: watch::Sender<Departure>,
}

impl Outage {
    pub(crate) fn new(source: &str) -> Self {
        Self { source: source.into(), state: Arc::default() }
    }

    /// The source's name and its last error, or `None` while it is subscribed.
    pub fn reason(&self) -> Option<String> {
        let state = self.state.lock();
        let past = state.past.as_ref().filter(|(_, at)| at.elapsed() < PAST_SHOWN).map(|(reason, _)| reason);
        state.reason.as_ref().or(past).cloned()
    }

    /// Returns the number and directory of the set-aside messages, if there are any.
    pub fn set_aside(&self) -> Option<String> {
        self.state.lock().set_aside.clone()
    }

    /// Takes effect when the source stops.
    pub fn depart(&self, departure: Departure) {
        self.state.lock().departure.send_replace(departure);
    }

    pub(crate) fn departure(&self) -> watch::Receiver<Departure> {
        self.state.lock().departure.subscribe()
    }

    pub(crate) fn begin(&self, error: &impl Display) {
        self.state.lock().reason = Some(self.describe(error));
    }

    pub(crate) fn end(&self) {
        self.state.lock().reason = None;
    }

    /// Reports a loss that is already over.
    pub(crate) fn note(&self, loss: &str) {
        self.state.lock().past = Some((self.describe(&loss), Instant::now()));
    }

    pub(crate) fn report_set_aside(&self, messages: Option<String>) {
        self.state.lock().set_aside = messages;
    }

    fn describe(&self, error: &impl Display) -> String {
        let reason = format!("{}: {error}", self.source);
        reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
    }
}

/// Tells a source's task to produce no more events.
pub(crate) struct Stop(oneshot::Receiver<()>);

impl Stop {
    pub(crate) async fn requested(self) {
        let _dropped = self.0.await;
    }
}

impl Source {
    /// Spawns `task`, which must drop all senders of `events` when it has stopped.
    pub(crate) fn new<F: Future<Output = ()> + Send + 'static>(
        name: String,
        concurrency: usize,
        events: mpsc::Receiver<Event>,
        task: impl FnOnce(Stop) -> F,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(metered(boxed(task(Stop(stopped)))));
        Self { name, concurrency, events, stop: Some(stop), outage: None, _task: tasks }
    }

    /// The same for a subscription at a broker, whose task reports when it is lost.
    pub(crate) fn at_broker<F: Future<Output = ()> + Send + 'static>(
        name: String,
        concurrency: usize,
        events: mpsc::Receiver<Event>,
        task: impl FnOnce(Stop, Outage) -> F,
    ) -> Self {
        let outage = Outage::new(&name);
        Self::new(name, concurrency, events, |stop| task(stop, outage.clone())).with_outage(outage)
    }

    pub(crate) fn with_outage(self, outage: Outage) -> Self {
        Self { outage: Some(outage), ..self }
    }

    /// The state of its subscription, if it has a broker.
    pub fn outage(&self) -> Option<Outage> {
        self.outage.clone()
    }

    /// Its name in the log. It contains no credentials.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// How many of its events may be handled at a time.
    pub fn concurrency(&self) -> usize {
        self.concurrency
    }

    /// The next event, or `None` after the last. It is cancel-safe.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await
    }

    /// Accepts no more events. Those that are queued can still be taken.
    pub fn stop(&mut self) {
        self.stop = None;
    }
}

/// Restores a subscription that failed with `error`, however long that takes.
pub(crate) async fn reconnect<T, E: Display, F: Future<Output = Result<T, E>>>(
    mut error: E,
    outage: &Outage,
    log: impl Fn(&str),
    connect: impl Fn() -> F,
) -> T {
    let mut backoff = RECONNECT;
    loop {
        outage.begin(&error);
        let delay = backoff.next_delay();
        log(&format!("{error}; subscribing again in {delay:?}"));
        tokio::time::sleep(delay).await;
        match connect().await {
            Ok(connection) => {
                outage.end();
                log("subscribed again");
                return connection;
            }
            Err(next) => error = next,
        }
    }
}
