//! Limits the connections of a pool without deadlocks.
//!
//! Instances that each hold a connection and wait for another could block each other forever. Therefore each pool has a
//! reserve, and one such instance at a time may use the reserves of all pools of its container. That instance waits for
//! no other, so it finishes and frees its slots. These go first to the instances that already hold the most.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use dhow_host::Guest;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, oneshot, watch};

/// Connections that one instance can open beyond a pool's limit. Together they stay below the 97 that PostgreSQL
/// accepts from ordinary users by default. For further ones, the instance waits.
pub(super) const RESERVE: usize = 32;

/// The right to use the reserves of a container's pools.
#[derive(Default)]
pub(super) struct Turns(Arc<tokio::sync::Mutex<()>>);
type Turn = Arc<OwnedMutexGuard<()>>;

/// An instance that can keep connections while it opens others.
pub(crate) struct Holder {
    turns: Arc<Turns>,
    held: watch::Sender<Vec<Weak<Slot>>>,
}

pub(super) struct Slots {
    regular: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
    /// Callers that come before those at `regular`, with the number of slots that their instances hold, highest first.
    preferred: Mutex<VecDeque<(usize, oneshot::Sender<OwnedSemaphorePermit>)>>,
}

/// The right to have one connection.
pub(super) struct Slot {
    slots: Arc<Slots>,
    /// Present until the slot is dropped.
    permit: Option<OwnedSemaphorePermit>,
    /// Present if the permit is from the reserve.
    turn: Option<Turn>,
}

impl Holder {
    pub(crate) fn of(guest: &Guest) -> Arc<Self> {
        guest.state.get_or_init(|| Self::new(guest.services.state.get_or_init(Turns::default)))
    }

    pub(super) fn new(turns: Arc<Turns>) -> Self {
        Self { turns, held: watch::Sender::new(Vec::new()) }
    }

    fn count(&self) -> usize {
        self.held.borrow().iter().filter(|slot| slot.strong_count() > 0).count()
    }

    /// Waits until the instance has a slot that `select` accepts. A concurrent call can get one at any time.
    async fn find<T>(&self, select: impl Fn(Arc<Slot>) -> Option<T>) -> T {
        let mut held = self.held.subscribe();
        loop {
            if let Some(found) = held.borrow_and_update().iter().filter_map(Weak::upgrade).find_map(&select) {
                return found;
            }
            held.changed().await.expect("the holder owns the sender");
        }
    }
}

impl Slots {
    #[expect(clippy::disallowed_methods, reason = "one for each container or instance")]
    pub(super) fn new(count: usize) -> Self {
        let [regular, reserve] = [count, RESERVE].map(|count| Arc::new(Semaphore::new(count)));
        Self { regular, reserve, preferred: Mutex::default() }
    }

    pub(super) fn available(&self) -> usize {
        self.regular.available_permits()
    }

    pub(super) async fn take(self: &Arc<Self>, holder: Option<&Holder>) -> Arc<Slot> {
        let slot = |permit, turn| Arc::new(Slot { slots: self.clone(), permit: Some(permit), turn });
        let Some(holder) = holder else { return slot(acquire(&self.regular).await, None) };
        let slot = tokio::select! {
            biased;
            permit = acquire(&self.regular) => slot(permit, None),
            permit = self.take_preferred(holder) => slot(permit, None),
            (permit, turn) = self.take_reserved(holder) => slot(permit, Some(turn)),
        };
        holder.held.send_modify(|held| {
            held.retain(|slot| slot.strong_count() > 0);
            held.push(Arc::downgrade(&slot));
        });
        slot
    }

    async fn take_preferred(self: &Arc<Self>, holder: &Holder) -> OwnedSemaphorePermit {
        // One connection of another pool earns no preference, or requests that use a cache would starve the others.
        if holder.count() < 2 {
            holder.find(|slot| Arc::ptr_eq(&slot.slots, self).then_some(())).await;
        }
        let (sender, permit) = oneshot::channel();
        let count = holder.count();
        {
            let mut preferred = self.preferred.lock();
            preferred.retain(|(_, waiting)| !waiting.is_closed());
            let at = preferred.partition_point(|(other, _)| *other >= count);
            preferred.insert(at, (count, sender));
        }
        permit.await.expect("a sender stays queued until it is used or its receiver is dropped")
    }

    async fn take_reserved(&self, holder: &Holder) -> (OwnedSemaphorePermit, Turn) {
        holder.find(|_| Some(())).await;
        let turn = tokio::select! {
            biased;
            turn = holder.find(|slot| slot.turn.clone()) => turn,
            turn = holder.turns.0.clone().lock_owned() => Arc::new(turn),
        };
        (acquire(&self.reserve).await, turn)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some(mut permit) = self.permit.take().filter(|_| self.turn.is_none()) else { return };
        let mut preferred = self.slots.preferred.lock();
        while let Some((_, waiting)) = preferred.pop_front() {
            let Err(unwanted) = waiting.send(permit) else { return };
            permit = unwanted;
        }
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    semaphore.clone().acquire_owned().await.expect("the semaphore is never closed")
}
