//! Takes one message from the broker to its handlers, or to the node's disk if they fail.

use dhow_health::phrase::Phrase;
use std::io;

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::attempts::{ATTEMPTS_MIN, Attempts};
use super::handlers::Handler;
use super::session::Session;
use super::{Error, Subscriber};
use crate::services::mqtt::connection::subscriber::Head;

/// The chunk size for copying a payload that exceeds the memory limit to the disk.
const PIECE_BYTES: usize = 64 << 10;

/// A message that has not been acknowledged.
pub(super) struct Delivery<'a> {
    pub(super) head: Head,
    /// `None` while the payload is still in the connection.
    pub(super) body: Option<Bytes>,
    /// Those that have not succeeded yet.
    pub(super) handlers: Vec<&'a Handler>,
    /// The connections in a row that began with it, and ended after a publish and before its acknowledgment.
    pub(super) interruptions: u32,
}

impl Session {
    /// Tries a message until it is handled, set aside or dropped, and acknowledges it. A stop leaves it at the broker.
    pub(super) async fn deliver(&self, subscriber: &mut Subscriber, mut delivery: Delivery<'_>) -> Result<(), Error> {
        let dropped_after = if delivery.head.id.is_none() { Some(1) } else { self.login.attempts_max.map(u32::from) };
        let topic = delivery.head.topic.clone();
        let mut attempts = Attempts::new(Instant::now(), self.login.set_aside_after, *self.gave_way_at.lock());
        // A broker refuses a publish by closing the connection, so such a handler can never acknowledge its message.
        let is_stuck = delivery.interruptions >= dropped_after.unwrap_or(0).max(ATTEMPTS_MIN);
        if is_stuck {
            attempts.count = delivery.interruptions - 1;
            (self.log)(&format!(
                "the connection keeps ending during a message of `{topic}`; check that the broker accepts what the \
                 handler publishes, and that no publisher uses the client ID with another address or login"
            ));
        }
        while !delivery.handlers.is_empty() {
            let attempt = attempts.begin(Instant::now());
            self.read_body(subscriber, &mut delivery).await?;
            let is_called = !is_stuck && delivery.body.is_some();
            if is_called && let Some(body) = &delivery.body {
                subscriber.during(self.handlers.call(&mut delivery.handlers, &topic, body)).await;
            }
            if delivery.handlers.is_empty() {
                break;
            }
            if dropped_after.is_some_and(|max| attempt >= max) {
                (self.log)(&format!("dropped a message of `{topic}` after attempt {attempt}"));
                break;
            }
            // Waiting does not help a message that no handler gets to see.
            if dropped_after.is_none() && attempts.are_enough(Instant::now()) && (attempts.has_waited() || !is_called) {
                match self.put_aside(subscriber, &delivery).await? {
                    Ok(name) => {
                        (self.log)(&format!("set a message of `{topic}` aside as {name} after attempt {attempt}"));
                        if is_called {
                            *self.gave_way_at.lock() = Some(Instant::now());
                        }
                        return subscriber.acknowledge(&delivery.head).await;
                    }
                    Err(error) => self.report(&not_set_aside(&error)),
                }
            }
            let delay = attempts.next_delay(Instant::now());
            (self.log)(&format!("retrying a message of `{topic}` in {delay:?}; later ones wait"));
            if subscriber.unless_lost(self.unless_stopped(sleep(delay))).await?.is_none() {
                return Ok(());
            }
        }
        subscriber.read_payload(if delivery.body.is_none() { delivery.head.len } else { 0 }, None).await?;
        subscriber.acknowledge(&delivery.head).await
    }

    /// Reads the payload, unless that is done or there is no memory for it.
    pub(super) async fn read_body(
        &self,
        subscriber: &mut Subscriber,
        delivery: &mut Delivery<'_>,
    ) -> Result<(), Error> {
        if delivery.body.is_none()
            && let Some(charge) = self.handlers.charge(delivery.head.len)
        {
            let mut body = Vec::with_capacity(delivery.head.len);
            subscriber.read_payload(delivery.head.len, Some(&mut body)).await?;
            delivery.body = Some(charge.attach(body));
        }
        Ok(())
    }

    /// Returns the name of the file. After the inner error, the message can be tried again on this connection.
    async fn put_aside(
        &self,
        subscriber: &mut Subscriber,
        delivery: &Delivery<'_>,
    ) -> Result<io::Result<String>, Error> {
        let Delivery { head, body, handlers, .. } = delivery;
        let components: Vec<&str> = handlers.iter().map(|handler| &*handler.component).collect();
        let mut draft = match subscriber.during(self.set_aside.begin(&components, &head.topic, head.len)).await {
            Ok(draft) => draft,
            Err(error) => return Ok(Err(error)),
        };
        if let Some(body) = body {
            return Ok(subscriber
                .during(async { self.set_aside.commit(draft.write(body.clone()).await?).await })
                .await);
        }
        let failed = |error: io::Error| Error::ConnectionFailed(not_set_aside(&error));
        for start in (0..head.len).step_by(PIECE_BYTES) {
            let mut piece = Vec::new();
            subscriber.read_payload(PIECE_BYTES.min(head.len - start), Some(&mut piece)).await?;
            draft = subscriber.during(draft.write(piece.into())).await.map_err(failed)?;
        }
        subscriber.during(self.set_aside.commit(draft)).await.map(Ok).map_err(failed)
    }
}

fn not_set_aside(error: &io::Error) -> String {
    format!("a failing message holds up the others, because it {}: {error}", Phrase::NotSetAside)
}
