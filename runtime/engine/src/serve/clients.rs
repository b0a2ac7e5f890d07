//! Keeps handlers running after their client has left, for a bounded time.
//!
//! A handler that is dropped between two statements leaves locks and half-finished work behind.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::concurrent_instances::InstanceClient;
use super::{all, report_panic};

/// The handlers that work for one client, which is an HTTP/1 connection or an HTTP/2 stream. Dropping it terminates
/// them.
#[derive(Default)]
pub(super) struct Guests {
    /// Handlers whose response has begun.
    answered: JoinSet<()>,
    /// A handler whose client left before that.
    abandoned: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The client's part in an instance that serves other clients as well.
    pub(super) shared: Option<InstanceClient>,
}

impl Guests {
    /// Runs the handlers of a client that has left. After `max`, it calls `before_termination` and terminates them.
    pub(super) async fn finish(self, max: Duration, before_termination: impl FnOnce()) {
        let Self { mut answered, abandoned, shared } = self;
        drop(shared);
        if let Some(handler) = abandoned {
            answered.spawn(handler);
        }
        if timeout(max, all(&mut answered)).await.is_err() {
            before_termination();
        }
    }
}

/// A handler that runs in its client's task. If that task drops it unfinished, it moves to the client's [`Guests`].
pub(super) struct InlineHandler<'a, F: Future<Output = ()> + Send + Unpin + 'static> {
    handler: Option<F>,
    guests: &'a Mutex<Guests>,
}

impl<'a, F: Future<Output = ()> + Send + Unpin + 'static> InlineHandler<'a, F> {
    pub(super) fn new(handler: F, guests: &'a Mutex<Guests>) -> Self {
        Self { handler: Some(handler), guests }
    }

    /// Continues the handler in a task of its own.
    pub(super) fn spawn(mut self) {
        let answered = &mut self.guests.lock().answered;
        while let Some(ended) = answered.try_join_next() {
            report_panic(ended);
        }
        if let Some(handler) = self.handler.take() {
            answered.spawn(handler);
        }
    }

    /// Drops the handler where it stands.
    pub(super) fn terminate(mut self) {
        self.handler = None;
    }
}

impl<F: Future<Output = ()> + Send + Unpin + 'static> Future for InlineHandler<'_, F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(handler) = &mut self.handler {
            ready!(Pin::new(handler).poll(cx));
            self.handler = None;
        }
        Poll::Ready(())
    }
}

impl<F: Future<Output = ()> + Send + Unpin + 'static> Drop for InlineHandler<'_, F> {
    fn drop(&mut self) {
        // It is not spawned here, because this also runs when the container is killed or the runtime shuts down.
        if let Some(handler) = self.handler.take() {
            self.guests.lock().abandoned = Some(Box::pin(handler));
        }
    }
}
