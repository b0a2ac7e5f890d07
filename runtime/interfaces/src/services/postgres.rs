//! The PostgreSQL interfaces of Spin and wasmCloud.
//!
//! `tokio-postgres` parses the address, logs in and cancels. Statements use `postgres-protocol` directly, because the
//! `Client` of `tokio-postgres` trusts the server: it buffers a message of any size, and follows type definitions to
//! any depth. Its cached statements also do not survive `DISCARD ALL`.

mod address;
mod connection;
mod decode;
mod login;
mod parameter;
mod spin;
mod wasmcloud;

pub(crate) use connection::ServerError;
pub(crate) use wasmcloud::LABELED_ROWS;

use dhow_host::Wasi;

use crate::row::Row;

pub(crate) const ROWS: &[Row] = &[
    Row {
        names: &[
            "fermyon:spin/postgres",
            "fermyon:spin/postgres@2.0.0",
            "spin:postgres/postgres@3.0.0",
            "spin:postgres/postgres@4.0.0",
            "spin:postgres/postgres@4.1.0",
        ],
        wasi: Wasi::P2,
        add_to_linker: spin::add_blocking_to_linker,
    },
    Row { names: &["spin:postgres/postgres@4.2.0"], wasi: Wasi::P3, add_to_linker: spin::add_async_to_linker },
    Row {
        names: &[
            "wasmcloud:postgres/types@0.1.1-draft",
            "wasmcloud:postgres/query@0.1.1-draft",
            "wasmcloud:postgres/prepared@0.1.1-draft",
        ],
        wasi: Wasi::P2,
        add_to_linker: wasmcloud::add_blocking_to_linker,
    },
    Row {
        names: &[
            "wasmcloud:postgres/types@0.2.0",
            "wasmcloud:postgres/query@0.2.0",
            "wasmcloud:postgres/prepared@0.2.0",
        ],
        wasi: Wasi::P3,
        add_to_linker: wasmcloud::add_async_to_linker,
    },
];

/// An error of `tokio-postgres` with its cause, without which it says only "db error" or the like.
fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), std::error::Error::source(error)) {
        (Some(error), _) => error.to_string(),
        (None, Some(source)) => format!("{error}: {source}"),
        (None, None) => error.to_string(),
    }
}
