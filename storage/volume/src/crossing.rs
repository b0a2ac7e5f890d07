//! Renames and hard links between a volume and another directory, which no record can describe.

use std::sync::Arc;

use parking_lot::RwLockReadGuard;

use crate::volume::Volume;

/// Allows one rename or link across the volume's boundary. New subscribers wait while it lives.
#[derive(Debug)]
pub struct Crossing<'a> {
    volume: &'a Volume,
    _guard: RwLockReadGuard<'a, ()>,
}

impl Crossing<'_> {
    /// Declares that the volume can now be changed from the other directory. Subscriptions would miss these changes, so
    /// they fail until the volume's last [`Mounted`] is dropped.
    pub fn expose(self) {
        self.volume.state.lock().is_exposed = true;
    }
}

/// A Pod's use of a volume. Links in its other directories can last as long as the Pod does.
#[derive(Debug)]
pub struct Mounted(Arc<Volume>);

impl Drop for Mounted {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.mounts -= 1;
        state.is_exposed &= state.mounts > 0;
    }
}

impl Volume {
    /// Returns `None` if the volume is replicated or has a subscriber, or if one is attaching.
    pub fn cross(&self) -> Option<Crossing<'_>> {
        let guard = self.boundary.try_read()?;
        let is_free = !self.is_replicated() && self.state.lock().queues.is_empty();
        is_free.then_some(Crossing { volume: self, _guard: guard })
    }

    /// Counts a Pod as a user of the volume while the guard lives.
    pub fn mount(self: &Arc<Self>) -> Mounted {
        self.state.lock().mounts += 1;
        Mounted(self.clone())
    }
}
