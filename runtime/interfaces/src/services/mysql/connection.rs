//! Runs statements on one MySQL connection.

use dhow_host::{Dialer, Route};
use mysql_common::Value;
use mysql_common::constants::{Command, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::named_params::ParsedNamedParams;
use mysql_common::packets::{Column, ComStmtClose, ComStmtExecuteRequestBuilder, ComStmtSendLongData, StmtPacket};

use super::address::Address;
use super::login::{LoggedIn, Server, log_in};
use super::packets::{EOF, OK, Packets, parse, serialize};
use crate::services::sql::wire::{Message, Wire};
use crate::services::sql::{Backend, COLUMNS_BYTES_MAX, Error, Held, Statement};

const LOCAL_INFILE: u8 = 0xfb;
/// A row in the text protocol can also start with [`EOF`], but is then longer than this.
const EOF_BYTES_MAX: usize = 8;
/// Selects the length of `init_connect`, what identifies the server, and the session state in which a connection can
/// differ from a new one after `COM_RESET_CONNECTION`.
const IDENTITY: &str = "SELECT COALESCE(LENGTH(@@init_connect), 0), @@collation_connection, @@hostname, @@port, \
                        DATABASE(), @@time_zone, @@sql_mode /*!80000 , CURRENT_ROLE() */ \
                        /*M! , CURRENT_ROLE(), @@max_statement_time */";
/// The length of the row of [`IDENTITY`].
const IDENTITY_BYTES_MAX: usize = 8192;
/// The memory that the parser of `mysql_common` allocates for a named placeholder.
const PLACEHOLDER_BYTES: usize = 72;

pub(crate) struct Connection {
    packets: Packets,
    /// The prepared statement that ran last. It is closed before the next one.
    prepared: Option<u32>,
    /// The row of [`IDENTITY`] after the login, if the server could run it.
    identity: Option<Vec<u8>>,
    id: u32,
    address: Address,
    dialer: Dialer,
}

impl Backend for Connection {
    type Address = Address;
    type Parameter = Value;
    type Column = Column;

    fn parse_address(text: &str) -> Result<Address, Error> {
        Address::parse(text)
    }

    fn check_address(address: &Address, dialer: &Dialer) -> Result<(), Error> {
        Ok(dialer.check("mysql", &address.host, address.port)?)
    }

    async fn connect(address: &Address, dialer: &Dialer, memory: &Held) -> Result<Self, Error> {
        Self::connect_to(address, Server { host: &address.host, port: address.port }, dialer, memory).await
    }

    fn row_error(error: Error) -> Error {
        match error {
            Error::TooLarge => Error::Other(error.to_string()),
            error => error,
        }
    }

    fn parameter_bytes(parameter: &Value) -> usize {
        parameter.bin_len() as usize
    }

    fn column_bytes(column: &Column) -> usize {
        [column.schema_ref(), column.table_ref(), column.org_table_ref(), column.name_ref(), column.org_name_ref()]
            .iter()
            .map(|name| name.len())
            .sum()
    }

    async fn query(&mut self, statement: &Statement<Self>) -> Result<Vec<Column>, Error> {
        let prepared = self.prepare(&statement.sql).await?;
        let id = prepared.statement_id();
        let expected = prepared.num_params();
        let given = statement.parameters.len();
        if usize::from(expected) != given {
            return Err(Error::Query(format!("the statement takes {expected} parameters, but {given} were given")));
        }
        let (request, is_long) = ComStmtExecuteRequestBuilder::new(id).build(&statement.parameters);
        let request = serialize(&request);
        for (index, parameter) in (0..=u16::MAX).zip(&statement.parameters) {
            if is_long && let Value::Bytes(bytes) = parameter {
                self.packets.command(&serialize(&ComStmtSendLongData::new(id, index, &bytes[..]))).await?;
            }
        }
        self.packets.command(&request).await?;
        self.read_result_start().await
    }

    async fn next_row(&mut self) -> Result<Option<Message>, Error> {
        if self.packets.wire.is_idle() {
            return Ok(None);
        }
        let row = self.read_row().await?;
        if row.is_none() {
            self.skip_further_results().await?;
        }
        Ok(row)
    }

    async fn execute(&mut self, statement: &Statement<Self>) -> Result<u64, Error> {
        self.query(statement).await?;
        while self.next_row().await?.is_some() {}
        // No interface returns the number of rows.
        Ok(0)
    }

    async fn reset(&mut self) -> Result<(), Error> {
        let differs = || Error::Connection("a reset does not restore the session's initial state".to_owned());
        let set_names = self.identity.as_deref().and_then(restoring_statement).ok_or_else(differs)?;
        self.prepared = None;
        self.packets.command(&[Command::COM_RESET_CONNECTION as u8]).await?;
        self.read_result_start().await?;
        self.run(&set_names).await?;
        match self.run(IDENTITY).await? == self.identity {
            true => Ok(()),
            false => Err(differs()),
        }
    }

    async fn cancel(&mut self) -> Result<(), Error> {
        let endpoint = self.packets.route.reached;
        let host = endpoint.ip().to_string();
        let memory = self.packets.wire.memory().another();
        let server = Server { host: &host, port: endpoint.port() };
        let mut other = Self::connect_to(&self.address, server, &self.dialer, &memory).await?;
        // Behind a load balancer, the ID could be that of an unrelated connection on another server.
        if self.identity.is_none() || other.identity != self.identity {
            return Err(Error::Connection("the second connection reached another server".to_owned()));
        }
        other.run(&format!("KILL CONNECTION {}", self.id)).await.map(drop)
    }

    fn wire(&mut self) -> &mut Wire {
        &mut self.packets.wire
    }

    fn route(&self) -> &Route {
        &self.packets.route
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.packets.wire.terminate(&[1, 0, 0, 0, Command::COM_QUIT as u8]);
    }
}

impl Connection {
    async fn connect_to(address: &Address, to: Server<'_>, dialer: &Dialer, memory: &Held) -> Result<Self, Error> {
        let LoggedIn { packets, id } = log_in(address, to, dialer, memory).await?;
        let address = address.clone();
        let dialer = dialer.clone();
        let mut connection = Self { packets, prepared: None, identity: None, id, address, dialer };
        match connection.run(IDENTITY).await {
            Ok(identity) => connection.identity = identity,
            // A compatible server may lack one of the functions. Its connections work, but are not reused.
            Err(_) if connection.packets.wire.is_idle() => {}
            Err(error) => return Err(error),
        }
        Ok(connection)
    }

    /// Runs a statement of the host in the text protocol, and returns its last row.
    async fn run(&mut self, sql: &str) -> Result<Option<Vec<u8>>, Error> {
        self.packets.command(&[&[Command::COM_QUERY as u8], sql.as_bytes()].concat()).await?;
        self.read_result_start().await?;
        let mut last = None;
        while let Some(row) = self.next_row().await? {
            last = Some(row[..row.len().min(IDENTITY_BYTES_MAX)].to_vec());
        }
        Ok(last)
    }

    async fn prepare(&mut self, sql: &str) -> Result<StmtPacket, Error> {
        // As in Spin, `:name` is a placeholder too.
        let names = sql.as_bytes().windows(2).filter(|pair| matches!(pair, [b':', b'a'..=b'z' | b'_'])).count();
        let mut held = self.packets.wire.memory().another();
        held.add(names.saturating_mul(PLACEHOLDER_BYTES))?;
        let sql = ParsedNamedParams::parse(sql.as_bytes())
            .map_err(|_| Error::Query("the statement mixes `?` and `:name` placeholders".to_owned()))?;
        if let Some(id) = self.prepared.take() {
            self.packets.command(&serialize(&ComStmtClose::new(id))).await?;
        }
        self.packets.command(&[&[Command::COM_STMT_PREPARE as u8], sql.query()].concat()).await?;
        let prepared: StmtPacket = parse(&self.packets.receive().await?)?;
        for definitions in [prepared.num_params(), prepared.num_columns()] {
            // A list that is not empty ends with an EOF packet.
            for _ in 0..u32::from(definitions) + u32::from(definitions > 0) {
                self.packets.receive().await?;
            }
        }
        self.prepared = Some(prepared.statement_id());
        self.packets.wire.set_idle();
        Ok(prepared)
    }

    /// Reads up to the first row of the first result that has columns, or else to the end of the reply.
    async fn read_result_start(&mut self) -> Result<Vec<Column>, Error> {
        while !self.packets.wire.is_idle() {
            let packet = self.packets.receive().await?;
            let mut fields = ParseBuf(&packet);
            match packet.first() {
                Some(&OK) => {
                    // The tag, the affected rows and the last ID come before the status.
                    let skipped = (0..3).all(|_| fields.checked_eat_lenenc_int().is_some());
                    self.end_result(fields.checked_eat_u16_le().filter(|_| skipped).ok_or_else(Error::malformed)?);
                }
                Some(&LOCAL_INFILE) => return Err(Error::Query("LOAD DATA LOCAL is not supported".to_owned())),
                _ => return self.read_columns(fields.checked_eat_lenenc_int().ok_or_else(Error::malformed)?).await,
            }
        }
        Ok(Vec::new())
    }

    async fn read_columns(&mut self, count: u64) -> Result<Vec<Column>, Error> {
        let mut columns = Vec::new();
        let mut bytes = 0;
        for _ in 0..count {
            let packet = self.packets.receive().await?;
            bytes += packet.len() + size_of::<Column>();
            if bytes > COLUMNS_BYTES_MAX {
                return Err(Error::Query(format!(
                    "the result's columns exceed the limit of {COLUMNS_BYTES_MAX} bytes"
                )));
            }
            columns.push(parse(&packet)?);
        }
        match self.packets.receive().await?[..] {
            [EOF, ..] if !columns.is_empty() => Ok(columns),
            _ => Err(Error::malformed()),
        }
    }

    /// The next row of the current result.
    async fn read_row(&mut self) -> Result<Option<Message>, Error> {
        let packet = self.packets.receive().await?;
        match packet[..] {
            [EOF, _, _, low, high, ..] if packet.len() <= EOF_BYTES_MAX => {
                self.end_result(u16::from_le_bytes([low, high]));
                Ok(None)
            }
            _ => Ok(Some(packet)),
        }
    }

    /// A stored procedure can return several results. As in Spin, the guest gets the first.
    async fn skip_further_results(&mut self) -> Result<(), Error> {
        while !self.read_result_start().await?.is_empty() {
            while self.read_row().await?.is_some() {}
        }
        Ok(())
    }

    fn end_result(&mut self, status: u16) {
        if status & StatusFlags::SERVER_MORE_RESULTS_EXISTS.bits() == 0 {
            self.packets.wire.set_idle();
        }
    }
}

/// The statement that restores the login's character set after a reset, from the row of [`IDENTITY`].
///
/// Returns `None` if the server has an `init_connect`, whose effects a reset discards. Only a new login runs it
/// correctly: it can be any list of statements, and the server skips it for some users.
fn restoring_statement(identity: &[u8]) -> Option<String> {
    let mut fields = ParseBuf(identity);
    fields.checked_eat_lenenc_str().filter(|length| *length == b"0")?;
    let collation = str::from_utf8(fields.checked_eat_lenenc_str()?).ok()?;
    Some(format!("SET NAMES '{}' COLLATE '{collation}'", collation.split('_').next()?))
}
