//! A connection as a guest holds it: taken from the pool, used for one statement at a time, then reset and returned.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::rows::Rows;
use super::wire::State;
use super::{Backend, Caller, Error, Held, Interface, Statement, within};
use crate::services::pool::{self, Lease, Pool};

/// The time limit for opening a session: the wait for the pool, all hosts of the address, and the login.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for resetting a connection or canceling its statement. The connection is then closed.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// A connection that has been idle for this long is tested with a round trip, because its server may have vanished.
const RETEST_AFTER: Duration = Duration::from_secs(10);

/// The resource behind a guest's `connection`.
pub(crate) struct Session<B: Backend> {
    /// Empty while a statement runs, and for good once a statement has been interrupted.
    connection: Arc<Mutex<Option<CheckedOut<B>>>>,
    timeout: Duration,
}

/// A connection that is out of the pool. Dropping it resets and returns it, or cancels its statement and closes it.
struct CheckedOut<B: Backend>(Option<(B, Lease<Pooled<B>>)>);

/// Exclusive use of a session's connection, for one statement.
pub(crate) struct Running<B: Backend> {
    connection: CheckedOut<B>,
    session: OwnedMutexGuard<Option<CheckedOut<B>>>,
}

/// A connection in the pool.
struct Pooled<B> {
    ready: Option<B>,
    /// Yields the connection once it is reset. The reset runs in the background so that locks are released at once.
    reset: JoinSet<Option<B>>,
    since: Instant,
}

impl<B: Backend> Session<B> {
    pub(crate) async fn open(caller: &Caller, address: &B::Address) -> Result<Self, Error> {
        let dialer = &caller.services.dialer;
        B::check_address(address, dialer)?;
        let pool = caller.services.state.get_or_init(Pool::<Pooled<B>>::default);
        let connect = async {
            let connection = Box::pin(B::connect(address, dialer, &caller.memory)).await?;
            Ok::<_, Error>(Pooled { ready: Some(connection), reset: JoinSet::new(), since: Instant::now() })
        };
        let limit = OPEN_TIMEOUT.min(caller.timeout);
        let mut lease = timeout(limit, pool.hold(&caller.holder, address, connect)).await.map_err(|_| {
            Error::Connection(format!("opening a connection to the database timed out after {} s", limit.as_secs()))
        })??;
        let mut connection = lease.ready.take().expect("a new or usable connection is ready");
        connection.wire().memory = caller.memory.another();
        let connection = Arc::new(Mutex::new(Some(CheckedOut(Some((connection, lease))))));
        Ok(Self { connection, timeout: caller.timeout })
    }

    pub(crate) async fn query<I: Interface<Backend = B>>(&self, statement: Statement<B>) -> Result<Rows<I>, Error> {
        let mut running = self.start().await?;
        let started = Instant::now();
        let columns = within(self.timeout, running.query(&statement)).await?;
        Rows::new(running, columns, self.timeout, started)
    }

    pub(crate) async fn execute(&self, statement: Statement<B>) -> Result<u64, Error> {
        within(self.timeout, self.start().await?.execute(&statement)).await
    }

    /// Waits until the previous statement has ended.
    pub(crate) async fn start(&self) -> Result<Running<B>, Error> {
        let mut session = timeout(self.timeout, self.connection.clone().lock_owned()).await.map_err(|_| {
            Error::Query("the connection is busy with another statement; read or drop its rows first".to_owned())
        })?;
        let connection = session.take().ok_or_else(|| {
            Error::Connection(
                "the connection was closed because a statement was interrupted; open a new one".to_owned(),
            )
        })?;
        Ok(Running { connection, session })
    }

    /// The time limit of a statement.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Applies `test` to the connection. Returns `None` while a statement runs, and `false` if it is closed.
    pub(crate) fn is(&self, test: impl FnOnce(&B) -> bool) -> Option<bool> {
        let session = self.connection.try_lock().ok()?;
        Some(matches!(&*session, Some(CheckedOut(Some((connection, _)))) if test(connection)))
    }
}

impl<B: Backend> Running<B> {
    pub(super) fn memory(&mut self) -> Held {
        self.wire().memory().another()
    }
}

impl<B: Backend> Deref for Running<B> {
    type Target = B;

    fn deref(&self) -> &B {
        &self.connection.0.as_ref().expect("it is taken only when dropped").0
    }
}

impl<B: Backend> DerefMut for Running<B> {
    fn deref_mut(&mut self) -> &mut B {
        &mut self.connection.0.as_mut().expect("it is taken only when dropped").0
    }
}

impl<B: Backend> Drop for Running<B> {
    fn drop(&mut self) {
        if self.wire().is_idle() {
            *self.session = Some(CheckedOut(self.connection.0.take()));
        }
    }
}

impl<B: Backend> Drop for CheckedOut<B> {
    fn drop(&mut self) {
        let (Some((mut connection, mut lease)), Ok(runtime)) = (self.0.take(), Handle::try_current()) else { return };
        match connection.wire().state {
            State::Idle => {
                lease.reset.spawn_on(reset(connection), &runtime);
                lease.since = Instant::now();
                lease.release();
            }
            // This task has no owner because it must outlive the instance. Its lease bounds the number of such tasks.
            State::Busy => drop(runtime.spawn(async move {
                if let Err(error) = within(CLEANUP_TIMEOUT, connection.cancel()).await {
                    tracing::debug!(%error, "canceling a statement failed");
                }
                drop(lease);
            })),
            State::Broken => {}
        }
    }
}

impl<B: Backend> pool::Connection for Pooled<B> {
    type Key = B::Address;

    async fn is_usable(&mut self) -> bool {
        let Some(Ok(Some(mut connection))) = self.reset.join_next().await else { return false };
        if connection.route().is_reusable() && connection.wire().is_quiet() {
            self.ready = if self.since.elapsed() < RETEST_AFTER { Some(connection) } else { reset(connection).await };
        }
        self.ready.is_some()
    }
}

async fn reset<B: Backend>(mut connection: B) -> Option<B> {
    within(CLEANUP_TIMEOUT, connection.reset()).await.ok().map(|()| connection)
}
