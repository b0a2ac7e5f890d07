//! Decides when to give up on a client that does not read its response.
//!
//! An unread response counts toward its container's memory limit. Each one checks for itself whether other requests need
//! that memory, so requests that do not stall have no work to do.

use std::sync::Arc;
use std::time::Duration;

use dhow_host::MemoryAccount;
use tokio::time::sleep;

/// Default of [`crate::Config::stall_grace`]. A queued request outlasts several rounds of stalled clients.
pub(crate) const STALL_GRACE: Duration = Duration::from_secs(1);

/// The rule for the responses of one container.
#[derive(Clone)]
pub(crate) struct StallLimit {
    pub(super) memory: Option<Arc<MemoryAccount>>,
    pub(super) grace: Duration,
}

impl Default for StallLimit {
    fn default() -> Self {
        Self { memory: None, grace: STALL_GRACE }
    }
}

impl StallLimit {
    /// Returns when a response has stalled for `max`, or for the grace period while its memory is needed. `position`
    /// identifies the part that waits for the client, and is zero if there is none.
    pub(super) async fn reached(&self, max: Duration, position: impl Fn() -> u64) {
        let (mut last, mut stalled) = (position(), Duration::ZERO);
        loop {
            sleep(self.grace).await;
            let now = position();
            if now == 0 || now != last {
                (last, stalled) = (now, Duration::ZERO);
                continue;
            }
            stalled += self.grace;
            if stalled >= max || self.memory.as_ref().is_some_and(|memory| memory.is_host_memory_wanted()) {
                return;
            }
        }
    }
}
