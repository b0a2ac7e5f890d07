//! Shared parts of the PostgreSQL and MySQL clients: sessions on pooled connections, results, limits and linking.
//!
//! A [`Backend`] speaks the protocol of one database. An [`Interface`] translates between a back end and the types of
//! one WIT interface.
//!
//! Invariants:
//! * The server is not trusted. A message is charged to a memory account before it is read, and every wait has a
//!   time limit.
//! * A connection returns to the pool only between statements, and is reset first. Otherwise its statement is canceled
//!   and it is closed.

pub(crate) mod link;
pub(crate) mod rdbms;
pub(crate) mod rows;
pub(crate) mod session;
pub(crate) mod wire;

use std::sync::Arc;
use std::time::Duration;

use dhow_host::{Charge, DialError, Dialer, Guest, Route, Services};
use wasmtime::component::{Lift, Lower};

use self::wire::{Message, Wire};
use crate::services::pool::{Exhausted, Holder};

/// The size of a statement with its parameters, of a result, and of one row of a stream. Spin has the same limit for
/// results. A larger one is an error.
pub(crate) const BYTES_MAX: usize = 128 << 20;
/// The size of the column descriptions of a result. PostgreSQL's 1,664 columns need at most 134 KiB.
pub(crate) const COLUMNS_BYTES_MAX: usize = 1 << 20;
/// The length of an address.
const ADDRESS_BYTES_MAX: usize = 4096;
/// Text from the server in an error is truncated to this length.
const ERROR_BYTES_MAX: usize = 8192;
/// How long a statement may take, unless [`TIMEOUT_VARIABLE`] says otherwise. It is then canceled.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);
const TIMEOUT_VARIABLE: &str = "DHOW_SQL_TIMEOUT_SECONDS";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Connection(String),
    #[error("{0}")]
    Parameter(String),
    #[error("{0}")]
    Query(String),
    #[error("{0}")]
    Conversion(String),
    #[error("the database did not finish within {} s ({TIMEOUT_VARIABLE})", .0.as_secs())]
    Timeout(Duration),
    /// Programs for Spin look for the words "query result exceeds limit".
    #[error("the statement or query result exceeds limit of {BYTES_MAX} bytes")]
    TooLarge,
    #[error("{0}")]
    Other(String),
    #[error("{0}")]
    Postgres(Box<crate::services::postgres::ServerError>),
}

impl Error {
    pub(crate) fn malformed() -> Self {
        Self::Connection("the database sent a malformed message".to_owned())
    }
}

impl From<DialError> for Error {
    fn from(error: DialError) -> Self {
        Self::Connection(error.to_string())
    }
}

impl From<Exhausted> for Error {
    fn from(error: Exhausted) -> Self {
        Self::Connection(error.to_string())
    }
}

/// Text from the server, for an error.
pub(crate) fn error_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(ERROR_BYTES_MAX)]).into_owned()
}

/// A connection to one kind of database. If a future of these methods is dropped, the [`Wire`] stays busy.
pub(crate) trait Backend: Sized + Send + 'static {
    type Address: Clone + Eq + Send + Sync + 'static;
    type Parameter: Send + Sync;
    type Column: Send + Sync;

    fn parse_address(text: &str) -> Result<Self::Address, Error>;

    /// Checks every host of the address against the program's allow-list.
    fn check_address(address: &Self::Address, dialer: &Dialer) -> Result<(), Error>;

    fn connect(
        address: &Self::Address,
        dialer: &Dialer,
        memory: &Held,
    ) -> impl Future<Output = Result<Self, Error>> + Send;

    /// Adapts an error in reading rows to what Spin reports for this database.
    fn row_error(error: Error) -> Error {
        error
    }

    /// The bytes that a parameter occupies on the heap.
    fn parameter_bytes(parameter: &Self::Parameter) -> usize;

    /// The bytes that a column occupies on the heap.
    fn column_bytes(column: &Self::Column) -> usize;

    /// Starts a statement. [`Self::next_row`] then returns its rows.
    fn query(&mut self, statement: &Statement<Self>) -> impl Future<Output = Result<Vec<Self::Column>, Error>> + Send;

    /// The next row in the format of the protocol, or `None` once the statement has ended.
    fn next_row(&mut self) -> impl Future<Output = Result<Option<Message>, Error>> + Send;

    /// Runs a statement to its end, and returns the number of rows that it affected.
    fn execute(&mut self, statement: &Statement<Self>) -> impl Future<Output = Result<u64, Error>> + Send;

    /// Rolls back an open transaction and discards all session state.
    fn reset(&mut self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Asks the server, through a second connection, to stop the running statement.
    fn cancel(&mut self) -> impl Future<Output = Result<(), Error>> + Send;

    fn wire(&mut self) -> &mut Wire;

    fn route(&self) -> &Route;
}

/// The types of one WIT interface.
pub(crate) trait Interface: 'static {
    type Backend: Backend;
    type Parameter: Lift + Send + Sync + 'static;
    type Column: Lower + Send + Sync + 'static;
    type Value: Lift + Lower + Unpin + Send + Sync + 'static;
    /// The result of `execute`.
    type Executed: Lower + Send + Sync + 'static;

    fn encode(parameter: Self::Parameter) -> Result<<Self::Backend as Backend>::Parameter, Error>;

    fn column(column: &<Self::Backend as Backend>::Column) -> Self::Column;

    /// Decodes a row. The caller has charged the row's length and the size of its values; `held` is for what they need
    /// beyond that.
    fn decode(
        columns: &[<Self::Backend as Backend>::Column],
        row: &[u8],
        held: &mut Held,
    ) -> Result<Vec<Self::Value>, Error>;

    fn executed(rows_affected: u64) -> Self::Executed;
}

/// A statement with its parameters.
pub(crate) struct Statement<B: Backend> {
    pub(crate) sql: String,
    pub(crate) parameters: Vec<B::Parameter>,
    _held: Held,
}

impl<B: Backend> Statement<B> {
    pub(crate) fn new<I: Interface<Backend = B>>(
        sql: String,
        parameters: Vec<I::Parameter>,
        memory: &Held,
    ) -> Result<Self, Error> {
        if parameters.len() > usize::from(u16::MAX) {
            return Err(Error::Parameter(format!("a statement can have at most {} parameters", u16::MAX)));
        }
        let mut held = memory.another();
        held.add(sql.len() + parameters.len() * size_of::<B::Parameter>())?;
        // Each is charged before the next is encoded, because its text can be many times as large.
        let encode = |parameter: I::Parameter| -> Result<B::Parameter, Error> {
            let encoded = I::encode(parameter)?;
            held.add(B::parameter_bytes(&encoded))?;
            Ok(encoded)
        };
        let parameters = parameters.into_iter().map(encode).collect::<Result<Vec<_>, _>>()?;
        Ok(Self { sql, parameters, _held: held })
    }
}

/// Host memory for a statement or a result. It counts toward the container's memory until it is dropped.
pub(crate) struct Held(Charge);

impl Held {
    pub(crate) fn of(guest: &Guest) -> Self {
        Self(guest.memory.charge())
    }

    /// An empty one on the same account.
    pub(crate) fn another(&self) -> Self {
        Self(self.0.another())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub(crate) fn add(&mut self, bytes: usize) -> Result<(), Error> {
        let total = self.bytes().saturating_add(bytes);
        if total > BYTES_MAX {
            return Err(Error::TooLarge);
        }
        match self.0.resize(total) {
            true => Ok(()),
            false => Err(Error::Query("the statement or its result does not fit in the container's memory".to_owned())),
        }
    }
}

/// The state that a call needs from its guest, so that it can go on without access to the store.
pub(crate) struct Caller {
    services: Arc<Services>,
    holder: Arc<Holder>,
    pub(crate) memory: Held,
    timeout: Duration,
}

impl Caller {
    pub(crate) fn of(guest: &Guest) -> Result<Self, Error> {
        let timeout = match variable(guest, TIMEOUT_VARIABLE).map(str::parse::<u32>) {
            None => TIMEOUT_DEFAULT,
            Some(Ok(seconds @ 1..)) => Duration::from_secs(seconds.into()),
            Some(_) => return Err(Error::Connection(format!("{TIMEOUT_VARIABLE} must be a positive whole number"))),
        };
        Ok(Self { services: guest.services.clone(), holder: Holder::of(guest), memory: Held::of(guest), timeout })
    }
}

/// A variable of the container's environment.
pub(crate) fn variable<'a>(guest: &'a Guest, name: &str) -> Option<&'a str> {
    guest.environment.variables.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

pub(crate) fn parse_address<B: Backend>(text: &str) -> Result<B::Address, Error> {
    if text.len() > ADDRESS_BYTES_MAX {
        return Err(Error::Connection(format!("the address is longer than {ADDRESS_BYTES_MAX} bytes")));
    }
    B::parse_address(text)
}

/// Runs an exchange with the database within a time limit.
pub(crate) async fn within<T>(limit: Duration, exchange: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(limit, exchange).await.unwrap_or(Err(Error::Timeout(limit)))
}
