//! Tests the behavior, access and isolation of containers, with real guests on a real engine and Pod network.
#![allow(clippy::disallowed_methods, reason = "tests have no tenants")]
#![allow(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

mod brokers;
mod claims;
mod device;
mod dormant;
mod features;
mod files;
mod forward;
mod guests;
mod host_memory;
mod http2;
mod interfaces;
mod life;
mod linking;
mod messaging;
mod mqtt_trigger;
mod neighbours;
mod outbound;
mod p3;
mod precompiled;
mod preview1;
mod reuse;
mod rig;
mod serving;
mod sockets;
mod spin;
mod spin_programs;
mod sql;
mod static_server;
mod stores;
mod stuck;
mod toolbox;
mod toolchains;
mod traffic;

dhow_testing::open_files_per_test!(256);
