//! A guest's handle to a database, backed by a connection from the container's pool.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dhow_host::{Charge, FileAccount, Grant, Guest};
use parking_lot::Mutex;

use super::database::{Database, Effects, Rows};
use super::file::Directory;
use super::heap::Heap;
use super::rules::ForeignKeys;
use super::task::Connection;
use super::threads::Threads;
use super::{Error, Value, migrations, vfs};
use crate::services::pool::{self, Exhausted, Holder, Lease, Pool};
use crate::stores::{Stores, blocking};

/// Connections that a container may have in use: four for each of its 128 concurrent requests. Further callers wait.
const CONNECTIONS_MAX: usize = 512;
/// How long a statement may take, including the wait for locks, unless the variable sets another duration.
const TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
const TIMEOUT_VARIABLE: &str = "DHOW_SQLITE_TIMEOUT";

/// A guest's name for a database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Name {
    Label(String),
    /// An absolute path in the container.
    Path(String),
    /// A database that ends with the container.
    Scratch(String),
}

impl Name {
    /// Reads a name of Dhow's own interfaces. In Spin's, every name is a label.
    pub(super) fn parse(name: String) -> Self {
        match name {
            path if path.starts_with('/') => Self::Path(path),
            name if name.starts_with(":memory:") => Self::Scratch(name),
            label => Self::Label(label),
        }
    }

    fn text(&self) -> &str {
        let (Self::Label(text) | Self::Path(text) | Self::Scratch(text)) = self;
        text
    }
}

/// State that the instances of a container share.
struct Databases {
    pool: Arc<Pool<Connection>>,
    stores: Arc<Stores>,
    files: Arc<FileAccount>,
    threads: Arc<Threads>,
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
        Self {
            pool: Arc::new(Pool::new(CONNECTIONS_MAX)),
            stores: Stores::of(guest),
            files: guest.file_account.clone(),
            threads: Arc::new(Threads::new(&guest.services.dialer.net.identity().namespace)),
            timeout: timeout.filter(|timeout| !timeout.is_zero() && *timeout <= TIMEOUT_MAX),
            migrated: guest.services.migrated.clone(),
        }
    }

    async fn connect(self: Arc<Self>, name: Name, charge: Charge, timeout: Duration) -> Result<Connection, Error> {
        let (this, label) = (self.clone(), name.text().to_owned());
        let find = move || -> Result<_, Error> {
            vfs::initialize()?;
            let dir = match &name {
                Name::Label(label) => this.stores.open("sqlite", label),
                Name::Path(path) => this.stores.open_database_at(path),
                Name::Scratch(name) => this.stores.open_scratch_database(name),
            };
            let dir = dir?.ok_or(Error::NoSuchDatabase)?;
            let is_migrated = this.migrated.lock().contains(name.text());
            let migrations = if is_migrated { Vec::new() } else { migrations::read(&this.stores, name.text())? };
            let read_only = dir.read_only;
            Ok((Directory::new(dir, this.files.clone(), read_only)?, migrations))
        };
        let (directory, migrations) = blocking(find).await?;
        if !migrations.is_empty() {
            // A connection of their own keeps the guest from inheriting their pragmas.
            let mut connection =
                Connection::new(directory.clone(), Heap::new(charge.another()), self.threads.clone(), timeout)?;
            connection
                .run(move |database| database.open().and_then(|()| migrations::apply(database, &migrations)))
                .await?;
            self.migrated.lock().insert(label);
        }
        let mut connection = Connection::new(directory, Heap::new(charge), self.threads.clone(), timeout)?;
        connection.run(Database::open).await?;
        Ok(connection)
    }
}

impl pool::Connection for Connection {
    type Key = Name;

    /// Checks that the file has not been replaced, as by restoring a backup.
    async fn is_usable(&mut self) -> bool {
        matches!(self.run(|database| Ok(database.context.is_current()?)).await, Ok(true))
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
        let granted = guest.services.dialer.grants.allows(Grant::Database, name.text());
        let (databases, charge) = (guest.services.state.get_or_init(|| Databases::new(guest)), guest.memory.charge());
        let holder = Holder::of(guest);
        async move {
            if !granted {
                return Err(Error::AccessDenied);
            }
            let invalid = || Error::Io(format!("`{TIMEOUT_VARIABLE}` must be a duration between `1ms` and `24h`"));
            let timeout = databases.timeout.ok_or_else(invalid)?;
            let connect = databases.clone().connect(name.clone(), charge, timeout);
            let mut lease = databases.pool.hold(&holder, &name, connect).await?;
            // Interfaces with different defaults share the pool.
            lease.database().ok_or(Error::InvalidConnection)?.set_foreign_keys(keys)?;
            Ok(Arc::new(Self { lease: Some(lease).into(), effects: Mutex::default(), timeout }))
        }
    }

    pub(super) async fn execute(&self, sql: String, values: Vec<Value>) -> Result<Rows, Error> {
        let mut lease = match self.lease.try_lock() {
            Ok(lease) => lease,
            // A blocking call suspends the instance's asynchronous ones, so this wait must have an end.
            Err(_) => tokio::time::timeout(self.timeout, self.lease.lock())
                .await
                .map_err(|_| Error::Io("the connection is busy with another statement".to_owned()))?,
        };
        let connection = lease.as_mut().ok_or(Error::InvalidConnection)?;
        let rows = connection.run(move |database| database.execute(&sql, &values)).await;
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
