//! Memory for the node's probes and hooks while clients use all that the container's limit allows.
//!
//! A probe that waited behind slow requests would time out and get a healthy container restarted. Keeping a part of the
//! limit free instead would not work for a container whose limit fits only one instance.

use std::sync::{Arc, Weak};

use dhow_host::{MemoryAccount, MemoryMeter};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum instances of a container that run outside its limit: one each for liveness and readiness. Further probes
/// wait for these.
const INSTANCES_MAX: usize = 2;

/// The reserve of one container, which its programs share.
pub(crate) struct ProbeReserve {
    /// Exists only while it is in use, so that it follows a resize of the container.
    account: Mutex<Weak<MemoryAccount>>,
    instances: Arc<Semaphore>,
}

impl ProbeReserve {
    #[expect(clippy::disallowed_methods, reason = "one for each container")]
    pub(crate) fn new() -> Self {
        Self { account: Mutex::default(), instances: Arc::new(Semaphore::new(INSTANCES_MAX)) }
    }

    /// Waits for a meter with `bytes` set aside. The permit must live as long as the instance.
    pub(crate) async fn meter(&self, container: &MemoryAccount, bytes: u64) -> (MemoryMeter, OwnedSemaphorePermit) {
        let permit = self.instances.clone().acquire_owned().await.expect("the semaphore is never closed");
        (self.account(container).meter(bytes).await, permit)
    }

    fn account(&self, container: &MemoryAccount) -> Arc<MemoryAccount> {
        let mut current = self.account.lock();
        let account = current.upgrade().unwrap_or_else(|| container.reserve());
        *current = Arc::downgrade(&account);
        account
    }
}
