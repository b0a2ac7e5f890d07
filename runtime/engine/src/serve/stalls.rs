//! Decides when to give up on a client that does not read its response.
//!
//! An unread response counts toward its container's memory limit. Each one checks for itself whether other requests need
//! that memory, so requests that do not stall have no work to do.
//!
//! TCP hides a slow reader: its window opens in steps that are seconds apart. So a client that has resumed after a pause
//! gets much more time than one that never has.

use std::sync::Arc;
use std::time::Duration;

use dhow_host::MemoryAccount;
use tokio::time::sleep;

/// Default of [`crate::Config::stall_grace`].
pub(crate) const STALL_GRACE: Duration = Duration::from_secs(1);
/// Grace periods for a client that has never resumed. A queued request outlasts two rounds of such clients.
const FIRST_PERIODS: u32 = 4;
/// Grace periods for a client that has.
const READER_PERIODS: u32 = 30;

/// The rule for the responses of one container. Each connection has a copy.
#[derive(Clone)]
pub(crate) struct StallLimit {
    memory: Option<Arc<MemoryAccount>>,
    grace: Duration,
    periods: u32,
}

impl Default for StallLimit {
    fn default() -> Self {
        Self::new(None, STALL_GRACE)
    }
}

impl StallLimit {
    pub(super) fn new(memory: Option<Arc<MemoryAccount>>, grace: Duration) -> Self {
        Self { memory, grace, periods: FIRST_PERIODS }
    }

    /// Notes that the client has read again. Short pauses also occur while the buffers on the way fill up.
    pub(super) fn note_resumed(&mut self, pause: Duration) {
        if pause >= self.grace {
            self.periods = READER_PERIODS;
        }
    }

    /// Returns when a response has stalled for `max`, or for its grace periods while its memory is needed. `position`
    /// identifies the part that waits for the client, and is zero if there is none.
    pub(super) async fn reached(&self, max: Duration, position: impl Fn() -> u64) {
        let is_wanted = || self.memory.as_ref().is_some_and(|memory| memory.is_host_memory_wanted());
        self.clone().watch(max, position, is_wanted).await;
    }

    async fn watch(mut self, max: Duration, position: impl Fn() -> u64, is_wanted: impl Fn() -> bool) {
        let mut last = position();
        let mut stalled = Duration::ZERO;
        loop {
            sleep(self.grace).await;
            let now = position();
            if now == 0 || now != last {
                self.note_resumed(stalled);
                (last, stalled) = (now, Duration::ZERO);
                continue;
            }
            stalled += self.grace;
            if stalled >= max || (stalled >= self.grace * self.periods && is_wanted()) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_in_steps_outlasts_one_that_does_not_read() {
        for (reads_at, is_wanted, cut_at) in
            [(&[][..], true, 4), (&[1], true, 5), (&[3, 20], true, 50), (&[], false, 75)]
        {
            let began = Instant::now();
            let seconds = || began.elapsed().as_secs();
            let position = || 1 + reads_at.iter().filter(|at: &&u64| **at <= seconds()).count() as u64;
            StallLimit::default().watch(Duration::from_secs(75), position, || is_wanted).await;
            assert_eq!(seconds(), cut_at, "{reads_at:?}");
        }
    }
}
