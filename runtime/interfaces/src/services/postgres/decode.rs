//! Decodes rows and values from PostgreSQL's binary format.

use std::fmt::Write;

use jiff::SignedDuration;
use jiff::civil::DateTime;
use postgres_protocol::types;
use tokio_postgres::fallible_iterator::FallibleIterator;

use super::connection::Column;
use super::parameter::hex;
use crate::services::sql::{Error, Held};

/// Dates and timestamps count from here.
const EPOCH: DateTime = jiff::civil::datetime(2000, 1, 1, 0, 0, 0, 0);

/// The unread part of a message or a value.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        fixed(self.bytes(N)?)
    }

    pub(super) fn c_string(&mut self) -> Result<&'a [u8], Error> {
        let length = self.0.iter().position(|byte| *byte == 0).ok_or_else(Error::malformed)?;
        Ok(&self.bytes(length + 1)?[..length])
    }

    fn bytes(&mut self, length: usize) -> Result<&'a [u8], Error> {
        self.0.split_off(..length).ok_or_else(Error::malformed)
    }
}

/// The `count` values of a row; `None` is NULL.
pub(super) fn fields(row: &[u8], count: usize) -> Result<Vec<Option<&[u8]>>, Error> {
    let mut reader = Reader(row);
    if usize::from(u16::from_be_bytes(reader.array()?)) != count {
        return Err(Error::malformed());
    }
    let field = |_| usize::try_from(i32::from_be_bytes(reader.array()?)).ok().map(|n| reader.bytes(n)).transpose();
    (0..count).map(field).collect()
}

/// Decodes each value of a row, and names the column in an error.
pub(super) fn row<V>(
    columns: &[Column],
    row: &[u8],
    mut decode: impl FnMut(&Column, Option<&[u8]>) -> Result<V, Error>,
) -> Result<Vec<V>, Error> {
    let mut values = Vec::with_capacity(columns.len());
    for (column, raw) in columns.iter().zip(fields(row, columns.len())?) {
        values.push(decode(column, raw).map_err(|error| match error {
            Error::Conversion(reason) => {
                Error::Conversion(format!("column `{}` of type `{}`: {reason}", column.name, column.type_name))
            }
            error => error,
        })?);
    }
    Ok(values)
}

pub(super) fn unsupported(what: &str) -> Error {
    Error::Conversion(format!("{what} cannot be represented in this interface; cast the column to `text`"))
}

pub(super) fn fixed<const N: usize>(raw: &[u8]) -> Result<[u8; N], Error> {
    raw.try_into().map_err(|_| Error::malformed())
}

pub(super) fn boolean(raw: &[u8]) -> Result<bool, Error> {
    Ok(fixed(raw)? != [0])
}

pub(super) fn int2(raw: &[u8]) -> Result<i16, Error> {
    fixed(raw).map(i16::from_be_bytes)
}

pub(super) fn int4(raw: &[u8]) -> Result<i32, Error> {
    fixed(raw).map(i32::from_be_bytes)
}

pub(super) fn int8(raw: &[u8]) -> Result<i64, Error> {
    fixed(raw).map(i64::from_be_bytes)
}

pub(super) fn text(raw: &[u8]) -> Result<String, Error> {
    str::from_utf8(raw).map(str::to_owned).map_err(|_| Error::Conversion("the text is not UTF-8".to_owned()))
}

pub(super) fn uuid(raw: &[u8]) -> Result<String, Error> {
    let bytes = fixed::<16>(raw)?;
    Ok([0..4, 4..6, 6..8, 8..10, 10..16].map(|group| hex(&bytes[group])).join("-"))
}

/// JSON without insignificant white space, as Spin and wasmCloud return it.
pub(super) fn json(raw: &[u8]) -> Result<String, Error> {
    let mut json = text(raw)?;
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.retain(|c| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    });
    Ok(json)
}

pub(super) fn jsonb(raw: &[u8]) -> Result<String, Error> {
    json(raw.strip_prefix(&[1]).ok_or_else(Error::malformed)?)
}

/// A number as PostgreSQL prints it. Ten bytes can stand for 100,000 digits, so the text is charged to `held`.
pub(super) fn numeric(raw: &[u8], held: &mut Held) -> Result<String, Error> {
    let text = numeric_text(raw)?;
    held.add(text.len())?;
    Ok(text)
}

fn numeric_text(raw: &[u8]) -> Result<String, Error> {
    let mut reader = Reader(raw);
    let _count = reader.array::<2>()?;
    let weight = i32::from(i16::from_be_bytes(reader.array()?));
    let sign = u16::from_be_bytes(reader.array()?);
    let scale = u16::from_be_bytes(reader.array()?);
    let mut text = match sign {
        0x0000 => String::new(),
        0x4000 => "-".to_owned(),
        0xc000 => return Ok("NaN".to_owned()),
        0xd000 => return Ok("Infinity".to_owned()),
        0xf000 => return Ok("-Infinity".to_owned()),
        _ => return Err(Error::malformed()),
    };
    // The digits are in base 10,000, and the first one has the exponent `weight`. Zeros at both ends are left out.
    let digits = reader.0.as_chunks().0;
    let push = |text: &mut String, exponent: i32, width: usize| {
        let digit = usize::try_from(weight - exponent).ok().and_then(|index| digits.get(index));
        match digit {
            Some(digit) => write!(text, "{:0width$}", u16::from_be_bytes(*digit)).expect("a string has room"),
            // Formatting these would let a few KiB occupy the thread for seconds.
            None => text.push_str(&"0000"[..width]),
        }
    };
    push(&mut text, weight.max(0), 1);
    (0..weight).rev().for_each(|exponent| push(&mut text, exponent, 4));
    if scale > 0 {
        text.push('.');
        let end = text.len() + usize::from(scale);
        (1..=scale.div_ceil(4)).for_each(|place| push(&mut text, -i32::from(place), 4));
        text.truncate(end);
    }
    Ok(text)
}

/// A date or a timestamp.
pub(super) enum Moment {
    Finite(DateTime),
    Infinity,
    NegativeInfinity,
}

pub(super) fn date(raw: &[u8]) -> Result<Moment, Error> {
    match int4(raw)? {
        i32::MAX => Ok(Moment::Infinity),
        i32::MIN => Ok(Moment::NegativeInfinity),
        days => after_epoch(SignedDuration::from_hours(24 * i64::from(days))),
    }
}

pub(super) fn timestamp(raw: &[u8]) -> Result<Moment, Error> {
    match int8(raw)? {
        i64::MAX => Ok(Moment::Infinity),
        i64::MIN => Ok(Moment::NegativeInfinity),
        microseconds => after_epoch(SignedDuration::from_micros(microseconds)),
    }
}

fn after_epoch(duration: SignedDuration) -> Result<Moment, Error> {
    EPOCH.checked_add(duration).map(Moment::Finite).map_err(|_| unsupported("a year after 9999"))
}

/// The hour (up to 24), minute, second and microsecond.
pub(super) fn time(raw: &[u8]) -> Result<(u8, u8, u8, u32), Error> {
    let microseconds = int8(raw)?;
    if !(0..=86_400_000_000).contains(&microseconds) {
        return Err(Error::malformed());
    }
    let seconds = microseconds / 1_000_000;
    Ok(((seconds / 3600) as u8, (seconds / 60 % 60) as u8, (seconds % 60) as u8, (microseconds % 1_000_000) as u32))
}

/// An array of one dimension. Its elements are charged to `held`.
pub(super) fn array<T>(
    raw: &[u8],
    held: &mut Held,
    mut element: impl FnMut(Option<&[u8]>, &mut Held) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    let array = types::array_from_sql(raw).map_err(|_| Error::malformed())?;
    if array.dimensions().size_hint().0 > 1 {
        return Err(unsupported("an array of several dimensions"));
    }
    let mut values = array.values();
    let count = values.size_hint().0;
    held.add(count.saturating_mul(size_of::<T>()))?;
    let mut elements = Vec::with_capacity(count);
    while let Some(raw) = values.next().map_err(|_| Error::malformed())? {
        elements.push(element(raw, held)?);
    }
    Ok(elements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_row_is_an_error() {
        assert_eq!(fields(b"\0\x02\xff\xff\xff\xff\0\0\0\x01a", 2).unwrap(), [None, Some(&b"a"[..])]);
        for row in [&b""[..], b"\0\x02", b"\0\x01", b"\0\x01\0\0\0\x02a", b"\0\x01\x7f\xff\xff\xff"] {
            assert!(fields(row, 1).is_err(), "{row:?}");
        }
    }

    #[test]
    fn json_loses_only_the_white_space_outside_of_strings() {
        assert_eq!(json(br#"{"a b": ["\\", "\" c", 1]}"#).unwrap(), r#"{"a b":["\\","\" c",1]}"#);
    }
}
