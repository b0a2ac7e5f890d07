//! Checks and code generation for the repository, run as `cargo xtask <task>`.
//!
//! [`schema`] generates the table of Kubernetes types that drives the `api` crate. It is in a library so that an
//! ordinary test can compare the committed table with a fresh one. [`docs`] and [`dist`] get the reference, manual
//! pages and completions from the built binary. [`conformance`] runs the Kubernetes conformance tests,
//! and [`gateway`] those of the Gateway API. [`mod@test`] runs the tests.
//! [`release_check`] calls the long ones on a release.

use dhow_testing::cargo;

mod cluster;
pub mod conformance;
pub mod demo;
pub mod dist;
pub mod docs;
pub mod gateway;
pub mod release_check;
pub mod samples;
pub mod schema;
pub mod test;
