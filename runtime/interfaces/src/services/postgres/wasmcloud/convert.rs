//! Converts the values of `wasmcloud:postgres`.

use std::fmt::Display;

use postgres_protocol::types::{hstore_from_sql, inet_from_sql};
use tokio_postgres::fallible_iterator::FallibleIterator;
use tokio_postgres::types::Type;

use super::types::{Date, Eui48, Eui64, Float, Offset, Point, Time, Timestamp, TimestampTz, Value};
use crate::services::postgres::connection::{Column, Connection};
use crate::services::postgres::decode::{self, Moment, Reader};
use crate::services::postgres::parameter::{self, Parameter, hex, quoted_or_null};
use crate::services::sql::{BYTES_MAX, Error, Held, Interface};

/// The number of bits in the fraction of a floating-point format, and in its exponent.
type Format = (u32, u32);
const DOUBLE: Format = (52, 11);
const SINGLE: Format = (23, 8);

pub(super) struct Values;

impl Interface for Values {
    type Backend = Connection;
    type Parameter = Value;
    type Column = String;
    type Value = Value;
    type Executed = u64;

    fn encode(value: Value) -> Result<Parameter, Error> {
        if expanded_bytes(&value) > BYTES_MAX { Err(Error::TooLarge) } else { encode(value) }
    }

    fn column(column: &Column) -> String {
        column.name.clone()
    }

    fn decode(columns: &[Column], row: &[u8], held: &mut Held) -> Result<Vec<Value>, Error> {
        decode::row(columns, row, |column, raw| match (&column.built_in, raw) {
            (_, None) => Ok(Value::Null),
            (Some(ty), Some(raw)) => built_in(ty, raw, held),
            (None, Some(raw)) if column.type_name == "hstore" => hstore(raw, held),
            (None, Some(_)) => Err(decode::unsupported("the type")),
        })
    }

    fn executed(rows_affected: u64) -> u64 {
        rows_affected
    }
}

/// The length of the text for those values that grow most when they are encoded.
fn expanded_bytes(value: &Value) -> usize {
    let bytes = match value {
        Value::Bit((_, bytes)) | Value::BitVarying((_, bytes)) | Value::Varbit((_, bytes)) => bytes.len(),
        Value::BitArray(items) => items.iter().map(|item| item.1.len()).sum(),
        Value::VarbitArray(items) => items.iter().map(|item| item.1.len()).sum(),
        Value::BoolArray(items) => items.len(),
        _ => 0,
    };
    bytes.saturating_mul(8)
}

fn encode(value: Value) -> Result<Parameter, Error> {
    use Value::*;
    fn all<T, U: Display>(elements: Vec<T>, text: impl Fn(T) -> U) -> String {
        parameter::array(elements.into_iter().map(|element| Some(text(element))), ',')
    }
    let double = |value| parameter::float(compose(value, DOUBLE));
    let single = |value| parameter::float(compose(value, SINGLE) as f32);
    let point = |(x, y)| format!("({},{})", double(x), double(y));
    let pair = |(a, b)| format!("{},{}", point(a), point(b));
    let points = |points: Vec<_>| points.into_iter().map(point).collect::<Vec<_>>().join(",");
    let path = |path| format!("[{}]", points(path));
    let circle = |(center, radius)| format!("<{},{}>", point(center), double(radius));
    let joined = |items: Vec<i16>| items.iter().map(i16::to_string).collect::<Vec<_>>().join(" ");
    let eui48 = |address: Eui48| hex(&<[u8; 6]>::from(address.bytes));
    let eui64 = |address: Eui64| hex(&<[u8; 8]>::from(address.bytes));
    let lsn = |lsn: u64| format!("{:X}/{:X}", lsn >> 32, lsn as u32);
    let utf8 = |bytes| String::from_utf8(bytes).map_err(|_| Error::Parameter("a text is not UTF-8".to_owned()));
    // As in wasmCloud, the timestamp is in UTC whatever its offset is.
    let timestamp_tz = |value: super::types::TimestampTz| timestamp_text(value.timestamp);
    Ok(Parameter::text(match value {
        Null => return Ok(Parameter::NULL),
        Bytea(bytes) => return Ok(Parameter::bytes(bytes)),
        Char((_, bytes)) | Varchar((_, bytes)) => utf8(bytes)?,
        BigInt(n) | Int8(n) | BigSerial(n) | Serial8(n) | TxidSnapshot(n) => n.to_string(),
        Integer(n) | Int(n) | Int4(n) => n.to_string(),
        Serial(n) | Serial4(n) => n.to_string(),
        SmallInt(n) | Int2(n) | SmallSerial(n) | Serial2(n) => n.to_string(),
        Bool(value) | Boolean(value) => value.to_string(),
        Double(value) | Float8(value) => double(value),
        Real(value) | Float4(value) => single(value),
        Numeric(text) | Decimal(text) | Money(text) | Cidr(text) | Inet(text) | Json(text) | Jsonb(text) => text,
        Name(text) | Text(text) | Xml(text) | TsQuery(text) | Uuid(text) => text,
        NumericArray(texts) | MoneyArray(texts) | CidrArray(texts) | InetArray(texts) | JsonArray(texts)
        | JsonbArray(texts) | NameArray(texts) | TextArray(texts) | XmlArray(texts) | UuidArray(texts) => {
            all(texts, |text| text)
        }
        Int8Array(items) => all(items, |n| n),
        Int4Array(items) => all(items, |n| n),
        Int2Array(items) => all(items, |n| n),
        BoolArray(items) => all(items, |value| value),
        Float8Array(items) => all(items, double),
        Float4Array(items) => all(items, single),
        Int2Vector(items) => joined(items),
        Int2VectorArray(items) => all(items, joined),
        Bit((length, bytes)) => bits_text((Some(length), bytes)),
        BitArray(items) => all(items, |(length, bytes)| bits_text((Some(length), bytes))),
        BitVarying(bits) | Varbit(bits) => bits_text(bits),
        VarbitArray(items) => all(items, bits_text),
        ByteaArray(items) => return Ok(Parameter::byte_arrays(items)),
        CharArray(items) => all(items.into_iter().map(|item| utf8(item.1)).collect::<Result<_, _>>()?, |text| text),
        VarcharArray(items) => all(items.into_iter().map(|item| utf8(item.1)).collect::<Result<_, _>>()?, |text| text),
        Macaddr(address) => eui48(address),
        MacaddrArray(items) => all(items, eui48),
        Macaddr8(address) => eui64(address),
        Macaddr8Array(items) => all(items, eui64),
        Box(corners) | Line(corners) | Lseg(corners) => pair(corners),
        BoxArray(items) => parameter::array(items.into_iter().map(|corners| Some(pair(corners))), ';'),
        LineArray(items) | LsegArray(items) => all(items, pair),
        Circle(value) => circle(value),
        CircleArray(items) => all(items, circle),
        Path(value) => path(value),
        PathArray(items) => all(items, path),
        Point(value) => point(value),
        PointArray(items) => all(items, point),
        Polygon(value) => points(value),
        PolygonArray(items) => all(items, points),
        Date(date) => date_text(date, ""),
        DateArray(items) => all(items, |date| date_text(date, "")),
        Time(time) => time_text(time),
        TimeArray(items) => all(items, time_text),
        Timestamp(value) => timestamp_text(value),
        TimestampArray(items) => all(items, timestamp_text),
        TimestampTz(value) => timestamp_tz(value),
        TimestampTzArray(items) => all(items, timestamp_tz),
        Lsn(value) => lsn(value),
        LsnArray(items) => all(items, lsn),
        Snapshot((min, max, active)) => {
            format!("{min}:{max}:{}", active.iter().map(i64::to_string).collect::<Vec<_>>().join(","))
        }
        Hstore(entries) => {
            let entry = |(key, value)| format!("{}=>{}", quoted_or_null(Some(key)), quoted_or_null(value));
            entries.into_iter().map(entry).collect::<Vec<_>>().join(",")
        }
        Interval(_) | IntervalArray(_) | TimeTz(_) | TimeTzArray(_) | TsVector(_) => {
            let reason = "`interval`, `time-tz` and `ts-vector` are not supported; pass the value as `text`";
            return Err(Error::Parameter(reason.to_owned()));
        }
    }))
}

fn bits_text((length, bytes): (Option<u32>, Vec<u8>)) -> String {
    let bits = bytes.iter().flat_map(|byte| (0..8).rev().map(move |bit| char::from(b'0' + (byte >> bit & 1))));
    bits.take(length.unwrap_or(u32::MAX) as usize).collect()
}

fn date_text(date: Date, time: &str) -> String {
    match date {
        Date::Infinity => "infinity".to_owned(),
        Date::NegativeInfinity => "-infinity".to_owned(),
        Date::Ymd(ymd) => parameter::date(ymd, time),
    }
}

fn time_text(Time { hour, min, sec, micro }: Time) -> String {
    parameter::time(hour, min, sec, micro)
}

fn timestamp_text(Timestamp { date, time }: Timestamp) -> String {
    date_text(date, &(time_text(time) + "+00"))
}

fn built_in(ty: &Type, raw: &[u8], held: &mut Held) -> Result<Value, Error> {
    // Each row has a type and its array, their cases of `Value`, and the function that decodes one element.
    macro_rules! table {
        ($($type:pat, $array:pat => $one:ident, $many:ident, $decode:expr;)*) => {
            match *ty {
                $(
                    $type => $decode(raw, held).map(Value::$one),
                    $array => elements(raw, held, $decode).map(Value::$many),
                )*
                _ => Err(decode::unsupported("the type")),
            }
        };
    }
    table! {
        Type::BOOL, Type::BOOL_ARRAY => Bool, BoolArray, plain(decode::boolean);
        Type::INT2, Type::INT2_ARRAY => Int2, Int2Array, plain(decode::int2);
        Type::INT4, Type::INT4_ARRAY => Int4, Int4Array, plain(decode::int4);
        Type::INT8, Type::INT8_ARRAY => Int8, Int8Array, plain(decode::int8);
        Type::INT2_VECTOR, Type::INT2_VECTOR_ARRAY => Int2Vector, Int2VectorArray, int2_vector;
        Type::FLOAT4, Type::FLOAT4_ARRAY => Float4, Float4Array, plain(single);
        Type::FLOAT8, Type::FLOAT8_ARRAY => Float8, Float8Array, plain(double);
        Type::NUMERIC, Type::NUMERIC_ARRAY => Numeric, NumericArray, decode::numeric;
        Type::BIT, Type::BIT_ARRAY => Bit, BitArray, plain(bits);
        Type::VARBIT, Type::VARBIT_ARRAY => BitVarying, VarbitArray, plain(|raw| bits(raw).map(|b| (Some(b.0), b.1)));
        Type::BYTEA, Type::BYTEA_ARRAY => Bytea, ByteaArray, plain(|raw| Ok(raw.to_vec()));
        Type::CHAR | Type::BPCHAR, Type::CHAR_ARRAY | Type::BPCHAR_ARRAY
            => Char, CharArray, plain(|raw| Ok((raw.len() as u32, raw.to_vec())));
        Type::VARCHAR, Type::VARCHAR_ARRAY => Varchar, VarcharArray, plain(|raw| Ok((None, raw.to_vec())));
        Type::NAME, Type::NAME_ARRAY => Name, NameArray, plain(decode::text);
        Type::TEXT, Type::TEXT_ARRAY => Text, TextArray, plain(decode::text);
        Type::XML, Type::XML_ARRAY => Xml, XmlArray, plain(decode::text);
        Type::JSON, Type::JSON_ARRAY => Json, JsonArray, plain(decode::json);
        Type::JSONB, Type::JSONB_ARRAY => Jsonb, JsonbArray, plain(decode::jsonb);
        Type::UUID, Type::UUID_ARRAY => Uuid, UuidArray, plain(decode::uuid);
        Type::CIDR, Type::CIDR_ARRAY => Cidr, CidrArray, plain(network);
        Type::INET, Type::INET_ARRAY => Inet, InetArray, plain(network);
        Type::MACADDR, Type::MACADDR_ARRAY
            => Macaddr, MacaddrArray, plain(|raw| Ok(Eui48 { bytes: decode::fixed::<6>(raw)?.into() }));
        Type::MACADDR8, Type::MACADDR8_ARRAY
            => Macaddr8, Macaddr8Array, plain(|raw| Ok(Eui64 { bytes: decode::fixed::<8>(raw)?.into() }));
        Type::POINT, Type::POINT_ARRAY => Point, PointArray, plain(point);
        Type::LSEG, Type::LSEG_ARRAY => Lseg, LsegArray, plain(pair);
        // PostgreSQL sends the upper right corner first.
        Type::BOX, Type::BOX_ARRAY => Box, BoxArray, plain(|raw| pair(raw).map(|(upper, lower)| (lower, upper)));
        Type::CIRCLE, Type::CIRCLE_ARRAY => Circle, CircleArray, plain(circle);
        Type::PATH, Type::PATH_ARRAY => Path, PathArray, points::<5>;
        Type::POLYGON, Type::POLYGON_ARRAY => Polygon, PolygonArray, points::<4>;
        Type::DATE, Type::DATE_ARRAY => Date, DateArray, plain(|raw| Ok(civil(decode::date(raw)?).date));
        Type::TIME, Type::TIME_ARRAY => Time, TimeArray, plain(time);
        Type::TIMESTAMP, Type::TIMESTAMP_ARRAY
            => Timestamp, TimestampArray, plain(|raw| decode::timestamp(raw).map(civil));
        Type::TIMESTAMPTZ, Type::TIMESTAMPTZ_ARRAY => TimestampTz, TimestampTzArray, plain(timestamp_tz);
        Type::PG_LSN, Type::PG_LSN_ARRAY => Lsn, LsnArray, plain(|raw| decode::fixed(raw).map(u64::from_be_bytes));
    }
}

/// Adapts a decoder whose values are not much larger than their encoding.
fn plain<T>(decode: fn(&[u8]) -> Result<T, Error>) -> impl Fn(&[u8], &mut Held) -> Result<T, Error> {
    move |raw, _| decode(raw)
}

fn elements<T>(
    raw: &[u8],
    held: &mut Held,
    element: impl Fn(&[u8], &mut Held) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    decode::array(raw, held, |raw, held| element(raw.ok_or_else(|| decode::unsupported("NULL in an array"))?, held))
}

fn int2_vector(raw: &[u8], held: &mut Held) -> Result<Vec<i16>, Error> {
    elements(raw, held, plain(decode::int2))
}

fn hstore(raw: &[u8], held: &mut Held) -> Result<Value, Error> {
    let entries = hstore_from_sql(raw).map_err(|_| Error::malformed())?;
    held.add(entries.size_hint().0.saturating_mul(size_of::<(String, Option<String>)>()))?;
    let owned = entries.map(|(key, value)| Ok((key.to_owned(), value.map(str::to_owned))));
    owned.collect().map(Value::Hstore).map_err(|_| Error::malformed())
}

fn bits(raw: &[u8]) -> Result<(u32, Vec<u8>), Error> {
    let mut reader = Reader(raw);
    Ok((u32::from_be_bytes(reader.array()?), reader.0.to_vec()))
}

fn network(raw: &[u8]) -> Result<String, Error> {
    let inet = inet_from_sql(raw).map_err(|_| Error::malformed())?;
    let is_host = inet.netmask() == if inet.addr().is_ipv4() { 32 } else { 128 };
    Ok(if is_host { inet.addr().to_string() } else { format!("{}/{}", inet.addr(), inet.netmask()) })
}

fn single(raw: &[u8]) -> Result<Float, Error> {
    Ok(decompose(u32::from_be_bytes(decode::fixed(raw)?).into(), SINGLE))
}

fn double(raw: &[u8]) -> Result<Float, Error> {
    Ok(decompose(u64::from_be_bytes(decode::fixed(raw)?), DOUBLE))
}

fn point(raw: &[u8]) -> Result<Point, Error> {
    let mut reader = Reader(raw);
    Ok((double(&reader.array::<8>()?)?, double(reader.0)?))
}

fn pair(raw: &[u8]) -> Result<(Point, Point), Error> {
    let mut reader = Reader(raw);
    Ok((point(&reader.array::<16>()?)?, point(reader.0)?))
}

fn circle(raw: &[u8]) -> Result<(Point, Float), Error> {
    let mut reader = Reader(raw);
    Ok((point(&reader.array::<16>()?)?, double(reader.0)?))
}

fn points<const HEADER_BYTES: usize>(raw: &[u8], held: &mut Held) -> Result<Vec<Point>, Error> {
    // A decoded point is twice as large.
    held.add(raw.len())?;
    raw.get(HEADER_BYTES..).ok_or_else(Error::malformed)?.chunks(16).map(point).collect()
}

fn time(raw: &[u8]) -> Result<Time, Error> {
    let (hour, min, sec, micro) = decode::time(raw)?;
    Ok(Time { hour: hour.into(), min: min.into(), sec: sec.into(), micro })
}

fn timestamp_tz(raw: &[u8]) -> Result<TimestampTz, Error> {
    Ok(TimestampTz { timestamp: civil(decode::timestamp(raw)?), offset: Offset::West(0) })
}

fn civil(moment: Moment) -> Timestamp {
    let midnight = Time { hour: 0, min: 0, sec: 0, micro: 0 };
    match moment {
        Moment::Infinity => Timestamp { date: Date::Infinity, time: midnight },
        Moment::NegativeInfinity => Timestamp { date: Date::NegativeInfinity, time: midnight },
        Moment::Finite(at) => {
            let [month, day, hour, min, sec] =
                [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(|field| field as u32);
            let time = Time { hour, min, sec, micro: at.subsec_nanosecond().cast_unsigned() / 1000 };
            Timestamp { date: Date::Ymd((at.year().into(), month, day)), time }
        }
    }
}

/// Splits the bits of a floating-point number in the way that wasmCloud's guests expect.
fn decompose(bits: u64, (fraction_bits, exponent_bits): Format) -> Float {
    let fraction = bits & ((1 << fraction_bits) - 1);
    let exponent = bits >> fraction_bits & ((1 << exponent_bits) - 1);
    let mantissa = if exponent == 0 { fraction << 1 } else { fraction | 1 << fraction_bits };
    let bias = (1 << (exponent_bits - 1)) - 1 + fraction_bits as i16;
    (mantissa, exponent as i16 - bias, if bits >> (fraction_bits + exponent_bits) == 0 { 1 } else { -1 })
}

fn compose((mantissa, exponent, sign): Float, format: Format) -> f64 {
    let (infinite_mantissa, infinite_exponent, _) = decompose(((1 << format.1) - 1) << format.0, format);
    if exponent == infinite_exponent && mantissa > infinite_mantissa {
        return f64::NAN;
    }
    // The power alone can be out of range where the product is not.
    let half = i32::from(exponent) / 2;
    f64::from(sign) * mantissa as f64 * 2f64.powi(half) * 2f64.powi(i32::from(exponent) - half)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_whose_text_would_be_too_large_are_not_encoded() {
        assert!(matches!(Values::encode(Value::Varbit((None, vec![0; BYTES_MAX / 8 + 1]))), Err(Error::TooLarge)));
    }

    #[test]
    fn floats_survive_being_split() {
        assert_eq!(decompose(1.5f64.to_bits(), DOUBLE), (3 << 51, -52, 1));
        assert_eq!(decompose((-1.5f32).to_bits().into(), SINGLE), (3 << 22, -23, -1));
        for value in [0.0, -0.0, 0.1, -3e38, 5e-324, f64::MAX, f64::NEG_INFINITY, f64::NAN] {
            assert_eq!(compose(decompose(value.to_bits(), DOUBLE), DOUBLE).to_bits(), value.to_bits());
            let value = value as f32;
            assert_eq!((compose(decompose(value.to_bits().into(), SINGLE), SINGLE) as f32).to_bits(), value.to_bits());
        }
    }
}
