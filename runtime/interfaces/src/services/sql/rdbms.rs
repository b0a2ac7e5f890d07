//! The types of `fermyon:spin/rdbms-types`, and macros that declare WIT types like them.

use dhow_host::Wasi;
use wasmtime::component::{ComponentType, Lift, Lower};

use super::Error;
use crate::row::Row;

pub(crate) const ROWS: &[Row] = &[Row {
    names: &["fermyon:spin/rdbms-types@2.0.0", "fermyon:spin/rdbms-types"],
    wasi: Wasi::P2,
    // It has only types.
    add_to_linker: |_| Ok(()),
}];

/// Declares a WIT variant or enum. Each case is its name in WIT, then in Rust.
macro_rules! cases {
    ($(#[$attribute:meta])* $kind:ident $name:ident { $($wit:tt $case:ident $(($payload:ty))?,)* }) => {
        #[derive(wasmtime::component::ComponentType, wasmtime::component::Lift, wasmtime::component::Lower)]
        #[component($kind)]
        $(#[$attribute])*
        pub(crate) enum $name {
            $(#[component(name = $wit)] $case $(($payload))?,)*
        }
    };
}

/// Declares Spin's `parameter-value` and `db-value`, which differ only in the last case.
macro_rules! values {
    (Unsupported $(($unsupported:ty))?; $($cases:tt)*) => {
        cases!(variant Parameter { $($cases)* "db-null" Null, });
        cases!(variant Value { $($cases)* "db-null" Null, "unsupported" Unsupported $(($unsupported))?, });
    };
}

pub(crate) use {cases, values};

values! {
    Unsupported;
    "boolean" Boolean(bool),
    "int8" Int8(i8), "int16" Int16(i16), "int32" Int32(i32), "int64" Int64(i64),
    "uint8" Uint8(u8), "uint16" Uint16(u16), "uint32" Uint32(u32), "uint64" Uint64(u64),
    "floating32" Float32(f32), "floating64" Float64(f64),
    "str" Str(String), "binary" Binary(Vec<u8>),
}

cases! {
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    #[repr(u8)]
    enum DataType {
        "boolean" Boolean,
        "int8" Int8, "int16" Int16, "int32" Int32, "int64" Int64,
        "uint8" Uint8, "uint16" Uint16, "uint32" Uint32, "uint64" Uint64,
        "floating32" Float32, "floating64" Float64,
        "str" Str, "binary" Binary, "other" Other,
    }
}

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
pub(crate) struct Column<D> {
    pub(crate) name: String,
    #[component(name = "data-type")]
    pub(crate) data_type: D,
}

cases! {
    variant Failure {
        "connection-failed" Connection(String),
        "bad-parameter" Parameter(String),
        "query-failed" Query(String),
        "value-conversion-failed" Conversion(String),
        "other" Other(String),
    }
}

cases! {
    /// The error of the unversioned interfaces.
    variant LegacyFailure {
        "success" Success,
        "connection-failed" Connection(String),
        "bad-parameter" Parameter(String),
        "query-failed" Query(String),
        "value-conversion-failed" Conversion(String),
        "other-error" Other(String),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Connection(text) => Self::Connection(text),
            Error::Parameter(text) => Self::Parameter(text),
            Error::Conversion(text) => Self::Conversion(text),
            Error::Other(text) => Self::Other(text),
            error => Self::Query(error.to_string()),
        }
    }
}

impl From<Error> for LegacyFailure {
    fn from(error: Error) -> Self {
        match error {
            Error::Connection(text) => Self::Connection(text),
            Error::Parameter(text) => Self::Parameter(text),
            Error::Conversion(text) => Self::Conversion(text),
            Error::Other(text) => Self::Other(text),
            error => Self::Query(error.to_string()),
        }
    }
}
