//! Ends a container's idle instances before a running one is refused memory.

use std::sync::Weak;

use parking_lot::Mutex;

use super::{MemoryMeter, OutOfMemory};

/// The instances that a container keeps for later requests.
pub trait IdleInstances: Send + Sync {
    /// Removes the one that is least needed. Dropping it frees its memory.
    fn remove_one(&self) -> Option<Box<dyn Send>>;
}

#[derive(Debug, Default)]
pub(super) struct Idle {
    instances: Mutex<Option<Weak<dyn IdleInstances>>>,
    /// Held while one is dropped, so that no guest is refused memory that is about to be free.
    ending: tokio::sync::Mutex<()>,
}

impl MemoryMeter {
    /// Lets all guests of this meter's container take the memory of these instances.
    pub fn share_with(&self, instances: Weak<dyn IdleInstances>) {
        *self.host.idle.instances.lock() = Some(instances);
    }

    /// Like [`Self::take`], after ending as many idle instances as necessary.
    pub(super) async fn take_from_idle(&mut self, bytes: u64) -> Result<u64, OutOfMemory> {
        let host = self.host.clone();
        let _ending = host.idle.ending.lock().await;
        loop {
            let refusal = match self.take(bytes) {
                Err(refusal) if self.held.saturating_add(bytes) <= refusal.limit => refusal,
                taken => return taken,
            };
            let instances = host.idle.instances.lock().as_ref().and_then(Weak::upgrade);
            let instance = instances.and_then(|instances| instances.remove_one()).ok_or(refusal)?;
            // This runs on a guest's stack, which is no place to drop another Store.
            dhow_tasks::spawn_blocking(move || drop(instance)).await.map_err(|_| refusal)?;
        }
    }
}
