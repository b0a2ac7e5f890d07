//! Runs the recovery procedures of `docs/operate` with real processes on loopback addresses.
#![allow(missing_docs, unreachable_pub, clippy::unwrap_used)]

mod addresses;
mod backups;
mod blobs;
mod clocks;
mod damage;
mod damaged_backups;
#[allow(dead_code, reason = "the end-to-end tests use the rest")]
#[path = "../e2e/harness.rs"]
mod harness;
mod machine;
mod members;
mod recovery;
mod relay;
mod volumes;
