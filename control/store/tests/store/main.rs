//! Integration tests of the store. The power-loss tests are a separate program, because they override `fsync`.

#![allow(clippy::unwrap_used, reason = "tests may panic on unexpected values")]

mod backup;
mod churn;
mod damage;
mod encryption;
mod members;
mod replica;

dhow_testing::open_files_per_test!(1024);
