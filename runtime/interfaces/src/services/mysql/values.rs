//! Converts between MySQL's binary protocol and Spin's values, which are the same in all versions.

use mysql_common::Value as Encoded;
use mysql_common::constants::{ColumnFlags, ColumnType};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{Column, NullBitmap};
use mysql_common::value::ServerSide;

use super::connection::Connection;
use crate::services::sql::rdbms::{self, DataType, Parameter, Value};
use crate::services::sql::{Error, Held, Interface};

pub(super) struct Values;

impl Interface for Values {
    type Backend = Connection;
    type Parameter = Parameter;
    type Column = rdbms::Column<DataType>;
    type Value = Value;
    type Executed = ();

    fn encode(parameter: Parameter) -> Result<Encoded, Error> {
        Ok(match parameter {
            Parameter::Null => Encoded::NULL,
            Parameter::Boolean(value) => value.into(),
            Parameter::Int8(value) => value.into(),
            Parameter::Int16(value) => value.into(),
            Parameter::Int32(value) => value.into(),
            Parameter::Int64(value) => value.into(),
            Parameter::Uint8(value) => value.into(),
            Parameter::Uint16(value) => value.into(),
            Parameter::Uint32(value) => value.into(),
            Parameter::Uint64(value) => value.into(),
            Parameter::Float32(value) => value.into(),
            Parameter::Float64(value) => value.into(),
            Parameter::Str(text) => text.into(),
            Parameter::Binary(bytes) => bytes.into(),
        })
    }

    fn column(column: &Column) -> Self::Column {
        rdbms::Column { name: column.name_str().into_owned(), data_type: data_type(column) }
    }

    fn decode(columns: &[Column], row: &[u8], _: &mut Held) -> Result<Vec<Value>, Error> {
        let mut row = ParseBuf(row);
        let nulls = row.checked_eat(1 + NullBitmap::<ServerSide>::bitmap_len(columns.len()));
        let nulls = NullBitmap::<ServerSide, _>::from_bytes(&nulls.ok_or_else(Error::malformed)?[1..]);
        let mut values = Vec::with_capacity(columns.len());
        for (index, column) in columns.iter().enumerate() {
            values.push(if nulls.is_null(index) { Value::Null } else { value(column, &mut row)? });
        }
        Ok(values)
    }

    fn executed(_: u64) {}
}

fn data_type(column: &Column) -> DataType {
    use ColumnType::*;
    let by_flag = |flag, without, with| if column.flags().contains(flag) { with } else { without };
    let by_sign = |signed, unsigned| by_flag(ColumnFlags::UNSIGNED_FLAG, signed, unsigned);
    match column.column_type() {
        MYSQL_TYPE_TINY => by_sign(DataType::Int8, DataType::Uint8),
        MYSQL_TYPE_SHORT => by_sign(DataType::Int16, DataType::Uint16),
        MYSQL_TYPE_INT24 | MYSQL_TYPE_LONG => by_sign(DataType::Int32, DataType::Uint32),
        MYSQL_TYPE_LONGLONG => by_sign(DataType::Int64, DataType::Uint64),
        MYSQL_TYPE_FLOAT => DataType::Float32,
        MYSQL_TYPE_DOUBLE => DataType::Float64,
        MYSQL_TYPE_STRING
        | MYSQL_TYPE_VAR_STRING
        | MYSQL_TYPE_VARCHAR
        | MYSQL_TYPE_TINY_BLOB
        | MYSQL_TYPE_BLOB
        | MYSQL_TYPE_MEDIUM_BLOB
        | MYSQL_TYPE_LONG_BLOB => by_flag(ColumnFlags::BINARY_FLAG, DataType::Str, DataType::Binary),
        _ => DataType::Other,
    }
}

fn value(column: &Column, row: &mut ParseBuf<'_>) -> Result<Value, Error> {
    let failed = |reason: &str| Error::Conversion(format!("column `{}`: {reason}", column.name_str()));
    let value = match data_type(column) {
        DataType::Int8 => row.checked_eat_i8().map(Value::Int8),
        DataType::Int16 => row.checked_eat_i16_le().map(Value::Int16),
        DataType::Int32 => row.checked_eat_i32_le().map(Value::Int32),
        DataType::Int64 => row.checked_eat_i64_le().map(Value::Int64),
        DataType::Uint8 => row.checked_eat_u8().map(Value::Uint8),
        DataType::Uint16 => row.checked_eat_u16_le().map(Value::Uint16),
        DataType::Uint32 => row.checked_eat_u32_le().map(Value::Uint32),
        DataType::Uint64 => row.checked_eat_u64_le().map(Value::Uint64),
        DataType::Float32 => row.checked_eat_f32_le().map(Value::Float32),
        DataType::Float64 => row.checked_eat_f64_le().map(Value::Float64),
        DataType::Binary => row.checked_eat_lenenc_str().map(|bytes| Value::Binary(bytes.to_vec())),
        DataType::Str => {
            let text = row.checked_eat_lenenc_str().map(str::from_utf8).transpose();
            text.map_err(|_| failed("the text is not UTF-8"))?.map(|text| Value::Str(text.to_owned()))
        }
        DataType::Boolean | DataType::Other => {
            let ty = column.column_type();
            return Err(failed(&format!("{ty:?} cannot be represented in this interface; use `CAST(... AS CHAR)`")));
        }
    };
    value.ok_or_else(Error::malformed)
}
