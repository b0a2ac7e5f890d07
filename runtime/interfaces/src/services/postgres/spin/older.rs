//! The types of `spin:postgres@3.0.0` and `fermyon:spin/postgres`. A value that they lack is `unsupported`.

use super::v4::{self, Date, Datetime, Time, V4};
use crate::services::postgres::connection::{Column, Connection};
use crate::services::postgres::decode;
use crate::services::postgres::parameter::Parameter as Encoded;
use crate::services::sql::rdbms::{self, cases, values};
use crate::services::sql::{Error, Held, Interface};

values! {
    Unsupported;
    "boolean" Boolean(bool),
    "int8" Int8(i8), "int16" Int16(i16), "int32" Int32(i32), "int64" Int64(i64),
    "floating32" Float32(f32), "floating64" Float64(f64),
    "str" Str(String), "binary" Binary(Vec<u8>),
    "date" Date(Date), "time" Time(Time), "datetime" Datetime(Datetime), "timestamp" Timestamp(i64),
}

cases! {
    #[derive(Clone, Copy)]
    #[repr(u8)]
    enum DataType {
        "boolean" Boolean,
        "int8" Int8, "int16" Int16, "int32" Int32, "int64" Int64,
        "floating32" Float32, "floating64" Float64,
        "str" Str, "binary" Binary,
        "date" Date, "time" Time, "datetime" Datetime, "timestamp" Timestamp,
        "other" Other,
    }
}

/// Implements [`Interface`] for a version whose types, in the module `$types`, share `$case`s with version 4.
macro_rules! subset {
    ($name:ident, $types:ident, [$($case:ident),*]) => {
        pub(super) struct $name;

        impl Interface for $name {
            type Backend = Connection;
            type Parameter = $types::Parameter;
            type Column = rdbms::Column<$types::DataType>;
            type Value = $types::Value;
            type Executed = u64;

            fn encode(parameter: Self::Parameter) -> Result<Encoded, Error> {
                match parameter {
                    $($types::Parameter::$case(value) => V4::encode(v4::Parameter::$case(value)),)*
                    $types::Parameter::Null => Ok(Encoded::NULL),
                    #[allow(unreachable_patterns, reason = "only `rdbms-types` has unsigned integers")]
                    _ => Err(Error::Conversion("PostgreSQL has no unsigned integers".to_owned())),
                }
            }

            fn column(column: &Column) -> Self::Column {
                let data_type = match v4::data_type(column) {
                    $(v4::DataType::$case => $types::DataType::$case,)*
                    _ => $types::DataType::Other,
                };
                rdbms::Column { name: column.name.clone(), data_type }
            }

            fn decode(columns: &[Column], row: &[u8], held: &mut Held) -> Result<Vec<Self::Value>, Error> {
                decode::row(columns, row, |column, raw| {
                    Ok(match raw.map(|raw| v4::value(column, raw, held)).transpose()? {
                        $(Some(v4::Value::$case(value)) => $types::Value::$case(value),)*
                        Some(_) => $types::Value::Unsupported,
                        None => $types::Value::Null,
                    })
                })
            }

            fn executed(rows_affected: u64) -> u64 {
                rows_affected
            }
        }
    };
}

subset!(V2, rdbms, [Boolean, Int8, Int16, Int32, Int64, Float32, Float64, Str, Binary]);
subset!(V3, self, [Boolean, Int8, Int16, Int32, Int64, Float32, Float64, Str, Binary, Date, Time, Datetime, Timestamp]);
