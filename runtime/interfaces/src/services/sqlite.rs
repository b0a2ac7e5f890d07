//! Spin's SQLite interfaces. Dhow's own are in `drivers` and `modules`.
//!
//! SQLite is C code that runs a guest's SQL in the node's process, on files that the guest may be able to write. Each
//! module below closes one way in which that could harm the node:
//!
//! * `task` runs it on a stack of its own within the guest's task, so that it is metered, yields and can be stopped.
//! * `threads` runs expensive statements, parts of which cannot be interrupted.
//! * `heap` counts and limits its memory.
//! * `vfs` gives it only the files that `locate` finds in the container, and maps nothing.
//! * `wal` keeps the write-ahead log's shared memory out of the guest's reach.
//! * `rules` denies the statements that affect the process.
//! * `functions` bounds the built-in functions that cannot be interrupted.

mod compat;
mod container;
mod database;
mod drivers;
mod file;
mod functions;
mod heap;
mod leftovers;
mod locate;
mod migrations;
pub(crate) mod modules;
mod names;
mod place;
mod placement;
mod rules;
mod session;
mod task;
mod threads;
mod vfs;
mod wal;

use std::sync::Arc;

use dhow_host::{Guest, Wasi};
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Accessor, ComponentType, FutureReader, Lift, Linker, LinkerInstance, Lower, Resource, ResourceType, StreamReader,
};

use crate::calls::charge_arguments;
use crate::calls::dropped;
use crate::calls::items::Items;
use crate::row::Row;
pub use leftovers::RecoveredClaim;
use session::Session;

const UNVERSIONED: &str = "fermyon:spin/sqlite";
const V2: &str = "fermyon:spin/sqlite@2.0.0";
/// It has no asynchronous functions, so it runs on the engines for WASI 0.2.
const V3_0: &str = "spin:sqlite/sqlite@3.0.0";
const V3_1: &str = "spin:sqlite/sqlite@3.1.0";

pub(crate) const ROWS: &[Row] = &[
    Row { names: &[UNVERSIONED, V2, V3_0], wasi: Wasi::P2, add_to_linker: link_blocking },
    Row { names: &[drivers::INTERFACE], wasi: Wasi::P2, add_to_linker: drivers::add_to_linker },
    Row { names: &[V3_1], wasi: Wasi::P3, add_to_linker: link_async },
];

#[derive(ComponentType, Debug, Lift, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "no-such-database")]
    NoSuchDatabase,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "invalid-connection")]
    InvalidConnection,
    #[component(name = "database-full")]
    DatabaseFull,
    #[component(name = "io")]
    Io(String),
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::StorageFull { Self::DatabaseFull } else { Self::Io(error.to_string()) }
    }
}

/// The type of a text: a component's is UTF-8, and a module's has any bytes.
trait Text: AsRef<[u8]> + TryFrom<Vec<u8>> + Default + Send + 'static {}

impl Text for String {}
impl Text for Vec<u8> {}

#[derive(ComponentType, Lift, Lower)]
#[component(variant)]
enum Value<S = String> {
    #[component(name = "integer")]
    Integer(i64),
    #[component(name = "real")]
    Real(f64),
    #[component(name = "text")]
    Text(S),
    #[component(name = "blob")]
    Blob(Vec<u8>),
    #[component(name = "null")]
    Null,
}

impl<S: Text> Value<S> {
    /// The bytes of a text or blob.
    fn len(&self) -> usize {
        match self {
            Self::Text(text) => text.as_ref().len(),
            Self::Blob(bytes) => bytes.len(),
            Self::Integer(_) | Self::Real(_) | Self::Null => 0,
        }
    }
}

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
struct RowResult<S = String> {
    values: Vec<Value<S>>,
}

#[derive(ComponentType, Default, Lower)]
#[component(record)]
struct QueryResult<S = String> {
    columns: Vec<String>,
    rows: Vec<RowResult<S>>,
}

type Store<'a> = StoreContextMut<'a, Guest>;
type This = Resource<Arc<Session>>;

/// A connection of the unversioned interface, whose handles are plain numbers. The separate type keeps a guest from
/// closing a resource by its number.
struct Numbered(Arc<Session>);

fn session(store: &mut Store<'_>, this: &This) -> wasmtime::Result<Arc<Session>> {
    Ok(store.data_mut().table().get(this)?.clone())
}

fn session_of(access: &Accessor<Guest>, this: &This) -> wasmtime::Result<Arc<Session>> {
    access.with(|mut store| Ok(store.data_mut().table().get(this)?.clone()))
}

fn link_blocking(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link_unversioned(&mut linker.instance(UNVERSIONED)?)?;
    link_connection(&mut linker.instance(V2)?)?;
    link_v3(&mut linker.instance(V3_0)?)
}

fn link_connection(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.resource("connection", ResourceType::host::<Arc<Session>>(), dropped::<Arc<Session>>)?;
    l.func_wrap_async("[static]connection.open", |mut store: Store<'_>, (label,): (String,)| {
        Box::new(async move {
            Ok((match Session::open(store.data(), label).await {
                Ok(session) => Ok(store.data_mut().table().push(session)?),
                Err(error) => Err(error),
            },))
        })
    })?;
    l.func_wrap_async(
        "[method]connection.execute",
        |mut store: Store<'_>, (this, sql, values): (This, String, Vec<Value>)| {
            Box::new(
                async move { Ok((session(&mut store, &this)?.execute(sql, values).await.map(|rows| rows.result),)) },
            )
        },
    )
}

fn link_v3(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    link_connection(l)?;
    l.func_wrap("[method]connection.last-insert-rowid", |mut store: Store<'_>, (this,): (This,)| {
        Ok((session(&mut store, &this)?.effects().last_insert_rowid,))
    })?;
    l.func_wrap("[method]connection.changes", |mut store: Store<'_>, (this,): (This,)| {
        Ok((session(&mut store, &this)?.effects().changes,))
    })
}

fn link_async(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let mut l = linker.instance(V3_1)?;
    link_v3(&mut l)?;
    l.func_wrap_concurrent("[static]connection.open-async", |access, (label,): (String,)| {
        Box::pin(async move {
            let _label = charge_arguments(access, label.len())?;
            Ok((match access.with(|mut store| Session::open(store.data_mut(), label)).await {
                Ok(session) => Ok(access.with(|mut store| store.data_mut().table().push(session))?),
                Err(error) => Err(error),
            },))
        })
    })?;
    l.func_wrap_concurrent(
        "[method]connection.execute-async",
        |access, (this, sql, values): (This, String, Vec<Value>)| {
            Box::pin(async move {
                let bytes: usize = values.iter().map(|value| size_of::<Value>() + value.len()).sum();
                let _arguments = charge_arguments(access, sql.len() + bytes)?;
                // The statement runs to its end first, so a guest that never reads the rows holds no lock.
                let rows = session_of(access, &this)?.execute(sql, values).await.and_then(database::Rows::charged);
                access.with(|mut store| {
                    // As in Spin, the error of a statement arrives in the future.
                    let (QueryResult { columns, rows }, charge, end) = match rows {
                        Ok((result, charge)) => (result, charge, Ok(())),
                        Err(error) => (QueryResult::default(), store.data_mut().memory.charge(), Err(error)),
                    };
                    let rows = StreamReader::new(&mut store, Items::new(rows, charge))?;
                    let end = FutureReader::new(&mut store, async { wasmtime::error::Ok(end) })?;
                    Ok((Ok::<_, Error>((columns, rows, end)),))
                })
            })
        },
    )?;
    l.func_wrap_concurrent("[method]connection.last-insert-rowid-async", |access, (this,): (This,)| {
        Box::pin(async move { Ok((session_of(access, &this)?.effects().last_insert_rowid,)) })
    })?;
    l.func_wrap_concurrent("[method]connection.changes-async", |access, (this,): (This,)| {
        Box::pin(async move { Ok((session_of(access, &this)?.effects().changes,)) })
    })
}

fn link_unversioned(l: &mut LinkerInstance<'_, Guest>) -> wasmtime::Result<()> {
    l.func_wrap_async("open", |mut store: Store<'_>, (label,): (String,)| {
        Box::new(async move {
            Ok((match Session::open(store.data(), label).await {
                Ok(session) => Ok(store.data_mut().table().push(Numbered(session))?.rep()),
                Err(error) => Err(error),
            },))
        })
    })?;
    l.func_wrap_async("execute", |mut store: Store<'_>, (this, sql, values): (u32, String, Vec<Value>)| {
        let session = store.data_mut().table().get(&Resource::<Numbered>::new_borrow(this)).map(|this| this.0.clone());
        Box::new(async move {
            Ok((match session {
                Ok(session) => session.execute(sql, values).await.map(|rows| rows.result),
                Err(_) => Err(Error::InvalidConnection),
            },))
        })
    })?;
    l.func_wrap("close", |mut store: Store<'_>, (this,): (u32,)| {
        let table = store.data_mut().table();
        let this = Resource::<Numbered>::new_own(this);
        // `delete` removes an entry of any type before it checks the type.
        if table.get(&this).is_ok() {
            table.delete(this)?;
        }
        Ok(())
    })
}
