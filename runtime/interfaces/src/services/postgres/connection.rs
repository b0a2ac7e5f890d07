//! Runs statements on one PostgreSQL connection.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::{fmt, io};

use bytes::{BufMut, BytesMut};
use dhow_host::{DialError, Dialer, Route};
use dhow_types::ColdSort;
use postgres_protocol::message::frontend::{self, BindError};
use postgres_protocol::{IsNull, Oid};
use tokio_postgres::config::{LoadBalanceHosts, TargetSessionAttrs};
use tokio_postgres::types::Type;

use super::address::{Address, Server};
use super::decode::{self, Reader};
use super::login::{Canceler, log_in};
use super::parameter::Parameter;
use crate::services::sql::wire::{Message, Wire};
use crate::services::sql::{Backend, COLUMNS_BYTES_MAX, Error, Held, Statement, error_text};

/// The names of user-defined types that a connection remembers. Beyond it, it forgets them all.
const TYPE_NAMES_MAX: usize = 256;
/// The length of a type's name. PostgreSQL's own limit is 63.
const TYPE_NAME_BYTES_MAX: usize = 128;
/// The columns of a result. PostgreSQL's own limit is 1,664.
const COLUMNS_MAX: u16 = 2048;
const BINARY_FORMAT: i16 = 1;
/// The code of the error with which a read-only server refuses a write.
const READ_ONLY: &str = "25006";
/// Returns a row if the database has a login trigger, whose settings `DISCARD ALL` would not restore.
const LOGIN_TRIGGERS: &str = "SELECT 1 FROM pg_catalog.pg_event_trigger WHERE evtevent = 'login' AND evtenabled <> 'D'";
const TERMINATE: &[u8] = b"X\0\0\0\x04";

// The tags of the server's messages.
const COMMAND_COMPLETE: u8 = b'C';
const DATA_ROW: u8 = b'D';
const ERROR_RESPONSE: u8 = b'E';
const NO_DATA: u8 = b'n';
const READY_FOR_QUERY: u8 = b'Z';
const ROW_DESCRIPTION: u8 = b'T';
const COPY_RESPONSES: [u8; 3] = *b"GHW";

/// The comment with which a statement asks Spin's interface to tell `timestamptz` from `timestamp`. Unlike a new
/// import, it lets the program run on older nodes.
const ZONED_TYPES: &str = "-- dhow:timestamptz";

/// The optional fields of an error, with the names that Spin gives them.
const EXTRAS: [(u8, &str); 10] = [
    (b'c', "column"),
    (b'n', "constraint"),
    (b'R', "routine"),
    (b'H', "hint"),
    (b't', "table"),
    (b'd', "datatype"),
    (b's', "schema"),
    (b'F', "file"),
    (b'L', "line"),
    (b'W', "where_"),
];

pub(crate) struct Connection {
    wire: Wire,
    route: Route,
    canceler: Canceler,
    is_in_transaction: bool,
    was_reset: bool,
    rows_affected: u64,
    type_names: BTreeMap<Oid, String>,
}

pub(crate) struct Column {
    pub(super) name: String,
    /// `None` for a user-defined type.
    pub(super) built_in: Option<Type>,
    pub(super) type_name: String,
    /// The column is a `timestamptz`, and its statement ends with [`ZONED_TYPES`].
    pub(super) is_zoned: bool,
}

/// An error that the server reported.
#[derive(Debug)]
pub(crate) struct ServerError {
    pub(super) severity: String,
    pub(super) code: String,
    pub(super) message: String,
    pub(super) detail: Option<String>,
    pub(super) extras: Vec<(String, String)>,
}

impl Backend for Connection {
    type Address = Address;
    type Parameter = Parameter;
    type Column = Column;

    fn parse_address(text: &str) -> Result<Address, Error> {
        Address::parse(text)
    }

    fn check_address(address: &Address, dialer: &Dialer) -> Result<(), Error> {
        for Server { name, host, port } in &*address.servers {
            dialer.check("postgres", name, *port)?;
            dialer.check("postgres", host, *port)?;
        }
        Ok(())
    }

    async fn connect(address: &Address, dialer: &Dialer, memory: &Held) -> Result<Self, Error> {
        let mut servers = address.servers.to_vec();
        if address.config.get_load_balance_hosts() == LoadBalanceHosts::Random {
            let random = RandomState::new();
            servers.cold_sort_by_key(|server| random.hash_one((&server.host, server.port)));
        }
        let mut errors = Vec::new();
        for server in &servers {
            let attempt = Self::connect_to(address, server, dialer, memory);
            let connected = match address.config.get_connect_timeout() {
                Some(limit) => tokio::time::timeout(*limit, attempt).await,
                None => Ok(attempt.await),
            };
            match connected.unwrap_or_else(|_| Err(DialError::TimedOut(server.name.clone()).into())) {
                Ok(connection) => return Ok(connection),
                Err(error) => errors.push(error_text(error.to_string().as_bytes())),
            }
        }
        Err(Error::Connection(errors.join("; ")))
    }

    fn parameter_bytes(parameter: &Parameter) -> usize {
        parameter.bytes.as_ref().map_or(0, Vec::len)
    }

    fn column_bytes(column: &Column) -> usize {
        column.name.len() + column.type_name.len()
    }

    async fn query(&mut self, statement: &Statement<Self>) -> Result<Vec<Column>, Error> {
        let mut fields = self.describe(statement).await?;
        let is_unknown = |oid: &Oid| Type::from_oid(*oid).is_none() && !self.type_names.contains_key(oid);
        if fields.iter().any(|(_, oid)| is_unknown(oid)) {
            // The lookup replaces the unnamed statement, which has not run yet.
            self.send(|_| Ok(()), frontend::sync).await?;
            self.finish().await?;
            self.load_type_names(fields.iter().map(|(_, oid)| *oid)).await?;
            fields = self.describe(statement).await?;
        }
        self.send(|out| frontend::execute("", 0, out), frontend::sync).await?;
        let column = |(name, oid)| {
            let built_in = Type::from_oid(oid);
            let type_name = built_in.as_ref().map(Type::name).or(self.type_names.get(&oid).map(String::as_str));
            let is_zoned = oid == Type::TIMESTAMPTZ.oid() && statement.sql.ends_with(ZONED_TYPES);
            Column { name, type_name: type_name.map_or_else(|| oid.to_string(), str::to_owned), built_in, is_zoned }
        };
        Ok(fields.into_iter().map(column).collect())
    }

    async fn next_row(&mut self) -> Result<Option<Message>, Error> {
        while !self.wire.is_idle() {
            match self.receive().await? {
                (DATA_ROW, row) => return Ok(Some(row)),
                (ERROR_RESPONSE, error) => return Err(self.recover(&error).await),
                (COMMAND_COMPLETE, tag) => {
                    let count = Reader(&tag).c_string()?.rsplit(|byte| *byte == b' ').next().unwrap_or_default();
                    self.rows_affected = str::from_utf8(count).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
                }
                _ => {}
            }
        }
        Ok(None)
    }

    async fn execute(&mut self, statement: &Statement<Self>) -> Result<u64, Error> {
        self.rows_affected = 0;
        self.send(|out| bind(statement, out).and_then(|()| frontend::execute("", 0, out)), frontend::sync).await?;
        self.finish().await?;
        Ok(self.rows_affected)
    }

    async fn reset(&mut self) -> Result<(), Error> {
        if self.is_in_transaction {
            self.run_batch("ROLLBACK").await?;
        }
        self.run_batch("DISCARD ALL").await?;
        if !std::mem::replace(&mut self.was_reset, true) {
            self.start_batch(LOGIN_TRIGGERS).await?;
            match self.next_row().await {
                Ok(Some(_)) => self.route.expire(),
                // A compatible server may lack the catalog.
                Ok(None) | Err(Error::Postgres(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.finish().await
    }

    async fn cancel(&mut self) -> Result<(), Error> {
        self.canceler.cancel().await
    }

    fn wire(&mut self) -> &mut Wire {
        &mut self.wire
    }

    fn route(&self) -> &Route {
        &self.route
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.wire.terminate(TERMINATE);
    }
}

impl Connection {
    async fn connect_to(address: &Address, server: &Server, dialer: &Dialer, memory: &Held) -> Result<Self, Error> {
        let (stream, route, canceler) = log_in(dialer, address, server).await?;
        let wire = Wire::new(stream, memory);
        let mut connection = Self {
            wire,
            route,
            canceler,
            is_in_transaction: false,
            was_reset: false,
            rows_affected: 0,
            type_names: BTreeMap::new(),
        };
        let wanted: &[u8] = match address.config.get_target_session_attrs() {
            TargetSessionAttrs::Any => return Ok(connection),
            TargetSessionAttrs::ReadOnly => b"on",
            _ => b"off",
        };
        connection.start_batch("SHOW transaction_read_only").await?;
        let row = connection.next_row().await?.ok_or_else(Error::malformed)?;
        connection.finish().await?;
        match decode::fields(&row, 1)?[..] == [Some(wanted)] {
            true => Ok(connection),
            false => Err(Error::Connection(format!("`{}` does not match `target_session_attrs`", server.name))),
        }
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.is_in_transaction
    }

    /// Runs any number of statements without parameters.
    pub(super) async fn run_batch(&mut self, sql: &str) -> Result<(), Error> {
        self.start_batch(sql).await?;
        self.finish().await
    }

    /// Has the server parse a statement, without running it.
    pub(super) async fn validate(&mut self, sql: &str) -> Result<(), Error> {
        self.send(|out| frontend::parse("", sql, [], out), frontend::sync).await?;
        self.finish().await
    }

    /// Binds a statement, and returns the names and types of its columns.
    async fn describe(&mut self, statement: &Statement<Self>) -> Result<Vec<(String, Oid)>, Error> {
        self.send(|out| bind(statement, out).and_then(|()| frontend::describe(b'P', "", out)), frontend::flush).await?;
        loop {
            match self.receive().await? {
                (NO_DATA, _) => return Ok(Vec::new()),
                (ROW_DESCRIPTION, body) => return parse_columns(&body),
                (ERROR_RESPONSE, error) => {
                    // If this fails, so does the recovery, and the server's error is the better one to report.
                    self.send(|_| Ok(()), frontend::sync).await.ok();
                    return Err(self.recover(&error).await);
                }
                _ => {}
            }
        }
    }

    async fn load_type_names(&mut self, oids: impl Iterator<Item = Oid>) -> Result<(), Error> {
        if self.type_names.len() > TYPE_NAMES_MAX {
            self.type_names.clear();
        }
        let oids: Vec<Oid> = oids.filter(|oid| Type::from_oid(*oid).is_none()).collect();
        let list = oids.iter().map(Oid::to_string).collect::<Vec<_>>().join(",");
        self.start_batch(&format!("SELECT oid, typname FROM pg_catalog.pg_type WHERE oid IN ({list})")).await?;
        while let Some(row) = self.next_row().await? {
            let [Some(oid), Some(name)] = decode::fields(&row, 2)?[..] else { return Err(Error::malformed()) };
            let oid = str::from_utf8(oid).ok().and_then(|oid| oid.parse().ok());
            let oid = oid.filter(|oid| oids.contains(oid) && name.len() <= TYPE_NAME_BYTES_MAX);
            self.type_names.insert(oid.ok_or_else(Error::malformed)?, String::from_utf8_lossy(name).into_owned());
        }
        Ok(())
    }

    async fn start_batch(&mut self, sql: &str) -> Result<(), Error> {
        self.send(|out| frontend::query(sql, out), |_| {}).await
    }

    /// Sends some messages, followed by `end`.
    async fn send(
        &mut self,
        encode: impl FnOnce(&mut BytesMut) -> io::Result<()>,
        end: fn(&mut BytesMut),
    ) -> Result<(), Error> {
        let mut out = BytesMut::new();
        encode(&mut out).map_err(|error| Error::Query(format!("the statement cannot be sent: {error}")))?;
        end(&mut out);
        self.wire.send(&out).await
    }

    /// Reads the rest of a reply.
    async fn finish(&mut self) -> Result<(), Error> {
        while self.next_row().await?.is_some() {}
        Ok(())
    }

    /// Reads the rest of a reply after an error. After a fatal one the server closes the connection instead.
    async fn recover(&mut self, error: &[u8]) -> Error {
        while !self.wire.is_idle() && self.receive().await.is_ok() {}
        let error = ServerError::parse(error);
        if error.as_ref().is_ok_and(|error| error.code == READ_ONLY) {
            self.route.expire();
        }
        error.map_or_else(|error| error, |error| Error::Postgres(Box::new(error)))
    }

    async fn receive(&mut self) -> Result<(u8, Message), Error> {
        let [tag, length @ ..] = self.wire.read_header::<5>().await?;
        let length = u32::from_be_bytes(length).checked_sub(4).ok_or_else(Error::malformed)?;
        let mut body = self.wire.empty_message();
        self.wire.read_body(&mut body, length as usize).await?;
        if COPY_RESPONSES.contains(&tag) {
            return Err(Error::Query("COPY with STDIN or STDOUT is not supported".to_owned()));
        }
        if tag == READY_FOR_QUERY {
            self.is_in_transaction = *body != *b"I";
            self.wire.set_idle();
        }
        Ok((tag, body))
    }
}

/// Uses the unnamed statement and portal, which leave nothing behind and work through PgBouncer.
fn bind(statement: &Statement<Connection>, out: &mut BytesMut) -> io::Result<()> {
    let parameters = &statement.parameters;
    frontend::parse("", &statement.sql, parameters.iter().map(|parameter| parameter.oid), out)?;
    let formats = parameters.iter().map(|parameter| i16::from(parameter.is_binary));
    let write = |parameter: &Parameter, out: &mut BytesMut| {
        let Some(bytes) = &parameter.bytes else { return Ok(IsNull::Yes) };
        out.put_slice(bytes);
        Ok(IsNull::No)
    };
    frontend::bind("", "", formats, parameters, write, [BINARY_FORMAT], out).map_err(|error| match error {
        BindError::Conversion(error) => io::Error::other(error),
        BindError::Serialization(error) => error,
    })
}

fn parse_columns(body: &[u8]) -> Result<Vec<(String, Oid)>, Error> {
    let mut reader = Reader(body);
    let count = u16::from_be_bytes(reader.array()?);
    if body.len() > COLUMNS_BYTES_MAX || count > COLUMNS_MAX {
        return Err(Error::Query(format!("the result's columns exceed {COLUMNS_MAX} or {COLUMNS_BYTES_MAX} bytes")));
    }
    let column = |_| {
        let name = String::from_utf8_lossy(reader.c_string()?).into_owned();
        let _origin = reader.array::<6>()?;
        let oid = reader.array()?;
        let _layout = reader.array::<8>()?;
        Ok((name, Oid::from_be_bytes(oid)))
    };
    (0..count).map(column).collect()
}

impl ServerError {
    fn parse(body: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader(body);
        let mut fields = BTreeMap::new();
        while let [code @ 1..=u8::MAX] = reader.array()? {
            // A code that repeats is malformed, which also bounds this loop.
            if fields.insert(code, reader.c_string()?).is_some() {
                return Err(Error::malformed());
            }
        }
        let field = |code: u8| fields.get(&code).map(|text| error_text(text));
        Ok(Self {
            severity: field(b'S').unwrap_or_default(),
            code: field(b'C').unwrap_or_default(),
            message: field(b'M').unwrap_or_default(),
            detail: field(b'D'),
            extras: EXTRAS.iter().filter_map(|(code, name)| Some(((*name).to_owned(), field(*code)?))).collect(),
        })
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.severity, self.code, self.message)?;
        self.detail.iter().try_for_each(|detail| write!(f, " ({detail})"))
    }
}
