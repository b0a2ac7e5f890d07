//! Encodes parameters. Most are sent as text, so the server infers their types and validates them.

use std::fmt::{Display, Write};

use postgres_protocol::Oid;
use tokio_postgres::types::Type;

/// The type of a parameter that the server infers.
const INFERRED: Oid = 0;

pub(crate) struct Parameter {
    pub(super) oid: Oid,
    pub(super) is_binary: bool,
    /// `None` is NULL.
    pub(super) bytes: Option<Vec<u8>>,
}

impl Parameter {
    pub(super) const NULL: Self = Self { oid: INFERRED, is_binary: false, bytes: None };

    pub(super) fn text(text: impl Into<Vec<u8>>) -> Self {
        Self { oid: INFERRED, is_binary: false, bytes: Some(text.into()) }
    }

    pub(super) fn display(value: impl Display) -> Self {
        Self::text(value.to_string())
    }

    pub(super) fn binary(ty: &Type, bytes: impl Into<Vec<u8>>) -> Self {
        Self { oid: ty.oid(), is_binary: true, bytes: Some(bytes.into()) }
    }

    /// Bytes in the binary format of the inferred type. As a `bytea`, they would reach a text column in hexadecimal.
    pub(super) fn bytes(bytes: Vec<u8>) -> Self {
        Self { oid: INFERRED, is_binary: true, bytes: Some(bytes) }
    }

    /// An array of `bytea`. The binary format names the type of its elements, so the server refuses it for any other.
    pub(super) fn byte_arrays(elements: Vec<Vec<u8>>) -> Self {
        let dimensions = 1;
        let has_nulls = 0;
        let lower_bound = 1;
        let header = [dimensions, has_nulls, Type::BYTEA.oid(), elements.len() as u32, lower_bound];
        let mut bytes = header.map(u32::to_be_bytes).concat();
        for element in elements {
            bytes.extend((element.len() as u32).to_be_bytes());
            bytes.extend(element);
        }
        Self::bytes(bytes)
    }

    /// An array of one dimension.
    pub(super) fn array<T: Display>(elements: impl IntoIterator<Item = Option<T>>) -> Self {
        Self::text(array(elements, ','))
    }
}

pub(super) fn array<T: Display>(elements: impl IntoIterator<Item = Option<T>>, delimiter: char) -> String {
    let mut text = String::from('{');
    for (index, element) in elements.into_iter().enumerate() {
        if index > 0 {
            text.push(delimiter);
        }
        text.push_str(&quoted_or_null(element));
    }
    text + "}"
}

/// An element of an array, a range or an `hstore`.
pub(super) fn quoted_or_null(value: Option<impl Display>) -> String {
    let quote = |text: String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    value.map_or_else(|| "NULL".to_owned(), |value| quote(value.to_string()))
}

/// The shortest text that reads back as the same number.
pub(super) fn float(value: impl std::fmt::Debug) -> String {
    format!("{value:?}").replace("inf", "Infinity")
}

/// A date, followed by `time` if it is not empty. Year 0 is 1 BC.
pub(super) fn date((year, month, day): (i32, u32, u32), time: &str) -> String {
    let (year, era) = if year > 0 { (i64::from(year), "") } else { (1 - i64::from(year), " BC") };
    format!("{year:04}-{month:02}-{day:02} {time}{era}")
}

pub(super) fn time(hour: u32, minute: u32, second: u32, microsecond: u32) -> String {
    // A leap second has a million microseconds or more.
    let second = u64::from(second) + u64::from(microsecond / 1_000_000);
    format!("{hour:02}:{minute:02}:{second:02}.{:06}", microsecond % 1_000_000)
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("writing to a string succeeds");
        text
    })
}
