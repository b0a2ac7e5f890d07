//! Keeps handlers running after their response, or after their client has left, for a bounded time.
//!
//! A handler that is dropped between two statements leaves locks and half-finished work behind. Once its response is
//! complete, the client's connection has no effect on it.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::concurrent_instances::InstanceClient;
use super::instances::HandlerEnd;
use super::{Server, all, report_panic};

/// The handlers that work for one client, which is an HTTP/1 connection or an HTTP/2 stream. Dropping it terminates
/// them.
#[derive(Default)]
pub(super) struct Guests {
    /// Handlers whose response has begun.
    answered: JoinSet<()>,
    /// A handler whose client left before that.
    abandoned: Option<Pin<Box<dyn Future<Output = HandlerEnd> + Send>>>,
    /// That of the latest response, until its body takes it.
    pub(super) delivery: Option<Delivery>,
}

/// Tells a running handler what became of its response. Dropping it says that the client has left without all of it.
pub(super) enum Delivery {
    Alone(oneshot::Sender<()>),
    /// The instance serves other clients as well.
    Shared(InstanceClient),
}

impl Delivery {
    pub(super) fn complete(self) {
        match self {
            // The handler may have ended.
            Self::Alone(sender) => sender.send(()).unwrap_or_default(),
            Self::Shared(client) => client.complete(),
        }
    }
}

impl Guests {
    /// Waits for the handlers of a client that has left.
    pub(super) async fn finish(self, server: &Arc<Server>) {
        let Self { mut answered, abandoned, delivery } = self;
        drop(delivery);
        if let Some(handler) = abandoned {
            answered.spawn(supervise(server.clone(), handler, async { false }));
        }
        all(&mut answered).await;
    }
}

/// Runs a handler within the limit that follows from `is_delivered`, which says whether its response became complete.
async fn supervise(
    server: Arc<Server>,
    mut handler: impl Future<Output = HandlerEnd> + Unpin,
    is_delivered: impl Future<Output = bool>,
) {
    let instances = &server.instances;
    let mut is_delivered = pin!(is_delivered);
    let is_complete = tokio::select! {
        biased;
        end = &mut handler => {
            if end == HandlerEnd::FailedAfterResponse && is_delivered.await {
                instances.count_later_failure();
            }
            return;
        }
        is_complete = &mut is_delivered => is_complete,
    };
    let max = if is_complete { instances.serving().later_work_max() } else { server.linger_max };
    // The handler must still exist when its timeout is noted, or there is no backtrace.
    match timeout(max, &mut handler).await {
        Ok(HandlerEnd::FailedAfterResponse) if is_complete => instances.count_later_failure(),
        Ok(_) => {}
        Err(_) if is_complete => instances.note_later_timeout(),
        Err(_) => instances.note_linger_timeout(max),
    }
}

/// A handler that runs in its client's task. If that task drops it unfinished, it moves to the client's [`Guests`].
pub(super) struct InlineHandler<'a, F: Future<Output = HandlerEnd> + Send + Unpin + 'static> {
    handler: Option<F>,
    guests: &'a Mutex<Guests>,
}

impl<'a, F: Future<Output = HandlerEnd> + Send + Unpin + 'static> InlineHandler<'a, F> {
    pub(super) fn new(handler: F, guests: &'a Mutex<Guests>) -> Self {
        Self { handler: Some(handler), guests }
    }

    /// Continues the handler in a task of its own, because its response has begun.
    pub(super) fn spawn(mut self, server: &Arc<Server>) {
        let mut guests = self.guests.lock();
        while let Some(ended) = guests.answered.try_join_next() {
            report_panic(ended);
        }
        if let Some(handler) = self.handler.take() {
            let (sender, delivered) = oneshot::channel();
            guests.answered.spawn(supervise(server.clone(), handler, async { delivered.await.is_ok() }));
            guests.delivery = Some(Delivery::Alone(sender));
        }
    }

    /// Drops the handler where it stands.
    pub(super) fn terminate(mut self) {
        self.handler = None;
    }
}

impl<F: Future<Output = HandlerEnd> + Send + Unpin + 'static> Future for InlineHandler<'_, F> {
    type Output = HandlerEnd;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<HandlerEnd> {
        let handler = self.handler.as_mut().expect("a future is not polled after its end");
        let end = ready!(Pin::new(handler).poll(cx));
        self.handler = None;
        Poll::Ready(end)
    }
}

impl<F: Future<Output = HandlerEnd> + Send + Unpin + 'static> Drop for InlineHandler<'_, F> {
    fn drop(&mut self) {
        // It is not spawned here, because this also runs when the container is killed or the runtime shuts down.
        if let Some(handler) = self.handler.take() {
            self.guests.lock().abandoned = Some(Box::pin(handler));
        }
    }
}
