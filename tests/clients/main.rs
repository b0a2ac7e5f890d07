//! Tests the built binary with real Kubernetes clients: `kubectl`, Helm, client libraries and operator frameworks.
#![allow(missing_docs, unreachable_pub, clippy::unwrap_used)]

mod chart;
mod dashboard;
#[allow(dead_code, reason = "the end-to-end tests use the rest")]
#[path = "../e2e/harness.rs"]
mod harness;
mod helm;
mod kubectl;
mod operators;
mod otlp;
#[path = "../e2e/printer.rs"]
mod printer;
mod programs;
mod prometheus;
mod start_pages;
mod yaml;
