//! `dhow:sqlite/database`, for drivers that take the place of a language's usual SQLite library.

use std::sync::Arc;

use dhow_host::Guest;
use dhow_sqlite as ffi;
use wasmtime::component::{ComponentType, Linker, Lower, ResourceType};

use super::names::Name;
use super::rules::ForeignKeys;
use super::session::Session;
use super::{Error, Store, Text, This, Value, session};

pub(super) const INTERFACE: &str = "dhow:sqlite/database@0.1.0";

#[derive(Clone, ComponentType, Lower)]
#[component(record)]
pub(super) struct Failure {
    /// SQLite's extended result code.
    pub(super) code: u32,
    pub(super) message: String,
}

impl Failure {
    /// `code` applies to an error that has none of its own.
    pub(super) fn new(error: Error, code: i32) -> Self {
        let (code, message) = match error {
            Error::NoSuchDatabase => (ffi::SQLITE_CANTOPEN, "no such database".to_owned()),
            Error::AccessDenied => (ffi::SQLITE_PERM, "access to the database is denied".to_owned()),
            Error::InvalidConnection => (ffi::SQLITE_MISUSE, "the connection is closed".to_owned()),
            Error::DatabaseFull => (ffi::SQLITE_FULL, "the database or its volume is full".to_owned()),
            Error::Io(why) => (code, why),
        };
        Self { code: code.cast_unsigned(), message }
    }
}

#[derive(ComponentType, Default, Lower)]
#[component(record)]
pub(super) struct Outcome<S> {
    pub(super) columns: Vec<String>,
    #[component(name = "declared-types")]
    pub(super) declared_types: Vec<String>,
    pub(super) rows: Vec<Vec<Value<S>>>,
    pub(super) changes: u64,
    #[component(name = "last-insert-rowid")]
    pub(super) last_insert_rowid: i64,
}

pub(super) fn open(
    guest: &Guest,
    name: Name,
    keys: ForeignKeys,
) -> impl Future<Output = Result<Arc<Session>, Failure>> + Send + use<> {
    let opened = Session::open_named(guest, name, keys);
    async { opened.await.map_err(|error| Failure::new(error, ffi::SQLITE_CANTOPEN)) }
}

pub(super) async fn execute<S: Text>(
    session: &Session,
    sql: String,
    values: Vec<Value<S>>,
) -> Result<Outcome<S>, Failure> {
    if sql == "INTERRUPT" {
        session.interrupt();
        return Ok(Outcome::default());
    }
    let rows = session.run(move |database| database.command(&sql, &values)).await;
    let effects = session.effects();
    let rows = rows.map_err(|error| Failure::new(error, effects.error_code.unwrap_or(ffi::SQLITE_ERROR)))?;
    Ok(Outcome {
        columns: rows.result.columns,
        declared_types: rows.declared_types,
        rows: rows.result.rows.into_iter().map(|row| row.values).collect(),
        changes: rows.changes.unwrap_or(effects.changes),
        last_insert_rowid: effects.last_insert_rowid,
    })
}

pub(super) fn add_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut l = linker.instance(INTERFACE)?;
    l.resource_async("connection", ResourceType::host::<Arc<Session>>(), |mut store, rep| {
        Box::new(async move {
            store.data_mut().table().delete(This::new_own(rep))?.close().await;
            Ok(())
        })
    })?;
    l.func_wrap_async("[static]connection.open", |mut store: Store<'_>, (name,): (String,)| {
        Box::new(async move {
            Ok((match open(store.data(), Name::parse(name), ForeignKeys::Off).await {
                Ok(session) => Ok(store.data_mut().table().push(session)?),
                Err(failure) => Err(failure),
            },))
        })
    })?;
    l.func_wrap_async(
        "[method]connection.execute",
        |mut store: Store<'_>, (this, sql, values): (This, String, Vec<Value>)| {
            Box::new(async move { Ok((execute(&*session(&mut store, &this)?, sql, values).await,)) })
        },
    )?;
    l.func_wrap("[method]connection.in-transaction", |mut store: Store<'_>, (this,): (This,)| {
        Ok((session(&mut store, &this)?.effects().in_transaction,))
    })
}
