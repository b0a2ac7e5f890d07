//! A bounded queue of events, and the task that fills it.

use std::fmt::Display;
use std::time::Duration;

use dhow_tasks::boxed;
use dhow_types::Backoff;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::Event;

/// The delays between attempts to restore a subscription.
pub(crate) const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// The events of one trigger or subscription. Dropping it ends the subscription.
pub struct Source {
    name: String,
    concurrency: usize,
    events: mpsc::Receiver<Event>,
    stop: Option<oneshot::Sender<()>>,
    _task: JoinSet<()>,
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
        let ((stop, stopped), mut tasks) = (oneshot::channel(), JoinSet::new());
        tasks.spawn(boxed(task(Stop(stopped))));
        Self { name, concurrency, events, stop: Some(stop), _task: tasks }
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
    log: impl Fn(&str),
    connect: impl Fn() -> F,
) -> T {
    let mut backoff = RECONNECT;
    loop {
        let delay = backoff.next_delay();
        log(&format!("{error}; subscribing again in {delay:?}"));
        tokio::time::sleep(delay).await;
        match connect().await {
            Ok(connection) => {
                log("subscribed again");
                return connection;
            }
            Err(next) => error = next,
        }
    }
}
