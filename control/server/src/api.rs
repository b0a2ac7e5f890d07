//! Handlers for stored resources: get, list, watch and all writes.

pub(crate) mod components;
pub(crate) mod feed;
mod peers;
pub(crate) mod read;
pub(crate) mod replication;
pub(crate) mod statuses;
pub(crate) mod volumes;
pub(crate) mod watch;
pub(crate) mod watch_socket;
pub(crate) mod workloads;
pub(crate) mod write;
