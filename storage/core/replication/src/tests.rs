//! Tests of the record and of members.
