//! A bounded pool of connections to databases or brokers. A container has one for each protocol.

mod slots;

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub(crate) use slots::Holder;
use slots::{Slot, Slots};

/// Connections of one pool, in use or idle. This is less than the 100 that PostgreSQL accepts by default. Further
/// callers wait.
const OPEN_MAX: usize = 64;
/// Idle connections of one pool. Beyond it, the one that has been idle longest is closed.
const IDLE_MAX: usize = 32;
/// How long a connection stays idle. Load balancers and NAT gateways drop silent connections after a few minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a caller waits while all connections are in use. It then gets [`Exhausted`].
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A connection that can be pooled. Dropping it closes it.
pub(crate) trait Connection: Send + 'static {
    /// Everything that distinguishes connections: the address, the credentials and the TLS settings.
    type Key: Clone + Eq + Send + Sync + 'static;

    /// Whether an idle connection can be used again. It must return within a bounded time.
    fn is_usable(&mut self) -> impl Future<Output = bool> + Send;
}

#[derive(Debug, thiserror::Error)]
#[error("all connections of the container's pool were in use for {} s", WAIT_MAX.as_secs())]
pub(crate) struct Exhausted;

pub(crate) struct Pool<C: Connection> {
    /// One for each connection that is in use or being opened.
    slots: Arc<Slots>,
    idle: Mutex<IdleConnections<C>>,
}

struct IdleConnections<C: Connection> {
    /// The oldest is first.
    queue: VecDeque<Idle<C>>,
    /// The task that closes expired connections. It runs only while there are idle ones.
    reaper: Option<JoinSet<()>>,
}

struct Idle<C: Connection> {
    key: C::Key,
    connection: C,
    expires: Instant,
}

/// A connection in use. Dropping the lease closes the connection, because its state is unknown.
pub(crate) struct Lease<C: Connection> {
    connection: C,
    key: C::Key,
    pool: Weak<Pool<C>>,
    _slot: Arc<Slot>,
}

impl<C: Connection> Default for Pool<C> {
    fn default() -> Self {
        Self::new(OPEN_MAX)
    }
}

impl<C: Connection> Pool<C> {
    /// A pool with another limit on its connections.
    pub(crate) fn new(open_max: usize) -> Self {
        let idle = IdleConnections { queue: VecDeque::new(), reaper: None };
        Self { slots: Arc::new(Slots::new(open_max)), idle: Mutex::new(idle) }
    }

    /// Takes an idle connection with this key, or else runs `connect`. The caller must not wait for another
    /// connection while it has this one.
    pub(crate) async fn get<E: From<Exhausted>>(
        self: &Arc<Self>,
        key: &C::Key,
        connect: impl Future<Output = Result<C, E>>,
    ) -> Result<Lease<C>, E> {
        self.lease(None, key, connect).await
    }

    /// Like [`Self::get`], for a connection that an instance keeps between its calls.
    pub(crate) async fn hold<E: From<Exhausted>>(
        self: &Arc<Self>,
        holder: &Holder,
        key: &C::Key,
        connect: impl Future<Output = Result<C, E>>,
    ) -> Result<Lease<C>, E> {
        self.lease(Some(holder), key, connect).await
    }

    async fn lease<E: From<Exhausted>>(
        self: &Arc<Self>,
        holder: Option<&Holder>,
        key: &C::Key,
        connect: impl Future<Output = Result<C, E>>,
    ) -> Result<Lease<C>, E> {
        let slot = tokio::time::timeout(WAIT_MAX, self.slots.take(holder)).await.map_err(|_| Exhausted)?;
        let connection = loop {
            let Some(mut idle) = self.take_idle(key) else { break connect.await? };
            if idle.is_usable().await {
                break idle;
            }
        };
        Ok(Lease { connection, key: key.clone(), pool: Arc::downgrade(self), _slot: slot })
    }

    /// Takes the most recently used connection with this key. If there is none, makes room for a new one.
    fn take_idle(&self, key: &C::Key) -> Option<C> {
        let queue = &mut self.idle.lock().queue;
        if let Some(at) = queue.iter().rposition(|idle| idle.key == *key) {
            return queue.remove(at).map(|idle| idle.connection);
        }
        let excess = queue.len().saturating_sub(self.slots.available());
        queue.drain(..excess);
        None
    }

    fn put_idle(self: &Arc<Self>, key: C::Key, connection: C) {
        // An instance can be dropped outside the runtime, when the engine shuts down.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let mut idle = self.idle.lock();
        if idle.queue.len() == IDLE_MAX {
            idle.queue.pop_front();
        }
        idle.queue.push_back(Idle { key, connection, expires: Instant::now() + IDLE_TIMEOUT });
        if idle.reaper.is_none() {
            let pool = Arc::downgrade(self);
            let reap = async move {
                while let Some(next) = pool.upgrade().and_then(|pool| pool.close_expired()) {
                    tokio::time::sleep_until(next).await;
                }
            };
            idle.reaper.insert(JoinSet::new()).spawn_on(reap, &runtime);
        }
    }

    /// Closes the idle connections that a function selects.
    pub(crate) fn close_idle(&self, mut is_selected: impl FnMut(&mut C) -> bool) {
        self.idle.lock().queue.retain_mut(|idle| !is_selected(&mut idle.connection));
    }

    /// Returns when the next connection expires.
    fn close_expired(&self) -> Option<Instant> {
        let mut idle = self.idle.lock();
        let now = Instant::now();
        idle.queue.retain(|idle| idle.expires > now);
        if idle.queue.is_empty() {
            idle.reaper = None;
        }
        idle.queue.front().map(|idle| idle.expires)
    }
}

impl<C: Connection> Lease<C> {
    /// Returns the connection to the pool.
    pub(crate) fn release(self) {
        if let Some(pool) = self.pool.upgrade() {
            pool.put_idle(self.key, self.connection);
        }
    }
}

impl<C: Connection> Deref for Lease<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.connection
    }
}

impl<C: Connection> DerefMut for Lease<C> {
    fn deref_mut(&mut self) -> &mut C {
        &mut self.connection
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Counted {
        is_usable: bool,
        _open: Arc<()>,
    }

    impl Connection for Counted {
        type Key = usize;

        async fn is_usable(&mut self) -> bool {
            self.is_usable
        }
    }

    #[derive(Default)]
    struct Fixture {
        pool: Arc<Pool<Counted>>,
        open: Arc<()>,
    }

    impl Fixture {
        async fn get(&self, key: usize) -> Result<Lease<Counted>, Exhausted> {
            self.pool.get(&key, async { Ok(Counted { is_usable: true, _open: self.open.clone() }) }).await
        }

        async fn hold(&self, holder: &Holder) -> Result<Lease<Counted>, Exhausted> {
            self.pool.hold(holder, &1, async { Ok(Counted { is_usable: true, _open: self.open.clone() }) }).await
        }

        async fn get_many(&self, key: usize, count: usize) -> Vec<Lease<Counted>> {
            futures_util::future::try_join_all((0..count).map(|_| self.get(key))).await.unwrap()
        }

        fn open(&self) -> usize {
            Arc::strong_count(&self.open) - 1
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_released_and_usable_connection_with_the_same_key_is_reused() {
        let fixture = Fixture::default();
        fixture.get(1).await.unwrap().release();
        let other = fixture.get(2).await.unwrap();
        let mut same = fixture.get(1).await.unwrap();
        assert_eq!(fixture.open(), 2);
        drop(other);
        assert_eq!(fixture.open(), 1);
        same.is_usable = false;
        same.release();
        assert!(fixture.get(1).await.unwrap().is_usable);
        assert_eq!(fixture.open(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn open_and_idle_connections_are_bounded() {
        let fixture = Fixture::default();
        let leases = fixture.get_many(1, OPEN_MAX).await;
        let started = Instant::now();
        assert!(fixture.get(1).await.is_err());
        assert_eq!(started.elapsed(), WAIT_MAX);
        leases.into_iter().for_each(Lease::release);
        assert_eq!(fixture.open(), IDLE_MAX);
        let _others = fixture.get_many(2, OPEN_MAX - 1).await;
        assert_eq!(fixture.open(), OPEN_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn instances_that_open_several_connections_do_not_block_each_other() {
        // The pools from which the even and the odd instances take connections, and the most that one pool may open.
        for (orders, open_max) in [
            ([&[0][..], &[0]], OPEN_MAX),
            ([&[0, 0], &[0, 0]], OPEN_MAX + 1),
            ([&[0, 0, 0], &[0, 0]], OPEN_MAX + 2),
            ([&[0, 1], &[1, 0]], OPEN_MAX + 1),
            ([&[0, 0, 1], &[1, 1, 0]], OPEN_MAX + 1),
        ] {
            let pools = &[Fixture::default(), Fixture::default()];
            let turns = &Arc::<slots::Turns>::default();
            let instance = |number: usize| async move {
                let holder = Holder::new(turns.clone());
                let mut leases = Vec::new();
                for pool in orders[number % 2].iter().map(|at: &usize| &pools[*at]) {
                    leases.push(pool.hold(&holder).await?);
                    assert!(pool.open() <= open_max, "{orders:?}");
                    // Instances that ran one at a time would exceed the time limit.
                    tokio::time::sleep(WAIT_MAX / 40).await;
                }
                Ok::<_, Exhausted>(())
            };
            assert!(futures_util::future::try_join_all((0..2 * OPEN_MAX).map(instance)).await.is_ok(), "{orders:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_calls_of_an_instance_share_a_bounded_reserve() {
        let fixture = Fixture::default();
        let holder = Holder::new(Arc::default());
        let mut others = fixture.get_many(1, OPEN_MAX).await;
        let calls = futures_util::future::join_all((0..OPEN_MAX).map(|_| fixture.hold(&holder)));
        let (leases, ()) = tokio::join!(biased; calls, async { drop(others.pop()) });
        assert_eq!(leases.iter().flatten().count(), 1 + slots::RESERVE);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connections_expire() {
        let fixture = Fixture::default();
        for _ in 0..2 {
            fixture.get(1).await.unwrap().release();
            tokio::time::sleep(IDLE_TIMEOUT - Duration::from_secs(1)).await;
            assert_eq!(fixture.open(), 1);
            tokio::time::sleep(Duration::from_secs(2)).await;
            assert_eq!(fixture.open(), 0);
        }
    }
}
