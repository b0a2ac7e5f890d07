//! Integration tests: real servers on free ports, used as clients, nodes and other members use them.
#![allow(clippy::disallowed_methods, reason = "tests have no tenants")]
#![allow(clippy::unwrap_used, reason = "in a test, a panic is the message")]

mod access;
mod accounts;
mod aggregation;
mod api;
mod backups;
mod certificates;
mod clients;
mod compiled;
mod compression;
mod contention;
mod conversion;
mod feeds;
mod forms;
mod gateway_api;
mod hardening;
mod identity;
mod members;
mod metrics_adapter;
mod node_access;
mod node_routes;
mod nodes;
mod pod_certificates;
mod readable;
mod registry;
mod replication;
mod revocation;
mod rig;
mod rotation;
mod sites;
mod snapshot_api;
mod startable;
mod store_shares;
mod streams;
mod trio;
mod versions;
mod volumes;
mod webhooks;

dhow_testing::open_files_per_test!(1024);
