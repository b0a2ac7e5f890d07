//! Writes and reads the log in the form of release 0.5.

pub(super) mod journal;
pub(super) mod records;
