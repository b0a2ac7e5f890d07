//! The HTTP API: requests from the socket to the answer.

pub(crate) mod accounts;
pub(crate) mod answer;
pub(crate) mod auth;
pub(crate) mod body;
pub(crate) mod components;
pub(crate) mod fairness;
pub(crate) mod forms;
pub(crate) mod issuers;
pub(crate) mod measures;
pub(crate) mod metrics;
pub(crate) mod metrics_apis;
pub(crate) mod nonresource;
pub(crate) mod read;
pub(crate) mod reviews;
pub(crate) mod route;
pub(crate) mod serve;
pub(crate) mod statuses;
pub(crate) mod usage;
pub(crate) mod watch;
pub(crate) mod write;
