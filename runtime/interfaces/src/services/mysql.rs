//! Spin's MySQL interfaces, for MySQL and MariaDB.
//!
//! The client is built on the packets of `mysql_common`, because `mysql_async` only opens sockets of the host.

mod address;
mod connection;
mod login;
mod packets;
mod values;

use std::sync::Arc;

use dhow_host::{Guest, Wasi};
use wasmtime::component::Linker;

use self::connection::Connection;
use self::values::Values;
use crate::row::Row;
use crate::services::sql::link::{self, AsyncNames};
use crate::services::sql::rdbms::{Failure, LegacyFailure};
use crate::services::sql::session::Session;

pub(crate) const ROWS: &[Row] = &[
    Row {
        names: &["fermyon:spin/mysql", "fermyon:spin/mysql@2.0.0"],
        wasi: Wasi::P2,
        add_to_linker: add_blocking_to_linker,
    },
    Row { names: &["spin:mysql/mysql@3.0.0"], wasi: Wasi::P3, add_to_linker: add_async_to_linker },
];

fn add_blocking_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    link::connectionless::<Values, LegacyFailure>(&mut linker.instance("fermyon:spin/mysql")?)?;
    link::blocking::<Values, Failure>(&mut linker.instance("fermyon:spin/mysql@2.0.0")?)
}

fn add_async_to_linker(linker: &mut Linker<Guest>) -> wasmtime::Result<()> {
    let instance = &mut linker.instance("spin:mysql/mysql@3.0.0")?;
    link::resource::<Arc<Session<Connection>>>(instance, "connection")?;
    let names = AsyncNames {
        open: "[static]connection.open",
        query: "[method]connection.query",
        execute: "[method]connection.execute",
    };
    link::concurrent::<Values, Failure>(instance, &names)
}
