//! Converters for the data and peers of earlier releases.

#[cfg(feature = "compiler")]
pub(crate) mod first_format;
