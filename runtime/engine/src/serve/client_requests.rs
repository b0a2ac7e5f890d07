//! Counts a container's client requests, in total and in flight.

use std::sync::Arc;
use std::time::{Duration, Instant};

use dhow_runtime_contract::ClientRequests;
use parking_lot::Mutex;

use crate::container::Shared;

/// The requests of all clients of a container.
#[derive(Default)]
pub(crate) struct ClientMeter(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    asked: u64,
    failed: u64,
    open: u32,
    /// The time of all requests together until `changed`.
    busy: Duration,
    changed: Option<Instant>,
}

impl Inner {
    /// Counts the time since the last change for each request that is open.
    fn advance(&mut self) {
        let now = Instant::now();
        if self.open > 0
            && let Some(changed) = self.changed
        {
            self.busy += now.duration_since(changed) * self.open;
        }
        self.changed = Some(now);
    }
}

impl ClientMeter {
    fn begin(&self) {
        let mut inner = self.0.lock();
        inner.advance();
        inner.asked += 1;
        inner.open += 1;
    }

    /// Counts an answer that says that the container failed.
    pub(crate) fn fail(&self) {
        self.0.lock().failed += 1;
    }

    fn end(&self) {
        let mut inner = self.0.lock();
        inner.advance();
        inner.open -= 1;
    }

    /// What has been counted so far.
    pub(crate) fn read(&self) -> ClientRequests {
        let mut inner = self.0.lock();
        inner.advance();
        let busy_ns = u64::try_from(inner.busy.as_nanos()).unwrap_or(u64::MAX);
        ClientRequests { asked: inner.asked, failed: inner.failed, busy_ns }
    }
}

/// A request of a container's client that is worked on, until it is dropped.
pub(crate) struct OpenRequest(Arc<Shared>);

impl OpenRequest {
    /// Counts a request.
    pub(crate) fn new(container: &Arc<Shared>) -> Self {
        container.requests().clients.begin();
        Self(container.clone())
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.requests().clients.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_at_a_time_add_up() {
        let meter = ClientMeter::default();
        (0..3).for_each(|_| meter.begin());
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_millis(2) {}
        (0..3).for_each(|_| meter.end());
        let read = meter.read();
        meter.fail();
        assert_eq!((read.asked, read.failed, meter.read().failed), (3, 0, 1));
        assert!(read.busy_ns >= 6_000_000, "three for two milliseconds each: {} ns", read.busy_ns);
        assert_eq!(meter.read().busy_ns, read.busy_ns, "nobody asks any more");
    }
}
