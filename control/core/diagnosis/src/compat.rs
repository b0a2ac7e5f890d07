//! Converters for the data and peers of earlier releases.

pub(crate) mod problems;
