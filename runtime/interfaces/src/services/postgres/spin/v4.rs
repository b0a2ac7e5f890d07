//! The types of `spin:postgres@4`.

use std::fmt::Display;

use jiff::civil::DateTime;
use postgres_protocol::types::{Range as RawRange, RangeBound, range_from_sql};
use tokio_postgres::types::Type;
use wasmtime::component::{ComponentType, Lift, Lower};

use crate::services::postgres::connection::{Column, Connection};
use crate::services::postgres::decode::{self, Moment, Reader};
use crate::services::postgres::parameter::{self, Parameter as Encoded};
use crate::services::sql::rdbms::{self, cases, values};
use crate::services::sql::{Error, Held, Interface};

/// The year, month and day.
pub(super) type Date = (i32, u8, u8);
/// The hour, minute, second and nanosecond.
pub(super) type Time = (u8, u8, u8, u32);
pub(super) type Datetime = (i32, u8, u8, u8, u8, u8, u32);
type Range<T> = (Option<(T, BoundKind)>, Option<(T, BoundKind)>);

values! {
    Unsupported(Vec<u8>);
    "boolean" Boolean(bool),
    "int8" Int8(i8), "int16" Int16(i16), "int32" Int32(i32), "int64" Int64(i64),
    "floating32" Float32(f32), "floating64" Float64(f64),
    "str" Str(String), "binary" Binary(Vec<u8>),
    "date" Date(Date), "time" Time(Time), "datetime" Datetime(Datetime), "timestamp" Timestamp(i64),
    "uuid" Uuid(String), "jsonb" Jsonb(Vec<u8>), "decimal" Decimal(String),
    "range-int32" RangeInt32(Range<i32>), "range-int64" RangeInt64(Range<i64>),
    "range-decimal" RangeDecimal(Range<String>),
    "array-int32" ArrayInt32(Vec<Option<i32>>), "array-int64" ArrayInt64(Vec<Option<i64>>),
    "array-decimal" ArrayDecimal(Vec<Option<String>>), "array-str" ArrayStr(Vec<Option<String>>),
    "interval" Interval(Interval),
}

cases! {
    variant DataType {
        "boolean" Boolean,
        "int8" Int8, "int16" Int16, "int32" Int32, "int64" Int64,
        "floating32" Float32, "floating64" Float64,
        "str" Str, "binary" Binary,
        "date" Date, "time" Time, "datetime" Datetime, "timestamp" Timestamp,
        "uuid" Uuid, "jsonb" Jsonb, "decimal" Decimal,
        "range-int32" RangeInt32, "range-int64" RangeInt64, "range-decimal" RangeDecimal,
        "array-int32" ArrayInt32, "array-int64" ArrayInt64, "array-decimal" ArrayDecimal, "array-str" ArrayStr,
        "interval" Interval, "other" Other(String),
    }
}

cases! {
    #[derive(Clone, Copy)]
    #[repr(u8)]
    enum BoundKind { "inclusive" Inclusive, "exclusive" Exclusive, }
}

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
pub(crate) struct Interval {
    micros: i64,
    days: i32,
    months: i32,
}

cases! {
    variant Failure {
        "connection-failed" Connection(String),
        "bad-parameter" Parameter(String),
        "query-failed" Query(QueryFailure),
        "value-conversion-failed" Conversion(String),
        "other" Other(String),
    }
}

cases!(variant QueryFailure { "text" Text(String), "db-error" Database(DbError), });

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
pub(crate) struct DbError {
    #[component(name = "as-text")]
    as_text: String,
    severity: String,
    code: String,
    message: String,
    detail: Option<String>,
    extras: Vec<(String, String)>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Connection(text) => Self::Connection(text),
            Error::Parameter(text) => Self::Parameter(text),
            Error::Conversion(text) => Self::Conversion(text),
            Error::Postgres(error) => Self::Query(QueryFailure::Database(DbError {
                as_text: error.to_string(),
                severity: error.severity,
                code: error.code,
                message: error.message,
                detail: error.detail,
                extras: error.extras,
            })),
            error => Self::Query(QueryFailure::Text(error.to_string())),
        }
    }
}

pub(super) struct V4;

impl Interface for V4 {
    type Backend = Connection;
    type Parameter = Parameter;
    type Column = rdbms::Column<DataType>;
    type Value = Value;
    type Executed = u64;

    fn encode(parameter: Parameter) -> Result<Encoded, Error> {
        let date = |(year, month, day): Date, time: &str| parameter::date((year, month.into(), day.into()), time);
        let time = |(h, m, s, nanos): Time| parameter::time(h.into(), m.into(), s.into(), nanos / 1000);
        Ok(match parameter {
            Parameter::Null => Encoded::NULL,
            Parameter::Boolean(value) => Encoded::display(value),
            // PostgreSQL has no integer of one byte. Spin sends it as `"char"`.
            Parameter::Int8(value) => Encoded::binary(&Type::CHAR, value.to_be_bytes()),
            Parameter::Int16(value) => Encoded::display(value),
            Parameter::Int32(value) => Encoded::display(value),
            Parameter::Int64(value) => Encoded::display(value),
            Parameter::Float32(value) => Encoded::text(parameter::float(value)),
            Parameter::Float64(value) => Encoded::text(parameter::float(value)),
            Parameter::Str(text) | Parameter::Uuid(text) | Parameter::Decimal(text) => Encoded::text(text),
            Parameter::Jsonb(json) => Encoded::text(json),
            Parameter::Binary(bytes) => Encoded::bytes(bytes),
            Parameter::Date(value) => Encoded::text(date(value, "")),
            Parameter::Time(value) => Encoded::text(time(value)),
            Parameter::Datetime((year, month, day, hour, minute, second, nanos)) => {
                Encoded::text(date((year, month, day), &(time((hour, minute, second, nanos)) + "+00")))
            }
            Parameter::Timestamp(seconds) => {
                let timestamp = jiff::Timestamp::from_second(seconds)
                    .map_err(|_| Error::Parameter(format!("the timestamp {seconds} is out of range")))?;
                return Self::encode(Parameter::Datetime(datetime(jiff::tz::Offset::UTC.to_datetime(timestamp))));
            }
            Parameter::RangeInt32(range) => encode_range(range),
            Parameter::RangeInt64(range) => encode_range(range),
            Parameter::RangeDecimal(range) => encode_range(range),
            Parameter::ArrayInt32(elements) => Encoded::array(elements),
            Parameter::ArrayInt64(elements) => Encoded::array(elements),
            Parameter::ArrayDecimal(elements) | Parameter::ArrayStr(elements) => Encoded::array(elements),
            Parameter::Interval(Interval { micros, days, months }) => {
                let bytes = [&micros.to_be_bytes()[..], &days.to_be_bytes(), &months.to_be_bytes()].concat();
                Encoded::binary(&Type::INTERVAL, bytes)
            }
        })
    }

    fn column(column: &Column) -> Self::Column {
        let data_type = if column.is_zoned { DataType::Other(column.type_name.clone()) } else { data_type(column) };
        rdbms::Column { name: column.name.clone(), data_type }
    }

    fn decode(columns: &[Column], row: &[u8], held: &mut Held) -> Result<Vec<Value>, Error> {
        decode::row(columns, row, |column, raw| raw.map_or(Ok(Value::Null), |raw| value(column, raw, held)))
    }

    fn executed(rows_affected: u64) -> u64 {
        rows_affected
    }
}

pub(super) fn data_type(column: &Column) -> DataType {
    match *column.built_in.as_ref().unwrap_or(&Type::UNKNOWN) {
        Type::BOOL => DataType::Boolean,
        Type::INT2 => DataType::Int16,
        Type::INT4 => DataType::Int32,
        Type::INT8 => DataType::Int64,
        Type::FLOAT4 => DataType::Float32,
        Type::FLOAT8 => DataType::Float64,
        Type::TEXT | Type::VARCHAR | Type::BPCHAR => DataType::Str,
        Type::BYTEA => DataType::Binary,
        Type::DATE => DataType::Date,
        Type::TIME => DataType::Time,
        Type::TIMESTAMP | Type::TIMESTAMPTZ => DataType::Datetime,
        Type::UUID => DataType::Uuid,
        Type::JSONB => DataType::Jsonb,
        Type::NUMERIC => DataType::Decimal,
        Type::INT4_RANGE => DataType::RangeInt32,
        Type::INT8_RANGE => DataType::RangeInt64,
        Type::NUM_RANGE => DataType::RangeDecimal,
        Type::INT4_ARRAY => DataType::ArrayInt32,
        Type::INT8_ARRAY => DataType::ArrayInt64,
        Type::NUMERIC_ARRAY => DataType::ArrayDecimal,
        Type::TEXT_ARRAY | Type::VARCHAR_ARRAY | Type::BPCHAR_ARRAY => DataType::ArrayStr,
        Type::INTERVAL => DataType::Interval,
        _ => DataType::Other(column.type_name.clone()),
    }
}

pub(super) fn value(column: &Column, raw: &[u8], held: &mut Held) -> Result<Value, Error> {
    Ok(match data_type(column) {
        DataType::Boolean => Value::Boolean(decode::boolean(raw)?),
        DataType::Int16 => Value::Int16(decode::int2(raw)?),
        DataType::Int32 => Value::Int32(decode::int4(raw)?),
        DataType::Int64 => Value::Int64(decode::int8(raw)?),
        DataType::Float32 => Value::Float32(f32::from_be_bytes(decode::fixed(raw)?)),
        DataType::Float64 => Value::Float64(f64::from_be_bytes(decode::fixed(raw)?)),
        DataType::Str => Value::Str(decode::text(raw)?),
        DataType::Binary => Value::Binary(raw.to_vec()),
        DataType::Date => {
            let (year, month, day, ..) = finite(decode::date(raw)?)?;
            Value::Date((year, month, day))
        }
        DataType::Time => {
            let (hour, minute, second, microsecond) = decode::time(raw)?;
            Value::Time((hour, minute, second, microsecond * 1000))
        }
        DataType::Datetime => Value::Datetime(finite(decode::timestamp(raw)?)?),
        DataType::Uuid => Value::Uuid(decode::uuid(raw)?),
        DataType::Jsonb => Value::Jsonb(decode::jsonb(raw)?.into_bytes()),
        DataType::Decimal => Value::Decimal(decode::numeric(raw, held)?),
        DataType::RangeInt32 => Value::RangeInt32(range(raw, decode::int4)?),
        DataType::RangeInt64 => Value::RangeInt64(range(raw, decode::int8)?),
        DataType::RangeDecimal => Value::RangeDecimal(range(raw, |raw| decode::numeric(raw, held))?),
        DataType::ArrayInt32 => Value::ArrayInt32(array(raw, held, |raw, _| decode::int4(raw))?),
        DataType::ArrayInt64 => Value::ArrayInt64(array(raw, held, |raw, _| decode::int8(raw))?),
        DataType::ArrayDecimal => Value::ArrayDecimal(array(raw, held, decode::numeric)?),
        DataType::ArrayStr => Value::ArrayStr(array(raw, held, |raw, _| decode::text(raw))?),
        DataType::Interval => {
            let mut reader = Reader(raw);
            let micros = i64::from_be_bytes(reader.array()?);
            let days = i32::from_be_bytes(reader.array()?);
            Value::Interval(Interval { micros, days, months: decode::int4(reader.0)? })
        }
        DataType::Int8 | DataType::Timestamp | DataType::Other(_) => Value::Unsupported(raw.to_vec()),
    })
}

fn finite(moment: Moment) -> Result<Datetime, Error> {
    match moment {
        Moment::Finite(at) => Ok(datetime(at)),
        Moment::Infinity | Moment::NegativeInfinity => Err(decode::unsupported("infinity")),
    }
}

fn datetime(at: DateTime) -> Datetime {
    let [month, day, hour, minute, second] =
        [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(i8::cast_unsigned);
    (at.year().into(), month, day, hour, minute, second, at.subsec_nanosecond().cast_unsigned())
}

fn array<T>(
    raw: &[u8],
    held: &mut Held,
    element: fn(&[u8], &mut Held) -> Result<T, Error>,
) -> Result<Vec<Option<T>>, Error> {
    decode::array(raw, held, |raw, held| raw.map(|raw| element(raw, held)).transpose())
}

fn range<T>(raw: &[u8], mut element: impl FnMut(&[u8]) -> Result<T, Error>) -> Result<Range<T>, Error> {
    // The interface has no empty range. Spin returns one without bounds.
    let RawRange::Nonempty(lower, upper) = range_from_sql(raw).map_err(|_| Error::malformed())? else {
        return Ok((None, None));
    };
    let mut bound = |bound| match bound {
        RangeBound::Inclusive(Some(raw)) => Ok(Some((element(raw)?, BoundKind::Inclusive))),
        RangeBound::Exclusive(Some(raw)) => Ok(Some((element(raw)?, BoundKind::Exclusive))),
        _ => Ok::<_, Error>(None),
    };
    Ok((bound(lower)?, bound(upper)?))
}

fn encode_range<T: Display>((lower, upper): Range<T>) -> Encoded {
    let bound = |bound: Option<(T, BoundKind)>, inclusive: char, exclusive: char| match bound {
        Some((value, BoundKind::Inclusive)) => (parameter::quoted_or_null(Some(value)), inclusive),
        Some((value, BoundKind::Exclusive)) => (parameter::quoted_or_null(Some(value)), exclusive),
        None => (String::new(), exclusive),
    };
    let (lower, open) = bound(lower, '[', '(');
    let (upper, close) = bound(upper, ']', ')');
    Encoded::text(format!("{open}{lower},{upper}{close}"))
}
