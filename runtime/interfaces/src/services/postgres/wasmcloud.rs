//! Links `wasmcloud:postgres`. It has neither addresses nor connections, so each call takes a connection to the
//! database that the container's environment names.

mod convert;
mod types;

use std::collections::BTreeMap;
use std::sync::Arc;

use dhow_host::Guest;
use parking_lot::Mutex;
use wasmtime::component::{Accessor, Linker, LinkerInstance};

use self::convert::Values;
use self::types::{Entry, ExecFailure, Failure, PrepareFailure, QueryFailure, Value};
use super::address::Address;
use super::connection::Connection;
use crate::row::{Label, LabeledRow};
use crate::services::sql::rows::Rows;
use crate::services::sql::session::Session;
use crate::services::sql::{Caller, Error, Statement, link, parse_address, variable, within};
use crate::stores::external::variable_for;

pub(crate) const LABELED_ROWS: &[LabeledRow] = &[
    LabeledRow { name: "wasmcloud:postgres/query@0.1.1-draft", link: link_blocking_query },
    LabeledRow { name: "wasmcloud:postgres/prepared@0.1.1-draft", link: link_blocking_prepared },
    LabeledRow { name: "wasmcloud:postgres/query@0.2.0", link: link_query },
    LabeledRow { name: "wasmcloud:postgres/prepared@0.2.0", link: link_prepared },
];

const ADDRESS_VARIABLE: &str = "DATABASE_URL";
/// A statement's token is its text behind this prefix. Tokens thus need no memory, and are valid in every instance.
const TOKEN_PREFIX: &str = "prepared:";

/// The session on which an instance has begun a transaction. Its calls use it until the transaction ends.
#[derive(Default)]
struct OpenTransaction(Mutex<Option<Arc<Session<Connection>>>>);

/// An instance's transactions by the addresses of their databases, so that labels of one database share a transaction.
#[derive(Default)]
struct Transactions(Mutex<BTreeMap<String, Arc<OpenTransaction>>>);

/// One call of a guest.
struct Call {
    caller: Result<Caller, Error>,
    address: Result<Address, Error>,
    transaction: Arc<OpenTransaction>,
}

/// A call that has its session.
struct Started {
    session: Arc<Session<Connection>>,
    transaction: Arc<OpenTransaction>,
}

pub(super) fn add_blocking_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link_blocking_query(&mut linker.instance("wasmcloud:postgres/query@0.1.1-draft")?, None)?;
    link_blocking_prepared(&mut linker.instance("wasmcloud:postgres/prepared@0.1.1-draft")?, None)
}

pub(super) fn add_async_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link_query(&mut linker.instance("wasmcloud:postgres/query@0.2.0")?, None)?;
    link_prepared(&mut linker.instance("wasmcloud:postgres/prepared@0.2.0")?, None)
}

fn link_blocking_query(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    let own = label.clone();
    l.func_wrap_async("query", move |store, (sql, parameters): (String, Vec<Value>)| {
        let call = Call::of(store.data(), &own);
        Box::new(async move { Ok((call.collect(sql, parameters).await.map_err(QueryFailure::from),)) })
    })?;
    l.func_wrap_async("query-batch", move |store, (sql,): (String,)| {
        let call = Call::of(store.data(), &label);
        Box::new(async move { Ok((call.run_batch(sql).await.map_err(QueryFailure::from),)) })
    })
}

fn link_blocking_prepared(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    let own = label.clone();
    l.func_wrap_async("prepare", move |store, (sql,): (String,)| {
        let call = Call::of(store.data(), &own);
        Box::new(async move { Ok((call.prepare(sql).await.map_err(|e| PrepareFailure::Unexpected(e.to_string())),)) })
    })?;
    l.func_wrap_async("exec", move |store, (token, parameters): (String, Vec<Value>)| {
        let call = Call::of(store.data(), &label);
        Box::new(async move {
            let Some(sql) = statement_of(token) else { return Ok((Err(ExecFailure::UnknownStatement),)) };
            Ok((call.execute(sql, parameters).await.map_err(|error| ExecFailure::Query(error.into())),))
        })
    })
}

fn link_query(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    let own = label.clone();
    l.func_wrap_concurrent("query", move |accessor, (sql, parameters): (String, Vec<Value>)| {
        let label = own.clone();
        Box::pin(async move {
            Ok((match call(accessor, &label).query(sql, parameters).await {
                Ok((_started, rows)) => Ok(rows.stream::<Failure>(accessor).await?),
                Err(error) => Err(Failure::from(error)),
            },))
        })
    })?;
    l.func_wrap_concurrent("query-batch", move |accessor, (sql,): (String,)| {
        let label = label.clone();
        Box::pin(async move { Ok((call(accessor, &label).run_batch(sql).await.map_err(Failure::from),)) })
    })
}

fn link_prepared(l: &mut LinkerInstance<'_, Guest>, label: Label) -> wasmtime::Result<()> {
    let own = label.clone();
    l.func_wrap_concurrent("prepare", move |accessor, (sql,): (String,)| {
        let label = own.clone();
        Box::pin(async move { Ok((call(accessor, &label).prepare(sql).await.map_err(Failure::from),)) })
    })?;
    l.func_wrap_concurrent("exec", move |accessor, (token, parameters): (String, Vec<Value>)| {
        let label = label.clone();
        Box::pin(async move {
            let Some(sql) = statement_of(token) else { return Ok((Err(Failure::UnknownStatement),)) };
            Ok((call(accessor, &label).execute(sql, parameters).await.map_err(Failure::from),))
        })
    })
}

fn call(accessor: &Accessor<Guest>, label: &Label) -> Call {
    accessor.with(|mut access| Call::of(access.data_mut(), label))
}

fn statement_of(token: String) -> Option<String> {
    token.strip_prefix(TOKEN_PREFIX).map(str::to_owned)
}

impl Call {
    /// A label never falls back to the default database, for which its statements were not written.
    fn of(guest: &Guest, label: &Label) -> Self {
        let name =
            label.as_ref().map_or_else(|| ADDRESS_VARIABLE.to_owned(), |label| variable_for(ADDRESS_VARIABLE, label));
        let missing = || Error::Connection(format!("no database is configured: set {name} in the container"));
        let address = variable(guest, &name);
        let transactions = guest.state.get_or_init(Transactions::default);
        let transaction = transactions.0.lock().entry(address.unwrap_or_default().to_owned()).or_default().clone();
        Self {
            caller: Caller::of(guest),
            address: address.ok_or_else(missing).and_then(parse_address::<Connection>),
            transaction,
        }
    }

    async fn start(self, sql: String, parameters: Vec<Value>) -> Result<(Started, Statement<Connection>), Error> {
        let Self { caller, address, transaction } = self;
        let caller = caller?;
        let statement = Statement::new::<Values>(sql, parameters, &caller.memory)?;
        let open = transaction.0.lock().clone();
        let session = match open {
            Some(session) => session,
            None => link::open(Ok(caller), address).await?,
        };
        Ok((Started { session, transaction }, statement))
    }

    async fn query(self, sql: String, parameters: Vec<Value>) -> Result<(Started, Rows<Values>), Error> {
        let (started, statement) = self.start(sql, parameters).await?;
        let rows = started.session.query(statement).await?;
        Ok((started, rows))
    }

    async fn collect(self, sql: String, parameters: Vec<Value>) -> Result<Vec<Vec<Entry>>, Error> {
        let (_started, rows) = self.query(sql, parameters).await?;
        let names = rows.columns();
        let (rows, mut held) = rows.collect().await?;
        // Every value is returned with a copy of its column's name.
        held.add(rows.len().saturating_mul(names.iter().map(|name| size_of_val(name) + name.len()).sum()))?;
        let entries = |row: Vec<_>| names.iter().cloned().zip(row).map(|(name, value)| Entry { name, value }).collect();
        Ok(rows.into_iter().map(entries).collect())
    }

    async fn execute(self, sql: String, parameters: Vec<Value>) -> Result<u64, Error> {
        let (started, statement) = self.start(sql, parameters).await?;
        started.session.execute(statement).await
    }

    async fn run_batch(self, sql: String) -> Result<(), Error> {
        let (started, statement) = self.start(sql, Vec::new()).await?;
        let mut running = started.session.start().await?;
        within(started.session.timeout(), running.run_batch(&statement.sql)).await
    }

    async fn prepare(self, sql: String) -> Result<String, Error> {
        let (started, statement) = self.start(sql, Vec::new()).await?;
        let mut running = started.session.start().await?;
        within(started.session.timeout(), running.validate(&statement.sql)).await?;
        Ok(format!("{TOKEN_PREFIX}{}", statement.sql))
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let mut open = self.transaction.0.lock();
        match self.session.is(Connection::is_in_transaction) {
            Some(true) => *open = Some(self.session.clone()),
            Some(false) => drop(open.take_if(|open| Arc::ptr_eq(open, &self.session))),
            // It is streaming rows, and a statement with rows neither begins nor ends a transaction.
            None => {}
        }
    }
}
