//! The type of every pool that tenants share.
//!
//! Each place has an owner: a namespace, a node, a user or a client address. An owner can use up to three quarters of
//! what the others leave free ([`is_within_share`]). A freed place goes to the waiting owner that holds the fewest, and
//! to equals in turn, so one owner's backlog does not delay another. An owner's own requests are served in order.

use dhow_types::is_within_share;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The pool. Cheap to clone.
///
/// With fewer than four places, one owner can hold all of them, and the others get the next free one. The number of
/// waiters is not limited; where nothing else bounds it, take a place of a second pool before waiting.
#[derive(Clone, Debug)]
pub struct Shares(Arc<Mutex<Pool>>);

/// Places of a pool, which are freed when this is dropped.
#[derive(Debug)]
#[must_use = "the places are freed when this is dropped"]
pub struct Share {
    pool: Shares,
    owner: Arc<str>,
    amount: usize,
    /// Identifies the request in its owner's queue, for as long as it waits.
    ticket: u64,
}

#[derive(Debug, Default)]
struct Pool {
    places: usize,
    free: usize,
    /// The most that one owner may hold, however many are free.
    owner_max: usize,
    /// Only owners that hold a place or wait for one.
    accounts: BTreeMap<Arc<str>, Account>,
    /// The owners that wait, by [`Account::rank`].
    line: BTreeMap<(usize, u64), Arc<str>>,
    /// The source of tickets and turns.
    sequence: u64,
}

#[derive(Debug, Default)]
struct Account {
    held: usize,
    /// When the owner began to wait, or last got or freed a place.
    turn: u64,
    /// By ticket.
    waiters: BTreeMap<u64, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    amount: usize,
    granted: oneshot::Sender<()>,
}

impl Shares {
    /// A pool of so many places.
    pub fn new(places: usize) -> Self {
        Self::capped(places, places)
    }

    /// A pool of which no owner gets more than `owner_max` places. A small pool needs this to keep a place for others.
    pub fn capped(places: usize, owner_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Pool { places, free: places, owner_max: owner_max.min(places), ..Pool::default() })))
    }

    /// Takes a place, unless the owner has used up its share. [`Self::refusal`] explains a `None`.
    pub fn take(&self, owner: &str) -> Option<Share> {
        self.take_many(owner, 1)
    }

    /// Takes several places, such as bytes, or none. An owner that holds nothing may take all that are free, so a pool
    /// should be at least four times as large as the largest amount.
    pub fn take_many(&self, owner: &str, amount: usize) -> Option<Share> {
        let owner = self.lock().take(owner, amount)?;
        Some(Share { pool: self.clone(), owner, amount, ticket: 0 })
    }

    /// Tells whether an owner could take so many places one after the other.
    pub fn has_room(&self, owner: &str, amount: usize) -> bool {
        let pool = self.lock();
        let held = pool.accounts.get(owner).map_or(0, |account| account.held);
        let before_last = amount.saturating_sub(1);
        pool.fits(held, amount) && is_within_share(held + before_last, pool.free - before_last)
    }

    /// Waits for a place. Dropping the future gives up its position and loses no place.
    pub fn wait(&self, owner: &str) -> impl Future<Output = Share> {
        self.wait_many(owner, 1)
    }

    /// Waits until [`Self::take_many`] would succeed. The amount is clamped between one and an owner's maximum.
    pub async fn wait_many(&self, owner: &str, amount: usize) -> Share {
        let (share, granted) = self.request(owner, amount);
        if let Some(granted) = granted {
            granted.await.expect("a waiter stays queued until it is served or its share is dropped");
        }
        share
    }

    /// The number of places that an owner holds.
    pub fn held(&self, owner: &str) -> usize {
        self.lock().accounts.get(owner).map_or(0, |account| account.held)
    }

    /// The message for an owner that got no place. `what` names the places, in the plural.
    pub fn refusal(&self, owner: &str, what: &str) -> String {
        let held = self.held(owner);
        let places = self.lock().places;
        if held == self.lock().owner_max {
            return format!("too many {what}: `{owner}` has reached its limit of {held}");
        }
        format!(
            "too many {what}: `{owner}` has {held}, and may use three quarters of what others leave of the limit of \
             {places}"
        )
    }

    fn request(&self, owner: &str, amount: usize) -> (Share, Option<oneshot::Receiver<()>>) {
        let mut pool = self.lock();
        let amount = amount.clamp(1, pool.owner_max.max(1));
        if let Some(owner) = pool.take(owner, amount) {
            return (Share { pool: self.clone(), owner, amount, ticket: 0 }, None);
        }
        let owner = Arc::from(owner);
        let (granted, receiver) = oneshot::channel();
        pool.sequence += 1;
        let ticket = pool.sequence;
        pool.update(&owner, |account| drop(account.waiters.insert(ticket, Waiter { amount, granted })));
        (Share { pool: self.clone(), owner, amount, ticket }, Some(receiver))
    }

    fn lock(&self) -> MutexGuard<'_, Pool> {
        self.0.lock()
    }
}

impl Share {
    /// Whose share this counts toward.
    pub fn owner(&self) -> &str {
        &self.owner
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut pool = self.pool.lock();
        let canceled = pool.update(&self.owner, |account| {
            let canceled = account.waiters.remove(&self.ticket);
            account.held -= if canceled.is_some() { 0 } else { self.amount };
            canceled
        });
        let served: Vec<Waiter> = std::iter::from_fn(|| pool.serve_next()).collect();
        // Wakers run outside the lock, because one may drop a task that has a share.
        drop((pool, canceled));
        for waiter in served {
            // If the receiver is gone, its share is being dropped and frees the places.
            let _gone = waiter.granted.send(());
        }
    }
}

impl Pool {
    fn take(&mut self, owner: &str, amount: usize) -> Option<Arc<str>> {
        let owner = match self.accounts.get_key_value(owner) {
            Some((owner, own)) if own.waiters.is_empty() && self.fits(own.held, amount) => owner.clone(),
            None if self.fits(0, amount) => owner.into(),
            _ => return None,
        };
        self.update(&owner, |account| account.held += amount);
        Some(owner)
    }

    fn fits(&self, held: usize, amount: usize) -> bool {
        let before_last = amount.saturating_sub(1);
        amount <= self.free.min(self.owner_max - held)
            && (held == 0 || is_within_share(held + before_last, self.free - before_last))
    }

    fn serve_next(&mut self) -> Option<Waiter> {
        let mut candidates = self.line.iter().take_while(|((held, _), _)| self.fits(*held, 1));
        let (_, owner) = candidates.find(|((held, _), owner)| {
            self.accounts[*owner].waiters.values().next().is_some_and(|first| self.fits(*held, first.amount))
        })?;
        self.update(&owner.clone(), |account| {
            let (_, first) = account.waiters.pop_first()?;
            account.held += first.amount;
            Some(first)
        })
    }

    /// Changes an account, and keeps the free places and the line consistent with it.
    fn update<T>(&mut self, owner: &Arc<str>, change: impl FnOnce(&mut Account) -> T) -> T {
        let account = self.accounts.entry(owner.clone()).or_default();
        let held = account.held;
        let was_waiting = self.line.remove(&account.rank()).is_some();
        let result = change(account);
        self.free = self.free + held - account.held;
        if !was_waiting || held != account.held {
            self.sequence += 1;
            account.turn = self.sequence;
        }
        if !account.waiters.is_empty() {
            self.line.insert(account.rank(), owner.clone());
        } else if account.held == 0 {
            self.accounts.remove(owner);
        }
        result
    }
}

impl Account {
    fn rank(&self) -> (usize, u64) {
        (self.held, self.turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BoxFuture, boxed};
    use std::task::{Context, Poll, Waker};

    fn poll(waiter: &mut BoxFuture<'_, Share>) -> Option<Share> {
        match waiter.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(share) => Some(share),
            Poll::Pending => None,
        }
    }

    fn queued<'a>(pool: &'a Shares, owner: &'a str, amount: usize) -> BoxFuture<'a, Share> {
        let mut waiter = boxed(pool.wait_many(owner, amount));
        assert!(poll(&mut waiter).is_none());
        waiter
    }

    fn assert_unused(pool: &Shares) {
        let pool = pool.lock();
        assert_eq!((pool.free, pool.accounts.len(), pool.line.len()), (pool.places, 0, 0));
    }

    #[test]
    fn each_namespace_leaves_places_for_the_next() {
        let pool = Shares::new(512);
        let take_all = |namespace| std::iter::from_fn(|| pool.take(namespace)).collect::<Vec<_>>();
        let taken = ["a", "b", "c", "d", "e", "f"].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [384, 96, 24, 6, 2, 0]);
        let refusal = pool.refusal("b", "uploads");
        assert!(refusal.starts_with("too many uploads: `b` has 96,") && refusal.ends_with("limit of 512"), "{refusal}");
        drop(taken);
        assert_unused(&pool);
        assert_eq!(take_all("f").len(), 384);
    }

    #[test]
    fn owners_take_turns_whatever_their_backlog() {
        let pool = Shares::new(1);
        let first = pool.take("a");
        let mut waiters = Vec::from(["a", "a", "a", "b", "b", "c"].map(|owner| queued(&pool, owner, 1)));
        drop(first);
        let mut order = String::new();
        while let Some((at, share)) = waiters.iter_mut().enumerate().find_map(|(at, one)| Some((at, poll(one)?))) {
            order += share.owner();
            drop(waiters.remove(at));
        }
        assert_eq!(order, "bcabaa");
        assert_unused(&pool);
    }

    #[test]
    fn a_cap_keeps_a_place_for_others() {
        let pool = Shares::capped(2, 1);
        let first = pool.take("a");
        let mut second = queued(&pool, "a", 1);
        assert!(pool.take("b").is_some() && poll(&mut second).is_none());
        assert_eq!(pool.refusal("a", "jobs"), "too many jobs: `a` has reached its limit of 1");
        drop(first);
        assert!(poll(&mut second).is_some());
    }

    #[test]
    fn a_canceled_waiter_passes_its_place_on() {
        let pool = Shares::new(1);
        let first = pool.take("a");
        let [unserved, served, mut last] = ["b", "c", "d"].map(|owner| queued(&pool, owner, 1));
        drop((unserved, first));
        assert_eq!(pool.held("c"), 1);
        drop(served);
        assert!(poll(&mut last).is_some());
        assert_unused(&pool);
    }

    #[test]
    fn a_large_request_delays_only_its_owner() {
        let pool = Shares::new(100);
        let first = pool.take_many("a", 70);
        assert!(pool.take_many("a", 5).is_some() && pool.take_many("a", 6).is_none());
        let [mut large, mut small] = [usize::MAX, 1].map(|amount| queued(&pool, "a", amount));
        assert!(pool.take_many("b", 30).is_some() && pool.take_many("b", 31).is_none());
        drop(first);
        assert!(poll(&mut small).is_none() && poll(&mut large).is_some() && poll(&mut small).is_some());
        assert_unused(&pool);
    }
}
