//! A guest's handle to a database, backed by a connection from the container's pool.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dhow_host::{Charge, Guest};
use dhow_volume::FileId;
use parking_lot::Mutex;

use super::container::Container;
use super::database::{Database, Effects, Rows};
use super::names::{Access, Name};
use super::rules::ForeignKeys;
use super::task::Connection;
use super::{Error, Value, migrations};
use crate::services::pool::{self, Exhausted, Holder, Lease, Pool};
use crate::stores::blocking;

/// Connections that a container may have in use: four for each of its 128 concurrent requests. Further callers wait.
const CONNECTIONS_MAX: usize = 512;
/// How long a statement may take, including the wait for locks, unless the variable sets another duration.
const TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
const TIMEOUT_VARIABLE: &str = "DHOW_SQLITE_TIMEOUT";

/// The pools of all containers.
static POOLS: Mutex<Vec<Weak<Pool<Connection>>>> = Mutex::new(Vec::new());

/// Closes the idle connections to a file, whose log keeps it locked and out of date.
fn close_idle(id: FileId) {
    let pools: Vec<_> = POOLS.lock().iter().filter_map(Weak::upgrade).collect();
    let has_file = |database: &mut Database| database.context.only_place().is_some_and(|place| place.id.get() == id);
    pools.iter().for_each(|pool| pool.close_idle(|connection| connection.database().is_some_and(has_file)));
}

/// State that the instances of a container share.
struct Databases {
    pool: Arc<Pool<Connection>>,
    container: Arc<Container>,
    /// `None` if the variable is invalid.
    timeout: Option<Duration>,
    /// The labels whose migrations have been applied since the container started.
    migrated: Arc<Mutex<BTreeSet<String>>>,
}

impl Databases {
    fn new(guest: &Guest) -> Self {
        let timeout = match guest.environment.variables.iter().find(|(name, _)| name == TIMEOUT_VARIABLE) {
            Some((_, text)) => dhow_types::duration_ms(text).map(Duration::from_millis),
            None => Some(TIMEOUT),
        };
        let pool = Arc::new(Pool::new(CONNECTIONS_MAX));
        let mut pools = POOLS.lock();
        pools.retain(|pool| pool.strong_count() > 0);
        pools.push(Arc::downgrade(&pool));
        Self {
            pool,
            container: Arc::new(Container::new(guest)),
            timeout: timeout.filter(|timeout| !timeout.is_zero() && *timeout <= TIMEOUT_MAX),
            migrated: guest.services.migrated.clone(),
        }
    }

    async fn connect(self: Arc<Self>, name: Name, charge: Charge, timeout: Duration) -> Result<Connection, Error> {
        let found = self.container.clone().find(name.clone(), Access::Connect, charge.another()).await?;
        if let Name::Label(label) = name
            && !self.migrated.lock().contains(&label)
        {
            let stores = self.container.stores.clone();
            let name = label.clone();
            let found = found.clone();
            let migrations = blocking(move || migrations::read(&stores, &name)).await?;
            if !migrations.is_empty() {
                // A connection of their own keeps the guest from inheriting their pragmas.
                let mut connection = Connection::new(self.container.clone(), charge.another(), timeout)?;
                connection
                    .run(move |database| database.open(found).and_then(|()| migrations::apply(database, &migrations)))
                    .await?;
                self.migrated.lock().insert(label);
            }
        }
        let mut connection = Connection::new(self.container.clone(), charge, timeout)?;
        connection.run(|database| database.open(found)).await?;
        Ok(connection)
    }
}

impl pool::Connection for Connection {
    type Key = Name;

    /// Checks that the file has not been replaced, as by restoring a backup.
    async fn is_usable(&mut self) -> bool {
        matches!(self.run(|database| database.is_current()).await, Ok(true))
    }
}

impl From<Exhausted> for Error {
    fn from(_: Exhausted) -> Self {
        Self::Io(format!("all {CONNECTIONS_MAX} connections of the container are in use"))
    }
}

/// Dropping it ends its transaction and releases its locks.
pub(super) struct Session {
    /// Present until the session is dropped.
    lease: tokio::sync::Mutex<Option<Lease<Connection>>>,
    effects: Mutex<Effects>,
    interrupted: Arc<AtomicBool>,
    timeout: Duration,
}

impl Session {
    pub(super) fn open(guest: &Guest, label: String) -> impl Future<Output = Result<Arc<Self>, Error>> + Send + use<> {
        Self::open_named(guest, Name::Label(label), ForeignKeys::On)
    }

    pub(super) fn open_named(
        guest: &Guest,
        name: Name,
        keys: ForeignKeys,
    ) -> impl Future<Output = Result<Arc<Self>, Error>> + Send + use<> {
        let databases = guest.services.state.get_or_init(|| Databases::new(guest));
        let charge = guest.memory.charge();
        let holder = Holder::of(guest);
        async move {
            let invalid = || Error::Io(format!("`{TIMEOUT_VARIABLE}` must be a duration between `1ms` and `24h`"));
            let timeout = databases.timeout.ok_or_else(invalid)?;
            let connect = databases.clone().connect(name.clone(), charge, timeout);
            let mut lease = databases.pool.hold(&holder, &name, connect).await?;
            let database = lease.database().ok_or(Error::InvalidConnection)?;
            // Interfaces with different defaults share the pool.
            database.set_foreign_keys(keys)?;
            let interrupted = database.context.interrupted.clone();
            Ok(Arc::new(Self { lease: Some(lease).into(), effects: Mutex::default(), interrupted, timeout }))
        }
    }

    pub(super) async fn execute(&self, sql: String, values: Vec<Value>) -> Result<Rows, Error> {
        self.run(move |database| database.execute(&sql, &values)).await
    }

    /// Makes the statement that is running fail.
    pub(super) fn interrupt(&self) {
        self.interrupted.store(true, Ordering::Relaxed);
    }

    /// Closes the connection as its program asks. If it was the last one, the database's file is complete afterward.
    pub(super) async fn close(&self) {
        let Some(mut lease) = self.lease.try_lock().ok().and_then(|mut lease| lease.take()) else { return };
        let note = |database: &mut Database| {
            database.note_unenforced_keys();
            Ok(())
        };
        let _is_only_a_note = lease.run(note).await;
        // Programs do not look at a hidden file.
        if lease.database().is_some_and(|database| database.is_hidden() && database.recycle()) {
            return lease.release();
        }
        let slots = lease.run(|database| Ok(database.end())).await.unwrap_or_default();
        drop(lease);
        if !slots.is_empty() {
            blocking(move || {
                for (id, slot) in slots {
                    close_idle(id);
                    let _stays_as_in_sqlite = slot.lock().settle();
                }
            })
            .await;
        }
    }

    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Database) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let mut lease = match self.lease.try_lock() {
            Ok(lease) => lease,
            // A blocking call suspends the instance's asynchronous ones, so this wait must have an end.
            Err(_) => tokio::time::timeout(self.timeout, self.lease.lock())
                .await
                .map_err(|_| Error::Io("the connection is busy with another statement".to_owned()))?,
        };
        let connection = lease.as_mut().ok_or(Error::InvalidConnection)?;
        let rows = connection.run(work).await;
        if let Some(database) = connection.database() {
            *self.effects.lock() = database.effects();
        }
        rows
    }

    pub(super) fn effects(&self) -> Effects {
        *self.effects.lock()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(mut lease) = self.lease.get_mut().take()
            && lease.database().is_some_and(Database::recycle)
        {
            lease.release();
        }
    }
}
