//! Retries the messages that were set aside, beside the new ones.
//!
//! No rule can tell a bad message from a failure that hits all, such as a full disk, so no message is given up.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use dhow_runtime_contract::MqttHome;
use dhow_types::Backoff;
use tokio::time::{Instant, sleep};

use super::handlers::Handler;
use super::session::Session;
use super::set_aside::name;

/// The polling interval of the directory while it has messages.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
const RETRY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(3600));
/// Maximum early retries of a message, each after its handler has succeeded with another. Each failure of a bad message is
/// followed by such a success.
const EARLY_RETRIES_MAX: u8 = 3;
/// A message waits at least so many times as long as its attempt took, so that one that hangs leaves time for others.
const REST_FACTOR: u32 = 20;

/// When a message is tried next.
struct Retry {
    due: Instant,
    backoff: Backoff,
    early_left: u8,
    /// The recoveries of its handlers at its last failure.
    recoveries: u64,
}

impl Retry {
    fn new(now: Instant) -> Self {
        Self { due: now, backoff: RETRY, early_left: EARLY_RETRIES_MAX, recoveries: 0 }
    }

    fn take_turn(&mut self, now: Instant, recoveries: u64) -> bool {
        let is_early = now < self.due && recoveries != self.recoveries && self.early_left > 0;
        self.early_left -= u8::from(is_early);
        is_early || now >= self.due
    }

    fn failed(&mut self, now: Instant, took: Duration, recoveries: u64) {
        (self.due, self.recoveries) = (now + self.backoff.next_delay().max(took * REST_FACTOR), recoveries);
    }
}

fn recoveries(handlers: &[&Handler]) -> u64 {
    handlers.iter().map(|handler| handler.recoveries()).sum()
}

impl Session {
    /// Runs until the container stops.
    pub(super) async fn replay(&self) {
        let mut retries = BTreeMap::<u32, (Retry, Vec<&Handler>)>::new();
        let mut is_unreadable = false;
        loop {
            let scanned = self.set_aside.scan().await;
            if let (Err(error), false) = (&scanned, std::mem::replace(&mut is_unreadable, scanned.is_err())) {
                (self.log)(&format!("listing the messages that were set aside failed: {error}"));
            }
            let (numbers, is_requested) = scanned.unwrap_or_default();
            retries.retain(|number, _| !is_requested && numbers.binary_search(number).is_ok());
            self.report_set_aside(numbers.len());
            for number in numbers {
                let began = Instant::now();
                let (retry, handlers) = retries.entry(number).or_insert_with(|| (Retry::new(began), Vec::new()));
                if !retry.take_turn(began, recoveries(handlers)) {
                    continue;
                }
                if self.unless_stopped(async {}).await.is_none() {
                    return;
                }
                match self.retry(number, handlers).await {
                    Ok(()) => (self.log)(&format!("handled the message {} that was set aside", name(number))),
                    Err(error) => (self.log)(&format!("the message {} stays set aside: {error}", name(number))),
                }
                retry.failed(Instant::now(), began.elapsed(), recoveries(handlers));
            }
            let wait = async {
                match retries.is_empty() && !is_unreadable {
                    true => self.set_aside.added.notified().await,
                    false => sleep(SCAN_INTERVAL).await,
                }
            };
            if self.unless_stopped(wait).await.is_none() {
                return;
            }
        }
    }

    /// Handles and removes a message. `handlers` are those that failed in this container's last attempt.
    async fn retry<'a>(&'a self, number: u32, handlers: &mut Vec<&'a Handler>) -> io::Result<()> {
        let stored = self.set_aside.open(number).await?;
        let topic = stored.topic.clone();
        if handlers.is_empty() {
            *handlers = self.handlers.matching(|filter| filter.matches(&topic));
            let has_failed = |handler: &&Handler| stored.components.contains(&handler.component);
            // Otherwise a new version has renamed the component.
            if handlers.iter().any(has_failed) {
                handlers.retain(has_failed);
            }
        }
        if handlers.is_empty() {
            return Err(io::Error::other(format!("no trigger matches `{topic}`")));
        }
        let charge = self.handlers.charge(stored.len).ok_or(io::ErrorKind::OutOfMemory)?;
        let body = charge.attach(stored.read().await?);
        self.handlers.call(handlers, &topic, &body).await;
        match handlers.first() {
            Some(handler) => Err(io::Error::other(format!("component `{}` failed", handler.component))),
            None => self.set_aside.remove(number).await,
        }
    }

    fn report_set_aside(&self, count: usize) {
        let messages = if count == 1 { "message" } else { "messages" };
        self.outage
            .report_set_aside((count > 0).then(|| format!("{count} MQTT {messages} in {}", MqttHome::SET_ASIDE_PATH)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds at which a message that always fails is tried.
    fn attempts(seconds: u64, took: u64, recoveries: impl Fn(u64) -> u64) -> Vec<u64> {
        let began = Instant::now();
        let mut retry = Retry::new(began);
        let is_tried = |second: &u64| {
            let now = began + Duration::from_secs(*second);
            let is_due = retry.take_turn(now, recoveries(*second));
            if is_due {
                retry.failed(now, Duration::from_secs(took), recoveries(*second));
            }
            is_due
        };
        (0..seconds).filter(is_tried).collect()
    }

    #[test]
    fn a_message_is_retried_when_its_handler_recovers_and_is_never_given_up() {
        assert_eq!(attempts(100, 0, |_| 0), [0, 10, 30, 70]);
        assert_eq!(attempts(100, 0, |second| u64::from(second >= 40)), [0, 10, 30, 40]);
        assert_eq!(attempts(100, 0, |second| second), [0, 1, 2, 3, 83]);
        assert_eq!(attempts(1000, 30, |_| 0), [0, 600]);
        assert!(attempts(100_000, 0, |_| 0).last().unwrap() + 3600 >= 100_000);
    }
}
