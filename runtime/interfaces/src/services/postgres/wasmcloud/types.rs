//! The types of `wasmcloud:postgres`. Versions 0.1.1-draft and 0.2.0 have the same values and different errors.

use wasmtime::component::{ComponentType, Lift, Lower};

use crate::services::sql::Error;
use crate::services::sql::rdbms::cases;

/// The mantissa, the binary exponent and the sign.
pub(super) type Float = (u64, i16, i8);
pub(super) type Point = (Float, Float);
/// A length, and the bytes of a bit string or of a text.
type Sized = (u32, Vec<u8>);
type Varying = (Option<u32>, Vec<u8>);

cases! {
    variant Value {
        "null" Null,
        "big-int" BigInt(i64), "int8" Int8(i64), "int8-array" Int8Array(Vec<i64>),
        "big-serial" BigSerial(i64), "serial8" Serial8(i64),
        "bool" Bool(bool), "boolean" Boolean(bool), "bool-array" BoolArray(Vec<bool>),
        "double" Double(Float), "float8" Float8(Float), "float8-array" Float8Array(Vec<Float>),
        "real" Real(Float), "float4" Float4(Float), "float4-array" Float4Array(Vec<Float>),
        "integer" Integer(i32), "int" Int(i32), "int4" Int4(i32), "int4-array" Int4Array(Vec<i32>),
        "numeric" Numeric(String), "decimal" Decimal(String), "numeric-array" NumericArray(Vec<String>),
        "serial" Serial(u32), "serial4" Serial4(u32),
        "small-int" SmallInt(i16), "int2" Int2(i16), "int2-array" Int2Array(Vec<i16>),
        "int2-vector" Int2Vector(Vec<i16>), "int2-vector-array" Int2VectorArray(Vec<Vec<i16>>),
        "small-serial" SmallSerial(i16), "serial2" Serial2(i16),
        "bit" Bit(Sized), "bit-array" BitArray(Vec<Sized>),
        "bit-varying" BitVarying(Varying), "varbit" Varbit(Varying), "varbit-array" VarbitArray(Vec<Varying>),
        "bytea" Bytea(Vec<u8>), "bytea-array" ByteaArray(Vec<Vec<u8>>),
        "char" Char(Sized), "char-array" CharArray(Vec<Sized>),
        "varchar" Varchar(Varying), "varchar-array" VarcharArray(Vec<Varying>),
        "cidr" Cidr(String), "cidr-array" CidrArray(Vec<String>),
        "inet" Inet(String), "inet-array" InetArray(Vec<String>),
        "macaddr" Macaddr(Eui48), "macaddr-array" MacaddrArray(Vec<Eui48>),
        "macaddr8" Macaddr8(Eui64), "macaddr8-array" Macaddr8Array(Vec<Eui64>),
        "box" Box((Point, Point)), "box-array" BoxArray(Vec<(Point, Point)>),
        "circle" Circle((Point, Float)), "circle-array" CircleArray(Vec<(Point, Float)>),
        "line" Line((Point, Point)), "line-array" LineArray(Vec<(Point, Point)>),
        "lseg" Lseg((Point, Point)), "lseg-array" LsegArray(Vec<(Point, Point)>),
        "path" Path(Vec<Point>), "path-array" PathArray(Vec<Vec<Point>>),
        "point" Point(Point), "point-array" PointArray(Vec<Point>),
        "polygon" Polygon(Vec<Point>), "polygon-array" PolygonArray(Vec<Vec<Point>>),
        "date" Date(Date), "date-array" DateArray(Vec<Date>),
        "interval" Interval(Interval), "interval-array" IntervalArray(Vec<Interval>),
        "time" Time(Time), "time-array" TimeArray(Vec<Time>),
        "time-tz" TimeTz(TimeTz), "time-tz-array" TimeTzArray(Vec<TimeTz>),
        "timestamp" Timestamp(Timestamp), "timestamp-array" TimestampArray(Vec<Timestamp>),
        "timestamp-tz" TimestampTz(TimestampTz), "timestamp-tz-array" TimestampTzArray(Vec<TimestampTz>),
        "json" Json(String), "json-array" JsonArray(Vec<String>),
        "jsonb" Jsonb(String), "jsonb-array" JsonbArray(Vec<String>),
        "money" Money(String), "money-array" MoneyArray(Vec<String>),
        "pg-lsn" Lsn(u64), "pg-lsn-array" LsnArray(Vec<u64>),
        "pg-snapshot" Snapshot((i64, i64, Vec<i64>)), "txid-snapshot" TxidSnapshot(i64),
        "name" Name(String), "name-array" NameArray(Vec<String>),
        "text" Text(String), "text-array" TextArray(Vec<String>),
        "xml" Xml(String), "xml-array" XmlArray(Vec<String>),
        "ts-query" TsQuery(String), "ts-vector" TsVector(Vec<Lexeme>),
        "uuid" Uuid(String), "uuid-array" UuidArray(Vec<String>),
        "hstore" Hstore(Vec<(String, Option<String>)>),
    }
}

cases! {
    variant Date { "positive-infinity" Infinity, "negative-infinity" NegativeInfinity, "ymd" Ymd((i32, u32, u32)), }
}

cases!(variant Offset { "eastern-hemisphere-secs" East(i32), "western-hemisphere-secs" West(i32), });

cases! {
    #[derive(Clone, Copy)]
    #[repr(u8)]
    #[expect(dead_code, reason = "a `ts-vector` is refused")]
    enum Weight { "A" A, "B" B, "C" C, "D" D, }
}

/// Declares WIT records.
macro_rules! records {
    ($($name:ident { $($(#[$attribute:meta])? $field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(ComponentType, Lift, Lower)]
        #[component(record)]
        pub(crate) struct $name {
            $($(#[$attribute])? pub(super) $field: $type,)*
        }
    )*};
}

records! {
    Eui48 { bytes: (u8, u8, u8, u8, u8, u8) }
    Eui64 { bytes: (u8, u8, u8, u8, u8, u8, u8, u8) }
    Time { hour: u32, min: u32, sec: u32, micro: u32 }
    TimeTz { #[component(name = "timesonze")] zone: String, time: Time }
    Timestamp { date: Date, time: Time }
    TimestampTz { timestamp: Timestamp, offset: Offset }
    Interval {
        start: Date,
        #[component(name = "start-inclusive")] start_inclusive: bool,
        end: Date,
        #[component(name = "end-inclusive")] end_inclusive: bool,
    }
    Lexeme { position: Option<u16>, weight: Option<Weight>, data: String }
    Entry { #[component(name = "column-name")] name: String, value: Value }
    DbError { code: String, severity: String, message: String, detail: Option<String>, extras: Vec<(String, String)> }
}

cases! {
    /// The error of version 0.2.0.
    variant Failure {
        "connection-failed" Connection(String),
        "invalid-params" InvalidParameters(String),
        "invalid-query" InvalidQuery(String),
        "query-failed" Database(DbError),
        "value-conversion-failed" Conversion(String),
        "unknown-prepared-statement" UnknownStatement,
        "access-denied" AccessDenied,
        "timeout" Timeout,
        "other" Other(String),
    }
}

cases! {
    variant QueryFailure {
        "invalid-params" InvalidParameters(String),
        "invalid-query" InvalidQuery(String),
        "unexpected" Unexpected(String),
    }
}

cases!(variant PrepareFailure { "unexpected" Unexpected(String), });

cases! {
    variant ExecFailure {
        "unknown-prepared-query" UnknownStatement,
        "query-error" Query(QueryFailure),
        "unexpected" Unexpected(String),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Connection(text) => Self::Connection(text),
            Error::Parameter(text) => Self::InvalidParameters(text),
            Error::Conversion(text) => Self::Conversion(text),
            Error::Timeout(_) => Self::Timeout,
            Error::Postgres(error) => Self::Database(DbError {
                code: error.code,
                severity: error.severity,
                message: error.message,
                detail: error.detail,
                extras: error.extras,
            }),
            error => Self::Other(error.to_string()),
        }
    }
}

impl From<Error> for QueryFailure {
    fn from(error: Error) -> Self {
        match error {
            Error::Parameter(text) => Self::InvalidParameters(text),
            Error::Postgres(error) => Self::InvalidQuery(error.to_string()),
            error => Self::Unexpected(error.to_string()),
        }
    }
}
